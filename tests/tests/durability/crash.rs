//! Crashes and disk errors at every step. One case is one checked opening of the database.

use blockdb::internals::disk::simulated::{CrashMode, DiskOpKind};
use blockdb::internals::host::simulated::SeededRng;
use blockdb::{CollectionOptions, Durability, Tuning, doc};
use blockdb_tests::simulation::campaign::{Campaign, CaseId};
use blockdb_tests::simulation::crash_images::Crash;
use blockdb_tests::simulation::crash_points::{CrashPoint, CrashPointRecorder};
use blockdb_tests::simulation::history::AckHistory;
use blockdb_tests::simulation::oracle::{self, OracleDepth};
use blockdb_tests::simulation::script::Script;
use blockdb_tests::simulation::session::SimSession;
use blockdb_tests::simulation::{
    SimMachine, faults, log_corruption, mix_seeds, seed_from_name, workloads,
};

/// Maximum number of crashes at each moment. Unoptimised builds try fewer.
const CRASHES_PER_MOMENT: u64 = 8;
/// Unoptimised builds crash at one in this many steps of a recovery. The number is odd, because the eight kinds of
/// crashes alternate.
const RECOVERY_STRIDE: usize = 9;
/// One in this many images must not only have an allowed state but also accept new writes, which takes four times as
/// long.
const LIFE_STRIDE: u64 = 3;
/// The same for unoptimised builds.
const LIFE_STRIDE_DEBUG: u64 = 8;

fn machine(script: &Script, seed: u64) -> SimMachine {
    SimMachine::new(
        script.tuning.clone(),
        script.durability,
        mix_seeds(seed, seed_from_name(script.name)),
    )
}

/// Runs a script without faults and records its moments.
fn record(
    script: &Script,
    seed: u64,
    recorder: CrashPointRecorder,
) -> Result<CrashPointRecorder, String> {
    SimSession::new(machine(script, seed), Some(recorder.clone())).run(script)?;
    Ok(recorder)
}

fn name(script: &Script, seed: u64, step: Option<u64>, crash: Option<Crash>) -> CaseId {
    let crash = crash.map(|crash| crash.to_string());
    CaseId { seed, workload: script.name.to_owned(), step, crash }
}

/// Returns the moments of a script that this run checks.
fn moments(campaign: &Campaign, script: &Script, seed: u64) -> Vec<CrashPoint> {
    let mut moments = Vec::new();
    campaign.run_case(&name(script, seed, None, None), || {
        let recorder =
            campaign.step.map_or_else(CrashPointRecorder::new, CrashPointRecorder::keeping_only);
        moments = record(script, seed, recorder)?.into_crash_points();
        Ok(0)
    });
    moments
}

/// Returns the crashes for one moment, or the one that the environment selects.
fn crashes(campaign: &Campaign, seed: u64, moment: u64, count: u64) -> Vec<Crash> {
    match &campaign.crash {
        Some(crash) => vec![crash.parse().expect("BLOCKDB_CRASH")],
        None => Crash::plan(seed, moment, count).collect(),
    }
}

fn judge(
    machine: &SimMachine,
    history: &AckHistory,
    crash: Crash,
    disk: &blockdb::internals::disk::simulated::SimDisk,
) -> Result<u64, String> {
    let machine = machine.with_disk(crash.image_of(disk), crash.seed).with_own_clock(crash.seed);
    let stride = if blockdb_tests::is_debug_build() { LIFE_STRIDE_DEBUG } else { LIFE_STRIDE };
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
    Campaign::begin("crash", test, 26_000).in_debug_build(500).run_rounds(|campaign, seed| {
        let scripts = campaign.select_scripts(workloads::all(seed));
        let per_script = campaign.cases / scripts.len().max(1) as u64;
        for script in &scripts {
            let moments = moments(campaign, script, seed);
            let each = (per_script / moments.len().max(1) as u64).clamp(1, CRASHES_PER_MOMENT);
            // The stride is odd, because the eight kinds of crashes alternate from moment to moment.
            let stride = ((moments.len() as u64 / per_script.max(1)).max(1) - 1) | 1;
            let skipped = seed % stride;
            let chosen: Vec<&CrashPoint> =
                moments.iter().skip(skipped as usize).step_by(stride as usize).collect();
            let machine = machine(script, seed);
            campaign.for_each_parallel(&chosen, |moment| {
                for crash in crashes(campaign, seed, moment.number, each) {
                    let name = name(script, seed, Some(moment.number), Some(crash));
                    campaign.run_case(&name, || {
                        judge(&machine, &moment.history, crash, &moment.disk)
                            .map_err(|what| format!("{} at {moment}, {crash}: {what}", script.name))
                    });
                }
            });
        }
    });
}

/// Recovers from `crash`, and crashes at every step of that recovery. Occasionally also crashes at every step of the
/// second recovery.
fn crash_in_recovery(
    machine: &SimMachine,
    history: &AckHistory,
    crash: Crash,
    moment: &CrashPoint,
    depth: u32,
) -> Result<u64, String> {
    let machine =
        machine.with_disk(crash.image_of(&moment.disk), crash.seed).with_own_clock(crash.seed);
    let machine = machine.with_master_keys(history);
    let recorder = CrashPointRecorder::new();
    recorder.publish(history);
    recorder.watch(&machine.disk);
    let db = machine.open().map_err(|error| format!("the first recovery: {error}"))?;
    if crash.seed.is_multiple_of(4) {
        db.settle().map_err(|error| format!("settling after the first recovery: {error}"))?;
        db.close().map_err(|error| format!("closing after the first recovery: {error}"))?;
    }
    recorder.capture(&machine.disk, None);
    machine.disk.set_observer(None);
    drop(db);
    let mut count = 1;
    let stride = if blockdb_tests::is_debug_build() { RECOVERY_STRIDE } else { 1 };
    let skipped = crash.seed as usize % stride;
    for again in recorder.into_crash_points().into_iter().skip(skipped).step_by(stride) {
        for crash in Crash::plan(crash.seed, again.number, 1) {
            let place = |what: String| format!("second crash at {again}, {crash}: {what}");
            count += judge(&machine, history, crash, &again.disk).map_err(place)?;
            if depth > 0 && crash.seed.is_multiple_of(199) {
                count += crash_in_recovery(&machine, history, crash, &again, depth - 1).map_err(
                    |what| format!("{what}\n  after a second crash at {again}, {crash}"),
                )?;
            }
        }
    }
    Ok(count)
}

#[test]
fn a_second_crash_during_recovery_loses_nothing_either() {
    let test = "a_second_crash_during_recovery_loses_nothing_either";
    Campaign::begin("crash", test, 216).run_rounds(|campaign, seed| {
        let scripts = campaign.select_scripts(workloads::all(seed));
        let per_script = campaign.cases.div_ceil(scripts.len().max(1) as u64);
        for script in &scripts {
            let moments = moments(campaign, script, seed);
            let mut dice = SeededRng::new(mix_seeds(seed, seed_from_name(script.name)));
            let chosen: Vec<&CrashPoint> = match campaign.step {
                Some(_) => moments.iter().collect(),
                None => (0..per_script)
                    .filter_map(|_| moments.get(dice.below(moments.len() as u64) as usize))
                    .collect(),
            };
            let machine = machine(script, seed);
            campaign.for_each_parallel(&chosen, |moment| {
                for crash in crashes(campaign, seed, moment.number, 1) {
                    let name = name(script, seed, Some(moment.number), Some(crash));
                    campaign.run_case(&name, || {
                        crash_in_recovery(&machine, &moment.history, crash, moment, 1)
                            .map_err(|what| format!("{} at {moment}, {crash}: {what}", script.name))
                    });
                }
            });
        }
    });
}

/// Runs `act` for the operations that `wanted` selects, in every script. The campaign determines the total number.
fn at_operations(
    campaign: &Campaign,
    seed: u64,
    (reads, wanted): (bool, impl Fn(DiskOpKind) -> bool),
    act: impl Fn(&Script, u64, (u64, DiskOpKind)) -> Result<u64, String> + Sync,
) {
    // Only durability `sync` determines which writes must exist after a disk failure.
    let sync = |script: &Script| script.durability == blockdb::Durability::Sync;
    let scripts: Vec<Script> =
        campaign.select_scripts(workloads::all(seed)).into_iter().filter(sync).collect();
    let per_script = campaign.cases.div_ceil(scripts.len().max(1) as u64);
    for script in &scripts {
        let mut operations = Vec::new();
        campaign.run_case(&name(script, seed, None, None), || {
            let seed = mix_seeds(seed, seed_from_name(script.name));
            operations = faults::operations(script, seed, reads)?;
            Ok(0)
        });
        let numbered = (0..).zip(operations);
        let all: Vec<(u64, DiskOpKind)> = numbered.filter(|(_, kind)| wanted(*kind)).collect();
        let stride = (all.len() as u64).div_ceil(per_script).max(1);
        let chosen: Vec<(u64, DiskOpKind)> = match campaign.step {
            Some(step) => all.into_iter().filter(|(at, _)| *at == step).collect(),
            None => {
                all.into_iter().skip((seed % stride) as usize).step_by(stride as usize).collect()
            }
        };
        campaign.for_each_parallel(&chosen, |(at, kind)| {
            campaign.run_case(&name(script, seed, Some(*at), None), || {
                act(script, mix_seeds(seed, seed_from_name(script.name)), (*at, *kind))
                    .map_err(|what| format!("{}, operation {at} ({kind:?}): {what}", script.name))
            });
        });
    }
}

/// Returns true if the operation changes nothing.
fn is_read(kind: DiskOpKind) -> bool {
    matches!(kind, DiskOpKind::Open | DiskOpKind::Read | DiskOpKind::List)
}

/// Runs `script` once with each fault that is possible at operation `at`. Unoptimised builds try every second fault.
fn fail(
    script: &Script,
    seed: u64,
    (at, kind): (u64, DiskOpKind),
    reads: bool,
) -> Result<u64, String> {
    let stride = if blockdb_tests::is_debug_build() { 2 } else { 1 };
    let skipped = mix_seeds(seed, at) as usize % stride;
    let mut count = 0;
    for fault in faults::faults_for(kind).into_iter().skip(skipped).step_by(stride) {
        count += faults::run(script, seed, (at, fault), reads, 1)
            .map_err(|what| format!("{fault:?}: {what}"))?;
    }
    Ok(count)
}

#[test]
fn an_error_of_any_change_loses_nothing() {
    let test = "an_error_of_any_change_loses_nothing";
    Campaign::begin("crash", test, 4_000).in_debug_build(100).run_rounds(|campaign, seed| {
        at_operations(campaign, seed, (false, |_| true), |script, seed, operation| {
            fail(script, seed, operation, false)
        });
    });
}

#[test]
fn an_error_of_any_read_is_reported_and_loses_nothing() {
    let test = "an_error_of_any_read_is_reported_and_loses_nothing";
    Campaign::begin("crash", test, 2_000).run_rounds(|campaign, seed| {
        at_operations(campaign, seed, (true, is_read), |script, seed, operation| {
            fail(script, seed, operation, true)
        });
    });
}

#[test]
fn a_restart_after_a_failed_sync_does_not_trust_the_page_cache() {
    let test = "a_restart_after_a_failed_sync_does_not_trust_the_page_cache";
    Campaign::begin("crash", test, 1_000).run_rounds(|campaign, seed| {
        let syncs = (false, |kind| kind == DiskOpKind::SyncData);
        at_operations(campaign, seed, syncs, |script, seed, (at, _)| {
            faults::restart_after_failed_sync(script, seed, at, 3)
        });
    });
}

#[test]
fn damage_in_the_log_is_reported_and_never_cut_off() {
    let test = "damage_in_the_log_is_reported_and_never_cut_off";
    Campaign::begin("crash", test, 4_000).run_rounds(|campaign, seed| {
        let scripts = campaign.select_scripts(workloads::all(seed));
        let per_script = campaign.cases / scripts.len().max(1) as u64;
        for script in scripts.iter().filter(|s| s.durability == blockdb::Durability::Sync) {
            let moments = moments(campaign, script, seed);
            let quiet: Vec<&CrashPoint> =
                moments.iter().filter(|moment| moment.history.in_doubt.is_empty()).collect();
            let mut dice = SeededRng::new(mix_seeds(seed, seed_from_name(script.name)));
            let chosen: Vec<(&CrashPoint, u64)> = (0..per_script)
                .filter_map(|_| {
                    let moment = quiet.get(dice.below(quiet.len() as u64) as usize)?;
                    Some((*moment, dice.next_u64()))
                })
                .collect();
            let machine = machine(script, seed);
            campaign.for_each_parallel(&chosen, |(moment, chance)| {
                campaign.run_case(&name(script, seed, Some(moment.number), None), || {
                    log_corruption::flip_in_log(&machine, moment, *chance)
                        .map_err(|what| format!("{} at {moment}: {what}", script.name))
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
        let after = machine.with_disk(machine.disk.crash_image(CrashMode::M3, seed), seed);
        let db = after.open_read_only().expect("opens");
        let report = db.verify(&Default::default(), &|_, _| {}).expect("verify runs");
        assert!(report.is_clean(), "seed {seed}: {:?}", report.faults);
    }
}
