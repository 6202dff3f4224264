//! Refreshes stubs in memory after another copy of the database has replaced their objects. That copy is the
//! leader of the group, or the owner of the archive. A stub is the local file that replaces an archived
//! segment and lists its objects. A generation is one version of an object.
//!
//! The new generation has the same leaves, so it takes the place of the old one in memory. No file changes. A
//! document that it lacks without an erasure in this log is *lost*: reading it fails, so that a write to the archive
//! cannot hide a record.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use super::object::{PURGED_GENERATION, StubObject};
use super::prefix::{ArchivePrefix, GenerationListing, ObjectRequirements, newest_generation};
use super::stub::Stub;
use super::{ArchiveDestination, ArchivedSegments};
use crate::error::{Code, Error, Result};
use crate::host::sync::atomic::Ordering;
use crate::ledger::Ledger;
use crate::proof::Positions;

pub(in crate::ledger) const OBJECT_REPLACED_MESSAGE: &str = "an erasure has replaced this object, and it has the erased documents; `blockdb archive --clean --yes` deletes it";

/// The segments in which readers have found replaced objects. The mutex `StubState::stale_segments` guards them.
#[derive(Debug, Default)]
pub(super) struct StaleSegments {
    /// Readers add the numbers of segments. `refresh_stale_segments` takes them, and holds the mutex until it has refreshed
    /// all.
    pub segment_numbers: BTreeSet<u32>,
    /// Why the new objects cannot be used. The next reader that needs them returns it.
    pub refresh_error: Option<Error>,
}

/// The documents that are missing from the newest objects of a ledger.
#[derive(Clone, Debug, Default)]
pub struct MissingDocuments {
    /// The leaves without a document.
    pub missing: Positions,
    /// The leaves that have lost their document since the stubs on disk were written.
    pub newly_missing_documents: Positions,
    /// Whether the collection was purged.
    pub is_purged: bool,
}

/// An archived segment after a refresh.
pub(super) struct RefreshedSegment {
    /// The location of its objects.
    pub prefix: ArchivePrefix,
    /// The generations that exist under `prefix`.
    pub listing: GenerationListing,
    /// The stub that names the newest usable objects.
    pub stub: Arc<Stub>,
}

impl Ledger {
    /// Switches this handle to the newest objects, for a ledger in a backup or in a recovered replica. The caller
    /// logs an erasure for the missing documents. A segment is skipped if it fails with an error for which
    /// `is_ignorable` is true.
    pub fn switch_to_newest_archive_objects(
        &self,
        is_ignorable: &dyn Fn(&Error) -> bool,
    ) -> Result<MissingDocuments> {
        let archived = self.files.archived_segments();
        let files = &*self.files;
        let mut report = MissingDocuments::default();
        for number in 1..self.position().segment_number {
            let refresh = || match archived.is_archived(&files.current_view(), number)? {
                true => Ok(Some((archived.stub(number)?, archived.refresh_segment(number)?.stub))),
                false => Ok(None),
            };
            let (stored_stub, stub) = match refresh() {
                Ok(Some(stubs)) => stubs,
                Err(error) if !is_ignorable(&error) => return Err(error),
                // The damage only matters if the segment is read.
                _ => continue,
            };
            let mut missing = stub.missing_documents();
            report.missing.add(&missing);
            missing.remove(&stored_stub.missing_documents());
            report.newly_missing_documents.add(&missing);
            report.is_purged |= stub.objects.iter().any(StubObject::is_purged);
        }
        files.hidden_records.clear_lost();
        Ok(report)
    }

    /// Marks the collection as purged. After that, a missing document is not an error.
    pub fn mark_purged(&self) {
        self.files.archived_segments().stub_state.is_purged.store(true, Ordering::Release);
    }

    /// Adds to `report` the documents that are missing from objects in `destination` which no stub names. Other
    /// replicas have uploaded these objects.
    pub fn scan_unreferenced_objects(
        &self,
        destination: &ArchiveDestination,
        report: &mut MissingDocuments,
    ) -> Result<()> {
        let archived = self.files.archived_segments();
        let archived_end_seq = self.archived_end_seq()?;
        archived.archive()?.create_store_if_new(&destination.object_store)?;
        for prefix in ArchivePrefix::list_all(destination)? {
            for ((first_seq, end_seq), generations) in prefix.list()? {
                let generation = generations.last().copied().unwrap_or(1);
                if generation == 1 || end_seq <= archived_end_seq {
                    continue;
                }
                let name = prefix.object_name(&(first_seq..end_seq), generation);
                let Some((bytes, _)) = prefix.object_store.read(&name, None)? else { continue };
                let path = prefix.object_store.path(&name);
                let mut blocks = archived.codec().unpack(&bytes, &path, None)?.blocks;
                // The other replicas may have had leaves that this one lacks.
                while let Some(last) = blocks.last()
                    && !self.has_block(last.head.end_seq(), &last.head.hash())?
                {
                    blocks.pop();
                }
                report
                    .newly_missing_documents
                    .add(&archived.codec().inspect_blocks(&blocks, &path)?.erased_with_headers);
                report.is_purged |= generation == PURGED_GENERATION && !blocks.is_empty();
            }
        }
        Ok(())
    }
}

impl ArchivedSegments<'_> {
    /// The stub through which readers see the archived segment `number`.
    pub(super) fn effective_stub(&self, number: u32) -> Result<Arc<Stub>> {
        let refreshed = self.stub_state.refreshed_stubs.lock().get(&number).cloned();
        refreshed.map_or_else(|| self.stub(number).map(Arc::new), Ok)
    }

    /// Refreshes the segments that readers have reported as stale. Returns true on failure: the repeated read then
    /// returns the cause.
    pub(in crate::ledger) fn refresh_stale_segments(&self) -> bool {
        let mut stale = self.stub_state.stale_segments.lock();
        let numbers = std::mem::take(&mut stale.segment_numbers);
        let result = numbers.into_iter().try_for_each(|number| {
            match self.is_archived(&self.files.current_view(), number)? {
                true => self.refresh_segment(number).map(drop),
                false => Ok(()),
            }
        });
        result.map_err(|error| stale.refresh_error = Some(error)).is_err()
    }

    /// Refreshes segment `number` before it is verified, if it is archived. Returns the paths of objects that a
    /// completed erasure has deleted, but that exist again.
    pub(in crate::ledger) fn refresh_for_verify(&self, number: u32) -> Result<Vec<PathBuf>> {
        if !self.is_archived(&self.files.current_view(), number)? {
            return Ok(Vec::new());
        }
        // Hidden records are erased, but their documents are still in the files. Read them before the listing: an
        // erasure unhides its records only after it has deleted the older objects.
        let Stub { outline, mut objects } = self.stub(number)?;
        let archive = self.archive()?;
        objects.retain(|it| match it.is_purged() {
            // The leader may not have deleted the older ones yet.
            true => !archive.identity().may_lack_erasures,
            false => !self.files.hidden_records.overlaps(it.first_seq, it.end_seq),
        });
        let RefreshedSegment { prefix, listing, .. } =
            archive.back_off_on_outage(self.refresh_segment(number))?;
        if archive.identity().may_lack_erasures {
            self.check_no_document_lost(outline.trailer.first_seq, outline.trailer.end_seq)?;
        }
        // An older generation with the same documents only has another key.
        objects.retain(|it| it.is_purged() || !it.missing_document_runs.is_empty());
        Ok(objects.iter().flat_map(|object| prefix.older_paths(&listing, object)).collect())
    }

    /// Lets readers see the newest objects of the archived segment `number`. Returns their prefix, its objects, and
    /// their stub.
    pub(super) fn refresh_segment(&self, number: u32) -> Result<RefreshedSegment> {
        let file_id = || {
            self.files
                .finished_segment(&self.files.current_view(), number as usize - 1)
                .map(|it| it.file_id)
        };
        let file_id_before = file_id()?;
        let stub = self.effective_stub(number)?;
        let prefix = ArchivePrefix::for_stub(self.archive()?, &stub)?;
        let mut listing = prefix.list()?;
        // Validate the newest generation of each object, and collect its erased documents.
        let mut objects = stub.objects.clone();
        let mut lost_documents = Positions::default();
        let mut is_changed = false;
        for object in &mut objects {
            // The objects of an earlier upload can have a later generation, and yet documents that were erased since.
            let to_erase = &Positions::from_runs(object.missing_document_runs.iter().copied());
            if newest_generation(&listing, &object.seqs()) > Some(object.generation)
                && let Some(resolved) = self.resolve_referenced(
                    &prefix,
                    &mut listing,
                    object,
                    &ObjectRequirements { to_erase, ..ObjectRequirements::for_object(object) },
                )?
            {
                lost_documents.add(&resolved.erased);
                *object = resolved.object;
                is_changed = true;
            }
        }
        if !is_changed {
            return Ok(RefreshedSegment { prefix, listing, stub });
        }
        lost_documents.remove(&stub.missing_documents());
        let new_stub = Arc::new(Stub::new(stub.outline.clone(), objects));
        let segment = self.segment_from_stub(number, &new_stub, self.summary(number)?.stub_bytes);

        // Publish the new stub to readers.
        let appender = &mut *self.files.lock_appender();
        // If the file id has changed, an erasure has meanwhile stored these objects or later ones.
        if file_id()? == file_id_before {
            let _replace_guard = self.files.replace_lock.lock();
            self.files.hidden_records.mark_lost(&lost_documents);
            self.stub_state.refreshed_stubs.lock().insert(number, new_stub.clone());
            self.files.pool().evict(&self.files.segment_path(number));
            self.publish_replaced_segment(segment, appender);
        }
        Ok(RefreshedSegment { prefix, listing, stub: new_stub })
    }

    /// Returns an error if a document from `first_seq` until `end_seq` is lost.
    pub(in crate::ledger) fn check_no_document_lost(
        &self,
        first_seq: u64,
        end_seq: u64,
    ) -> Result<()> {
        let is_unexplained = |_: &u64| !self.stub_state.is_purged.load(Ordering::Acquire);
        let lost = self.files.hidden_records.first_lost(first_seq, end_seq).filter(is_unexplained);
        let Some(seq) = lost else { return Ok(()) };
        let view = self.files.current_view();
        let Some(segment) = self.segment_at(&view, seq)? else { return Ok(()) };
        let stub = self.effective_stub(segment.number)?;
        let prefix = ArchivePrefix {
            object_store: self.archive()?.store_at(&stub.outline.store_address),
            folder: stub.outline.prefix.clone(),
        };
        let object = stub.objects.iter().find(|object| object.seqs().contains(&seq));
        Err(self.missing_document_error(&object.map(|it| prefix.path(it)).unwrap_or_default(), seq))
    }

    /// The error for the object at `path`, which lacks the document `seq` without an erasure.
    pub(super) fn missing_document_error(&self, path: &std::path::Path, seq: u64) -> Error {
        let detail = format!(
            "lacks the document of record {seq}, and this copy of the database has no erasure of it"
        );
        let advice = "if another copy has erased the record, erase it here too";
        match self.archive().ok().filter(|archive| archive.identity().may_lack_erasures) {
            Some(archive) => {
                // Background work and health checks then wait, as for an outage.
                archive.back_off();
                Error::new(
                    Code::Unavailable,
                    format!("{} {detail}; try again. If this stays, and {advice}", path.display()),
                )
            }
            None => Error::corrupt(path, 0, format!("the object {detail}; {advice}")),
        }
    }
}
