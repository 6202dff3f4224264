//! Plays the life of a database through years. A seed chooses the features of the life, its defences, and
//! the order of its steps. A plain model knows the true time and the true history. A defence is a party that
//! can detect a cheating operator, such as a witness, an auditor or a monitor.
//!
//! ```text
//!   steps/*  ──act──▶  deployments/*: embedded, server or cluster  ◀──look──  defences/*
//!      │                            │                                             │
//!      └──change──▶  model  ──▶  checks, after each step                          └── judged by the model
//! ```
//!
//! The claims:
//! - An honest operator causes no alarm. After a restore with a loss, or when a name is used again, the advice in the
//!   message of each defence ends its alarm. A confirmation of the clock ends each refusal that has no rule as its reason.
//! - Each defence notices a second history that was made with the genuine key.
//! - No protected record is gone. No erased record is back, neither in answers nor in files. No file of an encrypted
//!   database contains a readable document, and no token can do more than its role.
//! - Each backup that reports success is restored with everything else taken away, and has all records. Only one that reports
//!   references gets the archive, as it is at that moment.
//! - A restore to a moment has exactly the records until then, and a server without a required setting raises the alert.
//! - In half of the lives, each write has a request id. A repetition stores nothing, also after years, erasures and restores.
//! - A copy that is kept from the feed equals the database, and so does one that begins now.
//! - A scrub finds the damage of a backup and nothing else. The next backup repairs it, and keeps the earlier states.
//! - No object of the archive, and no remains of one, has an erased document after its removal was reported. No copy of a
//!   database changes the objects of its original.
//!
//! Records, files, objects and `verify` are checked after each step. The defences look at random moments, before each cheat, and at
//! the end of the life.
//!
//! Disks and clocks of the database are simulated in all three ways, and the suite runs its background work. So a kill is a
//! copy of the disk, and no step runs at the same time as another one. Two lives of five have an archive, in a bucket in memory.
//!
//! | | embedded | server | cluster |
//! |---|---|---|---|
//! | calls go to | the engine | a real server in this process, by gRPC | the leader of three nodes with real Raft on a simulated network, without servers and with one group |
//! | records, indexes, provable answers, schemas, rules, erasures, drops, backups, restores, wrong clocks, kills | yes | yes | yes |
//! | kills in the middle of a call, read-only opens, days without a process, later encryption, new master and signing keys | yes | yes | no; a cluster can begin encrypted |
//! | archive: moves, bringing back, a second place, lost objects, outages, hanging requests, remains, removal of a master key | yes | yes | yes |
//! | copies that erase and purge | folder, trial restore, snapshot | the same | recovered node, trial restore |
//! | take-over | after a move or a dispute | the same | after a recovery |
//! | deletion of unused objects | by `archive` | by `archive` | by hand, and only those of a database that was given up |
//! | tokens | by the engine's checks | the same; the server demands no tokens | the same |
//! | cheats | copy, restore, drop | copy, restore, drop | restore |
//! | witness, published checkpoints, state file, kept checkpoints | by their libraries | the same; the server's own tasks for them do not run | the same |
//! | monitor | no | its library, with the true time | no |
//!
//! Time stamps and backups in buckets have no steps. A failure prints the steps of its life, and the command that repeats it.
//! `BLOCKDB_IMAGES=10000 cargo xtask soak lives --seconds 1` plays 10,000 lives of each way.
#![allow(clippy::disallowed_methods, reason = "monitor and published checkpoints use real folders")]

mod check_result;
mod checks;
mod defences;
mod deployments;
mod feed_copy;
mod life;
mod model;
mod steps;

use std::sync::{Mutex, PoisonError};

use blockdb_tests::simulation::campaign::{CaseId, TestCampaign};
use blockdb_tests::simulation::mix_seeds;

use deployments::Deployment;
use life::{EventCounts, StepPlan};

/// The steps of a life.
const STEPS_PER_LIFE: u64 = 30;
/// How many of the steps and [`EXPECTED_EVENTS`] may never happen in at least this many lives. Otherwise a run proves little.
const MAX_MISSING_EVENTS: [(usize, usize); 2] = [(50, 3), (500, 0)];
const EXPECTED_EVENTS: [&str; 17] = [
    "a write is repeated",
    "an erased write is repeated",
    "gone by a rule",
    "refused by a rule",
    "second history noticed",
    "another history accepted",
    "the witness",
    "the auditor with a state file",
    "verify against a checkpoint",
    "verify against published checkpoints",
    "restored with references",
    "restored without the archive",
    "a document has left the archive",
    "a backup is repaired",
    "a copy is refused",
    "a lost object is named",
    "a lost object stops a backup",
];

/// Plays `count` lives. Debug builds play a twentieth of them.
fn run_lives(test: &'static str, deployment: Deployment, count: u64) {
    TestCampaign::begin("lives", test, count).in_package("blockdb-cli").run_rounds(
        |campaign, seed| {
            let life_numbers = campaign
                .selected_step
                .map_or_else(|| (0..campaign.case_count).collect(), |it| vec![it]);
            let event_counts = Mutex::new(EventCounts::new());
            campaign.for_each_parallel(&life_numbers, |number| {
                let case_id =
                    CaseId { seed, workload: "life".to_owned(), step: Some(*number), crash: None };
                campaign.run_case(&case_id, || {
                    let life_counts = life::run_life(
                        deployment,
                        mix_seeds(mix_seeds(seed, deployment as u64), *number),
                        StepPlan::Random(STEPS_PER_LIFE),
                    )?;
                    let mut event_counts =
                        event_counts.lock().unwrap_or_else(PoisonError::into_inner);
                    life_counts.into_iter().for_each(|(event, count)| {
                        *event_counts.entry(event).or_default() += count
                    });
                    Ok(1)
                });
            });
            let event_counts = event_counts.into_inner().unwrap_or_else(PoisonError::into_inner);
            println!("{event_counts:?}");
            let expected_events =
                steps::all_steps(deployment).map(|step| step.name).chain(EXPECTED_EVENTS);
            let missing: Vec<&str> =
                expected_events.filter(|event| !event_counts.contains_key(event)).collect();
            for (lives_min, missing_max) in MAX_MISSING_EVENTS {
                let has_enough_lives =
                    life_numbers.len() >= lives_min && !campaign.has_too_many_failures();
                assert!(
                    !has_enough_lives || missing.len() <= missing_max,
                    "these never happen: {missing:?}"
                );
            }
        },
    );
}

#[test]
fn an_embedded_database_keeps_its_promises_through_years() {
    run_lives("an_embedded_database_keeps_its_promises_through_years", Deployment::Embedded, 1_400);
}

#[test]
fn a_server_with_a_monitor_keeps_its_promises_through_years() {
    run_lives("a_server_with_a_monitor_keeps_its_promises_through_years", Deployment::Server, 120);
}

#[test]
fn a_cluster_keeps_its_promises_through_years() {
    run_lives("a_cluster_keeps_its_promises_through_years", Deployment::Cluster, 200);
}

/// Few random lives have these steps in this order.
#[test]
fn a_commit_and_restarts_do_not_make_a_wrong_clock_look_right() {
    const STORY: &[&str] = &[
        "create a collection",
        "set a maximum",
        "write records",
        "a clock jumps",
        "write records",
        "restart",
        "restart",
        "hours pass",
    ];
    for number in 0..12 {
        let result =
            life::run_life(Deployment::Embedded, mix_seeds(0, number), StepPlan::Fixed(STORY));
        result.unwrap_or_else(|message| panic!("{message}"));
    }
}

/// Few random lives have an erasure, a restore and a kill while they have maps.
#[test]
fn answers_stay_right_through_erasures_expiry_restores_and_restarts() {
    const STORY: &[&str] = &[
        "create a collection",
        "write records",
        "add maps",
        "ask for answers",
        "make a backup",
        "write records",
        "erase a key",
        "ask for answers",
        "restart",
        "restore an earlier backup",
        "write records",
        "ask for answers",
        "erase a person",
        "days pass",
        "ask for answers",
    ];
    for (deployment, lives) in
        [(Deployment::Embedded, 3), (Deployment::Server, 1), (Deployment::Cluster, 2)]
    {
        for number in 0..lives {
            let result = life::run_life(deployment, mix_seeds(1, number), StepPlan::Fixed(STORY));
            result.unwrap_or_else(|message| panic!("{message}"));
        }
    }
}

/// Plays a story of a database with an archive, with the given number of lives in each of `deployments`.
/// Its backups have references: they name the archived segments instead of copying them.
fn run_story_with_references(story: &'static [&'static str], deployments: &[(Deployment, u64)]) {
    for (deployment, lives) in deployments {
        for number in 0..*lives {
            let result = life::run_life(
                *deployment,
                mix_seeds(2, number),
                StepPlan::FixedWithReferences(story),
            );
            result.unwrap_or_else(|message| panic!("{message}"));
        }
    }
}

/// Few random lives continue a backup with references after a restore, and then delete the objects of the original.
#[test]
fn references_stay_valid_through_a_restore_and_a_lost_object() {
    const STORY: &[&str] = &[
        "create a collection",
        "segments move to the archive",
        "segments move to the archive",
        "move by backup and restore",
        "unused objects are deleted",
        "an object is lost",
    ];
    run_story_with_references(STORY, &[(Deployment::Embedded, 4), (Deployment::Cluster, 1)]);
}

/// Few random lives replace the master key after a restore, or start a snapshot after the place has changed.
#[test]
fn a_restored_database_can_lose_its_old_master_key_and_survives_its_snapshot() {
    const STORY: &[&str] = &[
        "create a collection",
        "segments move to the archive",
        "move by backup and restore",
        "the master key is replaced",
        "the settings of the archive change",
        "segments move to the archive",
        "a snapshot erases and purges",
    ];
    run_story_with_references(STORY, &[(Deployment::Embedded, 6)]);
}

/// In the first two, a backup meets stubs that name replaced objects. In the third, a power loss follows a kill while a map is built.
/// In the fourth, the settings return to a destination that has objects of an earlier move. In the fifth, a kill interrupts
/// the repair of a checkpoint.
#[test]
fn lives_with_rare_events_keep_their_promises() {
    for (base_seed, deployment, number, feature_count) in [
        (11, Deployment::Cluster, 163, 14),
        (11, Deployment::Cluster, 391, 14),
        (11, Deployment::Server, 55, 14),
        (21, Deployment::Embedded, 1631, 14),
        (736_595, Deployment::Embedded, 281, 20),
    ] {
        let seed = mix_seeds(mix_seeds(base_seed, deployment as u64), number);
        life::run_life(
            deployment,
            seed,
            StepPlan::Pinned { step_count: STEPS_PER_LIFE, feature_count },
        )
        .unwrap_or_else(|message| panic!("{message}"));
    }
}

/// CI plays few lives of a cluster.
#[test]
fn erasures_reach_the_archive_of_a_cluster_and_those_of_copies_do_not() {
    const STORY: &[&str] = &[
        "create a collection",
        "segments move to the archive",
        "segments move to the archive",
        "a copy erases and purges",
        "two keys are erased within seconds",
        "the cluster is recovered",
    ];
    run_story_with_references(STORY, &[(Deployment::Cluster, 3)]);
}

/// Few random lives repair a backup several times, with erased records and references.
#[test]
fn a_damaged_backup_is_repaired_after_erasures_and_with_references() {
    const STORY: &[&str] = &[
        "create a collection",
        "segments move to the archive",
        "a backup is damaged and repaired",
        "segments move to the archive",
        "erase a key",
        "a backup is damaged and repaired",
        "the master key is replaced",
        "a backup is damaged and repaired",
    ];
    run_story_with_references(STORY, &[(Deployment::Embedded, 6), (Deployment::Cluster, 1)]);
}

/// CI plays few lives of a server.
#[test]
fn a_restored_server_misses_its_settings_and_is_restored_to_a_moment() {
    const STORY: &[&str] = &[
        "create a collection",
        "create a token",
        "write records",
        "a start with fewer settings",
        "move by backup and restore",
        "write records",
        "revoke a token",
        "restore to a moment",
        "a start with fewer settings",
    ];
    for number in 0..2 {
        let result =
            life::run_life(Deployment::Server, mix_seeds(3, number), StepPlan::Fixed(STORY));
        result.unwrap_or_else(|message| panic!("{message}"));
    }
}
