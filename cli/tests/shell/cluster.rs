//! A cluster of three node processes, which tests can kill and restart. Only one such cluster runs at a time, so a test
//! must create it on its own thread.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    dead_code,
    reason = "a part of tests, which look at processes themselves; not each uses all of it"
)]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use blockdb::internals::raft::MemberAddresses;
use blockdb::internals::raft::membership::bootstrap;
use blockdb::{ConnectOptions, Db, Options};
use blockdb_server::node::cluster::{NodeAdminRequest, send_node_request_with_options};
#[cfg(unix)]
use blockdb_test_support::process::Signal;
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{clusters, ports, process, wait};

/// The nodes that found a cluster.
const INITIAL_NODES: [u64; 3] = [1, 2, 3];

/// How long followers wait for a silent leader before they elect another one.
#[derive(Clone, Copy)]
pub enum ElectionTimeout {
    /// 4.5 to 6 seconds, so that a busy machine does not change the leader. A longer time is not possible, because a request
    /// waits only 8 seconds for a new leader.
    Long,
    /// 1.5 to 2 seconds, which is the default of the product. For tests of failovers, which must tolerate further elections.
    Short,
}

impl ElectionTimeout {
    /// The environment variable that sets this time. All nodes of a cluster need the same value.
    pub fn env_variable(self) -> (&'static str, &'static str) {
        let election_ms = match self {
            ElectionTimeout::Long => "1500",
            ElectionTimeout::Short => "500",
        };
        ("BLOCKDB_CLUSTER_ELECTION_MS", election_ms)
    }
}

/// A cluster whose nodes store their data below one folder.
pub struct Cluster {
    folder: PathBuf,
    /// The client address of each node.
    pub addresses: BTreeMap<u64, String>,
    running_nodes: BTreeMap<u64, ServerProcess>,
    /// The verifier key of the cluster's database.
    pub verifier_key: String,
    /// The folder with certificates, if the nodes use TLS.
    certs: Option<PathBuf>,
    /// Options for connections with the rights of an operator.
    pub connect_options: ConnectOptions,
    /// The elections of the nodes that start from now on. They are long unless the test changes this.
    pub election_timeout: ElectionTimeout,
    /// Environment variables of the nodes that start from now on.
    pub env_variables: Vec<(&'static str, String)>,
    /// The nodes that run `blockdb-server` from their next start on.
    pub small_nodes: Vec<u64>,
}

impl Cluster {
    /// Creates a cluster of three nodes and starts them. `prepare` can fill the database first.
    pub fn start(folder: &Path, prepare: impl FnOnce(&Db)) -> Cluster {
        let mut cluster = Cluster::create(folder, prepare);
        cluster.start_all();
        cluster
    }

    /// [`Cluster::start`] with [`ElectionTimeout::Short`].
    pub fn start_with_short_elections(folder: &Path, prepare: impl FnOnce(&Db)) -> Cluster {
        let mut cluster = Cluster::create(folder, prepare);
        cluster.election_timeout = ElectionTimeout::Short;
        cluster.start_all();
        cluster
    }

    /// [`Cluster::start`] with certificates and tokens. `prepare` returns the connection options of an operator.
    pub fn start_with(
        folder: &Path,
        certs: Option<&Path>,
        prepare: impl FnOnce(&Db) -> ConnectOptions,
    ) -> Cluster {
        let mut cluster = Cluster::create_with(folder, certs, prepare);
        cluster.start_all();
        cluster
    }

    /// Creates the folders of three nodes. The test can change their settings before it calls [`Cluster::start_all`].
    pub fn create(folder: &Path, prepare: impl FnOnce(&Db)) -> Cluster {
        Cluster::create_with(folder, None, |db| {
            prepare(db);
            ConnectOptions::new()
        })
    }

    fn create_with(
        folder: &Path,
        certs: Option<&Path>,
        prepare: impl FnOnce(&Db) -> ConnectOptions,
    ) -> Cluster {
        clusters::lock_exclusive_cluster_run();
        let mut addresses = BTreeMap::new();
        let mut members = Vec::new();
        for node in INITIAL_NODES {
            let node_folder = folder.join(format!("node-{node}"));
            std::fs::create_dir_all(&node_folder).unwrap();
            let address = ports::reserve_address();
            let member = MemberAddresses::new(ports::reserve_address(), address.clone()).unwrap();
            members.push((node_folder.join("data"), member));
            addresses.insert(node, address);
        }
        let db = Db::open(&members[0].0).unwrap();
        let verifier_key = db.verifier_key().unwrap();
        let options = prepare(&db);
        db.close().unwrap();
        bootstrap::bootstrap_cluster(&Options::new(), &members).unwrap();
        Cluster {
            folder: folder.to_owned(),
            addresses,
            running_nodes: BTreeMap::new(),
            verifier_key,
            certs: certs.map(Path::to_owned),
            connect_options: options,
            election_timeout: ElectionTimeout::Long,
            env_variables: Vec::new(),
            small_nodes: Vec::new(),
        }
    }

    /// Starts the stopped nodes 1 to 3 at the same time, and waits until all nodes follow a leader.
    pub fn start_all(&mut self) {
        self.start_nodes(&INITIAL_NODES);
        self.await_followers_caught_up();
    }

    /// Starts stopped nodes at the same time.
    pub fn start_nodes(&mut self, nodes: &[u64]) {
        let cluster = &*self;
        let servers: Vec<ServerProcess> = std::thread::scope(|scope| {
            let start = |&node: &u64| scope.spawn(move || cluster.serve(node, &[]));
            let threads: Vec<_> = nodes.iter().map(start).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        self.running_nodes.extend(nodes.iter().copied().zip(servers));
    }

    /// Starts a stopped node.
    pub fn start_node(&mut self, node: u64) {
        self.start_node_with(node, &[]);
    }

    /// [`Cluster::start_node`] with further arguments.
    pub fn start_node_with(&mut self, node: u64, extra_arguments: &[&str]) {
        let server = self.serve(node, extra_arguments);
        self.running_nodes.insert(node, server);
    }

    fn serve(&self, node: u64, extra_arguments: &[&str]) -> ServerProcess {
        let folder = self.folder.join(format!("node-{node}"));
        let mut arguments = [&["--listen", &self.addresses[&node]], extra_arguments].concat();
        if let Some(certs) = &self.certs {
            arguments.extend(["--auth", "--certs", certs.to_str().unwrap()]);
        }
        let mut variables = vec![self.election_timeout.env_variable()];
        variables.extend(self.env_variables.iter().map(|(name, value)| (*name, value.as_str())));
        let is_small = self.small_nodes.contains(&node);
        let program =
            if is_small { process::small_server_command() } else { process::blockdb_command() };
        ServerProcess::start_program(program, &folder, &arguments, &variables)
    }

    /// Lets a new node join, with these further arguments. Returns its number in this value, which the cluster may skip.
    pub fn join_new_node(&mut self, extra_arguments: &[&str]) -> u64 {
        let status = send_node_request_with_options(
            &self.urls(),
            NodeAdminRequest::Status,
            &self.connect_options,
        )
        .unwrap();
        let peer_addresses: Vec<&str> =
            status.nodes.iter().map(|node| node.peer_address.as_str()).collect();
        let peer = ports::reserve_address();
        let node = self.addresses.len() as u64 + 1;
        self.addresses.insert(node, ports::reserve_address());
        std::fs::create_dir(self.folder.join(format!("node-{node}"))).unwrap();
        self.start_node_with(
            node,
            &[&["--join", &peer_addresses.join(","), "--peer-listen", &peer], extra_arguments]
                .concat(),
        );
        node
    }

    /// Lets a new node join, and waits until it has `role`.
    pub fn join_and_await_role(&mut self, role: &str) -> u64 {
        let node = self.join_new_node(&[]);
        wait::until_ok(&format!("node {node} has the role {role}"), || {
            match send_node_request_with_options(
                &self.url(node),
                NodeAdminRequest::Status,
                &self.connect_options,
            ) {
                Ok(it)
                    if it
                        .nodes
                        .iter()
                        .any(|member| member.node == it.node && member.role == role) =>
                {
                    Ok(node)
                }
                other => Err(format!("{other:?}")),
            }
        })
    }

    /// The end of the log of each running node.
    pub fn logs(&self) -> String {
        let log_tail = |node: &u64| {
            let log = self.log(*node);
            let lines: Vec<&str> = log.lines().collect();
            format!("node {node}:\n{}\n", lines[lines.len().saturating_sub(25)..].join("\n"))
        };
        self.running_nodes.keys().map(log_tail).collect()
    }

    /// The log of a running node, from its start.
    pub fn log(&self, node: u64) -> String {
        let server = &self.running_nodes[&node];
        server.startup_log.clone() + &server.log()
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, node: u64) {
        self.running_nodes.remove(&node).unwrap().kill();
    }

    /// Asks all nodes at once to end, and waits until they have ended.
    pub fn terminate_all(&mut self) {
        let nodes = std::mem::take(&mut self.running_nodes).into_values();
        let threads: Vec<_> =
            nodes.map(|node| std::thread::spawn(move || node.terminate())).collect();
        for handle in threads {
            assert!(handle.join().unwrap().success());
        }
    }

    /// Pauses the process of a node until it is killed or resumed.
    #[cfg(unix)]
    pub fn pause(&self, node: u64) {
        self.running_nodes[&node].signal(Signal::STOP);
    }

    /// Lets a paused node continue.
    #[cfg(unix)]
    pub fn resume(&self, node: u64) {
        self.running_nodes[&node].signal(Signal::CONT);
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

    /// Waits until a running node leads, and returns its number.
    pub fn leader(&self) -> u64 {
        // Only the node itself is believed, because followers still name a leader that has restarted.
        let is_leader = |node: &u64| {
            let status = send_node_request_with_options(
                &self.url(*node),
                NodeAdminRequest::Status,
                &self.connect_options,
            );
            status.is_ok_and(|status| status.leader == status.node)
        };
        wait::until_some("a node leads", || self.running_nodes.keys().copied().find(is_leader))
    }

    /// Waits until all nodes have the whole log of a leader.
    pub fn await_followers_caught_up(&self) {
        // Only the leader knows how far the other nodes lag.
        wait::until_ok("all nodes follow the leader", || {
            match send_node_request_with_options(
                &self.url(self.leader()),
                NodeAdminRequest::Status,
                &self.connect_options,
            ) {
                Ok(it)
                    if it
                        .nodes
                        .iter()
                        .all(|member| member.node == it.node || member.behind == Some(0)) =>
                {
                    Ok(())
                }
                other => Err(format!("{other:?}")),
            }
        });
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.logs());
        }
    }
}
