//! A step of a life (one simulated history of a database): a restore to a moment between backups.

use blockdb::{ArchiveSettings, Timestamp};

use super::backups::{self, BACKUP_FOLDER};
use super::{Step, access, records};
use crate::check_result::{CheckResult, ensure};
use crate::checks;
use crate::deployments::{Bucket, DB_FOLDER};
use crate::life::LifeSimulation;

pub const STEPS: &[Step] =
    // The number is the weight of the step in the random choice.
    &[Step::new("restore to a moment", 3, restore_to_moment)
        .possible_if(LifeSimulation::has_live_record)];

/// The result has exactly the records until a random moment, except for those that were erased since.
fn restore_to_moment(life: &mut LifeSimulation) -> CheckResult {
    let backup = backups::back_up(life)?;
    let entries =
        life.model.collections.values().flat_map(|model_collection| &model_collection.records);
    let times: Vec<i64> = entries.map(|entry| entry.commit_time_us).collect();
    let time_us = life.pick_random(&times) + life.pick_random(&[-1, 0, 500_000]);
    life.log_detail(format!("at {time_us}"));
    let mut machine =
        life.leader_machine().copy_with_disk(&backup.disk, life.true_time_us, life.rng.next_u64());
    machine.bucket = backup.referenced_objects.clone().map(Bucket::with_content_for_restore);
    machine.archive_settings = ArchiveSettings::default();
    let report =
        machine.options().restore_at(BACKUP_FOLDER, DB_FOLDER, Timestamp::from_micros(time_us))?;

    let db = machine.options().open(DB_FOLDER)?;
    for (name, model_collection) in &life.model.collections {
        // Before its first record, another collection may have had the name.
        if model_collection.records.first().is_none_or(|first| first.commit_time_us > time_us) {
            continue;
        }
        let expected =
            model_collection.live_records().filter(|entry| entry.commit_time_us <= time_us);
        let expected: Vec<u64> = expected.map(|entry| entry.serial_number).collect();
        let found = checks::records_by_serial_number(db.collection(name).revisions(None, None)?)?;
        ensure!(
            found.keys().eq(&expected),
            "{name} has {:?} instead of {expected:?}",
            found.keys()
        );
        // The names until the moment are restored with their records.
        let last = model_collection.live_records().filter(|it| it.commit_time_us <= time_us).last();
        if let Some(entry) = last.filter(|_| life.has_named_writes) {
            let record = records::write_named(&db, name, entry.serial_number, entry.key)?;
            ensure!(found.get(&entry.serial_number) == Some(&record), "{entry:?} is stored again");
        }
        let collection_report = report.collections.iter().find(|restored| restored.name == *name);
        ensure!(
            collection_report.is_some_and(|it| it.records == expected.len() as u64),
            "{name} has {expected:?}, unlike {report:?}"
        );
    }
    for token in life.model.tokens.iter().filter(|token| token.is_revoked) {
        ensure!(access::log_in(&db, token).is_err(), "the revoked {token:?} is valid again");
    }
    checks::check_absent_from_files(&machine, DB_FOLDER, &life.model.erased_serial_numbers)?;
    checks::check_verify_clean(&db)
}
