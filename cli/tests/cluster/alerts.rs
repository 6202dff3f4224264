//! Tests that a cluster raises a critical alert only if an operator must act.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use blockdb::{CollectionOptions, ConnectOptions, doc};
use blockdb_server::node::cluster::{NodeAdminRequest, send_node_request};
use blockdb_test_support::wait;

use crate::shell::cluster::{Cluster, ElectionTimeout};
use crate::shell::{Shell, parse_json_lines};

/// Alerts count a voter as away after 10 seconds. The rest is time for several evaluations of the alerts.
const LONG_SILENCE: Duration = Duration::from_secs(11);
/// `no_leader` is raised after 5 seconds, and a node checks its contact once a second. So a slower failover may raise it.
const FAST_FAILOVER_MAX: Duration = Duration::from_secs(3);

/// Starts a cluster that evaluates its alerts often, and in which a small disk raises none.
fn start_cluster(folder: &Path, variables: &[(&'static str, &str)]) -> Cluster {
    let mut cluster = Cluster::create(folder, |db| {
        db.create_collection("events", CollectionOptions::new()).unwrap();
    });
    cluster.election_timeout = ElectionTimeout::Short;
    let base = [("BLOCKDB_HEALTH_INTERVAL_MS", "200"), ("BLOCKDB_ALERTS_DISK_FREE_BYTES_MIN", "1")];
    let all_variables = base.iter().chain(variables);
    cluster.env_variables = all_variables.map(|(name, value)| (*name, value.to_string())).collect();
    cluster.start_all();
    cluster
}

/// The alerts of this severity that one of the running `nodes` has raised since its start.
fn logged_alerts(cluster: &Cluster, nodes: &[u64], severity: &str) -> BTreeSet<String> {
    let events = nodes.iter().flat_map(|node| parse_json_lines(&cluster.log(*node)));
    let alerts = events.filter(|event| event["severity"] == severity);
    alerts.map(|event| event["alert"].as_str().unwrap().to_owned()).collect()
}

fn await_alert(cluster: &Cluster, nodes: &[u64], severity: &str, alert: &str) {
    wait::until(&format!("the alert {alert} is raised"), || {
        logged_alerts(cluster, nodes, severity).contains(alert)
    });
}

fn nodes_except(node: u64) -> Vec<u64> {
    (1..=3).filter(|other| *other != node).collect()
}

#[test]
fn a_failover_and_a_drained_node_raise_only_a_warning() {
    let shell = Shell::new();
    let mut cluster = start_cluster(&shell.path(""), &[]);
    let options = ConnectOptions::new().timeout_ms(wait::TIMEOUT.as_millis() as u64);
    let events = options.connect(&cluster.urls()).unwrap().collection("events");
    // These are enough requests for the alert `error_rate`.
    let write_records = |key_prefix: &str| {
        for n in 0..25 {
            events.insert((format!("{key_prefix}-{n}"), doc! {})).unwrap();
        }
    };
    write_records("before");

    // The leader crashes.
    let crashed_node = cluster.leader();
    let killed_at = Instant::now();
    cluster.kill(crashed_node);
    events.insert(("during", doc! {})).unwrap();
    let is_failover_slow = killed_at.elapsed() > FAST_FAILOVER_MAX;
    let assert_no_critical_alert = |cluster: &Cluster, nodes: &[u64]| {
        let mut alerts = logged_alerts(cluster, nodes, "critical");
        alerts.retain(|alert| !(is_failover_slow && alert == "no_leader"));
        assert!(alerts.is_empty(), "{alerts:?}");
    };
    write_records("after");
    await_alert(&cluster, &nodes_except(crashed_node), "warning", "cluster");
    assert_no_critical_alert(&cluster, &nodes_except(crashed_node));
    cluster.start_node(crashed_node);
    cluster.await_followers_caught_up();

    // The next leader is drained, and stays away.
    let drained_node = cluster.leader();
    wait::until_ok("the leader is drained", || {
        send_node_request(&cluster.url(drained_node), NodeAdminRequest::Drain)
    });
    write_records("drained");
    cluster.await_followers_caught_up();
    cluster.kill(drained_node);
    // The length of the outage is the input of this test.
    wait::let_time_pass(LONG_SILENCE);
    let leader = cluster.leader();
    wait::until_ok("the leader has the warning `cluster`", || {
        let metrics = shell.run(&format!("curl -s {}/metrics", cluster.url(leader))).stdout;
        let is_raised = |line: &str| line.contains("alert=\"cluster\"") && line.ends_with(" 1");
        if metrics.lines().any(is_raised) { Ok(()) } else { Err(metrics) }
    });
    assert_no_critical_alert(&cluster, &nodes_except(drained_node));
}

#[test]
fn a_voter_that_stays_away_and_a_lost_majority_raise_critical_alerts() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = start_cluster(folder.path(), &[("BLOCKDB_ALERTS_OUTAGE_SECONDS_MAX", "1")]);
    let follower = cluster.leader() % 3 + 1;

    cluster.kill(follower);
    let mut remaining_nodes = nodes_except(follower);
    await_alert(&cluster, &remaining_nodes, "critical", "node_lost");

    cluster.kill(remaining_nodes.remove(0));
    await_alert(&cluster, &remaining_nodes, "critical", "no_leader");
}
