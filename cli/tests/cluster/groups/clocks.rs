//! Tests a node whose clock is wrong. It needs libfaketime.

use blockdb::{ConnectOptions, Event, Result, doc};
use blockdb_server::node::cluster::full_status;
use blockdb_test_support::wait;

use super::Stage;
use crate::reads::connect_impatiently;

/// The path of libfaketime in Debian's package.
fn faketime() -> Option<String> {
    let folders = std::fs::read_dir("/usr/lib").ok()?.flatten();
    let mut paths = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
    paths.find(|path| path.exists()).map(|path| path.display().to_string())
}

#[test]
#[ignore = "needs libfaketime"]
fn a_node_with_a_wrong_clock_leads_no_further_group_and_its_times_do_not_spread() {
    let library = faketime().expect("libfaketime is missing");
    let mut stage = Stage::start(&["a"]);
    stage.await_groups(|status| status.groups.iter().all(|group| group.is_complete));
    stage.cluster.kill(3);
    // Otherwise the node could win an election before its clock is known.
    stage.await_leaders_other_than(3);
    // A node that is more than a minute ahead would use the time of the majority.
    let variables =
        [("LD_PRELOAD", &*library), ("FAKETIME", "+55"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
    stage.cluster.variables.extend(variables.map(|(name, value)| (name, value.to_owned())));
    stage.cluster.start_node(3);
    wait::until("the status reports the clock", || {
        let status = full_status(&stage.cluster.urls(), &stage.cluster.options);
        status.is_ok_and(|it| it.problems.iter().any(|it| it.contains("the clock of node 3")))
    });
    // It may have led the other groups until then.
    stage.ok("cluster add-groups 1");
    stage.ok("create b --group 3");
    stage.await_success("cluster transfer-leader 3");
    stage.await_groups(|status| {
        let has_right_leaders = status.groups[1..].iter().all(|it| ![0, 3].contains(&it.leader));
        status.groups[0].leader == 3 && has_right_leaders && status.plan.is_empty()
    });

    let time_us = |name| stage.db.collection(name).insert(doc! {}).unwrap().timestamp.micros();
    let ahead_us = time_us("a");
    let impatient = connect_impatiently(ConnectOptions::new(), &stage.cluster.url(1));
    let feed = impatient.changes("", None).and_then(Iterator::collect::<Result<Vec<Event>>>);
    let refused = feed.unwrap_err();
    assert!(refused.detail().contains("group 3 refuses the time"), "{refused}");
    assert!(time_us("b") < ahead_us - 10_000_000);
}
