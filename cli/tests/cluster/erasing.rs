//! Tests that an erasure reaches the files of all nodes, and that operators see where it has not.

use blockdb::{Code, Collection, CollectionOptions, ConnectOptions, Db, EraseOptions, Reads, doc};
use blockdb_test_support::wait;

use crate::shell::Shell;
use crate::shell::cluster::Cluster;

/// A text that occurs only in erased documents.
pub const MARK: &str = "7qXw-Zk3vBn9-hT5mRc1-yLp8eGd4";

/// Settings of a collection whose field `name` identifies a person.
pub fn about_people() -> CollectionOptions {
    let schema = doc! { "properties": { "name": { "x-subject": true } } };
    let options = CollectionOptions::new().schema(schema.try_to_object().unwrap());
    options.set("compression", "none").set("personal_keys", true)
}

/// Whether a file of the running node contains [`MARK`].
pub fn has_mark(shell: &Shell, node: u64) -> bool {
    shell.run(&format!("grep -rqa {MARK} node-{node}/data")).status == 0
}

/// A cluster that has stored [`MARK`] in the record `ada` after it has lost a follower.
struct Degraded {
    cluster: Cluster,
    users: Collection,
    leader: u64,
    lost: u64,
}

impl Degraded {
    /// The leader keeps erased documents for the lost node during `erasure_wait_s`.
    fn start(shell: &Shell, erasure_wait_s: u32) -> Degraded {
        let mut cluster = Cluster::create(&shell.path(""), |db| {
            db.create_collection("users", about_people()).unwrap();
        });
        cluster.variables.push(("BLOCKDB_CLUSTER_ERASURE_WAIT_S", erasure_wait_s.to_string()));
        cluster.variables.push(("BLOCKDB_HEALTH_INTERVAL_MS", "500".to_owned()));
        cluster.start_all();
        let leader = cluster.leader();
        let lost = leader % 3 + 1;
        let users = Db::connect(&cluster.url(leader)).unwrap().collection("users");
        cluster.kill(lost);
        users.insert(("ada", doc! { "name": MARK })).unwrap();
        users.insert(("bob", doc! {})).unwrap();
        Degraded { cluster, users, leader, lost }
    }
}

fn erase_options() -> EraseOptions {
    EraseOptions { reason: "request 17".to_owned(), ..EraseOptions::default() }
}

fn metrics(shell: &Shell, url: &str) -> String {
    shell.ok(&format!("curl -s --noproxy '*' {url}/metrics"))
}

#[test]
fn the_leader_keeps_a_document_for_a_lost_node_and_says_so() {
    let shell = Shell::new();
    let Degraded { cluster, users, leader, .. } = Degraded::start(&shell, 3600);
    let url = cluster.url(leader);
    assert!(!users.erase(&["ada"], &erase_options()).unwrap().is_removed);
    let erased = shell.run(&format!("blockdb --db {url} erase users bob --reason r --yes"));
    assert!(erased.stderr.contains("cluster status"), "{erased:?}");
    assert!(metrics(&shell, &url).contains("\nblockdb_removals_waiting 1"));
    wait::until("the status shows the removal", || {
        let status = shell.run(&format!("blockdb --db {url} cluster status"));
        (status.stdout + &status.stderr).contains(&format!("node {leader}: erased documents"))
    });
    assert!(has_mark(&shell, leader), "the lost node can still catch up from the log");
}

#[test]
fn the_leader_keeps_a_document_for_a_lost_node_only_for_some_time() {
    let shell = Shell::new();
    let Degraded { mut cluster, users, lost, .. } = Degraded::start(&shell, 1);
    let options = erase_options();
    assert!(!users.erase(&["ada"], &options).unwrap().is_removed);
    // The metric of a node covers its own files, from the moment it has applied the erasure.
    for node in (1..=3).filter(|node| *node != lost) {
        let url = cluster.url(node);
        let own = ConnectOptions::new().reads(Reads::Local).connect(&url).unwrap();
        wait::until(&format!("node {node} applies the erasure"), || {
            let has = |key| own.collection("users").get(key).is_ok_and(|it| it.is_some());
            // Without the later record, the node may not have stored the erased one yet.
            has("bob") && !has("ada")
        });
        wait::until(&format!("node {node} reports no waiting removal"), || {
            metrics(&shell, &url).contains("\nblockdb_removals_waiting 0")
        });
        assert!(!has_mark(&shell, node), "node {node}");
    }

    let again = users.erase(&["ada"], &options).unwrap_err();
    assert_eq!(again.code(), Code::NotFound);
    assert!(again.detail().contains("have not confirmed"), "{again}");
    // The node lacks deleted entries, so it copies the ledgers.
    cluster.start_node(lost);
    wait::until("all nodes confirm", || {
        users.erase(&["ada"], &options).unwrap_err().detail().contains("all nodes have removed")
    });
    assert!((1..=3).all(|node| !has_mark(&shell, node)));
}
