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
mod work;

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
use machines::{MACHINES, Machines};
use rustix::process::{Pid, Signal, kill_process};
use work::{SHELVES, Work};

/// A node that lacks fewer log entries counts as up to date.
const BEHIND_ENTRIES_MAX: u64 = 100;

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// The path of the `blockdb` program.
fn program() -> String {
    std::env::var("BLOCKDB_COMMAND").unwrap_or_else(|_| env!("CARGO_BIN_EXE_blockdb").to_owned())
}

/// Lets a fault last for this time. The checks must hold for any length.
fn let_fault_last(ms: u64) {
    wait::let_time_pass(Duration::from_millis(ms));
}

/// The nodes of the cluster, one per machine. They have the short elections of the default settings.
struct Nodes {
    folder: PathBuf,
    machines: Machines,
    running: BTreeMap<usize, Child>,
    /// Whether a node was replaced since the last recovery.
    has_replaced: bool,
}

impl Nodes {
    fn url(&self, machine: usize) -> String {
        format!("http://{}", self.machines.addresses[machine][0])
    }

    fn urls(&self) -> String {
        (0..MACHINES).map(|machine| self.url(machine)).collect::<Vec<_>>().join(",")
    }

    fn data(&self, machine: usize) -> PathBuf {
        self.machines.folder(&self.folder, machine).join("data")
    }

    fn start_as(&mut self, machine: usize, program: &str, arguments: &[&str]) {
        let log = self.folder.join(format!("log-{}", machine + 1));
        let log = File::options().create(true).append(true).open(log).unwrap();
        let mut command = self.machines.command(machine, program);
        command.arg("--db").arg(self.data(machine)).args(["serve", "--insecure"]).args(arguments);
        // The file system of a node is small, which would raise the alert for low disk space.
        command.env("BLOCKDB_ALERTS_DISK_FREE_BYTES_MIN", "1");
        command.stdout(log.try_clone().unwrap()).stderr(log);
        self.running.insert(machine, command.spawn().unwrap());
    }

    fn start(&mut self, machine: usize) {
        self.start_as(machine, &program(), &[]);
    }

    fn signal(&self, machine: usize, signal: Signal) {
        let pid = Pid::from_raw(self.running[&machine].id() as i32).unwrap();
        kill_process(pid, signal).unwrap();
    }

    /// Sends `signal` to a node and waits until the process has ended.
    fn end(&mut self, machine: usize, signal: Signal) {
        self.signal(machine, signal);
        self.running.remove(&machine).unwrap().wait().unwrap();
    }

    /// Waits for a leader and returns its machine.
    fn leader(&self) -> usize {
        let leader_known_to = |machine: usize| {
            let status = send_node_request(&self.url(machine), NodeAdminRequest::Status).ok()?;
            let leader = status.nodes.iter().find(|node| node.node == status.leader)?;
            (0..MACHINES).find(|at| leader.client_address == self.machines.addresses[*at][0])
        };
        wait::until_some("a node leads", || (0..MACHINES).find_map(leader_known_to))
    }

    /// Restarts stopped nodes, and waits until all nodes are voters and nearly up to date.
    fn recover(&mut self) {
        self.wait_for_all();
        if std::mem::take(&mut self.has_replaced) {
            // A new voter is added in two steps. Between them, decisions also need a majority of the old voters, and
            // there are only two of those. The status does not show the second step, but the leader appends it to the
            // log as soon as the first one is committed. The clients add the other entries.
            let applied = || {
                send_node_request(&self.url(self.leader()), NodeAdminRequest::Status)
                    .map(|it| it.applied)
            };
            let first_step = wait::until_ok("the leader responds", applied);
            wait::until("many entries follow the first step", || {
                applied().is_ok_and(|entry| entry > first_step + 2 * BEHIND_ENTRIES_MAX)
            });
            self.wait_for_all();
        }
    }

    fn wait_for_all(&mut self) {
        for machine in 0..MACHINES {
            let has_ended = |child: &mut Child| child.try_wait().unwrap().is_some();
            if self.running.get_mut(&machine).is_none_or(has_ended) {
                self.start(machine);
            }
        }
        wait::until_ok("all nodes are voters and up to date", || {
            let leader = self.leader();
            let status = send_node_request(&self.url(leader), NodeAdminRequest::Status);
            let is_whole = status.as_ref().is_ok_and(|status| {
                let is_close =
                    |behind: Option<u64>| behind.is_none_or(|behind| behind < BEHIND_ENTRIES_MAX);
                let heard = |ms: Option<u64>| ms.is_none_or(|ms| ms < 1000);
                let is_well = |node: &blockdb_proto::cluster::NodeStatus| {
                    node.role != "learner" && is_close(node.behind) && heard(node.silent_ms)
                };
                status.nodes.len() == MACHINES && status.nodes.iter().all(is_well)
            });
            if is_whole { Ok(()) } else { Err(format!("{status:?}")) }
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
        (0..MACHINES).map(log).collect()
    }

    /// Removes a node permanently. A new node with an empty folder takes its place.
    fn replace(&mut self, machine: usize) {
        self.end(machine, Signal::KILL);
        self.has_replaced = true;
        let helper = (machine + 1) % MACHINES;
        let address = &self.machines.addresses[machine];
        wait::until("the node is removed", || {
            let status = send_node_request(&self.url(helper), NodeAdminRequest::Status);
            let nodes = status.map(|status| status.nodes).unwrap_or_default();
            let Some(old) = nodes.iter().find(|node| node.client_address == address[0]) else {
                return !nodes.is_empty();
            };
            // This fails while the other nodes still regard the old node as the leader.
            drop(send_node_request(&self.url(helper), NodeAdminRequest::Remove(old.node)));
            false
        });
        std::fs::remove_dir_all(self.data(machine)).unwrap();
        let [own, peer] = address.clone();
        let seeds: Vec<String> = (0..MACHINES)
            .filter(|other| *other != machine)
            .map(|other| self.machines.addresses[other][1].clone())
            .collect();
        let arguments = ["--join", &seeds.join(","), "--listen", &own, "--peer-listen", &peer];
        self.start_as(machine, &program(), &arguments);
    }
}

impl Drop for Nodes {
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

fn found(folder: &Path, work: impl FnOnce(&str, &str) -> Work) -> (Nodes, Work) {
    let machines = Machines::new(folder);
    let nodes = Nodes {
        folder: folder.to_owned(),
        machines,
        running: BTreeMap::new(),
        has_replaced: false,
    };
    let db = Db::open(nodes.data(0)).unwrap();
    let work = work(&nodes.urls(), &db.verifier_key().unwrap());
    work.prepare(&db);
    db.close().unwrap();
    let members = (0..MACHINES).map(|machine| {
        let [client, peer] = &nodes.machines.addresses[machine];
        (nodes.data(machine), MemberAddresses::new(peer.clone(), client.clone()).unwrap())
    });
    bootstrap::bootstrap_cluster(&Options::new(), &members.collect::<Vec<_>>()).unwrap();
    (nodes, work)
}

/// Causes one fault, and repairs links and disks after a while. Returns the name of the fault.
fn fail(nodes: &mut Nodes, dice: &mut SeededRng, replaces: bool) -> &'static str {
    let machine = match dice.chance(1, 2) {
        true => nodes.leader(),
        false => dice.below(MACHINES as u64) as usize,
    };
    let others = [(machine + 1) % MACHINES, (machine + 2) % MACHINES];
    let while_ms = match dice.chance(1, 10) {
        true => 1000 + dice.below(9000),
        false => 200 + dice.below(1500),
    };
    let kinds = if nodes.machines.are_real() { 10 } else { 6 };
    let name = match dice.below(kinds) {
        0 | 1 => {
            nodes.end(machine, Signal::KILL);
            "killed"
        }
        2 => {
            nodes.signal(machine, Signal::STOP);
            let_fault_last(1000 + dice.below(9000));
            nodes.signal(machine, Signal::CONT);
            "paused"
        }
        3 => {
            nodes.end(machine, Signal::TERM);
            if let Ok(older) = std::env::var("BLOCKDB_OLDER") {
                nodes.start_as(machine, &older, &[]);
            }
            "stopped, and another version started"
        }
        4 if replaces => {
            nodes.replace(machine);
            "replaced by a new node"
        }
        4 | 5 => {
            nodes.end(machine, Signal::KILL);
            nodes.end(others[0], Signal::KILL);
            "majority killed"
        }
        6 => {
            others.iter().for_each(|other| {
                nodes.machines.cut(machine, *other);
                nodes.machines.cut(*other, machine);
            });
            "cut off"
        }
        7 => {
            nodes.machines.cut(machine, others[0]);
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
    let_fault_last(while_ms);
    nodes.machines.heal(&nodes.folder);
    name
}

#[test]
fn no_acknowledged_write_is_lost_while_processes_links_and_disks_fail() {
    run("no_acknowledged_write_is_lost_while_processes_links_and_disks_fail", false);
}

#[test]
fn transactions_over_groups_are_serializable_while_nodes_fail_and_collections_move() {
    run("transactions_over_groups_are_serializable_while_nodes_fail_and_collections_move", true);
}

/// Runs a command of `blockdb cluster`. Returns whether it has succeeded.
fn ordered(urls: &str, arguments: &[&str]) -> bool {
    let mut command = std::process::Command::new(program());
    command.args(["--db", urls, "cluster"]).args(arguments);
    command.output().unwrap().status.success()
}

/// Moves two collections from group to group. An order can fail, because nodes do.
fn keep_moving(work: &Work, moved: &AtomicU64) {
    for turn in (0..).take_while(|_| work.goes_on()) {
        let name = ["events", SHELVES[0]][turn % 2];
        let to = (turn / 2 + 1) % 3;
        if ordered(&work.urls, &["move", name, "--to", &to.to_string(), "--no-wait"]) {
            moved.fetch_add(1, Ordering::Relaxed);
        }
        // The rate of the moves is a part of the workload.
        wait::let_time_pass(Duration::from_millis(1500));
    }
}

fn run(test: &str, has_groups: bool) {
    // Inside the namespaces, the process that has created them holds the lock.
    if !machines::is_inside() {
        clusters::run_alone();
    }
    if machines::ran_inside(test) {
        return;
    }
    let usual = if std::env::var_os("BLOCKDB_FULL").is_some() { 20 } else { 5 };
    let faults = variable("BLOCKDB_FAULTS", usual);
    let seed = variable("BLOCKDB_SEED", 1);
    let folder = tempfile::tempdir().unwrap();
    let (mut nodes, work) =
        found(folder.path(), |urls, key| Work::new(urls.to_owned(), key.to_owned()));
    (0..MACHINES).for_each(|machine| nodes.start(machine));
    if has_groups {
        nodes.recover();
        let orders: [&[&str]; 3] = [
            &["add-groups", "2"],
            &["move", SHELVES[1], "--to", "1"],
            &["move", SHELVES[2], "--to", "2"],
        ];
        assert!(orders.iter().all(|order| ordered(&work.urls, order)));
    }
    let begun = Instant::now();
    let mut counts = BTreeMap::<_, u64>::new();
    let moved = AtomicU64::new(0);
    std::thread::scope(|scope| {
        let work = &work;
        let state = folder.path().join("state");
        scope.spawn(move || work.prove(&state));
        for client in 1..=2 {
            scope.spawn(move || work.insert(client));
            scope.spawn(move || work.transact(client));
            scope.spawn(move || work.read(10 + client));
        }
        scope.spawn(move || work.survey(20));
        scope.spawn(move || work.scan());
        if has_groups {
            scope.spawn(|| keep_moving(work, &moved));
        }
        // A guard, because the client threads must end even if this thread panics.
        let ending = Ending(work);
        let mut dice = SeededRng::new(seed);
        for _ in 0..faults {
            nodes.recover();
            *counts.entry(fail(&mut nodes, &mut dice, faults >= 50)).or_default() += 1;
        }
        nodes.recover();
        wait::until("the clients have results to check", || work.has_results());
        wait::until("a move is accepted", || !has_groups || moved.load(Ordering::Relaxed) > 0);
        drop(ending);
    });
    let db = Db::connect(&nodes.urls()).unwrap();
    let (writes, receipts) = work.judge(&db);
    let report = db.verify(&Default::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{report:?}");
    println!(
        "seed {seed}: {writes} writes acknowledged, {} calls unanswered, {receipts} receipts, {faults} faults in {:.0} s: \
         {counts:?}",
        work.unanswered.load(Ordering::Relaxed),
        begun.elapsed().as_secs_f64(),
    );
    assert!(writes > 0 && receipts > 0);
    nodes.recover();
    if has_groups {
        // Running nodes compare the replicas of further groups on their own.
        let status =
            send_group_request(&nodes.urls(), &GroupAdminRequest::Show(None), &Default::default())
                .unwrap();
        assert!(!status.problems.iter().any(|problem| problem.contains("differ")), "{status:?}");
        return;
    }
    // An orderly shutdown seals all records.
    for machine in 0..MACHINES {
        nodes.end(machine, Signal::TERM);
    }
    let open = |machine| Options::new().read_only(true).open(nodes.data(machine)).unwrap();
    let all: Vec<_> = (0..MACHINES).map(|machine| ledger_ends(open(machine).database())).collect();
    let newest = all.iter().max_by_key(|ends| ends.iter().map(|end| end.end).sum::<u64>()).unwrap();
    assert!(!newest.is_empty());
    for machine in 0..MACHINES {
        let differing =
            blockdb::internals::raft::state_transfer::ledger_comparison::diverged_collections(
                open(machine).database(),
                newest,
            );
        assert_eq!(differing.unwrap(), Vec::<bytes::Bytes>::new(), "machine {}", machine + 1);
    }
}

/// Stops the clients when it is dropped.
struct Ending<'a>(&'a Work);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}
