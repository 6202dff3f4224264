//! I/O errors instead of crashes. One operation fails once or permanently, the disk is full, or a sync fails and the
//! next sync falsely succeeds. A call may then fail with a suitable code. Reads continue to work, no acknowledged write
//! is lost, and a failed write exists afterwards only where the history allows it.

use std::io::ErrorKind;

use blockdb::Code;
use blockdb::internals::disk::simulated::{DiskFault, DiskOpKind};
use blockdb::internals::host::simulated::SeededRng;

use super::crash_images::SimCrash;
use super::oracle::{self, OracleDepth};
use super::script::{ScriptStep, WorkloadScript};
use super::session::{SimSession, StepOutcome};
use super::{SimMachine, mix_seeds};

/// Number of steps run after the first failure, to check its consequences.
const FAILED_STEPS_MAX: usize = 4;

/// Returns the faults to try for an operation. `SyncErrorThenDataLoss` is not tried for folders, because file systems that
/// lose a change of a folder stop completely.
pub fn faults_for(op: DiskOpKind) -> Vec<DiskFault> {
    let mut faults =
        vec![DiskFault::Once(ErrorKind::Other), DiskFault::Permanent(ErrorKind::Other)];
    match op {
        DiskOpKind::Write => faults.extend([DiskFault::ShortWrite, DiskFault::NoSpace]),
        DiskOpKind::Create | DiskOpKind::CreateDir | DiskOpKind::SetLen => {
            faults.push(DiskFault::NoSpace)
        }
        DiskOpKind::SyncData => faults.push(DiskFault::SyncErrorThenDataLoss),
        _ => {}
    }
    faults
}

/// Returns the operations that a script performs without faults. With `can_reads_fail`, opening, reading and listing files also
/// count as operations.
pub fn disk_operations(
    script: &WorkloadScript,
    seed: u64,
    can_reads_fail: bool,
) -> Result<Vec<DiskOpKind>, String> {
    let mut session = new_session(script, seed);
    session.can_reads_fail = can_reads_fail;
    session.machine.disk.record_trace(true);
    session.run(script)?;
    let trace = session.machine.disk.trace();
    let mut kinds = vec![DiskOpKind::Unlink; session.machine.disk.op_count() as usize];
    for op in trace {
        if let Some(kind) = kinds.get_mut(op.index as usize) {
            *kind = op.kind;
        }
    }
    Ok(kinds)
}

fn new_session(script: &WorkloadScript, seed: u64) -> SimSession {
    let machine = SimMachine::new(script.tuning.clone(), script.durability, seed);
    let mut session = SimSession::new(machine, None);
    session.should_reopen_instead_of_kill = true;
    session
}

/// Runs `script` with `fault` at operation `op_index`, and then checks `image_count` crashes of the resulting disk. `can_reads_fail` has
/// the same meaning as in [`disk_operations`].
pub fn run_with_fault(
    script: &WorkloadScript,
    seed: u64,
    op_index: u64,
    fault: DiskFault,
    can_reads_fail: bool,
    image_count: u64,
) -> Result<u64, String> {
    let mut session = new_session(script, seed);
    session.can_reads_fail = can_reads_fail;
    session.machine.disk.fail_at_op(op_index, fault);
    let failed_steps = run_steps(&mut session, script, fault)?;
    // Reads must work even if writes fail.
    session.machine.disk.set_reads_can_fail(false);
    session
        .check_reads()
        .map_err(|failure| format!("reading after {failed_steps} failed calls: {failure}"))?;
    let (machine, history) = session.end_without_close();
    for crash in SimCrash::variants_at_crash_point(mix_seeds(seed, op_index), op_index, image_count)
    {
        let machine = machine
            .with_disk(crash.image_of(&machine.disk), crash.seed)
            .with_own_jumping_clock(crash.seed);
        let depth = if crash.seed.is_multiple_of(4) {
            OracleDepth::ContinuedUse
        } else {
            OracleDepth::Recovery
        };
        oracle::check_recovery(&machine, &history, depth)
            .map_err(|failure| format!("after {crash}: {failure}"))?;
    }
    Ok(image_count)
}

fn run_steps(
    session: &mut SimSession,
    script: &WorkloadScript,
    fault: DiskFault,
) -> Result<usize, String> {
    let mut failed_steps = 0;
    let mut is_space_restored = false;
    match session.open() {
        StepOutcome::Done => {}
        StepOutcome::CannotOpen(error) if fault == DiskFault::NoSpace => {
            check_error_code(&error)?;
            session.machine.disk.clear_faults();
            is_space_restored = true;
            if let StepOutcome::CannotOpen(error) = session.open() {
                return Err(format!("with space again, it does not open: {error}"));
            }
        }
        StepOutcome::CannotOpen(error) | StepOutcome::Failed(error) => {
            check_error_code(&error)?;
            return Ok(1);
        }
    }
    for (index, step) in script.steps.iter().enumerate() {
        let add_context = |failure: String| format!("{failure}\n  in step {index}: {step:.200?}");
        match session.run_step(step).map_err(add_context)? {
            StepOutcome::Done => {}
            StepOutcome::Failed(error) | StepOutcome::CannotOpen(error) if is_space_restored => {
                return Err(add_context(format!(
                    "with space again, writing does not resume: {error}"
                )));
            }
            StepOutcome::Failed(error) => {
                check_error_code(&error).map_err(add_context)?;
                failed_steps += 1;
                if failed_steps >= FAILED_STEPS_MAX {
                    match fault {
                        DiskFault::NoSpace => {
                            session.machine.disk.clear_faults();
                            is_space_restored = true;
                        }
                        _ => break,
                    }
                }
            }
            StepOutcome::CannotOpen(error) => {
                check_error_code(&error).map_err(add_context)?;
                failed_steps += 1;
                if fault != DiskFault::NoSpace {
                    break;
                }
                session.machine.disk.clear_faults();
                is_space_restored = true;
                if let StepOutcome::CannotOpen(error) = session.open() {
                    return Err(add_context(format!(
                        "with space again, it does not open: {error}"
                    )));
                }
                session.check_and_resolve_in_doubt_writes()?;
            }
        }
    }
    Ok(failed_steps)
}

/// A failing disk must be reported as a storage failure, not as damage or as an internal error. Only a folder of optional
/// files counts as damaged then, so that writes continue.
fn check_error_code(error: &blockdb::Error) -> Result<(), String> {
    let is_optional = |path: &std::path::Path| path.ends_with("maps") || path.ends_with("columns");
    match error.code() {
        Code::StorageFailed | Code::StorageFull => Ok(()),
        Code::Corrupt if error.file_and_offset().is_some_and(|(path, _)| is_optional(path)) => {
            Ok(())
        }
        _ => Err(format!("the disk failed and the code is not storage_failed: {error}")),
    }
}

/// Runs `script` with a failing sync at operation `op_index`. The process then restarts on the same machine, whose page cache
/// still shows data that never reached the disk. The script continues, and finally the power fails.
pub fn restart_after_failed_sync(
    script: &WorkloadScript,
    seed: u64,
    op_index: u64,
    image_count: u64,
) -> Result<u64, String> {
    let mut session = new_session(script, seed);
    session.machine.disk.fail_at_op(op_index, DiskFault::SyncErrorThenDataLoss);
    if let StepOutcome::CannotOpen(error) = session.open() {
        return Err(format!("a second try to open fails: {error}"));
    }
    let mut steps_left = usize::MAX;
    let mut rng = SeededRng::new(mix_seeds(seed, op_index));
    for (index, step) in script.steps.iter().enumerate() {
        let add_context = |failure: String| format!("{failure}\n  in step {index}: {step:.200?}");
        match session.run_step(step).map_err(add_context)? {
            StepOutcome::Done => {}
            StepOutcome::CannotOpen(error) => {
                return Err(add_context(format!("it does not open again: {error}")));
            }
            StepOutcome::Failed(_) => {
                if let StepOutcome::CannotOpen(error) =
                    session.run_step(&ScriptStep::Reopen).map_err(add_context)?
                {
                    return Err(add_context(format!("it does not open again: {error}")));
                }
                steps_left = rng.next_below(6) as usize + 1;
            }
        }
        steps_left -= 1;
        if steps_left == 0 {
            break;
        }
    }
    let (machine, history) = session.end_without_close();
    for crash in SimCrash::variants_at_crash_point(mix_seeds(seed, op_index), op_index, image_count)
    {
        let machine = machine
            .with_disk(crash.image_of(&machine.disk), crash.seed)
            .with_own_jumping_clock(crash.seed);
        oracle::check_recovery(&machine, &history, OracleDepth::Recovery)
            .map_err(|failure| format!("after {crash}: {failure}"))?;
    }
    Ok(image_count)
}
