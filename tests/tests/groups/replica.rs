//! A real shard as a replica of a group. A shared list of entries replaces Raft: an entry is agreed when the leader has added
//! it. The other replicas apply it later, and a former leader learns late that it was replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};

use blockdb::internals::multi_raft::{GroupChange, GroupMembership, InDoubtResolver, RaftGroup};
use blockdb::internals::shard::Shard;
use blockdb::internals::shard::epoch::EpochWritePermit;
use blockdb::internals::shard::member::RaftPosition;
use blockdb::internals::shard::replica::consensus::Consensus;
use blockdb::internals::shard::state::directory::ReplicaId;
use blockdb::{Code, Db, Error, Result};
use bytes::Bytes;

use crate::faults::{Fault, FaultPoint};
use crate::network::NodeProcess;
use crate::world::{SimCluster, replica_nodes_of_group};

/// The replicated log of a group.
#[derive(Clone, Default)]
pub struct GroupLog {
    /// The entries by index, each with its term.
    pub entries: BTreeMap<u64, (u64, Bytes)>,
    pub term: u64,
    /// The node that leads.
    pub leader: Option<u64>,
}

/// The connection of a shard to its group.
pub struct SimGroupMember {
    process: Arc<NodeProcess>,
    group: u32,
    shard: Weak<Shard>,
}

/// A running replica.
#[derive(Clone)]
pub struct Replica {
    pub db: Db,
    pub raft_group: Arc<SimGroupMember>,
    /// `None` while a round runs.
    pub in_doubt_resolver: Arc<Mutex<Option<InDoubtResolver>>>,
}

impl Replica {
    /// Applies the log of the group to a database that was just opened.
    pub fn start(process: &Arc<NodeProcess>, group: u32, db: Db) -> Result<Replica> {
        let shard = &db.database().shard;
        let member = Arc::new(SimGroupMember {
            process: process.clone(),
            group,
            shard: Arc::downgrade(shard),
        });
        shard.join_group(member.clone())?;
        member.apply_committed()?;
        db.database().finish_opening()?;
        Ok(Replica {
            db,
            raft_group: member,
            in_doubt_resolver: Arc::new(Mutex::new(Some(InDoubtResolver::default()))),
        })
    }

    pub fn shard(&self) -> &Arc<Shard> {
        &self.db.database().shard
    }
}

fn not_leader_error() -> Error {
    Error::new(Code::NotLeader, "another node leads")
}

impl SimGroupMember {
    fn cluster_and_shard(&self) -> Result<(Arc<SimCluster>, Arc<Shard>)> {
        self.process.cluster_unless_crashed().zip(self.shard.upgrade()).ok_or_else(not_leader_error)
    }

    /// Applies the entries that this replica lacks.
    pub fn apply_committed(&self) -> Result<()> {
        let Ok((cluster, shard)) = self.cluster_and_shard() else { return Ok(()) };
        loop {
            let index = shard.snapshot().applied_index + 1;
            let next = cluster.group_log(self.group).entries.get(&index).cloned();
            let Some((term, entry)) = next else { return Ok(()) };
            shard.apply_replicated(RaftPosition { term, index }, &entry)?;
        }
    }

    fn is_current_leader(&self, cluster: &SimCluster) -> bool {
        cluster.group_log(self.group).leader == Some(self.process.node)
    }
}

impl Consensus for SimGroupMember {
    // The committer is locked, so other tasks must not run meanwhile.
    fn propose(&self, entry: Bytes) -> Result<()> {
        let (cluster, shard) = self.cluster_and_shard()?;
        if !self.is_current_leader(&cluster) {
            return Err(not_leader_error());
        }
        let node = self.process.node;
        let group = self.group;
        let fault = cluster.fault_at(FaultPoint {
            message_name: "entry",
            from_node: node,
            to_node: node,
            group,
        });
        if fault != Some(Fault::DropMessage) {
            let mut log = cluster.group_log(group);
            let applied = shard.snapshot().applied_index;
            let index = log.entries.last_key_value().map_or(applied, |(last, _)| *last) + 1;
            let term = log.term;
            log.entries.insert(index, (term, entry));
        }
        let Some(fault) = fault else { return self.apply_committed() };
        cluster.lose_leader(group);
        if matches!(fault, Fault::CrashSender | Fault::CrashReceiver) {
            // The number is the delay of the task in microseconds.
            cluster.spawn("crash", 0, move |cluster| cluster.crash(node));
        }
        Err(Error::new(Code::Timeout, "the other replicas have not answered"))
    }
}

impl RaftGroup for SimGroupMember {
    fn leader(&self) -> Option<ReplicaId> {
        let (cluster, shard) = self.cluster_and_shard().ok()?;
        if shard.is_leader() {
            Some(self.process.node)
        } else {
            cluster.group_log(self.group).leader
        }
    }

    fn wait_for_announced_commit(&self) -> Result<()> {
        self.apply_committed()
    }

    fn confirm_leadership(&self, permit: EpochWritePermit) -> Result<()> {
        let (cluster, shard) = self.cluster_and_shard()?;
        cluster.sleep_message_latency();
        let is_still_leader = self.cluster_and_shard().is_ok()
            && self.is_current_leader(&cluster)
            // The permit has a term only while this node evaluates writes in the epoch that has issued it.
            && shard.epoch().term_of_permit(permit).is_some();
        if is_still_leader { Ok(()) } else { Err(not_leader_error()) }
    }

    fn members(&self) -> GroupMembership {
        let voters = BTreeSet::from_iter(replica_nodes_of_group(self.group).iter().copied());
        GroupMembership { caught_up: voters.clone(), voters, ..GroupMembership::default() }
    }

    fn apply_change(&self, _: GroupChange) -> Result<()> {
        Err(Error::new(Code::Unsupported, "the members of simulated groups do not change"))
    }
}
