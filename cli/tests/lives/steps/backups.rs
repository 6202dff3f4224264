//! Steps of a life (one simulated history of a database): backups, and restores with and without a loss.
//! Each backup that reports success is restored at once.

use std::collections::BTreeSet;
use std::path::Path;

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::{ArchiveSettings, BackupReport, Options};

use super::{Step, restarts};
use crate::check_result::{CheckResult, Failure, ensure};
use crate::checks;
use crate::deployments::{self, Bucket, DB_FOLDER, Deployment, Machine};
use crate::life::{Backup, LifeSimulation};
use crate::model::RecordState;

pub const STEPS: &[Step] = &[
    Step::new("make a backup", 3, back_up_and_keep).possible_if(LifeSimulation::has_collection),
    Step::new("move by backup and restore", 2, move_database)
        .possible_if(LifeSimulation::has_collection),
    Step::new("restore an earlier backup", 2, restore_earlier)
        .possible_if(|life| !life.backups.is_empty()),
];

/// The folder of the backup. Each node of a cluster has its own.
pub const BACKUP_FOLDER: &str = "/backup";
const SIGNING_KEYS_FOLDER: &str = "/db/global_metadata/keys";
/// Where the operator keeps a copy of the signing keys.
const KEY_COPY_FOLDER: &str = "/safe";

fn copy_files(from: &SimDisk, folder: &str, to: &SimDisk, target: &str) {
    for path in from.files() {
        if let Ok(name) = path.strip_prefix(folder) {
            to.write_file(Path::new(target).join(name), from.read_file(&path));
        }
    }
}

/// Updates the backup, checks it, and returns a copy of it.
pub fn back_up(life: &mut LifeSimulation) -> CheckResult<Backup> {
    let report = life.db().backup(BACKUP_FOLDER)?;
    check(life, &report)
}

/// Checks the backup that has just returned `report`, and returns a copy of it. It contains no erased document, and needs the archive only
/// if it says so.
pub fn check(life: &mut LifeSimulation, report: &BackupReport) -> CheckResult<Backup> {
    let machine = life.leader_machine();
    let has_references = report.referred > 0;
    ensure!(
        !has_references || machine.archive_settings.backups != "copies",
        "the settings forbid {report:?}"
    );
    let removed_serial_numbers = life
        .model
        .erased_serial_numbers
        .union(&life.model.purged_serial_numbers)
        .copied()
        .collect();
    checks::check_absent_from_files(&machine, BACKUP_FOLDER, &removed_serial_numbers)?;
    checks::check_encrypted(&machine, BACKUP_FOLDER)?;
    let backup = copy_backup(life, has_references)?;
    check_standalone_restore(life, &backup)?;
    if has_references {
        life.count_event("restored with references");
    } else if life.running_db.leader_db().database().shard.has_archived_segments() {
        life.count_event("restored without the archive");
    }
    Ok(backup)
}

/// A copy of the backup folder as it is now, and of the archive if it `has_references` to one.
pub fn copy_backup(life: &LifeSimulation, has_references: bool) -> CheckResult<Backup> {
    let machine = life.leader_machine();
    let disk = SimDisk::load_from(&machine.disk, Path::new(BACKUP_FOLDER))?;
    copy_files(&machine.disk, SIGNING_KEYS_FOLDER, &disk, KEY_COPY_FOLDER);
    let archive = machine.bucket.filter(|_| has_references).map(|bucket| bucket.content());
    Ok(Backup { disk, model: life.model.clone(), referenced_objects: archive })
}

/// Restores a backup on a machine that has nothing else but the keys. The result must have all records of its model.
pub fn check_standalone_restore(life: &mut LifeSimulation, backup: &Backup) -> CheckResult {
    let mut machine =
        life.leader_machine().copy_with_disk(&backup.disk, life.true_time_us, life.rng.next_u64());
    machine.bucket = backup.referenced_objects.clone().map(Bucket::with_content_for_restore);
    machine.archive_settings = ArchiveSettings::default();
    let drill_result = machine.options().rehearse().restore(BACKUP_FOLDER, "/drill", &[]);
    drill_result.map_err(|error| Failure(format!("a backup fails its drill: {error}")))?;
    let restore_result = machine.options().restore(BACKUP_FOLDER, DB_FOLDER, &[]);
    restore_result.map_err(|error| Failure(format!("a backup cannot be restored: {error}")))?;
    compare_restored(life, backup, machine)
}

/// The database that was restored on `machine` has all records of the backup, and does not need the archive of its original.
pub fn compare_restored(
    life: &LifeSimulation,
    backup: &Backup,
    mut machine: Machine,
) -> CheckResult {
    copy_files(&backup.disk, KEY_COPY_FOLDER, &machine.disk, SIGNING_KEYS_FOLDER);
    machine.bucket = None;
    let db = machine.options().open(DB_FOLDER)?;
    // Only records whose time is over may be missing.
    checks::compare_with_model(&backup.model, life.true_time_us, &db)?;
    checks::check_verify_clean(&db)
}

fn back_up_and_keep(life: &mut LifeSimulation) -> CheckResult {
    if life.deployment != Deployment::Cluster && life.rng.chance(1, 4) {
        let (backup_result, stop_mode) = restarts::kill_during(life, back_up);
        backup_result?;
        life.restart(0, stop_mode, |_| Ok(()))?;
        checks::check_records(life)?;
    }
    let backup = back_up(life)?;
    life.log_detail(format!("backup {}", life.backups.len()));
    life.backups.push(backup);
    Ok(())
}

/// A new machine with a copy of a backup, a right clock, and all master keys that the operator has ever had.
pub fn new_machine(life: &mut LifeSimulation, backup: &Backup) -> Machine {
    let machine =
        life.leader_machine().copy_with_disk(&backup.disk, life.true_time_us, life.rng.next_u64());
    Machine {
        master_key_numbers: (1..=machine.master_key_numbers.last().copied().unwrap_or(0)).collect(),
        ..machine
    }
}

/// Restores a backup on a new machine. It gets a copy of the bucket, with the objects that the backup refers to.
pub fn restore(
    life: &mut LifeSimulation,
    backup: &Backup,
    configure: impl FnOnce(Options) -> Options,
) -> CheckResult<Machine> {
    let mut machine = new_machine(life, backup);
    let content =
        backup.referenced_objects.clone().or_else(|| machine.bucket.as_ref().map(Bucket::content));
    machine.bucket = content.map(Bucket::with_content_for_restore);
    restore_on(machine, backup, configure)
}

/// Restores the backup on the disk of `machine`, and puts the signing keys back.
pub fn restore_on(
    mut machine: Machine,
    backup: &Backup,
    configure: impl FnOnce(Options) -> Options,
) -> CheckResult<Machine> {
    configure(machine.options()).restore(BACKUP_FOLDER, DB_FOLDER, &[])?;
    copy_files(&backup.disk, KEY_COPY_FOLDER, &machine.disk, SIGNING_KEYS_FOLDER);
    Ok(machine)
}

fn continue_on_machine(life: &mut LifeSimulation, machine: Machine) -> CheckResult {
    life.running_db = deployments::start(life.deployment, machine)?;
    life.clock_wrong_since_us = None;
    life.database_may_doubt_clock = true;
    Ok(())
}

/// Nothing is lost, so no auditor, monitor or witness may raise an alarm.
fn move_database(life: &mut LifeSimulation) -> CheckResult {
    let backup = back_up(life)?;
    let machine = restore(life, &backup, |options| options)?;
    continue_on_machine(life, machine)
}

/// The machine is lost. The operator has kept the file of erasures, and the restore applies it.
fn restore_earlier(life: &mut LifeSimulation) -> CheckResult {
    let backup_index = life.rng.next_below(life.backups.len() as u64) as usize;
    life.log_detail(format!("backup {backup_index}"));
    // The later backups belong to the lost history.
    life.backups.truncate(backup_index + 1);
    let backup = life.backups[backup_index].clone();
    let erasures = life.db().erasures()?;
    let machine = restore(life, &backup, |options| options.apply_erasures(Some(&erasures)))?;
    let lost_model = std::mem::replace(&mut life.model, backup.model);
    life.lossy_restore_count += 1;
    continue_on_machine(life, machine)?;

    let mut removed_serial_numbers = BTreeSet::new();
    let mut hidden_numbers = BTreeSet::new();
    let mut erasure_requested_numbers = BTreeSet::new();
    for (name, model_collection) in &life.model.collections {
        let found_records =
            checks::records_by_serial_number(life.db().collection(name).revisions(None, None)?)?;
        // A dropped collection is purged after some days, and the file lists it from then on.
        let is_dropped = lost_model
            .collections
            .get(name)
            .is_none_or(|later| later.creation_number != model_collection.creation_number);
        for entry in model_collection.live_records() {
            let number = entry.serial_number;
            let has_expired = lost_model.expired.contains(&number)
                && !lost_model.purged_serial_numbers.contains(&number);
            let is_listed = lost_model.erased_serial_numbers.contains(&number)
                || lost_model.purged_serial_numbers.contains(&number);
            if is_listed && !has_expired {
                removed_serial_numbers.insert(number);
            } else if (has_expired || is_dropped) && !found_records.contains_key(&number) {
                // An expired record may be only hidden, and then leaves the files later.
                match model_collection.may_expire(entry, life.true_time_us) {
                    true => hidden_numbers.insert(number),
                    false => removed_serial_numbers.insert(number),
                };
                life.model.expired.insert(number);
            } else if lost_model.erasure_requested.contains(&number) && !is_listed {
                erasure_requested_numbers.insert(number);
            }
        }
    }
    // The restore postpones these again. From now on the rules of the backup decide when they go.
    let records = life
        .model
        .collections
        .values_mut()
        .flat_map(|model_collection| &mut model_collection.records);
    records
        .filter(|it| erasure_requested_numbers.contains(&it.serial_number))
        .for_each(|it| it.state = RecordState::ErasureRequested);
    life.model.erasure_requested.extend(erasure_requested_numbers);
    if !hidden_numbers.is_empty() {
        checks::erase_expired_records(life)?;
        life.model.mark_erased(&hidden_numbers);
    }
    life.model.mark_erased(&removed_serial_numbers);
    life.model.numbers_absent_from_files.extend(removed_serial_numbers);
    Ok(())
}
