//! Simulates three nodes of a cluster: real Raft and real storage code on simulated disks, clocks and a
//! simulated network. One seed determines all faults. A *walk* is a run of random events on one cluster. The
//! module `fleet` has larger clusters with several groups, which lose nodes for good.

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
use blockdb_tests::simulation::campaign::{CaseId, TestCampaign};
use blockdb_tests::simulation::mix_seeds;
use world::faults::{DELAYS_MS, LinkDirection, NodeFault};
use world::{EventCounts, SimCluster};

const STEPS_PER_WALK: u64 = 60;

/// Minimum number of events per thousand random walks. Without enough faults a run proves little.
const MIN_EVENTS_PER_THOUSAND_WALKS: [(&str, u64); 22] = [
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
    let new_node = NewNode { addresses: member, ..NewNode::default() };
    let join = |known: &[NodeId]| {
        let known = known.iter().copied().collect();
        add_node::assign_node_id(db.database(), &known, &new_node).unwrap()
    };
    assert_eq!(join(&[1, 2, 3]), 4);
    assert_eq!(join(&[1, 2, 3, 4]), 5);
    // Both nodes have been removed since.
    assert_eq!(join(&[1, 2, 3]), 6);
}

#[test]
fn a_node_that_lacks_deleted_entries_copies_the_ledgers_once() {
    // The seed decides how much of its log the leader keeps for nodes that are away: almost nothing, or everything.
    for (seed, expected_copy_count) in [(1, 1), (2, 0)] {
        let mut cluster = SimCluster::new(seed).unwrap();
        assert_eq!(
            cluster.restart_lagging_follower_and_count_copies().unwrap(),
            expected_copy_count,
            "walk {seed}"
        );
        cluster.heal_and_check().unwrap();
    }
}

#[test]
fn a_node_that_has_copied_the_ledgers_builds_its_maps_and_gives_the_same_answers() {
    let mut cluster = SimCluster::new(1).unwrap();
    cluster.prove_after_ledger_copy().unwrap();
    cluster.heal_and_check().unwrap();
}

#[test]
fn a_node_keeps_its_data_if_a_paused_leader_requests_a_copy_after_another_one_was_elected() {
    // In this walk, a leader keeps almost nothing of its log for nodes that are away.
    let mut cluster = SimCluster::new(1).unwrap();
    // The result counts the copies that the node has made, and those that it has refused.
    assert_eq!(cluster.delay_copy_request().unwrap(), [0, 1]);
    cluster.heal_and_check().unwrap();
}

#[test]
fn a_node_with_an_older_copy_of_its_folder_copies_the_data_before_it_votes() {
    // In this walk, no node deletes log entries.
    let mut cluster = SimCluster::new(4).unwrap();
    // The result counts how often the node has copied the ledgers.
    assert_eq!(cluster.restore_older_copy_and_stop_other_follower().unwrap(), 1);
    cluster.heal_and_check().unwrap();
}

#[test]
fn a_node_with_an_older_copy_of_its_folder_elects_no_leader_that_lacks_a_write() {
    for seed in [0, 4, 8, 12] {
        let mut cluster = SimCluster::with_fixed_client_timeout(seed).unwrap();
        let result = cluster
            .lose_acknowledged_write_while_leader_is_isolated()
            .and_then(|()| cluster.heal_and_check());
        result.unwrap_or_else(|failure| panic!("walk {seed}: {failure}"));
    }
}

#[test]
fn a_node_that_starts_again_adopts_the_newest_vote() {
    for seed in [0, 4, 8, 12] {
        let mut cluster = SimCluster::with_fixed_client_timeout(seed).unwrap();
        cluster
            .restart_follower_after_missed_election()
            .unwrap_or_else(|failure| panic!("walk {seed}: {failure}"));
    }
}

#[test]
fn a_node_that_starts_again_shows_no_older_state_than_its_ledgers_have() {
    for seed in [0, 4, 8, 12] {
        let mut cluster = SimCluster::with_fixed_client_timeout(seed).unwrap();
        let result = cluster
            .restart_follower_with_one_ledger_ahead()
            .and_then(|()| cluster.heal_and_check());
        result.unwrap_or_else(|failure| panic!("walk {seed}: {failure}"));
    }
}

#[test]
fn an_erased_text_is_in_no_file_of_any_node() {
    // With the first seed, the leader keeps log entries for a node that is away. With the other one, it keeps almost nothing.
    for (seed, is_follower_down) in [(4, false), (4, true), (1, false), (1, true)] {
        let mut cluster = SimCluster::new(seed).unwrap();
        cluster
            .erase_everywhere(is_follower_down)
            .unwrap_or_else(|failure| panic!("walk {seed}: {failure}"));
        cluster.heal_and_check().unwrap();
    }
}

#[test]
fn full_disks_stop_new_records_and_nothing_else() {
    for seed in 0..4 {
        println!("walk {seed}");
        let mut cluster = SimCluster::on_small_volumes(seed);
        cluster.live_through_full_disks(seed % 2 == 0);
        cluster.heal_and_check().unwrap();
    }
}

#[test]
fn a_follower_with_a_full_disk_stays_up_and_catches_up_when_it_has_space() {
    for seed in 0..3 {
        println!("walk {seed}");
        let mut cluster = SimCluster::on_small_volumes(seed);
        cluster.outlast_full_follower();
        cluster.heal_and_check().unwrap();
    }
}

#[test]
fn nodes_that_have_used_up_their_disk_reserves_elect_leaders_and_serve_reads() {
    for seed in 0..2 {
        println!("walk {seed}");
        let mut cluster = SimCluster::on_small_volumes(seed);
        cluster.use_up_reserves();
        cluster.heal_and_check().unwrap();
    }
}

#[test]
fn each_node_deletes_the_tables_of_a_dropped_index() {
    SimCluster::new(4).unwrap().drop_index_everywhere().unwrap();
}

#[test]
fn the_simulated_runtime_passes_the_suite_of_openraft() {
    openraft::rt::testing::Suite::<SimRuntime>::test_all();
}

#[test]
fn a_seed_always_gives_the_same_walk() {
    let walk = |seed: u64| {
        let create_cluster = if seed % 3 == 2 { SimCluster::with_leases } else { SimCluster::new };
        let mut cluster = create_cluster(mix_seeds(seed, 0)).unwrap();
        let mut states = Vec::new();
        for _ in 0..STEPS_PER_WALK {
            cluster.run_random_event().unwrap();
            states.push(cluster.state_summary());
        }
        cluster.heal_and_check().unwrap();
        states.push(cluster.state_summary());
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
        let mut cluster = SimCluster::new(mix_seeds(seed, 0)).unwrap();
        for _ in 0..STEPS_PER_WALK {
            cluster.run_random_event().unwrap();
        }
        cluster.heal_and_check().unwrap();
        let shards = std::mem::take(&mut cluster.started_shards);
        drop(cluster);
        let live_count = shards.iter().filter(|shard| shard.strong_count() > 0).count();
        assert_eq!(live_count, 0, "walk {seed}: {live_count} of {} nodes are left", shards.len());
    }
}

#[test]
fn a_leader_that_was_cut_off_confirms_no_reads_after_others_have_elected_its_successor() {
    let mut queried_leader_count = 0;
    for seed in 0..4 {
        let mut cluster = SimCluster::with_fixed_client_timeout(mix_seeds(seed, 0)).unwrap();
        let was_leader_queried = cluster.read_from_deposed_leader();
        queried_leader_count += u32::from(
            was_leader_queried.unwrap_or_else(|failure| panic!("walk {seed}: {failure}")),
        );
        cluster.heal_and_check().unwrap();
    }
    assert!(queried_leader_count > 0, "all old leaders had given up");
}

#[test]
fn a_leadership_confirmation_without_an_end_does_not_block_later_reads() {
    let mut cluster = SimCluster::with_fixed_client_timeout(mix_seeds(0, 0)).unwrap();
    // A round asks silent voters again and again, so only its time limit ends it. The limit is two seconds.
    let [first, later] = cluster.confirm_leadership_while_isolated(Duration::from_secs(3)).unwrap();
    let first = first.expect("the round ends in time").unwrap_err();
    assert_eq!(first.code(), Code::NotLeader);
    assert!(first.detail().contains("not confirmed within"), "{first}");
    assert_eq!(later.expect("the next read ends in time").unwrap_err().code(), Code::NotLeader);
    cluster.heal_and_check().unwrap();
}

#[test]
fn no_node_gets_a_lease_before_all_voters_use_them() {
    for seed in [0, 4] {
        let mut cluster = SimCluster::with_leases_on(seed, &[1, 2]).unwrap();
        assert_eq!(cluster.lease_holders_during(5000).unwrap(), [].into());
        cluster.restart_with_leases(3).unwrap();
        cluster.await_leases().unwrap();
        cluster.heal_and_check().unwrap();
    }
}

#[test]
fn a_new_leader_waits_for_the_lease_of_a_paused_node() {
    for seed in [0, 4, 8] {
        let mut cluster = SimCluster::with_leases_on(seed, &[1, 2, 3]).unwrap();
        let result =
            cluster.hand_over_while_holder_is_paused().and_then(|()| cluster.heal_and_check());
        result.unwrap_or_else(|failure| panic!("walk {seed}: {failure}"));
    }
}

#[test]
fn leases_end_when_the_voters_change() {
    SimCluster::with_leases_on(0, &[1, 2, 3]).unwrap().shrink_while_holder_is_cut_off().unwrap();
}

#[test]
fn writes_go_on_while_a_node_with_a_lease_is_slow_or_paused() {
    let follower_faults = [
        NodeFault::Paused,
        NodeFault::Slow(LinkDirection::To, 200),
        NodeFault::Slow(LinkDirection::From, 500),
        NodeFault::Lossy(200),
    ];
    let kinds = follower_faults.map(|fault| (false, fault));
    for (is_on_leader, fault) in kinds.into_iter().chain([(true, NodeFault::Paused)]) {
        let mut cluster = SimCluster::with_leases_on(0, &[1, 2, 3]).unwrap();
        cluster.await_leases().unwrap();
        let pause_ms = cluster.longest_write_pause_ms(is_on_leader, fault).unwrap();
        assert!(
            pause_ms <= if is_on_leader { 5000 } else { 1000 },
            "{pause_ms} ms, {is_on_leader}: {fault:?}"
        );
        cluster.heal_and_check().unwrap();
        cluster.await_leases().unwrap();
    }
}

/// All faults that one node can have while the others go on.
fn all_node_faults() -> Vec<NodeFault> {
    let directions = [LinkDirection::From, LinkDirection::To, LinkDirection::Both];
    let slow = DELAYS_MS.into_iter().flat_map(|delay_ms| {
        directions.into_iter().map(move |direction| NodeFault::Slow(direction, delay_ms))
    });
    slow.chain([NodeFault::Lossy(50), NodeFault::Lossy(200), NodeFault::Paused]).collect()
}

#[test]
fn writes_go_on_while_one_node_is_slow_or_silent() {
    let test = "writes_go_on_while_one_node_is_slow_or_silent";
    let kinds: Vec<(bool, NodeFault)> =
        all_node_faults().into_iter().flat_map(|fault| [(true, fault), (false, fault)]).collect();
    // Debug builds run a twentieth of these clusters: one for each kind.
    TestCampaign::begin("cluster", test, 20 * kinds.len() as u64).run_rounds(|campaign, seed| {
        let numbers: Vec<u64> = match campaign.selected_step {
            Some(step) => vec![step],
            None => (0..campaign.case_count).collect(),
        };
        let longest = Mutex::new(BTreeMap::new());
        campaign.for_each_parallel(&numbers, |number| {
            let case_id =
                CaseId { seed, workload: "pause".to_owned(), step: Some(*number), crash: None };
            campaign.run_case(&case_id, || {
                let (is_on_leader, fault) = kinds[*number as usize % kinds.len()];
                let mut cluster = SimCluster::with_fixed_client_timeout(mix_seeds(seed, *number))
                    .map_err(|error| error.to_string())?;
                let pause_ms = cluster.longest_write_pause_ms(is_on_leader, fault)?;
                let (role, allowed_ms) =
                    if is_on_leader { ("leader", 5000) } else { ("follower", 1000) };
                if pause_ms > allowed_ms {
                    return Err(format!("no write for {pause_ms} ms, {role}: {fault:?}"));
                }
                cluster.heal_and_check()?;
                let mut longest = longest.lock().unwrap_or_else(PoisonError::into_inner);
                let longest: &mut u64 = longest.entry(format!("{role}: {fault:?}")).or_default();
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
    TestCampaign::begin("cluster", test, 40_000).with_debug_case_count(300).run_rounds(
        |campaign, seed| {
            let walks: Vec<u64> = match campaign.selected_step {
                Some(step) => vec![step],
                None => (0..campaign.case_count).collect(),
            };
            let total_counts = Mutex::new(EventCounts::new());
            campaign.for_each_parallel(&walks, |number| {
                let case_id =
                    CaseId { seed, workload: "walk".to_owned(), step: Some(*number), crash: None };
                campaign.run_case(&case_id, || {
                    let create_cluster =
                        if number % 3 == 2 { SimCluster::with_leases } else { SimCluster::new };
                    let mut cluster = create_cluster(mix_seeds(seed, *number))
                        .map_err(|error| error.to_string())?;
                    for step in 0..STEPS_PER_WALK {
                        cluster
                            .run_random_event()
                            .map_err(|label| format!("walk {number}, step {step}: {label}"))?;
                    }
                    let walk_counts = cluster
                        .heal_and_check()
                        .map_err(|label| format!("walk {number}: {label}"))?;
                    let mut total_counts =
                        total_counts.lock().unwrap_or_else(PoisonError::into_inner);
                    walk_counts.into_iter().for_each(|(label, count)| {
                        *total_counts.entry(label).or_default() += count
                    });
                    Ok(1)
                });
            });
            let total_counts = total_counts.into_inner().unwrap_or_else(PoisonError::into_inner);
            println!("{total_counts:?}");
            for (label, per_thousand) in MIN_EVENTS_PER_THOUSAND_WALKS
                .iter()
                .filter(|_| campaign.selected_step.is_none() && !campaign.has_too_many_failures())
            {
                let count = total_counts.get(label).copied().unwrap_or(0);
                // In few walks, the number of a rare event varies more.
                let margin = if campaign.case_count < 2_000 { 4 } else { 1 };
                let min_count = per_thousand * campaign.case_count / 1000 / margin;
                assert!(
                    count >= min_count,
                    "{label}: {count} times in {} walks",
                    campaign.case_count
                );
            }
        },
    );
}
