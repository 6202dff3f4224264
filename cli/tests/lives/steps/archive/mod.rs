//! The steps of a life (one simulated history of a database) with an archive. `maintenance.rs` has those of its
//! operator, `faults.rs` those of its bucket, and `copies.rs` those with a second copy of the database.
//! The steps of all other features meet archived segments too.

mod copies;
mod faults;
mod maintenance;

use std::collections::BTreeSet;

use blockdb::internals::host::simulated::SeededRng;
use blockdb::internals::shard::archive::ArchiveProgress;
use blockdb::{ArchiveSettings, Db};

use super::{Step, erasing, records};
use crate::check_result::{CheckResult, Failure};
use crate::checks;
use crate::deployments::{Bucket, OBJECTS_FOLDER, STORE_URLS};
use crate::life::LifeSimulation;

pub const STEPS: &[Step] = &[
    Step::new("segments move to the archive", 10, move_segments)
        .possible_if(has_archive_and_collection),
    Step::new("two keys are erased within seconds", 3, erase_two)
        .possible_if(has_records_and_objects),
    Step::new("the settings of the archive change", 2, maintenance::change_settings)
        .possible_if(has_archive),
    Step::new("the archive is brought back", 1, maintenance::move_segments_back)
        .possible_if(is_archiving),
    Step::new("unused objects are deleted", 2, maintenance::delete_unused_objects)
        .possible_if(has_archive_and_collection),
    Step::new("the master key is replaced", 3, maintenance::replace_master_key).possible_if(
        |life| {
            has_archive_and_collection(life) && !life.leader_machine().master_key_numbers.is_empty()
        },
    ),
    Step::new("the bucket keeps remains", 2, faults::add_leftovers)
        .possible_if(has_records_and_objects),
    Step::new("the bucket is away", 4, faults::simulate_outage)
        .possible_if(has_archive_and_collection),
    Step::new("the bucket hangs", 1, faults::simulate_hang).possible_if(has_records_and_objects),
    Step::new("an object is lost", 3, faults::lose_object).possible_if(is_archiving),
    Step::new("a copy erases and purges", 2, copies::erase_on_copied_folder)
        .possible_if(has_records_and_objects),
    Step::new("a trial restore erases and purges", 1, copies::erase_on_trial_restore)
        .possible_if(has_records_and_objects),
    Step::new("an old backup meets the archive of today", 8, copies::restore_old_backup)
        .possible_if(|life| life.backups.iter().any(|backup| backup.referenced_objects.is_some())),
    Step::new("a snapshot erases and purges", 1, copies::erase_on_snapshot)
        .possible_if(|life| is_archiving(life) && has_records_and_objects(life))
        .not_in_cluster(),
    Step::new("the folder moves to another machine", 1, copies::move_folder)
        .possible_if(|life| is_archiving(life) && has_records_and_objects(life))
        .not_in_cluster(),
    Step::new("the cluster is recovered", 1, copies::recover_cluster)
        .possible_if(|life| {
            has_records_and_objects(life)
                && life.has_correct_clock()
                && life.running_db.machines().len() > 1
        })
        .only_in_cluster(),
];

/// After this time, each closed segment is due.
const SEGMENT_DUE_US: i64 = 70_000_000;
/// The pauses before the rounds of background work that [`run_jobs_until`] runs. A follower waits two minutes for its leader.
const ROUND_PAUSES_SECONDS: [i64; 20] =
    [6, 4, 4, 4, 4, 4, 8, 8, 8, 8, 30, 30, 30, 30, 30, 30, 30, 30, 30, 30];

/// Random settings with which segments move.
pub fn random_settings(rng: &mut SeededRng) -> ArchiveSettings {
    let mut pick =
        |choices: &[&str]| choices[rng.next_below(choices.len() as u64) as usize].to_owned();
    ArchiveSettings {
        place: pick(&[STORE_URLS[0], STORE_URLS[0], STORE_URLS[1]]),
        after: pick(&["0s", "1m"]),
        backups: pick(&["", "copies", "references", "references"]),
        ..ArchiveSettings::default()
    }
}

/// Whether the life has an archive.
pub fn has_archive(life: &LifeSimulation) -> bool {
    life.leader_machine().bucket.is_some()
}

fn has_archive_and_collection(life: &LifeSimulation) -> bool {
    has_archive(life) && life.has_collection()
}

/// Whether segments move to the archive, and some have done so.
fn is_archiving(life: &LifeSimulation) -> bool {
    has_archive_and_collection(life)
        && life.leader_machine().archive_settings.moves_segments()
        && has_objects(life)
}

fn has_objects(life: &LifeSimulation) -> bool {
    !sim_bucket(life).active_content().objects.is_empty()
}

/// Whether the database has records and objects.
fn has_records_and_objects(life: &LifeSimulation) -> bool {
    has_archive(life) && life.has_live_record() && has_objects(life)
}

fn sim_bucket(life: &LifeSimulation) -> Bucket {
    life.leader_machine().bucket.expect("the step needs an archive")
}

/// The serial numbers of the documents in objects, old object versions and files of interrupted writes.
fn archived_serial_numbers(life: &LifeSimulation) -> CheckResult<BTreeSet<u64>> {
    let found = checks::document_numbers_in_files(
        &life.leader_machine().decrypted_objects()?,
        OBJECTS_FOLDER,
    );
    Ok(found.into_iter().map(|(number, _)| number).collect())
}

/// The collection and the key of a record. If possible, an object has its document.
fn pick_archived(life: &mut LifeSimulation) -> CheckResult<(String, u64)> {
    let found = archived_serial_numbers(life)?;
    let mut keys = Vec::new();
    for (name, model_collection) in &life.model.collections {
        let archived =
            model_collection.live_records().filter(|entry| found.contains(&entry.serial_number));
        keys.extend(archived.map(|entry| (name.clone(), entry.key)));
    }
    Ok(if keys.is_empty() { life.pick_record() } else { life.pick_random(&keys) })
}

/// Writes enough blocks to close a segment.
fn close_segment(life: &mut LifeSimulation) -> CheckResult {
    let name = life.pick_collection();
    let db = life.db();
    for _ in 0..3 {
        (0..=life.rng.next_below(2)).try_for_each(|_| records::write_one(life, &db, &name))?;
        life.running_db.leader_db().database().shard.seal_all()?;
    }
    Ok(())
}

/// Runs rounds of background work until `pending_work` returns `None` for each node.
fn run_jobs_until(
    life: &mut LifeSimulation,
    pending_work: impl Fn(&Db) -> CheckResult<Option<String>>,
) -> CheckResult {
    let mut pending = Vec::new();
    for pause_s in ROUND_PAUSES_SECONDS {
        life.advance_time(pause_s * 1_000_000);
        life.running_db.run_expiry_and_jobs()?;
        pending =
            life.running_db.node_dbs().iter().map(&pending_work).collect::<CheckResult<_>>()?;
        if pending.iter().all(Option::is_none) {
            return checks::check_records(life);
        }
    }
    Err(Failure(format!("after minutes, the nodes still wait: {pending:?}")))
}

/// Lets time pass until all segments have moved and all removals are complete.
fn await_archive_idle(life: &mut LifeSimulation) -> CheckResult {
    life.advance_time(SEGMENT_DUE_US);
    run_jobs_until(life, |db| {
        let shard = &db.database().shard;
        Ok(match (shard.archiver.run_round(shard, &|| Ok(())), shard.pending_removal_stats()) {
            (Ok(ArchiveProgress::Idle), removals) if removals.count == 0 => None,
            other => Some(format!("{other:?}")),
        })
    })
}

fn move_segments(life: &mut LifeSimulation) -> CheckResult {
    close_segment(life)?;
    await_archive_idle(life)
}

/// In a cluster, the second erasure comes while the followers wait for the objects of the first one.
fn erase_two(life: &mut LifeSimulation) -> CheckResult {
    let before = archived_serial_numbers(life)?;
    let (name, key) = pick_archived(life)?;
    let in_background = true;
    erasing::erase(life, &name, key, in_background)?;
    // Each node notices the erasure, and begins its removal some seconds later.
    life.running_db.run_jobs()?;
    life.advance_time(6_000_000);
    life.running_db.run_jobs()?;
    checks::check_records(life)?;
    if life.has_live_record() {
        let (name, key) = pick_archived(life)?;
        erasing::erase(life, &name, key, true)?;
    }
    await_archive_idle(life)?;
    if !before.is_subset(&archived_serial_numbers(life)?) {
        life.count_event("a document has left the archive");
    }
    erasing::await_erased_documents_removed_from_files(life)
}
