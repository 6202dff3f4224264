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

pub mod relay;
mod systems;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use blockdb_test_support::process::Signal;
use blockdb_test_support::{clusters, wait};
use relay::LinkMatrix;
use systems::{BlockDbCluster, EtcdCluster, MeasuredCluster};

const NODE_COUNT: usize = 3;
/// Interval of the writes at each node. Each begins although earlier ones may still wait.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
/// Time without a fault before the next one is injected.
const SETTLE_TIME: Duration = Duration::from_secs(4);
/// The longest pauses that BlockDB allows while the leader or a follower has a fault.
const MAX_LEADER_PAUSE: Duration = Duration::from_secs(5);
const MAX_FOLLOWER_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
enum NodeFault {
    /// Messages from the node take longer, and those to it too if this is set.
    Slow { delay_ms: u64, is_bidirectional: bool },
    /// The links of the node lose this number of packets per thousand.
    Lossy(u64),
    /// The process is paused.
    Paused,
}

impl NodeFault {
    fn all() -> Vec<NodeFault> {
        let delays = [60, 100, 200, 500];
        let slow = |is_bidirectional| {
            delays.map(|delay_ms| NodeFault::Slow { delay_ms, is_bidirectional })
        };
        let others = [NodeFault::Lossy(50), NodeFault::Lossy(200), NodeFault::Paused];
        [&slow(false)[..], &slow(true), &others].concat()
    }

    fn description(self) -> String {
        match self {
            NodeFault::Slow { delay_ms, is_bidirectional: false } => {
                format!("packets from it take {delay_ms} ms longer")
            }
            NodeFault::Slow { delay_ms, is_bidirectional: true } => {
                format!("packets in both directions take {delay_ms} ms longer")
            }
            NodeFault::Lossy(per_thousand) => {
                format!("{} % of its packets are lost", per_thousand / 10)
            }
            NodeFault::Paused => "its process hangs".to_owned(),
        }
    }

    fn inject(self, cluster: &dyn MeasuredCluster, node: usize) {
        let others = (0..NODE_COUNT).filter(|other| *other != node);
        for other in others {
            let links = cluster.links();
            match self {
                NodeFault::Slow { delay_ms, is_bidirectional } => {
                    links.set_delay_and_loss((node, other), delay_ms, 0);
                    links.set_delay_and_loss(
                        (other, node),
                        if is_bidirectional { delay_ms } else { 0 },
                        0,
                    );
                }
                NodeFault::Lossy(per_thousand) => {
                    links.set_delay_and_loss((node, other), 0, per_thousand);
                    links.set_delay_and_loss((other, node), 0, per_thousand);
                }
                NodeFault::Paused => {}
            }
        }
        if let NodeFault::Paused = self {
            cluster.signal(node, Signal::STOP);
        }
    }

    fn clear(self, cluster: &dyn MeasuredCluster, node: usize) {
        cluster.links().heal();
        if let NodeFault::Paused = self {
            cluster.signal(node, Signal::CONT);
        }
    }
}

/// Writes at all nodes until this value is dropped.
struct Writers {
    /// When writes were acknowledged.
    ack_times: Arc<Mutex<Vec<Instant>>>,
    _keep_alive: Arc<()>,
}

impl Writers {
    fn start(cluster: &Arc<dyn MeasuredCluster>) -> Writers {
        static NEXT_RECORD_NUMBER: AtomicU64 = AtomicU64::new(0);
        let ack_times = Arc::<Mutex<Vec<Instant>>>::default();
        let keep_alive = Arc::new(());
        for node in 0..NODE_COUNT {
            let cluster = cluster.clone();
            let ack_times = ack_times.clone();
            let keep_alive = Arc::downgrade(&keep_alive);
            std::thread::spawn(move || {
                while keep_alive.strong_count() > 0 {
                    let cluster = cluster.clone();
                    let ack_times = ack_times.clone();
                    std::thread::spawn(move || {
                        if cluster.write(node, NEXT_RECORD_NUMBER.fetch_add(1, Ordering::Relaxed)) {
                            ack_times.lock().unwrap().push(Instant::now());
                        }
                    });
                    // The rate of the writes is the input of the measurement.
                    wait::let_time_pass(WRITE_INTERVAL);
                }
            });
        }
        Writers { ack_times, _keep_alive: keep_alive }
    }

    /// Waits until writes succeed all the time.
    fn await_steady_rate(&self) {
        let expected_ack_count = SETTLE_TIME.div_duration_f64(WRITE_INTERVAL) * NODE_COUNT as f64;
        wait::until("the nodes recover", || {
            self.ack_times.lock().unwrap().clear();
            // The rate is measured over this time.
            wait::let_time_pass(SETTLE_TIME);
            self.ack_times.lock().unwrap().len() as f64 > expected_ack_count * 0.8
        });
    }

    /// Returns the longest time without an acknowledged write since `start_time`.
    fn longest_pause(&self, start_time: Instant) -> Duration {
        let mut times = self.ack_times.lock().unwrap().clone();
        times.push(Instant::now());
        times.retain(|time| *time >= start_time);
        times.sort();
        let mut last = start_time;
        let pause = |time: Instant| time - std::mem::replace(&mut last, time);
        times.into_iter().map(pause).max().unwrap_or_default()
    }
}

/// Waits on drop until all writes have ended. Their threads could otherwise keep the nodes running.
struct PendingWritesGuard<'a>(&'a Arc<dyn MeasuredCluster>);

impl Drop for PendingWritesGuard<'_> {
    fn drop(&mut self) {
        wait::until("the last writes have ended", || Arc::strong_count(self.0) == 1);
    }
}

/// Returns the longest pause for each fault: on the leader, and on a follower.
fn measure_pauses(
    cluster: &Arc<dyn MeasuredCluster>,
    fault_duration: Duration,
) -> Vec<[Duration; 2]> {
    let _pending_writes = PendingWritesGuard(cluster);
    let writers = Writers::start(cluster);
    let measure_pause = |fault: NodeFault, is_on_leader: bool| {
        writers.await_steady_rate();
        let leader = cluster.leader();
        let node = if is_on_leader { leader } else { (leader + 1) % NODE_COUNT };
        let start_time = Instant::now();
        fault.inject(&**cluster, node);
        // The length of the trouble is the input of the measurement.
        wait::let_time_pass(fault_duration);
        let longest = writers.longest_pause(start_time);
        fault.clear(&**cluster, node);
        println!(
            "{}, {}: {longest:?}",
            fault.description(),
            if is_on_leader { "leader" } else { "follower" }
        );
        longest
    };
    NodeFault::all()
        .into_iter()
        .map(|fault| [true, false].map(|it| measure_pause(fault, it)))
        .collect()
}

fn start_blockdb(folder: &Path) -> Arc<dyn MeasuredCluster> {
    Arc::new(BlockDbCluster::start(folder, &LinkMatrix::new()))
}

#[test]
#[ignore = "measures for 11 minutes on idle processors"]
fn writes_go_on_while_one_node_of_a_real_cluster_is_in_trouble() {
    clusters::lock_exclusive_cluster_run();
    let seconds = std::env::var("BLOCKDB_SECONDS").map_or(10, |text| text.parse().unwrap());
    let fault_duration = Duration::from_secs(seconds);
    let folder = tempfile::tempdir().unwrap();
    let mut columns =
        vec![("BlockDB", measure_pauses(&start_blockdb(folder.path()), fault_duration))];
    if let Some(program) = std::env::var_os("ETCD") {
        let etcd: Arc<dyn MeasuredCluster> =
            Arc::new(EtcdCluster::start(&program, folder.path(), &LinkMatrix::new()));
        columns.push(("etcd", measure_pauses(&etcd, fault_duration)));
    }
    let build = if cfg!(debug_assertions) { "debug" } else { "release" };
    println!("\nLongest pause in seconds, {build} build:\n");
    let headers =
        columns.iter().map(|(name, _)| format!(" {name}, it leads | {name}, it follows |"));
    println!("| trouble of one node |{}", headers.collect::<String>());
    println!("|---|{}", "---:|---:|".repeat(columns.len()));
    for (row, fault) in NodeFault::all().into_iter().enumerate() {
        let cells = columns.iter().flat_map(|(_, pauses)| pauses[row]);
        let cells = cells.map(|pause| format!(" {:.1} |", pause.as_secs_f64()));
        println!("| {} |{}", fault.description(), cells.collect::<String>());
    }
    let is_long = |[leader, follower]: &&[Duration; 2]| {
        *leader > MAX_LEADER_PAUSE || *follower > MAX_FOLLOWER_PAUSE
    };
    assert_eq!(columns[0].1.iter().filter(is_long).count(), 0, "BlockDB pauses for too long");
}
