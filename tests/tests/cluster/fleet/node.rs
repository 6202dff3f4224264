//! A running node: its replicas with their Raft nodes, and the tasks of `server/src/node/groups`, which run one after another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::internals::multi_raft::placement::local_replicas::StartPrerequisite;
use blockdb::internals::multi_raft::{
    CollectionMover, GroupChange, GroupMembership, GroupRouter, InDoubtResolver, OpenRaftGroup,
    RaftGroup, ReplicaAllocator, SilentNodeReplacer, StartedReplica,
};
use blockdb::internals::raft::consensus::{self, RaftRuntime, RaftStartParams, RaftTiming};
use blockdb::internals::raft::leader::read_index::ReadIndex;
use blockdb::internals::raft::membership::bootstrap;
use blockdb::internals::raft::membership::rejoin::RejoinTask;
use blockdb::internals::raft::state_transfer::copy_receiver::ReceivingFolder;
use blockdb::internals::raft::state_transfer::copy_sender;
use blockdb::internals::raft::{AnnouncedCommitIndex, ApplyBudget, RaftLog};
use blockdb::internals::shard::epoch::EpochWritePermit;
use blockdb::internals::shard::state::directory::ReplicaId;
use blockdb::{Code, Db, Error, Result};

use super::transport::{NodeTransport, SimNetworkSwitch};
use crate::network::{SimNetwork, SimNetworkFactory, Types};
use crate::runtime::RuntimeHandle;

type Raft = consensus::RaftNode<Types>;

/// The leader of each group, from which new replicas copy.
pub type LeadersByGroup = BTreeMap<u32, Db>;

/// A Raft group whose members are read within the runtime, which has the simulated clock.
struct SimClockRaftGroup(OpenRaftGroup<Types, SimNetworkFactory, RuntimeHandle>);

impl RaftGroup for SimClockRaftGroup {
    fn leader(&self) -> Option<ReplicaId> {
        self.0.leader()
    }

    fn wait_for_announced_commit(&self) -> Result<()> {
        self.0.wait_for_announced_commit()
    }

    fn confirm_leadership(&self, permit: EpochWritePermit) -> Result<()> {
        self.0.confirm_leadership(permit)
    }

    fn members(&self) -> GroupMembership {
        self.0.runtime.block_on_future(async { self.0.members() })
    }

    fn apply_change(&self, change: GroupChange) -> Result<()> {
        self.0.apply_change(change)
    }
}

pub struct Replica {
    id: ReplicaId,
    pub db: Db,
    pub raft: Raft,
    pub raft_group: Arc<dyn RaftGroup>,
    log: RaftLog,
    network: SimNetwork,
    pub is_ready: bool,
    in_doubt_resolver: InDoubtResolver,
}

impl Replica {
    /// `root` is the Raft node of group 0 on the same node.
    fn start(
        switch: &SimNetworkSwitch,
        db: Db,
        id: ReplicaId,
        group_zero_raft: Option<&Raft>,
    ) -> Result<Replica> {
        let runtime = switch.runtime.clone();
        let database = db.database();
        let network = switch.state().networks[&database.shard.env.group_id].clone();
        let log = bootstrap::open_log(db.database())?;
        let announced = AnnouncedCommitIndex::default();
        let start = RaftStartParams {
            node_id: id,
            settings: consensus::settings_from_timing(&RaftTiming::default())?,
            network: network.factory_for(id),
            announced_commit: announced.clone(),
            leases: None,
            apply_budget: ApplyBudget::default(),
            log: log.clone(),
            retained_log_bytes: 64 << 20,
            lag_bytes_max: 64 << 20,
            runtime: runtime.clone(),
            proposal_timeout: Duration::from_secs(2),
        };
        let raft =
            runtime.block_on_future(consensus::start_node::<Types, _, _>(database, start))?;
        let read_index = Arc::new(ReadIndex::new(
            raft.clone(),
            log.clone(),
            database,
            announced,
            None,
            network.factory_for(id),
        ));
        let rejoin = runtime.block_on_future(RejoinTask::begin(raft.clone(), log.clone()))?;
        let mut network_state = network.state();
        network_state.running_nodes.insert(id, raft.clone());
        network_state.logs_and_rejoin_gates.insert(id, (log.clone(), rejoin.gate().clone()));
        drop(network_state);
        let query_network = network.clone();
        let report_network = network.clone();
        runtime.spawn_task(async move {
            let query_peer = |other| {
                let network = query_network.clone();
                async move { network.query_peer_log(id, other).await }
            };
            let report = |missing_entries| {
                report_network.state().ledger_copy_requests.insert(id, missing_entries);
            };
            rejoin.run(query_peer, report).await;
        });
        let group_zero_raft = group_zero_raft.unwrap_or(&raft).clone();
        let raft_group = Arc::new(SimClockRaftGroup(OpenRaftGroup {
            node: raft.clone(),
            read_index,
            applied_positions: network.applied_positions(id),
            group_zero_node: group_zero_raft,
            runtime,
        }));
        Ok(Replica {
            id,
            db,
            raft,
            raft_group,
            log,
            network,
            is_ready: false,
            in_doubt_resolver: InDoubtResolver::default(),
        })
    }

    /// Completes the opening when the replica has applied the entries of its last run. Returns whether this has happened now.
    fn finish_opening(&mut self) -> Result<bool> {
        let shard = &self.db.database().shard;
        let min_readable_index =
            shard.restart_point_member_state().map_or(0, |(_, member)| member.min_readable_index);
        if self.is_ready || shard.snapshot().applied_index < min_readable_index {
            return Ok(false);
        }
        self.db.database().finish_opening()?;
        self.is_ready = true;
        Ok(true)
    }

    pub fn shutdown_raft(&self, switch: &SimNetworkSwitch) {
        self.network.state().running_nodes.remove(&self.id);
        // The node may have failed already because of its disk.
        let _ = switch.runtime.block_on_future(self.raft.shutdown());
    }
}

/// Copies the data of `source` to the replica `id`.
pub fn copy_replica_data(source: &Db, id: ReplicaId, folder: &ReceivingFolder) -> Result<()> {
    let mut receiver = folder.begin_copy()?;
    copy_sender::send_replica_files(source.database(), id, &mut |chunk| {
        receiver.write_chunk(&chunk)
    })?;
    receiver.finish()
}

pub struct SimNode {
    node_id: u64,
    /// `None` until the opening of group 0 is complete.
    pub router: Option<Arc<GroupRouter>>,
    pub replicas: BTreeMap<u32, Replica>,
    node_replacer: SilentNodeReplacer,
    mover: CollectionMover,
    network: Arc<SimNetworkSwitch>,
}

impl SimNode {
    pub fn start(
        switch: &Arc<SimNetworkSwitch>,
        node_id: u64,
        group_zero_db: Db,
    ) -> Result<SimNode> {
        let replicas = BTreeMap::from([(0, Replica::start(switch, group_zero_db, node_id, None)?)]);
        let (healer, mover) = Default::default();
        Ok(SimNode {
            node_id,
            router: None,
            replicas,
            node_replacer: healer,
            mover,
            network: switch.clone(),
        })
    }

    /// Runs each task once, and returns their results. Nodes are replaced after they were silent for `replace_after`.
    pub fn run_tasks_once(
        &mut self,
        leaders: &LeadersByGroup,
        replace_after: Option<Duration>,
    ) -> Vec<Result<()>> {
        let mut results = vec![self.finish_openings()];
        let Some(router) = self.router.clone() else { return results };
        results.push(router.register_unknown_groups());
        for group in router.directory().groups.keys() {
            results.push(self.reconcile_replica(&router, *group, leaders));
        }
        // A branch is the part that a transaction over several groups has in one of them.
        router.send_branch_heartbeats();
        router.expire_branches();
        for (group, replica) in self.replicas.iter_mut().filter(|(_, it)| it.is_ready) {
            let shard = &replica.db.database().shard;
            results.push(replica.in_doubt_resolver.run_once(&router, *group));
            results.push(router.reconcile_members(*group).map(drop));
            results.push(shard.run_background());
        }
        results.push(router.delete_stray_collection_copies());
        results.push(self.node_replacer.run_once(&router, replace_after));
        self.mover.advance(&router);
        if router.led_groups().contains(&0) {
            results.push(router.finish_recoveries());
            results.push(ReplicaAllocator::new(&router).and_then(|it| it.apply_plan()).map(drop));
        }
        results
    }

    fn finish_openings(&mut self) -> Result<()> {
        for (group, replica) in &mut self.replicas {
            if !replica.finish_opening()? {
                continue;
            }
            let database = replica.db.database().clone();
            let raft_group = replica.raft_group.clone();
            if let Some(router) = &self.router {
                router.add_replica(*group, replica.id, database, raft_group);
                continue;
            }
            let node = self.node_id;
            let switch = self.network.clone();
            let transport = Arc::new(NodeTransport {
                node,
                root_database: Arc::downgrade(&database),
                network: switch,
            });
            let router =
                self.router.insert(GroupRouter::new(node, database, raft_group, transport));
            self.network.state().routers.insert(node, Arc::downgrade(router));
        }
        Ok(())
    }

    /// Takes one step towards the replica of `group` that the directory wants on this node.
    fn reconcile_replica(
        &mut self,
        router: &Arc<GroupRouter>,
        group: u32,
        leaders: &LeadersByGroup,
    ) -> Result<()> {
        let assigned_replica = router.assigned_replicas().get(&group).copied();
        let no_leader_error =
            || Error::new(Code::Unavailable, format!("group {group} has no leader"));
        let copy_to = |id, folder: &ReceivingFolder| {
            copy_replica_data(leaders.get(&group).ok_or_else(no_leader_error)?, id, folder)
        };
        if let Some(running) = self.replicas.get(&group) {
            let missing_entries = running.network.state().ledger_copy_requests.remove(&running.id);
            if assigned_replica == Some(running.id) && missing_entries.is_none() {
                return Ok(());
            }
            let running = self.replicas.remove(&group).expect("it runs");
            router.remove_replica(group);
            router.recovery_candidates.set_started_replica(group, None);
            running.shutdown_raft(&self.network);
            running.db.close()?;
            let Some(missing_entries) = missing_entries else { return Ok(()) };
            let folder = router.replica_folder(group)?;
            let folder = ReceivingFolder::for_stopped_node(
                &folder.dir,
                &folder.options,
                Some(&missing_entries),
            )?;
            return folder.map_or(Ok(()), |folder| copy_to(running.id, &folder));
        }
        let Some(id) = assigned_replica else { return router.delete_replica(group).map(drop) };
        let folder = router.replica_folder(group)?;
        if let StartPrerequisite::StateTransfer(receiving, _) =
            folder.prepare(router, id, &|_| {})?
        {
            return copy_to(id, &receiving);
        }
        let db = folder.options.create(false).as_member().open(folder.dir)?;
        let replica = Replica::start(&self.network, db, id, Some(&self.replicas[&0].raft))?;
        let database = replica.db.database().clone();
        let log = replica.log.clone();
        router.recovery_candidates.set_started_replica(
            group,
            Some(StartedReplica { id, database, log, raft: replica.raft_group.clone() }),
        );
        self.replicas.insert(group, replica);
        Ok(())
    }
}
