//! Checks the objects of a stub, the local file that replaces an archived segment, against its hashes. This
//! runs before a backup refers to them, before a stub names a new object store, and before other objects are
//! deleted. A generation is one version of an object.

use std::collections::BTreeMap;

use super::ArchivedSegments;
use super::object::StubObject;
use super::prefix::{ArchivePrefix, ObjectRequirements, newest_generation, prefix_name};
use super::refresh::RefreshedSegment;
use super::stub::Stub;
use crate::error::{Error, Result};
use crate::host::cancel::Cancellation;
use crate::ledger::Ledger;
use crate::proof::Positions;

pub(super) const OBJECT_CHANGED_MESSAGE: &str =
    "the object in the archive differs from the one that was sent; put it back from a copy";

/// How much of each object is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectCheckDepth {
    /// Its name and its length.
    Length,
    /// All its bytes.
    Content,
}

/// An archive prefix that a ledger uses, or would use after it has archived the segment.
#[derive(Clone, Debug)]
pub struct UsedPrefix {
    /// The address of the object store, from the stub. `None` for a local segment.
    pub address: Option<String>,
    /// The last path component of the prefix.
    pub name: String,
}

impl ArchivePrefix {
    /// Returns `corrupt` unless the prefix has the objects of `stub`.
    pub(super) fn check_objects(&self, stub: &Stub, depth: ObjectCheckDepth) -> Result<()> {
        let lengths: BTreeMap<String, u64> =
            self.object_store.list(&self.folder)?.into_iter().collect();
        stub.objects.iter().try_for_each(|object| {
            let length = lengths.get(&self.object_name(&object.seqs(), object.generation));
            match depth == ObjectCheckDepth::Length && length == Some(&object.stored_bytes()) {
                true => Ok(()),
                false => self.check_content(object),
            }
        })
    }

    /// Like [`ArchivePrefix::check_objects`] with all bytes, but skips the objects that an erasure has replaced.
    pub(super) fn check_unreplaced_objects(&self, stub: &Stub) -> Result<()> {
        let listing = self.list()?;
        let is_replaced =
            |it: &&StubObject| newest_generation(&listing, &it.seqs()) > Some(it.generation);
        stub.objects.iter().filter(|it| !is_replaced(it)).try_for_each(|it| self.check_content(it))
    }

    /// Counts the objects of `stub` under this prefix. Returns how many match, judged by their lengths and by one
    /// chunk, and how many have a later generation.
    pub(super) fn count_matching_and_superseded(&self, stub: &Stub) -> Result<(usize, usize)> {
        let lengths: BTreeMap<String, u64> =
            self.object_store.list(&self.folder)?.into_iter().collect();
        let name = |it: &StubObject| self.object_name(&it.seqs(), it.generation);
        let stored_objects: Vec<_> =
            lengths.keys().filter_map(|name| self.parse_name(name)).collect();
        let (superseded, mut matching): (Vec<&StubObject>, Vec<&StubObject>) =
            stub.objects.iter().partition(|it| {
                stored_objects
                    .iter()
                    .any(|(seqs, generation)| *seqs == it.seqs() && *generation > it.generation)
            });
        matching.retain(|it| lengths.get(&name(it)) == Some(&it.stored_bytes()));
        // Objects with another key have the same lengths.
        if let Some((object, chunk)) = matching.iter().find_map(|it| Some((it, it.chunks.first()?)))
            && let Some((bytes, _)) =
                self.object_store.read(&name(object), Some(0..chunk.stored_bytes.into()))?
            && object.decode_chunk(chunk, &bytes).is_none()
        {
            return Ok((0, superseded.len()));
        }
        Ok((matching.len(), superseded.len()))
    }

    fn check_content(&self, object: &StubObject) -> Result<()> {
        let (bytes, length) = self.read_range(object, 0..object.stored_bytes(), &|| Ok(()))?;
        match length == object.stored_bytes() && object.matches_hashes(&bytes) {
            true => Ok(()),
            false => Err(Error::corrupt(&self.path(object), 0, OBJECT_CHANGED_MESSAGE)),
        }
    }
}

impl Ledger {
    /// The prefixes of all finished segments.
    pub fn archive_prefixes(&self) -> Result<Vec<UsedPrefix>> {
        let files = &*self.files;
        let archived = self.files.archived_segments();
        // The lock keeps other threads from unarchiving a segment meanwhile.
        let _guard = archived.stub_state.update_lock.lock();
        let view = files.current_view();
        let used_prefix = |index: usize| {
            let segment = files.finished_segment(&view, index)?;
            let outline =
                segment.stub_summary.map(|_| archived.outline(segment.number)).transpose()?;
            Ok(UsedPrefix {
                address: outline.map(|it| it.store_address),
                name: prefix_name(&segment.trailer),
            })
        };
        (0..view.finished_segments.len()).map(used_prefix).collect()
    }

    /// Reads the newest objects of all archived segments, and compares them with the log. Returns their prefixes and
    /// the number of objects. With `should_repair`, it recreates each object of which only an older generation is
    /// left.
    pub fn verify_archived_objects(
        &self,
        should_repair: bool,
        cancel: &dyn Cancellation,
    ) -> Result<(Vec<UsedPrefix>, u64)> {
        let archived = self.files.archived_segments();
        let files = &*self.files;
        let mut prefixes = Vec::new();
        let mut object_count = 0;
        for number in
            1..=archived.last_segment(&files.current_view())?.map_or(0, |last| last.number)
        {
            cancel.check()?;
            should_repair.then(|| archived.repair_objects(number)).transpose()?;
            let RefreshedSegment { prefix, listing, stub } = archived.refresh_segment(number)?;
            let trailer = &stub.outline.trailer;
            // The older object may be the last one with this document.
            archived.check_no_document_lost(trailer.first_seq, trailer.end_seq)?;
            // A purge can abandon a lost object. No generation of it exists then, so there is nothing to check.
            let is_abandoned = |it: &StubObject| {
                it.is_purged() && newest_generation(&listing, &it.seqs()).is_none()
            };
            for object in stub.objects.iter().filter(|it| !is_abandoned(it)) {
                prefix.check_content(object)?;
                object_count += 1;
            }
            prefixes.push(UsedPrefix {
                address: Some(prefix.object_store.address().to_owned()),
                name: prefix_name(trailer),
            });
        }
        Ok((prefixes, object_count))
    }
}

impl ArchivedSegments<'_> {
    /// Whether `prefix` has intact objects for all leaves of `stub`, without its erased documents.
    pub(super) fn has_complete_segment(&self, prefix: &ArchivePrefix, stub: &Stub) -> Result<bool> {
        let mut listing = prefix.list()?;
        let to_erase = &stub.missing_documents();
        let trailer = &stub.outline.trailer;
        let mut seq = trailer.first_seq;
        while let Some(&(_, end_seq)) = listing.keys().find(|it| it.0 == seq && it.1 > seq) {
            let requirements =
                ObjectRequirements { to_erase, ..ObjectRequirements::for_any_object(seq..end_seq) };
            if self.resolve_object(prefix, &mut listing, &requirements)?.is_none() {
                return Ok(false);
            }
            seq = end_seq;
        }
        Ok(seq == trailer.end_seq)
    }

    /// Recreates the objects of segment `number` that an operator has replaced with a copy from before an erasure.
    fn repair_objects(&self, number: u32) -> Result<()> {
        let _guard = self.stub_state.update_lock.lock();
        if !self.is_archived(&self.files.current_view(), number)? {
            return Ok(());
        }
        let stub = self.stub(number)?;
        let prefix = ArchivePrefix::for_stub(self.archive()?, &stub)?;
        let Stub { outline, mut objects } = stub;
        let mut listing = prefix.list()?;
        let mut repaired = Vec::new();
        for object in &mut objects {
            if newest_generation(&listing, &object.seqs())
                .is_none_or(|newest| newest >= object.generation)
            {
                continue;
            }
            let missing = Positions::from_runs(object.missing_document_runs.iter().copied());
            let to_erase = &if object.is_purged() { Positions::all() } else { missing };
            // Other replicas know the hashes of the lost generation, so its name must not be reused for other bytes.
            let generation_min = object.generation.saturating_add(1);
            let requirements = ObjectRequirements {
                to_erase,
                allowed_missing: to_erase,
                may_write: true,
                generation_min,
                ..ObjectRequirements::for_object(object)
            };
            if let Some(resolved) = self.resolve_object(&prefix, &mut listing, &requirements)? {
                *object = resolved.object;
                repaired.push(object.clone());
            }
        }
        if repaired.is_empty() {
            return Ok(());
        }
        let install_result = {
            let _rewrite_guard = self.files.rewrite_lock.lock();
            self.install_stub(number, &Stub::new(outline, objects))
        };
        install_result
            .and_then(|()| {
                self.delete_obsolete_objects(&prefix, &listing, &repaired, &|_, _| false, true)
            })
            .map(drop)
    }
}
