//! Three nodes with real Raft on a simulated network. All of them run at the end of each step. The suite `cluster` covers
//! faults of the network. A recovery leaves one node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use blockdb::internals::archive::{Archive, ArchiveNodeReport, ArchivePeers};
use blockdb::internals::host::Clock;
use blockdb::internals::raft::consensus::{
    self, RaftNode, RaftRuntime, RaftStartParams, RaftTiming,
};
use blockdb::internals::raft::membership::rejoin::RejoinTask;
use blockdb::internals::raft::membership::{bootstrap, quorum_loss};
use blockdb::internals::raft::{
    AnnouncedCommitIndex, ApplyBudget, MemberAddresses, Membership, NodeId,
};
use blockdb::{Code, Db};
use blockdb_tests::simulation::mix_seeds;

use super::network::{SimNetwork, Types};
use super::runtime::ClusterRuntime;
use super::{DB_FOLDER, Machine, MachineChange, RunningDatabase, StopMode};
use crate::check_result::{CheckResult, Failure};
use crate::checks;

const NODE_COUNT: NodeId = 3;
/// Within this time after a start, a node leads and the others have its entries.
const CONVERGENCE_TIMEOUT_MS: u64 = 60_000;
const POLL_INTERVAL_MS: u64 = 5;

pub struct Cluster {
    machines: Vec<Machine>,
    running_nodes: BTreeMap<usize, RunningNode>,
    leader_index: usize,
    /// The number of the node on the first machine. The others count on.
    first_node_id: NodeId,
    archives: Archives,
    network: SimNetwork,
    /// The last field, so that it is dropped after the databases.
    runtime: ClusterRuntime,
}

struct RunningNode {
    db: Db,
    node: RaftNode<Types>,
    /// Whether the node has completed its opening.
    is_ready: bool,
}

/// The archives of all nodes.
#[derive(Clone, Debug, Default)]
struct Archives(Arc<Mutex<BTreeMap<NodeId, Weak<Archive>>>>);

impl Archives {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Weak<Archive>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The nodes other than the one with this number.
#[derive(Debug)]
struct PeerArchives(Archives, NodeId);

impl ArchivePeers for PeerArchives {
    fn reports(&self) -> blockdb::Result<Vec<(u64, Option<ArchiveNodeReport>)>> {
        let others = self.0.lock().clone().into_iter().filter(|(id, _)| *id != self.1);
        others
            .map(|(id, it)| Ok((id, it.upgrade().map(|it| it.node_report()).transpose()?)))
            .collect()
    }
}

impl Cluster {
    pub fn bootstrap(first_machine: &Machine) -> CheckResult<Cluster> {
        let mut first_machine = first_machine.clone();
        bootstrap::record_initial_feature_level(
            DB_FOLDER.as_ref(),
            &first_machine.options(),
            [7; 16],
        )?;
        let mut nodes = BTreeMap::new();
        for id in 1..=NODE_COUNT {
            nodes.insert(id, MemberAddresses::new(id.to_string(), "")?);
        }
        let voters = nodes.keys().copied().collect();
        let members = Membership::new(vec![voters], nodes).expect("three voters");
        let mut machines = Vec::new();
        for id in 1..=NODE_COUNT {
            let mut machine = first_machine.copy_with_disk(
                &first_machine.disk,
                first_machine.clock.wall_us(),
                mix_seeds(first_machine.seed, id),
            );
            if id == 1 {
                // The first node keeps the folder, and with it the ownership of the archive.
                machine.disk = first_machine.with_disk_snapshot().disk;
            }
            bootstrap::bootstrap_node(
                DB_FOLDER.as_ref(),
                &machine.options(),
                id,
                [7; 16],
                &members,
            )?;
            machines.push(machine);
        }
        let cluster = Cluster::start_all(machines, 1)?;
        // In its first second, a server shares the ownership of the archive with the other nodes.
        for running in cluster.running_nodes.values() {
            let shard = &running.db.database().shard;
            match shard.archiver.run_round(shard, &|| Ok(())) {
                // The later nodes have not seen the object store yet.
                Err(error) if error.code() == Code::PreconditionFailed => {}
                round => drop(round?),
            }
        }
        Ok(cluster)
    }

    pub fn recover(mut machine: Machine, erasures: Option<&str>) -> CheckResult<Cluster> {
        let id = quorum_loss::log_end(DB_FOLDER.as_ref(), &machine.options())?.node;
        quorum_loss::force_new_cluster(DB_FOLDER.as_ref(), &machine.options(), erasures)?;
        Cluster::start_all(vec![machine], id)
    }

    fn start_all(machines: Vec<Machine>, first_id: NodeId) -> CheckResult<Cluster> {
        let network = SimNetwork::new(machines[0].seed);
        let runtime = ClusterRuntime::new(machines[0].seed);
        let running_nodes = BTreeMap::new();
        let archives = Archives::default();
        let mut cluster = Cluster {
            machines,
            running_nodes,
            leader_index: 0,
            first_node_id: first_id,
            archives,
            network,
            runtime,
        };
        (0..cluster.machines.len()).try_for_each(|machine_index| cluster.start(machine_index))?;
        cluster.await_convergence()?;
        Ok(cluster)
    }

    fn id_of(&self, machine_index: usize) -> NodeId {
        self.first_node_id + machine_index as NodeId
    }

    fn start(&mut self, machine_index: usize) -> CheckResult {
        let id = self.id_of(machine_index);
        let runtime_handle = self.runtime.handle();
        let db = self.machines[machine_index].options().as_member().open(DB_FOLDER)?;
        let archive = &db.database().shard.env.archive;
        self.archives.lock().insert(id, Arc::downgrade(archive));
        archive.set_peers(Arc::new(PeerArchives(self.archives.clone(), id)));
        let log = bootstrap::open_log(db.database())?;
        let start_params = RaftStartParams {
            node_id: id,
            settings: consensus::settings_from_timing(&RaftTiming::default())?,
            network: self.network.factory_for(id),
            announced_commit: AnnouncedCommitIndex::default(),
            leases: None,
            apply_budget: ApplyBudget::default(),
            log: log.clone(),
            retained_log_bytes: 64 << 20,
            lag_bytes_max: 64 << 20,
            runtime: runtime_handle.clone(),
            proposal_timeout: Duration::from_secs(10),
        };
        let node = runtime_handle
            .block_on_future(consensus::start_node::<Types, _, _>(db.database(), start_params))?;
        let rejoin =
            runtime_handle.block_on_future(RejoinTask::begin(node.clone(), log.clone()))?;
        let mut network_state = self.network.state();
        network_state.running_nodes.insert(id, node.clone());
        // The gate tells the handlers of Raft messages whether the node has completed its rejoin.
        network_state.logs_and_rejoin_gates.insert(id, (log, rejoin.gate().clone()));
        drop(network_state);
        let query_network = self.network.clone();
        let report_network = self.network.clone();
        runtime_handle.spawn_task(async move {
            let query_peer_log = |other| {
                let network = query_network.clone();
                async move { network.query_peer_log(id, other).await }
            };
            let report_missing_entries = |missing_entries| {
                report_network.state().ledger_copy_requests.insert(id, missing_entries);
            };
            rejoin.run(query_peer_log, report_missing_entries).await;
        });
        self.running_nodes.insert(machine_index, RunningNode { db, node, is_ready: false });
        Ok(())
    }

    fn stop(&mut self, machine_index: usize, stop_mode: StopMode) -> CheckResult {
        self.network.state().running_nodes.remove(&self.id_of(machine_index));
        self.network.state().logs_and_rejoin_gates.remove(&self.id_of(machine_index));
        let running = self.running_nodes.remove(&machine_index).expect("all nodes run");
        let machine = &mut self.machines[machine_index];
        let was_killed = machine.crash_unless_closing(stop_mode);
        let shutdown_result = self.runtime.handle().block_on_future(running.node.shutdown());
        // A process that was cut from its disk cannot end in order.
        if !was_killed {
            shutdown_result
                .map_err(|error| Failure(format!("node {machine_index} does not stop: {error}")))?;
            running.db.close()?;
            machine.crash_unless_closing(StopMode::Kill);
        }
        Ok(())
    }

    /// Lets Raft run until a node leads, and all have applied the same entries.
    fn await_convergence(&mut self) -> CheckResult {
        for round in 0..CONVERGENCE_TIMEOUT_MS / POLL_INTERVAL_MS {
            self.complete_openings()?;
            let shards = self.running_nodes.values().map(|running| &running.db.database().shard);
            let applied_indexes: BTreeSet<u64> =
                shards.clone().map(|it| it.snapshot().applied_index).collect();
            let leaders: Vec<usize> = (0..)
                .zip(shards)
                .filter(|(_, it)| it.is_leader())
                .map(|(machine_index, _)| machine_index)
                .collect();
            let are_ready = self.running_nodes.values().all(|running| running.is_ready);
            if let ([leader], 1, true) = (&leaders[..], applied_indexes.len(), are_ready) {
                self.leader_index = *leader;
                self.exchange_clocks();
                self.running_nodes
                    .values()
                    .for_each(|running| running.db.database().mark_up_to_date());
                return Ok(());
            }
            // Elections take much longer than the delivery of entries.
            self.runtime.advance_ms(if round < 10 {
                POLL_INTERVAL_MS
            } else {
                10 * POLL_INTERVAL_MS
            });
        }
        Err(Failure(format!(
            "the nodes do not agree: {:?}",
            self.network.state().ledger_copy_requests
        )))
    }

    /// Completes the opening of each node that has applied the entries of its last run, as a server does.
    fn complete_openings(&mut self) -> CheckResult {
        for running in self.running_nodes.values_mut().filter(|running| !running.is_ready) {
            let database = running.db.database();
            let (_, member) = database.shard.restart_point_member_state().expect("it is a node");
            if database.shard.snapshot().applied_index >= member.min_readable_index {
                database.finish_opening()?;
                running.is_ready = true;
                // A server verifies its first sample at this moment.
                checks::check_verify_clean(&running.db)?;
            }
        }
        Ok(())
    }

    /// Gives each node the clocks of all, as a server does every few seconds.
    fn exchange_clocks(&self) {
        let times: Vec<i64> = self.machines.iter().map(|machine| machine.clock.wall_us()).collect();
        for running in self.running_nodes.values() {
            running.db.database().shard.clock_guard().record_voter_clocks(&times, times.len());
        }
    }
}

impl RunningDatabase for Cluster {
    fn db(&self) -> Db {
        self.leader_db()
    }

    fn leader_db(&self) -> Db {
        self.running_nodes[&self.leader_index].db.clone()
    }

    fn node_dbs(&self) -> Vec<Db> {
        self.running_nodes.values().map(|running| running.db.clone()).collect()
    }

    fn machines(&self) -> Vec<Machine> {
        self.machines.clone()
    }

    fn leader_index(&self) -> usize {
        self.leader_index
    }

    fn restart(
        &mut self,
        machine_index: usize,
        stop_mode: StopMode,
        change: MachineChange<'_>,
    ) -> CheckResult {
        self.stop(machine_index, stop_mode)?;
        change(&mut self.machines[machine_index])?;
        self.start(machine_index)?;
        self.await_convergence()
    }

    fn run_expiry_and_jobs(&mut self) -> CheckResult {
        self.await_convergence()?;
        self.leader_db().database().shard.run_expiry()?;
        self.run_jobs()
    }

    fn run_jobs(&mut self) -> CheckResult {
        self.runtime.advance_ms(100);
        for running in self.running_nodes.values() {
            match running.db.run_background() {
                // Only the leader can end blocks and sign them.
                Err(error) if error.code() == Code::NotLeader => {}
                result => result?,
            }
        }
        self.await_convergence()
    }

    fn check_alarms(&mut self) -> CheckResult {
        self.await_convergence()?;
        let mut followers = self
            .running_nodes
            .iter()
            .filter(|(machine_index, _)| **machine_index != self.leader_index);
        followers.try_for_each(|(_, running)| checks::check_verify_clean(&running.db))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for machine_index in self.running_nodes.keys().copied().collect::<Vec<_>>() {
            self.stop(machine_index, StopMode::Kill).expect("a kill cannot fail");
        }
    }
}
