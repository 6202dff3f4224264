//! A cluster with several groups uploads its backups straight to a bucket, without a local copy, and a new
//! cluster restores them with their groups. moto is a local mock of S3.

#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // This test uses real processes and clocks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};

use blockdb::proof::VerifierKeys;
use blockdb::{Code, CollectionOptions, ConnectOptions, Db, EraseOptions, MasterKey, doc};
use blockdb_server::node::cluster::{GroupAdminRequest, GroupsResponse, send_group_request};
use blockdb_storage::ObjectStorage;
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{clusters, ports, wait};

use crate::moto::{Moto, ProxyFault, start_proxy};
use crate::shell::cluster::ElectionTimeout;
use crate::shell::{CommandOutput, Shell};
use crate::storage_faults::aws_variables;

const BACKUP_URL: &str = "s3://plain/shop";

/// Decides which request to the bucket gets no answer.
#[derive(Default)]
struct RequestTrap {
    armed_pattern: Option<(RequestPattern, Sender<()>)>,
    /// The number of such requests of each node so far.
    match_counts: BTreeMap<u64, u32>,
    /// The node and the path of the request.
    caught_request: Option<(u64, String)>,
}

/// The request that a trap waits for.
#[derive(Clone, Copy)]
struct RequestPattern {
    nodes: &'static [u64],
    method: &'static str,
    /// A part of its path.
    path_part: &'static str,
    /// How many such requests of its node come before it.
    skip_count: u32,
}

impl RequestTrap {
    fn new(pattern: RequestPattern, notify: Sender<()>) -> RequestTrap {
        RequestTrap { armed_pattern: Some((pattern, notify)), ..RequestTrap::default() }
    }

    /// Returns the fault of a request. Only parts are stored in spite of it.
    fn fault_for(&mut self, node: u64, method: &str, path: &str) -> Option<ProxyFault> {
        let pattern = self.armed_pattern.as_ref()?.0;
        if !pattern.nodes.contains(&node)
            || method != pattern.method
            || !path.contains(pattern.path_part)
        {
            return None;
        }
        let match_count = self.match_counts.entry(node).or_default();
        *match_count += 1;
        let (_, notify_tx) = self.armed_pattern.take_if(|_| *match_count > pattern.skip_count)?;
        self.caught_request = Some((node, path.to_owned()));
        Some(ProxyFault::NeverAnswered { is_forwarded: path.contains("/parts/"), notify_tx })
    }
}

/// The machines of a cluster, and the commands on them. Only node 1 has the settings of the backups.
struct BackupCluster<'a> {
    running_nodes: BTreeMap<u64, ServerProcess>,
    shell: Shell,
    moto: &'a Moto,
    /// The address at which each node reaches the bucket.
    endpoints: &'a [String],
    master_key: &'a str,
    /// The addresses of the three nodes for clients, and then those for nodes.
    addresses: Vec<String>,
    /// The value of `backup.take_over`, with which a restored cluster continues the backups of its original.
    take_over_setting: String,
}

impl<'a> BackupCluster<'a> {
    fn new(moto: &'a Moto, endpoints: &'a [String], master_key: &'a str) -> Self {
        clusters::lock_exclusive_cluster_run();
        let running = BTreeMap::new();
        let shell = Shell::new();
        let addresses = (0..6).map(|_| ports::reserve_address()).collect();
        (1..=3).for_each(|node| std::fs::create_dir(shell.path(&format!("n{node}"))).unwrap());
        BackupCluster {
            running_nodes: running,
            shell,
            moto,
            endpoints,
            master_key,
            addresses,
            take_over_setting: String::new(),
        }
    }

    fn url(&self) -> String {
        format!("http://{}", self.addresses[0])
    }

    fn env_variables(&self, node: u64) -> Vec<(&'static str, &str)> {
        let storage_variables =
            aws_variables(&self.moto.options, &self.endpoints[node as usize - 1]);
        storage_variables.into_iter().chain([("BLOCKDB_MASTER_KEY", self.master_key)]).collect()
    }

    fn run(&self, db: &str, arguments: &str) -> CommandOutput {
        let mut command = self.shell.blockdb_command(&format!("--db {db} {arguments}"));
        let output = command.envs(self.env_variables(1)).output().unwrap();
        let [stdout, stderr] =
            [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        CommandOutput { status: output.status.code().unwrap(), stdout, stderr }
    }

    #[track_caller]
    fn run_ok(&self, db: &str, arguments: &str) -> CommandOutput {
        let output = self.run(db, arguments);
        assert_eq!(output.status, 0, "{arguments}: {output:?}");
        output
    }

    /// Makes the database in `n1/data` the first node.
    fn bootstrap(&mut self) {
        let client_address = &self.addresses[0];
        let peer = &self.addresses[3];
        self.run_ok(
            "n1/data",
            &format!("cluster init --listen {client_address} --peer-listen {peer}"),
        );
        self.start(1);
    }

    fn start(&mut self, node: u64) {
        let node_index = node as usize - 1;
        let mut arguments = vec!["--listen", self.addresses[node_index].as_str()];
        let mut variables = self.env_variables(node);
        variables.push(ElectionTimeout::Long.env_variable());
        if node == 1 {
            variables.push(("BLOCKDB_BACKUP_PLACE", BACKUP_URL));
            variables.push(("BLOCKDB_BACKUP_TAKE_OVER", &self.take_over_setting));
        } else if !self.shell.path(&format!("n{node}/data")).exists() {
            arguments.extend([
                "--join",
                &self.addresses[3],
                "--peer-listen",
                &self.addresses[node_index + 3],
            ]);
        }
        let server = ServerProcess::start_with_env(
            &self.shell.path(&format!("n{node}")),
            &arguments,
            &variables,
        );
        self.running_nodes.insert(node, server);
    }

    fn restart(&mut self, node: u64) {
        self.running_nodes.remove(&node).unwrap().kill();
        self.start(node);
    }

    /// Waits until the status of the groups satisfies the predicate.
    #[track_caller]
    fn await_groups(&self, predicate: impl Fn(&GroupsResponse) -> bool) {
        wait::until_ok("the groups are as wanted", || {
            match send_group_request(
                &self.url(),
                &GroupAdminRequest::ListGroups(None),
                &ConnectOptions::new(),
            ) {
                Ok(status) if predicate(&status) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    fn back_up(&self) -> blockdb::BackupReport {
        wait::until_ok("a backup succeeds", || Db::connect(&self.url())?.backup(""))
    }
}

impl Drop for BackupCluster<'_> {
    fn drop(&mut self) {
        for (node, server) in self.running_nodes.iter().filter(|_| std::thread::panicking()) {
            eprintln!("node {node}:\n{}", server.log());
        }
    }
}

fn is_complete_and_without_moves(status: &GroupsResponse) -> bool {
    status.groups.iter().all(|group| group.is_complete) && status.places.is_empty()
}

/// The number of records in the collections `a`, `b` and `c`, which are in the groups 0, 1 and 2 at first.
fn record_counts(db: &Db) -> [u64; 3] {
    ["a", "b", "c"]
        .map(|name| wait::until_ok("the collection is available", || db.collection(name).count()))
}

fn erase(db: &Db, name: &str, key: &str) {
    let options = EraseOptions { reason: "a request".into(), ..EraseOptions::default() };
    db.collection(name).erase(&[key], &options).unwrap();
}

/// Adds records and makes backups, until one of `nodes` stores an object whose path contains `path_part`. Kills
/// this node meanwhile, and starts it again. Returns the path of the object.
fn kill_node_during_upload(
    cluster: &mut BackupCluster<'_>,
    trap: &Mutex<RequestTrap>,
    nodes: &'static [u64],
    path_part: &'static str,
) -> String {
    let url = cluster.url();
    wait::until_ok("one of the nodes sends such an object", || {
        let db = Db::connect(&url).unwrap();
        for name in ["a", "b", "c"] {
            db.collection(name).insert(doc! {}).unwrap();
        }
        let (notify, notified) = channel();
        *trap.lock().unwrap() = RequestTrap::new(
            RequestPattern { nodes, method: "PUT", path_part, skip_count: 0 },
            notify.clone(),
        );
        let backup_thread = std::thread::spawn(move || (db.backup(""), notify.send(())).0);
        notified.recv_timeout(wait::TIMEOUT).expect("the backup ends or waits for the bucket");
        let caught = std::mem::take(&mut *trap.lock().unwrap()).caught_request;
        if let Some((node, _)) = &caught {
            cluster.restart(*node);
        }
        if let Err(error) = backup_thread.join().unwrap() {
            assert_eq!(error.code(), Code::Unavailable, "{error}");
        }
        caught.map(|(_, path)| path).ok_or("none of these nodes has sent the object")
    })
}

#[test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
fn leaders_send_a_backup_despite_kills_and_a_new_cluster_restores_its_groups() {
    let moto = Moto::start();
    let master_key = MasterKey::generate();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let trap = Arc::<Mutex<RequestTrap>>::default();
    let endpoints = [1, 2, 3].map(|node: u64| {
        let trap = trap.clone();
        let target = moto.options.endpoint.as_deref().unwrap();
        let address = runtime.block_on(start_proxy(target, move |request| {
            trap.lock().unwrap().fault_for(node, request.method().as_str(), request.uri().path())
        }));
        format!("http://{address}")
    });

    let mut old_cluster = BackupCluster::new(&moto, &endpoints, &master_key);
    old_cluster.bootstrap();
    (2..=3).for_each(|node| old_cluster.start(node));
    old_cluster.await_groups(|status| status.groups[0].voters.len() == 3);
    let url = old_cluster.url();
    let db = Db::connect(&old_cluster.url()).unwrap();
    old_cluster.run_ok(&url, "cluster add-groups 2");
    for (name, group) in [("a", 0), ("b", 1), ("c", 2), ("dropped", 1)] {
        let collection = db.create_collection(name, CollectionOptions::new()).unwrap();
        collection
            .insert_many(["ada", "bob", "eve"].map(|key| (key, doc! { "key": key })))
            .unwrap();
        old_cluster.run_ok(&url, &format!("cluster move {name} --to {group}"));
    }
    old_cluster.run_ok(&url, "index create c by_key key");
    let earlier_checkpoint = db.collection("b").checkpoint().unwrap();
    db.drop_collection("dropped", false).unwrap();
    old_cluster.back_up();

    // Only a leader stores parts from another node than the first.
    let orphaned_path = kill_node_during_upload(&mut old_cluster, &trap, &[2, 3], "/parts/");
    old_cluster.back_up();
    let counts_before = record_counts(&db);
    kill_node_during_upload(&mut old_cluster, &trap, &[1], "/backups/");
    old_cluster.run_ok("as-one", &format!("restore {BACKUP_URL}"));
    old_cluster.run_ok("as-one", "verify");
    let count = old_cluster.run_ok("as-one", "count b").stdout.trim().parse::<u64>().unwrap();
    assert!(
        (counts_before[1]..=record_counts(&db)[1]).contains(&count),
        "{count} after {counts_before:?}"
    );

    // The next backup deletes what the interrupted ones have left.
    old_cluster.await_groups(is_complete_and_without_moves);
    old_cluster.run_ok(&url, "cluster move a --to 1");
    erase(&db, "c", "ada");
    old_cluster.back_up();
    let object_store = ObjectStorage::open(BACKUP_URL, &moto.options).unwrap();
    let stored_objects = runtime.block_on(object_store.list("")).unwrap();
    let folders: BTreeSet<&str> =
        stored_objects.iter().map(|it| it.name.split('/').next().unwrap()).collect();
    // The leader may append to the tail, or merge it.
    let lasting = folders.into_iter().filter(|name| !["running", "tail"].contains(name));
    assert_eq!(Vec::from_iter(lasting), ["backups", "owners", "parts"]);
    assert!(!stored_objects.iter().any(|it| orphaned_path.ends_with(&it.name)), "{orphaned_path}");
    // The cluster may still record the end of the move.
    wait::until_ok("a backup has nothing to send", || {
        Some(old_cluster.back_up().bytes).filter(|bytes| *bytes > 0).map_or(Ok(()), Err)
    });
    erase(&db, "c", "bob");
    let expected = record_counts(&db);
    let erasures = db.erasures().unwrap();
    let record = db.collection("b").get("eve").unwrap();

    let mut new_cluster = BackupCluster::new(&moto, &endpoints, &master_key);
    new_cluster.shell.write("erasures.txt", erasures);
    new_cluster
        .run_ok("n1/data", &format!("restore {BACKUP_URL} --nodes 3 --erasures erasures.txt"));
    let folders = std::fs::read_dir(new_cluster.shell.path("n1/data/collections")).unwrap();
    assert_eq!(folders.count(), 1, "only the system collection is in group 0");
    let keys_folder = new_cluster.shell.path("n1/data/global_metadata/keys");
    std::fs::create_dir_all(&keys_folder).unwrap();
    for (path, _) in old_cluster.shell.files("n1/data/global_metadata/keys") {
        std::fs::copy(&path, keys_folder.join(path.file_name().unwrap())).unwrap();
    }
    drop(old_cluster);
    new_cluster.bootstrap();
    new_cluster.start(2);
    let is_waiting = |problem: &String| problem.contains("as soon as 3 nodes run");
    new_cluster
        .await_groups(|status| status.problems.iter().filter(|it| is_waiting(it)).count() == 2);
    let url = new_cluster.url();
    let check_refused = |error: blockdb::Error| {
        if error.detail().contains("as soon as 3 nodes run") { Ok(()) } else { Err(error) }
    };
    let short_timeout_db = wait::until_ok("the first node responds", || {
        ConnectOptions::new().timeout_ms(1000).connect(&url)
    });
    wait::until_ok("the list is refused", || {
        check_refused(short_timeout_db.collections("").unwrap_err())
    });
    wait::until_ok("the count is refused", || {
        check_refused(short_timeout_db.collection("b").count().unwrap_err())
    });

    // A node is killed at the first part of its group, after the catalog and the state.
    let (notify, notified) = channel();
    let first_part_request =
        RequestPattern { nodes: &[2, 3], method: "GET", path_part: "/parts/", skip_count: 2 };
    *trap.lock().unwrap() = RequestTrap::new(first_part_request, notify);
    new_cluster.start(3);
    notified.recv_timeout(wait::TIMEOUT).expect("the nodes share the groups");
    let (node, _) = trap.lock().unwrap().caught_request.take().unwrap();
    new_cluster.restart(node);
    new_cluster.await_groups(|status| {
        is_complete_and_without_moves(status) && status.groups[2].voters.len() == 3
    });
    new_cluster.await_groups(|status| {
        status.groups.iter().map(|it| (it.group, it.collections)).eq([(0, 0), (3, 2), (4, 1)])
    });
    let db = Db::connect(&url).unwrap();
    assert_eq!(record_counts(&db), expected);
    assert_eq!(db.collection("b").get("eve").unwrap(), record);
    for key in ["ada", "bob"] {
        assert_eq!(db.collection("c").get(key).unwrap_err().code(), Code::Erased);
    }
    assert!(
        new_cluster.run_ok(&url, r#"find c {"key":"eve"} --explain"#).stdout.contains("by_key")
    );
    assert!(db.collection("c").checkpoint().unwrap().lines().next().unwrap().contains("/c~"));
    let write =
        |name: &str, tx: &blockdb::Transaction| tx.collection(name).insert(doc! {}).map(drop);
    db.transaction(|tx| write("b", tx).and_then(|()| write("c", tx))).unwrap();
    db.drop_collection("dropped", true).unwrap();
    new_cluster.run_ok(&url, "cluster move a --to 4");
    let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    for name in ["a", "c"] {
        let receipt = db.collection(name).prove("eve").unwrap();
        let replaced = format!("{:?}", blockdb::check(&receipt, &keys).unwrap().replaces);
        assert!(replaced.contains("Restored"), "{replaced}");
    }
    new_cluster.run_ok(&url, "verify");
    new_cluster.shell.write("earlier.checkpoint", earlier_checkpoint);
    new_cluster.run_ok(&url, "verify --against earlier.checkpoint");

    // The new cluster continues the backups if a setting names it.
    let refusal = db.backup("").unwrap_err();
    assert!(refusal.detail().contains("backup.take_over"), "{refusal}");
    new_cluster.take_over_setting = refusal.detail().split('"').nth(1).unwrap().to_owned();
    new_cluster.restart(1);
    new_cluster.back_up();
    new_cluster.run_ok("again", &format!("restore {BACKUP_URL}"));
    new_cluster.run_ok("again", "verify");
    assert_eq!(new_cluster.run_ok("again", "count c").stdout.trim(), (expected[2] + 1).to_string());
}
