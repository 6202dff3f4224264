//! Backups, and restores with and without a loss.

use std::collections::BTreeSet;
use std::path::Path;

use blockdb::disk::simulated::SimDisk;
use blockdb::Options;

use super::{Step, restarts};
use crate::checks;
use crate::life::{Backup, Life};
use crate::model::Fate;
use crate::outcome::Outcome;
use crate::sites::{self, FOLDER, Machine, Way};

pub const STEPS: &[Step] = &[
    Step::new("make a backup", 3, back_up_and_keep).when(Life::has_collection),
    Step::new("move by backup and restore", 2, move_database).when(Life::has_collection),
    Step::new("restore an earlier backup", 2, restore_earlier).when(|life| !life.backups.is_empty()),
];

/// The folder of the backup. Each node of a cluster has its own.
const BACKUP: &str = "/backup";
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

/// Updates the backup, and returns a copy of it. It contains no erased document.
pub fn back_up(life: &mut Life) -> Outcome<Backup> {
    life.db().backup(BACKUP)?;
    let (machine, model) = (life.machine(), life.model.clone());
    checks::absent(&machine, BACKUP, &model.erased.union(&model.purged).copied().collect())?;
    checks::encrypted(&machine, BACKUP)?;
    let disk = SimDisk::load_from(&machine.disk, Path::new(BACKUP))?;
    copy_files(&machine.disk, KEYS, &disk, SAFE);
    Ok(Backup { disk, model })
}

fn back_up_and_keep(life: &mut Life) -> Outcome {
    if life.way != Way::Cluster && life.dice.chance(1, 4) {
        let (made, ending) = restarts::kill_during(life, |life| life.db().backup(BACKUP));
        made?;
        life.restart(0, ending, |_| Ok(()))?;
        checks::records(life)?;
    }
    let backup = back_up(life)?;
    life.note(format!("backup {}", life.backups.len()));
    life.backups.push(backup);
    Ok(())
}

/// Restores a backup on a new machine, whose clock is right, and puts the signing keys back.
pub fn restore(
    life: &mut Life,
    backup: &Backup,
    adapt: impl FnOnce(Options) -> Options,
) -> Outcome<Machine> {
    let mut machine = life.machine().other(&backup.disk, life.now_us, life.dice.bits());
    adapt(machine.options()).restore(BACKUP, FOLDER, &[])?;
    copy_files(&backup.disk, SAFE, &machine.disk, KEYS);
    Ok(machine)
}

fn continue_on(life: &mut Life, machine: Machine) -> Outcome {
    life.site = sites::start(life.way, machine)?;
    (life.wrong_since_us, life.may_doubt) = (None, true);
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
    let (backup, erasures) = (life.backups[at].clone(), life.db().erasures()?);
    let machine = restore(life, &backup, |options| options.apply_erasures(Some(&erasures)))?;
    let lost = std::mem::replace(&mut life.model, backup.model);
    life.losses += 1;
    continue_on(life, machine)?;

    let (mut gone, mut requested) = (BTreeSet::new(), BTreeSet::new());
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
