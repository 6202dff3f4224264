//! Three nodes with three groups. Nodes start and crash here, and groups elect their leaders.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use blockdb::internals::disk::simulated::{CrashMode, SimDisk};
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::{SeededRng, SimClock};
use blockdb::internals::multi_raft::GroupRouter;
use blockdb::{Db, Options, Result};
use blockdb_tests::simulation::{DB_DIR, tiny_tuning};

use crate::bucket::SimBucket;
use crate::faults::FaultPlan;
use crate::network::NodeProcess;
use crate::replica::{GroupLog, Replica};
use crate::tasks::{CheckResult, SimScheduler, lock_ignoring_poison};

pub const NODES: [u64; 3] = [1, 2, 3];
pub const GROUPS: [u32; 3] = [0, 1, 2];
/// A failure is reported with this many of the last events.
const TRACE_TAIL_LINES: usize = 300;

/// The nodes with replicas of a group.
pub fn replica_nodes_of_group(group: u32) -> &'static [u64] {
    [&NODES[..], &[2, 3], &[3, 1]][group as usize]
}

pub fn error_text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

pub fn options(disk: &SimDisk, clock: &SimClock, seed: u64) -> Options {
    let host = Host::simulated(Arc::new(disk.clone()), clock.clone(), seed);
    Options::new().tuning(tiny_tuning()).host(host)
}

/// The number of occurrences of each event.
pub type EventCounts = BTreeMap<&'static str, u64>;

/// What a cluster has stored.
pub struct ClusterImage {
    pub disks: [SimDisk; 3],
    pub logs: [GroupLog; 3],
    /// The earliest wall time at which it may start.
    pub wall_us: i64,
}

/// A running node.
#[derive(Clone)]
pub struct Node {
    pub process: Arc<NodeProcess>,
    pub router: Arc<GroupRouter>,
}

pub struct SimCluster {
    pub scheduler: Arc<SimScheduler>,
    /// The faults that are still to be injected.
    pub fault_plan: Mutex<FaultPlan>,
    rng: Mutex<SeededRng>,
    /// The clock of each node.
    clocks: [SimClock; 3],
    /// The disk of each node. A crash replaces it with its crash image.
    pub disks: Mutex<[SimDisk; 3]>,
    /// The replicated log of each group.
    logs: [Mutex<GroupLog>; 3],
    /// The running nodes, by their number.
    nodes: Mutex<BTreeMap<u64, Node>>,
    /// By node and group. To save time, a replica is only opened when it is needed.
    replicas: Mutex<BTreeMap<(u64, u32), Replica>>,
    /// The bucket for direct backups.
    pub bucket: SimBucket,
    /// One line for each event of the run. Its end is printed after a failure.
    pub event_trace: Mutex<Vec<String>>,
    pub event_counts: Mutex<EventCounts>,
    /// The number of clients that have not ended.
    running_clients: AtomicU64,
}

impl SimCluster {
    /// Starts a cluster, and runs `main` on it.
    pub fn run(
        image: &ClusterImage,
        seed: u64,
        main: impl FnOnce(&Arc<SimCluster>) -> CheckResult,
    ) -> CheckResult<Arc<SimCluster>> {
        let mut rng = SeededRng::new(seed);
        let clocks = NODES.map(|_| SimClock::new(image.wall_us + rng.next_below(300_000) as i64));
        let cluster = Arc::new(SimCluster {
            scheduler: SimScheduler::new(clocks.to_vec()),
            fault_plan: Mutex::default(),
            rng: Mutex::new(rng),
            clocks,
            disks: Mutex::new(image.disks.each_ref().map(SimDisk::process_crash_image)),
            logs: image.logs.clone().map(|log| Mutex::new(GroupLog { leader: None, ..log })),
            nodes: Mutex::default(),
            replicas: Mutex::default(),
            bucket: SimBucket::default(),
            event_trace: Mutex::default(),
            event_counts: Mutex::default(),
            running_clients: AtomicU64::new(0),
        });
        let result = cluster.scheduler.run(|| {
            NODES.into_iter().try_for_each(|node| cluster.start_node(node)).map_err(error_text)?;
            cluster.elect_random_leader(0)?;
            main(&cluster)
        });
        // Closing the databases would only take time.
        lock_ignoring_poison(&cluster.disks)
            .iter()
            .for_each(|disk| disk.crash_at_op(disk.op_count()));
        result.map_err(|error| {
            let trace = lock_ignoring_poison(&cluster.event_trace);
            let last = trace[trace.len().saturating_sub(TRACE_TAIL_LINES)..].join("\n    ");
            format!("{error}\n    {last}")
        })?;
        Ok(cluster)
    }

    pub fn random_below(&self, bound: u64) -> u64 {
        lock_ignoring_poison(&self.rng).next_below(bound)
    }

    pub fn pick_random<T: Copy>(&self, from: &[T]) -> T {
        from[self.random_below(from.len() as u64) as usize]
    }

    pub fn trace_event(&self, event: String) {
        let line =
            format!("{} {}: {event}", self.scheduler.now_us(), self.scheduler.running_task_name());
        lock_ignoring_poison(&self.event_trace).push(line);
    }

    pub fn count_event(&self, event: &'static str) {
        *lock_ignoring_poison(&self.event_counts).entry(event).or_default() += 1;
    }

    /// The time for one message. Some take so long that a whole transaction overtakes them.
    pub fn latency_us(&self) -> u64 {
        100 + self.random_below(if self.random_below(12) == 0 { 30_000 } else { 1_000 })
    }

    /// Sets the wall clock of a node forward or back.
    pub fn shift_clock(&self, node: u64, by_us: i64) {
        self.trace_event(format!("the clock of node {node} jumps by {by_us} us"));
        self.clocks[node as usize - 1].advance_wall_us(by_us);
    }

    pub fn sleep_message_latency(&self) {
        self.scheduler.sleep_us(self.latency_us());
    }

    pub fn spawn(
        self: &Arc<Self>,
        name: &'static str,
        delay_us: u64,
        body: impl FnOnce(&Arc<SimCluster>) -> CheckResult + Send + 'static,
    ) {
        let cluster = self.clone();
        self.scheduler.spawn(name, delay_us, move || body(&cluster));
    }

    /// Starts a task for which [`SimCluster::await_clients`] waits.
    pub fn spawn_client(
        self: &Arc<Self>,
        name: &'static str,
        body: impl FnOnce(&Arc<SimCluster>) -> CheckResult + Send + 'static,
    ) {
        self.running_clients.fetch_add(1, Ordering::SeqCst);
        self.spawn(name, self.random_below(40_000), |cluster| {
            body(cluster)?;
            cluster.running_clients.fetch_sub(1, Ordering::SeqCst);
            Ok(())
        });
    }

    pub fn await_clients(&self) {
        while self.running_clients.load(Ordering::SeqCst) > 0 {
            self.scheduler.sleep_us(100_000);
        }
    }

    pub fn group_log(&self, group: u32) -> MutexGuard<'_, GroupLog> {
        lock_ignoring_poison(&self.logs[group as usize])
    }

    pub fn node(&self, node: u64) -> Option<Node> {
        lock_ignoring_poison(&self.nodes).get(&node).cloned()
    }

    pub fn replica(&self, node: u64, group: u32) -> Option<Replica> {
        lock_ignoring_poison(&self.replicas).get(&(node, group)).cloned()
    }

    pub fn replicas(&self) -> BTreeMap<(u64, u32), Replica> {
        lock_ignoring_poison(&self.replicas).clone()
    }

    pub fn leader(&self, group: u32) -> Option<Replica> {
        let node = self.group_log(group).leader?;
        self.replica(node, group)
    }

    fn start_node(self: &Arc<Self>, node: u64) -> Result<()> {
        let node_index = node as usize - 1;
        let options = options(
            &lock_ignoring_poison(&self.disks)[node_index],
            &self.clocks[node_index],
            self.random_below(u64::MAX),
        );
        let db = options.share_resources().as_member().open(DB_DIR)?;
        let process = NodeProcess::new(self, node);
        let root_replica = Replica::start(&process, 0, db)?;
        let router = GroupRouter::new(
            node,
            root_replica.db.database().clone(),
            root_replica.raft_group.clone(),
            process.clone(),
        );
        lock_ignoring_poison(&self.replicas).insert((node, 0), root_replica);
        lock_ignoring_poison(&self.nodes).insert(node, Node { process, router });
        Ok(())
    }

    /// Returns a replica, after opening it if necessary. Returns `None` if its node does not run.
    pub fn open_replica(&self, node: u64, group: u32) -> Result<Option<Replica>> {
        let (Some(Node { process, router }), None) = (self.node(node), self.replica(node, group))
        else {
            return Ok(self.replica(node, group));
        };
        let folder = router.replica_folder(group)?;
        let db: Db = folder.options.create(false).as_member().open(folder.dir)?;
        let replica = Replica::start(&process, group, db)?;
        router.add_replica(group, node, replica.db.database().clone(), replica.raft_group.clone());
        lock_ignoring_poison(&self.replicas).insert((node, group), replica.clone());
        Ok(Some(replica))
    }

    /// Cuts the power of a node. It starts again within a second.
    pub fn crash(self: &Arc<Self>, node: u64) -> CheckResult {
        let Some(crashed_node) = lock_ignoring_poison(&self.nodes).remove(&node) else {
            return Ok(());
        };
        self.trace_event(format!("node {node} crashes"));
        self.count_event("crash");
        crashed_node.process.crash();
        crashed_node.router.stop();
        let mut disks = lock_ignoring_poison(&self.disks);
        let disk = &mut disks[node as usize - 1];
        let crash_image = disk.crash_image(
            self.pick_random(&CrashMode::WITH_RELIABLE_SYNC),
            self.random_below(u64::MAX),
        );
        disk.crash_at_op(disk.op_count());
        *disk = crash_image;
        drop(disks);
        for group in GROUPS {
            let replica = lock_ignoring_poison(&self.replicas).remove(&(node, group));
            replica.inspect(|replica| replica.shard().end_leader_epoch());
            if self.group_log(group).leader == Some(node) {
                self.lose_leader(group);
            }
        }
        self.spawn("start", self.random_fault_duration_us(1_000_000), move |cluster| {
            cluster.start_node(node).map_err(|error| format!("node {node} does not start: {error}"))
        });
        Ok(())
    }

    /// Leaves a group without a leader for a moment.
    pub fn lose_leader(self: &Arc<Self>, group: u32) {
        self.group_log(group).leader = None;
        self.spawn("election", self.random_fault_duration_us(300_000), move |cluster| {
            let has_leader = cluster.group_log(group).leader.is_some();
            if has_leader { Ok(()) } else { cluster.elect_random_leader(group) }
        });
    }

    /// Lets a random replica lead, which can be the same one again.
    pub fn elect_random_leader(self: &Arc<Self>, group: u32) -> CheckResult {
        let node = self.pick_random(replica_nodes_of_group(group));
        let election_error = |error| format!("node {node} cannot lead group {group}: {error}");
        let Some(replica) = self.open_replica(node, group).map_err(election_error)? else {
            self.lose_leader(group);
            return Ok(());
        };
        self.trace_event(format!("node {node} leads group {group}"));
        let mut log = self.group_log(group);
        (log.leader, log.term) = (Some(node), log.term + 1);
        drop(log);
        // The entry of an election gets no further fault.
        let faulty_tasks =
            std::mem::take(&mut lock_ignoring_poison(&self.fault_plan).faulty_task_names);
        let open_result = replica.shard().open_write_epoch();
        lock_ignoring_poison(&self.fault_plan).faulty_task_names = faulty_tasks;
        open_result.map_err(election_error)
    }
}
