//! The operator changes the settings of the archive, brings it back, deletes unused objects, and replaces the master key.

use std::path::Path;

use blockdb::{ArchiveOptions, ArchiveSettings};

use super::{bucket, settings, settle, work_until};
use crate::life::Life;
use crate::outcome::{Outcome, require};
use crate::sites::{Content, Ending, Machine, Way, folder_of, master_key};
use crate::steps::backups::{BACKUP, back_up};

/// Restarts one machine after the other. `change` gets its position.
fn restart_all(life: &mut Life, change: impl Fn(usize, &mut Machine) -> Outcome) -> Outcome {
    for at in 0..life.site.machines().len() {
        let ending = life.pick(&[Ending::Close, Ending::Kill]);
        life.restart(at, ending, |machine| change(at, machine))?;
    }
    Ok(())
}

fn configure(life: &mut Life, settings: &ArchiveSettings) -> Outcome {
    life.note(format!("{settings:?}"));
    restart_all(life, |_, machine| {
        machine.archive.clone_from(settings);
        Ok(())
    })?;
    settle(life)
}

/// With another place, the objects stay where they are.
pub fn change_settings(life: &mut Life) -> Outcome {
    let next = settings(&mut life.dice);
    configure(life, &next)
}

pub fn bring_back(life: &mut Life) -> Outcome {
    configure(life, &ArchiveSettings { bring_back: true, ..life.machine().archive })?;
    let has_archived = life.site.engines().iter().any(|db| db.database().shard.has_archived());
    require!(!has_archived, "a node still has archived segments");
    Ok(())
}

/// Makes a backup, as the manual advises before objects or keys are deleted. Then `change` runs on each machine. The backups of the
/// other nodes are outdated, so the operator deletes them.
fn renew_backups(life: &mut Life, change: impl Fn(&mut Machine)) -> Outcome {
    back_up(life)?;
    let leading = life.site.leading();
    restart_all(life, |at, machine| {
        change(machine);
        if at == leading { Ok(()) } else { machine.remove_folder(Path::new(BACKUP)) }
    })
}

/// Deletes the objects of the databases that were given up, and the unused ones of this database. Backups must not need them.
pub fn clean(life: &mut Life) -> Outcome {
    settle(life)?;
    renew_backups(life, |_| {})?;
    bucket(life).given_up().iter().try_for_each(|folder| delete_folder(life, folder))?;
    // Only servers can ask the other nodes for their objects.
    if life.way != Way::Cluster {
        delete_unused(life)?;
    }
    back_up(life).map(drop)
}

/// Deletes the objects of another copy of the database from the place of the settings.
pub fn delete_folder(life: &mut Life, folder: &str) -> Outcome {
    let bucket = bucket(life);
    let place = life.machine().archive.place;
    let is_meant = |address: &str| address.starts_with(&place) && folder_of(address) == folder;
    let mut content = bucket.content();
    if !content.objects.keys().any(|address| is_meant(address)) {
        return Ok(());
    }
    life.note(format!("the folder {folder} is deleted"));
    if life.way == Way::Cluster {
        content.retain(|address| !is_meant(address));
        bucket.replace(content);
        return Ok(());
    }
    let folder = Some(folder.to_owned());
    life.db().archive(&ArchiveOptions { take_over: true, folder, clean: true, confirm: true })?;
    let mut left = bucket.content();
    left.retain(is_meant);
    require!(left == Content::default(), "these are not deleted: {:?}", left.addresses());
    Ok(())
}

fn delete_unused(life: &mut Life) -> Outcome {
    let bucket = bucket(life);
    let db = life.db();
    let clean =
        |confirm| db.archive(&ArchiveOptions { clean: true, confirm, ..Default::default() });
    let before = bucket.own();
    let shown = clean(false)?;
    require!(bucket.own() == before, "objects have changed without a confirmation");
    let deleted = clean(true)?;
    let left = bucket.own();
    life.note(format!("{:?}", deleted.unused));
    let count = (before.addresses().len() - left.addresses().len()) as u64;
    require!(
        deleted.unused == shown.unused
            && shown.unused.iter().map(|it| it.objects).sum::<u64>() == count,
        "{count} objects are deleted after {shown:?}"
    );
    let is_used = left.remains.is_empty() && left.objects.len() as u64 == deleted.checked;
    require!(
        is_used,
        "{} objects are used, but these are left: {:?}",
        deleted.checked,
        left.addresses()
    );
    Ok(())
}

/// Rotates the master key, encrypts until nothing is left, and removes the earlier keys from all machines.
pub fn replace_master_key(life: &mut Life) -> Outcome {
    settle(life)?;
    let earlier = life.machine().masters;
    let newest = earlier[earlier.len() - 1] + 1;
    let both = [&earlier[..], &[newest]].concat();
    for db in life.site.engines() {
        db.database().encryptor().rotate_master_key(master_key(&both))?;
    }
    restart_all(life, |_, machine| {
        machine.masters.clone_from(&both);
        Ok(())
    })?;
    work_until(life, |db| {
        let status = db.encrypt()?;
        Ok((status.files_left > 0).then(|| format!("{status:?}")))
    })?;
    renew_backups(life, |machine| machine.masters = vec![newest])?;
    back_up(life).map(drop)
}
