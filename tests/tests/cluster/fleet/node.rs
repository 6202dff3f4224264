//! A running node: its replicas with their Raft nodes, and the tasks of `server/src/node/groups`, which run one after another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::internals::raft::consensus::{self, RaftRuntime, RaftStartParams, RaftTiming};
use blockdb::internals::raft::leader::read_index::ReadIndex;
use blockdb::internals::raft::membership::bootstrap;
use blockdb::internals::raft::membership::rejoin::Rejoin;
use blockdb::internals::raft::state_transfer::copy_receiver::ReceivingFolder;
use blockdb::internals::raft::state_transfer::copy_sender;
use blockdb::internals::raft::{AnnouncedCommit, RaftLog};
use blockdb::internals::shard::epoch::WritePermit;
use blockdb::internals::shard::state::directory::ReplicaId;
use blockdb::internals::sharding::placement::local_replicas::StartPrerequisite;
use blockdb::internals::sharding::{
    CollectionMover, GroupChange, GroupMembership, GroupRouter, Healer, InDoubtResolver,
    OpenRaftGroup, RaftGroup, ReplicaAllocator, StartedReplica,
};
use blockdb::{Code, Db, Error, Result};

use super::links::{Port, Switch};
use crate::network::{Network, Types, Wires};
use crate::runtime::Handle;

type Raft = consensus::RaftNode<Types>;

/// The leader of each group, from which new replicas copy.
pub type Leaders = BTreeMap<u32, Db>;

/// A Raft group whose members are read within the runtime, which has the simulated clock.
struct Timed(OpenRaftGroup<Types, Wires, Handle>);

impl RaftGroup for Timed {
    fn leader(&self) -> Option<ReplicaId> {
        self.0.leader()
    }

    fn catch_up(&self) -> Result<()> {
        self.0.catch_up()
    }

    fn confirm_leadership(&self, permit: WritePermit) -> Result<()> {
        self.0.confirm_leadership(permit)
    }

    fn members(&self) -> GroupMembership {
        self.0.runtime.wait(async { self.0.members() })
    }

    fn change(&self, change: GroupChange) -> Result<()> {
        self.0.change(change)
    }
}

pub struct Replica {
    id: ReplicaId,
    pub db: Db,
    pub raft: Raft,
    pub lead: Arc<dyn RaftGroup>,
    log: RaftLog,
    network: Network,
    pub is_ready: bool,
    settler: InDoubtResolver,
}

impl Replica {
    /// `root` is the Raft node of group 0 on the same node.
    fn start(switch: &Switch, db: Db, id: ReplicaId, root: Option<&Raft>) -> Result<Replica> {
        let runtime = switch.waiting.clone();
        let database = db.database();
        let network = switch.state().networks[&database.shard.env.group].clone();
        let log = bootstrap::open_log(db.database())?;
        let announced = AnnouncedCommit::default();
        let start = RaftStartParams {
            node_id: id,
            config: consensus::config(&RaftTiming::default())?,
            network: network.of(id),
            announced_commit: announced.clone(),
            leases: None,
            log: log.clone(),
            log_bytes_max: 64 << 20,
            lag_bytes_max: 64 << 20,
            runtime: runtime.clone(),
            proposal_timeout: Duration::from_secs(2),
        };
        let raft = runtime.wait(consensus::start::<Types, _, _>(database, start))?;
        let read_index = Arc::new(ReadIndex::new(
            raft.clone(),
            log.clone(),
            database,
            announced,
            None,
            network.of(id),
        ));
        let returning = runtime.wait(Rejoin::begin(raft.clone(), log.clone()))?;
        let mut weather = network.weather();
        weather.nodes.insert(id, raft.clone());
        weather.started.insert(id, (log.clone(), returning.gate().clone()));
        drop(weather);
        let asking = network.clone();
        let reporting = network.clone();
        runtime.spawn_task(async move {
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
        let lead = Arc::new(Timed(OpenRaftGroup { node: raft.clone(), read_index, root, runtime }));
        Ok(Replica {
            id,
            db,
            raft,
            lead,
            log,
            network,
            is_ready: false,
            settler: InDoubtResolver::default(),
        })
    }

    /// Completes the opening when the replica has applied the entries of its last run. Returns whether this has happened now.
    fn finish_opening(&mut self) -> Result<bool> {
        let shard = &self.db.database().shard;
        let seen = shard.restart_member().map_or(0, |(_, member)| member.min_readable_index);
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
    copy_sender::send(source.database(), id, &mut |piece| taking.write_piece(&piece))?;
    taking.finish()
}

pub struct Node {
    number: u64,
    /// `None` until the opening of group 0 is complete.
    pub hub: Option<Arc<GroupRouter>>,
    pub replicas: BTreeMap<u32, Replica>,
    healer: Healer,
    mover: CollectionMover,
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
        results.push(hub.register_unknown_groups());
        for group in hub.directory().groups.keys() {
            results.push(self.supervise(&hub, *group, leaders));
        }
        hub.send_branch_heartbeats();
        hub.expire_branches();
        for (group, replica) in self.replicas.iter_mut().filter(|(_, it)| it.is_ready) {
            let shard = &replica.db.database().shard;
            results.push(replica.settler.run_once(&hub, *group));
            results.push(hub.reconcile_members(*group).map(drop));
            results.push(shard.run_background());
        }
        results.push(hub.delete_stray_copies());
        results.push(self.healer.run_once(&hub, patience));
        self.mover.advance(&hub);
        if hub.led_groups().contains(&0) {
            results.push(hub.finish_recoveries());
            results.push(ReplicaAllocator::new(&hub).and_then(|it| it.apply_plan()).map(drop));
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
            let hub = self.hub.insert(GroupRouter::new(node, database, lead, port));
            self.switch.state().hubs.insert(node, Arc::downgrade(hub));
        }
        Ok(())
    }

    /// Takes one step towards the replica of `group` that the directory wants on this node.
    fn supervise(&mut self, hub: &Arc<GroupRouter>, group: u32, leaders: &Leaders) -> Result<()> {
        let wanted = hub.assigned_replicas().get(&group).copied();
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
            hub.survivors.set_started(group, None);
            running.end_raft(&self.switch);
            running.db.close()?;
            let Some(missing) = missing else { return Ok(()) };
            let folder = hub.replica_folder(group)?;
            let folder =
                ReceivingFolder::for_stopped_node(&folder.dir, &folder.options, Some(&missing))?;
            return folder.map_or(Ok(()), |folder| copy_to(running.id, &folder));
        }
        let Some(id) = wanted else { return hub.delete_replica(group).map(drop) };
        let folder = hub.replica_folder(group)?;
        if let StartPrerequisite::Copy(receiving, _) = folder.prepare(hub, id, &|_| {})? {
            return copy_to(id, &receiving);
        }
        let db = folder.options.create(false).as_member().open(folder.dir)?;
        let replica = Replica::start(&self.switch, db, id, Some(&self.replicas[&0].raft))?;
        let database = replica.db.database().clone();
        let log = replica.log.clone();
        hub.survivors.set_started(
            group,
            Some(StartedReplica { id, database, log, raft: replica.lead.clone() }),
        );
        self.replicas.insert(group, replica);
        Ok(())
    }
}
