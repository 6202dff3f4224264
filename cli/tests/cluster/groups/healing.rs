//! Tests that a cluster replaces silent nodes without a command, and when it does not.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockdb::{Db, doc};
use blockdb_server::node::cluster::{
    GroupsResponse, NodeAdminRequest, fetch_leader_status, send_node_request,
};
use blockdb_test_support::threads::SetFlagOnDrop;
use blockdb_test_support::wait;

use super::{MultiGroupCluster, set_replace_after_secs};
use crate::shell::cluster::ElectionTimeout;

const NAMES: [&str; 3] = ["a", "b", "c"];

/// Whether group 0 has this many voters, each further group has three, and all of them answer.
fn is_healed(status: &GroupsResponse, voter_count: usize) -> bool {
    let (group_0, others) = status.groups.split_first().unwrap();
    status.groups.iter().all(|group| group.is_complete)
        && group_0.voters.len() == voter_count
        && others.iter().all(|group| group.voters.len() == 3)
}

/// The number that the cluster has given to a running node.
fn node_id_of(fixture: &MultiGroupCluster, node: u64) -> u64 {
    send_node_request(&fixture.cluster.url(node), NodeAdminRequest::Status).unwrap().node
}

fn status_problems_text(fixture: &MultiGroupCluster) -> String {
    let status = fetch_leader_status(&fixture.cluster.urls(), &fixture.cluster.connect_options);
    status.map(|status| status.problems.join("\n")).unwrap_or_default()
}

/// Starts a cluster that replaces a node after it has been silent for this time.
fn start_replacing_after(names: &[&str], seconds: u32) -> MultiGroupCluster {
    MultiGroupCluster::start_with(names, |cluster, _| {
        cluster.election_timeout = ElectionTimeout::Short;
        set_replace_after_secs(cluster, seconds);
    })
}

/// Writes to all collections until it is stopped. Adds the collections and keys of the acknowledged records to `acknowledged_writes`.
fn write_until(
    db: &Db,
    is_stopped: &AtomicBool,
    acknowledged_writes: &Mutex<Vec<(&'static str, String)>>,
) {
    let names = NAMES.into_iter().cycle().take_while(|_| !is_stopped.load(Ordering::Relaxed));
    for (number, name) in names.enumerate() {
        // The pause sets the rate of the workload.
        wait::let_time_pass(Duration::from_millis(50));
        let key = format!("k-{number}");
        if db.collection(name).insert((key.as_str(), doc! {})).is_ok() {
            // A read can fail while a node is lost, but it must not miss an acknowledged write.
            assert_ne!(db.collection(name).get(&key).ok(), Some(None), "{name} {key}");
            acknowledged_writes.lock().unwrap().push((name, key));
        }
    }
}

#[test]
fn seven_nodes_lose_one_after_another_down_to_three_and_one_returns() {
    let mut fixture = start_replacing_after(&NAMES, 4);
    // A light node has only the system collection of group 0, and no vote there.
    for role in ["voter", "voter", "light", "light"] {
        fixture.cluster.join_and_await_role(role);
    }
    // The new nodes get their shares: six replicas are on six nodes.
    fixture.await_group_status(|status| {
        let [_, one, two] = &status.groups[..] else { return false };
        is_healed(status, 5) && one.voters.iter().all(|node| !two.voters.contains(node))
    });
    let db = Db::connect(&fixture.cluster.urls()).unwrap();
    let is_stopped = AtomicBool::new(false);
    let acknowledged_writes = Mutex::new(Vec::new());
    let count_written = || acknowledged_writes.lock().unwrap().len();
    std::thread::scope(|scope| {
        scope.spawn(|| write_until(&db, &is_stopped, &acknowledged_writes));
        let _stop_guard = SetFlagOnDrop(&is_stopped);
        // In the end, both light nodes are among the three voters.
        for (node, voter_count) in [(1, 5), (2, 5), (3, 4), (4, 3)] {
            let node_id = node_id_of(&fixture, node);
            let count_before_kill = count_written();
            fixture.cluster.kill(node);
            fixture.await_group_status(|status| {
                let is_needed = status.groups.iter().any(|group| group.voters.contains(&node_id));
                is_healed(status, voter_count) && !is_needed
            });
            wait::until("writes continue", || count_written() >= count_before_kill + 8);
        }
    });
    let acknowledged_writes = acknowledged_writes.into_inner().unwrap();
    assert!(acknowledged_writes.len() > 30, "{acknowledged_writes:?}");
    for (name, key) in &acknowledged_writes {
        assert!(db.collection(name).get(key).unwrap().is_some(), "{name} {key}");
    }
    wait::until("the status reports the node", || {
        status_problems_text(&fixture).contains("node 1 is gone")
    });

    fixture.cluster.start_node(1);
    fixture.await_group_status(|status| {
        is_healed(status, 4) && status.groups[1..].iter().any(|group| group.voters.contains(&1))
    });
    assert!(!status_problems_text(&fixture).contains("node 1 is gone"));
    assert!(db.verify(&Default::default(), &|_, _| {}).unwrap().is_clean());
}

#[test]
fn no_node_is_replaced_during_its_maintenance_or_while_many_are_silent() {
    let mut fixture = start_replacing_after(&["a"], 2);
    // Too few nodes would be left for the replicas. The refusal changes nothing.
    fixture.await_group_status(|status| is_healed(status, 3));
    let leave_output =
        fixture.shell.run(&format!("blockdb --db {} cluster leave", fixture.cluster.url(2)));
    assert!(leave_output.stderr.contains("add a node first"), "{leave_output:?}");
    assert!(
        !send_node_request(&fixture.cluster.url(2), NodeAdminRequest::Status)
            .unwrap()
            .problems
            .join("")
            .contains("drained")
    );

    fixture.cluster.join_and_await_role("voter");
    fixture.cluster.join_and_await_role("voter");
    let initial_status = fixture
        .await_group_status(|status| is_healed(status, 5) && status.balanced_plan.is_empty());
    let voters = |status: &GroupsResponse| -> Vec<Vec<u64>> {
        status.groups.iter().map(|group| group.voters.clone()).collect()
    };
    let drained_node = *initial_status.groups[1].voters.iter().min().unwrap();
    fixture
        .shell
        .run_ok(&format!("blockdb --db {} cluster drain", fixture.cluster.url(drained_node)));
    fixture.cluster.kill(drained_node);
    let drain_message = format!("node {drained_node} is not replaced, because it was drained");
    fixture.await_group_status(|status| {
        status.groups[1].leader > 0 && status_problems_text(&fixture).contains(&drain_message)
    });
    let groups_output = fixture.run_ok("--output table cluster groups");
    assert!(
        groups_output.contains("2 of 3 replicas") && groups_output.contains("cannot lose another"),
        "{groups_output}"
    );

    let other = (1..=3).find(|node| *node != drained_node).unwrap();
    fixture.cluster.kill(other);
    let final_status = fixture
        .await_group_status(|_| status_problems_text(&fixture).contains("many are silent at once"));
    assert_eq!(voters(&final_status), voters(&initial_status));
}
