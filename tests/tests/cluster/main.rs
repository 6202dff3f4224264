//! Simulates three nodes of a cluster: real Raft and real storage code on simulated disks, clocks and a simulated
//! network. One seed determines all faults. The module `fleet` has larger clusters with several groups, which lose nodes for good.

mod fleet;
mod network;
mod runtime;
mod world;

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use blockdb::internals::raft::membership::add_node::{self, NewNode};
use blockdb::internals::raft::{MemberAddresses, NodeId};
use blockdb::{Code, Db};
use blockdb_tests::runtime::SimRuntime;
use blockdb_tests::simulation::campaign::{Campaign, CaseId};
use blockdb_tests::simulation::mix_seeds;
use world::faults::{DELAYS_MS, Direction, Trouble};
use world::{Seen, World};

const STEPS: u64 = 60;

/// Minimum number of events per thousand walks. Without enough faults a run proves little.
const WANTED: [(&str, u64); 22] = [
    ("written", 4_000),
    ("written together", 1_000),
    ("read", 1_000),
    ("read refused", 10),
    ("read with a lease", 2_000),
    ("left without an answer", 100),
    ("answered when asked again", 100),
    ("another leader", 1_000),
    ("power lost", 500),
    ("power lost in the middle of a write", 200),
    ("started again", 500),
    ("node cut off", 100),
    ("node not heard", 100),
    ("node hears nothing", 100),
    ("slow links", 100),
    ("lossy links", 100),
    ("process paused", 100),
    ("bad weather", 100),
    ("message lost", 5_000),
    ("clock jumped", 100),
    ("ledgers copied", 40),
    ("older copy of a folder", 100),
];

#[test]
fn the_number_of_a_removed_node_is_not_given_again() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let member = MemberAddresses::new("127.0.0.1:1", "127.0.0.1:2").unwrap();
    let new = NewNode { member, ..NewNode::default() };
    let join = |known: &[NodeId]| {
        let known = known.iter().copied().collect();
        add_node::assign_node_id(db.database(), &known, &new).unwrap()
    };
    assert_eq!(join(&[1, 2, 3]), 4);
    assert_eq!(join(&[1, 2, 3, 4]), 5);
    // Both nodes have been removed since.
    assert_eq!(join(&[1, 2, 3]), 6);
}

#[test]
fn a_node_that_lacks_deleted_entries_copies_the_ledgers_once() {
    // The seed decides how much of its log the leader keeps for nodes that are away: almost nothing, or everything.
    for (seed, copies) in [(1, 1), (2, 0)] {
        let mut world = World::new(seed).unwrap();
        assert_eq!(world.miss_entries().unwrap(), copies, "walk {seed}");
        world.finish().unwrap();
    }
}

#[test]
fn a_node_that_has_copied_the_ledgers_builds_its_maps_and_gives_the_same_answers() {
    let mut world = World::new(1).unwrap();
    world.answer_after_copying().unwrap();
    world.finish().unwrap();
}

#[test]
fn a_node_keeps_its_data_if_a_paused_leader_requests_a_copy_after_another_one_was_elected() {
    // In this walk, a leader keeps almost nothing of its log for nodes that are away.
    let mut world = World::new(1).unwrap();
    assert_eq!(world.pause_request().unwrap(), [0, 1]);
    world.finish().unwrap();
}

#[test]
fn a_node_with_an_older_copy_of_its_folder_copies_the_data_before_it_votes() {
    // In this walk, no node deletes log entries.
    let mut world = World::new(4).unwrap();
    assert_eq!(world.lose_follower_after_older_copy().unwrap(), 1);
    world.finish().unwrap();
}

#[test]
fn a_node_with_an_older_copy_of_its_folder_elects_no_leader_that_lacks_a_write() {
    for seed in [0, 4, 8, 12] {
        let mut world = World::with_patient_clients(seed).unwrap();
        let kept = world.forget_write_while_leader_is_silent().and_then(|()| world.finish());
        kept.unwrap_or_else(|what| panic!("walk {seed}: {what}"));
    }
}

#[test]
fn a_node_that_starts_again_adopts_the_newest_vote() {
    for seed in [0, 4, 8, 12] {
        let mut world = World::with_patient_clients(seed).unwrap();
        world.miss_election().unwrap_or_else(|what| panic!("walk {seed}: {what}"));
    }
}

#[test]
fn a_node_that_starts_again_shows_no_older_state_than_its_ledgers_have() {
    for seed in [0, 4, 8, 12] {
        let mut world = World::with_patient_clients(seed).unwrap();
        let whole = world.restart_between_two_ledgers().and_then(|()| world.finish());
        whole.unwrap_or_else(|what| panic!("walk {seed}: {what}"));
    }
}

#[test]
fn an_erased_text_is_in_no_file_of_any_node() {
    // With the first seed, the leader keeps log entries for a node that is away. With the other one, it keeps almost nothing.
    for (seed, is_away) in [(4, false), (4, true), (1, false), (1, true)] {
        let mut world = World::new(seed).unwrap();
        world.erase_everywhere(is_away).unwrap_or_else(|what| panic!("walk {seed}: {what}"));
        world.finish().unwrap();
    }
}

#[test]
fn each_node_deletes_the_tables_of_a_dropped_index() {
    World::new(4).unwrap().drop_index_everywhere().unwrap();
}

#[test]
fn the_simulated_runtime_passes_the_suite_of_openraft() {
    openraft::rt::testing::Suite::<SimRuntime>::test_all();
}

#[test]
fn a_seed_always_gives_the_same_walk() {
    let walk = |seed: u64| {
        let begin = if seed % 3 == 2 { World::with_leases } else { World::new };
        let mut world = begin(mix_seeds(seed, 0)).unwrap();
        let mut states = Vec::new();
        for _ in 0..STEPS {
            world.step().unwrap();
            states.push(world.describe());
        }
        world.finish().unwrap();
        states.push(world.describe());
        states
    };
    let mut previous = Vec::new();
    for seed in 0..6 {
        let first = walk(seed);
        for (step, state) in walk(seed).iter().enumerate() {
            assert_eq!(*state, first[step], "walk {seed}, step {step}");
        }
        assert!(first != previous, "walk {seed} equals the one before");
        previous = first;
    }
}

#[test]
fn a_finished_walk_leaves_no_node_in_memory() {
    for seed in 0..6 {
        let mut world = World::new(mix_seeds(seed, 0)).unwrap();
        for _ in 0..STEPS {
            world.step().unwrap();
        }
        world.finish().unwrap();
        let shards = std::mem::take(&mut world.shards);
        drop(world);
        let left = shards.iter().filter(|shard| shard.strong_count() > 0).count();
        assert_eq!(left, 0, "walk {seed}: {left} of {} nodes are left", shards.len());
    }
}

#[test]
fn a_leader_that_was_cut_off_confirms_no_reads_after_others_have_elected_its_successor() {
    let mut asked = 0;
    for seed in 0..4 {
        let mut world = World::with_patient_clients(mix_seeds(seed, 0)).unwrap();
        let read = world.read_after_succession();
        asked += u32::from(read.unwrap_or_else(|what| panic!("walk {seed}: {what}")));
        world.finish().unwrap();
    }
    assert!(asked > 0, "all old leaders had given up");
}

#[test]
fn a_round_without_an_end_does_not_block_later_reads() {
    let mut world = World::with_patient_clients(mix_seeds(0, 0)).unwrap();
    // A round asks silent voters again and again, so only its time limit ends it. The limit is two seconds.
    let [first, later] = world.confirm_without_voters(Duration::from_secs(3)).unwrap();
    let first = first.expect("the round ends in time").unwrap_err();
    assert_eq!(first.code(), Code::NotLeader);
    assert!(first.detail().contains("not confirmed within"), "{first}");
    assert_eq!(later.expect("the next read ends in time").unwrap_err().code(), Code::NotLeader);
    world.finish().unwrap();
}

#[test]
fn no_node_gets_a_lease_before_all_voters_use_them() {
    for seed in [0, 4] {
        let mut world = World::with_leases_on(seed, &[1, 2]).unwrap();
        assert_eq!(world.holders_during(5000).unwrap(), [].into());
        world.restart_with_leases(3).unwrap();
        world.await_leases().unwrap();
        world.finish().unwrap();
    }
}

#[test]
fn a_new_leader_waits_for_the_lease_of_a_paused_node() {
    for seed in [0, 4, 8] {
        let mut world = World::with_leases_on(seed, &[1, 2, 3]).unwrap();
        let waited = world.hand_over_while_holder_is_paused().and_then(|()| world.finish());
        waited.unwrap_or_else(|what| panic!("walk {seed}: {what}"));
    }
}

#[test]
fn leases_end_when_the_voters_change() {
    World::with_leases_on(0, &[1, 2, 3]).unwrap().shrink_while_holder_is_cut_off().unwrap();
}

#[test]
fn writes_go_on_while_a_node_with_a_lease_is_slow_or_paused() {
    let of_follower = [
        Trouble::Paused,
        Trouble::Slow(Direction::To, 200),
        Trouble::Slow(Direction::From, 500),
        Trouble::Lossy(200),
    ];
    let kinds = of_follower.map(|trouble| (false, trouble));
    for (leads, trouble) in kinds.into_iter().chain([(true, Trouble::Paused)]) {
        let mut world = World::with_leases_on(0, &[1, 2, 3]).unwrap();
        world.await_leases().unwrap();
        let pause_ms = world.longest_pause(leads, trouble).unwrap();
        assert!(pause_ms <= if leads { 5000 } else { 1000 }, "{pause_ms} ms, {leads}: {trouble:?}");
        world.finish().unwrap();
        world.await_leases().unwrap();
    }
}

/// All kinds of trouble that one node can have while the others go on.
fn troubles() -> Vec<Trouble> {
    let directions = [Direction::From, Direction::To, Direction::Both];
    let slow = DELAYS_MS.into_iter().flat_map(|delay_ms| {
        directions.into_iter().map(move |direction| Trouble::Slow(direction, delay_ms))
    });
    slow.chain([Trouble::Lossy(50), Trouble::Lossy(200), Trouble::Paused]).collect()
}

#[test]
fn writes_go_on_while_one_node_is_slow_or_silent() {
    let test = "writes_go_on_while_one_node_is_slow_or_silent";
    let kinds: Vec<(bool, Trouble)> =
        troubles().into_iter().flat_map(|trouble| [(true, trouble), (false, trouble)]).collect();
    // Debug builds run a twentieth of these clusters: one for each kind.
    Campaign::begin("cluster", test, 20 * kinds.len() as u64).run_rounds(|campaign, seed| {
        let numbers: Vec<u64> = match campaign.step {
            Some(step) => vec![step],
            None => (0..campaign.cases).collect(),
        };
        let longest = Mutex::new(BTreeMap::new());
        campaign.for_each_parallel(&numbers, |number| {
            let name =
                CaseId { seed, workload: "pause".to_owned(), step: Some(*number), crash: None };
            campaign.run_case(&name, || {
                let (leads, trouble) = kinds[*number as usize % kinds.len()];
                let mut world = World::with_patient_clients(mix_seeds(seed, *number))
                    .map_err(|error| error.to_string())?;
                let pause_ms = world.longest_pause(leads, trouble)?;
                let (who, allowed_ms) = if leads { ("leader", 5000) } else { ("follower", 1000) };
                if pause_ms > allowed_ms {
                    return Err(format!("no write for {pause_ms} ms, {who}: {trouble:?}"));
                }
                world.finish()?;
                let mut longest = longest.lock().unwrap_or_else(PoisonError::into_inner);
                let longest: &mut u64 = longest.entry(format!("{who}: {trouble:?}")).or_default();
                *longest = pause_ms.max(*longest);
                Ok(1)
            });
        });
        let longest = longest.into_inner().unwrap_or_else(PoisonError::into_inner);
        println!("longest pauses in ms: {longest:#?}");
    });
}

#[test]
fn three_nodes_lose_nothing_and_stay_equal_whatever_fails() {
    let test = "three_nodes_lose_nothing_and_stay_equal_whatever_fails";
    Campaign::begin("cluster", test, 40_000).in_debug_build(300).run_rounds(|campaign, seed| {
        let walks: Vec<u64> = match campaign.step {
            Some(step) => vec![step],
            None => (0..campaign.cases).collect(),
        };
        let seen = Mutex::new(Seen::new());
        campaign.for_each_parallel(&walks, |number| {
            let name =
                CaseId { seed, workload: "walk".to_owned(), step: Some(*number), crash: None };
            campaign.run_case(&name, || {
                let begin = if number % 3 == 2 { World::with_leases } else { World::new };
                let mut world =
                    begin(mix_seeds(seed, *number)).map_err(|error| error.to_string())?;
                for step in 0..STEPS {
                    world.step().map_err(|what| format!("walk {number}, step {step}: {what}"))?;
                }
                let own = world.finish().map_err(|what| format!("walk {number}: {what}"))?;
                let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
                own.into_iter().for_each(|(what, count)| *seen.entry(what).or_default() += count);
                Ok(1)
            });
        });
        let seen = seen.into_inner().unwrap_or_else(PoisonError::into_inner);
        println!("{seen:?}");
        for (what, of_thousand) in
            WANTED.iter().filter(|_| campaign.step.is_none() && !campaign.has_too_many_failures())
        {
            let count = seen.get(what).copied().unwrap_or(0);
            // In few walks, the number of a rare event varies more.
            let margin = if campaign.cases < 2_000 { 4 } else { 1 };
            let wanted = of_thousand * campaign.cases / 1000 / margin;
            assert!(count >= wanted, "{what}: {count} times in {} walks", campaign.cases);
        }
    });
}
