//! The steps of every life (one simulated history of a database): collections are created, records are
//! written, and time passes.

use blockdb::{CollectionOptions, Db, Record, RequestId};

use super::{Step, collections, erasing};
use crate::check_result::{CheckResult, ensure};
use crate::checks;
use crate::life::{COLLECTION_NAMES, LifeSimulation};
use crate::model::{DAY_US, ModelCollection, ModelRecord, RecordState, key_text, record_document};

pub const STEPS: &[Step] = &[
    Step::new("create a collection", 4, create)
        .possible_if(|life| life.model.collections.len() < COLLECTION_NAMES.len()),
    Step::new("write records", 8, write).possible_if(LifeSimulation::has_collection),
    Step::new("days pass", 3, let_days_pass).possible_if(LifeSimulation::has_collection),
];

/// The periods of retention rules and of idle times, in days.
pub const RETENTION_AND_IDLE_PERIODS_DAYS: [i64; 5] = [3, 20, 90, 400, 2555];

fn create(life: &mut LifeSimulation) -> CheckResult {
    let unused_names =
        COLLECTION_NAMES.into_iter().filter(|name| !life.model.collections.contains_key(*name));
    let name = life.pick_random(&unused_names.collect::<Vec<_>>());
    let mut model_collection = ModelCollection {
        creation_number: life.next_serial_number(),
        has_revisions: life.rng.chance(1, 2),
        has_personal_keys: life.rng.chance(1, 3),
        has_data_subject_field: life.rng.chance(1, 2),
        ..ModelCollection::default()
    };
    let block_records = life.pick_random(&[2, 5, 100]);
    let mut options = CollectionOptions::new().block_records(block_records);
    options = options
        .revisions(model_collection.has_revisions)
        .personal_keys(model_collection.has_personal_keys);
    if model_collection.has_data_subject_field {
        options = options.schema(collections::schema().try_to_object()?);
    }
    if life.rng.chance(1, 3) {
        model_collection.retain_max_days = life.pick_random(&RETENTION_AND_IDLE_PERIODS_DAYS);
        model_collection.retain_min_days = life.pick_random(&[
            0,
            model_collection.retain_max_days / 2,
            model_collection.retain_max_days,
        ]);
        options = options
            .set("retain_min_days", model_collection.retain_min_days)
            .set("retain_max_days", model_collection.retain_max_days);
    }
    life.log_detail(format!("{name}: {model_collection:?}"));
    life.db().create_collection(name, options)?;
    life.model.collections.insert(name.to_owned(), model_collection);
    Ok(())
}

fn write(life: &mut LifeSimulation) -> CheckResult {
    let name = life.pick_collection();
    let db = life.db();
    for _ in 0..=life.rng.next_below(3) {
        write_one(life, &db, &name)?;
    }
    Ok(())
}

/// Writes a record with a new key, or the next revision of an earlier one.
pub fn write_one(life: &mut LifeSimulation, db: &Db, name: &str) -> CheckResult {
    let number = life.next_serial_number();
    let model_collection = life.model.collection_mut(name);
    let mut key_candidates = vec![number; 1 + model_collection.records.len()];
    key_candidates.extend(
        model_collection
            .records
            .iter()
            .filter(|_| model_collection.has_revisions)
            .map(|entry| entry.key),
    );
    let key = life.pick_random(&key_candidates);
    write_with_key(life, db, name, (number, key))
}

/// Writes the record with a new number. Its key is new too if it equals this number.
pub fn write_with_key(
    life: &mut LifeSimulation,
    db: &Db,
    name: &str,
    (number, key): (u64, u64),
) -> CheckResult {
    life.log_detail(format!("{name}: record {number} with the key {key}"));
    let record = match life.has_named_writes {
        true => write_named(db, name, number, key)?,
        false => write_unmodeled(db, name, number, key)?,
    };
    let written_us = life.true_time_us;
    let commit_time_us = record.timestamp.micros();
    life.model.collection_mut(name).records.push(ModelRecord {
        serial_number: number,
        key,
        written_us,
        commit_time_us,
        state: RecordState::Live,
    });
    Ok(())
}

/// Writes a record without a change of the model.
pub fn write_unmodeled(db: &Db, name: &str, number: u64, key: u64) -> blockdb::Result<Record> {
    match key == number {
        true => db.collection(name).insert((key_text(key), record_document(number, key))),
        false => db.collection(name).put(&key_text(key), record_document(number, key), None),
    }
}

/// Like [`write_unmodeled`], with the number of the record as its request id.
pub fn write_named(db: &Db, name: &str, number: u64, key: u64) -> blockdb::Result<Record> {
    let id = RequestId::from_name(&number.to_string())?;
    let document = record_document(number, key);
    match key == number {
        true => db.collection(name).insert_once((key_text(key), document), &id),
        false => db.collection(name).put_once(&key_text(key), document, None, &id),
    }
}

/// The database runs for a long time. Then all records that are due are gone, also from the files.
fn let_days_pass(life: &mut LifeSimulation) -> CheckResult {
    life.correct_clocks()?;
    let days = life.pick_random(&RETENTION_AND_IDLE_PERIODS_DAYS) + 1;
    life.log_detail(format!("{days} days"));
    life.advance_time(days * DAY_US);
    life.running_db.run_expiry_and_jobs()?;
    checks::check_records(life)?;
    if overdue_record(life).is_some() && life.database_may_doubt_clock {
        life.confirm_clock()?;
    }
    ensure!(
        overdue_record(life).is_none(),
        "a record is kept for too long: {:?}",
        overdue_record(life)
    );
    erasing::await_erased_documents_removed_from_files(life)
}

fn overdue_record(life: &LifeSimulation) -> Option<&ModelRecord> {
    let mut model_collections = life.model.collections.values();
    model_collections.find_map(|model_collection| {
        model_collection
            .live_records()
            .find(|entry| model_collection.is_due_for_erasure(entry, life.true_time_us))
    })
}
