//! When each alert is raised.

use super::*;

fn raised_alerts(inputs: &AlertInputs) -> Vec<Alert> {
    evaluate_alerts(inputs, &Thresholds::default()).into_iter().map(|raised| raised.alert).collect()
}

#[test]
fn each_alert_is_raised_by_its_own_metric_above_its_limit_and_not_at_it() {
    let recent = ServerTotals {
        requests: 1000,
        failed: 50,
        slow: 10,
        connections_lost: 100,
        terms: 5,
        ..ServerTotals::default()
    };
    let at_the_limits = AlertInputs {
        recent,
        leaderless_for: LEADERLESS_MAX,
        memory_share: 0.9,
        level0_tables: 16,
        times_ahead_ms: 60_000,
        ..AlertInputs::default()
    };
    assert_eq!(raised_alerts(&at_the_limits), []);
    let alerts_after = |change: fn(&mut AlertInputs)| {
        let mut inputs = at_the_limits.clone();
        change(&mut inputs);
        raised_alerts(&inputs)
    };
    assert_eq!(alerts_after(|f| f.node_error = Some("write: ".into())), [Alert::NodeFailure]);
    assert_eq!(
        alerts_after(|f| f.integrity_error = Some("a fault".into())),
        [Alert::IntegrityFailure]
    );
    assert_eq!(
        alerts_after(|f| f.repaired_files = Some("a table".into())),
        [Alert::RepairedDamage]
    );
    assert_eq!(
        alerts_after(|f| f.verification_delay = Some("aaa".into())),
        [Alert::VerificationDelay]
    );
    assert_eq!(alerts_after(|f| f.disk_error = Some("full".into())), [Alert::DiskSpace]);
    assert_eq!(alerts_after(|f| f.recent.failed += 1), [Alert::ErrorRate]);
    assert_eq!(alerts_after(|f| f.recent.slow += 1), [Alert::Latency]);
    assert_eq!(alerts_after(|f| f.memory_share = 0.91), [Alert::MemoryPressure]);
    assert_eq!(alerts_after(|f| f.level0_tables += 1), [Alert::CompactionDelay]);
    assert_eq!(alerts_after(|f| f.recent.connections_lost += 1), [Alert::Network]);
    assert_eq!(alerts_after(|f| f.times_ahead_ms = 60_001), [Alert::Clock]);
    assert_eq!(alerts_after(|f| f.times_ahead_ms = -60_001), [Alert::Clock]);
    assert_eq!(alerts_after(|f| f.clock_doubt_ms = 31 * 86_400_000), [Alert::Clock]);
    assert_eq!(alerts_after(|f| f.is_insecure = true), [Alert::Insecure]);
    assert_eq!(
        alerts_after(|f| f.protection_failures = vec!["tokens".into()]),
        [Alert::Protection]
    );
    assert_eq!(alerts_after(|f| f.invalid_settings = Some("line 3".into())), [Alert::Settings]);
    assert_eq!(alerts_after(|f| f.certificate = Some("expires".into())), [Alert::Certificate]);
    assert_eq!(alerts_after(|f| f.witness_problems = vec!["w1 refuses".into()]), [Alert::Witness]);
    assert_eq!(alerts_after(|f| f.forks = vec!["w1".into()]), [Alert::OtherHistory]);
    assert_eq!(alerts_after(|f| f.publish_error = Some("s3://audit".into())), [Alert::Publish]);
    assert_eq!(alerts_after(|f| f.backup = Some("late".into())), [Alert::Backup]);
    assert_eq!(alerts_after(|f| f.source = Some("stopped".into())), [Alert::Source]);
    assert_eq!(alerts_after(|f| f.leaderless_for += Duration::from_secs(1)), [Alert::NoLeader]);
    assert_eq!(alerts_after(|f| f.lost_voters = vec!["3".into()]), [Alert::NodeLost]);
    assert_eq!(alerts_after(|f| f.recent.terms += 1), [Alert::Elections]);
    assert_eq!(alerts_after(|f| f.anomaly = Some("0 writes".into())), [Alert::Unusual]);
    let late = |f: &mut AlertInputs| {
        f.leaderless_for = Duration::ZERO;
        f.cluster_problems = vec!["node 2 is late".into()];
    };
    assert_eq!(alerts_after(late), [Alert::Cluster]);
}

#[test]
fn an_election_raises_no_alert_about_the_cluster() {
    let problems = vec!["no node leads".to_owned()];
    let node = |node| NodeStatus { node, ..NodeStatus::default() };
    let status = |leader, nodes: &[u64]| StatusResponse {
        node: 2,
        leader,
        nodes: nodes.iter().copied().map(node).collect(),
        problems: problems.clone(),
        ..StatusResponse::default()
    };
    assert!(lasting_problems(status(0, &[1, 2])).is_empty());
    assert_eq!(lasting_problems(status(1, &[1, 2])), problems);
    // This node was removed.
    assert_eq!(lasting_problems(status(0, &[1])), problems);
}

#[test]
fn the_term_that_a_new_node_learns_does_not_count_as_elections() {
    let terms =
        |terms, planned_terms| ServerTotals { terms, planned_terms, ..ServerTotals::default() };
    assert_eq!(unplanned_elections(&terms(0, 0), &terms(40, 0)), 0);
    assert_eq!(unplanned_elections(&terms(40, 0), &terms(42, 0)), 2);
}

#[test]
fn planned_changes_of_the_leader_do_not_count_as_elections() {
    let terms =
        |terms, planned_terms| ServerTotals { terms, planned_terms, ..ServerTotals::default() };
    assert_eq!(unplanned_elections(&terms(40, 3), &terms(48, 10)), 1);
    // A transfer has begun, and its vote is not stored yet.
    assert_eq!(unplanned_elections(&terms(40, 3), &terms(40, 4)), 0);
}

#[test]
fn a_handful_of_requests_raises_no_alert_about_shares() {
    let recent = ServerTotals { requests: 19, failed: 19, slow: 19, ..ServerTotals::default() };
    assert_eq!(raised_alerts(&AlertInputs { recent, ..AlertInputs::default() }), []);
}
