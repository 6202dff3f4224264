//! Tests a cluster of three real processes while processes, links and disks fail and clients write. Afterwards every
//! acknowledged write must exist, the recorded history must be strictly serializable, and all nodes must hold the same
//! data. A second test does the same with three groups.
//!
//! | variable | meaning |
//! |---|---|
//! | `BLOCKDB_FAULTS` | number of faults; from 50 on, nodes are also replaced by new ones |
//! | `BLOCKDB_FULL` | causes 20 faults by default, instead of 5 |
//! | `BLOCKDB_SEED` | seed for the choice of faults (default 1) |
//! | `BLOCKDB_COMMAND` | path of the `blockdb` program (default: the one just built) |
//! | `BLOCKDB_OLDER` | path of a `blockdb` program of another version with the same level, which nodes run after some restarts |
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "this test is a user: real processes, files and clocks"
)]
#![cfg(unix)] // Windows has no signal that pauses a process.

#[path = "../../../tests/history/mod.rs"]
#[allow(
    clippy::upper_case_acronyms,
    dead_code,
    unused_imports,
    reason = "this test records registers only; the names are those of the literature"
)]
mod history;
mod machines;
mod workload;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use blockdb::internals::host::simulated::SeededRng;
use blockdb::internals::raft::MemberAddresses;
use blockdb::internals::raft::membership::bootstrap;
use blockdb::internals::raft::state_transfer::ledger_comparison::ledger_ends;
use blockdb::{Db, Options};
use blockdb_server::node::cluster::{
    GroupAdminRequest, NodeAdminRequest, send_group_request, send_node_request,
};
use blockdb_test_support::{clusters, wait};
use machines::{MACHINE_COUNT, Machines};
use rustix::process::{Pid, Signal, kill_process};
use workload::{REGISTER_COLLECTIONS, Workload};

/// A node that lacks fewer log entries counts as up to date.
const LAG_ENTRIES_MAX: u64 = 100;

fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// The path of the `blockdb` program.
fn blockdb_program() -> String {
    std::env::var("BLOCKDB_COMMAND").unwrap_or_else(|_| env!("CARGO_BIN_EXE_blockdb").to_owned())
}

/// Lets a fault last for this time. The checks must hold for any length.
fn let_fault_last(ms: u64) {
    wait::let_time_pass(Duration::from_millis(ms));
}

/// The nodes of the cluster, one per machine. They have the short elections of the default settings.
struct ClusterNodes {
    folder: PathBuf,
    machines: Machines,
    running: BTreeMap<usize, Child>,
    /// Whether a node was replaced since the last recovery.
    has_replaced_node: bool,
}

impl ClusterNodes {
    fn url(&self, machine: usize) -> String {
        format!("http://{}", self.machines.addresses[machine][0])
    }

    fn urls(&self) -> String {
        (0..MACHINE_COUNT).map(|machine| self.url(machine)).collect::<Vec<_>>().join(",")
    }

    fn data_dir(&self, machine: usize) -> PathBuf {
        self.machines.folder(&self.folder, machine).join("data")
    }

    fn start_with_program(&mut self, machine: usize, program: &str, arguments: &[&str]) {
        let log = self.folder.join(format!("log-{}", machine + 1));
        let log = File::options().create(true).append(true).open(log).unwrap();
        let mut command = self.machines.command(machine, program);
        command
            .arg("--db")
            .arg(self.data_dir(machine))
            .args(["serve", "--insecure"])
            .args(arguments);
        // The file system of a node is small, which would raise the alert for low disk space.
        command.env("BLOCKDB_ALERTS_DISK_FREE_BYTES_MIN", "1");
        command.stdout(log.try_clone().unwrap()).stderr(log);
        self.running.insert(machine, command.spawn().unwrap());
    }

    fn start(&mut self, machine: usize) {
        self.start_with_program(machine, &blockdb_program(), &[]);
    }

    fn signal(&self, machine: usize, signal: Signal) {
        let pid = Pid::from_raw(self.running[&machine].id() as i32).unwrap();
        kill_process(pid, signal).unwrap();
    }

    /// Sends `signal` to a node and waits until the process has ended.
    fn stop(&mut self, machine: usize, signal: Signal) {
        self.signal(machine, signal);
        self.running.remove(&machine).unwrap().wait().unwrap();
    }

    /// Waits for a leader and returns its machine.
    fn leader(&self) -> usize {
        let leader_known_to = |machine: usize| {
            let status = send_node_request(&self.url(machine), NodeAdminRequest::Status).ok()?;
            let leader = status.nodes.iter().find(|node| node.node == status.leader)?;
            (0..MACHINE_COUNT)
                .find(|index| leader.client_address == self.machines.addresses[*index][0])
        };
        wait::until_some("a node leads", || (0..MACHINE_COUNT).find_map(leader_known_to))
    }

    /// Restarts stopped nodes, and waits until all nodes are voters and nearly up to date.
    fn restore_cluster_health(&mut self) {
        self.restart_and_await_voters();
        if std::mem::take(&mut self.has_replaced_node) {
            // A new voter is added in two steps. Between them, decisions also need a majority of the old voters, and
            // there are only two of those. The status does not show the second step, but the leader appends it to the
            // log as soon as the first one is committed. The clients add the other entries.
            let applied = || {
                send_node_request(&self.url(self.leader()), NodeAdminRequest::Status)
                    .map(|it| it.applied)
            };
            let first_step_index = wait::until_ok("the leader responds", applied);
            wait::until("many entries follow the first step", || {
                applied().is_ok_and(|applied_index| {
                    applied_index > first_step_index + 2 * LAG_ENTRIES_MAX
                })
            });
            self.restart_and_await_voters();
        }
    }

    fn restart_and_await_voters(&mut self) {
        for machine in 0..MACHINE_COUNT {
            let has_ended = |child: &mut Child| child.try_wait().unwrap().is_some();
            if self.running.get_mut(&machine).is_none_or(has_ended) {
                self.start(machine);
            }
        }
        wait::until_ok("all nodes are voters and up to date", || {
            let leader = self.leader();
            let status = send_node_request(&self.url(leader), NodeAdminRequest::Status);
            let is_healthy = status.as_ref().is_ok_and(|status| {
                let is_caught_up =
                    |behind: Option<u64>| behind.is_none_or(|behind| behind < LAG_ENTRIES_MAX);
                let was_heard_recently = |ms: Option<u64>| ms.is_none_or(|ms| ms < 1000);
                let is_healthy_voter = |node: &blockdb_proto::cluster::NodeStatus| {
                    node.role != "learner"
                        && is_caught_up(node.behind)
                        && was_heard_recently(node.silent_ms)
                };
                status.nodes.len() == MACHINE_COUNT && status.nodes.iter().all(is_healthy_voter)
            });
            if is_healthy { Ok(()) } else { Err(format!("{status:?}")) }
        });
    }

    /// The last lines of each node's log.
    fn logs(&self) -> String {
        let log = |machine: usize| {
            let path = self.folder.join(format!("log-{}", machine + 1));
            let text = std::fs::read_to_string(path).unwrap_or_default();
            let lines: Vec<&str> = text.lines().rev().take(20).collect();
            let lines: Vec<&str> = lines.into_iter().rev().collect();
            format!("machine {}:\n{}\n", machine + 1, lines.join("\n"))
        };
        (0..MACHINE_COUNT).map(log).collect()
    }

    /// Removes a node permanently. A new node with an empty folder takes its place.
    fn replace(&mut self, machine: usize) {
        self.stop(machine, Signal::KILL);
        self.has_replaced_node = true;
        let other_machine = (machine + 1) % MACHINE_COUNT;
        let address = &self.machines.addresses[machine];
        wait::until("the node is removed", || {
            let status = send_node_request(&self.url(other_machine), NodeAdminRequest::Status);
            let nodes = status.map(|status| status.nodes).unwrap_or_default();
            let Some(old_node) = nodes.iter().find(|node| node.client_address == address[0]) else {
                return !nodes.is_empty();
            };
            // This fails while the other nodes still regard the old node as the leader.
            drop(send_node_request(
                &self.url(other_machine),
                NodeAdminRequest::RemoveNode(old_node.node),
            ));
            false
        });
        std::fs::remove_dir_all(self.data_dir(machine)).unwrap();
        let [client, peer] = address.clone();
        let seeds: Vec<String> = (0..MACHINE_COUNT)
            .filter(|other| *other != machine)
            .map(|other| self.machines.addresses[other][1].clone())
            .collect();
        let arguments = ["--join", &seeds.join(","), "--listen", &client, "--peer-listen", &peer];
        self.start_with_program(machine, &blockdb_program(), &arguments);
    }
}

impl Drop for ClusterNodes {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.logs());
        }
        for child in self.running.values_mut() {
            // The process may have ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn bootstrap_nodes(
    folder: &Path,
    new_workload: impl FnOnce(&str, &str) -> Workload,
) -> (ClusterNodes, Workload) {
    let machines = Machines::new(folder);
    let nodes = ClusterNodes {
        folder: folder.to_owned(),
        machines,
        running: BTreeMap::new(),
        has_replaced_node: false,
    };
    let db = Db::open(nodes.data_dir(0)).unwrap();
    let workload = new_workload(&nodes.urls(), &db.verifier_key().unwrap());
    workload.prepare(&db);
    db.close().unwrap();
    let members = (0..MACHINE_COUNT).map(|machine| {
        let [client, peer] = &nodes.machines.addresses[machine];
        (nodes.data_dir(machine), MemberAddresses::new(peer.clone(), client.clone()).unwrap())
    });
    bootstrap::bootstrap_cluster(&Options::new(), &members.collect::<Vec<_>>()).unwrap();
    (nodes, workload)
}

/// Causes one fault, and repairs links and disks after a while. Returns the name of the fault.
fn inject_fault(
    nodes: &mut ClusterNodes,
    rng: &mut SeededRng,
    may_replace_node: bool,
) -> &'static str {
    let machine = if rng.chance(1, 2) {
        nodes.leader()
    } else {
        rng.next_below(MACHINE_COUNT as u64) as usize
    };
    let others = [(machine + 1) % MACHINE_COUNT, (machine + 2) % MACHINE_COUNT];
    let duration_ms =
        if rng.chance(1, 10) { 1000 + rng.next_below(9000) } else { 200 + rng.next_below(1500) };
    let fault_kind_count = if nodes.machines.has_namespaces() { 10 } else { 6 };
    let name = match rng.next_below(fault_kind_count) {
        0 | 1 => {
            nodes.stop(machine, Signal::KILL);
            "killed"
        }
        2 => {
            nodes.signal(machine, Signal::STOP);
            let_fault_last(1000 + rng.next_below(9000));
            nodes.signal(machine, Signal::CONT);
            "paused"
        }
        3 => {
            nodes.stop(machine, Signal::TERM);
            if let Ok(older) = std::env::var("BLOCKDB_OLDER") {
                nodes.start_with_program(machine, &older, &[]);
            }
            "stopped, and another version started"
        }
        4 if may_replace_node => {
            nodes.replace(machine);
            "replaced by a new node"
        }
        4 | 5 => {
            nodes.stop(machine, Signal::KILL);
            nodes.stop(others[0], Signal::KILL);
            "majority killed"
        }
        6 => {
            others.iter().for_each(|other| {
                nodes.machines.cut_link(machine, *other);
                nodes.machines.cut_link(*other, machine);
            });
            "cut off"
        }
        7 => {
            nodes.machines.cut_link(machine, others[0]);
            "one direction cut"
        }
        8 => {
            nodes.machines.slow_down(machine);
            "slow link"
        }
        _ => {
            nodes.machines.fill_disk(&nodes.folder, machine);
            "disk full"
        }
    };
    let_fault_last(duration_ms);
    nodes.machines.heal(&nodes.folder);
    name
}

#[test]
fn no_acknowledged_write_is_lost_while_processes_links_and_disks_fail() {
    run_fault_test("no_acknowledged_write_is_lost_while_processes_links_and_disks_fail", false);
}

#[test]
fn transactions_over_groups_are_serializable_while_nodes_fail_and_collections_move() {
    run_fault_test(
        "transactions_over_groups_are_serializable_while_nodes_fail_and_collections_move",
        true,
    );
}

/// Runs a command of `blockdb cluster`. Returns whether it has succeeded.
fn run_cluster_command(urls: &str, arguments: &[&str]) -> bool {
    let mut command = std::process::Command::new(blockdb_program());
    command.args(["--db", urls, "cluster"]).args(arguments);
    command.output().unwrap().status.success()
}

/// Moves two collections from group to group. A move command can fail, because nodes do.
fn move_collections_loop(workload: &Workload, move_count: &AtomicU64) {
    for round in (0..).take_while(|_| workload.is_running()) {
        let name = ["events", REGISTER_COLLECTIONS[0]][round % 2];
        let target_group = (round / 2 + 1) % 3;
        if run_cluster_command(
            &workload.urls,
            &["move", name, "--to", &target_group.to_string(), "--no-wait"],
        ) {
            move_count.fetch_add(1, Ordering::Relaxed);
        }
        // The rate of the moves is a part of the workload.
        wait::let_time_pass(Duration::from_millis(1500));
    }
}

fn run_fault_test(test: &str, has_groups: bool) {
    // Inside the namespaces, the process that has created them holds the lock.
    if !machines::is_inside_namespaces() {
        clusters::lock_exclusive_cluster_run();
    }
    if machines::rerun_in_namespaces(test) {
        return;
    }
    let default_fault_count = if std::env::var_os("BLOCKDB_FULL").is_some() { 20 } else { 5 };
    let fault_count = env_number("BLOCKDB_FAULTS", default_fault_count);
    let seed = env_number("BLOCKDB_SEED", 1);
    let folder = tempfile::tempdir().unwrap();
    let (mut nodes, workload) =
        bootstrap_nodes(folder.path(), |urls, key| Workload::new(urls.to_owned(), key.to_owned()));
    (0..MACHINE_COUNT).for_each(|machine| nodes.start(machine));
    if has_groups {
        nodes.restore_cluster_health();
        let setup_commands: [&[&str]; 3] = [
            &["add-groups", "2"],
            &["move", REGISTER_COLLECTIONS[1], "--to", "1"],
            &["move", REGISTER_COLLECTIONS[2], "--to", "2"],
        ];
        assert!(
            setup_commands.iter().all(|arguments| run_cluster_command(&workload.urls, arguments))
        );
    }
    let started = Instant::now();
    let mut fault_counts = BTreeMap::<_, u64>::new();
    let move_count = AtomicU64::new(0);
    std::thread::scope(|scope| {
        let workload = &workload;
        let state_file = folder.path().join("state");
        scope.spawn(move || workload.run_proofs(&state_file));
        for client in 1..=2 {
            scope.spawn(move || workload.run_inserts(client));
            scope.spawn(move || workload.run_transactions(client));
            scope.spawn(move || workload.run_reads(10 + client));
        }
        scope.spawn(move || workload.run_read_only_transactions(20));
        scope.spawn(move || workload.run_scans());
        if has_groups {
            scope.spawn(|| move_collections_loop(workload, &move_count));
        }
        // A guard, because the client threads must end even if this thread panics.
        let stop_guard = StopWorkloadOnDrop(workload);
        let mut rng = SeededRng::new(seed);
        for _ in 0..fault_count {
            nodes.restore_cluster_health();
            *fault_counts
                .entry(inject_fault(&mut nodes, &mut rng, fault_count >= 50))
                .or_default() += 1;
        }
        nodes.restore_cluster_health();
        wait::until("the clients have results to check", || workload.has_results());
        wait::until("a move is accepted", || !has_groups || move_count.load(Ordering::Relaxed) > 0);
        drop(stop_guard);
    });
    let db = Db::connect(&nodes.urls()).unwrap();
    let (write_count, receipt_count) = workload.check_results(&db);
    let report = db.verify(&Default::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{report:?}");
    println!(
        "seed {seed}: {write_count} writes acknowledged, {} calls unanswered, {receipt_count} receipts, {fault_count} faults in {:.0} s: \
         {fault_counts:?}",
        workload.unknown_outcome_count.load(Ordering::Relaxed),
        started.elapsed().as_secs_f64(),
    );
    assert!(write_count > 0 && receipt_count > 0);
    nodes.restore_cluster_health();
    if has_groups {
        // Running nodes compare the replicas of further groups on their own.
        let status = send_group_request(
            &nodes.urls(),
            &GroupAdminRequest::ListGroups(None),
            &Default::default(),
        )
        .unwrap();
        assert!(!status.problems.iter().any(|problem| problem.contains("differ")), "{status:?}");
        return;
    }
    // An orderly shutdown seals all records.
    for machine in 0..MACHINE_COUNT {
        nodes.stop(machine, Signal::TERM);
    }
    let open = |machine| Options::new().read_only(true).open(nodes.data_dir(machine)).unwrap();
    let ends_by_machine: Vec<_> =
        (0..MACHINE_COUNT).map(|machine| ledger_ends(open(machine).database())).collect();
    let newest = ends_by_machine
        .iter()
        .max_by_key(|ends| ends.iter().map(|end| end.end).sum::<u64>())
        .unwrap();
    assert!(!newest.is_empty());
    for machine in 0..MACHINE_COUNT {
        let diverged =
            blockdb::internals::raft::state_transfer::ledger_comparison::diverged_collections(
                open(machine).database(),
                newest,
            );
        assert_eq!(diverged.unwrap(), Vec::<bytes::Bytes>::new(), "machine {}", machine + 1);
    }
}

/// Stops the clients when it is dropped.
struct StopWorkloadOnDrop<'a>(&'a Workload);

impl Drop for StopWorkloadOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, Ordering::Relaxed);
    }
}
