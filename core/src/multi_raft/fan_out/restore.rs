//! Restores the groups other than group 0, after group 0 was restored and lists them as pending
//! (`backup/sharded_restore.rs`). The *directory* is the record of all groups that group 0 keeps.
//!
//! ```text
//!   enough nodes run ──▶ the directory names one replica ──▶ its node restores the group ──▶ the directory ends the wait
//! ```
//!
//! The replica starts only after the last step. So until then the group has accepted no write, and another node can
//! begin again. The other replicas are added afterwards, and copy the first one as in any new group.

use std::sync::Arc;

use crate::backup::restore::RestoreReport;
use crate::backup::sharded_restore::stored_erasure_file;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::multi_raft::placement::local_replicas::ReplicaFolder;
use crate::multi_raft::rpc::calls::{CallContext, GroupCall, define_rpc_messages};
use crate::multi_raft::rpc::router::GroupRouter;
use crate::raft::membership::members;
use crate::raft::state_transfer::copy_receiver::remove_contents;
use crate::shard::member::ReplicaIdentity;
use crate::shard::state::directory::{
    GroupRecord, PendingRestore, ReplicaId, ShardDirectory, replica_node_id,
};

/// The folder within that of a replica into which its backup is fetched. So it is deleted together with the replica.
const DOWNLOAD_FOLDER: &str = "backup";

define_rpc_messages! {
    /// Records that the replica `replica_id` has restored its group.
    struct MarkRestoredCall as "Restored" { group: u32, replica_id: ReplicaId, }
}

impl GroupCall for MarkRestoredCall {
    type Reply = ();

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        context.linearizable_read(|| {
            let directory = context.router.directory();
            let group = group_with_replica(&directory, self.group, self.replica_id)?;
            context.router.replace_group(
                self.group,
                Some(group),
                GroupRecord { restore: None, ..group.clone() },
            )
        })
    }
}

/// Returns a group if it has the replica `id`.
fn group_with_replica(
    directory: &ShardDirectory,
    group_id: u32,
    id: ReplicaId,
) -> Result<&GroupRecord> {
    let group = directory.groups.get(&group_id).filter(|group| group.replicas.contains(&id));
    let group = group.map(|group| &**group);
    group.ok_or_else(|| Error::new(Code::Conflict, "another node restores this group now"))
}

/// Describes a group that waits for its restore. `None` for other groups.
pub(in crate::multi_raft) fn describe_pending_restore(
    group_id: u32,
    group: &GroupRecord,
) -> Option<String> {
    let PendingRestore { backup, running_nodes_min, .. } = group.pending_restore()?;
    Some(match group.replicas.first() {
        Some(id) => {
            format!(
                "group {group_id} is being restored from {backup} by node {}",
                replica_node_id(*id)
            )
        }
        None => format!(
            "group {group_id} is restored from {backup} as soon as {running_nodes_min} nodes run: add them with `blockdb --db FOLDER serve \
             --join ADDRESS`"
        ),
    })
}

impl GroupRouter {
    /// Fails with `unavailable` while a group waits for its restore.
    pub fn check_no_pending_restore(&self, group_id: u32) -> Result<()> {
        let detail = self
            .directory()
            .groups
            .get(&group_id)
            .and_then(|it| describe_pending_restore(group_id, it));
        detail.map_or(Ok(()), |detail| Err(Error::new(Code::Unavailable, detail)))
    }
}

impl ReplicaFolder {
    /// Restores a pending group into this folder, as its first replica `id`, and passes the report to `on_report`.
    /// Does nothing for other groups. Must succeed before the replica is prepared.
    pub fn restore(
        &self,
        router: &Arc<GroupRouter>,
        id: ReplicaId,
        on_report: &dyn Fn(&RestoreReport),
    ) -> Result<()> {
        let group = self.group;
        if router.check_no_pending_restore(group).is_ok() {
            return Ok(());
        }
        // Data is deleted here, so an outdated directory is not enough.
        let directory = router.newest_directory()?;
        let Some(pending) = group_with_replica(&directory, group, id)?.pending_restore() else {
            return Ok(());
        };
        if self.replica_id()? != Some(id) {
            self.delete()?;
            let report = self.fetch_backup(router, id, pending)?;
            self.bootstrap_group(
                &router.group_zero_database,
                ReplicaIdentity {
                    node_id: id,
                    ..members::local_member(&router.group_zero_database)?.0
                },
                None,
            )?;
            on_report(&report);
        }
        router.call(0, &MarkRestoredCall { group, replica_id: id })?;
        // The replica would refuse calls while this node's directory is older.
        router.newest_directory().map(drop)
    }

    fn fetch_backup(
        &self,
        router: &GroupRouter,
        id: ReplicaId,
        pending: &PendingRestore,
    ) -> Result<RestoreReport> {
        let ReplicaFolder { group, dir, options } = self;
        let missing_erasure_file_error =
            || Error::new(Code::Corrupt, "_system lacks the file of erasures of the restore");
        let erasures = if pending.has_erasures {
            Some(
                stored_erasure_file(&router.group_zero_database.shard)?
                    .ok_or_else(missing_erasure_file_error)?,
            )
        } else {
            None
        };
        let options = options.clone().apply_erasures(erasures.as_deref());
        // Without a deadline, `should_stop_waiting` is true only if the node is stopping.
        let check_cancelled = || {
            if router.should_stop_waiting(u64::MAX) {
                Err(Error::new(Code::Closed, "the node is stopping"))
            } else {
                group_with_replica(&router.directory(), *group, id).map(drop)
            }
        };
        let bucket = router.transport.open_bucket(&pending.backup)?;
        let download_dir = dir.join(DOWNLOAD_FOLDER);
        let generation = router.group_zero_database.restore_generation();
        let report = options.restore_group(
            &*bucket,
            (&download_dir, dir),
            pending,
            generation,
            &check_cancelled,
        )?;
        let vfs = &*options.host.vfs;
        remove_contents(vfs, &download_dir)?;
        vfs.remove_dir(&download_dir).during("remove", &download_dir)?;
        // No erasure would reach documents that a power loss brings back.
        vfs.sync_dir(dir).during("sync folder", dir)?;
        Ok(report)
    }
}
