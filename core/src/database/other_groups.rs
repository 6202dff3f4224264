//! What a node of a cluster needs from groups of which it may have no replica.

use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;

use crate::api::engine::Engine;
use crate::backup::BackupReport;
use crate::backup::direct::leaders::BackupLeaders;
use crate::backup::retention::BackupRetention;
use crate::collection::CollectionId;
use crate::collection::descriptor::Tombstone;
use crate::database::Database;
use crate::database::archive::garbage_collection::ArchiveUsage;
use crate::database::proofs::timestamps::StoredTimestamp;
use crate::document::Document;
use crate::error::Result;
use crate::named_writes::written::{FoundPart, WrittenPart};
use crate::shard::entry::Actor;
use crate::shard::placement::transfer::TransferLeaf;

/// The amount of data of a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantUsage {
    /// Number of collections.
    pub collections: u64,
    /// Number of records, counting all revisions. Erased and expired ones do not count.
    pub records: u64,
    /// Size of their documents in bytes.
    pub bytes: u64,
}

impl TenantUsage {
    /// One record with a document of `bytes`.
    pub(crate) fn of_record(bytes: usize) -> TenantUsage {
        TenantUsage { collections: 0, records: 1, bytes: bytes as u64 }
    }

    /// Returns the sum of both.
    pub fn plus(self, other: TenantUsage) -> TenantUsage {
        TenantUsage {
            collections: self.collections + other.collections,
            records: self.records + other.records,
            bytes: self.bytes + other.bytes,
        }
    }
}

/// The connection to all groups of a cluster.
pub trait OtherGroups: Debug + Send + Sync {
    /// Writes a backup of all groups except for those in `skipped_groups`.
    fn backup(
        &self,
        dir: &Path,
        retention: &BackupRetention,
        skipped_groups: &[u32],
    ) -> Result<BackupReport>;

    /// The leaders of the groups, as a direct backup calls them.
    fn backup_leaders(&self) -> Result<Box<dyn BackupLeaders>>;

    /// Returns some leaves of the collection `id` from a group other than 0. Empty if no such group has the
    /// leaf `first_seq`.
    fn read_leaves(&self, id: CollectionId, first_seq: u64) -> Result<Vec<TransferLeaf>>;

    /// Returns the newest document of a key, from the leader of its group.
    fn read_document(&self, collection: &str, key: &str) -> Result<Option<Document>>;

    /// Returns the engine of all groups, which writes as `actor`.
    fn whole_database(&self, actor: &Actor) -> Result<Arc<dyn Engine>>;

    /// Reads the records of a committed transaction in one collection, from the leader of its group.
    fn read_written_part(&self, part: &WrittenPart, transaction: &str) -> Result<FoundPart>;

    /// Purges the dropped collections with this name in all groups. Returns the last one of each group.
    fn purge_dropped(&self, name: &str, actor: &Actor) -> Result<Vec<Tombstone>>;

    /// Returns the data of a tenant in all groups except the given one, as it was a moment ago.
    fn tenant_usage(&self, tenant: &str, excluded_group: Option<u32>) -> TenantUsage;

    /// Lets the leader of group 0 log a time stamp of the collection `id`.
    fn log_timestamp_token(&self, id: CollectionId, stamp: StoredTimestamp) -> Result<()>;

    /// Asks all nodes whether they have removed the documents that `group` has erased from these collections, up to
    /// its entry `applied_index`. Waits for some seconds. Returns the nodes that have not confirmed it.
    fn nodes_without_confirmed_removal(
        &self,
        group: u32,
        applied_index: u64,
        ids: &[CollectionId],
    ) -> Result<Vec<u64>>;

    /// Requests from all nodes the archive prefixes that they use or can use. If `verify_and_repair` is `Some`, the
    /// leader of each group instead reads the objects of its stubs, and repairs them if the value is true. Fails if a
    /// node or a replica does not respond.
    fn archive_usage(&self, verify_and_repair: Option<bool>) -> Result<ArchiveUsage>;
}

impl Database {
    /// Sets the connection to the other groups. Must be called on group 0.
    pub fn set_other_groups(&self, other_groups: Arc<dyn OtherGroups>) {
        *self.groups.cluster_connection.lock() = Some(other_groups);
    }

    /// The connection to the other groups, if this is a node of a cluster.
    pub(crate) fn other_groups(&self) -> Option<Arc<dyn OtherGroups>> {
        self.group_handle().other_groups()
    }
}
