//! The published state of a shard: one immutable value per applied group of entries. A reader takes a snapshot by
//! cloning one reference. Later writes do not change it.
//!
//! The view of a collection contains only the end of its records, and no set of tables. All data is append-only, so
//! any later set of tables contains everything that an older snapshot may see. Readers skip sequence numbers at or
//! after the end of their view.

pub mod catalog;
pub mod collections;
pub mod directory;

use std::path::Path;
use std::sync::Arc;

use imbl::OrdMap;

use crate::collection::{CollectionDescriptor, CollectionId, CollectionStatus};
use crate::error::{Code, Error, Reason, Result};
use crate::host::sync::atomic::Ordering;
use crate::shard::entry::idempotency::RequestResults;
use crate::shard::entry::signed::TreeHead;
use crate::shard::epoch::WriteEpoch;
use crate::shard::open_collection::OpenCollection;
use crate::shard::prepared::TwoPhaseState;
use crate::shard::state::catalog::LightCatalog;
use crate::shard::state::collections::CollectionViews;
use crate::shard::state::directory::ShardDirectory;
use crate::sorting::SizeOptimizedSort;

/// A collection as of one applied entry.
#[derive(Clone, Debug, blockdb_derive::ThreadSafe)]
pub struct CollectionView {
    /// State at run time, shared by all views of the collection.
    pub collection: Arc<OpenCollection>,
    /// The descriptor as of this entry.
    pub descriptor: Arc<CollectionDescriptor>,
    /// The last checkpoint that was signed or is about to be signed.
    pub last_signed_checkpoint: Option<TreeHead>,
    /// Number of leaves. Records at or after this sequence number do not belong to the view.
    pub end_seq: u64,
    /// Whether the view shows an earlier moment than the rest of the state. The following numbers do not apply then,
    /// and the values of a unique index may not be unique.
    pub is_historical: bool,
    /// Whether queries find all revisions of a key, and not only the newest one.
    pub shows_all_revisions: bool,
    /// Tracks the values that the query on this view cannot compare, if its caller wants warnings.
    pub mismatch_tracker: Option<Arc<crate::shard::read::find::TypeMismatchTracker>>,
    /// The records that a reader must not get, because they are too old.
    pub expiry_cutoff: Option<Arc<crate::shard::read::expired::ExpiryCutoff>>,
    /// Number of keys.
    pub key_count: u64,
    /// Number of keys whose newest revision is erased.
    pub erased_key_count: u64,
    /// Number of records, including all revisions.
    pub record_count: u64,
    /// Bytes of all record bodies.
    pub body_bytes: u64,
}

impl CollectionView {
    /// Returns the collection as it was when its log had `end_seq` leaves. Documents that were erased since then are
    /// missing.
    pub fn truncated_to(mut self, end_seq: u64) -> Self {
        self.is_historical |= end_seq < self.end_seq;
        self.end_seq = self.end_seq.min(end_seq);
        self
    }

    /// Returns a view whose queries find all revisions if `is_enabled` is true.
    pub fn with_all_revisions(mut self, is_enabled: bool) -> Self {
        self.shows_all_revisions = is_enabled && self.descriptor.settings.revisions;
        self
    }

    /// Whether queries must check that a record is the newest revision of its key.
    pub fn hides_old_revisions(&self) -> bool {
        self.descriptor.settings.revisions && !self.shows_all_revisions
    }

    /// Returns the number of keys whose newest revision is not erased.
    pub fn readable_key_count(&self) -> u64 {
        self.key_count.saturating_sub(self.erased_key_count)
    }

    /// Fails with `collection_not_found` if the collection is dropped now, even if this snapshot is older,
    /// because its records may be deleted at any time.
    #[inline]
    pub fn check_not_dropped(&self) -> Result<()> {
        match self.collection.is_dropped.load(Ordering::Acquire) {
            true if self.collection.has_moved() => Err(other_group_error(&self.descriptor.name)),
            true => Err(collection_not_found_error(&self.descriptor.name)),
            false => Ok(()),
        }
    }
}

/// All collections of the shard as of one applied entry.
#[derive(Clone, Debug, blockdb_derive::ThreadSafe)]
pub struct ShardState {
    /// Index of the last applied entry.
    pub applied_index: u64,
    /// Time of the last applied entry, in microseconds since the epoch.
    pub last_time_us: i64,
    /// The newest write epoch: a period in which one node evaluates all writes of the shard.
    pub epoch: WriteEpoch,
    /// Id of the system collection.
    pub system_collection_id: CollectionId,
    /// All collections, including dropped ones, by id.
    pub collections: CollectionViews,
    /// Live collections by name.
    pub ids_by_name: OrdMap<String, CollectionId>,
    /// Transactions over several shards: those prepared here, and the known decisions and outcomes.
    pub two_phase: Arc<TwoPhaseState>,
    /// Stored results of requests.
    pub request_results: RequestResults,
    /// The groups of a cluster, if this is its group 0 and it ever had others.
    pub group_directory: Option<Arc<ShardDirectory>>,
    /// Whether this is another group of a cluster than group 0. It does not know which collections exist elsewhere.
    pub is_secondary_group: bool,
    /// Set if this is a light replica of group 0: one that stores only the system collection. It describes the
    /// other collections, which `collections` then lacks.
    pub light_replica_catalog: Option<Arc<LightCatalog>>,
}

impl ShardState {
    /// Returns the live collection with this name.
    pub fn by_name(&self, name: &str) -> Result<&CollectionView> {
        let view = self.ids_by_name.get(name).and_then(|id| self.collections.get(id));
        view.ok_or_else(|| self.missing_collection_error(name))
    }

    /// Returns the view of the collection of `collection`, whose name is `name`. Fails if it is not live. It also
    /// fails if the collection has moved away and come back, because `collection` then lacks its newest records.
    #[inline]
    pub fn live_view_of(&self, collection: &OpenCollection, name: &str) -> Result<&CollectionView> {
        let view = self
            .live_view(collection.id)
            .filter(|view| std::ptr::eq(&*view.collection, collection));
        view.ok_or_else(|| {
            if collection.has_moved() {
                other_group_error(name)
            } else {
                self.missing_collection_error(name)
            }
        })
    }

    /// Returns the error for a name without a live collection: `not_leader` if another group may have one, so
    /// that the request is sent there, and `collection_not_found` otherwise.
    pub fn missing_collection_error(&self, name: &str) -> Error {
        let has_all_collections = !self.is_secondary_group && self.light_replica_catalog.is_none();
        match !has_all_collections
            || self.group_directory.as_ref().is_some_and(|it| it.is_in_other_group(name))
        {
            true => other_group_error(name),
            false => collection_not_found_error(name),
        }
    }

    /// Returns the error that sends a request to another group, if the collection `id` moves or has moved.
    pub fn moved_error(&self, id: CollectionId) -> Option<Error> {
        match self.collections.get(&id).map(|view| &view.descriptor) {
            Some(descriptor) => (!descriptor.status.is_owned_by_this_group())
                .then(|| other_group_error(&descriptor.name)),
            // A collection leaves the state after its move, and its name is then unknown.
            None => (self.is_secondary_group || self.group_directory.is_some())
                .then(|| other_group_error(&id.to_string())),
        }
    }

    /// Returns the last index up to which all records are in the ledgers. Only the sealer may rely on it, because only
    /// the sealer moves records to the ledgers.
    pub(super) fn last_index_in_ledgers(&self) -> u64 {
        let first_pending = self
            .collections
            .values()
            .filter_map(|view| view.collection.pending.first_log_index())
            .min();
        first_pending.map_or(self.applied_index, |index| (index - 1).min(self.applied_index))
    }

    /// Returns the collections that have records in no block.
    pub(super) fn unsealed_collections(&self) -> Vec<CollectionId> {
        let unsealed = self.collections.iter().filter(|(_, view)| {
            let progress = view.collection.progress.lock();
            progress.next_seq > progress.first_unsealed_seq
        });
        let mut ids: Vec<CollectionId> = unsealed.map(|(id, _)| *id).collect();
        ids.size_optimized_sort();
        ids
    }

    /// Returns the view of a collection if it exists and is live.
    pub fn live_view(&self, id: CollectionId) -> Option<&CollectionView> {
        self.collections.get(&id).filter(|view| view.descriptor.status == CollectionStatus::Live)
    }

    /// Returns the collection whose folder contains `file`.
    pub(super) fn collection_owning_file(&self, file: &Path) -> Option<&CollectionView> {
        self.collections.values().find(|view| file.starts_with(&view.collection.dir))
    }

    /// Whether `file` belongs to a collection that was purged or has moved away. Such a file can be deleted while it
    /// is read, so an error about it is not damage. `dir` is the folder of this shard.
    pub fn is_discarded_file(&self, dir: &Path, file: &Path) -> bool {
        match self.collection_owning_file(file) {
            Some(view) => view.descriptor.status.is_data_deleted(),
            // A collection that has moved is removed from the state before its folder is deleted.
            None => file.parent().is_some_and(|folder| folder.starts_with(dir.join("collections"))),
        }
    }
}

fn other_group_error(name: &str) -> Error {
    Error::because(
        Reason::OtherGroup,
        format!("collection {name:?} is not in this group of the cluster"),
    )
}

/// Whether a call was refused because another group may have its collection.
pub fn is_other_group_error(error: &Error) -> bool {
    error.reason() == Some(Reason::OtherGroup)
}

/// Returns the error `collection_not_found` for `name`.
pub fn collection_not_found_error(name: &str) -> Error {
    Error::new(Code::CollectionNotFound, format!("there is no collection {name:?}"))
}
