//! What a host, such as a server or a language binding, may know about a database that is open in its
//! process, and do with it, in addition to the public API.
//! In a cluster, a [`Database`] is the replica of one group. No method checks rights.

pub(crate) mod snapshot;

use std::collections::BTreeMap;
use std::path::Path;

use crate::archive::ArchiveSettings;
use crate::collection::CollectionId;
use crate::database::Database;
use crate::database::hosted::snapshot::CollectionSnapshot;
use crate::disk::damage::DamagedFile;
use crate::error::{Code, Error, Result};
use crate::host::Host;
use crate::proof::{Checkpoint, root_at};
use crate::shard::environment::{ShardEnv, Tuning};
use crate::shard::erasure::pending_removals::PendingRemovalStats;
use crate::shard::placement::transfer::advance_commit_time;
use crate::shard::retention_stats::DeletionCounts;

/// The state of a database at one moment.
#[derive(Clone, Copy, Debug)]
pub struct DatabaseStatus {
    /// The id of its system collection.
    pub id: CollectionId,
    /// The number of its group. 0 for a single database.
    pub group: u32,
    /// The last applied log entry.
    pub applied_index: u64,
    /// The time of that entry, in microseconds since the epoch. Later commits get later times.
    pub last_time_us: i64,
    /// Whether it was opened read-only.
    pub is_read_only: bool,
    /// Whether its files are in memory.
    pub is_in_memory: bool,
    /// Whether it is another group of a cluster than group 0.
    pub is_secondary_group: bool,
    /// Whether it is a replica of group 0 that has only the system collection.
    pub is_catalog_only: bool,
    /// Whether it is group 0 of a cluster with further groups.
    pub has_groups: bool,
}

impl Database {
    fn env(&self) -> &ShardEnv {
        &self.shard.env
    }

    /// Its file system, clock and random numbers.
    pub fn host(&self) -> &Host {
        &self.env().host
    }

    /// The time of its clock, in microseconds since the epoch.
    pub fn wall_us(&self) -> i64 {
        self.host().clock.wall_us()
    }

    /// Its folder.
    pub fn dir(&self) -> &Path {
        &self.env().dir
    }

    /// Its sizes and limits.
    pub fn tuning(&self) -> &Tuning {
        &self.env().tuning
    }

    /// Returns its current state. This takes no lock.
    pub fn status(&self) -> DatabaseStatus {
        let env = self.env();
        let state = self.shard.current_state();
        DatabaseStatus {
            id: env.system_collection_id,
            group: env.group_id,
            applied_index: state.applied_index,
            last_time_us: state.last_time_us,
            is_read_only: env.read_only,
            is_in_memory: env.is_in_memory,
            is_secondary_group: state.is_secondary_group,
            is_catalog_only: state.light_replica_catalog.is_some(),
            has_groups: state.multi_group_directory().is_some(),
        }
    }

    /// Whether this node evaluates writes. Always true for a database that is not replicated.
    pub fn is_leader(&self) -> bool {
        self.shard.is_leader()
    }

    /// Whether it is one of several replicas.
    pub fn is_replica(&self) -> bool {
        self.shard.is_replica()
    }

    /// Returns a live collection. Fails with `collection_not_found`, or with `not_leader` if another group may
    /// have it.
    pub fn collection(&self, name: &str) -> Result<CollectionSnapshot> {
        self.shard.current_state().by_name(name).map(CollectionSnapshot::from_view)
    }

    /// Returns all live collections as of one moment, ordered by name.
    pub fn collections(&self) -> Vec<CollectionSnapshot> {
        let state = self.shard.snapshot();
        let views = state.ids_by_name.values().filter_map(|id| state.collections.get(id));
        views.map(CollectionSnapshot::from_view).collect()
    }

    /// Changes the size of the block cache.
    pub fn set_cache_bytes(&self, bytes: u64) {
        self.env().cache.set_capacity(bytes);
    }

    /// Fails if an earlier failure has disabled all writes.
    pub fn check_healthy(&self) -> Result<()> {
        self.env().check_healthy()
    }

    /// Runs an empty commit and syncs the log. This fails whenever a write would fail.
    pub fn probe_write(&self) -> Result<()> {
        self.check_writable()?;
        self.shard.probe_write()
    }

    /// Returns the free space on its disk, if the system reports it.
    pub fn free_bytes(&self) -> Result<Option<u64>> {
        let free = self.host().vfs.free_bytes(self.dir());
        free.map_err(|error| Error::storage("ask for the free space", self.dir(), error))
    }

    /// Fails with `storage_full` while a server refuses new records to keep its disk reserve.
    pub fn check_disk_reserve(&self) -> Result<()> {
        let env = self.env();
        if env.disk_reserve.is_some() { env.free_space.check(env, 0) } else { Ok(()) }
    }

    /// Lets a leader refuse new records while too few voters have space for them.
    pub fn set_majority_full(&self, is_full: bool) {
        self.env().free_space.set_majority_full(is_full);
    }

    /// Returns the files that were found damaged since the opening, also the repaired ones.
    pub fn damaged_files(&self) -> Vec<DamagedFile> {
        self.env().file_pool.damage_registry().list()
    }

    /// Removes a file from the damaged ones, after a verification has found no fault in it.
    pub fn forget_damage(&self, file: &Path) {
        self.env().file_pool.damage_registry().forget(|damaged| damaged == file);
    }

    /// Whether `file` belongs to a collection that was purged or has moved away.
    pub fn belongs_to_removed_collection(&self, file: &Path) -> bool {
        self.shard.snapshot().is_discarded_file(self.dir(), file)
    }

    /// Whether it has any setting for an archive.
    pub fn has_archive_settings(&self) -> bool {
        *self.env().archive.settings() != ArchiveSettings::default()
    }

    /// Returns for how many milliseconds the work on the archive has failed, and its last error.
    pub fn archive_problem(&self) -> Option<(u64, String)> {
        self.shard.archive_failure()
    }

    /// Returns the removals of erased documents from the files that are not complete.
    pub fn pending_removals(&self) -> PendingRemovalStats {
        self.shard.pending_removal_stats()
    }

    /// Returns what has expired or was purged since the last call, by name of the collection.
    pub fn take_deletion_counts(&self) -> BTreeMap<String, DeletionCounts> {
        self.shard.retention_stats.take_unreported()
    }

    /// Signs the logs that have new blocks.
    pub fn sign_pending(&self) -> Result<()> {
        self.shard.signer.sign_unsigned(&self.shard, u64::MAX)
    }

    /// Returns how the log of the collection `name` differs from a checkpoint that was published; `None` if it contains it.
    pub fn find_contradiction(&self, name: &str, published: &Checkpoint) -> Result<Option<String>> {
        let shard = &self.shard;
        let compare = || -> Result<Option<String>> {
            let collection = self.collection(name)?;
            if collection.origin(self)? != published.origin {
                return Err(Error::new(Code::Unavailable, "the collection was replaced meanwhile"));
            }
            let (tree, size) = collection.tiles_and_sealed_size();
            Ok(if published.size > size {
                Some(format!("this log has only {size}, so it was rolled back"))
            } else {
                let is_contained = root_at(&tree, published.size)? == published.root;
                (!is_contained).then(|| "this log has another history".to_owned())
            })
        };
        if compare()?.is_none() {
            return Ok(None);
        }
        if shard.is_replica() {
            // A later leader may have published it. Only a node that still leads can commit this empty entry.
            advance_commit_time(shard, shard.snapshot().last_time_us.saturating_add(1))?;
        }
        shard.write_sealed_blocks()?;
        compare()
    }
}
