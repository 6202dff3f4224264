//! The steps of a life with an archive. `upkeep.rs` has those of its operator, `faults.rs` those of its bucket, and `copies.rs`
//! those with a second copy of the database. The steps of all other features meet archived segments too.

mod copies;
mod faults;
mod upkeep;

use std::collections::BTreeSet;

use blockdb::internals::host::simulated::SeededRng;
use blockdb::internals::shard::archive::ArchiveProgress;
use blockdb::{ArchiveSettings, Db};

use super::{Step, erasing, records};
use crate::checks;
use crate::life::Life;
use crate::outcome::{Failure, Outcome};
use crate::sites::{Bucket, OBJECTS, PLACES};

pub const STEPS: &[Step] = &[
    Step::new("segments move to the archive", 10, move_segments).when(can_grow),
    Step::new("two keys are erased within seconds", 3, erase_two).when(has_documents),
    Step::new("the settings of the archive change", 2, upkeep::change_settings).when(exists),
    Step::new("the archive is brought back", 1, upkeep::bring_back).when(is_filling),
    Step::new("unused objects are deleted", 2, upkeep::clean).when(can_grow),
    Step::new("the master key is replaced", 3, upkeep::replace_master_key)
        .when(|life| can_grow(life) && !life.machine().masters.is_empty()),
    Step::new("the bucket keeps remains", 2, faults::leave_remains).when(has_documents),
    Step::new("the bucket is away", 4, faults::outage).when(can_grow),
    Step::new("the bucket hangs", 1, faults::hang).when(has_documents),
    Step::new("an object is lost", 3, faults::lose_object).when(is_filling),
    Step::new("a copy erases and purges", 2, copies::run_copy).when(has_documents),
    Step::new("a trial restore erases and purges", 1, copies::run_trial).when(has_documents),
    Step::new("an old backup meets the archive of today", 8, copies::restore_old)
        .when(|life| life.backups.iter().any(|backup| backup.archive.is_some())),
    Step::new("a snapshot erases and purges", 1, copies::run_snapshot)
        .when(|life| is_filling(life) && has_documents(life))
        .not_in_cluster(),
    Step::new("the folder moves to another machine", 1, copies::move_folder)
        .when(|life| is_filling(life) && has_documents(life))
        .not_in_cluster(),
    Step::new("the cluster is recovered", 1, copies::recover)
        .when(|life| {
            has_documents(life) && life.has_right_clock() && life.site.machines().len() > 1
        })
        .only_in_cluster(),
];

/// After this time, each closed segment is due.
const DUE_US: i64 = 70_000_000;
/// The pauses before the rounds of background work that [`work_until`] runs. A follower waits two minutes for its leader.
const PAUSES_S: [i64; 20] = [6, 4, 4, 4, 4, 4, 8, 8, 8, 8, 30, 30, 30, 30, 30, 30, 30, 30, 30, 30];

/// Random settings with which segments move.
pub fn settings(dice: &mut SeededRng) -> ArchiveSettings {
    let mut pick = |choices: &[&str]| choices[dice.below(choices.len() as u64) as usize].to_owned();
    ArchiveSettings {
        place: pick(&[PLACES[0], PLACES[0], PLACES[1]]),
        after: pick(&["0s", "1m"]),
        backups: pick(&["", "copies", "references", "references"]),
        ..ArchiveSettings::default()
    }
}

/// Whether the life has an archive.
pub fn exists(life: &Life) -> bool {
    life.machine().bucket.is_some()
}

fn can_grow(life: &Life) -> bool {
    exists(life) && life.has_collection()
}

/// Whether segments move to the archive, and some have done so.
fn is_filling(life: &Life) -> bool {
    can_grow(life) && life.machine().archive.moves_segments() && has_objects(life)
}

fn has_objects(life: &Life) -> bool {
    !bucket(life).own().objects.is_empty()
}

/// Whether the database has records and objects.
fn has_documents(life: &Life) -> bool {
    exists(life) && life.has_record() && has_objects(life)
}

fn bucket(life: &Life) -> Bucket {
    life.machine().bucket.expect("the step needs an archive")
}

/// The numbers of the documents in objects and remains.
fn documents(life: &Life) -> Outcome<BTreeSet<u64>> {
    let found = checks::documents_in(&life.machine().decrypted_objects()?, OBJECTS);
    Ok(found.into_iter().map(|(number, _)| number).collect())
}

/// The collection and the key of a record. If possible, an object has its document.
fn pick_archived(life: &mut Life) -> Outcome<(String, u64)> {
    let found = documents(life)?;
    let mut keys = Vec::new();
    for (name, log) in &life.model.logs {
        let archived = log.live().filter(|entry| found.contains(&entry.number));
        keys.extend(archived.map(|entry| (name.clone(), entry.key)));
    }
    Ok(if keys.is_empty() { life.pick_record() } else { life.pick(&keys) })
}

/// Writes enough blocks to close a segment.
fn close_segment(life: &mut Life) -> Outcome {
    let name = life.pick_collection();
    let db = life.db();
    for _ in 0..3 {
        (0..=life.dice.below(2)).try_for_each(|_| records::write_one(life, &db, &name))?;
        life.site.engine().database().shard.seal_all()?;
    }
    Ok(())
}

/// Runs rounds of background work until `obstacle` returns `None` for each node.
fn work_until(life: &mut Life, obstacle: impl Fn(&Db) -> Outcome<Option<String>>) -> Outcome {
    let mut left = Vec::new();
    for pause_s in PAUSES_S {
        life.advance(pause_s * 1_000_000);
        life.site.work()?;
        left = life.site.engines().iter().map(&obstacle).collect::<Outcome<_>>()?;
        if left.iter().all(Option::is_none) {
            return checks::records(life);
        }
    }
    Err(Failure(format!("after minutes, the nodes still wait: {left:?}")))
}

/// Lets time pass until all segments have moved and all removals are complete.
fn settle(life: &mut Life) -> Outcome {
    life.advance(DUE_US);
    work_until(life, |db| {
        let shard = &db.database().shard;
        Ok(match (shard.archiver.run_round(shard, &|| Ok(())), shard.waiting_removals()) {
            (Ok(ArchiveProgress::Idle), removals) if removals.count == 0 => None,
            other => Some(format!("{other:?}")),
        })
    })
}

fn move_segments(life: &mut Life) -> Outcome {
    close_segment(life)?;
    settle(life)
}

/// In a cluster, the second erasure comes while the followers wait for the objects of the first one.
fn erase_two(life: &mut Life) -> Outcome {
    let before = documents(life)?;
    let (name, key) = pick_archived(life)?;
    erasing::erase(life, &name, key, true)?;
    // Each node notices the erasure, and begins its removal some seconds later.
    life.site.run_jobs()?;
    life.advance(6_000_000);
    life.site.run_jobs()?;
    checks::records(life)?;
    if life.has_record() {
        let (name, key) = pick_archived(life)?;
        erasing::erase(life, &name, key, true)?;
    }
    settle(life)?;
    if !before.is_subset(&documents(life)?) {
        life.count("a document has left the archive");
    }
    erasing::await_removal(life)
}
