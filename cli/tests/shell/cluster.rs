//! A cluster of three node processes, which tests can kill and restart.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    dead_code,
    reason = "a part of tests, which look at processes themselves; not each uses all of it"
)]

use std::collections::BTreeMap;
use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use blockdb::internals::cluster::Member;
use blockdb::internals::cluster::membership::founding;
use blockdb::{ConnectOptions, Db, Options};
use blockdb_server::node::cluster::{Question, ask_as};

use super::PATIENCE;
use super::server::Server;

/// A cluster whose nodes store their data below one folder.
pub struct Cluster {
    folder: PathBuf,
    /// The client address of each node.
    pub addresses: BTreeMap<u64, String>,
    running: BTreeMap<u64, Server>,
    /// The verifier key of the cluster's database.
    pub key: String,
    /// The folder with certificates, if the nodes use TLS.
    certs: Option<PathBuf>,
    /// Options for connections with the rights of an operator.
    pub options: ConnectOptions,
    /// Environment variables of the nodes that start from now on.
    pub variables: Vec<(&'static str, String)>,
}

/// Finds ports that stay free while a node is not yet started, or killed. They are below the range that the system assigns to
/// other sockets. Until this process ends, it occupies the same ports of UDP, so that no other test chooses them.
pub fn free_ports(count: usize) -> Vec<String> {
    static RESERVED: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());
    let reserve = |port: u32| {
        let address = format!("127.0.0.1:{port}");
        let reservation = UdpSocket::bind(&address).ok()?;
        TcpListener::bind(&address).ok()?;
        RESERVED.lock().unwrap().push(reservation);
        Some(address)
    };
    let first = 21_000 + std::process::id() % 500 * 20;
    let ports: Vec<String> = (first..32_000).filter_map(reserve).take(count).collect();
    assert_eq!(ports.len(), count, "too few ports are free");
    ports
}

impl Cluster {
    /// Creates a cluster of three nodes and starts them. `prepare` can fill the database first.
    pub fn start(folder: &Path, prepare: impl FnOnce(&Db)) -> Cluster {
        Cluster::start_with(folder, None, |db| {
            prepare(db);
            ConnectOptions::new()
        })
    }

    /// [`Cluster::start`] with certificates and tokens. `prepare` returns the connection options of an operator.
    pub fn start_with(
        folder: &Path,
        certs: Option<&Path>,
        prepare: impl FnOnce(&Db) -> ConnectOptions,
    ) -> Cluster {
        let ports = free_ports(6);
        let dir = |node: u64| folder.join(format!("node-{node}"));
        let mut nodes = Vec::new();
        for node in 1..=3 {
            std::fs::create_dir_all(dir(node)).unwrap();
            let [client, peer] = [&ports[node as usize - 1], &ports[node as usize + 2]];
            nodes
                .push((dir(node).join("data"), Member::new(peer.clone(), client.clone()).unwrap()));
        }
        let db = Db::open(&nodes[0].0).unwrap();
        let key = db.verifier_key().unwrap();
        let options = prepare(&db);
        db.close().unwrap();
        founding::found_together(&Options::new(), &nodes).unwrap();
        let addresses = (1..).zip(ports.into_iter().take(3)).collect();
        let running = BTreeMap::new();
        let (folder, certs) = (folder.to_owned(), certs.map(Path::to_owned));
        let variables = Vec::new();
        let mut cluster = Cluster { folder, addresses, running, key, certs, options, variables };
        (1..=3).for_each(|node| cluster.start_node(node));
        cluster
    }

    /// Starts a stopped node.
    pub fn start_node(&mut self, node: u64) {
        self.start_node_with(node, &[]);
    }

    /// Lets a new node join, with these further arguments. Returns its number in this value, which the cluster may skip.
    pub fn join(&mut self, more: &[&str]) -> u64 {
        let status = ask_as(&self.urls(), Question::Status, &self.options).unwrap();
        let seeds: Vec<&str> = status.nodes.iter().map(|node| node.peer_address.as_str()).collect();
        let [own, peer] = <[String; 2]>::try_from(free_ports(2)).unwrap();
        let node = self.addresses.len() as u64 + 1;
        self.addresses.insert(node, own);
        std::fs::create_dir(self.folder.join(format!("node-{node}"))).unwrap();
        self.start_node_with(
            node,
            &[&["--join", &seeds.join(","), "--peer-listen", &peer], more].concat(),
        );
        node
    }

    /// The end of the log of each running node.
    pub fn logs(&self) -> String {
        let end = |node: &u64| {
            let log = self.log(*node);
            let lines: Vec<&str> = log.lines().collect();
            format!("node {node}:\n{}\n", lines[lines.len().saturating_sub(25)..].join("\n"))
        };
        self.running.keys().map(end).collect()
    }

    /// [`Cluster::start_node`] with further arguments.
    pub fn start_node_with(&mut self, node: u64, more: &[&str]) {
        let folder = self.folder.join(format!("node-{node}"));
        let mut arguments = [&["--listen", &self.addresses[&node]], more].concat();
        if let Some(certs) = &self.certs {
            arguments.extend(["--auth", "--certs", certs.to_str().unwrap()]);
        }
        let variables = self.variables.iter().map(|(name, value)| (*name, value.as_str()));
        let server = Server::start_in(&folder, &arguments, &variables.collect::<Vec<_>>());
        self.running.insert(node, server);
    }

    /// The log of a running node.
    pub fn log(&self, node: u64) -> String {
        self.running[&node].log()
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, node: u64) {
        self.running.remove(&node).unwrap().kill();
    }

    /// Asks all nodes at once to end, and waits until they have ended.
    pub fn terminate(&mut self) {
        let nodes = std::mem::take(&mut self.running).into_values();
        let ending: Vec<_> =
            nodes.map(|node| std::thread::spawn(move || node.terminate())).collect();
        for ended in ending {
            assert!(ended.join().unwrap().success());
        }
    }

    /// Pauses the process of a node until it is killed or resumed.
    #[cfg(unix)]
    pub fn pause(&self, node: u64) {
        self.running[&node].signal(super::process::Signal::STOP);
    }

    /// Lets a paused node continue.
    #[cfg(unix)]
    pub fn resume(&self, node: u64) {
        self.running[&node].signal(super::process::Signal::CONT);
    }

    /// The URLs of all nodes, separated by commas, as clients expect them.
    pub fn urls(&self) -> String {
        let urls: Vec<_> = self.addresses.keys().map(|node| self.url(*node)).collect();
        urls.join(",")
    }

    /// The URL of one node.
    pub fn url(&self, node: u64) -> String {
        let scheme = if self.certs.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.addresses[&node])
    }

    /// Waits until a running node leads, and returns its id.
    pub fn leader(&self) -> u64 {
        let begun = Instant::now();
        while begun.elapsed() < PATIENCE {
            for node in self.running.keys() {
                let status = ask_as(&self.url(*node), Question::Status, &self.options);
                let leader = status.map_or(0, |status| status.leader);
                if self.running.contains_key(&leader) {
                    return leader;
                }
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        panic!("no node leads");
    }
}
