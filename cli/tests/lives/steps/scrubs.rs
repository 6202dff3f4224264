//! Steps of a life (one simulated history of a database): files of a backup get damaged. A scrub finds this,
//! and the next backup repairs it. The `states` of a backup are the moments to which it can be restored.

use std::path::{Path, PathBuf};

use blockdb::VerifiedBackup;
use blockdb::internals::disk::Vfs;
use blockdb::unstable::backups::{ScrubSlice, Scrubber};

use super::backups::{BACKUP_FOLDER, back_up, check_standalone_restore, copy_backup, new_machine};
use super::{Step, restarts};
use crate::check_result::{CheckResult, ensure};
use crate::checks;
use crate::deployments::{Bucket, Deployment};
use crate::life::LifeSimulation;

pub const STEPS: &[Step] = &[
    Step::new("a backup is damaged and repaired", 2, damage_and_repair)
        .possible_if(LifeSimulation::has_collection),
    Step::new("a backup is verified", 1, verify_earlier_backup)
        .possible_if(|life| !life.backups.is_empty()),
];

/// Reads the backup in another process: at once, or in slices of one block.
fn scrub(life: &mut LifeSimulation) -> CheckResult<VerifiedBackup> {
    let options = life.leader_machine().options();
    if life.rng.chance(1, 2) {
        return Ok(options.verify_backup(BACKUP_FOLDER)?);
    }
    let scrubber = Scrubber::new(&options, Path::new(BACKUP_FOLDER))?;
    // A slice has about `bytes_min` bytes, so here it ends after one block.
    let mut slice = ScrubSlice { bytes_min: 1, slices_max: u64::MAX, ..ScrubSlice::full_pass() };
    let mut faults = Vec::new();
    loop {
        let mut slice_result = scrubber.scrub_folder(Path::new(BACKUP_FOLDER), &slice)?;
        faults.append(&mut slice_result.report.faults);
        let Some(next) = slice_result.next_cursor else {
            slice_result.report.faults = faults;
            return Ok(slice_result.report);
        };
        ensure!(next != slice.start_cursor, "a pass does not advance at {next:?}");
        slice.start_cursor = next;
    }
}

/// A backup that was taken away earlier is intact.
fn verify_earlier_backup(life: &mut LifeSimulation) -> CheckResult {
    let backup = life.pick_random(&life.backups.clone());
    let mut machine = new_machine(life, &backup);
    machine.bucket = backup.referenced_objects.map(Bucket::with_content_for_restore);
    let report = machine.options().verify_backup(BACKUP_FOLDER)?;
    ensure!(report.faults.is_empty() && !report.states.is_empty(), "a false report: {report:?}");
    Ok(())
}

/// Damages one file of which the database or the backup has a copy. Returns whether a scrub must notice this.
fn damage_random_file(life: &mut LifeSimulation) -> CheckResult<bool> {
    let machine = life.leader_machine();
    let has_copy = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        path.starts_with(BACKUP_FOLDER)
            && (name.ends_with(".dat") || ["restart", "checkpoint", "encryption"].contains(&&*name))
    };
    let files: Vec<PathBuf> = machine.disk.files().into_iter().filter(has_copy).collect();
    let path = life.pick_random(&files);
    let bytes = machine.disk.read_file(&path);
    let offset = life.rng.next_below(bytes.len().max(1) as u64);
    let damage_kind = life.pick_random(&["deleted", "cut", "changed", "changed"]);
    life.log_detail(format!("{} is {damage_kind} at byte {offset}", path.display()));
    match damage_kind {
        "cut" => machine.disk.write_file(&path, &bytes[..offset as usize]),
        "changed" if !bytes.is_empty() => machine.disk.flip_bits(&path, offset, 0x55),
        _ => machine.disk.unlink(&path)?,
    }
    // An encrypted file has unused bytes, and a checkpoint is optional.
    let is_needed =
        machine.master_key_numbers.is_empty() && !is_in_footer_of_purge(&bytes, offset);
    Ok((damage_kind == "deleted" || is_needed) && !path.ends_with("checkpoint"))
}

/// Whether `offset` is in the footer that a purge has added to a segment. If the collection had no documents, its blocks end
/// where they did before. A damaged footer then counts as bytes after the end, which no restore reads.
fn is_in_footer_of_purge(segment: &[u8], offset: u64) -> bool {
    const TRAILER_BYTES: usize = 96;
    // The flag of a purge, and the magic number. The checksum follows.
    const PURGED_MARK: &[u8] = b"\x01\0\0\0BDBLKIDX";
    segment.last_chunk::<TRAILER_BYTES>().is_some_and(|trailer| {
        let footer_offset = trailer.first_chunk().map(|bytes| u64::from_le_bytes(*bytes));
        trailer[..TRAILER_BYTES - 4].ends_with(PURGED_MARK) && footer_offset <= Some(offset)
    })
}

fn damage_and_repair(life: &mut LifeSimulation) -> CheckResult {
    let has_references = back_up(life)?.referenced_objects.is_some();
    let before = scrub(life)?;
    ensure!(before.faults.is_empty(), "a false report: {before:?}");
    let mut is_noticeable = false;
    for _ in 0..=life.rng.next_below(3) {
        is_noticeable |= damage_random_file(life)?;
    }
    if scrub(life)?.faults.is_empty() {
        ensure!(!is_noticeable, "the damage is not found");
        let intact_backup = copy_backup(life, has_references)?;
        return check_standalone_restore(life, &intact_backup);
    }

    if life.deployment != Deployment::Cluster && life.rng.chance(1, 3) {
        let (backup_result, stop_mode) = restarts::kill_during(life, back_up);
        backup_result?;
        life.restart(0, stop_mode, |_| Ok(()))?;
        checks::check_records(life)?;
    }
    back_up(life)?;
    let after = scrub(life)?;
    ensure!(after.faults.is_empty(), "the repair has left {:?}", after.faults);
    // New states can displace the oldest ones.
    let has_kept_states =
        before.states.iter().rev().take(20).all(|state| after.states.contains(state));
    ensure!(has_kept_states, "the repair has lost states: {before:?}, and then {after:?}");
    life.count_event("a backup is repaired");
    Ok(())
}
