//! Upgrades a cluster that an earlier build has founded, one node after the other, while a client writes.

mod answers;

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use blockdb::{ConnectOptions, Db, doc};
use blockdb_server::node::cluster::{Question, ask};

use crate::shell::cluster::free_ports;
use crate::shell::server::Server;
use crate::shell::{PATIENCE, Shell};

/// Three nodes, of which some may run the earlier build.
struct Mixed {
    shell: Shell,
    /// The path of the earlier program.
    older: String,
    /// The addresses of the three nodes for clients, and then those for other nodes.
    ports: Vec<String>,
    nodes: Vec<Option<Server>>,
}

impl Mixed {
    /// Lets the earlier build found the cluster, with a collection in each of three groups.
    fn found() -> Mixed {
        let older = std::env::var("BLOCKDB_OLDER").unwrap();
        let mut mixed =
            Mixed { shell: Shell::new(), older, ports: free_ports(6), nodes: Vec::new() };
        let ports = mixed.ports.clone();
        for at in 0..3 {
            let addresses = format!("--listen {} --peer-listen {}", ports[at], ports[at + 3]);
            let mut command = mixed.shell.prepare(Command::new(&mixed.older));
            command.args(["--db", &format!("node-{at}"), "serve"]);
            if at == 0 {
                mixed.shell.ok(&format!("'{}' --db node-0 cluster init {addresses}", mixed.older));
            } else {
                command.args(["--join", &ports[3]]).args(addresses.split(' '));
            }
            mixed.nodes.push(Some(Server::of(command)));
        }
        mixed.await_health();
        mixed.older("cluster add-groups 2");
        for (group, name) in ["events", "left", "right"].into_iter().enumerate() {
            mixed.older(&format!("create {name} --group {group}"));
        }
        mixed
    }

    fn url(&self, at: usize) -> String {
        format!("http://{}", self.ports[at])
    }

    fn urls(&self) -> String {
        [0, 1, 2].map(|at| self.url(at)).join(",")
    }

    /// Runs the earlier command on the cluster.
    #[track_caller]
    fn older(&self, arguments: &str) -> String {
        self.shell.ok(&format!("'{}' --db {} {arguments}", self.older, self.urls()))
    }

    /// Waits until the leader knows three voters and no problem except their versions.
    fn await_health(&self) {
        let begun = Instant::now();
        loop {
            let all = [0, 1, 2].map(|at| ask(&self.url(at), Question::Status));
            let is_healthy = all.iter().flatten().any(|status| {
                let votes = status.nodes.iter().filter(|node| node.role != "learner").count();
                let is_fine = status.problems.iter().all(|problem| problem.contains("version"));
                status.node == status.leader && votes == 3 && is_fine
            });
            if is_healthy {
                return;
            }
            assert!(begun.elapsed() < PATIENCE, "{all:?}");
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Starts a node again with this build. It asks for leases, which earlier nodes neither grant nor wait for.
    fn upgrade(&mut self, at: usize) {
        assert!(self.nodes[at].take().unwrap().terminate().success());
        let mut command = self.shell.blockdb(&format!("--db node-{at} serve"));
        command.env("BLOCKDB_CLUSTER_READ_LEASES", "true");
        self.nodes[at] = Some(Server::of(command));
        self.await_health();
    }

    /// Lets each node lead group 0, and uses the cluster with the earlier command. `written` counts its records.
    fn use_with_each_leader(&self, written: &mut u64) {
        for leader in 1..=3 {
            self.older(&format!("cluster transfer-leader {leader}"));
            *written += 1;
            self.older(&format!("insert events --key e-{written} '{{}}'"));
            for at in 0..3 {
                let options = ConnectOptions::new().reads("linearizable".parse().unwrap());
                let events = options.connect(&self.url(at)).unwrap().collection("events");
                assert_eq!(events.count().unwrap(), *written);
            }
        }
        // The collection returns to its group, so that it passes all of them.
        for group in [1, 2, 0] {
            self.older(&format!("cluster move events --to {group}"));
        }
    }
}

impl Drop for Mixed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.nodes.iter().flatten().for_each(|node| eprintln!("{}", node.log()));
        }
    }
}

/// Writes pairs of records to two groups until `is_over`. Returns the keys of the acknowledged transactions.
fn write_pairs(urls: &str, is_over: &AtomicBool) -> Vec<String> {
    let db = Db::connect(urls).unwrap();
    let write = |key: &String| {
        std::thread::sleep(Duration::from_millis(20));
        let tx = db.begin(Default::default())?;
        for name in ["left", "right"] {
            tx.collection(name).insert((key.clone(), doc! {}))?;
        }
        tx.commit()
    };
    let keys = (0..).take_while(|_| !is_over.load(Ordering::Relaxed)).map(|n| format!("pair-{n}"));
    keys.filter(|key| write(key).is_ok()).collect()
}

#[test]
#[ignore = "`cargo xtask upgrade REVISION` builds the earlier program"]
fn nodes_of_an_earlier_build_and_of_this_one_run_in_one_cluster() {
    static IS_OVER: AtomicBool = AtomicBool::new(false);
    let (mut mixed, mut written) = (Mixed::found(), 0);
    let urls = mixed.urls();
    let writer = std::thread::spawn(move || write_pairs(&urls, &IS_OVER));
    for at in 0..3 {
        mixed.upgrade(at);
        mixed.use_with_each_leader(&mut written);
        // An earlier node restarts while others run this build.
        if at < 2 {
            mixed.nodes[2].take().unwrap().kill();
            let mut command = mixed.shell.prepare(Command::new(&mixed.older));
            command.args(["--db", "node-2", "serve"]);
            mixed.nodes[2] = Some(Server::of(command));
            mixed.await_health();
        }
    }
    IS_OVER.store(true, Ordering::Relaxed);
    let acknowledged = writer.join().unwrap();
    let db = Db::connect(&mixed.urls()).unwrap();
    let [left, right] = ["left", "right"].map(|name| {
        let records = db.collection(name).scan(..).all().unwrap();
        records.into_iter().map(|record| record.key).collect::<Vec<_>>()
    });
    assert_eq!(left, right);
    assert!(acknowledged.len() > 50 && acknowledged.iter().all(|key| left.contains(key)));
    let report = db.verify(&Default::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
    println!("{} transactions were acknowledged during the upgrade", acknowledged.len());
}
