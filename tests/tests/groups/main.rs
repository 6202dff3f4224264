//! Simulates a cluster of three nodes with three groups. It runs the real hubs, coordinators, settling and mover on real
//! replicas, with simulated disks, clocks and messages. One seed determines the order of all steps, and all faults.
//!
//! Raft does not run here; the suite `cluster` tests it. Each group is a shared list of entries with fixed members. Leaders
//! change and lose their branches, former leaders go on answering for a while, and crashed nodes open their folders again.
//! A wait for a lock fails at once. The module `two_phase` tests the steps of a commit on single shards.

mod answers;
mod backups;
mod bucket;
mod chores;
mod clients;
mod clocks;
mod direct_backups;
mod faults;
mod feeds;
mod founding;
mod losses;
mod moves;
mod network;
mod observations;
mod replica;
mod tasks;
mod transfers;
mod two_phase;
mod world;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use blockdb::internals::host::simulated::SeededRng;
use blockdb::internals::shard::placement::move_steps::{MoveSource, MoveTarget, MoveToken};
use blockdb::internals::shard::state::directory::GroupRecord;
use blockdb::{Code, RequestId, doc};
use blockdb_tests::simulation::campaign::{Campaign, CaseId};
use blockdb_tests::simulation::mix_seeds;
use faults::{FAULTS, Fault};
use founding::founded;
use observations::{MOVING, Observations};
use tasks::{Checked, locked};
use transfers::Transfers;
use world::{NODES, Seen, World, text};

/// What the clients of a run do, and the tasks whose messages and entries can fail.
#[derive(Clone, Copy)]
struct Workload {
    name: &'static str,
    tasks: &'static [&'static str],
    run: fn(&Arc<World>) -> Checked,
}

const SEEDS_OF_CLUSTER: u64 = 5;

const ONE_TRANSFER: Workload = Workload { name: "one", tasks: &["transfer"], run: one_transfer };
const TRANSFERS: Workload =
    Workload { name: "transfers", tasks: &["transfer", "audit", "settle"], run: transfers };
const ROUND_TRIP: Workload = Workload { name: "around", tasks: &["mover"], run: round_trip };
const BUSY_ROUND_TRIP: Workload = Workload {
    name: "busy",
    tasks: &["mover", "transfer", "audit", "settle", "writer", "feed", "work"],
    run: round_trip,
};
const WRONG_CLOCKS: Workload = Workload { name: "clocks", run: wrong_clocks, ..BUSY_ROUND_TRIP };
const CANCEL: Workload = Workload { name: "cancel", tasks: &["mover"], run: cancel };

fn one_transfer(world: &Arc<World>) -> Checked {
    let transfers = Transfers::default();
    let own = transfers.clone();
    world.client("transfer", move |world| own.transfer(world, 3));
    world.calm_down();
    transfers.check(world)?;
    Transfers::check_free(world)
}

/// Runs concurrent transfers and audits for several seeds, each with faults of its own. They share a cluster, because its start
/// takes longer than they do.
fn transfers(world: &Arc<World>) -> Checked {
    let transfers = Transfers::default();
    for _ in 0..SEEDS_OF_CLUSTER {
        let faults = random_faults(world.below(u64::MAX), 2, 60);
        world.begin_faults(faults, TRANSFERS.tasks);
        transfers.begin_load(world);
        world.calm_down();
    }
    transfers.check(world)
}

/// Moves a collection through all groups and back to its first one.
fn round_trip(world: &Arc<World>) -> Checked {
    let transfers = Transfers::default();
    let observations = Arc::new(Observations::default());
    world.begin_moving();
    for (round, to) in [2, 0, 1].into_iter().enumerate() {
        transfers.begin_load(world);
        observations.begin_load(world, round);
        world.move_to(MOVING, to)?;
        world.await_clients();
        observations.repeat(world, 2)?;
    }
    check_after_moves(world, &transfers, &observations)
}

/// Moves a collection under load, while the clocks of the nodes differ by up to 8 s and jump in both directions. Groups
/// refuse the times of clocks that differ by more (`clocks.rs`).
fn wrong_clocks(world: &Arc<World>) -> Checked {
    let jump =
        |world: &World, node| world.shift_clock(node, (world.below(21) as i64 - 10) * 200_000);
    for node in NODES {
        jump(world, node);
        world.spawn("clock", world.below(3_000_000), move |world| {
            jump(world, node);
            Ok(())
        });
    }
    round_trip(world)
}

fn cancel(world: &Arc<World>) -> Checked {
    let transfers = Transfers::default();
    let observations = Arc::new(Observations::default());
    world.begin_moving();
    transfers.begin_load(world);
    observations.begin_load(world, 0);
    world.begin_move(MOVING, 2)?;
    world.cancel_move(MOVING, 1, 2)?;
    check_after_moves(world, &transfers, &observations)
}

fn check_after_moves(world: &World, transfers: &Transfers, observations: &Observations) -> Checked {
    world.calm_down();
    world.await_cleaning()?;
    transfers.check(world)?;
    let directory = world.persist(|| world.ask_node(1, |node| node.hub.newest_directory()))?;
    observations.check(world, directory.group_of(MOVING))?;
    Transfers::check_free(world)
}

impl Workload {
    fn run(self, seed: u64, faults: BTreeMap<u64, Fault>) -> Checked<Arc<World>> {
        World::run(founded(), seed, |world| {
            world.begin_chores()?;
            world.begin_faults(faults, self.tasks);
            (self.run)(world)
        })
    }

    /// The number of points of a run without faults.
    fn points(self, seed: u64) -> u64 {
        let world = self.run(seed, BTreeMap::new());
        locked(&world.unwrap_or_else(|what| panic!("seed {seed} without faults: {what}")).plan)
            .points
    }

    /// Runs `count` cases. `case` returns the seed and the faults of each. Each event of `wanted` must occur.
    fn run_cases(
        self,
        (campaign, seed): (&Campaign, u64),
        count: u64,
        wanted: &[&str],
        case: impl Fn(u64) -> (u64, BTreeMap<u64, Fault>) + Sync,
    ) {
        let numbers = campaign.step.map_or_else(|| (0..count).collect(), |step| vec![step]);
        let seen = Mutex::new(Seen::new());
        campaign.for_each_parallel(&numbers, |number| {
            let workload = self.name.to_owned();
            campaign.run_case(&CaseId { seed, workload, step: Some(*number), crash: None }, || {
                let (seed, faults) = case(*number);
                let world = self.run(seed, faults)?;
                for (what, count) in locked(&world.seen).iter() {
                    *locked(&seen).entry(what).or_default() += count;
                }
                Ok(if self.name == TRANSFERS.name { SEEDS_OF_CLUSTER } else { 1 })
            });
        });
        let seen = locked(&seen);
        println!("{seen:?}");
        for what in
            wanted.iter().filter(|_| campaign.step.is_none() && !campaign.has_too_many_failures())
        {
            assert!(seen.contains_key(what), "{what}: never in {count} cases");
        }
    }

    /// Repeats runs with one fault at each of their points, until there are enough cases. The kinds of `faults` take turns.
    /// If there are more points than cases, the cases are spread evenly over them.
    fn at_each_point(self, test: &'static str, cases: u64, faults: &[Fault], wanted: &[&str]) {
        Campaign::begin("groups", test, cases).run_rounds(|campaign, seed| {
            let mut cases = Vec::new();
            for turn in 0.. {
                let run = mix_seeds(seed, turn / faults.len() as u64);
                let fault = |point| faults[(point + turn) as usize % faults.len()];
                cases.extend((0..self.points(run)).map(|point| (run, point, fault(point))));
                if cases.len() as u64 >= campaign.cases {
                    break;
                }
            }
            self.run_cases((campaign, seed), campaign.cases, wanted, |number| {
                let (run, point, fault) =
                    cases[(number * cases.len() as u64 / campaign.cases) as usize];
                (run, BTreeMap::from([(point, fault)]))
            });
        });
    }

    /// Runs with a new seed each, and with up to `count_max` faults among the first `points`.
    fn at_random(
        self,
        test: &'static str,
        cases: u64,
        (count_max, points): (u64, u64),
        wanted: &[&str],
    ) {
        Campaign::begin("groups", test, cases).run_rounds(|campaign, seed| {
            self.run_cases((campaign, seed), campaign.cases, wanted, |number| {
                let seed = mix_seeds(seed, number);
                (seed, random_faults(seed, count_max, points))
            });
        });
    }
}

fn random_faults(seed: u64, count_max: u64, points: u64) -> BTreeMap<u64, Fault> {
    let mut dice = SeededRng::new(mix_seeds(seed, 1));
    let count = 1 + dice.below(count_max);
    let fault = |_| (dice.below(points), FAULTS[dice.below(FAULTS.len() as u64) as usize]);
    (0..count).map(fault).collect()
}

#[test]
fn transfers_are_whole_or_absent_despite_faults() {
    let test = "transfers_are_whole_or_absent_despite_faults";
    let wanted = [
        "transfer committed",
        "transfer refused",
        "transfer unknown",
        "outcome looked up",
        "left prepared",
        "audit with a cut",
        "audit with locks",
        "crash",
    ];
    Campaign::begin("groups", test, 40_000).in_debug_build(500).run_rounds(|campaign, seed| {
        let clusters = campaign.cases.div_ceil(SEEDS_OF_CLUSTER);
        let case = |number| (mix_seeds(seed, number), BTreeMap::new());
        TRANSFERS.run_cases((campaign, seed), clusters, &wanted, case);
    });
}

#[test]
fn a_transfer_is_whole_or_absent_after_a_fault_at_each_message() {
    let test = "a_transfer_is_whole_or_absent_after_a_fault_at_each_message";
    ONE_TRANSFER.at_each_point(test, 3_600, &FAULTS, &["transfer committed", "left prepared"]);
}

#[test]
fn a_collection_moves_three_times_with_a_crash_at_each_step() {
    let test = "a_collection_moves_three_times_with_a_crash_at_each_step";
    let crashes = [Fault::CrashSender, Fault::CrashReceiver];
    ROUND_TRIP.at_each_point(test, 700, &crashes, &["crash", "moved", "request repeated"]);
}

#[test]
fn a_collection_moves_three_times_despite_faults() {
    let test = "a_collection_moves_three_times_despite_faults";
    BUSY_ROUND_TRIP.at_random(test, 300, (12, 800), &["crash", "moved", "transfer committed"]);
}

#[test]
fn transfers_feeds_and_moves_stay_right_with_wrong_clocks() {
    let test = "transfers_feeds_and_moves_stay_right_with_wrong_clocks";
    WRONG_CLOCKS.at_random(test, 100, (6, 800), &["moved", "transfer committed"]);
}

#[test]
fn a_cancelled_move_leaves_nothing_despite_faults() {
    let test = "a_cancelled_move_leaves_nothing_despite_faults";
    CANCEL.at_random(test, 600, (2, 12), &["crash", "move cancelled"]);
}

#[test]
fn a_seed_always_gives_the_same_run() {
    let story = || {
        let world = BUSY_ROUND_TRIP.run(1, random_faults(1, 12, 800)).unwrap();
        locked(&world.story).clone()
    };
    assert!(story() == story());
}

#[test]
fn a_commit_fails_if_a_group_has_lost_the_locks_of_its_reads() {
    let run = World::run(founded(), 1, |world| {
        world.begin_chores()?;
        let tx = world.ask(|db| db.begin(clients::impatient())).unwrap();
        tx.collection("b").get("x").unwrap();
        tx.collection("c").put("copy", doc! {}, None).unwrap();
        // The former leader still answers, and still has the locks.
        let former = world.log(1).leader;
        while world.log(1).leader == former {
            world.elect(1)?;
        }
        assert_eq!(tx.commit().unwrap_err().code(), Code::Conflict);
        Ok(())
    });
    run.map(drop).unwrap();
}

#[test]
fn a_target_refuses_a_log_that_differs_and_steps_that_come_late() {
    let run = World::run(founded(), 1, |world| {
        world.begin_chores()?;
        let source = world.leader(1).unwrap();
        let target = world.leader(2).unwrap();
        let id = source.shard().snapshot().by_name(MOVING).map_err(text)?.descriptor.id;
        let source = MoveSource(source.shard());
        let target = MoveTarget(target.shard());
        let order = |stamp| MoveToken { id, stamp };
        let descriptor = source.describe(id).unwrap();
        target.prepare(order(10), &descriptor).unwrap();
        let departure = source.stop_writes(order(11), &descriptor).unwrap();
        // No block was copied.
        let refusal = target.adopt(order(11), &departure).unwrap_err();
        assert_eq!(refusal.code(), Code::IntegrityViolation);
        assert!(target.cancel(order(12)).unwrap());
        source.resume(order(12)).unwrap();
        assert_eq!(source.stop_writes(order(11), &descriptor).unwrap_err().code(), Code::Conflict);
        Ok(())
    });
    run.map(drop).unwrap();
}

#[test]
fn a_group_sends_a_repeated_request_on_while_its_collection_leaves() {
    let run = World::run(founded(), 1, |world| {
        world.begin_chores()?;
        let request = RequestId::named("test", "once");
        let source = world.leader(1).unwrap();
        let moving = source.db.collection(MOVING);
        let insert = || moving.insert_once(("once", doc! { "n": 1 }), &request);
        let first = insert().unwrap();
        let id = source.shard().snapshot().by_name(MOVING).map_err(text)?.descriptor.id;
        let source = MoveSource(source.shard());
        source.stop_writes(MoveToken { id, stamp: 11 }, &source.describe(id).unwrap()).unwrap();
        assert_eq!(insert().unwrap_err().code(), Code::NotLeader);
        source.resume(MoveToken { id, stamp: 12 }).unwrap();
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
    group.leaving.clear();
    group.add_replica(1);
    assert!(group.has_removed(first) && group.replica_on(1) != Some(first));
}
