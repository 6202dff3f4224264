//! When each alert is raised.

use super::*;

fn raised_alerts(inputs: &AlertInputs) -> Vec<Alert> {
    evaluate_alerts(inputs, &Thresholds::default()).into_iter().map(|raised| raised.alert).collect()
}

#[test]
fn each_alert_is_raised_by_its_own_metric_above_its_limit_and_not_at_it() {
    let recent = ServerTotals {
        requests: 1000,
        failed_requests: 50,
        slow_requests: 10,
        connections_lost: 100,
        raft_term: 5,
        ..ServerTotals::default()
    };
    let inputs_at_limits = AlertInputs {
        recent_totals: recent,
        leaderless_for: LEADERLESS_MAX,
        memory_used_ratio: 0.9,
        level0_table_count: 16,
        commit_time_ahead_ms: 60_000,
        ..AlertInputs::default()
    };
    assert_eq!(raised_alerts(&inputs_at_limits), []);
    let alerts_after = |change: fn(&mut AlertInputs)| {
        let mut inputs = inputs_at_limits.clone();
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
        alerts_after(|f| f.verification_delay_message = Some("aaa".into())),
        [Alert::VerificationDelay]
    );
    assert_eq!(alerts_after(|f| f.disk_error = Some("full".into())), [Alert::DiskSpace]);
    assert_eq!(alerts_after(|f| f.recent_totals.failed_requests += 1), [Alert::ErrorRate]);
    assert_eq!(alerts_after(|f| f.recent_totals.slow_requests += 1), [Alert::Latency]);
    assert_eq!(alerts_after(|f| f.memory_used_ratio = 0.91), [Alert::MemoryPressure]);
    assert_eq!(alerts_after(|f| f.level0_table_count += 1), [Alert::CompactionDelay]);
    assert_eq!(alerts_after(|f| f.recent_totals.connections_lost += 1), [Alert::Network]);
    assert_eq!(alerts_after(|f| f.commit_time_ahead_ms = 60_001), [Alert::Clock]);
    assert_eq!(alerts_after(|f| f.commit_time_ahead_ms = -60_001), [Alert::Clock]);
    assert_eq!(alerts_after(|f| f.expiry_delay_ms = 31 * 86_400_000), [Alert::Clock]);
    assert_eq!(alerts_after(|f| f.is_insecure = true), [Alert::Insecure]);
    assert_eq!(
        alerts_after(|f| f.protection_failures = vec!["tokens".into()]),
        [Alert::Protection]
    );
    assert_eq!(alerts_after(|f| f.config_error = Some("line 3".into())), [Alert::Settings]);
    assert_eq!(
        alerts_after(|f| f.certificate_warning = Some("expires".into())),
        [Alert::Certificate]
    );
    assert_eq!(alerts_after(|f| f.witness_problems = vec!["w1 refuses".into()]), [Alert::Witness]);
    assert_eq!(alerts_after(|f| f.fork_reports = vec!["w1".into()]), [Alert::OtherHistory]);
    assert_eq!(alerts_after(|f| f.publish_error = Some("s3://audit".into())), [Alert::Publish]);
    assert_eq!(alerts_after(|f| f.backup_warning = Some("late".into())), [Alert::Backup]);
    assert_eq!(alerts_after(|f| f.cdc_warning = Some("stopped".into())), [Alert::Source]);
    assert_eq!(alerts_after(|f| f.forward_warning = Some("late".into())), [Alert::Forward]);
    assert_eq!(alerts_after(|f| f.leaderless_for += Duration::from_secs(1)), [Alert::NoLeader]);
    assert_eq!(alerts_after(|f| f.unresponsive_voters = vec!["3".into()]), [Alert::NodeLost]);
    assert_eq!(alerts_after(|f| f.recent_totals.raft_term += 1), [Alert::Elections]);
    assert_eq!(alerts_after(|f| f.anomaly_message = Some("0 writes".into())), [Alert::Unusual]);
    let add_lagging_node = |f: &mut AlertInputs| {
        f.leaderless_for = Duration::ZERO;
        f.cluster_problems = vec!["node 2 is late".into()];
    };
    assert_eq!(alerts_after(add_lagging_node), [Alert::Cluster]);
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
    assert!(problems_outside_election(status(0, &[1, 2])).is_empty());
    assert_eq!(problems_outside_election(status(1, &[1, 2])), problems);
    // This node was removed.
    assert_eq!(problems_outside_election(status(0, &[1])), problems);
}

#[test]
fn the_term_that_a_new_node_learns_does_not_count_as_elections() {
    let totals_at_term = |term, planned_terms| ServerTotals {
        raft_term: term,
        planned_election_count: planned_terms,
        ..ServerTotals::default()
    };
    assert_eq!(unplanned_elections(&totals_at_term(0, 0), &totals_at_term(40, 0)), 0);
    assert_eq!(unplanned_elections(&totals_at_term(40, 0), &totals_at_term(42, 0)), 2);
}

#[test]
fn planned_changes_of_the_leader_do_not_count_as_elections() {
    let totals_at_term = |term, planned_terms| ServerTotals {
        raft_term: term,
        planned_election_count: planned_terms,
        ..ServerTotals::default()
    };
    assert_eq!(unplanned_elections(&totals_at_term(40, 3), &totals_at_term(48, 10)), 1);
    // A transfer has begun, and its vote is not stored yet.
    assert_eq!(unplanned_elections(&totals_at_term(40, 3), &totals_at_term(40, 4)), 0);
}

#[test]
fn a_handful_of_requests_raises_no_alert_about_shares() {
    let recent = ServerTotals {
        requests: 19,
        failed_requests: 19,
        slow_requests: 19,
        ..ServerTotals::default()
    };
    assert_eq!(raised_alerts(&AlertInputs { recent_totals: recent, ..AlertInputs::default() }), []);
}
