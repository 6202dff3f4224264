//! Tests of changes of the leader: how soon writes continue, and which node leads.

use std::time::{Duration, Instant};

use blockdb::{CollectionOptions, Db, doc};
use blockdb_server::node::cluster::{NodeAdminRequest, send_node_request};
use blockdb_test_support::wait;

use crate::is_full_run;
use crate::shell::Shell;
use crate::shell::cluster::Cluster;

/// `BLOCKDB_KILLS` sets the number of kills and of drains. The test prints the times. It compares them with the targets
/// only from 20 kills on, because a few slow writes on a busy machine prove nothing.
#[test]
fn writes_continue_after_the_leader_is_killed_or_drained() {
    let default_kills = if is_full_run() { 10 } else { 1 };
    let kills = std::env::var("BLOCKDB_KILLS").map_or(default_kills, |text| text.parse().unwrap());
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with_short_elections(folder.path(), |db| {
        db.create_collection("events", CollectionOptions::new()).unwrap();
    });
    let events = Db::connect(&cluster.urls()).unwrap().collection("events");
    let timed_write = |key: String| {
        let start_time = Instant::now();
        events.insert((key, doc! {})).unwrap();
        start_time.elapsed()
    };
    let mut kill_latencies = Vec::new();
    let mut drain_latencies = Vec::new();
    for round in 0..kills {
        timed_write(format!("before-{round}"));
        cluster.await_followers_caught_up();
        let leader = cluster.leader();
        cluster.kill(leader);
        kill_latencies.push(timed_write(format!("killed-{round}")));
        cluster.start_node(leader);
        cluster.await_followers_caught_up();

        let leader = cluster.leader();
        send_node_request(&cluster.url(leader), NodeAdminRequest::Drain).unwrap();
        drain_latencies.push(timed_write(format!("drained-{round}")));
        // A drained node can lead again only after a restart.
        cluster.kill(leader);
        cluster.start_node(leader);
    }
    assert_eq!(events.count().unwrap(), 3 * kills);
    let report = |change: &str, mut times: Vec<Duration>| {
        times.sort();
        let percentile =
            |fraction: f64| times[((times.len() - 1) as f64 * fraction).round() as usize];
        let median = percentile(0.5);
        let p99 = percentile(0.99);
        println!("first write after a {change}: median {median:?}, 99 of 100 {p99:?}");
        (median, p99)
    };
    let (median, p99) = report("kill", kill_latencies);
    let (drain_median, _) = report("drain", drain_latencies);
    if kills >= 20 {
        assert!(median <= Duration::from_secs(3) && p99 <= Duration::from_secs(5));
        assert!(drain_median <= Duration::from_millis(100));
    }
}

#[cfg(unix)] // Windows has no signal that pauses a process.
#[test]
fn clients_give_up_a_leader_that_hangs() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with_short_elections(folder.path(), |db| {
        db.create_collection("events", CollectionOptions::new()).unwrap();
    });
    let options = blockdb::ConnectOptions::new().timeout_ms(wait::TIMEOUT.as_millis() as u64);
    let events = options.connect(&cluster.urls()).unwrap().collection("events");
    // Node 1 leads, because clients begin with its address.
    send_node_request(&cluster.url(2), NodeAdminRequest::TransferLead(Some(1))).unwrap();
    events.insert(("before", doc! {})).unwrap();
    cluster.pause(1);
    // This request waits for 30 seconds, or until the test kills the node.
    let hanging_url = cluster.url(1);
    let drain =
        std::thread::spawn(move || send_node_request(&hanging_url, NodeAdminRequest::Drain));
    std::thread::scope(|scope| {
        // Only its pings tell the client to try another node.
        scope.spawn(|| events.insert(("after", doc! {})).unwrap());
        send_node_request(&cluster.urls(), NodeAdminRequest::Status).unwrap();
        assert!(!drain.is_finished(), "a status must give up the node before other requests do");
    });
    assert_eq!(events.count().unwrap(), 2);
}

#[test]
fn a_transaction_runs_again_if_its_leader_is_lost() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with_short_elections(folder.path(), |db| {
        db.create_collection("events", CollectionOptions::new()).unwrap();
    });
    let db = Db::connect(&cluster.urls()).unwrap();
    // The leader is lost before the commit, or before another call.
    for write_count in 1..=2 {
        let mut attempt_count = 0;
        let result = db.transaction(|tx| {
            attempt_count += 1;
            let events = tx.collection("events");
            events.insert((format!("first-{write_count}"), doc! {}))?;
            if attempt_count == 1 {
                let leader = cluster.leader();
                cluster.kill(leader);
                cluster.start_node(leader);
            }
            match write_count {
                1 => Ok(()),
                _ => events.insert((format!("second-{write_count}"), doc! {})).map(drop),
            }
        });
        result.unwrap();
        assert!(attempt_count > 1);
    }
    assert_eq!(db.collection("events").count().unwrap(), 3);
}

#[test]
fn a_transaction_runs_again_if_its_leader_is_lost_during_a_scan() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with_short_elections(folder.path(), |db| {
        let events = db.create_collection("events", CollectionOptions::new()).unwrap();
        // The server sends several MiB ahead of the client. These are 20 MB.
        let large = (0..200).map(|n| (format!("e-{n}"), doc! { "text": "a".repeat(100_000) }));
        events.insert_many(large).unwrap();
    });
    let db = Db::connect(&cluster.urls()).unwrap();
    let mut attempt_count = 0;
    let count_result = db.transaction(|tx| {
        attempt_count += 1;
        let mut count = 0;
        for record in tx.collection("events").scan(..)? {
            record?;
            count += 1;
            if attempt_count == 1 && count == 1 {
                let leader = cluster.leader();
                cluster.kill(leader);
                cluster.start_node(leader);
            }
        }
        Ok(count)
    });
    assert_eq!(count_result.unwrap(), 200);
    assert!(attempt_count > 1);
}

#[test]
fn a_node_that_prefers_the_lead_takes_it() {
    let shell = Shell::new();
    let mut cluster = Cluster::start(&shell.path(""), |_| {});
    let preferred = cluster.leader() % 3 + 1;
    cluster.kill(preferred);
    let folder = format!("node-{preferred}");
    shell.write(&format!("{folder}/prefers.toml"), "[cluster]\nprefers_lead = true\n");
    cluster.start_node_with(preferred, &["--config", "prefers.toml"]);
    wait::until("the node takes the lead", || cluster.leader() == preferred);
}
