//! Simulates a cluster of three nodes with three groups. It runs the real routers, transaction coordinators,
//! resolvers of in-doubt transactions and collection mover on real replicas, with simulated disks, clocks and
//! messages. One seed determines the order of all steps, and all faults.
//!
//! Raft does not run here; the suite `cluster` tests it. Each group is a shared list of entries with fixed
//! members. Leaders change and lose their parts of open transactions, former leaders go on answering for a
//! while, and crashed nodes open their folders again. A wait for a lock fails at once. The module `two_phase`
//! tests the steps of a commit on single shards.
//!
//! A fault *point* is a message, a response or a log entry at which a fault can be injected.

mod answers;
mod background_tasks;
mod backups;
mod bucket;
mod clients;
mod clocks;
mod cluster_bootstrap;
mod direct_backups;
mod faults;
mod feeds;
mod majority_loss;
mod moves;
mod network;
mod observations;
mod replica;
mod tasks;
mod transfers;
mod twins;
mod two_phase;
mod world;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use blockdb::internals::host::simulated::SeededRng;
use blockdb::internals::shard::placement::move_steps::{MoveSource, MoveTarget, MoveToken};
use blockdb::internals::shard::state::directory::GroupRecord;
use blockdb::{Code, RequestId, doc};
use blockdb_tests::simulation::campaign::{CaseId, TestCampaign};
use blockdb_tests::simulation::mix_seeds;
use cluster_bootstrap::bootstrapped_image;
use faults::{ALL_FAULTS, Fault};
use observations::{MOVING_COLLECTION, Observations};
use tasks::{CheckResult, lock_ignoring_poison};
use transfers::Transfers;
use world::{EventCounts, NODES, SimCluster, error_text};

/// What the clients of a run do, and the tasks whose messages and entries can fail.
#[derive(Clone, Copy)]
struct Workload {
    name: &'static str,
    faulty_tasks: &'static [&'static str],
    run: fn(&Arc<SimCluster>) -> CheckResult,
}

const SEEDS_PER_CLUSTER: u64 = 5;

const ONE_TRANSFER: Workload =
    Workload { name: "one", faulty_tasks: &["transfer"], run: one_transfer };
const TRANSFERS: Workload =
    Workload { name: "transfers", faulty_tasks: &["transfer", "audit", "settle"], run: transfers };
const ROUND_TRIP: Workload = Workload { name: "around", faulty_tasks: &["mover"], run: round_trip };
const BUSY_ROUND_TRIP: Workload = Workload {
    name: "busy",
    faulty_tasks: &["mover", "transfer", "audit", "settle", "writer", "feed", "work"],
    run: round_trip,
};
const WRONG_CLOCKS: Workload = Workload { name: "clocks", run: wrong_clocks, ..BUSY_ROUND_TRIP };
const CANCELLED_MOVE: Workload =
    Workload { name: "cancel", faulty_tasks: &["mover"], run: cancel_move_under_load };

fn one_transfer(cluster: &Arc<SimCluster>) -> CheckResult {
    let transfers = Transfers::default();
    let client_transfers = transfers.clone();
    cluster.spawn_client("transfer", move |cluster| client_transfers.transfer(cluster, 3));
    cluster.stop_faults_and_quiesce();
    transfers.check(cluster)?;
    Transfers::check_no_locks_left(cluster)
}

/// Runs concurrent transfers and audits for several seeds, each with faults of its own. They share a cluster, because its start
/// takes longer than they do.
fn transfers(cluster: &Arc<SimCluster>) -> CheckResult {
    let transfers = Transfers::default();
    for _ in 0..SEEDS_PER_CLUSTER {
        let faults = random_faults(cluster.random_below(u64::MAX), 2, 60);
        cluster.schedule_faults(faults, TRANSFERS.faulty_tasks);
        transfers.spawn_clients(cluster);
        cluster.stop_faults_and_quiesce();
    }
    transfers.check(cluster)
}

/// Moves a collection through all groups and back to its first one.
fn round_trip(cluster: &Arc<SimCluster>) -> CheckResult {
    let transfers = Transfers::default();
    let observations = Arc::new(Observations::default());
    cluster.start_mover_tasks();
    for (round, target_group) in [2, 0, 1].into_iter().enumerate() {
        transfers.spawn_clients(cluster);
        observations.spawn_clients(cluster, round);
        cluster.move_collection_to_group(MOVING_COLLECTION, target_group)?;
        cluster.await_clients();
        observations.repeat_requests(cluster, 2)?;
    }
    check_after_moves(cluster, &transfers, &observations)
}

/// Moves a collection under load, while the clocks of the nodes differ by up to 8 s and jump in both directions. Groups
/// refuse the times of clocks that differ by more (`clocks.rs`).
fn wrong_clocks(cluster: &Arc<SimCluster>) -> CheckResult {
    let jump = |cluster: &SimCluster, node| {
        cluster.shift_clock(node, (cluster.random_below(21) as i64 - 10) * 200_000)
    };
    for node in NODES {
        jump(cluster, node);
        cluster.spawn("clock", cluster.random_below(3_000_000), move |cluster| {
            jump(cluster, node);
            Ok(())
        });
    }
    round_trip(cluster)
}

fn cancel_move_under_load(cluster: &Arc<SimCluster>) -> CheckResult {
    let transfers = Transfers::default();
    let observations = Arc::new(Observations::default());
    cluster.start_mover_tasks();
    transfers.spawn_clients(cluster);
    observations.spawn_clients(cluster, 0);
    cluster.begin_move(MOVING_COLLECTION, 2)?;
    cluster.cancel_move(MOVING_COLLECTION, 1, 2)?;
    check_after_moves(cluster, &transfers, &observations)
}

fn check_after_moves(
    cluster: &SimCluster,
    transfers: &Transfers,
    observations: &Observations,
) -> CheckResult {
    cluster.stop_faults_and_quiesce();
    cluster.await_move_cleanup()?;
    transfers.check(cluster)?;
    let directory = cluster
        .retry_until_ok(|| cluster.request_node(1, |node| node.router.newest_directory()))?;
    observations.check(cluster, directory.group_of(MOVING_COLLECTION))?;
    Transfers::check_no_locks_left(cluster)
}

impl Workload {
    fn run(self, seed: u64, faults: BTreeMap<u64, Fault>) -> CheckResult<Arc<SimCluster>> {
        SimCluster::run(bootstrapped_image(), seed, |cluster| {
            cluster.start_background_tasks()?;
            cluster.schedule_faults(faults, self.faulty_tasks);
            (self.run)(cluster)
        })
    }

    /// The number of points of a run without faults.
    fn count_fault_points(self, seed: u64) -> u64 {
        let cluster = self.run(seed, BTreeMap::new());
        lock_ignoring_poison(
            &cluster
                .unwrap_or_else(|error| panic!("seed {seed} without faults: {error}"))
                .fault_plan,
        )
        .point_count
    }

    /// Runs `count` cases. `case` returns the seed and the faults of each. Each event of `required_events` must occur.
    fn run_cases(
        self,
        campaign: &TestCampaign,
        seed: u64,
        count: u64,
        required_events: &[&str],
        case: impl Fn(u64) -> (u64, BTreeMap<u64, Fault>) + Sync,
    ) {
        let numbers = campaign
            .selected_step
            .map_or_else(|| (0..count).collect(), |selected_step| vec![selected_step]);
        let event_counts = Mutex::new(EventCounts::new());
        campaign.for_each_parallel(&numbers, |number| {
            let workload = self.name.to_owned();
            campaign.run_case(&CaseId { seed, workload, step: Some(*number), crash: None }, || {
                let (seed, faults) = case(*number);
                let cluster = self.run(seed, faults)?;
                for (event, count) in lock_ignoring_poison(&cluster.event_counts).iter() {
                    *lock_ignoring_poison(&event_counts).entry(event).or_default() += count;
                }
                Ok(if self.name == TRANSFERS.name { SEEDS_PER_CLUSTER } else { 1 })
            });
        });
        let event_counts = lock_ignoring_poison(&event_counts);
        println!("{event_counts:?}");
        for event in required_events
            .iter()
            .filter(|_| campaign.selected_step.is_none() && !campaign.has_too_many_failures())
        {
            assert!(event_counts.contains_key(event), "{event}: never in {count} cases");
        }
    }

    /// Repeats runs with one fault at each of their points, until there are enough cases. The kinds of `faults` take turns.
    /// If there are more points than cases, the cases are spread evenly over them.
    fn run_with_fault_at_each_point(
        self,
        test: &'static str,
        case_count: u64,
        faults: &[Fault],
        required_events: &[&str],
    ) {
        TestCampaign::begin("groups", test, case_count).run_rounds(|campaign, seed| {
            let mut cases = Vec::new();
            for round in 0.. {
                let run_seed = mix_seeds(seed, round / faults.len() as u64);
                let fault = |point| faults[(point + round) as usize % faults.len()];
                cases.extend(
                    (0..self.count_fault_points(run_seed))
                        .map(|point| (run_seed, point, fault(point))),
                );
                if cases.len() as u64 >= campaign.case_count {
                    break;
                }
            }
            self.run_cases(campaign, seed, campaign.case_count, required_events, |number| {
                let (run_seed, point, fault) =
                    cases[(number * cases.len() as u64 / campaign.case_count) as usize];
                (run_seed, BTreeMap::from([(point, fault)]))
            });
        });
    }

    /// Runs each case with a new seed and new faults.
    fn run_with_random_faults(
        self,
        test: &'static str,
        case_count: u64,
        faults: RandomFaults,
        required_events: &[&str],
    ) {
        TestCampaign::begin("groups", test, case_count).run_rounds(|campaign, seed| {
            self.run_cases(campaign, seed, campaign.case_count, required_events, |number| {
                let seed = mix_seeds(seed, number);
                (seed, random_faults(seed, faults.count_max, faults.point_count))
            });
        });
    }
}

/// Up to `count_max` faults among the first `point_count` points of a run.
struct RandomFaults {
    count_max: u64,
    point_count: u64,
}

fn random_faults(seed: u64, fault_count_max: u64, point_count: u64) -> BTreeMap<u64, Fault> {
    let mut rng = SeededRng::new(mix_seeds(seed, 1));
    let count = 1 + rng.next_below(fault_count_max);
    let fault = |_| {
        (rng.next_below(point_count), ALL_FAULTS[rng.next_below(ALL_FAULTS.len() as u64) as usize])
    };
    (0..count).map(fault).collect()
}

#[test]
fn transfers_are_whole_or_absent_despite_faults() {
    let test = "transfers_are_whole_or_absent_despite_faults";
    let required_events = [
        "transfer committed",
        "transfer refused",
        "transfer unknown",
        "outcome looked up",
        "left prepared",
        "audit with a cut",
        "audit with locks",
        "crash",
    ];
    TestCampaign::begin("groups", test, 40_000).with_debug_case_count(500).run_rounds(
        |campaign, seed| {
            let clusters = campaign.case_count.div_ceil(SEEDS_PER_CLUSTER);
            let case = |number| (mix_seeds(seed, number), BTreeMap::new());
            TRANSFERS.run_cases(campaign, seed, clusters, &required_events, case);
        },
    );
}

#[test]
fn a_transfer_is_whole_or_absent_after_a_fault_at_each_message() {
    let test = "a_transfer_is_whole_or_absent_after_a_fault_at_each_message";
    ONE_TRANSFER.run_with_fault_at_each_point(
        test,
        3_600,
        &ALL_FAULTS,
        &["transfer committed", "left prepared"],
    );
}

#[test]
fn a_collection_moves_three_times_with_a_crash_at_each_step() {
    let test = "a_collection_moves_three_times_with_a_crash_at_each_step";
    let crashes = [Fault::CrashSender, Fault::CrashReceiver];
    ROUND_TRIP.run_with_fault_at_each_point(
        test,
        700,
        &crashes,
        &["crash", "moved", "request repeated"],
    );
}

#[test]
fn a_collection_moves_three_times_despite_faults() {
    let test = "a_collection_moves_three_times_despite_faults";
    BUSY_ROUND_TRIP.run_with_random_faults(
        test,
        300,
        RandomFaults { count_max: 12, point_count: 800 },
        &["crash", "moved", "transfer committed"],
    );
}

#[test]
fn transfers_feeds_and_moves_stay_right_with_wrong_clocks() {
    let test = "transfers_feeds_and_moves_stay_right_with_wrong_clocks";
    WRONG_CLOCKS.run_with_random_faults(
        test,
        100,
        RandomFaults { count_max: 6, point_count: 800 },
        &["moved", "transfer committed"],
    );
}

#[test]
fn a_cancelled_move_leaves_nothing_despite_faults() {
    let test = "a_cancelled_move_leaves_nothing_despite_faults";
    CANCELLED_MOVE.run_with_random_faults(
        test,
        600,
        RandomFaults { count_max: 2, point_count: 12 },
        &["crash", "move cancelled"],
    );
}

#[test]
fn a_seed_always_gives_the_same_run() {
    let event_trace = || {
        let cluster = BUSY_ROUND_TRIP.run(1, random_faults(1, 12, 800)).unwrap();
        lock_ignoring_poison(&cluster.event_trace).clone()
    };
    assert!(event_trace() == event_trace());
}

#[test]
fn a_commit_fails_if_a_group_has_lost_the_locks_of_its_reads() {
    let run = SimCluster::run(bootstrapped_image(), 1, |cluster| {
        cluster.start_background_tasks()?;
        let tx = cluster.request_any_node(|db| db.begin(clients::no_lock_wait_options())).unwrap();
        tx.collection("b").get("x").unwrap();
        tx.collection("c").put("copy", doc! {}, None).unwrap();
        // The former leader still answers, and still has the locks.
        let former_leader = cluster.group_log(1).leader;
        while cluster.group_log(1).leader == former_leader {
            cluster.elect_random_leader(1)?;
        }
        assert_eq!(tx.commit().unwrap_err().code(), Code::Conflict);
        Ok(())
    });
    run.map(drop).unwrap();
}

#[test]
fn a_target_refuses_a_log_that_differs_and_steps_that_come_late() {
    let run = SimCluster::run(bootstrapped_image(), 1, |cluster| {
        cluster.start_background_tasks()?;
        let source = cluster.leader(1).unwrap();
        let target = cluster.leader(2).unwrap();
        let id =
            source.shard().snapshot().by_name(MOVING_COLLECTION).map_err(error_text)?.descriptor.id;
        let source = MoveSource(source.shard());
        let target = MoveTarget(target.shard());
        let token = |stamp| MoveToken { id, fencing_token: stamp };
        let descriptor = source.descriptor(id).unwrap();
        target.prepare(token(10), &descriptor).unwrap();
        let handoff = source.stop_writes(token(11), &descriptor).unwrap();
        // No block was copied.
        let error = target.finish_move_in(token(11), &handoff).unwrap_err();
        assert_eq!(error.code(), Code::IntegrityViolation);
        assert!(target.cancel(token(12)).unwrap());
        source.resume(token(12)).unwrap();
        assert_eq!(source.stop_writes(token(11), &descriptor).unwrap_err().code(), Code::Conflict);
        Ok(())
    });
    run.map(drop).unwrap();
}

#[test]
fn a_group_sends_a_repeated_request_on_while_its_collection_leaves() {
    let run = SimCluster::run(bootstrapped_image(), 1, |cluster| {
        cluster.start_background_tasks()?;
        let request = RequestId::expiring("test", "once");
        let source = cluster.leader(1).unwrap();
        let moving = source.db.collection(MOVING_COLLECTION);
        let insert = || moving.insert_once(("once", doc! { "n": 1 }), &request);
        let first = insert().unwrap();
        let id =
            source.shard().snapshot().by_name(MOVING_COLLECTION).map_err(error_text)?.descriptor.id;
        let source = MoveSource(source.shard());
        source
            .stop_writes(MoveToken { id, fencing_token: 11 }, &source.descriptor(id).unwrap())
            .unwrap();
        assert_eq!(insert().unwrap_err().code(), Code::NotLeader);
        source.resume(MoveToken { id, fencing_token: 12 }).unwrap();
        assert_eq!(insert().unwrap(), first);
        Ok(())
    });
    run.map(drop).unwrap();
}

#[test]
fn a_node_that_gets_a_replica_again_uses_another_id() {
    let mut group = GroupRecord::default();
    group.add_replica(1);
    let first = group.replica_on(1).unwrap();
    group.remove_replica(1);
    group.leaving_replicas.clear();
    group.add_replica(1);
    assert!(group.has_removed(first) && group.replica_on(1) != Some(first));
}
