//! Groups that lose their majority for good, and are recovered by an operator.

use std::time::Duration;

use blockdb::internals::erasure::records::EraseOptions;
use blockdb::internals::multi_raft::RecoveryPlan;
use blockdb::internals::raft::consensus::RaftRuntime;
use blockdb::internals::raft::membership::add_node::{NewNode, assign_node_id};
use blockdb::internals::raft::membership::quorum_loss::{force_new_cluster, prepare_to_rejoin};
use blockdb::internals::raft::state_transfer::copy_receiver::ReceivingFolder;
use blockdb::{Code, Db, doc};

use super::node::copy_replica_data;
use super::{FOLDER, MultiGroupCluster, member_addresses};

/// The node that is stopped first, and continues group 0 with its older data.
const STALE_NODE: u64 = 2;

impl MultiGroupCluster {
    fn wait_for_group_leader(&mut self, group: u32) -> Db {
        self.run_until(|fleet| fleet.leaders().remove(&group))
    }

    /// Creates a collection, moves it to `group`, and writes one record there.
    fn create_collection_in_group_with_record(&mut self, name: &str, group: u32) {
        self.retry_on_group_zero_leader(|root| {
            root.cluster_db()?.create_collection(name, Default::default())
        });
        if group != 0 {
            self.move_collection_to(name, group);
        }
        self.wait_for_group_leader(group)
            .collection(name)
            .insert((format!("in-{group}"), doc! {}))
            .unwrap();
    }

    fn collection_names(&mut self) -> Vec<String> {
        self.cluster_db().collections("").unwrap().into_iter().map(|info| info.name).collect()
    }

    fn plan_recovery(&mut self, group: u32) -> RecoveryPlan {
        self.retry_on_group_zero_leader(|root| RecoveryPlan::assess_loss(root, group))
    }

    /// Recovers a group, and returns what the operator was shown.
    fn recover(&mut self, group: u32, accepts_data_loss: bool, erasures: Option<&str>) -> String {
        let plan = self.plan_recovery(group);
        plan.execute(&self.group_zero_leader_router().unwrap(), accepts_data_loss, erasures)
            .unwrap();
        // The next recovery may have to ask this group.
        self.wait_for_group_leader(group);
        plan.operator_messages.join("\n")
    }

    /// Stops the stale node of three, and waits until the others have leaders.
    fn stop_stale_node(&mut self) {
        self.wait_until_healthy();
        self.run_counter_increments(1);
        self.crash(STALE_NODE);
        self.run_counter_increments(1);
    }

    /// Loses the other two nodes. The stale one continues group 0. Returns the number of records that it has erased again.
    fn continue_with_stale_node(&mut self, erasures: Option<&str>) -> u64 {
        self.run_counter_increments(1);
        [1, 3].into_iter().for_each(|node| self.crash(node));
        let applied_erasures =
            force_new_cluster(FOLDER.as_ref(), &self.options(STALE_NODE), erasures).unwrap();
        self.start_node(STALE_NODE);
        self.wait_for_group_leader(0);
        applied_erasures.records
    }

    /// Lets a stopped node join the recovered cluster, with its replicas of further groups.
    fn rejoin(&mut self, node: u64) {
        let options = self.options(node);
        let root = self.wait_for_group_leader(0);
        prepare_to_rejoin(FOLDER.as_ref(), &options).unwrap();
        let new_node = NewNode { addresses: member_addresses(node), ..NewNode::default() };
        let node_id = assign_node_id(root.database(), &[STALE_NODE].into(), &new_node).unwrap();
        let raft = &self.nodes[&STALE_NODE].replicas[&0].raft;
        self.network
            .runtime
            .block_on_future(raft.add_learner(node_id, new_node.addresses, false))
            .unwrap();
        copy_replica_data(
            &root,
            node_id,
            &ReceivingFolder::for_empty_node(FOLDER.as_ref(), &options).unwrap(),
        )
        .unwrap();
        let machine = self.machines.remove(&node).unwrap();
        self.machines.insert(node_id, machine);
        self.start_node(node_id);
        self.run_until(|fleet| fleet.nodes[&node_id].router.clone());
        self.run_round();
    }
}

#[test]
fn a_group_that_loses_its_majority_continues_from_a_current_replica_without_a_lost_write() {
    for seed in 0..2 {
        let mut fleet = MultiGroupCluster::start(seed, 5);
        fleet.wait_until_healthy();
        fleet.run_counter_increments(3);
        let root = fleet.retry_on_group_zero_leader(|root| Ok(root.clone()));
        let [mut lost_nodes, group_2_nodes] = [1, 2].map(|group| root.nodes_with_replica(group));
        drop(root);
        lost_nodes.remove(fleet.rng.next_below(3) as usize);
        lost_nodes.iter().for_each(|node| fleet.crash(*node));
        fleet.run_until(|fleet| fleet.survey().filter(|it| !it.has_quorum(1)));
        let acknowledged = fleet.counter.acknowledged_increments;
        fleet.run_client_request();
        assert_eq!(fleet.counter.acknowledged_increments, acknowledged, "group 1 has no majority");

        let is_lost_too = lost_nodes.iter().all(|node| group_2_nodes.contains(node));
        for group in [1].into_iter().chain(is_lost_too.then_some(2)) {
            assert_eq!(fleet.recover(group, false, None), "");
        }
        fleet.run_counter_increments(3);
        fleet.run_until(|fleet| {
            fleet
                .survey()
                .filter(|it| it.leader_report(1).is_some_and(|it| it.members.voters.len() == 3))
        });
        fleet.run_counter_increments(1);
    }
}

#[test]
fn a_stale_group_0_adopts_the_groups_and_collections_that_it_has_missed() {
    let mut fleet = MultiGroupCluster::start(1, 3);
    fleet.create_collection_in_group_with_record("dropped", 0);
    fleet.create_collection_in_group_with_record("reused", 0);
    fleet.stop_stale_node();
    // New groups need all nodes, except for those that are gone.
    fleet.replace_silent_node_after = Some(Duration::from_secs(1));
    fleet.run_until(|fleet| {
        fleet.survey().filter(|it| it.is_down_and_excluded_from_placement(STALE_NODE))
    });
    fleet.add_groups(1);
    fleet.replace_silent_node_after = None;
    fleet.create_collection_in_group_with_record("new", 1);
    fleet.create_collection_in_group_with_record("far", 3);
    fleet.move_collection_to("a", 2);
    fleet.move_collection_to("c", 1);
    fleet.move_collection_to("dropped", 1);
    for name in ["dropped", "reused"] {
        fleet.cluster_db().drop_collection(name, false).unwrap();
    }
    fleet.create_collection_in_group_with_record("reused", 2);
    fleet.continue_with_stale_node(None);
    fleet.rejoin(3);

    let planned_collections = |fleet: &mut MultiGroupCluster, group| {
        Vec::from_iter(fleet.plan_recovery(group).collections.into_keys())
    };
    assert_eq!(planned_collections(&mut fleet, 1), ["b", "c", "new"]);
    assert_eq!(planned_collections(&mut fleet, 2), ["a", "reused"]);
    assert_eq!(fleet.plan_recovery(3).collections, [("far".to_owned(), Some(1))].into());
    let findings = [2, 1, 3].map(|group| fleet.recover(group, false, None)).join("\n");
    for finding in [
        "Collection \"new\" continues in group 1 with 1 records",
        "Collection \"a\" continues in group 2",
        "Group 0 deletes its copy of \"a\"",
        "because it was dropped in group 1",
        "because another collection has this name in group 2",
    ] {
        assert!(findings.contains(finding), "{finding}: {findings}");
    }
    fleet.check_and_verify();
    assert_eq!(fleet.collection_names(), ["a", "b", "c", "far", "new", "reused"]);
    for (name, key) in [("new", "in-1"), ("far", "in-3"), ("reused", "in-2")] {
        assert!(fleet.cluster_db().collection(name).get(key).unwrap().is_some(), "{name}");
    }
    fleet.move_collection_to("a", 0);
    fleet.move_collection_to("new", 0);
    fleet.check_and_verify();
}

#[test]
fn records_that_a_stale_copy_got_after_the_recovery_are_only_deleted_if_they_are_given_up() {
    let mut fleet = MultiGroupCluster::start(2, 3);
    fleet.stop_stale_node();
    fleet.move_collection_to("a", 1);
    fleet.continue_with_stale_node(None);
    fleet.rejoin(3);
    let root = fleet.group_zero_leader_router().unwrap();
    let earlier_plan = fleet.plan_recovery(1);
    assert!(!earlier_plan.deletes_records());

    // The record arrives between the comparison of the copies and the deletion.
    fleet.wait_for_group_leader(0).collection("a").insert(("late", doc! {})).unwrap();
    for plan in [earlier_plan, fleet.plan_recovery(1)] {
        let error = plan.execute(&root, false, None).unwrap_err();
        assert_eq!(error.code(), Code::PreconditionFailed, "{error}");
        assert!(fleet.cluster_db().collection("a").get("late").unwrap().is_some());
    }
    let findings = fleet.recover(1, true, None);
    assert!(findings.contains("`blockdb export a FILE --after "), "{findings}");
    fleet.recover(2, false, None);
    fleet.check_and_verify();
}

#[test]
fn a_stale_replica_repeats_the_erasures_of_a_file() {
    let mut fleet = MultiGroupCluster::start(3, 3);
    for (name, group) in [("people", 0), ("letters", 1)] {
        fleet.create_collection_in_group_with_record(name, group);
        let collection = fleet.wait_for_group_leader(group).collection(name);
        collection.insert(("ada", doc! { "text": "to be erased" })).unwrap();
        collection.seal().unwrap();
    }
    fleet.stop_stale_node();
    let options =
        EraseOptions { reason: "request 1".to_owned(), in_background: true, ..Default::default() };
    for (name, group) in [("people", 0), ("letters", 1)] {
        fleet
            .wait_for_group_leader(group)
            .database()
            .eraser()
            .erase(name, &["ada"], &options, Default::default())
            .unwrap();
    }
    let erasure_file = fleet.cluster_db().erasures().unwrap();
    assert_eq!(fleet.continue_with_stale_node(Some(&erasure_file)), 1);
    let root = fleet.group_zero_leader_router().unwrap();
    let plan = fleet.plan_recovery(1);
    assert_eq!(
        plan.execute(&root, false, Some("other")).unwrap_err().code(),
        Code::InvalidArgument
    );
    for group in [1, 2] {
        fleet.recover(group, false, Some(&erasure_file));
    }
    fleet.wait_until_healthy();
    for (name, retained_key) in [("people", "in-0"), ("letters", "in-1")] {
        let collection = fleet.cluster_db().collection(name);
        assert_eq!(collection.get("ada").unwrap_err().code(), Code::Erased, "{name}");
        assert!(collection.get(retained_key).unwrap().is_some(), "{name}");
    }
    let report = fleet.cluster_db().verify(&Default::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
}
