//! Tests that a cluster replaces silent nodes without a command, and when it does not.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockdb::{Db, doc};
use blockdb_server::node::cluster::{
    GroupsResponse, NodeAdminRequest, full_status, send_node_request,
};
use blockdb_test_support::wait;

use super::{Stage, replace_after};
use crate::conformance::Ending;
use crate::shell::cluster::Elections;

const NAMES: [&str; 3] = ["a", "b", "c"];

/// Whether group 0 has this many voters, each further group has three, and all of them answer.
fn is_healed(status: &GroupsResponse, voters: usize) -> bool {
    let (root, others) = status.groups.split_first().unwrap();
    status.groups.iter().all(|group| group.is_complete)
        && root.voters.len() == voters
        && others.iter().all(|group| group.voters.len() == 3)
}

/// The number that the cluster has given to a running node.
fn number_of(stage: &Stage, node: u64) -> u64 {
    send_node_request(&stage.cluster.url(node), NodeAdminRequest::Status).unwrap().node
}

fn problems(stage: &Stage) -> String {
    let status = full_status(&stage.cluster.urls(), &stage.cluster.options);
    status.map(|status| status.problems.join("\n")).unwrap_or_default()
}

/// Starts a cluster that replaces a node after it has been silent for this time.
fn start_replacing_after(names: &[&str], seconds: u32) -> Stage {
    Stage::start_with(names, |cluster, _| {
        cluster.elections = Elections::Short;
        replace_after(cluster, seconds);
    })
}

/// Writes to all collections until it is stopped. Adds the collections and keys of the acknowledged records to `written`.
fn write_until(db: &Db, is_stopped: &AtomicBool, written: &Mutex<Vec<(&'static str, String)>>) {
    let names = NAMES.into_iter().cycle().take_while(|_| !is_stopped.load(Ordering::Relaxed));
    for (number, name) in names.enumerate() {
        // The pause sets the rate of the workload.
        wait::let_time_pass(Duration::from_millis(50));
        let key = format!("k-{number}");
        if db.collection(name).insert((key.as_str(), doc! {})).is_ok() {
            // A read can fail while a node is lost, but it must not miss an acknowledged write.
            assert_ne!(db.collection(name).get(&key).ok(), Some(None), "{name} {key}");
            written.lock().unwrap().push((name, key));
        }
    }
}

#[test]
fn seven_nodes_lose_one_after_another_down_to_three_and_one_returns() {
    let mut stage = start_replacing_after(&NAMES, 4);
    for role in ["voter", "voter", "light", "light"] {
        stage.cluster.join_as(role);
    }
    // The new nodes get their shares: six replicas are on six nodes.
    stage.await_groups(|status| {
        let [_, one, two] = &status.groups[..] else { return false };
        is_healed(status, 5) && one.voters.iter().all(|node| !two.voters.contains(node))
    });
    let db = Db::connect(&stage.cluster.urls()).unwrap();
    let is_stopped = AtomicBool::new(false);
    let written = Mutex::new(Vec::new());
    let count_written = || written.lock().unwrap().len();
    std::thread::scope(|scope| {
        scope.spawn(|| write_until(&db, &is_stopped, &written));
        let _ending = Ending(&is_stopped);
        // In the end, both light nodes are among the three voters.
        for (node, voters) in [(1, 5), (2, 5), (3, 4), (4, 3)] {
            let number = number_of(&stage, node);
            let before = count_written();
            stage.cluster.kill(node);
            stage.await_groups(|status| {
                let is_needed = status.groups.iter().any(|group| group.voters.contains(&number));
                is_healed(status, voters) && !is_needed
            });
            wait::until("writes continue", || count_written() >= before + 8);
        }
    });
    let written = written.into_inner().unwrap();
    assert!(written.len() > 30, "{written:?}");
    for (name, key) in &written {
        assert!(db.collection(name).get(key).unwrap().is_some(), "{name} {key}");
    }
    wait::until("the status reports the node", || problems(&stage).contains("node 1 is gone"));

    stage.cluster.start_node(1);
    stage.await_groups(|status| {
        is_healed(status, 4) && status.groups[1..].iter().any(|group| group.voters.contains(&1))
    });
    assert!(!problems(&stage).contains("node 1 is gone"));
    assert!(db.verify(&Default::default(), &|_, _| {}).unwrap().is_clean());
}

#[test]
fn no_node_is_replaced_during_its_maintenance_or_while_many_are_silent() {
    let mut stage = start_replacing_after(&["a"], 2);
    // Too few nodes would be left for the replicas. The refusal changes nothing.
    stage.await_groups(|status| is_healed(status, 3));
    let refused = stage.shell.run(&format!("blockdb --db {} cluster leave", stage.cluster.url(2)));
    assert!(refused.stderr.contains("add a node first"), "{refused:?}");
    assert!(
        !send_node_request(&stage.cluster.url(2), NodeAdminRequest::Status)
            .unwrap()
            .problems
            .join("")
            .contains("drained")
    );

    stage.cluster.join_as("voter");
    stage.cluster.join_as("voter");
    let before =
        stage.await_groups(|status| is_healed(status, 5) && status.balanced_plan.is_empty());
    let voters = |status: &GroupsResponse| -> Vec<Vec<u64>> {
        status.groups.iter().map(|group| group.voters.clone()).collect()
    };
    let drained = *before.groups[1].voters.iter().min().unwrap();
    stage.shell.ok(&format!("blockdb --db {} cluster drain", stage.cluster.url(drained)));
    stage.cluster.kill(drained);
    let waits = format!("node {drained} is not replaced, because it was drained");
    stage.await_groups(|status| status.groups[1].leader > 0 && problems(&stage).contains(&waits));
    let shown = stage.ok("--output table cluster groups");
    assert!(shown.contains("2 of 3 replicas") && shown.contains("cannot lose another"), "{shown}");

    let other = (1..=3).find(|node| *node != drained).unwrap();
    stage.cluster.kill(other);
    let held = stage.await_groups(|_| problems(&stage).contains("many are silent at once"));
    assert_eq!(voters(&held), voters(&before));
}
