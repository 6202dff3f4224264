//! The views of all collections of a shard, in a map that is cheap to copy. Each group of log entries publishes a new
//! map, which shares everything but the changed views with the previous one.

use std::hash::{BuildHasherDefault, Hasher};
use std::ops::Index;
use std::sync::Arc;

use imbl::GenericHashMap;
use imbl::shared_ptr::DefaultSharedPtr;

use crate::collection::CollectionId;
use crate::shard::state::CollectionView;

/// Views by collection id. A copy of the map copies a node of up to 32 entries for each change, so the entries are
/// references.
#[derive(Clone, Debug, Default)]
pub struct CollectionViews(
    GenericHashMap<
        CollectionId,
        Arc<CollectionView>,
        BuildHasherDefault<IdHasher>,
        DefaultSharedPtr,
    >,
);

impl CollectionViews {
    /// Returns the view of a collection.
    pub fn get(&self, id: &CollectionId) -> Option<&CollectionView> {
        self.0.get(id).map(|view| &**view)
    }

    /// Returns the view of a collection for a change. Other copies of the map keep the old view.
    pub fn get_mut(&mut self, id: &CollectionId) -> Option<&mut CollectionView> {
        self.0.get_mut(id).map(Arc::make_mut)
    }

    /// Adds a collection, or replaces its view.
    pub fn insert(&mut self, id: CollectionId, view: CollectionView) {
        self.0.insert(id, Arc::new(view));
    }

    /// Removes a collection.
    pub fn remove(&mut self, id: &CollectionId) {
        self.0.remove(id);
    }

    /// Iterates over the ids, in no particular order.
    pub fn keys(&self) -> impl Iterator<Item = &CollectionId> {
        self.0.keys()
    }

    /// Iterates over the views, in no particular order.
    pub fn values(&self) -> impl Iterator<Item = &CollectionView> {
        self.0.values().map(|view| &**view)
    }

    /// Iterates over the ids and views, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = (&CollectionId, &CollectionView)> {
        self.0.iter().map(|(id, view)| (id, &**view))
    }
}

impl Index<&CollectionId> for CollectionViews {
    type Output = CollectionView;

    /// Returns the view of a collection that is known to exist.
    fn index(&self, id: &CollectionId) -> &CollectionView {
        &self.0[id]
    }
}

/// Takes the first eight bytes of an id as its hash. Ids are random and are created by the database, so callers cannot
/// choose many ids with the same hash.
#[derive(Default)]
pub struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        let first = bytes.first_chunk().copied().unwrap_or_default();
        self.0 = u64::from_le_bytes(first);
    }

    /// The length of the id, which is always the same.
    fn write_usize(&mut self, _length: usize) {}

    fn finish(&self) -> u64 {
        self.0
    }
}
