//! Tests that an erasure reaches the files of all nodes, and that operators see where it has not.

use std::time::{Duration, Instant};

use blockdb::{Code, CollectionOptions, Db, EraseOptions, doc};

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

/// Repeats `look` until it returns true.
#[track_caller]
pub fn await_that(what: &str, mut look: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !look() {
        assert!(begun.elapsed() < Duration::from_secs(90), "it has not happened that {what}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

#[test]
fn the_leader_keeps_a_document_for_a_lost_node_only_for_some_time_and_says_so() {
    let shell = Shell::new();
    let mut cluster = Cluster::start(&shell.path(""), |db| {
        db.create_collection("users", about_people()).unwrap();
    });
    cluster.terminate();
    cluster.variables.push(("BLOCKDB_CLUSTER_ERASURE_WAIT_S", "16".to_owned()));
    cluster.variables.push(("BLOCKDB_HEALTH_INTERVAL_MS", "500".to_owned()));
    (1..=3).for_each(|node| cluster.start_node(node));
    let leader = cluster.leader();
    let (lost, url) = (leader % 3 + 1, cluster.url(leader));
    let db = Db::connect(&url).unwrap();
    let users = db.collection("users");
    cluster.kill(lost);
    users.insert(("ada", doc! { "name": MARK })).unwrap();
    users.insert(("bob", doc! {})).unwrap();

    let options = EraseOptions { reason: "request 17".to_owned(), ..EraseOptions::default() };
    assert!(!users.erase(&["ada"], &options).unwrap().is_removed);
    assert!(has_mark(&shell, leader), "the lost node can still catch up from the log");
    let erased = shell.run(&format!("blockdb --db {url} erase users bob --reason r --yes"));
    assert!(erased.stderr.contains("cluster status"), "{erased:?}");
    let metrics = || shell.ok(&format!("curl -s --noproxy '*' {url}/metrics"));
    assert!(metrics().contains("\nblockdb_removals_waiting 1"));
    let status = || shell.run(&format!("blockdb --db {url} cluster status"));
    await_that("the status shows the removal", || {
        let status = status();
        (status.stdout + &status.stderr).contains(&format!("node {leader}: erased documents"))
    });
    await_that("the time limit ends", || metrics().contains("\nblockdb_removals_waiting 0"));
    assert!(!has_mark(&shell, leader));
    // The metric covers only the files of the leader.
    await_that("no node has the document", || (1..=3).all(|node| !has_mark(&shell, node)));

    let again = users.erase(&["ada"], &options).unwrap_err();
    assert_eq!(again.code(), Code::NotFound);
    assert!(again.detail().contains("have not confirmed"), "{again}");
    // The node lacks deleted entries, so it copies the ledgers.
    cluster.start_node(lost);
    await_that("all nodes confirm", || {
        users.erase(&["ada"], &options).unwrap_err().detail().contains("all nodes have removed")
    });
    assert!(!has_mark(&shell, lost));
}
