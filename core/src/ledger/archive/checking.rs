//! Compares the objects that a stub names with its hashes, before something relies on them: a backup, a new place, or the deletion of
//! other objects.

use std::collections::BTreeMap;

use super::object::Object;
use super::shelf::{Shelf, shelf_name};
use super::stub::Stub;
use crate::error::{Error, Result};
use crate::ledger::Ledger;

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

/// A shelf that a ledger uses or can use.
#[derive(Clone, Debug)]
pub struct UsedShelf {
    /// The address of the place in its stub. `None` for a local segment.
    pub address: Option<String>,
    /// The last part of its folder.
    pub name: String,
}

impl Shelf {
    /// Returns `corrupt` unless the shelf has the objects of `stub`.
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

    fn check_content(&self, object: &Object) -> Result<()> {
        let (bytes, length) = self.read_range(object, 0..object.bytes(), &|| Ok(()))?;
        match length == object.bytes() && object.has_bytes(&bytes) {
            true => Ok(()),
            false => Err(Error::corrupt(&self.path(object), 0, CHANGED)),
        }
    }
}

impl Ledger {
    /// The shelves of all finished segments.
    pub fn shelves(&self) -> Result<Vec<UsedShelf>> {
        let store = &*self.store;
        // No segment returns meanwhile.
        let _turn = store.stubs.turn.lock();
        let view = store.current();
        let shelf = |place: usize| {
            let segment = store.segment(&view, place)?;
            let outline = segment.archived.map(|_| store.outline(segment.number)).transpose()?;
            Ok(UsedShelf {
                address: outline.map(|it| it.place),
                name: shelf_name(&segment.trailer),
            })
        };
        (0..view.finished.len()).map(shelf).collect()
    }

    /// Reads the newest objects of all archived segments, and compares them with the log. Returns their shelves, and their number.
    pub fn check_objects(&self, proceed: &dyn Fn() -> Result<()>) -> Result<(Vec<UsedShelf>, u64)> {
        let (store, mut shelves, mut count) = (&*self.store, Vec::new(), 0);
        for number in 1..=store.last_archived(&store.current())?.map_or(0, |last| last.number) {
            proceed()?;
            let (shelf, _, stub) = store.follow_segment(number)?;
            let trailer = &stub.outline.trailer;
            // The older object may be the last one with this document.
            store.check_not_lost(trailer.first_seq, trailer.end_seq)?;
            shelf.check(&stub, Depth::Content)?;
            shelves.push(UsedShelf {
                address: Some(shelf.place.address().to_owned()),
                name: shelf_name(trailer),
            });
            count += stub.objects.len() as u64;
        }
        Ok((shelves, count))
    }
}
