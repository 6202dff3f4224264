//! A second copy of the database uses the same bucket. Only the owner may change the objects. A *life* is one
//! simulated history of a database.

use blockdb::{ArchiveOptions, Code, EraseOptions, ErasedRevisions};

use super::{archived_serial_numbers, await_archive_idle, maintenance, pick_archived, sim_bucket};
use crate::check_result::{CheckResult, ensure};
use crate::deployments::{self, Bucket, DB_FOLDER, Deployment, Machine, RunningDatabase, StopMode};
use crate::life::LifeSimulation;
use crate::model::key_text;
use crate::steps::backups::{self, BACKUP_FOLDER};
use crate::steps::erasing;

/// The owner of an archive renews the token that marks its ownership within this time.
const TOKEN_RENEWAL_US: i64 = 660_000_000;

/// Starts a copy, which erases a key of each collection and purges some of them. The objects of the original must not change.
fn erase_and_purge(
    life: &mut LifeSimulation,
    start: impl FnOnce() -> CheckResult<Box<dyn RunningDatabase>>,
) -> CheckResult {
    let (bucket, objects_before) = (sim_bucket(life), sim_bucket(life).active_content());
    let mut running_copy = start()?;
    for (name, model_collection) in life.model.collections.clone() {
        let revisions = ErasedRevisions::All;
        let reason = "a test".to_owned();
        let options = EraseOptions { revisions, reason, in_background: false };
        let erase =
            |key| running_copy.db().collection(&name).erase(&[&key_text(key)], &options).map(drop);
        let erase_result = model_collection.live_records().next().map(|entry| erase(entry.key));
        let purge_result =
            life.rng.chance(1, 2).then(|| running_copy.db().drop_collection(&name, true).map(drop));
        for result in erase_result.into_iter().chain(purge_result) {
            match result {
                Err(error) if error.code() == Code::Retained => {}
                Err(error) if error.detail().contains("--take-over") => {
                    life.count_event("a copy is refused")
                }
                result => result?,
            }
        }
    }
    // A follower would have stopped waiting for its leader by the last round.
    for _ in 0..3 {
        running_copy.machines().iter().for_each(|machine| machine.clock.advance_us(70_000_000));
        running_copy.run_jobs()?;
    }
    drop(running_copy);
    let mut objects_after = bucket.active_content();
    let folders = objects_before.folders();
    objects_after.retain(|address| folders.contains(deployments::database_folder_of(address)));
    ensure!(
        objects_after == objects_before,
        "a copy has changed {:?} to {:?}",
        objects_before.addresses(),
        objects_after.addresses()
    );
    Ok(())
}

/// The same machine with a clock and a seed of its own.
fn clone_machine(life: &mut LifeSimulation, machine: &Machine) -> Machine {
    Machine {
        disk: machine.with_disk_snapshot().disk,
        ..machine.copy_with_disk(&machine.disk, life.true_time_us, life.rng.next_u64())
    }
}

/// An operator copies the folder to another machine. A node of a cluster is recovered there, although the cluster continues.
pub fn erase_on_copied_folder(life: &mut LifeSimulation) -> CheckResult {
    await_archive_idle(life)?;
    let machine = life.pick_random(&life.running_db.machines());
    let deployment = life.deployment;
    let copy = machine.copy_with_disk(&machine.disk, life.true_time_us, life.rng.next_u64());
    erase_and_purge(life, || match deployment {
        Deployment::Cluster => deployments::recover(copy, None),
        Deployment::Embedded | Deployment::Server => deployments::start(Deployment::Embedded, copy),
    })?;
    // The original is still the owner.
    await_archive_idle(life)
}

/// A backup is restored with the same settings. The objects of the trial are deleted afterwards.
pub fn erase_on_trial_restore(life: &mut LifeSimulation) -> CheckResult {
    await_archive_idle(life)?;
    let backup = backups::back_up(life)?;
    let folders = sim_bucket(life).content().folders();
    let machine = backups::new_machine(life, &backup);
    erase_and_purge(life, || {
        deployments::start(
            Deployment::Embedded,
            backups::restore_on(machine, &backup, |options| options)?,
        )
    })?;
    let new_folders = &sim_bucket(life).content().folders() - &folders;
    new_folders.iter().try_for_each(|folder| maintenance::delete_folder(life, folder))
}

/// The objects of a backup with references may have changed since. Its restore must be complete, or say that it is not.
pub fn restore_old_backup(life: &mut LifeSimulation) -> CheckResult {
    let backups_with_references =
        life.backups.iter().filter(|backup| backup.referenced_objects.is_some());
    let backup = life.pick_random(&backups_with_references.cloned().collect::<Vec<_>>());
    let mut machine = backups::new_machine(life, &backup);
    machine.bucket = Some(Bucket::with_content_for_restore(sim_bucket(life).content()));
    machine.archive_settings = Default::default();
    match machine.options().restore(BACKUP_FOLDER, DB_FOLDER, &[]) {
        Ok(_) => backups::compare_restored(life, &backup, machine),
        Err(error) => {
            life.log_detail(error.to_string());
            let reports_missing_data =
                error.detail().contains("was restored and can be used, but it lacks");
            ensure!(
                reports_missing_data,
                "the restore does not bring back what is intact: {error}"
            );
            Ok(machine.options().read_only(true).open(DB_FOLDER)?.close()?)
        }
    }
}

/// The database refuses to change objects, and names the step that ends this. The operator takes this step.
fn take_over(life: &mut LifeSimulation) -> CheckResult {
    let shard = life.running_db.leader_db().database().shard.clone();
    let round_result = shard.archiver.run_round(&shard, &|| Ok(()));
    let demands_take_over =
        round_result.as_ref().is_err_and(|error| error.detail().contains("--take-over"));
    ensure!(
        demands_take_over || life.leader_machine().archive_settings.bring_back,
        "no take-over is demanded: {round_result:?}"
    );
    life.log_detail("the operator takes the archive over");
    life.db().archive(&ArchiveOptions { take_over: true, ..Default::default() })?;
    Ok(())
}

/// An earlier snapshot of the machine is started. Neither side can tell the original, so both stop changing objects.
pub fn erase_on_snapshot(life: &mut LifeSimulation) -> CheckResult {
    await_archive_idle(life)?;
    let snapshot = life.leader_machine().with_disk_snapshot();
    let objects = sim_bucket(life).active_content();
    let erased_count = life.model.erased_serial_numbers.len();
    life.advance_time(TOKEN_RENEWAL_US);
    await_archive_idle(life)?;
    if life.model.erased_serial_numbers.len() != erased_count
        || sim_bucket(life).active_content() != objects
    {
        // The snapshot could not read the records that have expired meanwhile.
        return Ok(());
    }
    let snapshot_machine = clone_machine(life, &snapshot);
    erase_and_purge(life, || deployments::start(Deployment::Embedded, snapshot_machine))?;
    life.advance_time(TOKEN_RENEWAL_US);
    take_over(life)?;
    await_archive_idle(life)
}

/// The moved folder does not own the archive until it takes it over. Then the old folder does not own it.
pub fn move_folder(life: &mut LifeSimulation) -> CheckResult {
    await_archive_idle(life)?;
    let old_machine = life.leader_machine().with_disk_snapshot();
    let volume = life.rng.next_u64();
    let objects = sim_bucket(life).active_content();
    life.restart(0, StopMode::Close, |machine| {
        machine.disk.set_volume_id(volume);
        Ok(())
    })?;
    if !life.has_live_record() || life.rng.chance(1, 2) {
        take_over(life)?;
        let old_machine = clone_machine(life, &old_machine);
        erase_and_purge(life, || deployments::start(Deployment::Embedded, old_machine))?;
        return await_archive_idle(life);
    }
    let (name, key) = pick_archived(life)?;
    life.log_detail(format!("{name}: key {key}"));
    let is_archived = !erasing::live_serial_numbers(life, &name, key)
        .is_disjoint(&archived_serial_numbers(life)?);
    match erasing::erase_all_revisions(life, &name, key, false) {
        Err(error) if matches!(error.code(), Code::PreconditionFailed | Code::Retained) => {}
        erase_result => {
            ensure!(!erase_result?.is_removed || !is_archived, "a stranger reports a removal")
        }
    }
    ensure!(sim_bucket(life).active_content() == objects, "a stranger has changed objects");
    take_over(life)?;
    erasing::retry_erasure(life, &name, key)?;
    await_archive_idle(life)
}

/// Two nodes are lost, and the third one has missed an erasure. The recovery finds it in the archive, or in the file of erasures.
pub fn recover_cluster(life: &mut LifeSimulation) -> CheckResult {
    await_archive_idle(life)?;
    if life.database_may_doubt_clock {
        life.confirm_clock()?;
        await_archive_idle(life)?;
    }
    let machine_index = life.rng.next_below(life.running_db.machines().len() as u64);
    let archived = archived_serial_numbers(life)?;
    let stale_machine = life.running_db.machines()[machine_index as usize].with_disk_snapshot();
    let model_before = life.model.clone();
    life.log_detail(format!("from machine {machine_index}"));
    if life.has_live_record() {
        let (name, key) = pick_archived(life)?;
        erasing::erase(life, &name, key, true)?;
        life.running_db.run_jobs()?;
        life.advance_time(6_000_000);
        life.running_db.run_jobs()?;
    }
    let remaining_documents = archived_serial_numbers(life)?;
    let mut missed =
        life.model.erased_serial_numbers.difference(&model_before.erased_serial_numbers);
    let is_in_archive =
        missed.all(|number| archived.contains(number) && !remaining_documents.contains(number));
    let erasures = (!is_in_archive).then(|| life.db().erasures()).transpose()?;
    life.log_detail(format!("with a file of erasures: {}", erasures.is_some()));
    life.running_db = deployments::recover(stale_machine, erasures.as_deref())?;
    (life.lossy_restore_count, life.database_may_doubt_clock) =
        (life.lossy_restore_count + 1, true);
    take_over(life)?;
    await_archive_idle(life)
}
