//! Backups, and restores with and without a loss. Each backup that reports success is restored at once.

use std::collections::BTreeSet;
use std::path::Path;

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::{ArchiveSettings, BackupReport, Options};

use super::{Step, restarts};
use crate::checks;
use crate::life::{Backup, Life};
use crate::model::Fate;
use crate::outcome::{Failure, Outcome, require};
use crate::sites::{self, Bucket, FOLDER, Machine, Way};

pub const STEPS: &[Step] = &[
    Step::new("make a backup", 3, back_up_and_keep).when(Life::has_collection),
    Step::new("move by backup and restore", 2, move_database).when(Life::has_collection),
    Step::new("restore an earlier backup", 2, restore_earlier)
        .when(|life| !life.backups.is_empty()),
];

/// The folder of the backup. Each node of a cluster has its own.
pub const BACKUP: &str = "/backup";
const KEYS: &str = "/db/global_metadata/keys";
/// Where the operator keeps a copy of the signing keys.
const SAFE: &str = "/safe";

fn copy_files(from: &SimDisk, folder: &str, to: &SimDisk, target: &str) {
    for path in from.files() {
        if let Ok(name) = path.strip_prefix(folder) {
            to.write_file(Path::new(target).join(name), from.read_file(&path));
        }
    }
}

/// Updates the backup, checks it, and returns a copy of it.
pub fn back_up(life: &mut Life) -> Outcome<Backup> {
    let report = life.db().backup(BACKUP)?;
    check(life, &report)
}

/// Checks the backup that has just returned `report`, and returns a copy of it. It contains no erased document, and needs the archive only
/// if it says so.
pub fn check(life: &mut Life, report: &BackupReport) -> Outcome<Backup> {
    let machine = life.machine();
    let refers = report.referred > 0;
    require!(!refers || machine.archive.backups != "copies", "the settings forbid {report:?}");
    let gone = life.model.erased.union(&life.model.purged).copied().collect();
    checks::absent(&machine, BACKUP, &gone)?;
    checks::encrypted(&machine, BACKUP)?;
    let backup = take_away(life, refers)?;
    restore_alone(life, &backup)?;
    if refers {
        life.count("restored with references");
    } else if life.site.engine().database().shard.has_archived() {
        life.count("restored without the archive");
    }
    Ok(backup)
}

/// A copy of the backup folder as it is now, and of the archive if it `refers` to one.
pub fn take_away(life: &Life, refers: bool) -> Outcome<Backup> {
    let machine = life.machine();
    let disk = SimDisk::load_from(&machine.disk, Path::new(BACKUP))?;
    copy_files(&machine.disk, KEYS, &disk, SAFE);
    let archive = machine.bucket.filter(|_| refers).map(|bucket| bucket.content());
    Ok(Backup { disk, model: life.model.clone(), archive })
}

/// Restores a backup on a machine that has nothing else but the keys. The result must have all records of its model.
pub fn restore_alone(life: &mut Life, backup: &Backup) -> Outcome {
    let mut machine = life.machine().other(&backup.disk, life.now_us, life.dice.next_u64());
    machine.bucket = backup.archive.clone().map(Bucket::inherited);
    machine.archive = ArchiveSettings::default();
    let restored = machine.options().restore(BACKUP, FOLDER, &[]);
    restored.map_err(|error| Failure(format!("a backup cannot be restored: {error}")))?;
    compare_restored(life, backup, machine)
}

/// The database that was restored on `machine` has all records of the backup, and does not need the archive of its original.
pub fn compare_restored(life: &Life, backup: &Backup, mut machine: Machine) -> Outcome {
    copy_files(&backup.disk, SAFE, &machine.disk, KEYS);
    machine.bucket = None;
    let db = machine.options().open(FOLDER)?;
    // Only records whose time is over may be missing.
    checks::compare_with(&backup.model, life.now_us, &db)?;
    checks::no_alarm(&db)
}

fn back_up_and_keep(life: &mut Life) -> Outcome {
    if life.way != Way::Cluster && life.dice.chance(1, 4) {
        let (made, ending) = restarts::kill_during(life, back_up);
        made?;
        life.restart(0, ending, |_| Ok(()))?;
        checks::records(life)?;
    }
    let backup = back_up(life)?;
    life.note(format!("backup {}", life.backups.len()));
    life.backups.push(backup);
    Ok(())
}

/// A new machine with a copy of a backup, a right clock, and all master keys that the operator has ever had.
pub fn new_machine(life: &mut Life, backup: &Backup) -> Machine {
    let machine = life.machine().other(&backup.disk, life.now_us, life.dice.next_u64());
    Machine { masters: (1..=machine.masters.last().copied().unwrap_or(0)).collect(), ..machine }
}

/// Restores a backup on a new machine. It gets a copy of the bucket, with the objects that the backup refers to.
pub fn restore(
    life: &mut Life,
    backup: &Backup,
    adapt: impl FnOnce(Options) -> Options,
) -> Outcome<Machine> {
    let mut machine = new_machine(life, backup);
    let content = backup.archive.clone().or_else(|| machine.bucket.as_ref().map(Bucket::content));
    machine.bucket = content.map(Bucket::inherited);
    restore_on(machine, backup, adapt)
}

/// Restores the backup on the disk of `machine`, and puts the signing keys back.
pub fn restore_on(
    mut machine: Machine,
    backup: &Backup,
    adapt: impl FnOnce(Options) -> Options,
) -> Outcome<Machine> {
    adapt(machine.options()).restore(BACKUP, FOLDER, &[])?;
    copy_files(&backup.disk, SAFE, &machine.disk, KEYS);
    Ok(machine)
}

fn continue_on(life: &mut Life, machine: Machine) -> Outcome {
    life.site = sites::start(life.way, machine)?;
    life.wrong_since_us = None;
    life.may_doubt = true;
    Ok(())
}

/// Nothing is lost, so no defence may notice it.
fn move_database(life: &mut Life) -> Outcome {
    let backup = back_up(life)?;
    let machine = restore(life, &backup, |options| options)?;
    continue_on(life, machine)
}

/// The machine is lost. The operator has kept the file of erasures, and the restore applies it.
fn restore_earlier(life: &mut Life) -> Outcome {
    let at = life.dice.below(life.backups.len() as u64) as usize;
    life.note(format!("backup {at}"));
    // The later backups belong to the lost history.
    life.backups.truncate(at + 1);
    let backup = life.backups[at].clone();
    let erasures = life.db().erasures()?;
    let machine = restore(life, &backup, |options| options.apply_erasures(Some(&erasures)))?;
    let lost = std::mem::replace(&mut life.model, backup.model);
    life.losses += 1;
    continue_on(life, machine)?;

    let mut gone = BTreeSet::new();
    let mut requested = BTreeSet::new();
    for (name, log) in &life.model.logs {
        let found = checks::by_number(life.db().collection(name).changes(None, None)?)?;
        // A dropped collection is purged after some days, and the file lists it from then on.
        let is_dropped = lost.logs.get(name).is_none_or(|later| later.number != log.number);
        for number in log.live().map(|entry| entry.number) {
            let has_expired = lost.expired.contains(&number) && !lost.purged.contains(&number);
            let is_listed = lost.erased.contains(&number) || lost.purged.contains(&number);
            if is_listed && !has_expired {
                gone.insert(number);
            } else if (has_expired || is_dropped) && !found.contains_key(&number) {
                gone.insert(number);
                life.model.expired.insert(number);
            } else if lost.requested.contains(&number) && !is_listed {
                requested.insert(number);
            }
        }
    }
    // The restore postpones these again. From now on the rules of the backup decide when they go.
    let entries = life.model.logs.values_mut().flat_map(|log| &mut log.entries);
    entries.filter(|it| requested.contains(&it.number)).for_each(|it| it.fate = Fate::Requested);
    life.model.requested.extend(requested);
    life.model.erase(&gone);
    life.model.removed.extend(gone);
    Ok(())
}
