//! A second copy of the database uses the same bucket. Only the owner may change the objects.

use blockdb::{ArchiveOptions, Code, EraseOptions, ErasedRevisions};

use super::{bucket, documents, pick_archived, settle, upkeep};
use crate::life::Life;
use crate::model::key_text;
use crate::outcome::{Outcome, require};
use crate::sites::{self, Bucket, Ending, FOLDER, Machine, Site, Way};
use crate::steps::backups::{self, BACKUP};
use crate::steps::erasing;

/// An owner replaces its token within this time.
const TOKEN_US: i64 = 660_000_000;

/// Starts a copy, which erases a key of each collection and purges some of them. The objects of the original must not change.
fn erase_and_purge(life: &mut Life, start: impl FnOnce() -> Outcome<Box<dyn Site>>) -> Outcome {
    let (bucket, before) = (bucket(life), bucket(life).own());
    let mut site = start()?;
    for (name, log) in life.model.logs.clone() {
        let revisions = ErasedRevisions::All;
        let reason = "a test".to_owned();
        let options = EraseOptions { revisions, reason, in_background: false };
        let erase = |key| site.db().collection(&name).erase(&[&key_text(key)], &options).map(drop);
        let erased = log.live().next().map(|entry| erase(entry.key));
        let purged =
            life.dice.chance(1, 2).then(|| site.db().drop_collection(&name, true).map(drop));
        for result in erased.into_iter().chain(purged) {
            match result {
                Err(error) if error.code() == Code::Retained => {}
                Err(error) if error.detail().contains("--take-over") => {
                    life.count("a copy is refused")
                }
                result => result?,
            }
        }
    }
    // A follower would have stopped waiting for its leader by the last round.
    for _ in 0..3 {
        site.machines().iter().for_each(|machine| machine.clock.advance_us(70_000_000));
        site.run_jobs()?;
    }
    drop(site);
    let mut after = bucket.own();
    let folders = before.folders();
    after.retain(|address| folders.contains(sites::folder_of(address)));
    require!(
        after == before,
        "a copy has changed {:?} to {:?}",
        before.addresses(),
        after.addresses()
    );
    Ok(())
}

/// The same machine with a clock and a seed of its own.
fn twin_of(life: &mut Life, machine: &Machine) -> Machine {
    Machine {
        disk: machine.snapshot().disk,
        ..machine.other(&machine.disk, life.now_us, life.dice.next_u64())
    }
}

/// An operator copies the folder to another machine. A node of a cluster is recovered there, although the cluster continues.
pub fn run_copy(life: &mut Life) -> Outcome {
    settle(life)?;
    let machine = life.pick(&life.site.machines());
    let way = life.way;
    let copy = machine.other(&machine.disk, life.now_us, life.dice.next_u64());
    erase_and_purge(life, || match way {
        Way::Cluster => sites::recover(copy, None),
        Way::Embedded | Way::Server => sites::start(Way::Embedded, copy),
    })?;
    // The original is still the owner.
    settle(life)
}

/// A backup is restored with the same settings. The objects of the trial are deleted afterwards.
pub fn run_trial(life: &mut Life) -> Outcome {
    settle(life)?;
    let backup = backups::back_up(life)?;
    let folders = bucket(life).content().folders();
    let machine = backups::new_machine(life, &backup);
    erase_and_purge(life, || {
        sites::start(Way::Embedded, backups::restore_on(machine, &backup, |options| options)?)
    })?;
    let new = &bucket(life).content().folders() - &folders;
    new.iter().try_for_each(|folder| upkeep::delete_folder(life, folder))
}

/// The objects of a backup with references may have changed since. Its restore must be complete, or say that it is not.
pub fn restore_old(life: &mut Life) -> Outcome {
    let referring = life.backups.iter().filter(|backup| backup.archive.is_some());
    let backup = life.pick(&referring.cloned().collect::<Vec<_>>());
    let mut machine = backups::new_machine(life, &backup);
    machine.bucket = Some(Bucket::inherited(bucket(life).content()));
    machine.archive = Default::default();
    match machine.options().restore(BACKUP, FOLDER, &[]) {
        Ok(_) => backups::compare_restored(life, &backup, machine),
        Err(error) => {
            life.note(error.to_string());
            let is_listed = error.detail().contains("was restored and can be used, but it lacks");
            require!(is_listed, "the restore does not bring back what is intact: {error}");
            Ok(machine.options().read_only(true).open(FOLDER)?.close()?)
        }
    }
}

/// The database refuses to change objects, and names the step that ends this. The operator takes this step.
fn take_over(life: &mut Life) -> Outcome {
    let shard = life.site.engine().database().shard.clone();
    let problem = shard.archiver.run_round(&shard, &|| Ok(()));
    let is_named = problem.as_ref().is_err_and(|error| error.detail().contains("--take-over"));
    require!(
        is_named || life.machine().archive.bring_back,
        "no take-over is demanded: {problem:?}"
    );
    life.note("the operator takes the archive over");
    life.db().archive(&ArchiveOptions { take_over: true, ..Default::default() })?;
    Ok(())
}

/// An earlier snapshot of the machine is started. Neither side can tell the original, so both stop changing objects.
pub fn run_snapshot(life: &mut Life) -> Outcome {
    settle(life)?;
    let snapshot = life.machine().snapshot();
    let objects = bucket(life).own();
    let erased = life.model.erased.len();
    life.advance(TOKEN_US);
    settle(life)?;
    if life.model.erased.len() != erased || bucket(life).own() != objects {
        // The snapshot could not read the records that have expired meanwhile.
        return Ok(());
    }
    let twin = twin_of(life, &snapshot);
    erase_and_purge(life, || sites::start(Way::Embedded, twin))?;
    life.advance(TOKEN_US);
    take_over(life)?;
    settle(life)
}

/// The folder is a stranger until it takes the archive over. Then the one on the old machine is a stranger.
pub fn move_folder(life: &mut Life) -> Outcome {
    settle(life)?;
    let old = life.machine().snapshot();
    let volume = life.dice.next_u64();
    let objects = bucket(life).own();
    life.restart(0, Ending::Close, |machine| {
        machine.disk.set_volume(volume);
        Ok(())
    })?;
    if !life.has_record() || life.dice.chance(1, 2) {
        take_over(life)?;
        let old = twin_of(life, &old);
        erase_and_purge(life, || sites::start(Way::Embedded, old))?;
        return settle(life);
    }
    let (name, key) = pick_archived(life)?;
    life.note(format!("{name}: key {key}"));
    let is_archived = !erasing::numbers_of(life, &name, key).is_disjoint(&documents(life)?);
    match erasing::call(life, &name, key, false) {
        Err(error) if matches!(error.code(), Code::PreconditionFailed | Code::Retained) => {}
        erased => require!(!erased?.is_removed || !is_archived, "a stranger reports a removal"),
    }
    require!(bucket(life).own() == objects, "a stranger has changed objects");
    take_over(life)?;
    erasing::repeat(life, &name, key)?;
    settle(life)
}

/// Two nodes are lost, and the third one has missed an erasure. The recovery finds it in the archive, or in the file of erasures.
pub fn recover(life: &mut Life) -> Outcome {
    settle(life)?;
    if life.may_doubt {
        life.confirm_clock()?;
        settle(life)?;
    }
    let at = life.dice.below(life.site.machines().len() as u64);
    let archived = documents(life)?;
    let stale = life.site.machines()[at as usize].snapshot();
    let before = life.model.clone();
    life.note(format!("from machine {at}"));
    if life.has_record() {
        let (name, key) = pick_archived(life)?;
        erasing::erase(life, &name, key, true)?;
        life.site.run_jobs()?;
        life.advance(6_000_000);
        life.site.run_jobs()?;
    }
    let left = documents(life)?;
    let mut missed = life.model.erased.difference(&before.erased);
    let is_in_archive = missed.all(|number| archived.contains(number) && !left.contains(number));
    let erasures = (!is_in_archive).then(|| life.db().erasures()).transpose()?;
    life.note(format!("with a file of erasures: {}", erasures.is_some()));
    life.site = sites::recover(stale, erasures.as_deref())?;
    (life.losses, life.may_doubt) = (life.losses + 1, true);
    take_over(life)?;
    settle(life)
}
