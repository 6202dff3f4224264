//! The part of a database handle that its jobs borrow: the shard, whether the handle is open, and access to the other
//! groups.

use std::sync::Arc;

use crate::database::groups::{Groups, Parent};
use crate::database::others::OtherGroups;
use crate::database::{Database, app};
use crate::error::{Code, Error, Result};
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::shard::Shard;

/// A handle of one group, without its locks, keys and threads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scope<'a> {
    /// The log of this group.
    pub shard: &'a Arc<Shard>,
    closed: &'a AtomicBool,
    is_full: bool,
    /// The other groups, if this is group 0.
    pub groups: &'a Arc<Groups>,
    /// Group 0, if this is another group.
    pub parent: Option<&'a Parent>,
}

impl Database {
    pub(crate) fn scope(&self) -> Scope<'_> {
        let Database { shard, closed, groups, .. } = self;
        Scope { shard, closed, is_full: self.is_full, groups, parent: self.parent.as_ref() }
    }
}

impl<'a> Scope<'a> {
    /// Returns `closed` after the database was closed.
    pub fn check_open(self) -> Result<()> {
        match self.closed.load(Ordering::Acquire) {
            true => Err(Error::new(Code::Closed, "the database was closed")),
            false => Ok(()),
        }
    }

    /// Returns `read_only` if the database was opened read-only.
    pub fn check_writable(self) -> Result<()> {
        self.check_open()?;
        match self.shard.env.read_only {
            true if self.is_full => Err(Error::new(Code::StorageFull, app::FULL)),
            true => Err(Error::new(Code::ReadOnly, "the database was opened read-only")),
            false => Ok(()),
        }
    }

    /// Refuses an operation that does not include the other groups.
    pub fn check_one_group(self, operation: &str) -> Result<()> {
        match self.parent.is_none() && self.shard.sealer.lock().groups.is_empty() {
            true => Ok(()),
            false => {
                let detail = format!("a database with several groups cannot be {operation}");
                Err(Error::new(Code::Unsupported, detail))
            }
        }
    }

    /// Refuses changes of the signing keys in another group than 0.
    pub fn check_has_keys(self) -> Result<()> {
        match self.parent {
            Some(_) => Err(Error::invalid("the signing keys of a database belong to its group 0")),
            None => Ok(()),
        }
    }

    /// The shard of group 0, whose system collection contains the signing keys.
    pub fn key_shard(self) -> &'a Arc<Shard> {
        self.parent.map_or(self.shard, |parent| &parent.shard)
    }

    /// The shards of all groups. Must be called on group 0.
    pub fn shards(self) -> Vec<Arc<Shard>> {
        let others = self.groups.open();
        std::iter::once(self.shard)
            .chain(others.iter().map(|group| &group.shard))
            .cloned()
            .collect()
    }

    /// The shards of this group and, for group 0, of the other groups on this machine.
    pub fn all_shards(self) -> Vec<Arc<Shard>> {
        [self.shard.clone()].into_iter().chain(self.groups.shards()).collect()
    }

    /// What this group has in common with the others.
    pub fn all_groups(self) -> Result<Arc<Groups>> {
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
        self.all_groups().ok()?.others.lock().clone()
    }

    /// Returns the number of earlier logs that the next collection `name` has in any group. Fails if it exists in
    /// another group. The caller holds the lock `naming_lock` of `groups`.
    pub fn predecessors(self, groups: &Groups, name: &str) -> Result<u64> {
        let others = groups.open();
        let mut shards = vec![self.key_shard()];
        shards.extend(others.iter().map(|group| &group.shard));
        let mut predecessors = 0;
        for shard in shards {
            let state = shard.snapshot();
            if state.by_name(name).is_ok() {
                let detail = format!("collection {name:?} exists in group {}", shard.env.group);
                return Err(Error::new(Code::CollectionExists, detail));
            }
            let before = state.collections.values().filter(|view| view.descriptor.name == name);
            let before = before.map(|view| view.descriptor.incarnation()).max().unwrap_or(0);
            // After a restore, the original database may have signed logs that this copy does not know.
            // The `predecessors` of the system collection exceed all of them.
            let unknown = state.collections[&state.system].descriptor.predecessors;
            predecessors = predecessors.max(before).max(unknown);
        }
        Ok(predecessors)
    }
}
