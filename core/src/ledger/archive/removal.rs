//! Replaces objects by their next generation: without erased documents, or with a new key. `erasure/` does the same
//! for local files.
//!
//! This covers all objects in the folder of the collection, including those that no stub names. These come from
//! another replica, from a cancelled upload, or from an unarchived segment.

use std::collections::BTreeSet;

use super::object::Object;
use super::shelf::{Demand, Listing, Shelf, newest, older, shelf_name};
use super::stub::Stub;
use super::{ArchivedSegments, Destination};
use crate::archive::Place;
use crate::error::{Code, Error, Result};
use crate::host::cancel::Cancel;
use crate::ledger::Ledger;
use crate::proof::Positions;

const RETURNED: &str = "this object is from before an erasure, and has the erased documents; `blockdb archive --clean --yes` removes them";

/// A request to remove documents from the objects of a ledger, or to renew their keys.
pub struct Change<'a> {
    /// The documents to remove: the hidden records, or all leaves for a purge.
    pub due: &'a Positions,
    /// Whether objects without the master key of the folder must get a new key.
    pub renews_keys: bool,
    /// Further locations that can have objects of the ledger, besides those in its stubs.
    pub places: &'a [Destination],
    /// Whether this replica creates and deletes objects. Otherwise it only takes those that another one has made.
    pub may_write: bool,
    /// Called after each segment. An error ends the work.
    pub cancel: &'a dyn Cancel,
}

impl Change<'_> {
    fn meets(&self, first_seq: u64, end_seq: u64) -> bool {
        self.renews_keys || self.due.meets(first_seq, end_seq)
    }
}

impl Ledger {
    /// Applies `rewrite`, and names the new objects in the stubs. Returns false if work is left for a replica that
    /// may write.
    ///
    /// Returns `corrupt` if a damaged object keeps its documents. The other objects lose theirs.
    pub fn change_objects(&self, change: &Change<'_>) -> Result<bool> {
        let archived = self.store.archived();
        for to in change.places {
            let archive = archived.archive()?;
            let mounted = archive.noting(archive.check_mounted(&to.place, &to.folder));
            mounted.map_err(|error| archived.of_former(&to.place, error))?;
        }
        let mut is_done = true;
        let mut damage = Ok(());
        let mut own = BTreeSet::new();
        let mut note = |changed: Result<bool>| {
            match changed {
                Err(error) if error.code() == Code::Corrupt && damage.is_ok() => {
                    damage = Err(error)
                }
                Err(error) if error.code() == Code::Corrupt => {}
                changed => is_done &= archived.archive()?.noting(changed)?,
            }
            change.cancel.check()
        };
        for place in 0..self.position().segment.saturating_sub(1) as usize {
            note(archived.change_segment(place, change, &mut own))?;
        }
        // The segments of other replicas can end at other blocks.
        for to in change.places {
            archived.archive()?.noting(archived.archive()?.prepare(&to.place))?;
            for shelf in archived.archive()?.noting(Shelf::all(to))? {
                if !own.contains(shelf.name()) && change.meets(shelf.first_seq(), u64::MAX) {
                    let _turn = archived.stubs.turn.lock();
                    note(archived.change_unused(&shelf, change))?;
                }
            }
        }
        damage.map(|()| is_done)
    }

    /// The number of leaves in finished segments. Only these can have objects of this replica.
    pub fn finished_end(&self) -> Result<u64> {
        let store = &*self.store;
        store.retrying_unloaded(|view| match view.finished.len().checked_sub(1) {
            Some(last) => Ok(store.segment(view, last)?.trailer.end_seq),
            None => Ok(0),
        })
    }

    /// Returns `corrupt` if the archive has an object from before the completed erasure of one of the records
    /// `erased`.
    pub fn check_not_returned(&self, erased: &Positions) -> Result<()> {
        let archived = self.store.archived();
        let store = &*self.store;
        let view = self.store.current();
        let mut next = erased.first();
        while let Some(seq) = next
            && let Some(segment) = archived.segment_at(&view, seq)?
        {
            next = erased.first_from(segment.trailer.end_seq);
            let archive = archived.archive()?;
            let stub = archived.stub(segment.number)?;
            let shelf = archive.noting(Shelf::of_stub(archive, &stub))?;
            let listing = archive.noting(shelf.list())?;
            let is_settled = |it: &&Object| {
                erased.meets(it.first_seq, it.end_seq)
                    && !store.hidden.meets(it.first_seq, it.end_seq)
            };
            let mut paths = stub
                .objects
                .iter()
                .filter(is_settled)
                .flat_map(|it| shelf.older_paths(&listing, it));
            paths.next().map_or(Ok(()), |path| Err(Error::corrupt(&path, 0, RETURNED)))?;
        }
        Ok(())
    }

    /// Returns `unavailable` if the object store with the archived leaf `seq` does not respond.
    pub fn reach_archive(&self, seq: u64) -> Result<()> {
        let archived = self.store.archived();
        let view = self.store.current();
        let Some(segment) = archived.segment_at(&view, seq)? else { return Ok(()) };
        let archive = archived.archive()?;
        let stub = archived.stub(segment.number)?;
        archive.noting(Shelf::of_stub(archive, &stub).and_then(|shelf| shelf.list())).map(drop)
    }
}

impl ArchivedSegments<'_> {
    /// Rewrites the objects of the finished segment at `index`, and adds the name of its prefix to `own_prefixes`.
    fn change_segment(
        &self,
        place: usize,
        change: &Change<'_>,
        own: &mut BTreeSet<String>,
    ) -> Result<bool> {
        let segment = || self.store.segment(&self.store.current(), place).cloned();
        let trailer = segment()?.trailer;
        own.insert(shelf_name(&trailer));
        if !change.meets(trailer.first_seq, trailer.end_seq) {
            return Ok(true);
        }
        let _turn = self.stubs.turn.lock();
        let mut outcome = Ok(true);
        let mut used = None;
        if segment()?.archived.is_some() {
            let stub = self.stub(place as u32 + 1)?;
            let shelf = Shelf::of_stub(self.archive()?, &stub)?;
            outcome = self.change_stubbed(place as u32 + 1, stub, &shelf, change);
            used = Some(shelf);
        }
        let is_used = |it: &Shelf| {
            used.as_ref().is_some_and(|used| {
                (used.place.address(), &used.folder) == (it.place.address(), &it.folder)
            })
        };
        for shelf in
            change.places.iter().map(|to| Shelf::new(to, &trailer)).filter(|it| !is_used(it))
        {
            self.archive()?.prepare(&shelf.place)?;
            let is_done = self
                .change_unused(&shelf, change)
                .map_err(|error| self.of_former(&shelf.place, error))?;
            outcome = outcome.map(|others| others && is_done);
        }
        outcome
    }

    /// Rewrites the objects that `stub` names, deletes their older generations, and stores the new stub.
    fn change_stubbed(
        &self,
        number: u32,
        stub: Stub,
        shelf: &Shelf,
        change: &Change<'_>,
    ) -> Result<bool> {
        let Stub { outline, mut objects } = stub;
        let mut listing = shelf.list()?;
        let mut settled = Vec::new();
        let mut is_changed = false;
        let mut outcome = Ok(true);
        for object in objects.iter_mut().filter(|it| change.meets(it.first_seq, it.end_seq)) {
            match self.change_object(shelf, &mut listing, object, change) {
                Ok(Some(next)) => {
                    is_changed |= next.generation != object.generation;
                    *object = next;
                    let is_there = newest(&listing, &object.seqs()).is_some();
                    settled.extend((is_there || object.is_purged()).then(|| object.clone()));
                }
                Ok(None) => outcome = outcome.map(|_| false),
                Err(error) if error.code() == Code::Corrupt => outcome = outcome.and(Err(error)),
                Err(error) => return Err(error),
            }
        }
        // A version of a missing object may be its last copy, so only those of intact ones are deleted.
        let is_sound = |first_seq, _| settled.iter().any(|it| it.first_seq == first_seq);
        let tidied = self.tidy(shelf, &listing, &settled, &is_sound, change.may_write);
        if is_changed {
            let _rewriting = self.store.rewriting.lock();
            self.put_stub(number, &Stub::new(outline, objects))?;
            self.archive()?.cache().clear();
        }
        let is_tidy = tidied?;
        outcome.map(|is_done| is_done && is_tidy)
    }

    /// Returns the generation of `object` that satisfies `rewrite`. `None` if another replica has to create it.
    fn change_object(
        &self,
        shelf: &Shelf,
        listing: &mut Listing,
        object: &Object,
        change: &Change<'_>,
    ) -> Result<Option<Object>> {
        let Change { due, renews_keys, may_write, .. } = *change;
        let mut may_lack = Positions::from_runs(object.missing.iter().copied());
        let mut left = due.within(object.first_seq, object.end_seq);
        left.remove(&may_lack);
        let has_due = if due.is_all() { !object.is_purged() } else { !left.is_empty() };
        let found = newest(listing, &object.seqs());
        if !object.is_purged() && found.is_some_and(|older| older < object.generation) {
            // The older generation has erased documents, but it is the last copy of the other documents.
            return Err(shelf.absent(object, found));
        }
        let is_newest = found <= Some(object.generation);
        let needs_key = renews_keys && (!is_newest || self.has_outdated_key(shelf, object)?);
        if !has_due && !needs_key {
            return Ok(Some(object.clone()));
        }
        if is_newest && !may_write {
            return Ok(None);
        }
        if due.is_all() && found.is_none() && self.archive()?.has_claim(&shelf.place)? {
            // A lost object counts as purged, if this is the right object store. If it reappears, it is an older
            // generation.
            self.archive()?.check_owner(&shelf.place, &shelf.folder)?;
            return Ok(Some(Object { generation: super::object::PURGED, ..object.clone() }));
        }
        match due.is_all() {
            true => may_lack = Positions::all(),
            false => may_lack.add(&self.store.hidden.all()),
        }
        let demand = Demand {
            due,
            may_lack: &may_lack,
            renews_key: renews_keys,
            may_write,
            ..Demand::of(object)
        };
        Ok(self.settle_stubbed(shelf, listing, object, &demand)?.map(|it| it.object))
    }

    /// Adds advice to the error of an object store that the settings no longer name.
    fn of_former(&self, place: &Place, error: Error) -> Error {
        let is_own = self.archive().is_ok_and(|it| it.settings().place == place.address());
        match error.code() != Code::Corrupt && !is_own {
            true => error.note(
                "if this former destination is gone for good, `blockdb archive --clean --yes` forgets it",
            ),
            false => error,
        }
    }

    /// Rewrites the objects under a prefix that no stub names.
    fn change_unused(&self, shelf: &Shelf, change: &Change<'_>) -> Result<bool> {
        let Change { due, renews_keys: renews_key, may_write, .. } = *change;
        let mut listing = shelf.list()?;
        let mut settled = Vec::new();
        let mut is_done = true;
        for ((first_seq, end_seq), generations) in listing.clone() {
            if change.meets(first_seq, end_seq) && generations != [super::object::PURGED] {
                let demand =
                    Demand { due, renews_key, may_write, ..Demand::any(first_seq..end_seq) };
                let found = self.settle_object(shelf, &mut listing, &demand).map_err(|error| match error.code() {
                    Code::Corrupt => error.note("this node does not use it; `blockdb archive --clean --yes` deletes such objects"),
                    _ => error,
                })?;
                is_done &= found.is_some();
                settled.extend(found.map(|it| it.object));
            }
        }
        let meets = |first_seq, end_seq| change.meets(first_seq, end_seq);
        Ok(self.tidy(shelf, &listing, &settled, &meets, may_write)? && is_done)
    }

    /// Deletes the older generations of `objects`, the files of interrupted writes, and the versions of deleted
    /// objects whose leaves satisfy `is_affected`. Returns false if any exist and this replica may not delete them.
    pub(super) fn tidy(
        &self,
        shelf: &Shelf,
        listing: &Listing,
        objects: &[Object],
        wanted: &dyn Fn(u64, u64) -> bool,
        may_write: bool,
    ) -> Result<bool> {
        let mut names = shelf.place.remains(&shelf.folder)?;
        names.retain(|name| shelf.parse(name).is_none_or(|(seqs, _)| wanted(seqs.start, seqs.end)));
        for object in objects {
            names.extend(older(listing, object).map(|it| shelf.object_name(&object.seqs(), it)));
        }
        if names.is_empty() || !may_write {
            return Ok(names.is_empty());
        }
        self.archive()?.check_owner(&shelf.place, &shelf.folder)?;
        names.iter().try_for_each(|name| shelf.place.delete(name)).map(|()| true)
    }
}
