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
use blockdb::internals::raft::membership::rejoin::Rejoin;
use blockdb::internals::raft::{AnnouncedCommit, MemberAddresses, Membership, NodeId};
use blockdb::internals::shard::Shard;
use blockdb::{Code, CollectionOptions, Db, Error, IndexOptions, Options, Result, Tuning};
use blockdb_tests::simulation::insert_outcomes::InsertOutcomes;
use blockdb_tests::simulation::{mix_seeds, tiny_tuning};
use openraft::async_runtime::WatchReceiver;

use self::clients::Doubt;
use super::network::{Network, Types, Wires};
use super::runtime::Runtime;

#[path = "answers.rs"]
mod answers;
#[path = "checks.rs"]
mod checks;
#[path = "clients.rs"]
mod clients;
#[path = "copying.rs"]
mod copying;
#[path = "erasing.rs"]
mod erasing;
#[path = "faults.rs"]
pub mod faults;
#[path = "leases.rs"]
mod leases;
#[path = "older.rs"]
mod older;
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
const HEALED_MS: u64 = 30_000;

/// The number of occurrences of each event.
pub type Seen = BTreeMap<&'static str, u64>;

/// A node's machine, and the node if it is running.
struct Seat {
    disk: SimDisk,
    clock: SimClock,
    starts: u64,
    running: Option<Running>,
}

struct Running {
    db: Db,
    node: RaftNode<Types>,
    rounds: Arc<ReadIndex<Types, Wires>>,
    /// Whether the node has applied the log as far as it had before its restart.
    is_ready: bool,
}

pub struct World {
    network: Network,
    seats: BTreeMap<NodeId, Seat>,
    dice: SeededRng,
    claims: InsertOutcomes,
    doubts: Vec<Doubt>,
    /// Keys that one transaction wrote to both collections. They must exist in both or in neither.
    pairs: Vec<String>,
    /// Nodes that lost power during a write, with the content of their disks after that.
    fallen: Arc<Mutex<Vec<(NodeId, SimDisk)>>>,
    next_number: i64,
    now_us: u64,
    /// The newest log entry that any node has applied so far.
    shown: u64,
    leader: Option<NodeId>,
    config: RaftSettings,
    /// How long a write waits for the others. Random if it is `None`.
    patience: Option<Duration>,
    /// Size of the log that nodes keep always, and while they lead and another node lacks entries. In some walks it is
    /// minimal, so that nodes must copy ledgers.
    kept_bytes: [u64; 2],
    /// The nodes that use leases when they start.
    pub with_leases: BTreeSet<NodeId>,
    pub seen: Seen,
    /// The shards of all nodes that were started, including those that have stopped.
    pub shards: Vec<Weak<Shard>>,
    /// The last field, so that it is dropped after the databases.
    runtime: Runtime,
}

/// The disks of three nodes whose cluster was just founded.
fn founded() -> &'static BTreeMap<NodeId, SimDisk> {
    static FOUNDED: OnceLock<BTreeMap<NodeId, SimDisk>> = OnceLock::new();
    FOUNDED.get_or_init(|| found().expect("nothing fails here"))
}

fn found() -> Result<BTreeMap<NodeId, SimDisk>> {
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
    bootstrap::record_initial_level(FOLDER.as_ref(), &options(&disk, 9), [7; 16])?;
    let nodes = NODES.map(|node| Ok((node, MemberAddresses::new(format!("{node}"), "")?)));
    let nodes = nodes.into_iter().collect::<Result<BTreeMap<_, _>>>()?;
    let members = Membership::new(vec![BTreeSet::from(NODES)], nodes).expect("three voters");
    let seat = |node| {
        let disk = disk.process_crash_image();
        bootstrap::bootstrap_node(FOLDER.as_ref(), &options(&disk, node), node, [7; 16], &members)?;
        Ok((node, disk))
    };
    NODES.into_iter().map(seat).collect()
}

/// The options of a node with this disk and clock.
fn options(disk: &SimDisk, clock: &SimClock, seed: u64) -> Options {
    let host = Host::simulated(Arc::new(disk.clone()), clock.clone(), seed);
    Options::new().tuning(small()).host(host).of_group(GROUP)
}

/// Log segments of one page, so that segments are dropped often.
fn small() -> Tuning {
    Tuning { log_segment_bytes: 4 << 10, ..tiny_tuning() }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// Returns true for errors of a group that cannot agree at present.
fn is_of_group(error: &Error) -> bool {
    matches!(error.code(), Code::NotLeader | Code::Timeout | Code::Unavailable | Code::Conflict)
}

impl World {
    pub fn new(seed: u64) -> Result<World> {
        World::with(seed, None, &[])
    }

    fn with(seed: u64, patience: Option<Duration>, with_leases: &[NodeId]) -> Result<World> {
        let mut seats = BTreeMap::new();
        for (node, disk) in founded() {
            let disk = disk.process_crash_image();
            let clock = SimClock::new(START_US);
            seats.insert(*node, Seat { disk, clock, starts: 0, running: None });
        }
        let mut world = World {
            network: Network::new(mix_seeds(seed, 101)),
            seats,
            dice: SeededRng::new(seed),
            claims: InsertOutcomes::default(),
            doubts: Vec::new(),
            pairs: Vec::new(),
            fallen: Arc::default(),
            next_number: 0,
            now_us: 0,
            shown: 0,
            leader: None,
            config: consensus::config(&RaftTiming::default())?,
            patience,
            kept_bytes: match seed % 4 {
                0 => [64 << 20; 2],
                2 => [1, 64 << 20],
                _ => [1; 2],
            },
            with_leases: with_leases.iter().copied().collect(),
            seen: Seen::new(),
            shards: Vec::new(),
            runtime: Runtime::new(mix_seeds(seed, 100)),
        };
        for node in NODES {
            world.start(node)?;
        }
        Ok(world)
    }

    /// Describes the time, the events so far, and the Raft state of each node, which includes the times of its last messages.
    pub fn describe(&self) -> String {
        let running = self.seats.values().filter_map(|seat| seat.running.as_ref());
        let nodes: Vec<_> = running.map(|it| it.node.metrics().borrow_watched().clone()).collect();
        format!("{} µs, {:?}, {nodes:?}", self.now_us, self.seen)
    }

    fn count(&mut self, what: &'static str) {
        *self.seen.entry(what).or_default() += 1;
    }

    fn start(&mut self, node: NodeId) -> Result<()> {
        let seat = self.seats.get_mut(&node).expect("a seat for each node");
        seat.starts += 1;
        let seed = mix_seeds(mix_seeds(self.dice.next_u64(), node), seat.starts);
        let db = options(&seat.disk, &seat.clock, seed).as_member().open(FOLDER)?;
        let database = db.database();
        let [log_bytes_max, lag_bytes_max] = self.kept_bytes;
        let log = bootstrap::open_log(database)?;
        let announced = AnnouncedCommit::default();
        let leases = self.with_leases.contains(&node).then(|| {
            Arc::new(
                self.runtime
                    .handle()
                    .wait(async { ReadLeases::new(log.clone(), &RaftTiming::default()) }),
            )
        });
        let start = RaftStartParams {
            node_id: node,
            config: self.config.clone(),
            network: self.network.of(node),
            announced_commit: announced.clone(),
            leases: leases.clone(),
            log: log.clone(),
            log_bytes_max,
            lag_bytes_max,
            runtime: self.runtime.handle(),
            proposal_timeout: self
                .patience
                .unwrap_or_else(|| Duration::from_millis(100 + self.dice.below(3000))),
        };
        self.shards.push(Arc::downgrade(&database.shard));
        let started =
            self.runtime.handle().wait(consensus::start::<Types, _, _>(database, start))?;
        let wires = self.network.of(node);
        let of_log = log.clone();
        let rounds = ReadIndex::new(started.clone(), of_log, database, announced, leases, wires);
        let begun = Rejoin::begin(started.clone(), log.clone());
        let returning = self.runtime.handle().wait(begun)?;
        let mut weather = self.network.weather();
        weather.nodes.insert(node, started.clone());
        weather.started.insert(node, (log, returning.gate().clone()));
        drop(weather);
        let asking = self.network.clone();
        let telling = self.network.clone();
        self.runtime.handle().spawn_task(async move {
            let ask = |other| {
                let network = asking.clone();
                async move { network.recall(node, other).await }
            };
            let report = |lost| {
                telling.weather().to_copy.insert(node, lost);
            };
            returning.run(ask, report).await;
        });
        let rounds = Arc::new(rounds);
        self.network.weather().rounds.insert(node, Arc::downgrade(&rounds));
        if self.with_leases.contains(&node) {
            let network = self.network.clone();
            let rounds = rounds.clone();
            self.runtime.handle().spawn_task(async move {
                rounds.renew_lease_loop(|length| network.lease(node, length)).await;
            });
        }
        seat.running = Some(Running { db, node: started, rounds, is_ready: false });
        Ok(())
    }

    /// Cuts a node's power. `left` is the content of its disk if that was fixed at an earlier moment.
    fn crash(&mut self, node: NodeId, left: Option<SimDisk>) {
        let mode = CrashMode::HONEST[self.dice.below(4) as usize];
        let seed = self.dice.next_u64();
        self.network.weather().nodes.remove(&node);
        // The process that was to copy the ledgers has ended.
        self.network.weather().to_copy.remove(&node);
        let seat = self.seats.get_mut(&node).expect("a seat for each node");
        let Some(running) = seat.running.take() else { return };
        let left = left.unwrap_or_else(|| seat.disk.crash_image(mode, seed));
        let gone = std::mem::replace(&mut seat.disk, left);
        // The old process can neither use the network nor change the new disk.
        gone.crash_at(gone.ops());
        // The node may have failed already because of its disk.
        let _ = self.runtime.handle().wait(running.node.shutdown());
        drop(running.db);
        self.count("power lost");
    }

    /// Advances the time, and then handles the events that are due.
    fn pass(&mut self, ms: u64) -> Result<(), String> {
        self.runtime.pass(ms);
        self.look()
    }

    /// Advances the clocks, stops nodes that have lost power, and completes openings.
    fn look(&mut self) -> Result<(), String> {
        let now_us = self.runtime.now_us();
        let passed_us = now_us - self.now_us;
        self.now_us = now_us;
        let fallen =
            std::mem::take(&mut *self.fallen.lock().unwrap_or_else(PoisonError::into_inner));
        for (node, left) in fallen {
            self.crash(node, Some(left));
            self.count("power lost in the middle of a write");
        }
        let mut opened = Vec::new();
        for seat in self.seats.values_mut() {
            seat.clock.advance_us(passed_us);
            let Some(running) = seat.running.as_mut().filter(|running| !running.is_ready) else {
                continue;
            };
            let database = running.db.database();
            let shard = &database.shard;
            let (_, member) = shard.restart_member().ok_or("no member")?;
            if shard.snapshot().applied >= member.min_readable_index {
                database.finish_opening().map_err(text)?;
                running.is_ready = true;
                opened.push(running.db.clone());
            }
        }
        opened.iter().try_for_each(|db| self.check_pairs(db))?;
        self.copy()?;
        self.note_shown();
        self.check_leases()?;
        let leader = NODES.into_iter().find(|node| self.leads(*node));
        if leader.is_some() && leader != self.leader {
            self.leader = leader;
            self.count("another leader");
        }
        Ok(())
    }

    fn ready(&self, node: NodeId) -> Option<&Db> {
        let running = self.seats[&node].running.as_ref();
        running.filter(|running| running.is_ready).map(|running| &running.db)
    }

    fn leads(&self, node: NodeId) -> bool {
        self.ready(node).is_some_and(|db| db.database().shard.is_leader())
    }

    fn any_node(&mut self) -> NodeId {
        NODES[self.dice.below(NODES.len() as u64) as usize]
    }

    /// Performs one random event.
    pub fn step(&mut self) -> Result<(), String> {
        if self.dice.chance(1, 300) {
            return self.restore_older_copy().map(drop);
        }
        match self.dice.below(40) {
            0..2 => self.fault()?,
            2..6 => {
                let ms = self.dice.below(1500);
                self.pass(ms)?;
            }
            6..12 => {
                let node = self.any_node();
                self.work(node)?;
            }
            12..15 => self.ask_again()?,
            15..20 => self.write_together()?,
            20..23 => self.read()?,
            _ => self.write()?,
        }
        self.look()
    }

    /// Runs the background work of a node.
    fn work(&mut self, node: NodeId) -> Result<(), String> {
        let makes_restart_point = self.dice.chance(1, 2);
        let Some(db) = self.ready(node) else { return Ok(()) };
        let shard = &db.database().shard;
        let worked = shard.run_background().and_then(|()| match makes_restart_point {
            true => shard.make_restart_point(),
            false => Ok(()),
        });
        match worked {
            Err(error) if !is_of_group(&error) => Err(format!("node {node}: {error}")),
            _ => Ok(()),
        }
    }
}
