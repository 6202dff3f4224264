//! What the tasks of a node do with the replica of one group.

use std::collections::{BTreeMap, BTreeSet};

use crate::database::Database;
use crate::error::{Error, Result};
use crate::raft::consensus::GROUP;
use crate::raft::membership::ended::Ended;
use crate::raft::membership::members;
use crate::shard::environment::level::Level;
use crate::shard::epoch::Permit;
use crate::shard::member::{Identity, Member};
use crate::shard::operations::EffortStats;

impl Database {
    /// Returns its identity. Fails if it must not run any more.
    pub fn identity(&self) -> Result<Identity> {
        let env = &self.shard.env;
        let identity = match self.applied_member().filter(|_| env.group != GROUP) {
            // The directory names the replicas of a further group. After a recovery, only the end of the log has the new id.
            Some(member) => member.identity,
            None => members::own(self)?.0,
        };
        Ended::load(&*env.host.vfs, &env.dir)?
            .map_or(Ok(identity), |ended| Err(ended.error(identity.node, &env.dir)))
    }

    /// Returns its membership as of the last applied entry. `None` if the database is not replicated.
    pub fn applied_member(&self) -> Option<Member> {
        self.shard.applied_member().map(|(_, member)| member)
    }

    /// Returns its membership as of the last restart point.
    pub fn restart_member(&self) -> Option<Member> {
        self.shard.restart_member().map(|(_, member)| member)
    }

    /// Returns a permit to evaluate writes. Fails with `not_leader` if another node evaluates them.
    pub fn permit(&self) -> Result<Permit> {
        self.shard.permit()
    }

    /// The number of reads that were complete only if no other node led.
    pub fn reads_as_leader(&self) -> u64 {
        self.shard.epoch().reads_as_leader()
    }

    /// How often and how long writes have waited for the group.
    pub fn agreements(&self) -> EffortStats {
        self.shard.env.efforts.agreements.stats()
    }

    /// Disables all writes, so that the node ends with `error`.
    pub fn poison(&self, error: &Error) {
        self.shard.env.poison(error);
    }

    /// Sets how long a leader keeps log entries with erased documents for nodes that lack them, in seconds.
    pub fn set_erasure_wait_s(&self, seconds: u32) {
        self.shard.set_erasure_wait_s(seconds);
    }

    /// Whether it knows the clocks of most voters. Before that, no record expires.
    pub fn knows_time(&self) -> bool {
        self.shard.clock().trusted_times().is_some()
    }

    /// Notes the current wall times of those of the `voters` that have answered, including this node if it votes.
    pub fn note_clocks(&self, times_us: &[i64], voters: usize) {
        self.shard.clock().note_clocks(times_us, voters);
    }

    /// Ends all blocks and signs all logs, on the leader. Returns the last entry that belongs to this.
    pub fn sign_all(&self) -> Result<u64> {
        self.shard.signing.sign_all(&self.shard)
    }

    /// Stores the checkpoints that the leader has signed, until the monotonic time `deadline_us`. Returns the number of logs
    /// that are left.
    pub fn store_agreed_notes(&self, deadline_us: u64) -> Result<usize> {
        self.shard.signing.store_agreed_notes(&self.shard, deadline_us)
    }

    /// Whether the cluster has the level of this program.
    pub fn is_upgraded(&self) -> bool {
        self.shard.env.levels.all_read(Level::OWN)
    }

    /// Notes the level with which each member has just answered, and raises that of the cluster if this is due.
    pub fn raise_level(&self, answers: &BTreeMap<u64, Option<u64>>) -> Result<()> {
        let shard = &self.shard;
        shard.env.levels.note_answers(answers);
        shard.env.levels.raise(shard, answers)
    }

    /// Messages for operators about those of `nodes` that are refused, or for which an upgrade waits.
    pub fn level_problems(&self, nodes: &BTreeSet<u64>) -> Vec<String> {
        self.shard.env.levels.problems(nodes)
    }
}
