//! Transactions over several shards. Three databases run in one process. Messages between them are lost, repeated or
//! delayed, and nodes crash. Each transaction must be applied completely or not at all, and no reader may see a part of
//! it. Its locks are held until it is decided, also across restarts.
//!
//! This file runs simulated transfers with these faults. `participant` tests the steps on one shard, and `readers` uses
//! real threads.

mod participant;
mod readers;

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use blockdb::database::Database;
use blockdb::disk::simulated::{CrashMode, SimDisk};
use blockdb::host::simulated::Dice;
use blockdb::{Durability, Tuning};
use blockdb_tests::simulation::campaign::{Campaign, Name};
use blockdb_tests::simulation::transfers::{Figures, Leg, Node, SHARDS, World};
use blockdb_tests::simulation::{FOLDER, Machine, mixed, replica, tiny};

fn machine(seed: u64) -> Machine {
    Machine::new(tiny(), Durability::Sync, seed)
}

fn name(seed: u64, workload: &str, step: u64) -> Name {
    Name { seed, workload: workload.to_owned(), step: Some(step), crash: None }
}

/// Returns the numbers of a campaign's cases, or the one that the environment selects.
fn numbers(campaign: &Campaign, count: u64) -> Vec<u64> {
    campaign.step.map_or_else(|| (0..count).collect(), |step| vec![step])
}

/// Runs random transfers with all kinds of faults.
fn wander(seed: u64) -> Result<Figures, String> {
    let mut world = World::new(&machine(seed), seed)?;
    if seed.is_multiple_of(3) {
        for node in &mut world.nodes {
            node.fetch_decisions().map_err(|error| error.to_string())?;
        }
    }
    let mut run = || {
        for _ in 0..150 {
            world.step()?;
        }
        world.finish()
    };
    let outcome = run();
    outcome.map_err(|what| format!("{what}\n    {}", world.story()))?;
    Ok(world.figures)
}

#[test]
fn transfers_are_whole_or_absent_despite_lost_repeated_or_late_messages_and_crashes() {
    let test = "transfers_are_whole_or_absent_despite_lost_repeated_or_late_messages_and_crashes";
    Campaign::begin("two_phase", test, 600).rounds(|campaign, seed| {
        let figures = Mutex::new(Figures::default());
        let numbers = numbers(campaign, campaign.cases);
        campaign.each(&numbers, |number| {
            campaign.case(&name(seed, "transfers", *number), || {
                let found = wander(mixed(seed, *number))?;
                let mut sum = figures.lock().unwrap_or_else(PoisonError::into_inner);
                *sum = sum.plus(found);
                Ok(1)
            });
        });
        let figures = figures.into_inner().unwrap_or_else(PoisonError::into_inner);
        println!("{figures:?}");
        let seen_all = figures.is_complete() || campaign.step.is_some() || campaign.is_lost();
        assert!(seen_all, "not everything happened: {figures:?}");
    });
}

/// Runs a fixed sequence: a transfer over three shards, one that stays prepared while restart points are made and the
/// log is recycled, one that is aborted, and one that its coordinator abandons.
fn life(world: &mut World, forgetful: bool) -> Result<(), String> {
    let leg = |shard, account, delta| Leg { shard, account, delta };
    let first = world.begin(vec![leg(0, 0, -20), leg(1, 1, 10), leg(2, 2, 10)]);
    world.carry_out(first, forgetful)?;
    let second = world.begin(vec![leg(1, 0, -5), leg(2, 2, 5), leg(1, 3, 7), leg(2, 1, -7)]);
    world.prepare_at(second, |_| true)?;
    for number in 0..SHARDS {
        world.work_at(number, 1)?;
    }
    world.carry_out(second, forgetful)?;
    let third = world.begin(vec![leg(2, 0, -1), leg(0, 1, 1)]);
    world.prepare_at(third, |_| true)?;
    world.give_up(third);
    world.carry_out(third, forgetful)?;
    let fourth = world.begin(vec![leg(0, 3, -9), leg(1, 2, 4), leg(2, 3, 5)]);
    world.prepare_at(fourth, |shard| shard != 1)?;
    world.crash_coordinator();
    for number in 0..SHARDS {
        world.work_at(number, 2)?;
    }
    world.finish()
}

fn world_of_life(seed: u64) -> Result<World, String> {
    World::new(&machine(seed), seed)
}

/// Returns the number of disk operations of each node before and after the sequence.
fn operations_of_life(seed: u64) -> Result<Vec<(u64, u64)>, String> {
    let mut world = world_of_life(seed)?;
    let ops = |world: &World| world.nodes.iter().map(|node| node.machine.disk.ops()).collect();
    // The last restart replaces the disks, so its operations are not counted.
    let begun: Vec<u64> = ops(&world);
    let disks: Vec<SimDisk> = world.nodes.iter().map(|node| node.machine.disk.clone()).collect();
    life(&mut world, false)
        .map_err(|what| format!("undisturbed: {what}\n    {}", world.story()))?;
    Ok(begun.into_iter().zip(disks.iter().map(SimDisk::ops)).collect())
}

#[test]
fn a_crash_at_every_operation_of_every_shard_leaves_all_or_nothing() {
    let test = "a_crash_at_every_operation_of_every_shard_leaves_all_or_nothing";
    Campaign::begin("two_phase", test, 2_000).rounds(|campaign, seed| {
        let mut cases = Vec::new();
        campaign.case(&name(seed, "life", 0), || {
            for (node, (begun, ended)) in (0..).zip(operations_of_life(seed)?) {
                cases.extend((begun..ended).map(|op| (node, op)));
            }
            Ok(0)
        });
        let cases: Vec<(u64, (usize, u64))> = (0..).zip(cases).collect();
        let chosen: Vec<&(u64, (usize, u64))> = match campaign.step {
            Some(step) => cases.iter().filter(|(number, _)| *number == step).collect(),
            None => {
                let stride = (cases.len() as u64 / campaign.cases.max(1)).max(1);
                cases.iter().skip((seed % stride) as usize).step_by(stride as usize).collect()
            }
        };
        campaign.each(&chosen, |(number, (node, op))| {
            campaign.case(&name(seed, "life", *number), || {
                // Unoptimised builds run one of the two variants, selected at random.
                let ways = match blockdb_tests::is_debug_build() {
                    true => vec![mixed(seed, *number).is_multiple_of(2)],
                    false => vec![false, true],
                };
                for &forgetful in &ways {
                    let mut world = world_of_life(seed)?;
                    world.nodes[*node].machine.disk.crash_at(*op);
                    life(&mut world, forgetful).map_err(|what| {
                        format!(
                            "node {node} without power from operation {op} on, forgetful \
                             {forgetful}: {what}\n    {}",
                            world.story()
                        )
                    })?;
                }
                Ok(ways.len() as u64)
            });
        });
    });
}

fn open_again(node: &Node, disk: SimDisk, tuning: Tuning) -> Result<Arc<Database>, String> {
    let machine = Machine { tuning, ..node.machine.with_disk(disk, 5) };
    let opened = machine.options().open_database(Path::new(FOLDER));
    opened.map_err(|error| format!("it does not open: {error}"))
}

/// Replays the same entries in a database with other size limits, with power losses in between.
fn replay(seed: u64) -> Result<u64, String> {
    let large = Tuning { log_segment_bytes: 64 << 10, ..Tuning::for_memory(256 << 20) };
    let mut dice = Dice::new(seed);
    let machine = Machine { tuning: large, ..machine(seed) };
    let mut world = World::new(&machine, seed)?;
    for _ in 0..100 {
        world.step().map_err(|what| format!("{what}\n    {}", world.story()))?;
    }
    for node in 0..SHARDS {
        world.revive(node)?;
    }
    for node in &world.nodes {
        let shard = node.shard();
        shard.seal_all().and_then(|()| shard.write_blocks()).map_err(|error| error.to_string())?;
        let expected = replica::committed(node.db().database())?;
        let prepared = shard.snapshot().two_phase.clone();
        let mut disk = node.machine.disk.process_crash_image();
        for cut in [true, true, false] {
            if cut {
                disk.crash_at(disk.ops() + dice.below(80));
            }
            if let Ok(again) = open_again(node, disk.clone(), tiny())
                && again.shard.settle().is_ok()
            {
                let found = replica::committed(&again)?;
                if let Some(what) = replica::differ(&expected, &found) {
                    return Err(format!("node {}: {what}", node.number));
                }
                if again.shard.snapshot().two_phase != prepared {
                    return Err(format!("node {}: another state of two-phase commit", node.number));
                }
            } else if !cut {
                return Err(format!("node {} does not open and settle", node.number));
            }
            disk = disk.crash_image(CrashMode::M3, dice.bits());
        }
    }
    Ok(1)
}

#[test]
fn the_same_entries_give_the_same_leaves_and_the_same_open_transactions() {
    let test = "the_same_entries_give_the_same_leaves_and_the_same_open_transactions";
    Campaign::begin("two_phase", test, 60).rounds(|campaign, seed| {
        campaign.each(&numbers(campaign, campaign.cases), |number| {
            let case = name(seed, "replay", *number);
            campaign.case(&case, || replay(mixed(seed, *number)));
        });
    });
}
