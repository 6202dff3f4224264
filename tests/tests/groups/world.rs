//! Three nodes with three groups. Nodes start and crash here, and groups elect their leaders.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use blockdb::internals::disk::simulated::{CrashMode, SimDisk};
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::{SeededRng, SimClock};
use blockdb::internals::sharding::GroupRouter;
use blockdb::{Db, Options, Result};
use blockdb_tests::simulation::{FOLDER, tiny_tuning};

use crate::bucket::SimBucket;
use crate::faults::Plan;
use crate::network::Process;
use crate::replica::{Log, Replica};
use crate::tasks::{Checked, Tasks, locked};

pub const NODES: [u64; 3] = [1, 2, 3];
pub const GROUPS: [u32; 3] = [0, 1, 2];
/// A failure is reported with this many of the last events.
const STORY_LINES: usize = 300;

/// The nodes with replicas of a group.
pub fn nodes_of(group: u32) -> &'static [u64] {
    [&NODES[..], &[2, 3], &[3, 1]][group as usize]
}

pub fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

pub fn options(disk: &SimDisk, clock: &SimClock, seed: u64) -> Options {
    let host = Host::simulated(Arc::new(disk.clone()), clock.clone(), seed);
    Options::new().tuning(tiny_tuning()).host(host)
}

/// The number of occurrences of each event.
pub type Seen = BTreeMap<&'static str, u64>;

/// What a cluster has stored.
pub struct Image {
    pub disks: [SimDisk; 3],
    pub logs: [Log; 3],
    /// The earliest wall time at which it may start.
    pub wall_us: i64,
}

/// A running node.
#[derive(Clone)]
pub struct Node {
    pub process: Arc<Process>,
    pub hub: Arc<GroupRouter>,
}

pub struct World {
    pub tasks: Arc<Tasks>,
    pub plan: Mutex<Plan>,
    dice: Mutex<SeededRng>,
    clocks: [SimClock; 3],
    pub disks: Mutex<[SimDisk; 3]>,
    logs: [Mutex<Log>; 3],
    nodes: Mutex<BTreeMap<u64, Node>>,
    /// By node and group. To save time, a replica is only opened when it is needed.
    replicas: Mutex<BTreeMap<(u64, u32), Replica>>,
    pub bucket: SimBucket,
    pub story: Mutex<Vec<String>>,
    pub seen: Mutex<Seen>,
    /// The number of clients that have not ended.
    clients: AtomicU64,
}

impl World {
    /// Starts a cluster, and runs `main` on it.
    pub fn run(
        image: &Image,
        seed: u64,
        main: impl FnOnce(&Arc<World>) -> Checked,
    ) -> Checked<Arc<World>> {
        let mut dice = SeededRng::new(seed);
        let clocks = NODES.map(|_| SimClock::new(image.wall_us + dice.below(300_000) as i64));
        let world = Arc::new(World {
            tasks: Tasks::new(clocks.to_vec()),
            plan: Mutex::default(),
            dice: Mutex::new(dice),
            clocks,
            disks: Mutex::new(image.disks.each_ref().map(SimDisk::process_crash_image)),
            logs: image.logs.clone().map(|log| Mutex::new(Log { leader: None, ..log })),
            nodes: Mutex::default(),
            replicas: Mutex::default(),
            bucket: SimBucket::default(),
            story: Mutex::default(),
            seen: Mutex::default(),
            clients: AtomicU64::new(0),
        });
        let result = world.tasks.run(|| {
            NODES.into_iter().try_for_each(|node| world.start(node)).map_err(text)?;
            world.elect(0)?;
            main(&world)
        });
        // Closing the databases would only take time.
        locked(&world.disks).iter().for_each(|disk| disk.crash_at(disk.ops()));
        result.map_err(|what| {
            let story = locked(&world.story);
            let last = story[story.len().saturating_sub(STORY_LINES)..].join("\n    ");
            format!("{what}\n    {last}")
        })?;
        Ok(world)
    }

    pub fn below(&self, bound: u64) -> u64 {
        locked(&self.dice).below(bound)
    }

    pub fn pick<T: Copy>(&self, from: &[T]) -> T {
        from[self.below(from.len() as u64) as usize]
    }

    pub fn note(&self, event: String) {
        let line = format!("{} {}: {event}", self.tasks.now_us(), self.tasks.running());
        locked(&self.story).push(line);
    }

    pub fn count(&self, what: &'static str) {
        *locked(&self.seen).entry(what).or_default() += 1;
    }

    /// The time for one message. Some take so long that a whole transaction overtakes them.
    pub fn latency_us(&self) -> u64 {
        100 + self.below(if self.below(12) == 0 { 30_000 } else { 1_000 })
    }

    /// Sets the wall clock of a node forward or back.
    pub fn shift_clock(&self, node: u64, by_us: i64) {
        self.note(format!("the clock of node {node} jumps by {by_us} us"));
        self.clocks[node as usize - 1].advance_wall_us(by_us);
    }

    pub fn travel(&self) {
        self.tasks.sleep(self.latency_us());
    }

    pub fn spawn(
        self: &Arc<Self>,
        name: &'static str,
        delay_us: u64,
        body: impl FnOnce(&Arc<World>) -> Checked + Send + 'static,
    ) {
        let world = self.clone();
        self.tasks.spawn(name, delay_us, move || body(&world));
    }

    /// Starts a task for which [`World::await_clients`] waits.
    pub fn client(
        self: &Arc<Self>,
        name: &'static str,
        body: impl FnOnce(&Arc<World>) -> Checked + Send + 'static,
    ) {
        self.clients.fetch_add(1, Ordering::SeqCst);
        self.spawn(name, self.below(40_000), |world| {
            body(world)?;
            world.clients.fetch_sub(1, Ordering::SeqCst);
            Ok(())
        });
    }

    pub fn await_clients(&self) {
        while self.clients.load(Ordering::SeqCst) > 0 {
            self.tasks.sleep(100_000);
        }
    }

    pub fn log(&self, group: u32) -> MutexGuard<'_, Log> {
        locked(&self.logs[group as usize])
    }

    pub fn node(&self, node: u64) -> Option<Node> {
        locked(&self.nodes).get(&node).cloned()
    }

    pub fn replica(&self, node: u64, group: u32) -> Option<Replica> {
        locked(&self.replicas).get(&(node, group)).cloned()
    }

    pub fn replicas(&self) -> BTreeMap<(u64, u32), Replica> {
        locked(&self.replicas).clone()
    }

    pub fn leader(&self, group: u32) -> Option<Replica> {
        let node = self.log(group).leader?;
        self.replica(node, group)
    }

    fn start(self: &Arc<Self>, node: u64) -> Result<()> {
        let at = node as usize - 1;
        let options = options(&locked(&self.disks)[at], &self.clocks[at], self.below(u64::MAX));
        let db = options.share_resources().as_member().open(FOLDER)?;
        let process = Process::new(self, node);
        let root = Replica::start(&process, 0, db)?;
        let hub = GroupRouter::new(
            node,
            root.db.database().clone(),
            root.member.clone(),
            process.clone(),
        );
        locked(&self.replicas).insert((node, 0), root);
        locked(&self.nodes).insert(node, Node { process, hub });
        Ok(())
    }

    /// Returns a replica, after opening it if necessary. Returns `None` if its node does not run.
    pub fn open(&self, node: u64, group: u32) -> Result<Option<Replica>> {
        let (Some(Node { process, hub }), None) = (self.node(node), self.replica(node, group))
        else {
            return Ok(self.replica(node, group));
        };
        let folder = hub.replica_folder(group)?;
        let db: Db = folder.options.create(false).as_member().open(folder.dir)?;
        let replica = Replica::start(&process, group, db)?;
        hub.add_replica(group, node, replica.db.database().clone(), replica.member.clone());
        locked(&self.replicas).insert((node, group), replica.clone());
        Ok(Some(replica))
    }

    /// Cuts the power of a node. It starts again within a second.
    pub fn crash(self: &Arc<Self>, node: u64) -> Checked {
        let Some(gone) = locked(&self.nodes).remove(&node) else { return Ok(()) };
        self.note(format!("node {node} crashes"));
        self.count("crash");
        gone.process.crash();
        gone.hub.stop();
        let mut disks = locked(&self.disks);
        let disk = &mut disks[node as usize - 1];
        let left = disk.crash_image(self.pick(&CrashMode::HONEST), self.below(u64::MAX));
        disk.crash_at(disk.ops());
        *disk = left;
        drop(disks);
        for group in GROUPS {
            let replica = locked(&self.replicas).remove(&(node, group));
            replica.inspect(|replica| replica.shard().close_epoch());
            if self.log(group).leader == Some(node) {
                self.lose_leader(group);
            }
        }
        self.spawn("start", self.disturb_for(1_000_000), move |world| {
            world.start(node).map_err(|error| format!("node {node} does not start: {error}"))
        });
        Ok(())
    }

    /// Leaves a group without a leader for a moment.
    pub fn lose_leader(self: &Arc<Self>, group: u32) {
        self.log(group).leader = None;
        self.spawn("election", self.disturb_for(300_000), move |world| {
            let has_leader = world.log(group).leader.is_some();
            if has_leader { Ok(()) } else { world.elect(group) }
        });
    }

    /// Lets a random replica lead, which can be the same one again.
    pub fn elect(self: &Arc<Self>, group: u32) -> Checked {
        let node = self.pick(nodes_of(group));
        let failed = |error| format!("node {node} cannot lead group {group}: {error}");
        let Some(replica) = self.open(node, group).map_err(failed)? else {
            self.lose_leader(group);
            return Ok(());
        };
        self.note(format!("node {node} leads group {group}"));
        let mut log = self.log(group);
        (log.leader, log.term) = (Some(node), log.term + 1);
        drop(log);
        // The entry of an election gets no further fault.
        let counted = std::mem::take(&mut locked(&self.plan).tasks);
        let opened = replica.shard().open_epoch();
        locked(&self.plan).tasks = counted;
        opened.map_err(failed)
    }
}
