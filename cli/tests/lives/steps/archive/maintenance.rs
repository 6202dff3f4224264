//! Steps of a life (one simulated history of a database) in which the operator changes the settings of the
//! archive, moves its segments back to the disk, deletes unused objects, and replaces the master key.

use std::path::Path;

use blockdb::{ArchiveOptions, ArchiveSettings};

use super::{await_archive_idle, random_settings, run_jobs_until, sim_bucket};
use crate::check_result::{CheckResult, ensure};
use crate::deployments::{
    BucketContent, Deployment, Machine, StopMode, database_folder_of, master_key_from_numbers,
};
use crate::life::LifeSimulation;
use crate::steps::backups::{BACKUP_FOLDER, back_up};

/// Restarts one machine after the other. `change` gets its position.
fn restart_all(
    life: &mut LifeSimulation,
    change: impl Fn(usize, &mut Machine) -> CheckResult,
) -> CheckResult {
    for machine_index in 0..life.running_db.machines().len() {
        let stop_mode = life.pick_random(&[StopMode::Close, StopMode::Kill]);
        life.restart(machine_index, stop_mode, |machine| change(machine_index, machine))?;
    }
    Ok(())
}

fn restart_with_archive_settings(
    life: &mut LifeSimulation,
    settings: &ArchiveSettings,
) -> CheckResult {
    life.log_detail(format!("{settings:?}"));
    restart_all(life, |_, machine| {
        machine.archive_settings.clone_from(settings);
        Ok(())
    })?;
    await_archive_idle(life)
}

/// With another object store, the objects stay where they are.
pub fn change_settings(life: &mut LifeSimulation) -> CheckResult {
    let new_settings = random_settings(&mut life.rng);
    restart_with_archive_settings(life, &new_settings)
}

pub fn move_segments_back(life: &mut LifeSimulation) -> CheckResult {
    restart_with_archive_settings(
        life,
        &ArchiveSettings { bring_back: true, ..life.leader_machine().archive_settings },
    )?;
    let has_archived =
        life.running_db.node_dbs().iter().any(|db| db.database().shard.has_archived_segments());
    ensure!(!has_archived, "a node still has archived segments");
    Ok(())
}

/// Makes a backup, as the manual advises before objects or keys are deleted. Then `change` runs on each machine. The backups of the
/// other nodes are outdated, so the operator deletes them.
fn renew_backups(life: &mut LifeSimulation, change: impl Fn(&mut Machine)) -> CheckResult {
    back_up(life)?;
    let leader_index = life.running_db.leader_index();
    restart_all(life, |machine_index, machine| {
        change(machine);
        if machine_index == leader_index {
            Ok(())
        } else {
            machine.remove_folder(Path::new(BACKUP_FOLDER))
        }
    })
}

/// Deletes the objects of the databases that were given up, and the unused ones of this database. Backups must not need them.
pub fn delete_unused_objects(life: &mut LifeSimulation) -> CheckResult {
    await_archive_idle(life)?;
    renew_backups(life, |_| {})?;
    sim_bucket(life)
        .existing_abandoned_folders()
        .iter()
        .try_for_each(|folder| delete_folder(life, folder))?;
    // Only servers can ask the other nodes for their objects.
    if life.deployment != Deployment::Cluster {
        clean_archive_and_check(life)?;
    }
    back_up(life).map(drop)
}

/// Deletes the objects of another copy of the database from the configured object store.
pub fn delete_folder(life: &mut LifeSimulation, folder: &str) -> CheckResult {
    let bucket = sim_bucket(life);
    let store_url = life.leader_machine().archive_settings.place;
    let is_in_folder =
        |address: &str| address.starts_with(&store_url) && database_folder_of(address) == folder;
    let mut content = bucket.content();
    if !content.objects.keys().any(|address| is_in_folder(address)) {
        return Ok(());
    }
    life.log_detail(format!("the folder {folder} is deleted"));
    if life.deployment == Deployment::Cluster {
        content.retain(|address| !is_in_folder(address));
        bucket.set_content(content);
        return Ok(());
    }
    let folder = Some(folder.to_owned());
    life.db().archive(&ArchiveOptions { take_over: true, folder, clean: true, confirm: true })?;
    let mut remaining = bucket.content();
    remaining.retain(is_in_folder);
    ensure!(
        remaining == BucketContent::default(),
        "these are not deleted: {:?}",
        remaining.addresses()
    );
    Ok(())
}

fn clean_archive_and_check(life: &mut LifeSimulation) -> CheckResult {
    let bucket = sim_bucket(life);
    let db = life.db();
    let clean =
        |confirm| db.archive(&ArchiveOptions { clean: true, confirm, ..Default::default() });
    // The active content lacks the markers of the owner, and the folders of databases that were given up.
    let before = bucket.active_content();
    let preview = clean(false)?;
    ensure!(bucket.active_content() == before, "objects have changed without a confirmation");
    let deleted = clean(true)?;
    let remaining = bucket.active_content();
    life.log_detail(format!("{:?}", deleted.unused));
    let deleted_count = (before.addresses().len() - remaining.addresses().len()) as u64;
    ensure!(
        deleted.unused == preview.unused
            && preview.unused.iter().map(|it| it.objects).sum::<u64>() == deleted_count,
        "{deleted_count} objects are deleted after {preview:?}"
    );
    let has_only_used_objects =
        remaining.leftovers.is_empty() && remaining.objects.len() as u64 == deleted.checked;
    ensure!(
        has_only_used_objects,
        "{} objects are used, but these are left: {:?}",
        deleted.checked,
        remaining.addresses()
    );
    Ok(())
}

/// Rotates the master key, encrypts until nothing is left, and removes the earlier keys from all machines.
pub fn replace_master_key(life: &mut LifeSimulation) -> CheckResult {
    await_archive_idle(life)?;
    let old_keys = life.leader_machine().master_key_numbers;
    let new_key = old_keys[old_keys.len() - 1] + 1;
    let all_keys = [&old_keys[..], &[new_key]].concat();
    for db in life.running_db.node_dbs() {
        db.database().encryptor().rotate_master_key(master_key_from_numbers(&all_keys))?;
    }
    restart_all(life, |_, machine| {
        machine.master_key_numbers.clone_from(&all_keys);
        Ok(())
    })?;
    run_jobs_until(life, |db| {
        let status = db.encrypt()?;
        Ok((status.files_left > 0).then(|| format!("{status:?}")))
    })?;
    renew_backups(life, |machine| machine.master_key_numbers = vec![new_key])?;
    back_up(life).map(drop)
}
