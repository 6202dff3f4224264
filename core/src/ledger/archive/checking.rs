//! Checks the objects of a stub against its hashes. This runs before a backup refers to them, before a stub names a
//! new object store, and before other objects are deleted.

use std::collections::BTreeMap;

use super::ArchivedSegments;
use super::following::RefreshedSegment;
use super::object::Object;
use super::shelf::{Demand, Shelf, newest, shelf_name};
use super::stub::Stub;
use crate::error::{Error, Result};
use crate::host::cancel::Cancel;
use crate::ledger::Ledger;
use crate::proof::Positions;

pub(super) const CHANGED: &str =
    "the object in the archive differs from the one that was sent; put it back from a copy";

/// How much of each object is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Its name and its length.
    Length,
    /// All its bytes.
    Content,
}

/// An archive prefix that a ledger uses, or would use after it has archived the segment.
#[derive(Clone, Debug)]
pub struct UsedShelf {
    /// The address of the object store, from the stub. `None` for a local segment.
    pub address: Option<String>,
    /// The last path component of the prefix.
    pub name: String,
}

impl Shelf {
    /// Returns `corrupt` unless the prefix has the objects of `stub`.
    pub(super) fn check(&self, stub: &Stub, depth: Depth) -> Result<()> {
        let lengths: BTreeMap<String, u64> = self.place.list(&self.folder)?.into_iter().collect();
        stub.objects.iter().try_for_each(|object| {
            let length = lengths.get(&self.object_name(&object.seqs(), object.generation));
            match depth == Depth::Length && length == Some(&object.bytes()) {
                true => Ok(()),
                false => self.check_content(object),
            }
        })
    }

    /// Counts the objects of `stub` under this prefix. Returns how many match, judged by their lengths and by one
    /// chunk, and how many have a later generation.
    pub(super) fn count_copies(&self, stub: &Stub) -> Result<(usize, usize)> {
        let lengths: BTreeMap<String, u64> = self.place.list(&self.folder)?.into_iter().collect();
        let name = |it: &Object| self.object_name(&it.seqs(), it.generation);
        let stored: Vec<_> = lengths.keys().filter_map(|name| self.parse(name)).collect();
        let (later, mut same): (Vec<&Object>, Vec<&Object>) = stub.objects.iter().partition(|it| {
            stored
                .iter()
                .any(|(seqs, generation)| *seqs == it.seqs() && *generation > it.generation)
        });
        same.retain(|it| lengths.get(&name(it)) == Some(&it.bytes()));
        // Objects with another key have the same lengths.
        if let Some((object, chunk)) = same.iter().find_map(|it| Some((it, it.chunks.first()?)))
            && let Some((bytes, _)) =
                self.place.read(&name(object), Some(0..chunk.stored_bytes.into()))?
            && object.blocks_of(chunk, &bytes).is_none()
        {
            return Ok((0, later.len()));
        }
        Ok((same.len(), later.len()))
    }

    fn check_content(&self, object: &Object) -> Result<()> {
        let (bytes, length) = self.read_range(object, 0..object.bytes(), &|| Ok(()))?;
        match length == object.bytes() && object.has_bytes(&bytes) {
            true => Ok(()),
            false => Err(Error::corrupt(&self.path(object), 0, CHANGED)),
        }
    }
}

impl Ledger {
    /// The prefixes of all finished segments.
    pub fn shelves(&self) -> Result<Vec<UsedShelf>> {
        let store = &*self.store;
        let archived = self.store.archived();
        // The lock keeps other threads from unarchiving a segment meanwhile.
        let _turn = archived.stubs.turn.lock();
        let view = store.current();
        let shelf = |place: usize| {
            let segment = store.segment(&view, place)?;
            let outline = segment.archived.map(|_| archived.outline(segment.number)).transpose()?;
            Ok(UsedShelf {
                address: outline.map(|it| it.place),
                name: shelf_name(&segment.trailer),
            })
        };
        (0..view.finished.len()).map(shelf).collect()
    }

    /// Reads the newest objects of all archived segments, and compares them with the log. Returns their prefixes and
    /// the number of objects. With `should_repair`, it recreates each object of which only an older generation is
    /// left.
    pub fn check_objects(&self, mends: bool, cancel: &dyn Cancel) -> Result<(Vec<UsedShelf>, u64)> {
        let archived = self.store.archived();
        let store = &*self.store;
        let mut shelves = Vec::new();
        let mut count = 0;
        for number in 1..=archived.last(&store.current())?.map_or(0, |last| last.number) {
            cancel.check()?;
            mends.then(|| archived.mend_objects(number)).transpose()?;
            let RefreshedSegment { prefix: shelf, listing, stub } =
                archived.follow_segment(number)?;
            let trailer = &stub.outline.trailer;
            // The older object may be the last one with this document.
            archived.check_not_lost(trailer.first_seq, trailer.end_seq)?;
            // A purge can abandon a lost object. No generation of it exists then, so there is nothing to check.
            let is_given_up =
                |it: &Object| it.is_purged() && newest(&listing, &it.seqs()).is_none();
            for object in stub.objects.iter().filter(|it| !is_given_up(it)) {
                shelf.check_content(object)?;
                count += 1;
            }
            shelves.push(UsedShelf {
                address: Some(shelf.place.address().to_owned()),
                name: shelf_name(trailer),
            });
        }
        Ok((shelves, count))
    }
}

impl ArchivedSegments<'_> {
    /// Whether `prefix` has intact objects for all leaves of `stub`, without its erased documents.
    pub(super) fn has_whole_segment(&self, shelf: &Shelf, stub: &Stub) -> Result<bool> {
        let mut listing = shelf.list()?;
        let due = &stub.missing();
        let trailer = &stub.outline.trailer;
        let mut seq = trailer.first_seq;
        while let Some(&(_, end_seq)) = listing.keys().find(|it| it.0 == seq && it.1 > seq) {
            let demand = Demand { due, ..Demand::any(seq..end_seq) };
            if self.settle_object(shelf, &mut listing, &demand)?.is_none() {
                return Ok(false);
            }
            seq = end_seq;
        }
        Ok(seq == trailer.end_seq)
    }

    /// Recreates the objects of segment `number` that an operator has replaced with a copy from before an erasure.
    fn mend_objects(&self, number: u32) -> Result<()> {
        let _turn = self.stubs.turn.lock();
        if !self.contains(&self.store.current(), number)? {
            return Ok(());
        }
        let stub = self.stub(number)?;
        let shelf = Shelf::of_stub(self.archive()?, &stub)?;
        let Stub { outline, mut objects } = stub;
        let mut listing = shelf.list()?;
        let mut mended = Vec::new();
        for object in &mut objects {
            if newest(&listing, &object.seqs()).is_none_or(|newest| newest >= object.generation) {
                continue;
            }
            let missing = Positions::from_runs(object.missing.iter().copied());
            let due = &if object.is_purged() { Positions::all() } else { missing };
            // Other replicas know the hashes of the lost generation, so its name must not be reused for other bytes.
            let generation_min = object.generation.saturating_add(1);
            let demand = Demand {
                due,
                may_lack: due,
                may_write: true,
                generation_min,
                ..Demand::of(object)
            };
            if let Some(settled) = self.settle_object(&shelf, &mut listing, &demand)? {
                *object = settled.object;
                mended.push(object.clone());
            }
        }
        if mended.is_empty() {
            return Ok(());
        }
        let stored = {
            let _rewriting = self.store.rewriting.lock();
            self.put_stub(number, &Stub::new(outline, objects))
        };
        stored.and_then(|()| self.tidy(&shelf, &listing, &mended, &|_, _| false, true)).map(drop)
    }
}
