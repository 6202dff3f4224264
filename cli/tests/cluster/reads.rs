//! Tests of reads on all nodes: each read states how new its data must be.

use std::time::Duration;

use blockdb::{Code, Collection, CollectionOptions, ConnectOptions, Db, LogPosition, doc};
use blockdb_test_support::wait;

use crate::is_full;
use crate::shell::Shell;
use crate::shell::cluster::Cluster;

/// Connects for calls that must fail. Their timeout is short, so the connection may need several attempts.
pub fn connect_impatiently(options: ConnectOptions, urls: &str) -> Db {
    let options = options.timeout_ms(3000);
    wait::until_ok("the client connects", || options.connect(urls))
}

fn options_for(reads: &str) -> ConnectOptions {
    ConnectOptions::new().reads(reads.parse().unwrap())
}

/// Connects to the collection `events`.
fn events_at(urls: &str, reads: &str) -> Collection {
    options_for(reads).connect(urls).unwrap().collection("events")
}

#[test]
fn every_node_answers_reads_with_data_as_new_as_they_ask_for() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(folder.path(), |db| {
        db.create_collection("events", CollectionOptions::new()).unwrap();
    });
    let urls = cluster.urls();
    let connect = |reads: &str| events_at(&urls, reads);
    let writer = Db::connect(&cluster.urls()).unwrap().collection("events");
    let newest = connect("linearizable");
    let session = connect("session");
    let rounds = if is_full() { 100 } else { 30 };
    for n in 0..rounds {
        writer.insert((format!("a-{n:03}"), doc! {})).unwrap();
        assert_eq!(newest.count().unwrap(), 2 * n + 1);
        session.insert((format!("b-{n:03}"), doc! {})).unwrap();
        assert!(session.get(&format!("b-{n:03}")).unwrap().is_some());
    }
    session.insert_many((0..1000).map(|n| (format!("c-{n:04}"), doc! { "n": n }))).unwrap();
    let all = 2 * rounds + 1000;
    for _ in 0..3 {
        assert_eq!(session.count().unwrap(), all);
    }
    // A node forwards feeds to the leader. Other requests do not wait for them.
    let leader = cluster.leader();
    let through = Db::connect(&cluster.url(leader % 3 + 1)).unwrap().collection("events");
    let feeds: Vec<_> = (0..110).map(|_| through.watch(None).unwrap()).collect();
    assert_eq!(through.count().unwrap(), all);
    drop(feeds);
    // The last node has no majority, but it still answers reads that do not need one.
    let local = connect("local");
    let recent = connect_impatiently(options_for("100ms"), &urls).collection("events");
    (1..=3).for_each(|_| assert_eq!(newest.count().unwrap(), all));
    let left = (1..=3).find(|node| *node != leader && *node != leader % 3 + 1).unwrap();
    let own = events_at(&cluster.url(left), "local");
    wait::until("the last node has all records", || own.count().unwrap() == all);
    cluster.kill(leader);
    cluster.kill(leader % 3 + 1);
    assert_eq!(local.count().unwrap(), all);
    assert_eq!(local.scan(..).all().unwrap().len() as u64, all);
    assert_eq!(local.find(doc! { "n": 7 }).unwrap().all().unwrap().len(), 1);
    let mut feed = local.watch(Some(LogPosition::Seq(0))).unwrap();
    assert!(feed.next_within(wait::TIMEOUT).unwrap().is_some());
    // New clients can connect too.
    assert_eq!(connect("local").count().unwrap(), all);
    // Each of these refusals follows a time limit, so they are awaited together.
    let shell = Shell::new();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // A client that needs a leader learns the reason, and not that the other nodes are down.
            let refused = Db::connect(&urls).unwrap_err();
            assert!(refused.detail().contains("lead"), "{refused}");
        });
        scope.spawn(|| {
            let ran = shell.run(&format!("blockdb --db {urls} cluster remove {leader}"));
            assert!(ran.status == 1 && ran.stderr.contains("lead"), "{ran:?}");
        });
        // The data of the node becomes older than this client accepts.
        wait::let_time_pass(Duration::from_millis(200));
        assert!(matches!(recent.count().unwrap_err().code(), Code::Unavailable | Code::Timeout));
    });
    // Load balancers stop sending requests to it.
    let ready = format!("curl -s {}/health/ready", cluster.url(left));
    wait::until("the node is not ready", || shell.ok(&ready).contains("no contact with a leader"));
    let status = shell.ok(&format!("blockdb --db {} cluster status", cluster.url(left)));
    assert!(status.contains("`blockdb cluster recover`"), "{status}");
}

#[test]
fn only_a_confirmed_leader_answers_for_a_moment_after_the_last_write() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(folder.path(), |db| {
        db.create_collection("events", CollectionOptions::new()).unwrap();
    });
    let nodes = [1, 2, 3].map(|node| events_at(&cluster.url(node), "local"));
    let future = blockdb::Timestamp::from_micros(4_000_000_000_000_000);
    for (count, writer) in (1..).zip(&nodes) {
        writer.insert(doc! {}).unwrap();
        for reader in &nodes {
            assert_eq!(reader.scan(..).as_of(future).all().unwrap().len(), count);
        }
    }
    // For all that the leader knows, the others have elected a new one.
    let leader = cluster.leader();
    let impatient = connect_impatiently(options_for("local"), &cluster.url(leader));
    (1..=3).filter(|node| *node != leader).for_each(|node| cluster.kill(node));
    let refused = impatient.collection("events").scan(..).as_of(future).all().unwrap_err();
    assert!(
        matches!(refused.code(), Code::Unavailable | Code::Timeout | Code::NotLeader),
        "{refused}"
    );
    assert_eq!(nodes[leader as usize - 1].count().unwrap(), 3);
}

#[cfg(unix)]
#[test]
fn reads_with_leases_see_every_write_also_after_a_node_was_paused() {
    let shell = Shell::new();
    let mut cluster = Cluster::create(&shell.path(""), |db| {
        db.create_collection("events", CollectionOptions::new()).unwrap();
    });
    cluster.variables.push(("BLOCKDB_CLUSTER_READ_LEASES", "true".to_owned()));
    cluster.start_all();
    let await_lease = |node: u64, has: u8| {
        let metrics = format!("curl -s {}/metrics", cluster.url(node));
        let line = format!("blockdb_cluster_lease {has}");
        wait::until(&format!("node {node} reports {line}"), || shell.ok(&metrics).contains(&line));
    };
    (1..=3).for_each(|node| await_lease(node, 1));
    let readers = [1, 2, 3].map(|node| events_at(&cluster.url(node), "linearizable"));
    let leader = cluster.leader();
    let writer = Db::connect(&cluster.url(leader)).unwrap().collection("events");
    for count in 1..=30 {
        writer.insert(doc! {}).unwrap();
        readers.iter().for_each(|reader| assert_eq!(reader.count().unwrap(), count));
    }
    let paused = leader % 3 + 1;
    await_lease(paused, 1);
    cluster.pause(paused);
    writer.insert(doc! {}).unwrap();
    // The paused node might not use leases when it returns, so the others get none.
    await_lease(leader, 0);
    cluster.resume(paused);
    assert_eq!(readers[paused as usize - 1].count().unwrap(), 31);
    (1..=3).for_each(|node| await_lease(node, 1));
}
