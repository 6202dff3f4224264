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
use blockdb::internals::raft::membership::rejoin::Rejoin;
use blockdb::internals::raft::membership::{bootstrap, quorum_loss};
use blockdb::internals::raft::{AnnouncedCommit, MemberAddresses, Membership, NodeId};
use blockdb::{Code, Db};
use blockdb_tests::simulation::mix_seeds;

use super::network::{Network, Types};
use super::runtime::Runtime;
use super::{Change, Ending, FOLDER, Machine, Site};
use crate::checks;
use crate::outcome::{Failure, Outcome};

const NODES: NodeId = 3;
/// Within this time after a start, a node leads and the others have its entries.
const AGREED_MS: u64 = 60_000;
const LOOK_MS: u64 = 5;

pub struct Cluster {
    machines: Vec<Machine>,
    running: BTreeMap<usize, Running>,
    leading: usize,
    /// The number of the node on the first machine. The others count on.
    first_id: NodeId,
    archives: Archives,
    network: Network,
    /// The last field, so that it is dropped after the databases.
    runtime: Runtime,
}

struct Running {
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
struct Others(Archives, NodeId);

impl ArchivePeers for Others {
    fn reports(&self) -> blockdb::Result<Vec<(u64, Option<ArchiveNodeReport>)>> {
        let others = self.0.lock().clone().into_iter().filter(|(id, _)| *id != self.1);
        others.map(|(id, it)| Ok((id, it.upgrade().map(|it| it.report()).transpose()?))).collect()
    }
}

impl Cluster {
    pub fn found(first: &Machine) -> Outcome<Cluster> {
        let mut first = first.clone();
        bootstrap::record_initial_level(FOLDER.as_ref(), &first.options(), [7; 16])?;
        let mut nodes = BTreeMap::new();
        for id in 1..=NODES {
            nodes.insert(id, MemberAddresses::new(id.to_string(), "")?);
        }
        let voters = nodes.keys().copied().collect();
        let members = Membership::new(vec![voters], nodes).expect("three voters");
        let mut machines = Vec::new();
        for id in 1..=NODES {
            let mut machine =
                first.other(&first.disk, first.clock.wall_us(), mix_seeds(first.seed, id));
            if id == 1 {
                // The first node keeps the folder, and with it the ownership of the archive.
                machine.disk = first.snapshot().disk;
            }
            bootstrap::bootstrap_node(FOLDER.as_ref(), &machine.options(), id, [7; 16], &members)?;
            machines.push(machine);
        }
        let cluster = Cluster::run(machines, 1)?;
        // In its first second, a server shares the ownership of the archive with the other nodes.
        for running in cluster.running.values() {
            let shard = &running.db.database().shard;
            match shard.archiver.run_round(shard, &|| Ok(())) {
                // The later nodes have not seen the place yet.
                Err(error) if error.code() == Code::PreconditionFailed => {}
                round => drop(round?),
            }
        }
        Ok(cluster)
    }

    pub fn recover(mut machine: Machine, erasures: Option<&str>) -> Outcome<Cluster> {
        let id = quorum_loss::log_end(FOLDER.as_ref(), &machine.options())?.node;
        quorum_loss::force_new_cluster(FOLDER.as_ref(), &machine.options(), erasures)?;
        Cluster::run(vec![machine], id)
    }

    fn run(machines: Vec<Machine>, first_id: NodeId) -> Outcome<Cluster> {
        let network = Network::new(machines[0].seed);
        let runtime = Runtime::new(machines[0].seed);
        let running = BTreeMap::new();
        let archives = Archives::default();
        let mut cluster =
            Cluster { machines, running, leading: 0, first_id, archives, network, runtime };
        (0..cluster.machines.len()).try_for_each(|at| cluster.start(at))?;
        cluster.agree()?;
        Ok(cluster)
    }

    fn id_of(&self, at: usize) -> NodeId {
        self.first_id + at as NodeId
    }

    fn start(&mut self, at: usize) -> Outcome {
        let id = self.id_of(at);
        let waiting = self.runtime.handle();
        let db = self.machines[at].options().as_member().open(FOLDER)?;
        let archive = &db.database().shard.env.archive;
        self.archives.lock().insert(id, Arc::downgrade(archive));
        archive.set_peers(Arc::new(Others(self.archives.clone(), id)));
        let log = bootstrap::open_log(db.database())?;
        let start = RaftStartParams {
            node_id: id,
            config: consensus::config(&RaftTiming::default())?,
            network: self.network.of(id),
            announced_commit: AnnouncedCommit::default(),
            leases: None,
            log: log.clone(),
            log_bytes_max: 64 << 20,
            lag_bytes_max: 64 << 20,
            runtime: waiting.clone(),
            proposal_timeout: Duration::from_secs(10),
        };
        let node = waiting.wait(consensus::start::<Types, _, _>(db.database(), start))?;
        let returning = waiting.wait(Rejoin::begin(node.clone(), log.clone()))?;
        let mut weather = self.network.weather();
        weather.nodes.insert(id, node.clone());
        weather.started.insert(id, (log, returning.gate().clone()));
        drop(weather);
        let asking = self.network.clone();
        let reporting = self.network.clone();
        waiting.spawn_task(async move {
            let ask = |other| {
                let network = asking.clone();
                async move { network.recall(id, other).await }
            };
            let report = |lost| {
                reporting.weather().to_copy.insert(id, lost);
            };
            returning.run(ask, report).await;
        });
        self.running.insert(at, Running { db, node, is_ready: false });
        Ok(())
    }

    fn stop(&mut self, at: usize, ending: Ending) -> Outcome {
        self.network.weather().nodes.remove(&self.id_of(at));
        self.network.weather().started.remove(&self.id_of(at));
        let running = self.running.remove(&at).expect("all nodes run");
        let machine = &mut self.machines[at];
        let is_cut = machine.cut(ending);
        let stopped = self.runtime.handle().wait(running.node.shutdown());
        // A process that was cut from its disk cannot end in order.
        if !is_cut {
            stopped.map_err(|error| Failure(format!("node {at} does not stop: {error}")))?;
            running.db.close()?;
            machine.cut(Ending::Kill);
        }
        Ok(())
    }

    /// Lets Raft run until a node leads, and all have applied the same entries.
    fn agree(&mut self) -> Outcome {
        for round in 0..AGREED_MS / LOOK_MS {
            self.complete_openings()?;
            let shards = self.running.values().map(|running| &running.db.database().shard);
            let applied: BTreeSet<u64> = shards.clone().map(|it| it.snapshot().applied).collect();
            let leaders: Vec<usize> =
                (0..).zip(shards).filter(|(_, it)| it.is_leader()).map(|(at, _)| at).collect();
            let are_ready = self.running.values().all(|running| running.is_ready);
            if let ([leader], 1, true) = (&leaders[..], applied.len(), are_ready) {
                self.leading = *leader;
                self.compare_clocks();
                self.running.values().for_each(|running| running.db.database().mark_up_to_date());
                return Ok(());
            }
            // Elections take much longer than the delivery of entries.
            self.runtime.pass(if round < 10 { LOOK_MS } else { 10 * LOOK_MS });
        }
        Err(Failure(format!("the nodes do not agree: {:?}", self.network.weather().to_copy)))
    }

    /// Completes the opening of each node that has applied the entries of its last run, as a server does.
    fn complete_openings(&mut self) -> Outcome {
        for running in self.running.values_mut().filter(|running| !running.is_ready) {
            let database = running.db.database();
            let (_, member) = database.shard.restart_member().expect("it is a node");
            if database.shard.snapshot().applied >= member.min_readable_index {
                database.finish_opening()?;
                running.is_ready = true;
                // A server verifies its first sample at this moment.
                checks::no_alarm(&running.db)?;
            }
        }
        Ok(())
    }

    /// Gives each node the clocks of all, as a server does every few seconds.
    fn compare_clocks(&self) {
        let times: Vec<i64> = self.machines.iter().map(|machine| machine.clock.wall_us()).collect();
        for running in self.running.values() {
            running.db.database().shard.clock().record_voter_clocks(&times, times.len());
        }
    }
}

impl Site for Cluster {
    fn db(&self) -> Db {
        self.engine()
    }

    fn engine(&self) -> Db {
        self.running[&self.leading].db.clone()
    }

    fn engines(&self) -> Vec<Db> {
        self.running.values().map(|running| running.db.clone()).collect()
    }

    fn machines(&self) -> Vec<Machine> {
        self.machines.clone()
    }

    fn leading(&self) -> usize {
        self.leading
    }

    fn restart(&mut self, at: usize, ending: Ending, change: Change<'_>) -> Outcome {
        self.stop(at, ending)?;
        change(&mut self.machines[at])?;
        self.start(at)?;
        self.agree()
    }

    fn work(&mut self) -> Outcome {
        self.agree()?;
        self.engine().database().shard.run_expiry()?;
        self.run_jobs()
    }

    fn run_jobs(&mut self) -> Outcome {
        self.runtime.pass(100);
        for running in self.running.values() {
            match running.db.run_background() {
                // Only the leader can end blocks and sign them.
                Err(error) if error.code() == Code::NotLeader => {}
                worked => worked?,
            }
        }
        self.agree()
    }

    fn check_alarms(&mut self) -> Outcome {
        self.agree()?;
        let mut followers = self.running.iter().filter(|(at, _)| **at != self.leading);
        followers.try_for_each(|(_, running)| checks::no_alarm(&running.db))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for at in self.running.keys().copied().collect::<Vec<_>>() {
            self.stop(at, Ending::Kill).expect("a kill cannot fail");
        }
    }
}
