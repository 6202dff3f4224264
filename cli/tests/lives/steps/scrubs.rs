//! Files of a backup get damaged. A scrub finds this, and the next backup repairs it.

use std::path::{Path, PathBuf};

use blockdb::hosting::backups::{ScrubSlice, Scrubber};
use blockdb::internals::disk::Vfs;
use blockdb::VerifiedBackup;

use super::backups::{BACKUP, back_up, new_machine, restore_alone, take_away};
use super::{Step, restarts};
use crate::checks;
use crate::life::Life;
use crate::outcome::{Outcome, require};
use crate::sites::{Bucket, Way};

pub const STEPS: &[Step] = &[
    Step::new("a backup is damaged and repaired", 2, damage_and_repair).when(Life::has_collection),
    Step::new("a backup is verified", 1, verify_earlier).when(|life| !life.backups.is_empty()),
];

/// Reads the backup in another process: at once, or in slices of one block.
fn scrub(life: &mut Life) -> Outcome<VerifiedBackup> {
    let options = life.machine().options();
    if life.dice.chance(1, 2) {
        return Ok(options.verify_backup(BACKUP)?);
    }
    let scrubber = Scrubber::new(&options, Path::new(BACKUP))?;
    let mut slice = ScrubSlice { bytes_min: 1, slices_max: u64::MAX, ..ScrubSlice::full_pass() };
    let mut faults = Vec::new();
    loop {
        let mut scrubbed = scrubber.scrub_folder(Path::new(BACKUP), &slice)?;
        faults.append(&mut scrubbed.report.faults);
        let Some(next) = scrubbed.next else {
            scrubbed.report.faults = faults;
            return Ok(scrubbed.report);
        };
        require!(next != slice.start, "a pass does not advance at {next:?}");
        slice.start = next;
    }
}

/// A backup that was taken away earlier is intact.
fn verify_earlier(life: &mut Life) -> Outcome {
    let backup = life.pick(&life.backups.clone());
    let mut machine = new_machine(life, &backup);
    machine.bucket = backup.archive.map(Bucket::inherited);
    let report = machine.options().verify_backup(BACKUP)?;
    require!(report.faults.is_empty() && !report.states.is_empty(), "a false report: {report:?}");
    Ok(())
}

/// Damages one file of which the database or the backup has a copy. Returns whether a scrub must notice this.
fn damage(life: &mut Life) -> Outcome<bool> {
    let machine = life.machine();
    let has_copy = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        path.starts_with(BACKUP)
            && (name.ends_with(".dat") || ["restart", "checkpoint", "encryption"].contains(&&*name))
    };
    let files: Vec<PathBuf> = machine.disk.files().into_iter().filter(has_copy).collect();
    let path = life.pick(&files);
    let bytes = machine.disk.read_file(&path);
    let offset = life.dice.below(bytes.len().max(1) as u64);
    let how = life.pick(&["deleted", "cut", "changed", "changed"]);
    life.note(format!("{} is {how} at byte {offset}", path.display()));
    match how {
        "cut" => machine.disk.write_file(&path, &bytes[..offset as usize]),
        "changed" if !bytes.is_empty() => machine.disk.flip_bits(&path, offset, 0x55),
        _ => machine.disk.unlink(&path)?,
    }
    // An encrypted file has unused bytes, and a checkpoint is optional.
    Ok((how == "deleted" || machine.masters.is_empty()) && !path.ends_with("checkpoint"))
}

fn damage_and_repair(life: &mut Life) -> Outcome {
    let refers = back_up(life)?.archive.is_some();
    let before = scrub(life)?;
    require!(before.faults.is_empty(), "a false report: {before:?}");
    let mut is_noticeable = false;
    for _ in 0..=life.dice.below(3) {
        is_noticeable |= damage(life)?;
    }
    if scrub(life)?.faults.is_empty() {
        require!(!is_noticeable, "the damage is not found");
        let unharmed = take_away(life, refers)?;
        return restore_alone(life, &unharmed);
    }

    if life.way != Way::Cluster && life.dice.chance(1, 3) {
        let (made, ending) = restarts::kill_during(life, back_up);
        made?;
        life.restart(0, ending, |_| Ok(()))?;
        checks::records(life)?;
    }
    back_up(life)?;
    let after = scrub(life)?;
    require!(after.faults.is_empty(), "the repair has left {:?}", after.faults);
    // New states can displace the oldest ones.
    let is_kept = before.states.iter().rev().take(20).all(|state| after.states.contains(state));
    require!(is_kept, "the repair has lost states: {before:?}, and then {after:?}");
    life.count("a backup is repaired");
    Ok(())
}
