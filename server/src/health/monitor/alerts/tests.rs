//! When each alert is raised.

use super::*;

fn raised(figures: &Figures) -> Vec<Alert> {
    judge(figures, &Thresholds::default()).into_iter().map(|raised| raised.alert).collect()
}

#[test]
fn each_alert_is_raised_by_its_own_metric_above_its_limit_and_not_at_it() {
    let recent = Counts {
        requests: 1000,
        failed: 50,
        slow: 10,
        connections_lost: 100,
        terms: 5,
        ..Counts::default()
    };
    let at_the_limits = Figures {
        recent,
        leaderless: LEADERLESS_MAX,
        memory_share: 0.9,
        level0_tables: 16,
        times_ahead_ms: 60_000,
        ..Figures::default()
    };
    assert_eq!(raised(&at_the_limits), []);
    let with = |change: fn(&mut Figures)| {
        let mut figures = at_the_limits.clone();
        change(&mut figures);
        raised(&figures)
    };
    assert_eq!(with(|f| f.node = Some("write: ".into())), [Alert::NodeFailure]);
    assert_eq!(with(|f| f.integrity = Some("a fault".into())), [Alert::IntegrityFailure]);
    assert_eq!(with(|f| f.repaired = Some("a table".into())), [Alert::RepairedDamage]);
    assert_eq!(with(|f| f.unverified = Some("aaa".into())), [Alert::VerificationDelay]);
    assert_eq!(with(|f| f.disk = Some("full".into())), [Alert::DiskSpace]);
    assert_eq!(with(|f| f.recent.failed += 1), [Alert::ErrorRate]);
    assert_eq!(with(|f| f.recent.slow += 1), [Alert::Latency]);
    assert_eq!(with(|f| f.memory_share = 0.91), [Alert::MemoryPressure]);
    assert_eq!(with(|f| f.level0_tables += 1), [Alert::CompactionDelay]);
    assert_eq!(with(|f| f.recent.connections_lost += 1), [Alert::Network]);
    assert_eq!(with(|f| f.times_ahead_ms = 60_001), [Alert::Clock]);
    assert_eq!(with(|f| f.times_ahead_ms = -60_001), [Alert::Clock]);
    assert_eq!(with(|f| f.clock_doubt_ms = 31 * 86_400_000), [Alert::Clock]);
    assert_eq!(with(|f| f.is_insecure = true), [Alert::Insecure]);
    assert_eq!(with(|f| f.shortfalls = vec!["tokens".into()]), [Alert::Protection]);
    assert_eq!(with(|f| f.invalid_settings = Some("line 3".into())), [Alert::Settings]);
    assert_eq!(with(|f| f.certificate = Some("expires".into())), [Alert::Certificate]);
    assert_eq!(with(|f| f.witnesses = vec!["w1 refuses".into()]), [Alert::Witness]);
    assert_eq!(with(|f| f.other_histories = vec!["w1".into()]), [Alert::OtherHistory]);
    assert_eq!(with(|f| f.unpublished = Some("s3://audit".into())), [Alert::Publish]);
    assert_eq!(with(|f| f.backup = Some("late".into())), [Alert::Backup]);
    assert_eq!(with(|f| f.source = Some("stopped".into())), [Alert::Source]);
    assert_eq!(with(|f| f.leaderless += Duration::from_secs(1)), [Alert::NoLeader]);
    assert_eq!(with(|f| f.lost = vec!["3".into()]), [Alert::NodeLost]);
    assert_eq!(with(|f| f.recent.terms += 1), [Alert::Elections]);
    assert_eq!(with(|f| f.unusual = Some("0 writes".into())), [Alert::Unusual]);
    let late = |f: &mut Figures| {
        f.leaderless = Duration::ZERO;
        f.cluster = vec!["node 2 is late".into()];
    };
    assert_eq!(with(late), [Alert::Cluster]);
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
    let terms = |terms, planned_terms| Counts { terms, planned_terms, ..Counts::default() };
    assert_eq!(elections(&terms(0, 0), &terms(40, 0)), 0);
    assert_eq!(elections(&terms(40, 0), &terms(42, 0)), 2);
}

#[test]
fn planned_changes_of_the_leader_do_not_count_as_elections() {
    let terms = |terms, planned_terms| Counts { terms, planned_terms, ..Counts::default() };
    assert_eq!(elections(&terms(40, 3), &terms(48, 10)), 1);
    // A transfer has begun, and its vote is not stored yet.
    assert_eq!(elections(&terms(40, 3), &terms(40, 4)), 0);
}

#[test]
fn a_handful_of_requests_raises_no_alert_about_shares() {
    let recent = Counts { requests: 19, failed: 19, slow: 19, ..Counts::default() };
    assert_eq!(raised(&Figures { recent, ..Figures::default() }), []);
}
