//! Measures how long writes pause while one node of a cluster is in trouble: its links are slow or lose packets, or its
//! process is paused. The nodes are real processes, and a relay between them delays their messages. This prints a table
//! of the pauses. It takes 11 minutes and needs idle processors:
//!
//! ```console
//! $ ETCD=/usr/bin/etcd cargo test --release -p blockdb-cli --test cluster pauses:: -- --ignored --nocapture
//! ```
//!
//! | variable | meaning |
//! |---|---|
//! | `ETCD` | path of the etcd program (Debian package `etcd-server`); without it, only BlockDB is measured |
//! | `BLOCKDB_SECONDS` | how long each trouble lasts (default 10) |
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "this test uses real processes, sockets and clocks"
)]
#![cfg(unix)] // Windows has no signal that pauses a process.

mod relay;
mod systems;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use blockdb_test_support::process::Signal;
use blockdb_test_support::{clusters, wait};
use relay::Links;
use systems::{BlockDb, Etcd, System};

const NODES: usize = 3;
/// Interval of the writes at each node. Each begins although earlier ones may still wait.
const WRITE_EVERY: Duration = Duration::from_millis(50);
/// Time without trouble before the next one.
const HEALED: Duration = Duration::from_secs(4);
/// The longest pauses that BlockDB allows while the leader or a follower is in trouble.
const LEADER_MAX: Duration = Duration::from_secs(5);
const FOLLOWER_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
enum Trouble {
    /// Messages from the node take longer, and those to it too if this is set.
    Slow { delay_ms: u64, is_both: bool },
    /// The links of the node lose this number of packets per thousand.
    Lossy(u64),
    /// The process is paused.
    Paused,
}

impl Trouble {
    fn all() -> Vec<Trouble> {
        let delays = [60, 100, 200, 500];
        let slow = |is_both| delays.map(|delay_ms| Trouble::Slow { delay_ms, is_both });
        let others = [Trouble::Lossy(50), Trouble::Lossy(200), Trouble::Paused];
        [&slow(false)[..], &slow(true), &others].concat()
    }

    fn name(self) -> String {
        match self {
            Trouble::Slow { delay_ms, is_both: false } => {
                format!("packets from it take {delay_ms} ms longer")
            }
            Trouble::Slow { delay_ms, is_both: true } => {
                format!("packets in both directions take {delay_ms} ms longer")
            }
            Trouble::Lossy(per_thousand) => {
                format!("{} % of its packets are lost", per_thousand / 10)
            }
            Trouble::Paused => "its process hangs".to_owned(),
        }
    }

    fn begin(self, system: &dyn System, node: usize) {
        let others = (0..NODES).filter(|other| *other != node);
        for other in others {
            let links = system.links();
            match self {
                Trouble::Slow { delay_ms, is_both } => {
                    links.set((node, other), delay_ms, 0);
                    links.set((other, node), if is_both { delay_ms } else { 0 }, 0);
                }
                Trouble::Lossy(per_thousand) => {
                    links.set((node, other), 0, per_thousand);
                    links.set((other, node), 0, per_thousand);
                }
                Trouble::Paused => {}
            }
        }
        if let Trouble::Paused = self {
            system.signal(node, Signal::STOP);
        }
    }

    fn end(self, system: &dyn System, node: usize) {
        system.links().heal();
        if let Trouble::Paused = self {
            system.signal(node, Signal::CONT);
        }
    }
}

/// Writes at all nodes until this value is dropped.
struct Writers {
    /// When writes were acknowledged.
    acknowledged: Arc<Mutex<Vec<Instant>>>,
    _running: Arc<()>,
}

impl Writers {
    fn start(system: &Arc<dyn System>) -> Writers {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let acknowledged = Arc::<Mutex<Vec<Instant>>>::default();
        let running = Arc::new(());
        for node in 0..NODES {
            let system = system.clone();
            let acknowledged = acknowledged.clone();
            let running = Arc::downgrade(&running);
            std::thread::spawn(move || {
                while running.strong_count() > 0 {
                    let system = system.clone();
                    let acknowledged = acknowledged.clone();
                    std::thread::spawn(move || {
                        if system.write(node, NUMBER.fetch_add(1, Ordering::Relaxed)) {
                            acknowledged.lock().unwrap().push(Instant::now());
                        }
                    });
                    // The rate of the writes is the input of the measurement.
                    wait::let_time_pass(WRITE_EVERY);
                }
            });
        }
        Writers { acknowledged, _running: running }
    }

    /// Waits until writes succeed all the time.
    fn settle(&self) {
        let expected = HEALED.div_duration_f64(WRITE_EVERY) * NODES as f64;
        wait::until("the nodes recover", || {
            self.acknowledged.lock().unwrap().clear();
            // The rate is measured over this time.
            wait::let_time_pass(HEALED);
            self.acknowledged.lock().unwrap().len() as f64 > expected * 0.8
        });
    }

    /// Returns the longest time without an acknowledged write since `begun`.
    fn longest_pause(&self, begun: Instant) -> Duration {
        let mut times = self.acknowledged.lock().unwrap().clone();
        times.push(Instant::now());
        times.retain(|time| *time >= begun);
        times.sort();
        let mut last = begun;
        let pause = |time: Instant| time - std::mem::replace(&mut last, time);
        times.into_iter().map(pause).max().unwrap_or_default()
    }
}

/// Waits at its end until the last writes have ended. Otherwise their threads could keep the nodes running after the test.
struct LastWrites<'a>(&'a Arc<dyn System>);

impl Drop for LastWrites<'_> {
    fn drop(&mut self) {
        wait::until("the last writes have ended", || Arc::strong_count(self.0) == 1);
    }
}

/// Returns the longest pause for each trouble, if the leader has it and if a follower has it.
fn measure(system: &Arc<dyn System>, length: Duration) -> Vec<[Duration; 2]> {
    let _last = LastWrites(system);
    let writers = Writers::start(system);
    let pause = |trouble: Trouble, leads: bool| {
        writers.settle();
        let leader = system.leader();
        let node = if leads { leader } else { (leader + 1) % NODES };
        let begun = Instant::now();
        trouble.begin(&**system, node);
        // The length of the trouble is the input of the measurement.
        wait::let_time_pass(length);
        let longest = writers.longest_pause(begun);
        trouble.end(&**system, node);
        println!("{}, {}: {longest:?}", trouble.name(), if leads { "leader" } else { "follower" });
        longest
    };
    Trouble::all().into_iter().map(|trouble| [true, false].map(|it| pause(trouble, it))).collect()
}

fn blockdb(folder: &Path) -> Arc<dyn System> {
    Arc::new(BlockDb::start(folder, &Links::new()))
}

#[test]
#[ignore = "measures for 11 minutes on idle processors"]
fn writes_go_on_while_one_node_of_a_real_cluster_is_in_trouble() {
    clusters::run_alone();
    let seconds = std::env::var("BLOCKDB_SECONDS").map_or(10, |text| text.parse().unwrap());
    let length = Duration::from_secs(seconds);
    let folder = tempfile::tempdir().unwrap();
    let mut columns = vec![("BlockDB", measure(&blockdb(folder.path()), length))];
    if let Some(program) = std::env::var_os("ETCD") {
        let etcd: Arc<dyn System> = Arc::new(Etcd::start(&program, folder.path(), &Links::new()));
        columns.push(("etcd", measure(&etcd, length)));
    }
    let build = if cfg!(debug_assertions) { "debug" } else { "release" };
    println!("\nLongest pause in seconds, {build} build:\n");
    let heads = columns.iter().map(|(name, _)| format!(" {name}, it leads | {name}, it follows |"));
    println!("| trouble of one node |{}", heads.collect::<String>());
    println!("|---|{}", "---:|---:|".repeat(columns.len()));
    for (row, trouble) in Trouble::all().into_iter().enumerate() {
        let cells = columns.iter().flat_map(|(_, pauses)| pauses[row]);
        let cells = cells.map(|pause| format!(" {:.1} |", pause.as_secs_f64()));
        println!("| {} |{}", trouble.name(), cells.collect::<String>());
    }
    let is_long =
        |[leader, follower]: &&[Duration; 2]| *leader > LEADER_MAX || *follower > FOLLOWER_MAX;
    assert_eq!(columns[0].1.iter().filter(is_long).count(), 0, "BlockDB pauses for too long");
}
