//! Refreshes stubs in memory after another copy of the database has replaced their objects. That copy is the leader
//! of the group, or the owner of the archive.
//!
//! The new generation has the same leaves, so it takes the place of the old one in memory. No file changes. A
//! document that it lacks without an erasure in this log is *lost*: reading it fails, so that a write to the archive
//! cannot hide a record.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use super::object::{Object, PURGED};
use super::shelf::{Demand, Listing, Shelf, newest};
use super::stub::Stub;
use super::{ArchivedSegments, Destination};
use crate::error::{Code, Error, Result};
use crate::host::sync::atomic::Ordering;
use crate::ledger::Ledger;
use crate::proof::Positions;

pub(in crate::ledger) const REPLACED: &str = "an erasure has replaced this object, and it has the erased documents; `blockdb archive --clean --yes` deletes it";

/// The segments in which readers have found replaced objects. The mutex `StubState::stale_segments` guards them.
#[derive(Debug, Default)]
pub(super) struct Replaced {
    /// Readers add the numbers of segments. `refresh_stale` takes them, and holds the mutex until it has refreshed
    /// all.
    pub numbers: BTreeSet<u32>,
    /// Why the new objects cannot be used. The next reader that needs them returns it.
    pub failure: Option<Error>,
}

/// The documents that are missing from the newest objects of a ledger.
#[derive(Clone, Debug, Default)]
pub struct Followed {
    /// The leaves without a document.
    pub missing: Positions,
    /// The leaves that have lost their document since the stubs on disk were written.
    pub missing_since: Positions,
    /// Whether the collection was purged.
    pub is_purged: bool,
}

/// An archived segment after a refresh.
pub(super) struct RefreshedSegment {
    /// The location of its objects.
    pub prefix: Shelf,
    /// The generations that exist under `prefix`.
    pub listing: Listing,
    /// The stub that names the newest usable objects.
    pub stub: Arc<Stub>,
}

impl Ledger {
    /// Switches this handle to the newest objects, for a ledger in a backup or in a recovered replica. The caller
    /// logs an erasure for the missing documents. A segment is skipped if it fails with an error for which `is_lost`
    /// is true.
    pub fn follow_archive(&self, is_lost: &dyn Fn(&Error) -> bool) -> Result<Followed> {
        let archived = self.store.archived();
        let store = &*self.store;
        let mut followed = Followed::default();
        for number in 1..self.position().segment {
            let follow = || match archived.contains(&store.current(), number)? {
                true => Ok(Some((archived.stub(number)?, archived.follow_segment(number)?.stub))),
                false => Ok(None),
            };
            let (stored, stub) = match follow() {
                Ok(Some(stubs)) => stubs,
                Err(error) if !is_lost(&error) => return Err(error),
                // The damage only matters if the segment is read.
                _ => continue,
            };
            let mut since = stub.missing();
            followed.missing.add(&since);
            since.remove(&stored.missing());
            followed.missing_since.add(&since);
            followed.is_purged |= stub.objects.iter().any(Object::is_purged);
        }
        store.hidden.forget_lost();
        Ok(followed)
    }

    /// Marks the collection as purged. After that, a missing document is not an error.
    pub fn note_purge(&self) {
        self.store.archived().stubs.is_purged.store(true, Ordering::Release);
    }

    /// Adds to `report` the documents that are missing from objects in `destination` which no stub names. Other
    /// replicas have uploaded these objects.
    pub fn follow_unused(&self, to: &Destination, followed: &mut Followed) -> Result<()> {
        let archived = self.store.archived();
        let archived_end = self.archived_end()?;
        archived.archive()?.prepare(&to.place)?;
        for shelf in Shelf::all(to)? {
            for ((first_seq, end_seq), generations) in shelf.list()? {
                let generation = generations.last().copied().unwrap_or(1);
                if generation == 1 || end_seq <= archived_end {
                    continue;
                }
                let name = shelf.object_name(&(first_seq..end_seq), generation);
                let Some((bytes, _)) = shelf.place.read(&name, None)? else { continue };
                let path = shelf.place.path(&name);
                let mut blocks = archived.codec().unpack(&bytes, &path, None)?.blocks;
                // The other replicas may have had leaves that this one lacks.
                while let Some(last) = blocks.last()
                    && !self.has_block(last.head.end_seq(), &last.head.hash())?
                {
                    blocks.pop();
                }
                followed.missing_since.add(&archived.codec().examine(&blocks, &path)?.missing);
                followed.is_purged |= generation == PURGED && !blocks.is_empty();
            }
        }
        Ok(())
    }
}

impl ArchivedSegments<'_> {
    /// The stub through which readers see the archived segment `number`.
    pub(super) fn read_stub(&self, number: u32) -> Result<Arc<Stub>> {
        let followed = self.stubs.followed.lock().get(&number).cloned();
        followed.map_or_else(|| self.stub(number).map(Arc::new), Ok)
    }

    /// Refreshes the segments that readers have reported as stale. Returns true on failure: the repeated read then
    /// returns the cause.
    pub(in crate::ledger) fn follow_replaced(&self) -> bool {
        let mut replaced = self.stubs.replaced.lock();
        let numbers = std::mem::take(&mut replaced.numbers);
        let followed = numbers.into_iter().try_for_each(|number| {
            match self.contains(&self.store.current(), number)? {
                true => self.follow_segment(number).map(drop),
                false => Ok(()),
            }
        });
        followed.map_err(|error| replaced.failure = Some(error)).is_err()
    }

    /// Refreshes segment `number` before it is verified, if it is archived. Returns the paths of objects that a
    /// completed erasure has deleted, but that exist again.
    pub(in crate::ledger) fn follow_to_verify(&self, number: u32) -> Result<Vec<PathBuf>> {
        if !self.contains(&self.store.current(), number)? {
            return Ok(Vec::new());
        }
        // Read the hidden records before the listing: an erasure unhides its records only after it has deleted the
        // older objects.
        let Stub { outline, mut objects } = self.stub(number)?;
        let archive = self.archive()?;
        objects.retain(|it| match it.is_purged() {
            // The leader may not have deleted the older ones yet.
            true => !archive.identity().can_be_late,
            false => !self.store.hidden.meets(it.first_seq, it.end_seq),
        });
        let RefreshedSegment { prefix: shelf, listing, .. } =
            archive.noting(self.follow_segment(number))?;
        if archive.identity().can_be_late {
            self.check_not_lost(outline.trailer.first_seq, outline.trailer.end_seq)?;
        }
        // An older generation with the same documents only has another key.
        objects.retain(|it| it.is_purged() || !it.missing.is_empty());
        Ok(objects.iter().flat_map(|object| shelf.older_paths(&listing, object)).collect())
    }

    /// Lets readers see the newest objects of the archived segment `number`. Returns their prefix, its objects, and
    /// their stub.
    pub(super) fn follow_segment(&self, number: u32) -> Result<RefreshedSegment> {
        let file_id =
            || self.store.segment(&self.store.current(), number as usize - 1).map(|it| it.file_id);
        let before = file_id()?;
        let stub = self.read_stub(number)?;
        let shelf = Shelf::of_stub(self.archive()?, &stub)?;
        let mut listing = shelf.list()?;
        // Validate the newest generation of each object, and collect its erased documents.
        let mut objects = stub.objects.clone();
        let mut lost = Positions::default();
        let mut is_changed = false;
        for object in &mut objects {
            // The objects of an earlier upload can have a later generation, and yet documents that were erased since.
            let due = &Positions::from_runs(object.missing.iter().copied());
            if newest(&listing, &object.seqs()) > Some(object.generation)
                && let Some(next) = self.settle_stubbed(
                    &shelf,
                    &mut listing,
                    object,
                    &Demand { due, ..Demand::of(object) },
                )?
            {
                lost.add(&next.erased);
                *object = next.object;
                is_changed = true;
            }
        }
        if !is_changed {
            return Ok(RefreshedSegment { prefix: shelf, listing, stub });
        }
        lost.remove(&stub.missing());
        let newer = Arc::new(Stub::new(stub.outline.clone(), objects));
        let segment = self.segment_of(number, &newer, self.summary(number)?.stub_bytes);

        // Publish the new stub to readers.
        let appender = &mut *self.store.lock();
        // If the file id has changed, an erasure has meanwhile stored these objects or later ones.
        if file_id()? == before {
            let _replacing = self.store.replacing.lock();
            self.store.hidden.lose(&lost);
            self.stubs.followed.lock().insert(number, newer.clone());
            self.store.pool().forget(&self.store.segment_path(number));
            self.publish_replaced(segment, appender);
        }
        Ok(RefreshedSegment { prefix: shelf, listing, stub: newer })
    }

    /// Returns an error if a document from `first_seq` until `end_seq` is lost.
    pub(in crate::ledger) fn check_not_lost(&self, first_seq: u64, end_seq: u64) -> Result<()> {
        let is_unexplained = |_: &u64| !self.stubs.is_purged.load(Ordering::Acquire);
        let lost = self.store.hidden.first_lost(first_seq, end_seq).filter(is_unexplained);
        let Some(seq) = lost else { return Ok(()) };
        let view = self.store.current();
        let Some(segment) = self.segment_at(&view, seq)? else { return Ok(()) };
        let stub = self.read_stub(segment.number)?;
        let shelf = Shelf {
            place: self.archive()?.place(&stub.outline.place),
            folder: stub.outline.shelf.clone(),
        };
        let object = stub.objects.iter().find(|object| object.seqs().contains(&seq));
        Err(self.lacking(&object.map(|it| shelf.path(it)).unwrap_or_default(), seq))
    }

    /// The error for the object at `path`, which lacks the document `seq` without an erasure.
    pub(super) fn lacking(&self, path: &std::path::Path, seq: u64) -> Error {
        let what = format!(
            "lacks the document of record {seq}, and this copy of the database has no erasure of it"
        );
        let advice = "if another copy has erased the record, erase it here too";
        match self.archive().ok().filter(|archive| archive.identity().can_be_late) {
            Some(archive) => {
                // Background work and health checks then wait, as for an outage.
                archive.rest();
                Error::new(
                    Code::Unavailable,
                    format!("{} {what}; try again. If this stays, and {advice}", path.display()),
                )
            }
            None => Error::corrupt(path, 0, format!("the object {what}; {advice}")),
        }
    }
}
