//! Crashes and disk errors at every step. One case is one checked opening of the database.

use blockdb::internals::disk::simulated::{CrashMode, DiskOpKind};
use blockdb::internals::host::simulated::SeededRng;
use blockdb::{CollectionOptions, Durability, Tuning, doc};
use blockdb_tests::simulation::campaign::{CaseId, TestCampaign};
use blockdb_tests::simulation::crash_images::SimCrash;
use blockdb_tests::simulation::crash_points::{CrashPoint, CrashPointRecorder};
use blockdb_tests::simulation::history::AckHistory;
use blockdb_tests::simulation::oracle::{self, OracleDepth};
use blockdb_tests::simulation::script::WorkloadScript;
use blockdb_tests::simulation::session::SimSession;
use blockdb_tests::simulation::{
    SimMachine, faults, log_corruption, mix_seeds, seed_from_name, workloads,
};

/// Maximum number of crashes at each crash point. Unoptimised builds try fewer.
const MAX_CRASHES_PER_POINT: u64 = 8;
/// Unoptimised builds crash at one in this many steps of a recovery. The number is odd, because the eight kinds of
/// crashes alternate.
const RECOVERY_STRIDE: usize = 9;
/// One in this many images must not only have an allowed state but also accept new writes, which takes four times as
/// long.
const CONTINUED_USE_STRIDE: u64 = 3;
/// The same for unoptimised builds.
const CONTINUED_USE_STRIDE_DEBUG: u64 = 8;

fn machine_for_script(script: &WorkloadScript, seed: u64) -> SimMachine {
    SimMachine::new(
        script.tuning.clone(),
        script.durability,
        mix_seeds(seed, seed_from_name(script.name)),
    )
}

/// Runs a script without faults and records its crash points.
fn record_script(
    script: &WorkloadScript,
    seed: u64,
    recorder: CrashPointRecorder,
) -> Result<CrashPointRecorder, String> {
    SimSession::new(machine_for_script(script, seed), Some(recorder.clone())).run(script)?;
    Ok(recorder)
}

fn case_id(
    script: &WorkloadScript,
    seed: u64,
    step: Option<u64>,
    crash: Option<SimCrash>,
) -> CaseId {
    let crash = crash.map(|crash| crash.to_string());
    CaseId { seed, workload: script.name.to_owned(), step, crash }
}

/// Returns the crash points of a script that this run checks.
fn collect_crash_points(
    campaign: &TestCampaign,
    script: &WorkloadScript,
    seed: u64,
) -> Vec<CrashPoint> {
    let mut crash_points = Vec::new();
    campaign.run_case(&case_id(script, seed, None, None), || {
        let recorder = campaign
            .selected_step
            .map_or_else(CrashPointRecorder::new, CrashPointRecorder::for_single_crash_point);
        crash_points = record_script(script, seed, recorder)?.into_crash_points();
        Ok(0)
    });
    crash_points
}

/// Returns the crashes for one crash point, or the one that the environment selects.
fn plan_crashes(
    campaign: &TestCampaign,
    seed: u64,
    point_number: u64,
    count: u64,
) -> Vec<SimCrash> {
    match &campaign.selected_crash {
        Some(crash) => vec![crash.parse().expect("BLOCKDB_CRASH")],
        None => SimCrash::variants_at_crash_point(seed, point_number, count).collect(),
    }
}

fn check_crash_recovery(
    machine: &SimMachine,
    history: &AckHistory,
    crash: SimCrash,
    disk: &blockdb::internals::disk::simulated::SimDisk,
) -> Result<u64, String> {
    let machine =
        machine.with_disk(crash.image_of(disk), crash.seed).with_own_jumping_clock(crash.seed);
    let stride = if blockdb_tests::is_debug_build() {
        CONTINUED_USE_STRIDE_DEBUG
    } else {
        CONTINUED_USE_STRIDE
    };
    let depth = if crash.seed.is_multiple_of(stride) {
        OracleDepth::ContinuedUse
    } else {
        OracleDepth::Recovery
    };
    oracle::check_recovery(&machine, history, depth)?;
    Ok(1)
}

#[test]
fn acknowledged_writes_survive_a_crash_at_every_step() {
    let test = "acknowledged_writes_survive_a_crash_at_every_step";
    TestCampaign::begin("crash", test, 26_000).with_debug_case_count(500).run_rounds(
        |campaign, seed| {
            let scripts = campaign.select_scripts(workloads::all_scripts(seed));
            let cases_per_script = campaign.case_count / scripts.len().max(1) as u64;
            for script in &scripts {
                let crash_points = collect_crash_points(campaign, script, seed);
                let crashes_per_point = (cases_per_script / crash_points.len().max(1) as u64)
                    .clamp(1, MAX_CRASHES_PER_POINT);
                // The stride is odd, because the eight kinds of crashes alternate from moment to moment.
                let stride = ((crash_points.len() as u64 / cases_per_script.max(1)).max(1) - 1) | 1;
                let sample_offset = seed % stride;
                let chosen: Vec<&CrashPoint> = crash_points
                    .iter()
                    .skip(sample_offset as usize)
                    .step_by(stride as usize)
                    .collect();
                let machine = machine_for_script(script, seed);
                campaign.for_each_parallel(&chosen, |crash_point| {
                    for crash in plan_crashes(campaign, seed, crash_point.number, crashes_per_point)
                    {
                        let id = case_id(script, seed, Some(crash_point.number), Some(crash));
                        campaign.run_case(&id, || {
                            check_crash_recovery(
                                &machine,
                                &crash_point.history,
                                crash,
                                &crash_point.disk,
                            )
                            .map_err(|error| {
                                format!("{} at {crash_point}, {crash}: {error}", script.name)
                            })
                        });
                    }
                });
            }
        },
    );
}

/// Recovers from `crash`, and crashes at every step of that recovery. Occasionally also crashes at every step of the
/// second recovery.
fn crash_in_recovery(
    machine: &SimMachine,
    history: &AckHistory,
    crash: SimCrash,
    crash_point: &CrashPoint,
    remaining_nesting: u32,
) -> Result<u64, String> {
    let machine = machine
        .with_disk(crash.image_of(&crash_point.disk), crash.seed)
        .with_own_jumping_clock(crash.seed);
    let machine = machine.with_master_keys(history);
    let recorder = CrashPointRecorder::new();
    recorder.publish_history(history);
    recorder.observe_disk(&machine.disk);
    let db = machine.open().map_err(|error| format!("the first recovery: {error}"))?;
    if crash.seed.is_multiple_of(4) {
        // Waits for all background work, so that its disk operations become crash points too.
        db.wait_until_idle()
            .map_err(|error| format!("settling after the first recovery: {error}"))?;
        db.close().map_err(|error| format!("closing after the first recovery: {error}"))?;
    }
    recorder.record_crash_point(&machine.disk, None);
    machine.disk.set_observer(None);
    drop(db);
    let mut count = 1;
    let stride = if blockdb_tests::is_debug_build() { RECOVERY_STRIDE } else { 1 };
    let sample_offset = crash.seed as usize % stride;
    for recovery_point in
        recorder.into_crash_points().into_iter().skip(sample_offset).step_by(stride)
    {
        for crash in SimCrash::variants_at_crash_point(crash.seed, recovery_point.number, 1) {
            let add_context =
                |detail: String| format!("second crash at {recovery_point}, {crash}: {detail}");
            count += check_crash_recovery(&machine, history, crash, &recovery_point.disk)
                .map_err(add_context)?;
            if remaining_nesting > 0 && crash.seed.is_multiple_of(199) {
                count += crash_in_recovery(
                    &machine,
                    history,
                    crash,
                    &recovery_point,
                    remaining_nesting - 1,
                )
                .map_err(|detail| {
                    format!("{detail}\n  after a second crash at {recovery_point}, {crash}")
                })?;
            }
        }
    }
    Ok(count)
}

#[test]
fn a_second_crash_during_recovery_loses_nothing_either() {
    let test = "a_second_crash_during_recovery_loses_nothing_either";
    TestCampaign::begin("crash", test, 216).run_rounds(|campaign, seed| {
        let scripts = campaign.select_scripts(workloads::all_scripts(seed));
        let cases_per_script = campaign.case_count.div_ceil(scripts.len().max(1) as u64);
        for script in &scripts {
            let crash_points = collect_crash_points(campaign, script, seed);
            let mut rng = SeededRng::new(mix_seeds(seed, seed_from_name(script.name)));
            let chosen: Vec<&CrashPoint> = match campaign.selected_step {
                Some(_) => crash_points.iter().collect(),
                None => (0..cases_per_script)
                    .filter_map(|_| {
                        crash_points.get(rng.next_below(crash_points.len() as u64) as usize)
                    })
                    .collect(),
            };
            let machine = machine_for_script(script, seed);
            campaign.for_each_parallel(&chosen, |crash_point| {
                for crash in plan_crashes(campaign, seed, crash_point.number, 1) {
                    let id = case_id(script, seed, Some(crash_point.number), Some(crash));
                    campaign.run_case(&id, || {
                        crash_in_recovery(&machine, &crash_point.history, crash, crash_point, 1)
                            .map_err(|error| {
                                format!("{} at {crash_point}, {crash}: {error}", script.name)
                            })
                    });
                }
            });
        }
    });
}

/// Runs `action` for the operations that `is_selected` selects, in every script. The campaign determines the total number.
fn for_each_disk_op(
    campaign: &TestCampaign,
    seed: u64,
    (includes_reads, is_selected): (bool, impl Fn(DiskOpKind) -> bool),
    action: impl Fn(&WorkloadScript, u64, (u64, DiskOpKind)) -> Result<u64, String> + Sync,
) {
    // Only durability `sync` determines which writes must exist after a disk failure.
    let is_sync = |script: &WorkloadScript| script.durability == blockdb::Durability::Sync;
    let scripts: Vec<WorkloadScript> =
        campaign.select_scripts(workloads::all_scripts(seed)).into_iter().filter(is_sync).collect();
    let cases_per_script = campaign.case_count.div_ceil(scripts.len().max(1) as u64);
    for script in &scripts {
        let mut operations = Vec::new();
        campaign.run_case(&case_id(script, seed, None, None), || {
            let seed = mix_seeds(seed, seed_from_name(script.name));
            operations = faults::disk_operations(script, seed, includes_reads)?;
            Ok(0)
        });
        let numbered = (0..).zip(operations);
        let all: Vec<(u64, DiskOpKind)> = numbered.filter(|(_, kind)| is_selected(*kind)).collect();
        let stride = (all.len() as u64).div_ceil(cases_per_script).max(1);
        let chosen: Vec<(u64, DiskOpKind)> = match campaign.selected_step {
            Some(step) => all.into_iter().filter(|(op_index, _)| *op_index == step).collect(),
            None => {
                all.into_iter().skip((seed % stride) as usize).step_by(stride as usize).collect()
            }
        };
        campaign.for_each_parallel(&chosen, |(op_index, kind)| {
            campaign.run_case(&case_id(script, seed, Some(*op_index), None), || {
                action(script, mix_seeds(seed, seed_from_name(script.name)), (*op_index, *kind))
                    .map_err(|error| {
                        format!("{}, operation {op_index} ({kind:?}): {error}", script.name)
                    })
            });
        });
    }
}

/// Returns true if the operation changes nothing.
fn is_read(kind: DiskOpKind) -> bool {
    matches!(kind, DiskOpKind::Open | DiskOpKind::Read | DiskOpKind::List)
}

/// Runs `script` once with each fault that is possible at operation `op_index`. Unoptimised builds try every second fault.
fn run_with_faults(
    script: &WorkloadScript,
    seed: u64,
    (op_index, kind): (u64, DiskOpKind),
    includes_reads: bool,
) -> Result<u64, String> {
    let stride = if blockdb_tests::is_debug_build() { 2 } else { 1 };
    let sample_offset = mix_seeds(seed, op_index) as usize % stride;
    let mut count = 0;
    for fault in faults::faults_for(kind).into_iter().skip(sample_offset).step_by(stride) {
        count += faults::run_with_fault(script, seed, op_index, fault, includes_reads, 1)
            .map_err(|error| format!("{fault:?}: {error}"))?;
    }
    Ok(count)
}

#[test]
fn an_error_of_any_change_loses_nothing() {
    let test = "an_error_of_any_change_loses_nothing";
    TestCampaign::begin("crash", test, 4_000).with_debug_case_count(100).run_rounds(
        |campaign, seed| {
            for_each_disk_op(campaign, seed, (false, |_| true), |script, seed, operation| {
                run_with_faults(script, seed, operation, false)
            });
        },
    );
}

#[test]
fn an_error_of_any_read_is_reported_and_loses_nothing() {
    let test = "an_error_of_any_read_is_reported_and_loses_nothing";
    TestCampaign::begin("crash", test, 2_000).run_rounds(|campaign, seed| {
        for_each_disk_op(campaign, seed, (true, is_read), |script, seed, operation| {
            run_with_faults(script, seed, operation, true)
        });
    });
}

#[test]
fn a_restart_after_a_failed_sync_does_not_trust_the_page_cache() {
    let test = "a_restart_after_a_failed_sync_does_not_trust_the_page_cache";
    TestCampaign::begin("crash", test, 1_000).run_rounds(|campaign, seed| {
        let sync_op_filter = (false, |kind| kind == DiskOpKind::SyncData);
        for_each_disk_op(campaign, seed, sync_op_filter, |script, seed, (op_index, _)| {
            faults::restart_after_failed_sync(script, seed, op_index, 3)
        });
    });
}

#[test]
fn damage_in_the_log_is_reported_and_never_cut_off() {
    let test = "damage_in_the_log_is_reported_and_never_cut_off";
    TestCampaign::begin("crash", test, 4_000).run_rounds(|campaign, seed| {
        let scripts = campaign.select_scripts(workloads::all_scripts(seed));
        let cases_per_script = campaign.case_count / scripts.len().max(1) as u64;
        for script in scripts.iter().filter(|s| s.durability == blockdb::Durability::Sync) {
            let crash_points = collect_crash_points(campaign, script, seed);
            let idle_points: Vec<&CrashPoint> = crash_points
                .iter()
                .filter(|crash_point| crash_point.history.in_doubt_calls.is_empty())
                .collect();
            let mut rng = SeededRng::new(mix_seeds(seed, seed_from_name(script.name)));
            let chosen: Vec<(&CrashPoint, u64)> = (0..cases_per_script)
                .filter_map(|_| {
                    let crash_point =
                        idle_points.get(rng.next_below(idle_points.len() as u64) as usize)?;
                    Some((*crash_point, rng.next_u64()))
                })
                .collect();
            let machine = machine_for_script(script, seed);
            campaign.for_each_parallel(&chosen, |(crash_point, flip_seed)| {
                campaign.run_case(&case_id(script, seed, Some(crash_point.number), None), || {
                    log_corruption::flip_log_bits_and_check(&machine, crash_point, *flip_seed)
                        .map_err(|error| format!("{} at {crash_point}: {error}", script.name))
                });
            });
        }
    });
}

#[test]
fn a_database_that_was_closed_after_minutes_verifies_after_a_power_loss() {
    let machine = SimMachine::new(Tuning::for_memory(64 << 20), Durability::Sync, 1);
    for pause_us in [0, 600_000_000] {
        let db = machine.open().expect("opens");
        let options = CollectionOptions::new().if_not_exists(true);
        let events = db.create_collection("events", options).expect("exists");
        events.insert(doc! {}).expect("inserted");
        machine.clock.advance_us(pause_us);
        events.insert(doc! {}).expect("inserted");
        db.close().expect("closes");
    }
    // Without the last checkpoint, the leaves of ten minutes would be unsigned.
    for seed in 0..20 {
        let after =
            machine.with_disk(machine.disk.crash_image(CrashMode::LostDirEntries, seed), seed);
        let db = after.open_read_only().expect("opens");
        let report = db.verify(&Default::default(), &|_, _| {}).expect("verify runs");
        assert!(report.is_clean(), "seed {seed}: {:?}", report.faults);
    }
}
