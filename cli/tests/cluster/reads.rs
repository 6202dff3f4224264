//! Tests of reads on all nodes: each read states how new its data must be.

use std::time::Duration;

use blockdb::{Code, Collection, CollectionOptions, ConnectOptions, Db, LogPosition, doc};
use blockdb_test_support::wait;

use crate::is_full_run;
use crate::shell::Shell;
use crate::shell::cluster::Cluster;

/// Connects for calls that must fail. Their timeout is short, so the connection may need several attempts.
pub fn connect_with_short_timeout(options: ConnectOptions, urls: &str) -> Db {
    let options = options.timeout_ms(3000);
    wait::until_ok("the client connects", || options.connect(urls))
}

fn options_with_read_mode(read_mode: &str) -> ConnectOptions {
    ConnectOptions::new().reads(read_mode.parse().unwrap())
}

/// Connects to the collection `events`.
fn connect_events(urls: &str, read_mode: &str) -> Collection {
    options_with_read_mode(read_mode).connect(urls).unwrap().collection("events")
}

#[test]
fn every_node_answers_reads_with_data_as_new_as_they_ask_for() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(folder.path(), |db| {
        db.create_collection("events", CollectionOptions::new()).unwrap();
    });
    let urls = cluster.urls();
    let connect = |read_mode: &str| connect_events(&urls, read_mode);
    let writer = Db::connect(&cluster.urls()).unwrap().collection("events");
    let linearizable_reader = connect("linearizable");
    let session_client = connect("session");
    let rounds = if is_full_run() { 100 } else { 30 };
    for n in 0..rounds {
        writer.insert((format!("a-{n:03}"), doc! {})).unwrap();
        assert_eq!(linearizable_reader.count().unwrap(), 2 * n + 1);
        session_client.insert((format!("b-{n:03}"), doc! {})).unwrap();
        assert!(session_client.get(&format!("b-{n:03}")).unwrap().is_some());
    }
    session_client.insert_many((0..1000).map(|n| (format!("c-{n:04}"), doc! { "n": n }))).unwrap();
    let total_count = 2 * rounds + 1000;
    for _ in 0..3 {
        assert_eq!(session_client.count().unwrap(), total_count);
    }
    // A node forwards feeds to the leader. Other requests do not wait for them.
    let leader = cluster.leader();
    let via_follower = Db::connect(&cluster.url(leader % 3 + 1)).unwrap().collection("events");
    let feeds: Vec<_> = (0..110).map(|_| via_follower.watch(None).unwrap()).collect();
    assert_eq!(via_follower.count().unwrap(), total_count);
    drop(feeds);
    // The last node has no majority, but it still answers reads that do not need one.
    let local_reader = connect("local");
    let bounded_staleness_reader =
        connect_with_short_timeout(options_with_read_mode("100ms"), &urls).collection("events");
    (1..=3).for_each(|_| assert_eq!(linearizable_reader.count().unwrap(), total_count));
    let surviving_node = (1..=3).find(|node| *node != leader && *node != leader % 3 + 1).unwrap();
    let survivor_reader = connect_events(&cluster.url(surviving_node), "local");
    wait::until("the last node has all records", || {
        survivor_reader.count().unwrap() == total_count
    });
    cluster.kill(leader);
    cluster.kill(leader % 3 + 1);
    assert_eq!(local_reader.count().unwrap(), total_count);
    assert_eq!(local_reader.scan(..).all().unwrap().len() as u64, total_count);
    assert_eq!(local_reader.find(doc! { "n": 7 }).unwrap().all().unwrap().len(), 1);
    let mut feed = local_reader.watch(Some(LogPosition::Seq(0))).unwrap();
    assert!(feed.next_within(wait::TIMEOUT).unwrap().is_some());
    // New clients can connect too.
    assert_eq!(connect("local").count().unwrap(), total_count);
    // Each of these refusals follows a time limit, so they are awaited together.
    let shell = Shell::new();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // A client that needs a leader learns the reason, and not that the other nodes are down.
            let error = Db::connect(&urls).unwrap_err();
            assert!(error.detail().contains("lead"), "{error}");
        });
        scope.spawn(|| {
            let output = shell.run(&format!("blockdb --db {urls} cluster remove {leader}"));
            assert!(output.status == 1 && output.stderr.contains("lead"), "{output:?}");
        });
        // The data of the node becomes older than this client accepts.
        wait::let_time_pass(Duration::from_millis(200));
        assert!(matches!(
            bounded_staleness_reader.count().unwrap_err().code(),
            Code::Unavailable | Code::Timeout
        ));
    });
    // Load balancers stop sending requests to it.
    let readiness_command = format!("curl -s {}/health/ready", cluster.url(surviving_node));
    wait::until("the node is not ready", || {
        shell.run_ok(&readiness_command).contains("no contact with a leader")
    });
    let status =
        shell.run_ok(&format!("blockdb --db {} cluster status", cluster.url(surviving_node)));
    assert!(status.contains("`blockdb cluster recover`"), "{status}");
}

#[test]
fn only_a_confirmed_leader_answers_for_a_moment_after_the_last_write() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(folder.path(), |db| {
        db.create_collection("events", CollectionOptions::new()).unwrap();
    });
    let nodes = [1, 2, 3].map(|node| connect_events(&cluster.url(node), "local"));
    let future = blockdb::Timestamp::from_micros(4_000_000_000_000_000);
    for (count, writer) in (1..).zip(&nodes) {
        writer.insert(doc! {}).unwrap();
        for reader in &nodes {
            assert_eq!(reader.scan(..).as_of(future).all().unwrap().len(), count);
        }
    }
    // For all that the leader knows, the others have elected a new one.
    let leader = cluster.leader();
    let short_timeout_db =
        connect_with_short_timeout(options_with_read_mode("local"), &cluster.url(leader));
    (1..=3).filter(|node| *node != leader).for_each(|node| cluster.kill(node));
    let error = short_timeout_db.collection("events").scan(..).as_of(future).all().unwrap_err();
    assert!(matches!(error.code(), Code::Unavailable | Code::Timeout | Code::NotLeader), "{error}");
    assert_eq!(nodes[leader as usize - 1].count().unwrap(), 3);
}

#[cfg(unix)]
#[test]
fn reads_with_leases_see_every_write_also_after_a_node_was_paused() {
    let shell = Shell::new();
    let mut cluster = Cluster::create(&shell.path(""), |db| {
        db.create_collection("events", CollectionOptions::new()).unwrap();
    });
    cluster.env_variables.push(("BLOCKDB_CLUSTER_READ_LEASES", "true".to_owned()));
    cluster.start_all();
    let await_lease = |node: u64, expected_value: u8| {
        let metrics_command = format!("curl -s {}/metrics", cluster.url(node));
        let line = format!("blockdb_cluster_lease {expected_value}");
        wait::until(&format!("node {node} reports {line}"), || {
            shell.run_ok(&metrics_command).contains(&line)
        });
    };
    (1..=3).for_each(|node| await_lease(node, 1));
    let readers = [1, 2, 3].map(|node| connect_events(&cluster.url(node), "linearizable"));
    let leader = cluster.leader();
    let writer = Db::connect(&cluster.url(leader)).unwrap().collection("events");
    for count in 1..=30 {
        writer.insert(doc! {}).unwrap();
        readers.iter().for_each(|reader| assert_eq!(reader.count().unwrap(), count));
    }
    let paused_node = leader % 3 + 1;
    await_lease(paused_node, 1);
    cluster.pause(paused_node);
    writer.insert(doc! {}).unwrap();
    // The paused node might not use leases when it returns, so the others get none.
    await_lease(leader, 0);
    cluster.resume(paused_node);
    assert_eq!(readers[paused_node as usize - 1].count().unwrap(), 31);
    (1..=3).for_each(|node| await_lease(node, 1));
}
