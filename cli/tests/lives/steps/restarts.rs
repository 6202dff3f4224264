//! Steps of a life (one simulated history of a database): processes that end, databases that stay closed,
//! and readers next to the writer.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use blockdb::internals::disk::simulated::{CrashMode, SimDisk};

use super::Step;
use super::records::RETENTION_AND_IDLE_PERIODS_DAYS;
use crate::check_result::{CheckResult, ensure};
use crate::checks;
use crate::deployments::{Bucket, DB_FOLDER, Deployment, StopMode};
use crate::life::LifeSimulation;
use crate::model::DAY_US;

pub const STEPS: &[Step] = &[
    Step::new("restart", 5, restart),
    Step::new("sign, and kill the process", 2, kill_after_signing)
        .possible_if(LifeSimulation::has_collection),
    Step::new("the database is closed for days", 1, stay_closed_for_days).not_in_cluster(),
    Step::new("open read-only", 2, open_read_only).not_in_cluster(),
];

/// An interrupted operation is killed at one of this many first changes of the disk.
const DISK_OPS_BEFORE_KILL_MAX: u64 = 40;

fn restart(life: &mut LifeSimulation) -> CheckResult {
    let machine_index = life.rng.next_below(life.running_db.machines().len() as u64) as usize;
    let power_loss =
        StopMode::PowerLoss(life.pick_random(&CrashMode::WITH_RELIABLE_SYNC), life.rng.next_u64());
    let stop_mode = life.pick_random(&[StopMode::Close, StopMode::Kill, power_loss]);
    if matches!(stop_mode, StopMode::Close) && life.deployment != Deployment::Cluster {
        life.model.expect_removal_from_files();
    }
    life.restart(machine_index, stop_mode, |_| Ok(()))
}

/// The files with the newest signatures are then ahead of the restart point.
fn kill_after_signing(life: &mut LifeSimulation) -> CheckResult {
    let name = life.pick_collection();
    life.db().collection(&name).checkpoint()?;
    life.restart(life.running_db.leader_index(), StopMode::Kill, |_| Ok(()))
}

fn stay_closed_for_days(life: &mut LifeSimulation) -> CheckResult {
    life.correct_clocks()?;
    let days = life.pick_random(&RETENTION_AND_IDLE_PERIODS_DAYS) + 1;
    life.log_detail(format!("{days} days"));
    life.model.expect_removal_from_files();
    life.true_time_us += days * DAY_US;
    life.restart(0, StopMode::Close, |machine| {
        machine.clock.advance_wall_us(days * DAY_US);
        Ok(())
    })
}

/// Another process reads the folder while the writer runs, or after it was killed. It changes no file.
fn open_read_only(life: &mut LifeSimulation) -> CheckResult {
    let mut machine = life.leader_machine();
    if life.rng.chance(1, 2) {
        life.log_detail("while the writer runs");
        let db = machine.options().read_only(true).open(DB_FOLDER)?;
        return checks::check_verify_clean(&db);
    }
    machine.disk = machine.disk.process_crash_image();
    let op_count_before = machine.disk.op_count();
    let db = machine.options().read_only(true).open(DB_FOLDER)?;
    checks::check_verify_clean(&db)?;
    let missing = checks::compare_with_life_model(life, &db)?;
    ensure!(missing.is_empty(), "a reader does not see the records {missing:?}");
    db.close()?;
    ensure!(machine.disk.op_count() == op_count_before, "a reader has changed the disk");
    Ok(())
}

/// Runs `operation`. Returns its result, and the stop mode of a process that was killed at a random moment of it.
pub fn kill_during<T>(
    life: &mut LifeSimulation,
    operation: impl FnOnce(&mut LifeSimulation) -> T,
) -> (T, StopMode) {
    let disk = life.leader_machine().disk;
    let captured_stop_mode = Arc::new(OnceLock::new());
    let observer_stop_mode = captured_stop_mode.clone();
    let remaining_ops = AtomicU64::new(life.rng.next_below(DISK_OPS_BEFORE_KILL_MAX));
    let bucket = life.leader_machine().bucket;
    disk.set_observer(Some(Arc::new(move |disk: &SimDisk, _: &_| {
        if remaining_ops.fetch_sub(1, Ordering::Relaxed) == 0 {
            observer_stop_mode.get_or_init(|| {
                StopMode::KilledAt(disk.process_crash_image(), bucket.as_ref().map(Bucket::content))
            });
        }
    })));
    let result = operation(life);
    disk.set_observer(None);
    (result, captured_stop_mode.get().cloned().unwrap_or(StopMode::Kill))
}
