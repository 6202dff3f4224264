//! Restores the further groups of a cluster whose group 0 was restored and lists them as pending
//! (`backup/spread.rs`).
//!
//! ```text
//!   enough nodes run ──▶ the directory names one replica ──▶ its node restores the group ──▶ the directory ends the wait
//! ```
//!
//! The replica starts only after the last step. So until then the group has accepted no write, and another node can
//! begin again. The other replicas are added afterwards, and copy the first one as in any new group.

use std::sync::Arc;

use crate::backup::restore::RestoreReport;
use crate::backup::spread::file_of_erasures;
use crate::error::{Code, Error, Result, Storage};
use crate::raft::data::receiving::remove_within;
use crate::raft::membership::members;
use crate::shard::member::Identity;
use crate::shard::state::directory::{Awaited, Directory, Group, ReplicaId, node_of};
use crate::sharding::messages::calls::{Call, CallContext, messages};
use crate::sharding::messages::hub::Hub;
use crate::sharding::placement::replicas::ReplicaFolder;

/// The folder within that of a replica into which its backup is fetched. So it is deleted together with the replica.
const FETCHED: &str = "backup";

messages! {
    /// Records that the replica `id` has restored its group.
    struct Restored { group: u32, id: ReplicaId, }
}

impl Call for Restored {
    type Reply = ();

    fn answer(&self, at: &CallContext<'_>) -> Result<()> {
        at.newest(|| {
            let directory = at.hub.directory();
            let group = listed(&directory, self.group, self.id)?;
            at.hub.replace_group(self.group, Some(group), Group { restore: None, ..group.clone() })
        })
    }
}

/// Returns a group if it has the replica `id`.
fn listed(directory: &Directory, number: u32, id: ReplicaId) -> Result<&Group> {
    let group = directory.groups.get(&number).filter(|group| group.replicas.contains(&id));
    let group = group.map(|group| &**group);
    group.ok_or_else(|| Error::new(Code::Conflict, "another node restores this group now"))
}

/// Describes a group that waits for its restore. `None` for other groups.
pub(in crate::sharding) fn waiting(number: u32, group: &Group) -> Option<String> {
    let Awaited { backup, nodes, .. } = group.awaited()?;
    Some(match group.replicas.first() {
        Some(id) => {
            format!("group {number} is being restored from {backup} by node {}", node_of(*id))
        }
        None => format!(
            "group {number} is restored from {backup} as soon as {nodes} nodes run: add them with `blockdb --db FOLDER serve \
             --join ADDRESS`"
        ),
    })
}

impl Hub {
    /// Fails with `unavailable` while a group waits for its restore.
    pub fn check_restored(&self, number: u32) -> Result<()> {
        let detail = self.directory().groups.get(&number).and_then(|it| waiting(number, it));
        detail.map_or(Ok(()), |detail| Err(Error::new(Code::Unavailable, detail)))
    }
}

impl ReplicaFolder {
    /// Restores a pending group into this folder, as its first replica `id`, and passes the report to `on_report`.
    /// Does nothing for other groups. Must succeed before the replica is prepared.
    pub fn restore(
        &self,
        hub: &Arc<Hub>,
        id: ReplicaId,
        note: &dyn Fn(&RestoreReport),
    ) -> Result<()> {
        let group = self.group;
        if hub.check_restored(group).is_ok() {
            return Ok(());
        }
        // Data is deleted here, so an outdated directory is not enough.
        let directory = hub.newest_directory()?;
        let Some(awaited) = listed(&directory, group, id)?.awaited() else { return Ok(()) };
        if self.replica()? != Some(id) {
            self.delete()?;
            let report = self.fetch_backup(hub, id, awaited)?;
            self.found(&hub.root, Identity { node: id, ..members::own(&hub.root)?.0 }, None)?;
            note(&report);
        }
        hub.call(0, &Restored { group, id })?;
        // The replica would refuse calls while this node's directory is older.
        hub.newest_directory().map(drop)
    }

    fn fetch_backup(&self, hub: &Hub, id: ReplicaId, awaited: &Awaited) -> Result<RestoreReport> {
        let ReplicaFolder { group, dir, options } = self;
        let missing =
            || Error::new(Code::Corrupt, "_system lacks the file of erasures of the restore");
        let erasures = match awaited.has_erasures {
            true => Some(file_of_erasures(&hub.root.shard)?.ok_or_else(missing)?),
            false => None,
        };
        let options = options.clone().apply_erasures(erasures.as_deref());
        let cancel = || match hub.is_over(u64::MAX) {
            true => Err(Error::new(Code::Closed, "the node is stopping")),
            false => listed(&hub.directory(), *group, id).map(drop),
        };
        let bucket = hub.links.open_bucket(&awaited.backup)?;
        let fetched = dir.join(FETCHED);
        let incarnation = hub.root.incarnation();
        let report =
            options.restore_group(&*bucket, (&fetched, dir), awaited, incarnation, &cancel)?;
        let vfs = &*options.host.vfs;
        remove_within(vfs, &fetched)?;
        vfs.remove_dir(&fetched).during("remove", &fetched)?;
        // No erasure would reach documents that a power loss brings back.
        vfs.sync_dir(dir).during("sync folder", dir)?;
        Ok(report)
    }
}
