//! Restores the further groups of a cluster whose group 0 was restored with them listed as awaited (`database/backup/spread.rs`).
//!
//! ```text
//!   enough nodes run ──▶ the directory names one replica ──▶ its node restores the group ──▶ the directory ends the wait
//! ```
//!
//! The replica starts only after the last step. So until then the group has accepted no write, and another node can begin again. The
//! other replicas are added afterwards, and copy the first one as in any new group.

use std::sync::Arc;

use crate::cluster::data::receiving::remove_within;
use crate::cluster::membership::members;
use crate::database::backup::restore::RestoreReport;
use crate::database::backup::spread::file_of_erasures;
use crate::error::{Code, Error, Result, Storage};
use crate::groups::messages::calls::{At, Call, messages};
use crate::groups::messages::hub::Hub;
use crate::groups::placement::replicas::Folder;
use crate::groups::placement::survey::Survey;
use crate::shard::placement::directory::{Awaited, Directory, Group, ReplicaId, node_of};
use crate::shard::replica::member::Identity;

/// The folder within that of a replica into which its backup is fetched. So it is deleted together with the replica.
const FETCHED: &str = "backup";

messages! {
    /// Records that the replica `id` has restored its group.
    struct Restored { group: u32, id: ReplicaId, }
}

impl Call for Restored {
    type Reply = ();

    fn answer(&self, at: &At<'_>) -> Result<()> {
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
pub(in crate::groups) fn waiting(number: u32, group: &Group) -> Option<String> {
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

    /// Chooses a node for each awaited group that has none, or whose node is gone. This node must lead group 0.
    pub fn assign_restores(&self, survey: &Survey) -> Result<()> {
        let usable =
            survey.layout().nodes.into_iter().filter(|(_, it)| it.keeps_replicas && it.answers);
        let usable: Vec<u64> = usable.map(|(node, _)| node).collect();
        for (number, group) in &survey.directory.groups {
            let Some(awaited) = group.awaited() else { continue };
            let is_due = match group.replicas.first() {
                Some(id) => survey.is_given_up(node_of(*id)),
                None => usable.len() >= awaited.nodes as usize,
            };
            // The newest directory has the groups that this round has assigned. The leader has group 0 for certain.
            let directory = self.directory();
            let load = |node: &u64| {
                let groups = directory.groups.values().filter(|it| it.replica_on(*node).is_some());
                (groups.count(), *node == self.node)
            };
            if let Some(node) = usable.iter().copied().min_by_key(load).filter(|_| is_due) {
                let mut next = Group { replicas: Vec::new(), ..Group::clone(group) };
                next.add_replica(node);
                self.replace_group(*number, Some(group), next)?;
            }
        }
        Ok(())
    }

    /// Restores an awaited group into `folder`, as its first replica `id`, and passes the report to `note`. Does nothing for other
    /// groups. Must succeed before the replica is prepared.
    pub fn restore_replica(
        self: &Arc<Self>,
        folder: &Folder,
        id: ReplicaId,
        note: &dyn Fn(&RestoreReport),
    ) -> Result<()> {
        let group = folder.group;
        if self.check_restored(group).is_ok() {
            return Ok(());
        }
        // Data is deleted here, so an outdated directory is not enough.
        let directory = self.newest_directory()?;
        let Some(awaited) = listed(&directory, group, id)?.awaited() else { return Ok(()) };
        if folder.replica()? != Some(id) {
            folder.delete()?;
            let report = self.restore_into(folder, id, awaited)?;
            self.found(folder, Identity { node: id, ..members::own(&self.root)?.0 }, None)?;
            note(&report);
        }
        self.call(0, &Restored { group, id })?;
        // The replica would refuse calls while this node's directory is older.
        self.newest_directory().map(drop)
    }

    fn restore_into(
        &self,
        folder: &Folder,
        id: ReplicaId,
        awaited: &Awaited,
    ) -> Result<RestoreReport> {
        let Folder { group, dir, options } = folder;
        let missing =
            || Error::new(Code::Corrupt, "_system lacks the file of erasures of the restore");
        let erasures = match awaited.has_erasures {
            true => Some(file_of_erasures(&self.root.shard)?.ok_or_else(missing)?),
            false => None,
        };
        let options = options.clone().apply_erasures(erasures.as_deref());
        let proceed = || match self.is_over(u64::MAX) {
            true => Err(Error::new(Code::Closed, "the node is stopping")),
            false => listed(&self.directory(), *group, id).map(drop),
        };
        let (bucket, fetched) = (self.links.open_bucket(&awaited.backup)?, dir.join(FETCHED));
        let incarnation = self.root.incarnation();
        let report =
            options.restore_group(&*bucket, (&fetched, dir), awaited, incarnation, &proceed)?;
        let vfs = &*options.host.vfs;
        remove_within(vfs, &fetched)?;
        vfs.remove_dir(&fetched).during("remove", &fetched)?;
        // No erasure would reach documents that a power loss brings back.
        vfs.sync_dir(dir).during("sync folder", dir)?;
        Ok(report)
    }
}
