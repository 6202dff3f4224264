//! The part of a database handle that its jobs borrow: the shard, whether the handle is open, and access to the other
//! groups.

use std::sync::Arc;

use crate::database::groups::{LocalGroups, ParentGroup};
use crate::database::other_groups::OtherGroups;
use crate::database::{Database, full_disk};
use crate::error::{Code, Error, Result};
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::shard::Shard;

/// A handle of one group, without its locks, keys and threads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupHandle<'a> {
    /// The log of this group.
    pub shard: &'a Arc<Shard>,
    is_closed: &'a AtomicBool,
    is_disk_full: bool,
    /// The other groups, if this is group 0.
    pub groups: &'a Arc<LocalGroups>,
    /// Group 0, if this is another group.
    pub parent: Option<&'a ParentGroup>,
}

impl Database {
    pub(crate) fn group_handle(&self) -> GroupHandle<'_> {
        let Database { shard, is_closed, groups, .. } = self;
        GroupHandle {
            shard,
            is_closed,
            is_disk_full: self.is_disk_full,
            groups,
            parent: self.group_zero.as_ref(),
        }
    }
}

impl<'a> GroupHandle<'a> {
    /// Fails with `Code::Closed` after the database was closed.
    pub fn check_open(self) -> Result<()> {
        match self.is_closed.load(Ordering::Acquire) {
            true => Err(Error::new(Code::Closed, "the database was closed")),
            false => Ok(()),
        }
    }

    /// Returns `read_only` if the database was opened read-only.
    pub fn check_writable(self) -> Result<()> {
        self.check_open()?;
        match self.shard.env.read_only {
            true if self.is_disk_full => {
                Err(Error::new(Code::StorageFull, full_disk::DISK_FULL_MESSAGE))
            }
            true => Err(Error::new(Code::ReadOnly, "the database was opened read-only")),
            false => Ok(()),
        }
    }

    /// Refuses an operation that does not include the other groups.
    pub fn check_single_group(self, operation: &str) -> Result<()> {
        match self.parent.is_none() && self.shard.sealer.lock().other_groups.is_empty() {
            true => Ok(()),
            false => {
                let detail = format!("a database with several groups cannot be {operation}");
                Err(Error::new(Code::Unsupported, detail))
            }
        }
    }

    /// Refuses changes of the signing keys in another group than 0.
    pub fn check_is_group_zero(self) -> Result<()> {
        match self.parent {
            Some(_) => Err(Error::invalid("the signing keys of a database belong to its group 0")),
            None => Ok(()),
        }
    }

    /// The shard of group 0, whose system collection contains the signing keys.
    pub fn group_zero_shard(self) -> &'a Arc<Shard> {
        self.parent.map_or(self.shard, |parent| &parent.shard)
    }

    /// The shards of all groups. Must be called on group 0.
    pub fn shards(self) -> Vec<Arc<Shard>> {
        let other_groups = self.groups.open_groups();
        std::iter::once(self.shard)
            .chain(other_groups.iter().map(|group| &group.shard))
            .cloned()
            .collect()
    }

    /// The shards of this group and, for group 0, of the other groups on this machine.
    pub fn local_shards(self) -> Vec<Arc<Shard>> {
        [self.shard.clone()].into_iter().chain(self.groups.shards()).collect()
    }

    /// What this group has in common with the others.
    pub fn shared_groups(self) -> Result<Arc<LocalGroups>> {
        match self.parent {
            None => Ok(self.groups.clone()),
            Some(parent) => parent
                .groups
                .upgrade()
                .ok_or_else(|| Error::new(Code::Closed, "the database was closed")),
        }
    }

    /// The connection to the other groups, if this is a node of a cluster.
    pub fn other_groups(self) -> Option<Arc<dyn OtherGroups>> {
        self.shared_groups().ok()?.cluster_connection.lock().clone()
    }

    /// Returns the number of earlier logs that the next collection `name` has in any group. Fails if it exists in
    /// another group. The caller holds the lock `naming_lock` of `groups`.
    pub fn count_earlier_logs(self, groups: &LocalGroups, name: &str) -> Result<u64> {
        let other_groups = groups.open_groups();
        let mut shards = vec![self.group_zero_shard()];
        shards.extend(other_groups.iter().map(|group| &group.shard));
        let mut predecessor_count = 0;
        for shard in shards {
            let state = shard.snapshot();
            if state.by_name(name).is_ok() {
                let detail = format!("collection {name:?} exists in group {}", shard.env.group_id);
                return Err(Error::new(Code::CollectionExists, detail));
            }
            let same_name_logs =
                state.collections.values().filter(|view| view.descriptor.name == name);
            let max_generation =
                same_name_logs.map(|view| view.descriptor.log_generation()).max().unwrap_or(0);
            // After a restore, the original database may have signed logs that this copy does not know.
            // The `predecessor_count` of the system collection exceeds all of them.
            let min_count_after_restore =
                state.collections[&state.system_collection_id].descriptor.predecessor_count;
            predecessor_count = predecessor_count.max(max_generation).max(min_count_after_restore);
        }
        Ok(predecessor_count)
    }
}
