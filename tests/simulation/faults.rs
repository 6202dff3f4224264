//! I/O errors instead of crashes. One operation fails once or permanently, the disk is full, or a sync fails and the
//! next sync falsely succeeds. A call may then fail with a suitable code. Reads continue to work, no acknowledged write
//! is lost, and a failed write exists afterwards only where the history allows it.

use std::io::ErrorKind;

use blockdb::Code;
use blockdb::internals::disk::simulated::{DiskFault, DiskOpKind};
use blockdb::internals::host::simulated::SeededRng;

use super::crash_images::Crash;
use super::oracle::{self, OracleDepth};
use super::script::{Script, ScriptStep};
use super::session::{SimSession, StepOutcome};
use super::{SimMachine, mix_seeds};

/// Number of steps run after the first failure, to check its consequences.
const FAILED_STEPS_MAX: usize = 4;

/// Returns the faults to try for an operation. `SyncErrorThenClean` is not tried for folders, because file systems that
/// lose a change of a folder stop completely.
pub fn faults_for(op: DiskOpKind) -> Vec<DiskFault> {
    let mut kinds = vec![DiskFault::Once(ErrorKind::Other), DiskFault::Permanent(ErrorKind::Other)];
    match op {
        DiskOpKind::Write => kinds.extend([DiskFault::ShortWrite, DiskFault::NoSpace]),
        DiskOpKind::Create | DiskOpKind::CreateDir | DiskOpKind::SetLen => {
            kinds.push(DiskFault::NoSpace)
        }
        DiskOpKind::SyncData => kinds.push(DiskFault::SyncErrorThenClean),
        _ => {}
    }
    kinds
}

/// Returns the operations that a script performs without faults. With `reads_fail`, opening, reading and listing files also
/// count as operations.
pub fn operations(script: &Script, seed: u64, reads_fail: bool) -> Result<Vec<DiskOpKind>, String> {
    let mut session = new_session(script, seed);
    session.reads_fail = reads_fail;
    session.machine.disk.record_trace(true);
    session.run(script)?;
    let trace = session.machine.disk.trace();
    let mut kinds = vec![DiskOpKind::Unlink; session.machine.disk.ops() as usize];
    for op in trace {
        if let Some(kind) = kinds.get_mut(op.index as usize) {
            *kind = op.kind;
        }
    }
    Ok(kinds)
}

fn new_session(script: &Script, seed: u64) -> SimSession {
    let machine = SimMachine::new(script.tuning.clone(), script.durability, seed);
    let mut session = SimSession::new(machine, None);
    session.keep_disk = true;
    session
}

/// Runs `script` with `fault` at operation `op_index`, and then checks `images` crashes of the resulting disk. `reads_fail` has
/// the same meaning as in [`operations`].
pub fn run(
    script: &Script,
    seed: u64,
    (op_index, fault): (u64, DiskFault),
    reads_fail: bool,
    images: u64,
) -> Result<u64, String> {
    let mut session = new_session(script, seed);
    session.reads_fail = reads_fail;
    session.machine.disk.fail_at(op_index, fault);
    let failed_steps = run_steps(&mut session, script, fault)?;
    // Reads must work even if writes fail.
    session.machine.disk.count_reads(false);
    session
        .check_reads()
        .map_err(|failure| format!("reading after {failed_steps} failed calls: {failure}"))?;
    let (machine, history) = session.abandon();
    for crash in Crash::plan(mix_seeds(seed, op_index), op_index, images) {
        let machine =
            machine.with_disk(crash.image_of(&machine.disk), crash.seed).with_own_clock(crash.seed);
        let depth = if crash.seed.is_multiple_of(4) {
            OracleDepth::ContinuedUse
        } else {
            OracleDepth::Recovery
        };
        oracle::check_recovery(&machine, &history, depth)
            .map_err(|failure| format!("after {crash}: {failure}"))?;
    }
    Ok(images)
}

fn run_steps(session: &mut SimSession, script: &Script, fault: DiskFault) -> Result<usize, String> {
    let mut failed_steps = 0;
    let mut space_is_back = false;
    match session.open() {
        StepOutcome::Done => {}
        StepOutcome::CannotOpen(error) if fault == DiskFault::NoSpace => {
            check_code(&error)?;
            session.machine.disk.clear_faults();
            space_is_back = true;
            if let StepOutcome::CannotOpen(error) = session.open() {
                return Err(format!("with space again, it does not open: {error}"));
            }
        }
        StepOutcome::CannotOpen(error) | StepOutcome::Failed(error) => {
            check_code(&error)?;
            return Ok(1);
        }
    }
    for (index, step) in script.steps.iter().enumerate() {
        let add_context = |failure: String| format!("{failure}\n  in step {index}: {step:.200?}");
        match session.perform(step).map_err(add_context)? {
            StepOutcome::Done => {}
            StepOutcome::Failed(error) | StepOutcome::CannotOpen(error) if space_is_back => {
                return Err(add_context(format!(
                    "with space again, writing does not resume: {error}"
                )));
            }
            StepOutcome::Failed(error) => {
                check_code(&error).map_err(add_context)?;
                failed_steps += 1;
                if failed_steps >= FAILED_STEPS_MAX {
                    match fault {
                        DiskFault::NoSpace => {
                            session.machine.disk.clear_faults();
                            space_is_back = true;
                        }
                        _ => break,
                    }
                }
            }
            StepOutcome::CannotOpen(error) => {
                check_code(&error).map_err(add_context)?;
                failed_steps += 1;
                if fault != DiskFault::NoSpace {
                    break;
                }
                session.machine.disk.clear_faults();
                space_is_back = true;
                if let StepOutcome::CannotOpen(error) = session.open() {
                    return Err(add_context(format!(
                        "with space again, it does not open: {error}"
                    )));
                }
                session.check_all()?;
            }
        }
    }
    Ok(failed_steps)
}

/// A failing disk must be reported as a storage failure, not as damage or as an internal error. Only a folder of optional
/// files counts as damaged then, so that writes continue.
fn check_code(error: &blockdb::Error) -> Result<(), String> {
    let is_optional = |path: &std::path::Path| path.ends_with("maps") || path.ends_with("columns");
    match error.code() {
        Code::StorageFailed | Code::StorageFull => Ok(()),
        Code::Corrupt if error.place().is_some_and(|(path, _)| is_optional(path)) => Ok(()),
        _ => Err(format!("the disk failed and the code is not storage_failed: {error}")),
    }
}

/// Runs `script` with a failing sync at operation `op_index`. The process then restarts on the same machine, whose page cache
/// still shows data that never reached the disk. The script continues, and finally the power fails.
pub fn restart_after_failed_sync(
    script: &Script,
    seed: u64,
    op_index: u64,
    images: u64,
) -> Result<u64, String> {
    let mut session = new_session(script, seed);
    session.machine.disk.fail_at(op_index, DiskFault::SyncErrorThenClean);
    if let StepOutcome::CannotOpen(error) = session.open() {
        return Err(format!("a second try to open fails: {error}"));
    }
    let mut steps_left = usize::MAX;
    let mut rng = SeededRng::new(mix_seeds(seed, op_index));
    for (index, step) in script.steps.iter().enumerate() {
        let add_context = |failure: String| format!("{failure}\n  in step {index}: {step:.200?}");
        match session.perform(step).map_err(add_context)? {
            StepOutcome::Done => {}
            StepOutcome::CannotOpen(error) => {
                return Err(add_context(format!("it does not open again: {error}")));
            }
            StepOutcome::Failed(_) => {
                if let StepOutcome::CannotOpen(error) =
                    session.perform(&ScriptStep::Reopen).map_err(add_context)?
                {
                    return Err(add_context(format!("it does not open again: {error}")));
                }
                steps_left = rng.below(6) as usize + 1;
            }
        }
        steps_left -= 1;
        if steps_left == 0 {
            break;
        }
    }
    let (machine, history) = session.abandon();
    for crash in Crash::plan(mix_seeds(seed, op_index), op_index, images) {
        let machine =
            machine.with_disk(crash.image_of(&machine.disk), crash.seed).with_own_clock(crash.seed);
        oracle::check_recovery(&machine, &history, OracleDepth::Recovery)
            .map_err(|failure| format!("after {crash}: {failure}"))?;
    }
    Ok(images)
}
