//! Three nodes with simulated disks, clocks and time. Random numbers choose the next event: a write, a fault, background
//! work or time that passes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

use blockdb::internals::disk::simulated::{CrashMode, SimDisk};
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::{SeededRng, SimClock};
use blockdb::internals::raft::consensus::{
    self, RaftNode, RaftRuntime, RaftSettings, RaftStartParams, RaftTiming,
};
use blockdb::internals::raft::leader::leases::ReadLeases;
use blockdb::internals::raft::leader::read_index::ReadIndex;
use blockdb::internals::raft::membership::bootstrap;
use blockdb::internals::raft::membership::rejoin::RejoinTask;
use blockdb::internals::raft::{
    AnnouncedCommitIndex, ApplyBudget, MemberAddresses, Membership, NodeId,
};
use blockdb::internals::shard::Shard;
use blockdb::unstable::local_clients::ProcessKind;
use blockdb::{Code, CollectionOptions, Db, Error, IndexOptions, Options, Result, Tuning};
use blockdb_tests::simulation::insert_outcomes::InsertOutcomes;
use blockdb_tests::simulation::{mix_seeds, tiny_tuning};
use openraft::async_runtime::WatchReceiver;

use self::clients::InDoubtRequest;
use super::network::{SimNetwork, SimNetworkFactory, Types};
use super::runtime::ClusterRuntime;

// Completeness proofs after a copy of the ledgers.
#[path = "answers.rs"]
mod answers;
// Followers that store entries faster than they apply them.
#[path = "backlog.rs"]
mod backlog;
#[path = "checks.rs"]
mod checks;
#[path = "clients.rs"]
mod clients;
// Nodes that lack deleted log entries, and copy the ledgers of another node.
#[path = "copying.rs"]
mod copying;
#[path = "erasing.rs"]
mod erasing;
#[path = "faults.rs"]
pub mod faults;
#[path = "full_disks.rs"]
mod full_disks;
#[path = "leases.rs"]
mod leases;
// Nodes whose folder is replaced by an older copy.
#[path = "older.rs"]
mod older;
// Measures how long writes pause while one node has a fault.
#[path = "pauses.rs"]
mod pauses;
#[path = "reads.rs"]
mod reads;

const NODES: [NodeId; 3] = [1, 2, 3];
/// Number of the group of these nodes.
const GROUP: u32 = 3;
const START_US: i64 = 1_767_225_600_000_000;
const FOLDER: &str = "/db";
/// After the last fault, writes must succeed and replicas must become equal within this time.
const RECOVERY_TIMEOUT_MS: u64 = 30_000;

/// The number of occurrences of each event.
pub type EventCounts = BTreeMap<&'static str, u64>;

/// A node's machine, and the node if it is running.
struct Machine {
    disk: SimDisk,
    clock: SimClock,
    start_count: u64,
    apply_budget: ApplyBudget,
    running: Option<RunningNode>,
}

struct RunningNode {
    db: Db,
    raft: RaftNode<Types>,
    read_index: Arc<ReadIndex<Types, SimNetworkFactory>>,
    /// Whether the node has applied the log as far as it had before its restart.
    is_ready: bool,
}

pub struct SimCluster {
    network: SimNetwork,
    machines: BTreeMap<NodeId, Machine>,
    rng: SeededRng,
    insert_outcomes: InsertOutcomes,
    in_doubt_requests: Vec<InDoubtRequest>,
    /// Keys that one transaction wrote to both collections. They must exist in both or in neither.
    transaction_keys: Vec<String>,
    /// Nodes that lost power during a write, with the content of their disks after that.
    pending_crashes: Arc<Mutex<Vec<(NodeId, SimDisk)>>>,
    /// The last value that a record got in the field with the unique index.
    last_inserted_value: i64,
    now_us: u64,
    /// The newest log entry that any node has applied so far.
    max_visible_index: u64,
    last_seen_leader: Option<NodeId>,
    raft_settings: RaftSettings,
    /// How long a write waits for the others. Random if it is `None`.
    proposal_timeout: Option<Duration>,
    /// Size of the log that nodes keep always, and while they lead and another node lacks entries. In some walks it is
    /// minimal, so that nodes must copy ledgers.
    retained_log_bytes: [u64; 2],
    /// If set, the nodes start as servers with these sizes. So they have a disk reserve.
    server_tuning: Option<Tuning>,
    /// The nodes that use leases when they start.
    pub nodes_with_leases: BTreeSet<NodeId>,
    pub event_counts: EventCounts,
    /// The shards of all nodes that were started, including those that have stopped.
    pub started_shards: Vec<Weak<Shard>>,
    /// The last field, so that it is dropped after the databases.
    runtime: ClusterRuntime,
}

/// The disks of three nodes whose cluster was just bootstrapped.
fn bootstrapped_disks() -> &'static BTreeMap<NodeId, SimDisk> {
    static DISKS: OnceLock<BTreeMap<NodeId, SimDisk>> = OnceLock::new();
    DISKS.get_or_init(|| bootstrap_disks().expect("nothing fails here"))
}

fn bootstrap_disks() -> Result<BTreeMap<NodeId, SimDisk>> {
    let options = |disk: &SimDisk, seed| options(disk, &SimClock::new(START_US), seed);
    let disk = SimDisk::new();
    let db = options(&disk, 0).open(FOLDER)?;
    let things = db.create_collection("things", CollectionOptions::new().block_records(7))?;
    let unique = IndexOptions { unique: true, ..IndexOptions::default() };
    things.create_index("by_v", &["v"], unique)?;
    db.create_collection("partners", CollectionOptions::new().block_records(3))?;
    let letters = db.create_collection("letters", CollectionOptions::new().block_records(5))?;
    letters.create_index("by_text", &["text"], IndexOptions::default())?;
    db.close()?;
    bootstrap::record_initial_feature_level(FOLDER.as_ref(), &options(&disk, 9), [7; 16])?;
    let nodes = NODES.map(|node| Ok((node, MemberAddresses::new(format!("{node}"), "")?)));
    let nodes = nodes.into_iter().collect::<Result<BTreeMap<_, _>>>()?;
    let members = Membership::new(vec![BTreeSet::from(NODES)], nodes).expect("three voters");
    let bootstrap_disk = |node| {
        let disk = disk.process_crash_image();
        bootstrap::bootstrap_node(FOLDER.as_ref(), &options(&disk, node), node, [7; 16], &members)?;
        Ok((node, disk))
    };
    NODES.into_iter().map(bootstrap_disk).collect()
}

/// The options of a node with this disk and clock.
fn options(disk: &SimDisk, clock: &SimClock, seed: u64) -> Options {
    let host = Host::simulated(Arc::new(disk.clone()), clock.clone(), seed);
    Options::new().tuning(small_segment_tuning()).host(host).group_number(GROUP)
}

/// Log segments of one page, so that segments are dropped often.
fn small_segment_tuning() -> Tuning {
    Tuning { log_segment_bytes: 4 << 10, ..tiny_tuning() }
}

fn error_text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// Returns true for errors of a group that cannot agree at present.
fn is_transient_group_error(error: &Error) -> bool {
    matches!(error.code(), Code::NotLeader | Code::Timeout | Code::Unavailable | Code::Conflict)
}

impl SimCluster {
    pub fn new(seed: u64) -> Result<SimCluster> {
        SimCluster::with_config(seed, None, &[])
    }

    fn with_config(
        seed: u64,
        proposal_timeout: Option<Duration>,
        nodes_with_leases: &[NodeId],
    ) -> Result<SimCluster> {
        let mut machines = BTreeMap::new();
        for (node, disk) in bootstrapped_disks() {
            let disk = disk.process_crash_image();
            let clock = SimClock::new(START_US);
            machines.insert(
                *node,
                Machine {
                    disk,
                    clock,
                    start_count: 0,
                    apply_budget: ApplyBudget::default(),
                    running: None,
                },
            );
        }
        let mut cluster = SimCluster {
            network: SimNetwork::new(mix_seeds(seed, 101)),
            machines,
            rng: SeededRng::new(seed),
            insert_outcomes: InsertOutcomes::default(),
            in_doubt_requests: Vec::new(),
            transaction_keys: Vec::new(),
            pending_crashes: Arc::default(),
            last_inserted_value: 0,
            now_us: 0,
            max_visible_index: 0,
            last_seen_leader: None,
            raft_settings: consensus::settings_from_timing(&RaftTiming::default())?,
            proposal_timeout,
            retained_log_bytes: match seed % 4 {
                0 => [64 << 20; 2],
                2 => [1, 64 << 20],
                _ => [1; 2],
            },
            server_tuning: None,
            nodes_with_leases: nodes_with_leases.iter().copied().collect(),
            event_counts: EventCounts::new(),
            started_shards: Vec::new(),
            runtime: ClusterRuntime::new(mix_seeds(seed, 100)),
        };
        for node in NODES {
            cluster.start_node(node)?;
        }
        Ok(cluster)
    }

    /// Describes the time, the events so far, and the Raft state of each node, which includes the times of its last messages.
    pub fn state_summary(&self) -> String {
        let running = self.machines.values().filter_map(|machine| machine.running.as_ref());
        let nodes: Vec<_> = running.map(|it| it.raft.metrics().borrow_watched().clone()).collect();
        format!("{} µs, {:?}, {nodes:?}", self.now_us, self.event_counts)
    }

    fn count_event(&mut self, event: &'static str) {
        *self.event_counts.entry(event).or_default() += 1;
    }

    fn start_node(&mut self, node: NodeId) -> Result<()> {
        let machine = self.machines.get_mut(&node).expect("a seat for each node");
        machine.start_count += 1;
        let seed = mix_seeds(mix_seeds(self.rng.next_u64(), node), machine.start_count);
        let mut options = options(&machine.disk, &machine.clock, seed);
        if let Some(tuning) = self.server_tuning.clone() {
            options =
                options.tuning(tuning).process_kind(ProcessKind::Server { has_tokens: false });
        }
        let db = options.as_member().open(FOLDER)?;
        let database = db.database();
        let [retained_log_bytes, lag_bytes_max] = self.retained_log_bytes;
        let log = bootstrap::open_log(database)?;
        let announced = AnnouncedCommitIndex::default();
        let leases =
            self.nodes_with_leases.contains(&node).then(|| {
                Arc::new(self.runtime.handle().block_on_future(async {
                    ReadLeases::new(log.clone(), &RaftTiming::default())
                }))
            });
        let start = RaftStartParams {
            node_id: node,
            settings: self.raft_settings.clone(),
            network: self.network.factory_for(node),
            announced_commit: announced.clone(),
            leases: leases.clone(),
            apply_budget: machine.apply_budget.clone(),
            log: log.clone(),
            retained_log_bytes,
            lag_bytes_max,
            runtime: self.runtime.handle(),
            proposal_timeout: self
                .proposal_timeout
                .unwrap_or_else(|| Duration::from_millis(100 + self.rng.next_below(3000))),
        };
        self.started_shards.push(Arc::downgrade(&database.shard));
        let raft = self
            .runtime
            .handle()
            .block_on_future(consensus::start_node::<Types, _, _>(database, start))?;
        let network_factory = self.network.factory_for(node);
        let read_index_log = log.clone();
        let read_index = ReadIndex::new(
            raft.clone(),
            read_index_log,
            database,
            announced,
            leases,
            network_factory,
        );
        let rejoin_future = RejoinTask::begin(raft.clone(), log.clone());
        let rejoin = self.runtime.handle().block_on_future(rejoin_future)?;
        let mut network_state = self.network.state();
        network_state.running_nodes.insert(node, raft.clone());
        network_state.logs_and_rejoin_gates.insert(node, (log, rejoin.gate().clone()));
        drop(network_state);
        let query_network = self.network.clone();
        let report_network = self.network.clone();
        self.runtime.handle().spawn_task(async move {
            let query_peer = |other| {
                let network = query_network.clone();
                async move { network.query_peer_log(node, other).await }
            };
            let report = |missing_entries| {
                report_network.state().ledger_copy_requests.insert(node, missing_entries);
            };
            rejoin.run(query_peer, report).await;
        });
        let read_index = Arc::new(read_index);
        self.network.state().read_indexes.insert(node, Arc::downgrade(&read_index));
        if self.nodes_with_leases.contains(&node) {
            let network = self.network.clone();
            let read_index = read_index.clone();
            self.runtime.handle().spawn_task(async move {
                read_index.renew_lease_loop(|duration| network.request_lease(node, duration)).await;
            });
        }
        machine.running = Some(RunningNode { db, raft, read_index, is_ready: false });
        Ok(())
    }

    /// Cuts a node's power. `disk_image` is the content of its disk if that was fixed at an earlier moment.
    fn crash(&mut self, node: NodeId, disk_image: Option<SimDisk>) {
        let mode = CrashMode::WITH_RELIABLE_SYNC[self.rng.next_below(4) as usize];
        let seed = self.rng.next_u64();
        self.network.state().running_nodes.remove(&node);
        // The process that was to copy the ledgers has ended.
        self.network.state().ledger_copy_requests.remove(&node);
        let machine = self.machines.get_mut(&node).expect("a seat for each node");
        let Some(running) = machine.running.take() else { return };
        let disk_image = disk_image.unwrap_or_else(|| machine.disk.crash_image(mode, seed));
        let old_disk = std::mem::replace(&mut machine.disk, disk_image);
        // The old process can neither use the network nor change the new disk.
        old_disk.crash_at_op(old_disk.op_count());
        // The node may have failed already because of its disk.
        let _ = self.runtime.handle().block_on_future(running.raft.shutdown());
        drop(running.db);
        self.count_event("power lost");
    }

    /// Advances the time, and then handles the events that are due.
    fn advance_ms(&mut self, ms: u64) -> Result<(), String> {
        self.runtime.advance_ms(ms);
        self.handle_due_events()
    }

    /// Advances the clocks, stops nodes that have lost power, and completes openings.
    fn handle_due_events(&mut self) -> Result<(), String> {
        let now_us = self.runtime.now_us();
        let passed_us = now_us - self.now_us;
        self.now_us = now_us;
        let pending_crashes = std::mem::take(
            &mut *self.pending_crashes.lock().unwrap_or_else(PoisonError::into_inner),
        );
        for (node, disk_image) in pending_crashes {
            self.crash(node, Some(disk_image));
            self.count_event("power lost in the middle of a write");
        }
        let mut opened = Vec::new();
        for machine in self.machines.values_mut() {
            machine.clock.advance_us(passed_us);
            let Some(running) = machine.running.as_mut().filter(|running| !running.is_ready) else {
                continue;
            };
            let database = running.db.database();
            let shard = &database.shard;
            let (_, member) = shard.restart_point_member_state().ok_or("no member")?;
            if shard.snapshot().applied_index >= member.min_readable_index {
                database.finish_opening().map_err(error_text)?;
                running.is_ready = true;
                opened.push(running.db.clone());
            }
        }
        opened.iter().try_for_each(|db| self.check_transaction_atomicity(db))?;
        self.handle_copy_request()?;
        self.update_max_visible_index();
        self.check_leases()?;
        let leader = NODES.into_iter().find(|node| self.is_leader(*node));
        if leader.is_some() && leader != self.last_seen_leader {
            self.last_seen_leader = leader;
            self.count_event("another leader");
        }
        Ok(())
    }

    fn ready_db(&self, node: NodeId) -> Option<&Db> {
        let running = self.machines[&node].running.as_ref();
        running.filter(|running| running.is_ready).map(|running| &running.db)
    }

    fn is_leader(&self, node: NodeId) -> bool {
        self.ready_db(node).is_some_and(|db| db.database().shard.is_leader())
    }

    fn random_node(&mut self) -> NodeId {
        NODES[self.rng.next_below(NODES.len() as u64) as usize]
    }

    /// Performs one random event.
    pub fn run_random_event(&mut self) -> Result<(), String> {
        if self.rng.chance(1, 300) {
            return self.restore_older_copy().map(drop);
        }
        match self.rng.next_below(40) {
            0..2 => self.inject_random_fault()?,
            2..6 => {
                let ms = self.rng.next_below(1500);
                self.advance_ms(ms)?;
            }
            6..12 => {
                let node = self.random_node();
                self.run_background_work(node)?;
            }
            12..15 => self.retry_in_doubt_request()?,
            15..20 => self.write_transaction()?,
            20..23 => self.check_linearizable_read()?,
            _ => self.insert_random_record()?,
        }
        self.handle_due_events()
    }

    /// Runs the background work of a node.
    fn run_background_work(&mut self, node: NodeId) -> Result<(), String> {
        let makes_restart_point = self.rng.chance(1, 2);
        let Some(db) = self.ready_db(node) else { return Ok(()) };
        let shard = &db.database().shard;
        let result = shard.run_background().and_then(|()| match makes_restart_point {
            true => shard.make_restart_point(),
            false => Ok(()),
        });
        match result {
            Err(error) if !is_transient_group_error(&error) => Err(format!("node {node}: {error}")),
            _ => Ok(()),
        }
    }
}
