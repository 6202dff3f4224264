//! The methods of `Database` that the tasks of a cluster node call on the local replica of one Raft group.

use std::collections::{BTreeMap, BTreeSet};

use crate::database::Database;
use crate::error::{Error, Result};
use crate::raft::consensus::PRIMARY_GROUP;
use crate::raft::membership::members;
use crate::raft::membership::retirement::RetirementReason;
use crate::shard::epoch::EpochWritePermit;
use crate::shard::member::{MemberState, ReplicaIdentity};
use crate::shard::metrics::EffortStats;

impl Database {
    /// Returns the identity of this replica. Fails if the replica was retired.
    pub fn identity(&self) -> Result<ReplicaIdentity> {
        let env = &self.shard.env;
        let identity = match self.applied_member_state().filter(|_| env.group_id != PRIMARY_GROUP) {
            // The directory names the replicas of a further group. After a recovery, only the end of the log has the new id.
            Some(member) => member.identity,
            None => members::local_member(self)?.0,
        };
        RetirementReason::load(&*env.host.vfs, &env.dir)?
            .map_or(Ok(identity), |retirement_reason| {
                Err(retirement_reason.to_error(identity.node_id, &env.dir))
            })
    }

    /// Returns the membership state as of the last applied entry. `None` if the database is not replicated.
    pub fn applied_member_state(&self) -> Option<MemberState> {
        self.shard.applied_member_state().map(|(_, member)| member)
    }

    /// Returns the membership state as of the last restart point.
    pub fn restart_point_member_state(&self) -> Option<MemberState> {
        self.shard.restart_point_member_state().map(|(_, member)| member)
    }

    /// The addresses of the present members for clients, in the order of their numbers. Empty for a single server.
    pub fn member_client_addresses(&self) -> Result<Vec<String>> {
        let Some((_, member)) = self.shard.applied_member_state() else { return Ok(Vec::new()) };
        let members = crate::raft::log::encoding::membership_from_bytes(&member.membership.bytes)?;
        let addresses = members.nodes().map(|(_, member)| member.client_address().to_owned());
        Ok(addresses.filter(|address| !address.is_empty()).collect())
    }

    /// Returns a permit to evaluate writes. Fails with `Code::NotLeader` if another node evaluates them.
    pub fn write_permit(&self) -> Result<EpochWritePermit> {
        self.shard.write_permit()
    }

    /// The number of reads that were complete only if no other node led.
    pub fn leader_only_read_count(&self) -> u64 {
        self.shard.epoch().leader_read_count()
    }

    /// How often and how long writes have waited for the group. `EffortStats` has a count and a total time.
    pub fn consensus_stats(&self) -> EffortStats {
        self.shard.env.metrics.raft_commits.stats()
    }

    /// Disables all writes, so that the node ends with `error`.
    pub fn poison(&self, error: &Error) {
        self.shard.env.poison(error);
    }

    /// Sets how long a leader keeps log entries with erased documents for nodes that lack them, in seconds.
    pub fn set_erasure_wait_s(&self, seconds: u32) {
        self.shard.set_erasure_follower_timeout_s(seconds);
    }

    /// Whether this node knows the clocks of most voters. Before that, no record expires.
    pub fn has_trusted_time(&self) -> bool {
        self.shard.clock_guard().trusted_times().is_some()
    }

    /// Notes the current wall times of those of the `voter_count` voters that have answered, including this node
    /// if it votes.
    pub fn update_voter_times(&self, times_us: &[i64], voter_count: usize) {
        self.shard.clock_guard().record_voter_clocks(times_us, voter_count);
    }

    /// Ends all blocks and signs all logs, on the leader. Returns the last entry that belongs to this.
    pub fn seal_and_sign_all(&self) -> Result<u64> {
        self.shard.signer.sign_all(&self.shard)
    }

    /// Stores the checkpoints that the leader has signed, until the monotonic time `deadline_us`. Returns the number of logs
    /// that are left.
    pub fn store_committed_checkpoints(&self, deadline_us: u64) -> Result<usize> {
        self.shard.signer.store_replicated_notes(&self.shard, deadline_us)
    }

    /// Whether the cluster has recorded the feature level of this program. The level says which formats a node can read.
    pub fn has_current_feature_level(&self) -> bool {
        self.shard.env.feature_levels.is_current_level_recorded()
    }

    /// Notes the level with which each member has just answered, and raises that of the cluster if this is due.
    pub fn raise_feature_level(&self, levels_by_node: &BTreeMap<u64, Option<u64>>) -> Result<()> {
        let shard = &self.shard;
        shard.env.feature_levels.record_responses(levels_by_node);
        shard.env.feature_levels.raise_cluster_level(shard, levels_by_node)
    }

    /// Messages for operators about those of `nodes` that are refused, or for which an upgrade waits.
    pub fn feature_level_problems(&self, nodes: &BTreeSet<u64>) -> Vec<String> {
        self.shard.env.feature_levels.upgrade_problems(nodes)
    }
}
