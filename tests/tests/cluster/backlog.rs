//! Slow followers. Most tests stall one by holding the whole budget of its node, so that it stores entries but cannot
//! apply them.

#![allow(clippy::unwrap_used, reason = "the tests share their steps")]

use blockdb::internals::limits::RAFT_BACKLOG_BYTES_MAX;
use blockdb::internals::raft::NodeId;
use blockdb::internals::raft::consensus::{RaftNode, RaftRuntime};
use blockdb::internals::raft::leader::successor::wait_for_successor;
use blockdb::{Code, Result, doc};
use openraft::async_runtime::WatchReceiver;
use tokio::sync::OwnedSemaphorePermit;

use super::{NODES, SimCluster, Types};

/// The size of a large record. Two of them do not fit into one request of the leader.
const RECORD_BYTES: usize = 600 << 10;
/// The number of large records that fit into the backlog.
const BACKLOG_RECORDS: u64 = (RAFT_BACKLOG_BYTES_MAX / RECORD_BYTES) as u64;

/// A cluster with a follower that applies no large entry until `stall` is dropped.
struct StalledFollower {
    cluster: SimCluster,
    leader: NodeId,
    follower: NodeId,
    stall: Option<OwnedSemaphorePermit>,
    /// The log entries with the large records. Seals lie between them.
    record_indexes: Vec<u64>,
}

impl StalledFollower {
    /// Stalls a follower, and then writes `record_count` large records.
    fn after_writes(record_count: u64) -> StalledFollower {
        // With this seed, no node deletes log entries.
        StalledFollower::in_cluster(SimCluster::with_fixed_client_timeout(0).unwrap(), record_count)
    }

    fn in_cluster(mut cluster: SimCluster, record_count: u64) -> StalledFollower {
        let leader = cluster.wait_for_leader().unwrap();
        cluster.advance_ms(1000).unwrap();
        let follower = leader % 3 + 1;
        let reservation = cluster.machines[&follower].apply_budget.reserve(usize::MAX);
        let stall = Some(cluster.runtime.handle().block_on_future(reservation));
        let db = cluster.ready_db(leader).unwrap();
        let mut record_indexes = Vec::new();
        for _ in 0..record_count {
            db.collection("partners").insert(doc! { "text": "x".repeat(RECORD_BYTES) }).unwrap();
            record_indexes.push(db.database().shard.snapshot().applied_index);
        }
        cluster.advance_ms(1000).unwrap();
        StalledFollower { cluster, leader, follower, stall, record_indexes }
    }

    fn raft(&self, node: NodeId) -> &RaftNode<Types> {
        &self.cluster.machines[&node].running.as_ref().unwrap().raft
    }

    fn term(&self, node: NodeId) -> u64 {
        self.raft(node).metrics().borrow_watched().current_term
    }

    fn applied_index(&self, node: NodeId) -> u64 {
        self.cluster.ready_db(node).unwrap().database().shard.snapshot().applied_index
    }

    /// The number of large records that the follower has stored and not applied.
    fn unapplied_count(&self) -> u64 {
        let stored_index = self.raft(self.follower).metrics().borrow_watched().last_log_index;
        let unapplied = self.applied_index(self.follower) + 1..=stored_index.unwrap();
        self.record_indexes.iter().filter(|index| unapplied.contains(index)).count() as u64
    }

    fn choose_successor(&self, candidates: &[NodeId]) -> Result<NodeId> {
        let positions = self.cluster.network.applied_positions(self.leader);
        let choice = wait_for_successor(self.raft(self.leader), &positions, candidates);
        self.cluster.runtime.handle().block_on_future(choice)
    }
}

#[test]
fn a_follower_that_cannot_apply_stores_a_limited_backlog_and_causes_no_election() {
    let mut test = StalledFollower::after_writes(BACKLOG_RECORDS + 8);
    let term = test.term(test.leader);
    // The requests of the leader time out several times meanwhile, and it sends them again.
    for _ in 0..20 {
        test.cluster.advance_ms(1000).unwrap();
        assert!(test.cluster.write_to_newest_leader().unwrap());
    }
    // One record is being applied, one exceeds the limit, and one may be stored before its commit is known.
    let unapplied_count = test.unapplied_count();
    assert!(
        (BACKLOG_RECORDS..=BACKLOG_RECORDS + 3).contains(&unapplied_count),
        "{unapplied_count}"
    );
    assert_eq!([test.term(test.leader), test.term(test.follower)], [term; 2]);
    // The follower still answers heartbeats, and reports its position in them.
    let error = test.choose_successor(&[test.follower]).unwrap_err();
    let position = format!("only up to entry {} of", test.applied_index(test.follower));
    assert!(error.detail().contains(&position), "{error}");

    test.stall = None;
    test.cluster.advance_ms(5000).unwrap();
    assert_eq!(test.applied_index(test.follower), test.applied_index(test.leader));
    assert_eq!(test.term(test.leader), term);
}

#[test]
fn a_follower_with_a_lease_and_a_full_backlog_does_not_stop_the_majority() {
    let cluster = SimCluster::with_leases_on(4, &NODES).unwrap();
    let mut test = StalledFollower::in_cluster(cluster, BACKLOG_RECORDS + 8);
    assert!(test.unapplied_count() <= BACKLOG_RECORDS + 3);
    assert!(test.cluster.write_to_newest_leader().unwrap());
}

#[test]
fn the_leader_does_not_keep_its_log_for_a_follower_that_stays_too_far_behind() {
    // With this seed, nodes keep no log for others.
    let mut cluster = SimCluster::with_fixed_client_timeout(1).unwrap();
    let leader = cluster.wait_for_leader().unwrap();
    cluster.advance_ms(1000).unwrap();
    // The follower answers each request in time, but always lacks the entries of the last second.
    cluster.network.state().link_delays_ms.insert((leader % 3 + 1, leader), 1000);
    let purged_index = |cluster: &SimCluster| {
        let raft = &cluster.machines[&leader].running.as_ref().unwrap().raft;
        raft.metrics().borrow_watched().purged.map_or(0, |purged| purged.index)
    };
    let write_for_seconds = |cluster: &mut SimCluster, seconds: u64| {
        let letters = cluster.ready_db(leader).unwrap().collection("letters");
        for _ in 0..4 * seconds {
            letters.insert(doc! { "filler": "x".repeat(5000) }).unwrap();
            cluster.run_background_on_all_nodes().unwrap();
        }
    };
    write_for_seconds(&mut cluster, 4);
    let delayed_index = purged_index(&cluster);
    write_for_seconds(&mut cluster, 4);
    assert_eq!(purged_index(&cluster), delayed_index, "the follower gets time to catch up");
    write_for_seconds(&mut cluster, 8);
    assert!(purged_index(&cluster) > delayed_index);
    cluster.heal_and_check().unwrap();
}

#[test]
fn the_leadership_goes_only_to_a_node_that_has_applied_its_log() {
    let mut test = StalledFollower::after_writes(2);
    let other = test.follower % 3 + 1;
    assert_eq!(test.unapplied_count(), 2);
    assert_eq!(test.choose_successor(&[test.follower]).unwrap_err().code(), Code::Unavailable);
    assert_eq!(test.choose_successor(&[test.follower, other]).unwrap(), other);
    test.stall = None;
    assert_eq!(test.choose_successor(&[test.follower]).unwrap(), test.follower);
    assert_eq!(test.unapplied_count(), 0);
}

#[test]
fn a_node_applies_its_stored_backlog_after_a_restart() {
    let mut test = StalledFollower::after_writes(3);
    test.cluster.crash(test.follower, None);
    test.stall = None;
    test.cluster.restart_all().unwrap();
    test.cluster.advance_ms(5000).unwrap();
    assert_eq!(test.applied_index(test.follower), test.applied_index(test.leader));
    test.cluster.heal_and_check().unwrap();
}
