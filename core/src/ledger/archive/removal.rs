//! Removes documents from objects, and lets a backup follow such removals. `erasure/` does the same for local files.
//!
//! A segment that is still local can have objects too: those of another replica, of a move that was given up, or from before
//! it was brought back. They lose their documents in the same way.

use std::path::PathBuf;
use std::sync::Arc;

use super::Destination;
use super::object::Object;
use super::shelf::{Demand, Listing, Shelf, newest, older};
use super::stub::Stub;
use crate::error::{Code, Result};
use crate::ledger::Ledger;
use crate::ledger::store::Store;
use crate::ledger::view::Segment;
use crate::proof::Positions;

pub(in crate::ledger) const REPLACED: &str =
    "an erasure has replaced this object, and it has the erased documents; delete it";

/// What the newest objects of a ledger lack.
#[derive(Clone, Debug, Default)]
pub struct Followed {
    /// The leaves without a document.
    pub missing: Positions,
    /// Those of them that had one in the objects which the stubs name.
    pub missing_since: Positions,
    /// Whether the collection was purged.
    pub is_purged: bool,
}

impl Ledger {
    /// Creates objects without the documents `due`, and names them in the stubs. `due` are hidden records, or all leaves for a purge.
    /// `to` is where local segments would move. Returns whether older objects remain, which only happens without `deletes`.
    /// `finished` is called after each segment.
    ///
    /// Returns `corrupt` if a damaged object keeps its documents. The other objects lose theirs.
    pub fn erase_archived(
        &self,
        due: &Positions,
        to: Option<&Destination>,
        deletes: bool,
        finished: &dyn Fn() -> Result<()>,
    ) -> Result<bool> {
        let store = &*self.store;
        if to.is_none() && self.archived_end()? == 0 {
            return Ok(false);
        }
        let (mut has_older, mut damage) = (false, Ok(()));
        for place in 0..self.position().segment.saturating_sub(1) as usize {
            match store.erase_objects(place, due, to, deletes) {
                Err(error) if error.code() == Code::Corrupt => damage = damage.and(Err(error)),
                erased => has_older |= store.archive()?.noting(erased)?,
            }
            finished()?;
        }
        damage.map(|()| has_older)
    }

    /// Returns `unavailable` if the place with the archived leaf `seq` does not answer.
    pub fn reach_archive(&self, seq: u64) -> Result<()> {
        let (store, view) = (&*self.store, self.store.current());
        let Some(segment) = store.archived_at(&view, seq)? else { return Ok(()) };
        let (archive, outline) = (store.archive()?, store.outline(segment.number)?);
        archive.noting(Shelf::of_stub(archive, &outline).and_then(|shelf| shelf.list())).map(drop)
    }

    /// Lets this handle read the newest objects, for a ledger in a backup or in a recovered replica. The database may have
    /// replaced those in the stubs. No file changes.
    pub fn follow_archive(&self) -> Result<Followed> {
        let (store, mut followed) = (&*self.store, Followed::default());
        let (view, mut is_changed) = (store.current(), false);
        for number in 1..=view.finished.len() as u32 {
            match store.is_archived(&view, number) {
                Ok(true) => {}
                // The damage only matters if the segment is read.
                Err(error) if error.code() != Code::Corrupt => return Err(error),
                _ => continue,
            }
            let stored = store.stub(number)?;
            let newer = store.newer_stub(&stored)?;
            let stub = newer.as_ref().unwrap_or(&stored);
            followed.missing.add(&stub.missing());
            followed.is_purged |= stub.objects.iter().any(Object::is_purged);
            if let Some(newer) = newer {
                let mut since = newer.missing();
                since.remove(&stored.missing());
                followed.missing_since.add(&since);
                store.stubs.followed.lock().insert(number, Arc::new(newer));
                store.pool().forget(&store.segment_path(number));
                is_changed = true;
            }
        }
        if is_changed {
            store.restart(view.end, &mut store.lock());
        }
        Ok(followed)
    }
}

impl Store {
    /// Removes the documents `due` from the objects of the finished segment at `place`. Returns whether older ones remain.
    fn erase_objects(
        &self,
        place: usize,
        due: &Positions,
        to: Option<&Destination>,
        deletes: bool,
    ) -> Result<bool> {
        let segment = || self.segment(&self.current(), place).cloned();
        let trailer = segment()?.trailer;
        if !due.meets(trailer.first_seq, trailer.end_seq) {
            return Ok(false);
        }
        let _turn = self.stubs.turn.lock();
        let segment = segment()?;
        let (shelf, listing, objects) = match (segment.archived, to) {
            (Some(_), _) => self.erase_stubbed(&segment, due)?,
            (None, Some(to)) => self.erase_unused(&segment, due, to)?,
            (None, None) => return Ok(false),
        };
        let mut changed = objects.iter().filter(|it| due.meets(it.first_seq, it.end_seq));
        match deletes {
            true => changed.try_for_each(|it| shelf.delete_older(&listing, it)).map(|()| false),
            false => Ok(changed.any(|object| older(&listing, object).next().is_some())),
        }
    }

    fn erase_stubbed(
        &self,
        segment: &Segment,
        due: &Positions,
    ) -> Result<(Shelf, Listing, Vec<Object>)> {
        let Stub { outline, mut objects } = self.stub(segment.number)?;
        let shelf = Shelf::of_stub(self.archive()?, &outline)?;
        let (mut listing, mut is_changed, mut outcome) = (shelf.list()?, false, Ok(()));
        for object in &mut objects {
            let mut may_lack = Positions::from_runs(object.missing.iter().copied());
            let mut left = due.within(object.first_seq, object.end_seq);
            left.remove(&may_lack);
            let is_done = if due.is_all() { object.is_purged() } else { left.is_empty() };
            if is_done {
                continue;
            }
            match due.is_all() {
                true => may_lack = Positions::all(),
                false => may_lack.add(&self.hidden.all()),
            }
            match self.settle_stubbed(&shelf, &mut listing, object, due, &may_lack) {
                Ok(settled) => {
                    is_changed |= settled.generation != object.generation;
                    *object = settled;
                }
                Err(error) if error.code() == Code::Corrupt => outcome = outcome.and(Err(error)),
                Err(error) => return Err(error),
            }
        }
        let stub = Stub::new(outline, objects);
        if is_changed {
            let _rewriting = self.rewriting.lock();
            self.put_stub(segment.number, &stub)?;
            self.archive()?.cache().clear();
        }
        outcome.map(|()| (shelf, listing, stub.objects))
    }

    /// The newest generation of an object in a stub, without the documents `due`.
    fn settle_stubbed(
        &self,
        shelf: &Shelf,
        listing: &mut Listing,
        object: &Object,
        due: &Positions,
        may_lack: &Positions,
    ) -> Result<Object> {
        if newest(listing, &object.seqs()).is_none_or(|newest| newest < object.generation) {
            // This names the missing object. An older generation must not take its place.
            shelf.read_range(object, 0..1)?;
        }
        let (digest, key) = (Some(object.digest), object.key.as_ref());
        let demand = Demand { seqs: object.seqs(), digest, key, due, may_lack, expected: None };
        self.settle_object(shelf, listing, &demand)
    }

    /// Erases from the objects of a local segment, if it has any.
    fn erase_unused(
        &self,
        segment: &Segment,
        due: &Positions,
        to: &Destination,
    ) -> Result<(Shelf, Listing, Vec<Object>)> {
        if self.last_archived(&self.current())?.is_none() {
            to.place.prepare()?;
        }
        let (shelf, may_lack) = (Shelf::new(to, &segment.trailer), &Positions::all());
        let (mut listing, mut objects) = (shelf.list()?, Vec::new());
        for ((first_seq, end_seq), generations) in listing.clone() {
            if due.meets(first_seq, end_seq) && generations != [super::object::PURGED] {
                let seqs = first_seq..end_seq;
                let demand =
                    Demand { seqs, digest: None, key: None, due, may_lack, expected: None };
                objects.push(self.settle_object(&shelf, &mut listing, &demand)?);
            }
        }
        Ok((shelf, listing, objects))
    }

    /// The objects of the archived segment `number` that completed erasures have deleted, and that are there again. Each opening
    /// deletes those of a purge.
    pub(in crate::ledger) fn replaced_objects(&self, number: u32) -> Result<Vec<PathBuf>> {
        let Stub { outline, mut objects } = self.stub(number)?;
        // In this order, because records are shown again after their older objects were deleted.
        objects.retain(|it| {
            it.generation > 1 && !it.is_purged() && !self.hidden.meets(it.first_seq, it.end_seq)
        });
        if objects.is_empty() {
            return Ok(Vec::new());
        }
        let archive = self.archive()?;
        let shelf = archive.noting(Shelf::of_stub(archive, &outline))?;
        let listing = archive.noting(shelf.list())?;
        Ok(objects.iter().flat_map(|object| shelf.older_paths(&listing, object)).collect())
    }

    /// A stub that names the newest generations of the objects in `stub`. `None` if `stub` does.
    pub(super) fn newer_stub(&self, stub: &Stub) -> Result<Option<Stub>> {
        let shelf = Shelf::of_stub(self.archive()?, &stub.outline)?;
        let (mut listing, mut objects) = (shelf.list()?, stub.objects.clone());
        let (due, may_lack, mut is_changed) = (Positions::default(), Positions::all(), false);
        for object in &mut objects {
            if newest(&listing, &object.seqs()).is_some_and(|newest| newest > object.generation) {
                *object = self.settle_stubbed(&shelf, &mut listing, object, &due, &may_lack)?;
                is_changed = true;
            }
        }
        Ok(is_changed.then(|| Stub::new(stub.outline.clone(), objects)))
    }
}
