//! A real shard as a replica of a group. A shared list of entries replaces Raft: an entry is agreed when the leader has added
//! it. The other replicas apply it later, and a former leader learns late that it was replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};

use blockdb::internals::shard::Shard;
use blockdb::internals::shard::epoch::WritePermit;
use blockdb::internals::shard::member::RaftPosition;
use blockdb::internals::shard::replica::consensus::Consensus;
use blockdb::internals::shard::state::directory::ReplicaId;
use blockdb::internals::sharding::{GroupChange, GroupMembership, InDoubtResolver, RaftGroup};
use blockdb::{Code, Db, Error, Result};
use bytes::Bytes;

use crate::faults::{Fault, Point};
use crate::network::Process;
use crate::world::{World, nodes_of};

/// The replicated log of a group.
#[derive(Clone, Default)]
pub struct Log {
    /// The entries by index, each with its term.
    pub entries: BTreeMap<u64, (u64, Bytes)>,
    pub term: u64,
    /// The node that leads.
    pub leader: Option<u64>,
}

/// The connection of a shard to its group.
pub struct Member {
    process: Arc<Process>,
    group: u32,
    shard: Weak<Shard>,
}

/// A running replica.
#[derive(Clone)]
pub struct Replica {
    pub db: Db,
    pub member: Arc<Member>,
    /// `None` while a round runs.
    pub settler: Arc<Mutex<Option<InDoubtResolver>>>,
}

impl Replica {
    /// Applies the log of the group to a database that was just opened.
    pub fn start(process: &Arc<Process>, group: u32, db: Db) -> Result<Replica> {
        let shard = &db.database().shard;
        let member =
            Arc::new(Member { process: process.clone(), group, shard: Arc::downgrade(shard) });
        shard.join_group(member.clone())?;
        member.apply()?;
        db.database().finish_opening()?;
        Ok(Replica { db, member, settler: Arc::new(Mutex::new(Some(InDoubtResolver::default()))) })
    }

    pub fn shard(&self) -> &Arc<Shard> {
        &self.db.database().shard
    }
}

fn not_leader() -> Error {
    Error::new(Code::NotLeader, "another node leads")
}

impl Member {
    fn parts(&self) -> Result<(Arc<World>, Arc<Shard>)> {
        self.process.world().zip(self.shard.upgrade()).ok_or_else(not_leader)
    }

    /// Applies the entries that this replica lacks.
    pub fn apply(&self) -> Result<()> {
        let Ok((world, shard)) = self.parts() else { return Ok(()) };
        loop {
            let index = shard.snapshot().applied + 1;
            let next = world.log(self.group).entries.get(&index).cloned();
            let Some((term, entry)) = next else { return Ok(()) };
            shard.apply_replicated(RaftPosition { term, index }, &entry)?;
        }
    }

    fn leads(&self, world: &World) -> bool {
        world.log(self.group).leader == Some(self.process.node)
    }
}

impl Consensus for Member {
    // The committer is locked, so other tasks must not run meanwhile.
    fn propose(&self, entry: Bytes) -> Result<()> {
        let (world, shard) = self.parts()?;
        if !self.leads(&world) {
            return Err(not_leader());
        }
        let node = self.process.node;
        let group = self.group;
        let fault = world.fault_at(Point { what: "entry", from: node, to: node, group });
        if fault != Some(Fault::Lose) {
            let mut log = world.log(group);
            let applied = shard.snapshot().applied;
            let index = log.entries.last_key_value().map_or(applied, |(last, _)| *last) + 1;
            let term = log.term;
            log.entries.insert(index, (term, entry));
        }
        let Some(fault) = fault else { return self.apply() };
        world.lose_leader(group);
        if matches!(fault, Fault::CrashSender | Fault::CrashReceiver) {
            world.spawn("crash", 0, move |world| world.crash(node));
        }
        Err(Error::new(Code::Timeout, "the other replicas have not answered"))
    }
}

impl RaftGroup for Member {
    fn leader(&self) -> Option<ReplicaId> {
        let (world, shard) = self.parts().ok()?;
        if shard.is_leader() { Some(self.process.node) } else { world.log(self.group).leader }
    }

    fn catch_up(&self) -> Result<()> {
        self.apply()
    }

    fn confirm_leadership(&self, permit: WritePermit) -> Result<()> {
        let (world, shard) = self.parts()?;
        world.travel();
        let has_led =
            self.parts().is_ok() && self.leads(&world) && shard.epoch().term_of(permit).is_some();
        if has_led { Ok(()) } else { Err(not_leader()) }
    }

    fn members(&self) -> GroupMembership {
        let voters = BTreeSet::from_iter(nodes_of(self.group).iter().copied());
        GroupMembership { caught_up: voters.clone(), voters, ..GroupMembership::default() }
    }

    fn change(&self, _: GroupChange) -> Result<()> {
        Err(Error::new(Code::Unsupported, "the members of simulated groups do not change"))
    }
}
