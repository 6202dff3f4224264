//! The checks that follow each step of a life, which is one simulated run of a database through years.
//! The module `defences` judges each defence when it inspects the logs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::{Db, Reason, Record, VerifyOptions};
use blockdb_tests::simulation::file_search;

use crate::check_result::{CheckResult, ensure};
use crate::deployments::{DB_FOLDER, Machine, OBJECTS_FOLDER};
use crate::feed_copy::FeedCopy;
use crate::life::LifeSimulation;
use crate::model::{DOCUMENT_MARKER, Model, RecordState, key_text, record_document};
use crate::steps::records;

pub fn check_after_step(life: &mut LifeSimulation) -> CheckResult {
    check_records(life)?;
    check_repetitions(life)?;
    check_feed_copies(life)?;
    check_verify_clean(&life.running_db.leader_db())?;
    life.running_db.check_alarms()?;
    for machine in life.running_db.machines() {
        check_absent_from_files(&machine, DB_FOLDER, &life.model.numbers_absent_from_files)?;
        check_encrypted(&machine, DB_FOLDER)?;
    }
    check_archive(life)
}

/// Checks the consumer that has followed the feed, and a new one. After a restore with a loss, a consumer starts again.
fn check_feed_copies(life: &mut LifeSimulation) -> CheckResult {
    if life.feed_copy.1 != life.lossy_restore_count {
        life.feed_copy = (FeedCopy::default(), life.lossy_restore_count);
    }
    let db = life.db();
    life.feed_copy.0.follow(&db)?;
    FeedCopy::default().follow(&db)
}

/// The master keys of the operator open all objects, and nothing else does. If no node reports a pending
/// removal, no object contains an erased document, and neither does a leftover: the remains of an
/// interrupted write, or a version of a deleted object.
pub fn check_archive(life: &LifeSimulation) -> CheckResult {
    let machine = life.leader_machine();
    let Some(bucket) = &machine.bucket else { return Ok(()) };
    let has_no_pending_removals = |db: &Db| db.database().shard.pending_removal_stats().count == 0;
    let mut removed_numbers = life.model.numbers_absent_from_files.clone();
    if life.running_db.node_dbs().iter().all(has_no_pending_removals) {
        removed_numbers.extend(&life.model.erased_serial_numbers);
    }
    check_absent_from_archive(&machine, &removed_numbers)?;
    if !machine.master_key_numbers.is_empty() {
        let found = document_numbers_in_files(&bucket.active_files(None)?, OBJECTS_FOLDER);
        ensure!(found.is_empty(), "objects are readable without the master key: {found:?}");
    }
    Ok(())
}

/// No object of the database, and no leftover of one, contains the documents with these numbers.
pub fn check_absent_from_archive(machine: &Machine, numbers: &BTreeSet<u64>) -> CheckResult {
    let mut found = document_numbers_in_files(&machine.decrypted_objects()?, OBJECTS_FOLDER);
    found.retain(|(number, _)| numbers.contains(number));
    ensure!(found.is_empty(), "the archive still contains erased documents: {found:?}");
    Ok(())
}

/// No protected record is gone, and no erased one is back. Notes the records that have expired.
pub fn check_records(life: &mut LifeSimulation) -> CheckResult {
    let db = life.db();
    let missing_numbers = compare_with_life_model(life, &db)?;
    if !missing_numbers.is_empty() {
        life.log_detail(format!(
            "the records {missing_numbers:?} have gone by a rule or an earlier request"
        ));
        life.count_event("gone by a rule");
        erase_expired_records(life)?;
        for model_collection in life.model.collections.values() {
            let expirable = model_collection
                .live_records()
                .filter(|entry| model_collection.may_expire(entry, life.true_time_us));
            life.model.expired.extend(
                expirable.map(|it| it.serial_number).filter(|it| missing_numbers.contains(it)),
            );
        }
        life.model.mark_erased(&missing_numbers);
    }
    Ok(())
}

/// Repeats the first and the last write of each collection. A live record is returned, and an erased one does not come back.
fn check_repetitions(life: &mut LifeSimulation) -> CheckResult {
    let mut events = Vec::new();
    for (name, collection) in life.model.collections.iter().filter(|_| life.has_named_writes) {
        for entry in collection.records.first().into_iter().chain(collection.records.last()) {
            let result = records::write_named(&life.db(), name, entry.serial_number, entry.key);
            let is_erased = entry.state == RecordState::Erased;
            let is_right = match &result {
                Ok(record) => !is_erased && record.timestamp.micros() == entry.commit_time_us,
                // The erased write of a user's token cannot be compared with this one.
                Err(error) if error.reason() == Some(Reason::RequestIdReused) => {
                    is_erased && error.detail().contains("another token")
                }
                // An insert of such a write can also be refused for its key.
                Err(error) => {
                    is_erased
                        && matches!(
                            error.reason(),
                            Some(Reason::AlreadyCommitted | Reason::KeyErased)
                        )
                }
            };
            ensure!(is_right, "the repetition of {entry:?} in {name} gives {result:?}");
            events.push(if is_erased {
                "an erased write is repeated"
            } else {
                "a write is repeated"
            });
        }
    }
    events.into_iter().for_each(|event| life.count_event(event));
    Ok(())
}

/// Reads hide expired records before the hourly job erases them. The model has no state for that, so this does the job.
pub fn erase_expired_records(life: &LifeSimulation) -> CheckResult {
    let leader_db = life.running_db.leader_db();
    let shard = &leader_db.database().shard;
    for name in life.model.collections.keys() {
        shard.erase_expired_now(shard.snapshot().by_name(name)?.collection.id)?;
    }
    Ok(())
}

/// Compares `db` with the model. Returns the records that it lacks, if it may lack them.
pub fn compare_with_life_model(life: &LifeSimulation, db: &Db) -> CheckResult<BTreeSet<u64>> {
    compare_with_model(&life.model, life.true_time_us, db)
}

/// [`compare_with_life_model`] with any model, at the true time `now_us`.
pub fn compare_with_model(model: &Model, now_us: i64, db: &Db) -> CheckResult<BTreeSet<u64>> {
    let names: Vec<String> = db.collections("")?.into_iter().map(|info| info.name).collect();
    ensure!(names.iter().eq(model.collections.keys()), "the collections are {names:?}");
    let mut missing = BTreeSet::new();
    for (name, model_collection) in &model.collections {
        let mut stored_records =
            records_by_serial_number(db.collection(name).revisions(None, None)?)?;
        for entry in &model_collection.records {
            match stored_records.remove(&entry.serial_number) {
                Some(record) => {
                    ensure!(
                        entry.state != RecordState::Erased,
                        "an erased record is back: {entry:?}"
                    );
                    let is_same = record.key == key_text(entry.key)
                        && record.document == record_document(entry.serial_number, entry.key);
                    ensure!(is_same, "{entry:?} has changed to {}", record.to_json());
                }
                None if entry.state == RecordState::Erased => {}
                None => {
                    ensure!(
                        model_collection.may_lose(entry, now_us),
                        "a record of {name} is gone at {now_us}, but must be kept: {entry:?}; minimum {}, maximum {}, {:?}",
                        model_collection.retain_min_days,
                        model_collection.retain_max_days,
                        model_collection.holds
                    );
                    missing.insert(entry.serial_number);
                }
            }
        }
        ensure!(
            stored_records.is_empty(),
            "{name} has records of another history: {:?}",
            stored_records.keys()
        );
    }
    Ok(missing)
}

/// Collects records by the numbers in their documents.
pub fn records_by_serial_number(
    records: impl Iterator<Item = blockdb::Result<Record>>,
) -> CheckResult<BTreeMap<u64, Record>> {
    let mut found = BTreeMap::new();
    for record in records {
        let record = record?;
        let number = record.document.get("n")?.and_then(|number| number.as_i64());
        let number = number.expect("each document has a number").unsigned_abs();
        ensure!(found.insert(number, record).is_none(), "the record {number} is there twice");
    }
    Ok(found)
}

/// `verify` finds no fault in an honest database.
pub fn check_verify_clean(db: &Db) -> CheckResult {
    let report =
        db.verify(&VerifyOptions { threads: 1, ..VerifyOptions::default() }, &|_, _| {})?;
    ensure!(report.is_clean(), "a false alarm of verify: {:?}", report.faults);
    Ok(())
}

/// No file of a folder contains the documents with these numbers. The log of an encrypted database is not searched.
pub fn check_absent_from_files(
    machine: &Machine,
    folder: &str,
    numbers: &BTreeSet<u64>,
) -> CheckResult {
    if numbers.is_empty() {
        return Ok(());
    }
    let mut found = document_numbers_in_files(&machine.decrypted_folder(folder)?, folder);
    found.retain(|(number, _)| numbers.contains(number));
    ensure!(found.is_empty(), "files still contain erased documents: {found:?}");
    Ok(())
}

/// On a machine with a master key, no file of a folder contains a readable document.
pub fn check_encrypted(machine: &Machine, folder: &str) -> CheckResult {
    if machine.master_key_numbers.is_empty() {
        return Ok(());
    }
    let found = document_numbers_in_files(&machine.disk, folder);
    ensure!(found.is_empty(), "documents are readable without the master key: {found:?}");
    Ok(())
}

/// The numbers of the documents in the files of a folder.
pub fn document_numbers_in_files(disk: &SimDisk, folder: &str) -> BTreeSet<(u64, PathBuf)> {
    let mut found = BTreeSet::new();
    for path in disk.files().into_iter().filter(|path| path.starts_with(Path::new(folder))) {
        let bytes = file_search::raw_and_decompressed_bytes(disk, &path);
        for offset in memchr::memchr_iter(b'~', &bytes) {
            let Some(rest) = bytes[offset..].strip_prefix(DOCUMENT_MARKER.as_bytes()) else {
                continue;
            };
            let (digits, rest) =
                rest.split_at(rest.iter().take_while(|it| it.is_ascii_digit()).count());
            let number = String::from_utf8_lossy(digits).parse().ok();
            // Compression can cut a text. Its frame is searched too.
            found.extend(number.filter(|_| rest.starts_with(b"~")).map(|it| (it, path.clone())));
        }
    }
    found
}
