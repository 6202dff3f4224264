//! Groups that lose their majority for good, and are recovered by an operator.

use std::time::Duration;

use blockdb::internals::erasure::records::EraseOptions;
use blockdb::internals::raft::consensus::RaftRuntime;
use blockdb::internals::raft::membership::add_node::{NewNode, assign_node_id};
use blockdb::internals::raft::membership::quorum_loss::{force_new_cluster, prepare_to_rejoin};
use blockdb::internals::raft::state_transfer::copy_receiver::ReceivingFolder;
use blockdb::internals::sharding::RecoveryPlan;
use blockdb::{Code, Db, doc};

use super::node::copy;
use super::{FOLDER, Fleet, member};

/// The node that is stopped first, and continues group 0 with its older data.
const STALE: u64 = 2;

impl Fleet {
    fn leader(&mut self, group: u32) -> Db {
        self.until(|fleet| fleet.leaders().remove(&group))
    }

    /// Creates a collection, moves it to `group`, and writes one record there.
    fn create(&mut self, name: &str, group: u32) {
        self.order(|root| root.cluster_db()?.create_collection(name, Default::default()));
        if group != 0 {
            self.move_to(name, group);
        }
        self.leader(group).collection(name).insert((format!("in-{group}"), doc! {})).unwrap();
    }

    fn names(&mut self) -> Vec<String> {
        self.whole().collections("").unwrap().into_iter().map(|info| info.name).collect()
    }

    fn examine(&mut self, group: u32) -> RecoveryPlan {
        self.order(|root| RecoveryPlan::examine(root, group))
    }

    /// Recovers a group, and returns what the operator was shown.
    fn recover(&mut self, group: u32, gives_up: bool, erasures: Option<&str>) -> String {
        let loss = self.examine(group);
        loss.execute(&self.root().unwrap(), gives_up, erasures).unwrap();
        // The next recovery may have to ask this group.
        self.leader(group);
        loss.findings.join("\n")
    }

    /// Stops the stale node of three, and waits until the others have leaders.
    fn leave_behind(&mut self) {
        self.await_whole();
        self.increment(1);
        self.crash(STALE);
        self.increment(1);
    }

    /// Loses the other two nodes. The stale one continues group 0. Returns the number of records that it has erased again.
    fn continue_with_stale_node(&mut self, erasures: Option<&str>) -> u64 {
        self.increment(1);
        [1, 3].into_iter().for_each(|node| self.crash(node));
        let applied = force_new_cluster(FOLDER.as_ref(), &self.options(STALE), erasures).unwrap();
        self.start_node(STALE);
        self.leader(0);
        applied.records
    }

    /// Lets a stopped node join the recovered cluster, with its replicas of further groups.
    fn rejoin(&mut self, node: u64) {
        let options = self.options(node);
        let root = self.leader(0);
        prepare_to_rejoin(FOLDER.as_ref(), &options).unwrap();
        let new = NewNode { member: member(node), ..NewNode::default() };
        let number = assign_node_id(root.database(), &[STALE].into(), &new).unwrap();
        let raft = &self.nodes[&STALE].replicas[&0].raft;
        self.switch.waiting.wait(raft.add_learner(number, new.member, false)).unwrap();
        copy(&root, number, &ReceivingFolder::without_data(FOLDER.as_ref(), &options).unwrap())
            .unwrap();
        let machine = self.machines.remove(&node).unwrap();
        self.machines.insert(number, machine);
        self.start_node(number);
        self.until(|fleet| fleet.nodes[&number].hub.clone());
        self.round();
    }
}

#[test]
fn a_group_that_loses_its_majority_continues_from_a_current_replica_without_a_lost_write() {
    for seed in 0..2 {
        let mut fleet = Fleet::start(seed, 5);
        fleet.await_whole();
        fleet.increment(3);
        let root = fleet.order(|root| Ok(root.clone()));
        let [mut lost, others] = [1, 2].map(|group| root.nodes_of(group));
        drop(root);
        lost.remove(fleet.dice.below(3) as usize);
        lost.iter().for_each(|node| fleet.crash(*node));
        fleet.until(|fleet| fleet.survey().filter(|it| !it.has_quorum(1)));
        let acknowledged = fleet.counter.increments;
        fleet.request();
        assert_eq!(fleet.counter.increments, acknowledged, "group 1 has no majority");

        let is_lost_too = lost.iter().all(|node| others.contains(node));
        for group in [1].into_iter().chain(is_lost_too.then_some(2)) {
            assert_eq!(fleet.recover(group, false, None), "");
        }
        fleet.increment(3);
        fleet.until(|fleet| {
            fleet.survey().filter(|it| it.leader(1).is_some_and(|it| it.members.voters.len() == 3))
        });
        fleet.increment(1);
    }
}

#[test]
fn a_stale_group_0_adopts_the_groups_and_collections_that_it_has_missed() {
    let mut fleet = Fleet::start(1, 3);
    fleet.create("dropped", 0);
    fleet.create("reused", 0);
    fleet.leave_behind();
    // New groups need all nodes, except for those that are gone.
    fleet.patience = Some(Duration::from_secs(1));
    fleet.until(|fleet| fleet.survey().filter(|it| it.is_abandoned(STALE)));
    fleet.add_groups(1);
    fleet.patience = None;
    fleet.create("new", 1);
    fleet.create("far", 3);
    fleet.move_to("a", 2);
    fleet.move_to("c", 1);
    fleet.move_to("dropped", 1);
    for name in ["dropped", "reused"] {
        fleet.whole().drop_collection(name, false).unwrap();
    }
    fleet.create("reused", 2);
    fleet.continue_with_stale_node(None);
    fleet.rejoin(3);

    let listed =
        |fleet: &mut Fleet, group| Vec::from_iter(fleet.examine(group).collections.into_keys());
    assert_eq!(listed(&mut fleet, 1), ["b", "c", "new"]);
    assert_eq!(listed(&mut fleet, 2), ["a", "reused"]);
    assert_eq!(fleet.examine(3).collections, [("far".to_owned(), Some(1))].into());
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
    fleet.finish();
    assert_eq!(fleet.names(), ["a", "b", "c", "far", "new", "reused"]);
    for (name, key) in [("new", "in-1"), ("far", "in-3"), ("reused", "in-2")] {
        assert!(fleet.whole().collection(name).get(key).unwrap().is_some(), "{name}");
    }
    fleet.move_to("a", 0);
    fleet.move_to("new", 0);
    fleet.finish();
}

#[test]
fn records_that_a_stale_copy_got_after_the_recovery_are_only_deleted_if_they_are_given_up() {
    let mut fleet = Fleet::start(2, 3);
    fleet.leave_behind();
    fleet.move_to("a", 1);
    fleet.continue_with_stale_node(None);
    fleet.rejoin(3);
    let root = fleet.root().unwrap();
    let before = fleet.examine(1);
    assert!(!before.deletes_records());

    // The record arrives between the comparison of the copies and the deletion.
    fleet.leader(0).collection("a").insert(("late", doc! {})).unwrap();
    for loss in [before, fleet.examine(1)] {
        let refused = loss.execute(&root, false, None).unwrap_err();
        assert_eq!(refused.code(), Code::PreconditionFailed, "{refused}");
        assert!(fleet.whole().collection("a").get("late").unwrap().is_some());
    }
    let findings = fleet.recover(1, true, None);
    assert!(findings.contains("`blockdb export a FILE --after "), "{findings}");
    fleet.recover(2, false, None);
    fleet.finish();
}

#[test]
fn a_stale_replica_repeats_the_erasures_of_a_file() {
    let mut fleet = Fleet::start(3, 3);
    for (name, group) in [("people", 0), ("letters", 1)] {
        fleet.create(name, group);
        let collection = fleet.leader(group).collection(name);
        collection.insert(("ada", doc! { "text": "to be erased" })).unwrap();
        collection.seal().unwrap();
    }
    fleet.leave_behind();
    let options =
        EraseOptions { reason: "request 1".to_owned(), in_background: true, ..Default::default() };
    for (name, group) in [("people", 0), ("letters", 1)] {
        fleet
            .leader(group)
            .database()
            .eraser()
            .erase(name, &["ada"], &options, Default::default())
            .unwrap();
    }
    let file = fleet.whole().erasures().unwrap();
    assert_eq!(fleet.continue_with_stale_node(Some(&file)), 1);
    let root = fleet.root().unwrap();
    let loss = fleet.examine(1);
    assert_eq!(
        loss.execute(&root, false, Some("other")).unwrap_err().code(),
        Code::InvalidArgument
    );
    for group in [1, 2] {
        fleet.recover(group, false, Some(&file));
    }
    fleet.await_whole();
    for (name, kept) in [("people", "in-0"), ("letters", "in-1")] {
        let collection = fleet.whole().collection(name);
        assert_eq!(collection.get("ada").unwrap_err().code(), Code::Erased, "{name}");
        assert!(collection.get(kept).unwrap().is_some(), "{name}");
    }
    let report = fleet.whole().verify(&Default::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
}
