//! Tests the law of recovery: the recovery key and the first address of the backups give a working server with the
//! newest backup, and no change needs a further step. A backup that reports success is the one that `restore` finds.
//!
//! Each seed plays one life with a folder and one with a bucket. This file draws the steps, and `life.rs` takes them.
//! `cargo xtask soak replacement` plays longer lives with more seeds.

use blockdb::internals::host::simulated::SeededRng;
use blockdb_tests::simulation::campaign::{CaseId, TestCampaign};

use super::life::{Life, RestoredState, Step};
use super::site::Site;

/// The steps that change what a replacement needs.
const CHANGES: [Step; 4] =
    [Step::RotateSigningKey, Step::RotateMasterKey, Step::ChangeAuthority, Step::EditSetting];
const ROUTINES: [Step; 4] = [Step::Write, Step::Erase, Step::ReplaceRecoveryKey, Step::BackUp];
/// The steps in which the destination or a copy of the server gets in the way. Each life has half of them.
const DISTURBANCES: [Step; 4] =
    [Step::RunClone, Step::MoveDestination, Step::KillDuringUpload, Step::LoseDestination];
/// The steps that take longest, because they start another server.
const INCIDENTS: [Step; 8] = [
    Step::Drill,
    Step::Replace(RestoredState::Newest),
    Step::Replace(RestoredState::Earlier),
    Step::Abandon { state: RestoredState::Newest, has_run: true },
    Step::Abandon { state: RestoredState::Earlier, has_run: true },
    Step::Abandon { state: RestoredState::Earlier, has_run: false },
    Step::RecoverCluster,
    Step::LoseMachine,
];

struct LifePlan {
    destination: &'static str,
    steps: Vec<Step>,
}

fn shuffled<const N: usize>(mut steps: [Step; N], rng: &mut SeededRng) -> [Step; N] {
    for last in 1..N {
        steps.swap(last, rng.next_below(last as u64 + 1) as usize);
    }
    steps
}

/// A change, a routine, perhaps a backup of both, and then `incident`.
fn chapter(change: Step, routine: Step, incident: Step, rng: &mut SeededRng) -> Vec<Step> {
    let backup = rng.chance(2, 3).then_some(Step::BackUp);
    shuffled([change, routine], rng).into_iter().chain(backup).chain([incident]).collect()
}

/// The two lives of `seed`. They begin with half of the incidents each, and continue with `further_chapters`.
fn draw_lives(seed: u64, further_chapters: u64) -> [LifePlan; 2] {
    let rng = &mut SeededRng::new(seed);
    let mut incidents = shuffled(INCIDENTS, rng).into_iter();
    let mut disturbances = shuffled(DISTURBANCES, rng).into_iter();
    let mut lives = ["folder", "bucket"].map(|destination| {
        let mut steps = Vec::new();
        for (change, routine) in shuffled(CHANGES, rng).into_iter().zip(shuffled(ROUTINES, rng)) {
            steps.extend(chapter(change, routine, incidents.next().unwrap(), rng));
        }
        for disturbance in disturbances.by_ref().take(DISTURBANCES.len() / 2) {
            steps.insert(rng.next_below(steps.len() as u64) as usize, disturbance);
        }
        LifePlan { destination, steps }
    });
    for _ in 0..further_chapters {
        for life in &mut lives {
            let [change, routine] = [CHANGES, ROUTINES].map(|steps| shuffled(steps, rng)[0]);
            life.steps.push(shuffled(DISTURBANCES, rng)[0]);
            life.steps.extend(chapter(change, routine, shuffled(INCIDENTS, rng)[0], rng));
        }
    }
    lives
}

#[test]
fn a_drill_that_passes_can_rebuild_the_server() {
    let campaign = TestCampaign::begin("operator_lives", "a_drill_that_passes", 8)
        .with_debug_case_count(0)
        .in_package("blockdb-cli");
    campaign.run_rounds(|campaign, seed| {
        let lives = draw_lives(seed, campaign.case_count);
        for step in CHANGES.iter().chain(&ROUTINES).chain(&DISTURBANCES).chain(&INCIDENTS) {
            assert!(lives.iter().any(|life| life.steps.contains(step)), "no life has {step:?}");
        }
        campaign.for_each_parallel(&lives, |LifePlan { destination, steps }| {
            if campaign.selected_workload.as_ref().is_some_and(|name| name != destination) {
                return;
            }
            let case = CaseId { seed, workload: (*destination).to_owned(), ..CaseId::default() };
            campaign.run_case(&case, || {
                let mut life = Life::begin(match *destination {
                    "folder" => Site::with_folder(),
                    _ => Site::with_bucket("shop/"),
                });
                for step in steps {
                    println!("seed {seed}, {destination}: {step:?}");
                    life.take(*step);
                }
                Ok(1)
            });
        });
    });
}
