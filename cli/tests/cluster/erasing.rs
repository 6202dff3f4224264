//! Tests that an erasure reaches the files of all nodes, and that operators see where it has not.

use blockdb::{Code, Collection, CollectionOptions, ConnectOptions, Db, EraseOptions, Reads, doc};
use blockdb_test_support::wait;

use crate::shell::Shell;
use crate::shell::cluster::Cluster;

/// A text that occurs only in erased documents.
pub const ERASED_MARKER: &str = "7qXw-Zk3vBn9-hT5mRc1-yLp8eGd4";

/// Settings of a collection whose field `name` identifies a person.
pub fn personal_data_options() -> CollectionOptions {
    let schema = doc! { "properties": { "name": { "x-subject": true } } };
    let options = CollectionOptions::new().schema(schema.try_to_object().unwrap());
    options.set("compression", "none").set("personal_keys", true)
}

/// Whether a file of the running node contains [`ERASED_MARKER`].
pub fn has_erased_marker(shell: &Shell, node: u64) -> bool {
    shell.run(&format!("grep -rqa {ERASED_MARKER} node-{node}/data")).status == 0
}

/// A cluster that has stored [`ERASED_MARKER`] in the record `ada` after it has lost a follower.
struct DegradedCluster {
    cluster: Cluster,
    users: Collection,
    leader: u64,
    killed_node: u64,
}

impl DegradedCluster {
    /// The leader keeps erased documents for the lost node during `erasure_wait_s`.
    fn start(shell: &Shell, erasure_wait_s: u32) -> DegradedCluster {
        let mut cluster = Cluster::create(&shell.path(""), |db| {
            db.create_collection("users", personal_data_options()).unwrap();
        });
        cluster.env_variables.push(("BLOCKDB_CLUSTER_ERASURE_WAIT_S", erasure_wait_s.to_string()));
        cluster.env_variables.push(("BLOCKDB_HEALTH_INTERVAL_MS", "500".to_owned()));
        cluster.start_all();
        let leader = cluster.leader();
        let killed_node = leader % 3 + 1;
        let users = Db::connect(&cluster.url(leader)).unwrap().collection("users");
        cluster.kill(killed_node);
        users.insert(("ada", doc! { "name": ERASED_MARKER })).unwrap();
        users.insert(("bob", doc! {})).unwrap();
        DegradedCluster { cluster, users, leader, killed_node }
    }
}

fn erase_options() -> EraseOptions {
    EraseOptions { reason: "request 17".to_owned(), ..EraseOptions::default() }
}

fn metrics(shell: &Shell, url: &str) -> String {
    shell.run_ok(&format!("curl -s --noproxy '*' {url}/metrics"))
}

#[test]
fn the_leader_keeps_a_document_for_a_lost_node_and_says_so() {
    let shell = Shell::new();
    let DegradedCluster { cluster, users, leader, .. } = DegradedCluster::start(&shell, 3600);
    let url = cluster.url(leader);
    assert!(!users.erase(&["ada"], &erase_options()).unwrap().is_removed);
    let erase_output = shell.run(&format!("blockdb --db {url} erase users bob --reason r --yes"));
    assert!(erase_output.stderr.contains("cluster status"), "{erase_output:?}");
    assert!(metrics(&shell, &url).contains("\nblockdb_removals_waiting 1"));
    wait::until("the status shows the removal", || {
        let status = shell.run(&format!("blockdb --db {url} cluster status"));
        (status.stdout + &status.stderr).contains(&format!("node {leader}: erased documents"))
    });
    assert!(has_erased_marker(&shell, leader), "the lost node can still catch up from the log");
}

#[test]
fn the_leader_keeps_a_document_for_a_lost_node_only_for_some_time() {
    let shell = Shell::new();
    let DegradedCluster { mut cluster, users, killed_node, .. } = DegradedCluster::start(&shell, 1);
    let options = erase_options();
    assert!(!users.erase(&["ada"], &options).unwrap().is_removed);
    // The metric of a node covers its own files, from the moment it has applied the erasure.
    for node in (1..=3).filter(|node| *node != killed_node) {
        let url = cluster.url(node);
        let node_db = ConnectOptions::new().reads(Reads::Local).connect(&url).unwrap();
        wait::until(&format!("node {node} applies the erasure"), || {
            let has_key = |key| node_db.collection("users").get(key).is_ok_and(|it| it.is_some());
            // Without the later record, the node may not have stored the erased one yet.
            has_key("bob") && !has_key("ada")
        });
        wait::until(&format!("node {node} reports no waiting removal"), || {
            metrics(&shell, &url).contains("\nblockdb_removals_waiting 0")
        });
        assert!(!has_erased_marker(&shell, node), "node {node}");
    }

    let repeat_error = users.erase(&["ada"], &options).unwrap_err();
    assert_eq!(repeat_error.code(), Code::NotFound);
    assert!(repeat_error.detail().contains("have not confirmed"), "{repeat_error}");
    // The node lacks deleted entries, so it copies the ledgers.
    cluster.start_node(killed_node);
    wait::until("all nodes confirm", || {
        users.erase(&["ada"], &options).unwrap_err().detail().contains("all nodes have removed")
    });
    assert!((1..=3).all(|node| !has_erased_marker(&shell, node)));
}
