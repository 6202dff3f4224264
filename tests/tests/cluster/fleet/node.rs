//! A running node: its replicas with their Raft nodes, and the tasks of `server/src/node/groups`, which run one after another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::internals::raft::consensus::{self, Start, Timing, Waiting};
use blockdb::internals::raft::data::copying;
use blockdb::internals::raft::data::receiving::ReceivingFolder;
use blockdb::internals::raft::leading::rounds::Rounds;
use blockdb::internals::raft::membership::founding;
use blockdb::internals::raft::membership::returning::Returning;
use blockdb::internals::raft::{Announced, RaftLog};
use blockdb::internals::shard::epoch::Permit;
use blockdb::internals::shard::state::directory::ReplicaId;
use blockdb::internals::sharding::placement::replicas::Needed;
use blockdb::internals::sharding::{
    Change, Healer, Hub, Lead, Members, Mover, RaftLead, ReplicaAllocator, Settler, StartedReplica,
};
use blockdb::{Code, Db, Error, Result};

use super::links::{Port, Switch};
use crate::network::{Network, Types, Wires};
use crate::runtime::Handle;

type Raft = consensus::Node<Types>;

/// The leader of each group, from which new replicas copy.
pub type Leaders = BTreeMap<u32, Db>;

/// A Raft group whose members are read within the runtime, which has the simulated clock.
struct Timed(RaftLead<Types, Wires, Handle>);

impl Lead for Timed {
    fn leader(&self) -> Option<ReplicaId> {
        self.0.leader()
    }

    fn catch_up(&self) -> Result<()> {
        self.0.catch_up()
    }

    fn confirm(&self, permit: Permit) -> Result<()> {
        self.0.confirm(permit)
    }

    fn members(&self) -> Members {
        self.0.waiting.wait(async { self.0.members() })
    }

    fn change(&self, change: Change) -> Result<()> {
        self.0.change(change)
    }
}

pub struct Replica {
    id: ReplicaId,
    pub db: Db,
    pub raft: Raft,
    pub lead: Arc<dyn Lead>,
    log: RaftLog,
    network: Network,
    pub is_ready: bool,
    settler: Settler,
}

impl Replica {
    /// `root` is the Raft node of group 0 on the same node.
    fn start(switch: &Switch, db: Db, id: ReplicaId, root: Option<&Raft>) -> Result<Replica> {
        let waiting = switch.waiting.clone();
        let database = db.database();
        let network = switch.state().networks[&database.shard.env.group].clone();
        let log = founding::open_log(db.database())?;
        let announced = Announced::default();
        let start = Start {
            number: id,
            config: consensus::config(&Timing::default())?,
            network: network.of(id),
            announced: announced.clone(),
            leases: None,
            log: log.clone(),
            log_bytes_max: 64 << 20,
            behind_bytes_max: 64 << 20,
            waiting: waiting.clone(),
            patience: Duration::from_secs(2),
        };
        let raft = waiting.wait(consensus::start::<Types, _, _>(database, start))?;
        let rounds = Arc::new(Rounds::new(
            raft.clone(),
            log.clone(),
            database,
            announced,
            None,
            network.of(id),
        ));
        let returning = waiting.wait(Returning::begin(raft.clone(), log.clone()))?;
        let mut weather = network.weather();
        weather.nodes.insert(id, raft.clone());
        weather.started.insert(id, (log.clone(), returning.probation().clone()));
        drop(weather);
        let asking = network.clone();
        let reporting = network.clone();
        waiting.run_later(async move {
            let ask = |other| {
                let network = asking.clone();
                async move { network.recall(id, other).await }
            };
            let report = |lost| {
                reporting.weather().to_copy.insert(id, lost);
            };
            returning.run(ask, report).await;
        });
        let root = root.unwrap_or(&raft).clone();
        let lead = Arc::new(Timed(RaftLead { node: raft.clone(), rounds, root, waiting }));
        Ok(Replica {
            id,
            db,
            raft,
            lead,
            log,
            network,
            is_ready: false,
            settler: Settler::default(),
        })
    }

    /// Completes the opening when the replica has applied the entries of its last run. Returns whether this has happened now.
    fn finish_opening(&mut self) -> Result<bool> {
        let shard = &self.db.database().shard;
        let seen = shard.restart_member().map_or(0, |(_, member)| member.seen);
        if self.is_ready || shard.snapshot().applied < seen {
            return Ok(false);
        }
        self.db.database().finish_opening()?;
        self.is_ready = true;
        Ok(true)
    }

    pub fn end_raft(&self, switch: &Switch) {
        self.network.weather().nodes.remove(&self.id);
        // The node may have failed already because of its disk.
        let _ = switch.waiting.wait(self.raft.shutdown());
    }
}

/// Copies the data of `source` to the replica `id`.
pub fn copy(source: &Db, id: ReplicaId, folder: &ReceivingFolder) -> Result<()> {
    let mut taking = folder.begin()?;
    copying::send(source.database(), id, &mut |piece| taking.take(&piece))?;
    taking.end()
}

pub struct Node {
    number: u64,
    /// `None` until the opening of group 0 is complete.
    pub hub: Option<Arc<Hub>>,
    pub replicas: BTreeMap<u32, Replica>,
    healer: Healer,
    mover: Mover,
    switch: Arc<Switch>,
}

impl Node {
    pub fn start(switch: &Arc<Switch>, number: u64, root: Db) -> Result<Node> {
        let replicas = BTreeMap::from([(0, Replica::start(switch, root, number, None)?)]);
        let (healer, mover) = Default::default();
        Ok(Node { number, hub: None, replicas, healer, mover, switch: switch.clone() })
    }

    /// Runs each task once, and returns their results. Nodes are replaced after they were silent for `patience`.
    pub fn round(&mut self, leaders: &Leaders, patience: Option<Duration>) -> Vec<Result<()>> {
        let mut results = vec![self.finish_openings()];
        let Some(hub) = self.hub.clone() else { return results };
        results.push(hub.enlist_unknown_groups());
        for group in hub.directory().groups.keys() {
            results.push(self.supervise(&hub, *group, leaders));
        }
        hub.keep_branches();
        hub.expire_branches();
        for (group, replica) in self.replicas.iter_mut().filter(|(_, it)| it.is_ready) {
            let shard = &replica.db.database().shard;
            results.push(replica.settler.round(&hub, *group));
            results.push(hub.keep_members(*group).map(drop));
            results.push(shard.run_background());
        }
        results.push(hub.delete_stray_copies());
        results.push(self.healer.round(&hub, patience));
        self.mover.advance(&hub);
        if hub.led().contains(&0) {
            results.push(hub.finish_recoveries());
            results.push(ReplicaAllocator::new(&hub).and_then(|it| it.arrange()).map(drop));
        }
        results
    }

    fn finish_openings(&mut self) -> Result<()> {
        for (group, replica) in &mut self.replicas {
            if !replica.finish_opening()? {
                continue;
            }
            let database = replica.db.database().clone();
            let lead = replica.lead.clone();
            if let Some(hub) = &self.hub {
                hub.add_replica(*group, replica.id, database, lead);
                continue;
            }
            let node = self.number;
            let switch = self.switch.clone();
            let port = Arc::new(Port { node, root: Arc::downgrade(&database), switch });
            let hub = self.hub.insert(Hub::new(node, database, lead, port));
            self.switch.state().hubs.insert(node, Arc::downgrade(hub));
        }
        Ok(())
    }

    /// Takes one step towards the replica of `group` that the directory wants on this node.
    fn supervise(&mut self, hub: &Arc<Hub>, group: u32, leaders: &Leaders) -> Result<()> {
        let wanted = hub.wanted_replicas().get(&group).copied();
        let no_leader = || Error::new(Code::Unavailable, format!("group {group} has no leader"));
        let copy_to = |id, folder: &ReceivingFolder| {
            copy(leaders.get(&group).ok_or_else(no_leader)?, id, folder)
        };
        if let Some(running) = self.replicas.get(&group) {
            let missing = running.network.weather().to_copy.remove(&running.id);
            if wanted == Some(running.id) && missing.is_none() {
                return Ok(());
            }
            let running = self.replicas.remove(&group).expect("it runs");
            hub.remove_replica(group);
            hub.survivors.note_started(group, None);
            running.end_raft(&self.switch);
            running.db.close()?;
            let Some(missing) = missing else { return Ok(()) };
            let folder = hub.folder(group)?;
            let folder = ReceivingFolder::of_node(&folder.dir, &folder.options, Some(&missing))?;
            return folder.map_or(Ok(()), |folder| copy_to(running.id, &folder));
        }
        let Some(id) = wanted else { return hub.delete_replica(group).map(drop) };
        let folder = hub.folder(group)?;
        if let Needed::Copy(receiving, _) = folder.prepare(hub, id, &|_| {})? {
            return copy_to(id, &receiving);
        }
        let db = folder.options.create(false).as_member().open(folder.dir)?;
        let replica = Replica::start(&self.switch, db, id, Some(&self.replicas[&0].raft))?;
        let database = replica.db.database().clone();
        let log = replica.log.clone();
        hub.survivors.note_started(
            group,
            Some(StartedReplica { id, database, log, lead: replica.lead.clone() }),
        );
        self.replicas.insert(group, replica);
        Ok(())
    }
}
