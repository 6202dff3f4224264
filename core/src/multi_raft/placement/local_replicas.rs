//! Each node follows the directory: it creates and deletes the folders of its replicas, and changes the members of the
//! groups that it leads.
//!
//! A replica has the folder `groups/<number>`, with the layout of a node and a Raft log of its own. The first replica
//! of a group bootstraps it. The leader adds the others as learners, which copy its ledgers and get a vote when they
//! have caught up.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use blockdb_proto::cluster::Target;

use crate::database::recovery::{SHARD_NUMBER, acquire_folder_lock};
use crate::database::{Database, Options};
use crate::disk::if_exists::{if_exists, list_if_exists};
use crate::erasure::erasure_file::AppliedErasures;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::multi_raft::recovery::erasures::RecoveryErasureFile;
use crate::multi_raft::rpc::router::GroupRouter;
use crate::multi_raft::rpc::transport::{GroupChange, GroupMembership};
use crate::raft::Membership;
use crate::raft::membership::{bootstrap, members, quorum_loss};
use crate::raft::peer::{Recipient, identity_target};
use crate::raft::state_transfer::copy_receiver::{self, ReceivingFolder, remove_contents};
use crate::shard::log_generation::forced_recovery::begin_empty_group;
use crate::shard::member::ReplicaIdentity;
use crate::shard::restart_point::RestartPoint;
use crate::shard::state::directory::{GroupRecord, GroupRecoveryRecord, ReplicaId, ShardDirectory};

/// The folder of a replica on this node.
#[derive(Clone, Debug)]
pub struct ReplicaFolder {
    /// The number of its group.
    pub group: u32,
    /// Its path.
    pub dir: PathBuf,
    /// The options for it. Open it with [`Options::as_member`].
    pub options: Options,
}

/// What a replica needs before it can start.
#[derive(Debug)]
pub enum StartPrerequisite {
    /// Nothing.
    Nothing,
    /// A copy of the data of another replica.
    StateTransfer(Box<ReceivingFolder>, Target),
}

impl ReplicaFolder {
    /// The id of the replica whose data is in the folder, or was before an interrupted copy.
    pub(in crate::multi_raft) fn replica_id(&self) -> Result<Option<ReplicaId>> {
        if bootstrap::is_cluster_folder(&self.options, &self.dir)? {
            Ok(Some(
                bootstrap::identity_and_peer_client_addresses(&self.options, &self.dir)?.0.node_id,
            ))
        } else {
            Ok(None)
        }
    }

    /// Deletes the folder. Its replica must not run.
    pub fn delete(&self) -> Result<()> {
        let vfs = &*self.options.host.vfs;
        let dir = &self.dir;
        if list_if_exists(vfs, dir)?.is_empty() {
            return Ok(());
        }
        let lock = acquire_folder_lock(vfs, dir, true)?;
        // Without its restart point, what a crash leaves is not taken for a replica.
        let restart_path = RestartPoint::path(dir, SHARD_NUMBER);
        if if_exists(vfs.unlink(&restart_path)).during("remove", &restart_path)?.is_some() {
            vfs.sync_dir(restart_path.parent().unwrap_or(dir)).during("remove", &restart_path)?;
        }
        drop(lock);
        remove_contents(vfs, dir)?;
        vfs.remove_dir(dir).during("remove", dir)?;
        vfs.sync_dir(dir.parent().unwrap_or(dir)).during("remove", dir)
    }

    /// Prepares the folder for the replica `id`. Bootstraps the group if this is its first replica. If a recovery
    /// applies a file of erasures, `on_erasures` gets the result.
    pub fn prepare(
        &self,
        router: &Arc<GroupRouter>,
        id: ReplicaId,
        on_erasures: &dyn Fn(&AppliedErasures),
    ) -> Result<StartPrerequisite> {
        let ReplicaFolder { group, dir, options } = self;
        let identity = ReplicaIdentity {
            node_id: id,
            ..members::local_member(&router.group_zero_database)?.0
        };
        if self.replica_id()? != Some(id) {
            // Data is deleted or begun here, so an outdated directory is not enough.
            let directory = router.newest_directory()?;
            let group_record = directory
                .groups
                .get(group)
                .filter(|group_record| group_record.replica_on(router.node_id) == Some(id));
            let group_record = group_record.ok_or_else(|| {
                Error::new(Code::Conflict, "the group does not want this replica any more")
            })?;
            // A recovery continues the data of the replica `from` as the new replica `to`.
            let recovery = group_record.recovery.as_ref();
            if let Some(recovery) =
                recovery.filter(|it| it.successor_replica == id && it.kept_replica.is_some())
            {
                let applied_erasures =
                    self.become_successor(&router.group_zero_database, recovery, &directory)?;
                if recovery.has_erasures {
                    on_erasures(&applied_erasures);
                }
                return Ok(StartPrerequisite::Nothing);
            }
            self.delete()?;
            if !group_record.is_bootstrapped {
                let generation = recovery.map(|it| it.log_generation);
                return self
                    .bootstrap_group(&router.group_zero_database, identity, generation)
                    .map(|()| StartPrerequisite::Nothing);
            }
        } else if copy_receiver::interrupted_copy_identity_and_peers(options, dir)?.is_none() {
            return Ok(StartPrerequisite::Nothing);
        }
        let peer_target = identity_target(Recipient { node: identity, group: *group });
        Ok(StartPrerequisite::StateTransfer(
            Box::new(ReceivingFolder::for_empty_node(dir, options)?),
            peer_target,
        ))
    }

    /// Turns the replica from which a group is recovered into its successor, the only voter.
    fn become_successor(
        &self,
        group_zero_database: &Database,
        recovery: &GroupRecoveryRecord,
        directory: &ShardDirectory,
    ) -> Result<AppliedErasures> {
        let ReplicaFolder { group, dir, options } = self;
        if self.replica_id()? != recovery.kept_replica {
            let detail =
                format!("{} lacks the data from which group {group} was recovered", dir.display());
            return Err(Error::new(Code::NotFound, detail));
        }
        let (identity, addresses) = members::local_member(group_zero_database)?;
        let successor =
            (ReplicaIdentity { node_id: recovery.successor_replica, ..identity }, addresses);
        let erasures = recovery
            .has_erasures
            .then(|| RecoveryErasureFile(group_zero_database).read())
            .transpose()?;
        let generation = recovery.log_generation;
        let erasures = erasures.as_deref();
        quorum_loss::force_sole_voter(dir, options, successor, generation, directory, erasures)
    }

    /// Creates the first replica of a group. It has a `generation` if it replaces a group that was given up.
    pub(in crate::multi_raft) fn bootstrap_group(
        &self,
        group_zero_database: &Database,
        identity: ReplicaIdentity,
        generation: Option<u64>,
    ) -> Result<()> {
        let ReplicaFolder { dir, options, .. } = self;
        let database = Database::open(dir, &options.clone().create(true))?;
        generation.map_or(Ok(()), |generation| begin_empty_group(&database.shard, generation))?;
        database.close_with_all_ledgers_synced()?;
        let (_, addresses) = members::local_member(group_zero_database)?;
        let members = Membership::new(
            vec![BTreeSet::from([identity.node_id])],
            BTreeMap::from([(identity.node_id, addresses)]),
        );
        let members = members.map_err(|error| Error::new(Code::Internal, error.to_string()))?;
        bootstrap::bootstrap_node(dir, options, identity.node_id, identity.cluster_id, &members)
    }
}

impl GroupRouter {
    /// The replicas that this node should run, by group.
    pub fn assigned_replicas(&self) -> BTreeMap<u32, ReplicaId> {
        let directory = self.directory();
        directory
            .groups
            .iter()
            .filter_map(|(group_id, group)| Some((*group_id, group.replica_on(self.node_id)?)))
            .collect()
    }

    /// Returns the folder of this node for a group.
    pub fn replica_folder(&self, group: u32) -> Result<ReplicaFolder> {
        let shard = &self.group_zero_database.shard;
        shard.sealer.add_group(&shard.env, group)?;
        Ok(ReplicaFolder {
            group,
            dir: self.group_zero_database.group_dir(group),
            options: self.group_zero_database.group_options(group)?,
        })
    }

    /// Deletes the folder of a group in which this node has no replica, unless this node lacks the record that has
    /// added one. Returns whether the folder is gone.
    pub fn delete_replica(&self, group: u32) -> Result<bool> {
        let folder = self.replica_folder(group)?;
        let directory = self.directory();
        // If the successor of a recovery fails, this folder may be all that is left.
        let is_needed =
            |it: &GroupRecord| it.replica_on(self.node_id).is_some() || it.is_recovering();
        let Some(group_record) = directory.groups.get(&group).filter(|it| !is_needed(it)) else {
            return Ok(false);
        };
        let is_removed = folder.replica_id()?.is_none_or(|id| group_record.has_removed(id));
        if is_removed { folder.delete().map(|()| true) } else { Ok(false) }
    }

    /// Whether this node leads a group whose members are not those that the directory wants.
    pub fn needs_member_change(&self, group: u32) -> bool {
        let Some(replica) =
            self.replica(group).filter(|replica| replica.database.shard.is_leader())
        else {
            return false;
        };
        self.directory()
            .groups
            .get(&group)
            .is_some_and(|desired| !replica.raft.members().has_exactly_voters(&desired.replicas))
    }

    /// Takes one step towards the members that the directory wants for a group, if this node leads it. Returns whether
    /// there was one.
    pub fn reconcile_members(self: &Arc<Self>, group: u32) -> Result<bool> {
        let Some(replica) =
            self.replica(group).filter(|replica| replica.database.shard.is_leader())
        else {
            return Ok(false);
        };
        let change_for = |desired: Option<&Arc<GroupRecord>>| {
            next_member_change(desired?, replica.id, &replica.raft.members())
        };
        if change_for(self.directory().groups.get(&group)).is_none() {
            return Ok(false);
        }
        // An earlier leader may have followed a newer record than this node has.
        let change = change_for(self.newest_directory()?.groups.get(&group));
        change.map_or(Ok(false), |change| replica.raft.apply_change(change).map(|()| true))
    }
}

/// Returns the next change of the members of a group that `leader_id` leads. A voter is only removed when all wanted
/// replicas vote.
fn next_member_change(
    desired: &GroupRecord,
    leader_id: ReplicaId,
    members: &GroupMembership,
) -> Option<GroupChange> {
    let GroupMembership { voters, learners, caught_up, is_in_joint_config } = members;
    if *is_in_joint_config {
        return Some(GroupChange::LeaveJointConfig);
    }
    let is_unwanted = |id: &&ReplicaId| !desired.replicas.contains(id);
    let non_voters = || desired.replicas.iter().copied().filter(|id| !voters.contains(id));
    let add_learner =
        || non_voters().find(|id| !learners.contains(id)).map(GroupChange::AddLearner);
    let promote_learner =
        || non_voters().find(|id| caught_up.contains(id)).map(GroupChange::Promote);
    let remove_voter =
        || match voters.iter().filter(is_unwanted).min_by_key(|id| **id == leader_id)? {
            id if *id == leader_id => desired
                .replicas
                .iter()
                .find(|id| caught_up.contains(id))
                .map(|id| GroupChange::TransferLeadership(*id)),
            id => Some(GroupChange::Remove(*id)),
        };
    // A group that was bootstrapped twice by mistake must not get members.
    desired.all_replicas().find(|id| *id == leader_id && desired.is_bootstrapped)?;
    let remove_learner = learners.iter().find(is_unwanted).map(|id| GroupChange::Remove(*id));
    remove_learner
        .or_else(add_learner)
        .or_else(promote_learner)
        .or_else(|| non_voters().next().is_none().then(remove_voter)?)
}
