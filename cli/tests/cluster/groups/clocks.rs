//! Tests a node whose clock is wrong. It needs libfaketime.

use blockdb::{ConnectOptions, Event, Result, doc};
use blockdb_server::node::cluster::fetch_leader_status;
use blockdb_test_support::wait;

use super::MultiGroupCluster;
use crate::reads::connect_with_short_timeout;

/// The path of libfaketime in Debian's package.
fn libfaketime_path() -> Option<String> {
    let folders = std::fs::read_dir("/usr/lib").ok()?.flatten();
    let mut paths = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
    paths.find(|path| path.exists()).map(|path| path.display().to_string())
}

#[test]
#[ignore = "needs libfaketime"]
fn a_node_with_a_wrong_clock_leads_no_further_group_and_its_times_do_not_spread() {
    let library = libfaketime_path().expect("libfaketime is missing");
    let mut fixture = MultiGroupCluster::start(&["a"]);
    fixture.await_group_status(|status| status.groups.iter().all(|group| group.is_complete));
    fixture.cluster.kill(3);
    // Otherwise the node could win an election before its clock is known.
    fixture.await_leaders_other_than(3);
    // A node that is more than a minute ahead would use the time of the majority.
    let variables =
        [("LD_PRELOAD", &*library), ("FAKETIME", "+55"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
    fixture.cluster.env_variables.extend(variables.map(|(name, value)| (name, value.to_owned())));
    fixture.cluster.start_node(3);
    wait::until("the status reports the clock", || {
        let status = fetch_leader_status(&fixture.cluster.urls(), &fixture.cluster.connect_options);
        status.is_ok_and(|it| it.problems.iter().any(|it| it.contains("the clock of node 3")))
    });
    // It may have led the other groups until then.
    fixture.run_ok("cluster add-groups 1");
    fixture.run_ok("create b --group 3");
    fixture.retry_until_success("cluster transfer-leader 3");
    fixture.await_group_status(|status| {
        let has_right_leaders = status.groups[1..].iter().all(|it| ![0, 3].contains(&it.leader));
        status.groups[0].leader == 3 && has_right_leaders && status.plan.is_empty()
    });

    let time_us = |name| fixture.db.collection(name).insert(doc! {}).unwrap().timestamp.micros();
    let ahead_us = time_us("a");
    let short_timeout_db =
        connect_with_short_timeout(ConnectOptions::new(), &fixture.cluster.url(1));
    let feed = short_timeout_db.changes("", None).and_then(Iterator::collect::<Result<Vec<Event>>>);
    let error = feed.unwrap_err();
    assert!(error.detail().contains("group 3 refuses the time"), "{error}");
    assert!(time_us("b") < ahead_us - 10_000_000);
}
