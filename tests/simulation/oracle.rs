//! Checks the content of a database. It must match one of the states that its history allows, byte for byte, and
//! everything must verify. All suites use this module for the check.

use std::collections::BTreeMap;
use std::sync::Arc;

use blockdb::document::{Timestamp, Value};
use blockdb::internals::collection::SYSTEM_COLLECTION_NAME;
use blockdb::{
    BlockInfo, Code, Collection, CollectionInfo, CollectionOptions, Db, Record, VerifyOptions, doc,
};

use super::SimMachine;
use super::history::AckHistory;
use super::model::{DatabaseModel, ModelCollection, ModelEffect, ModelRecord, WriteAck};

/// How thoroughly an image is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OracleDepth {
    /// The database opens, has an allowed state, and verifies.
    Recovery,
    /// In addition, read-only openings before and after change no byte, and the database accepts new writes.
    ContinuedUse,
}

/// Checks a disk after a crash and returns the state found.
pub fn check_recovery(
    machine: &SimMachine,
    history: &AckHistory,
    depth: OracleDepth,
) -> Result<DatabaseModel, String> {
    let machine = &machine.with_master_keys(history);
    if depth == OracleDepth::ContinuedUse {
        check_read_only(machine, history)
            .map_err(|failure| format!("opening read-only first: {failure}"))?;
    }
    let db = machine.open().map_err(|error| format!("it does not open: {error}"))?;
    let actual = find_matching_state(&db, history)?;
    check_encryption(&db, history)?;
    check_known_blocks(&db, &actual)?;
    verify(&db)?;
    if depth == OracleDepth::ContinuedUse {
        check_continued_use(machine, db, &actual)
            .map_err(|failure| format!("living on: {failure}"))?;
    }
    Ok(actual)
}

/// Checks that opening for writing restored every block that was ever returned to a caller.
fn check_known_blocks(db: &Db, actual: &DatabaseModel) -> Result<(), String> {
    for (name, expected) in &actual.collections {
        let info = db.collection(name).describe().map_err(|error| format!("{name}: {error}"))?;
        if info.blocks < expected.returned_blocks.len() as u64 {
            let known = expected.returned_blocks.len();
            return Err(format!(
                "collection {name} has {} blocks, {known} were sealed",
                info.blocks
            ));
        }
    }
    Ok(())
}

/// Checks that all files are still encrypted, if that was acknowledged.
fn check_encryption(db: &Db, history: &AckHistory) -> Result<(), String> {
    let status =
        db.database().encryptor().status().map_err(|error| format!("encryption: {error}"))?;
    // Files of an earlier master key wait for the next encryption. Plain files must never be accepted again.
    let may_be_plain = db.database().encryptor().accepts_plain_files();
    let has_lost_encryption = may_be_plain.map_err(|error| format!("encryption: {error}"))?
        || (status.files_left > 0 && !history.has_master_key_changed);
    if history.is_encrypted && (!status.is_encrypted || has_lost_encryption) {
        Err(format!("the database was encrypted, and now it is {status:?}"))
    } else {
        Ok(())
    }
}

/// Checks that a read-only opening shows an allowed state and changes no byte.
fn check_read_only(machine: &SimMachine, history: &AckHistory) -> Result<(), String> {
    let before = machine.files();
    match machine.open_read_only() {
        Ok(db) => {
            find_matching_state(&db, history)?;
            verify(&db)?;
        }
        Err(_) if !history.was_ever_opened => {}
        Err(error) => return Err(error.to_string()),
    }
    check_same_files(&before, &machine.files())
}

fn check_same_files(
    before: &[(String, Vec<u8>)],
    after: &[(String, Vec<u8>)],
) -> Result<(), String> {
    let names = |files: &[(String, Vec<u8>)]| {
        files.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>()
    };
    if names(before) != names(after) {
        return Err(format!("files changed from {:?} to {:?}", names(before), names(after)));
    }
    match before.iter().zip(after).find(|(before, after)| before != after) {
        Some(((name, _), _)) => Err(format!("bytes of {name} changed")),
        None => Ok(()),
    }
}

/// Checks that the database accepts new writes, closes, and shows them to a read-only opening that changes no byte. An
/// encryption can continue.
fn check_continued_use(machine: &SimMachine, db: Db, actual: &DatabaseModel) -> Result<(), String> {
    if !machine.master_keys.is_empty() {
        let status = db.database().encryptor().encrypt(&mut |_| {});
        let status = status.map_err(|error| format!("encrypting: {error}"))?;
        if !status.is_encrypted || status.files_left > 0 {
            return Err(format!("the encryption ended with {status:?}"));
        }
    }
    let mut model = actual.clone();
    let mut write = |name: &str, key: &str| {
        let body = doc! { "written": "after the crash" };
        let record = db.collection(name).insert((key, body.clone()));
        let record = record.map_err(|error| format!("inserting into {name}: {error}"))?;
        let ack = Some(WriteAck { seq: record.seq, timestamp: Some(record.timestamp) });
        let key = key.to_owned();
        let entries =
            vec![ModelRecord { key, revision: 1, body, ack, transaction: None, is_erased: false }];
        model.apply(&ModelEffect::Append { name: name.to_owned(), entries });
        Ok::<_, String>(())
    };
    for name in actual.collections.keys().take(2) {
        // An earlier check may already have written this record.
        if actual.collections[name].newest("~judge").is_some() {
            continue;
        }
        write(name, "~judge")?;
    }
    let created = db.create_collection("judge", CollectionOptions::new());
    created.map_err(|error| format!("creating a collection: {error}"))?;
    model.apply(&ModelEffect::Create { name: "judge".to_owned(), settings: Vec::new() });
    compare_with_model(&db, &model)?;
    db.run_background().map_err(|error| format!("background work: {error}"))?;
    db.close().map_err(|error| format!("closing: {error}"))?;
    drop(db);

    let before = machine.files();
    let db = machine.open_read_only().map_err(|error| format!("opening again: {error}"))?;
    compare_with_model(&db, &model)?;
    verify(&db)?;
    drop(db);
    check_same_files(&before, &machine.files())
}

/// Returns the allowed state that matches the content of the database.
pub fn find_matching_state(db: &Db, history: &AckHistory) -> Result<DatabaseModel, String> {
    let mut first_mismatch = None;
    let mut count = 0;
    for state in history.allowed_states() {
        count += 1;
        match compare_with_model(db, &state) {
            Ok(()) => return Ok(state),
            Err(failure) => first_mismatch = first_mismatch.or(Some(failure)),
        }
    }
    Err(format!(
        "none of {count} allowed states; from the first it differs: {}",
        first_mismatch.unwrap_or_default()
    ))
}

/// Verifies the whole database.
pub fn verify(db: &Db) -> Result<(), String> {
    let report = db.verify(&VerifyOptions::default(), &|_, _| {});
    let report = report.map_err(|error| format!("verify fails: {error}"))?;
    if report.is_clean() { Ok(()) } else { Err(format!("verify finds {:?}", report.faults)) }
}

/// Compares everything that a reader can see with the model.
pub fn compare_with_model(db: &Db, model: &DatabaseModel) -> Result<(), String> {
    let infos = db.collections("").map_err(|error| format!("collections: {error}"))?;
    let names: Vec<&str> = infos.iter().map(|info| info.name.as_str()).collect();
    let expected: Vec<&str> = model.collections.keys().map(String::as_str).collect();
    if names != expected {
        return Err(format!("collections are {names:?}, expected {expected:?}"));
    }
    let system = db.collection(SYSTEM_COLLECTION_NAME).describe();
    let system_records = system.map_err(|error| format!("_system: {error}"))?.records;
    // Each pair of signing keys has a record too. The first is written when the database is first opened for writing.
    let key_pairs =
        db.database().keys().recorded_key_pairs().map_err(|error| format!("keys: {error}"))?;
    let expected = model.admin_op_count + key_pairs.len() as u64;
    if system_records != expected {
        return Err(format!("_system holds {system_records} records, expected {expected}"));
    }
    let mut commit_times = CommitTimes::new();
    for (info, expected) in infos.iter().zip(model.collections.values()) {
        let check = CollectionCheck { collection: db.collection(&info.name), info, expected };
        check
            .compare(&mut commit_times)
            .map_err(|failure| format!("collection {}: {failure}", info.name))?;
    }
    Ok(())
}

/// The commit time of each transaction, taken from the first of its records.
type CommitTimes = BTreeMap<String, Timestamp>;

/// A collection and its expected content.
struct CollectionCheck<'a> {
    collection: Collection,
    info: &'a CollectionInfo,
    expected: &'a Arc<ModelCollection>,
}

impl CollectionCheck<'_> {
    fn compare(&self, commit_times: &mut CommitTimes) -> Result<(), String> {
        self.check_sequence(commit_times)?;
        self.check_counts()?;
        self.check_keys()?;
        self.check_settings()?;
        self.check_chain()
    }

    /// Compares all revisions of all records, in sequence order. The records of one transaction must have the same time
    /// in all collections.
    fn check_sequence(&self, commit_times: &mut CommitTimes) -> Result<(), String> {
        let mut expected = self.expected.readable_records();
        let records = self.collection.revisions(None, None).map_err(|error| error.to_string())?;
        let mut count = 0;
        let mut last = None::<Record>;
        for record in records {
            let record = record.map_err(|error| format!("record {count}: {error}"))?;
            let model_record = expected.next().ok_or_else(|| {
                format!("{} {} too much, expected {count} records", record.key, record.revision)
            })?;
            check_record(&record, model_record)?;
            if last.is_some_and(|last| last.seq >= record.seq || last.timestamp > record.timestamp)
            {
                return Err(format!("seq or time went back at {record:?}"));
            }
            if let Some(id) = &record.transaction {
                let time = *commit_times.entry(id.clone()).or_insert(record.timestamp);
                if time != record.timestamp {
                    return Err(format!("{record:?} is of a transaction committed at {time}"));
                }
            }
            last = Some(record);
            count += 1;
        }
        match expected.next() {
            None => Ok(()),
            Some(missing) => Err(format!("{count} records, and {} is missing", missing.key)),
        }
    }

    fn check_counts(&self) -> Result<(), String> {
        let keys = self.expected.newest_by_key().count() as u64;
        let count = self.collection.count().map_err(|error| format!("count: {error}"))?;
        let actual = (count, self.info.keys, self.info.records);
        let expected = (keys, keys, self.expected.records.len() as u64);
        if actual == expected {
            Ok(())
        } else {
            Err(format!("count, keys and records are {actual:?}, expected {expected:?}"))
        }
    }

    /// Compares the records by key: a full scan, and lookups of some keys.
    fn check_keys(&self) -> Result<(), String> {
        let mut expected = self.expected.newest_by_key();
        for record in self.collection.scan(..) {
            let record = record.map_err(|error| format!("scan: {error}"))?;
            let model_record =
                expected.next().ok_or_else(|| format!("scan shows {} too much", record.key))?;
            check_record(&record, model_record).map_err(|failure| format!("scan: {failure}"))?;
        }
        if let Some(model_record) = expected.next() {
            return Err(format!("scan does not show {}", model_record.key));
        }
        let step = (self.expected.positions_by_key.len() / 8).max(1);
        for key in self.expected.positions_by_key.keys().step_by(step) {
            self.check_key(key).map_err(|failure| format!("key {key}: {failure}"))?;
        }
        match self.collection.get("never written") {
            Ok(None) => Ok(()),
            other => Err(format!("a missing key gives {other:?}")),
        }
    }

    fn check_key(&self, key: &str) -> Result<(), String> {
        let history = self.collection.history(key).map_err(|error| error.to_string())?;
        let expected: Vec<&ModelRecord> = self.expected.history(key).collect();
        if history.len() != expected.len() {
            return Err(format!("{} revisions, expected {}", history.len(), expected.len()));
        }
        for (record, model_record) in history.iter().zip(&expected) {
            check_record(record, model_record)?;
        }
        let from_history =
            |revision: u64| history.iter().find(|record| record.revision == revision);
        let model_record = self.expected.newest(key);
        let newest = check_erased_read(self.collection.get(key), model_record)?;
        if newest.as_ref()
            != model_record.and_then(|model_record| from_history(model_record.revision))
        {
            return Err(format!("get shows {newest:?}, not the last of its history"));
        }
        let first = check_erased_read(
            self.collection.get_revision(key, 1),
            self.expected.revision(key, 1),
        )?;
        if first.as_ref() == from_history(1) {
            Ok(())
        } else {
            Err(format!("revision 1 is {first:?}, not the first of its history"))
        }
    }

    fn check_settings(&self) -> Result<(), String> {
        let actual = &self.info.settings;
        let optional = |text: &Option<String>| text.clone().map_or(Value::Null, Value::String);
        let actual = [
            ("block_records", Value::Int(actual.block_records as i64)),
            ("seal_interval_ms", Value::Int(actual.seal_interval_ms as i64)),
            ("revisions", Value::Bool(actual.revisions)),
            ("key_field", optional(&actual.key_field)),
            ("compression", Value::String(actual.compression.clone())),
            ("flush_bytes", Value::Int(actual.flush_bytes as i64)),
            ("flush_interval_ms", Value::Int(actual.flush_interval_ms as i64)),
            ("description", optional(&self.info.description)),
        ];
        match actual.iter().find(|(key, value)| self.expected.settings.get(*key) != Some(value)) {
            Some((key, value)) => Err(format!("setting {key} is {value:?}")),
            None => Ok(()),
        }
    }

    /// Checks the chain of blocks, and every block header that was ever returned to a caller.
    fn check_chain(&self) -> Result<(), String> {
        let mut last: Option<BlockInfo> = None;
        for id in 0..self.info.blocks {
            let block =
                self.collection.block(id).map_err(|error| format!("block {id}: {error}"))?;
            let is_successor = match &last {
                Some(last) => {
                    block.previous_hash == last.hash
                        && block.first_seq == last.first_seq + last.count + 1
                }
                None => block.first_seq == 0,
            };
            if block.id != id || !is_successor {
                return Err(format!("block {block:?} does not follow {last:?}"));
            }
            if let Some(known) =
                self.expected.returned_blocks.get(id as usize).filter(|known| **known != block)
            {
                return Err(format!("block {id} was {known:?} and is {block:?}"));
            }
            last = Some(block);
        }
        if last.map(|last| last.hash) != self.info.head {
            return Err(format!("the head is not the hash of block {}", self.info.blocks));
        }
        // A sealed block may not be readable yet. Its records were compared above.
        Ok(())
    }
}

/// Returns the result of reading one revision. If it is erased, the read must fail with `erased`; then returns `None`.
pub fn check_erased_read(
    actual: blockdb::Result<Option<Record>>,
    expected: Option<&ModelRecord>,
) -> Result<Option<Record>, String> {
    let is_erased = expected.is_some_and(|model_record| model_record.is_erased);
    match actual {
        Err(error) if is_erased && error.code() == Code::Erased => Ok(None),
        Err(error) => Err(error.to_string()),
        Ok(actual) if is_erased => {
            Err(format!("the record is erased, and a read gives {actual:?}"))
        }
        Ok(actual) => Ok(actual),
    }
}

/// Checks that a record has the expected content and transaction, and the expected position if that is known.
pub fn check_record(record: &Record, model_record: &ModelRecord) -> Result<(), String> {
    let is_content_equal = (&record.key, record.revision, &record.document, &record.transaction)
        == (
            &model_record.key,
            model_record.revision,
            &model_record.body,
            &model_record.transaction,
        );
    let ack_matches = model_record.ack.is_none_or(|ack| {
        ack.seq == record.seq && ack.timestamp.is_none_or(|time| time == record.timestamp)
    });
    if is_content_equal && ack_matches {
        Ok(())
    } else {
        Err(format!("found {record:?}, expected {model_record:?}"))
    }
}
