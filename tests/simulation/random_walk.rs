//! A random walk: calls in any order and with any options, and crashes between and within calls. After each step it
//! reads from the database in one of several ways. Every response must match the model.

use std::collections::BTreeSet;
use std::ops::Bound;

use blockdb::document::Value;
use blockdb::internals::host::simulated::SeededRng;
use blockdb::internals::shard::read::KeyRange;
use blockdb::{
    Code, Collection, Db, Document, Durability, ErasedRevisions, LogPosition, Record, Tuning, doc,
};

use super::crash_images::SimCrash;
use super::history::AckHistory;
use super::model::{DatabaseModel, ModelCollection, ModelRecord};
use super::oracle;
use super::script::{ScriptStep, TransactionWrite, random_document};
use super::session::{SimSession, StepOutcome};
use super::{SimMachine, tiny_tuning};

const COLLECTION_NAMES: [&str; 5] = ["default", "a", "b", "a.sub", "z-9"];

/// Runs a walk of `steps` steps from `seed`.
pub fn run_random_walk(seed: u64, steps: u64) -> Result<(), String> {
    let mut rng = SeededRng::new(seed);
    let durability = match rng.next_below(6) {
        0 => Durability::None,
        1 => Durability::Interval(50),
        _ => Durability::Sync,
    };
    let machine = SimMachine::new(random_tuning(&mut rng), durability, rng.next_u64());
    let mut session = SimSession::new(machine, None);
    if let StepOutcome::CannotOpen(error) = session.open() {
        return Err(format!("it does not open: {error}"));
    }
    for number in 0..steps {
        let step = if rng.chance(1, 80) {
            next_encryption_step(&session.history)
        } else {
            random_step(&mut rng, &session.history.visible_state())
        };
        let add_context = |failure: String| format!("{failure}\n  at step {number}: {step:.300?}");
        match rng.next_below(100) {
            0..3 => crash_within(&mut session, &step, &mut rng).map_err(add_context)?,
            3 => session
                .reboot(SimCrash { power_loss: random_power_loss(&mut rng), seed: rng.next_u64() })
                .map_err(add_context)?,
            _ => match session.run_step(&step).map_err(add_context)? {
                StepOutcome::Done => {}
                outcome => return Err(add_context(format!("without any fault: {outcome:?}"))),
            },
        }
        check_random_read(&session, &mut rng).map_err(add_context)?;
    }
    session.check_and_resolve_in_doubt_writes()?;
    match session.db() {
        Some(db) => oracle::verify(db),
        None => Ok(()),
    }
}

/// Chooses each size limit at random, from tiny to normal.
fn random_tuning(rng: &mut SeededRng) -> Tuning {
    let mut random_size = |min_size: u64, shift_bound: u64| min_size << rng.next_below(shift_bound);
    let mut tuning = Tuning {
        file_handles_max: random_size(16, 4) as usize,
        log_bytes_max: random_size(32 << 10, 6),
        log_segment_bytes: random_size(4 << 10, 6),
        ledger_segment_bytes: random_size(2 << 10, 8),
        frame_bytes: random_size(128, 8) as usize,
        table_bytes_max: random_size(2 << 10, 8),
        flush_bytes_max: random_size(4 << 10, 6),
        close_flush_entries_min: random_size(4, 8) as usize,
        ..tiny_tuning()
    };
    // So that all kinds of compactions take place, on several levels.
    tuning.compaction.level1_bytes = random_size(2 << 10, 8);
    tuning.compaction.small_table_bytes = random_size(64, 8);
    tuning.compaction.rewrite_ratio_max = random_size(1, 5);
    tuning
}

fn random_power_loss(
    rng: &mut SeededRng,
) -> Option<blockdb::internals::disk::simulated::CrashMode> {
    use blockdb::internals::disk::simulated::CrashMode;
    match rng.next_below(5) {
        4 => None,
        mode => Some(CrashMode::WITH_RELIABLE_SYNC[mode as usize]),
    }
}

/// Cuts the power during `step` or shortly after it.
fn crash_within(
    session: &mut SimSession,
    step: &ScriptStep,
    rng: &mut SeededRng,
) -> Result<(), String> {
    let op_index = session.machine.disk.op_count() + rng.next_below(30);
    session.machine.disk.crash_at_op(op_index);
    session.is_powered_off = true;
    if !matches!(step, ScriptStep::Reopen | ScriptStep::Kill | ScriptStep::ReopenWithKey { .. }) {
        session.run_step(step)?;
    } else if let Some(db) = session.db() {
        // An interrupted close acknowledges nothing.
        let _ = db.close();
    }
    session.reboot(SimCrash { power_loss: random_power_loss(rng), seed: rng.next_u64() })
}

fn random_key(rng: &mut SeededRng) -> String {
    let number = rng.next_below(48);
    match rng.next_below(6) {
        0 => format!("p/{number}"),
        1 => format!("é{number}"),
        2 => format!("{number:0>40}"),
        _ => format!("k{number}"),
    }
}

/// Returns a key that probably exists.
fn known_key(rng: &mut SeededRng, collection: Option<&ModelCollection>) -> String {
    let entries = collection.map_or(&[][..], |collection| &collection.records);
    match entries.get(rng.next_below(entries.len() as u64) as usize) {
        Some(entry) if rng.chance(3, 4) => entry.key.clone(),
        _ => random_key(rng),
    }
}

fn random_body(rng: &mut SeededRng) -> Document {
    match rng.next_below(20) {
        0 => doc! {},
        1 => doc! { "large": "y".repeat(rng.next_below(6_000) as usize) },
        _ => random_document(rng),
    }
}

/// Returns the next step of an encryption: a master key, the encryption itself, and then other master keys.
fn next_encryption_step(history: &AckHistory) -> ScriptStep {
    match history.master_key_numbers.last() {
        None => ScriptStep::ReopenWithKey { master_key_number: 1 },
        Some(_) if !history.is_encrypted => ScriptStep::Encrypt,
        Some(key_number) => ScriptStep::ChangeMasterKey { master_key_number: key_number % 100 + 1 },
    }
}

fn random_erase_step(
    rng: &mut SeededRng,
    name: String,
    collection: Option<&ModelCollection>,
) -> ScriptStep {
    let keys = (0..=rng.next_below(4)).map(|_| known_key(rng, collection)).collect();
    let revisions = match rng.next_below(4) {
        0 => ErasedRevisions::Only,
        1 => ErasedRevisions::One(1 + rng.next_below(3)),
        _ => ErasedRevisions::All,
    };
    ScriptStep::Erase { name, keys, revisions, in_background: rng.chance(1, 2) }
}

fn random_step(rng: &mut SeededRng, model: &DatabaseModel) -> ScriptStep {
    let name = COLLECTION_NAMES[rng.next_below(COLLECTION_NAMES.len() as u64) as usize].to_owned();
    let collection = model.collections.get(&name).map(|collection| &**collection);
    if collection.is_none() && name != "default" && rng.chance(3, 4) {
        return ScriptStep::Create { name, settings: random_settings(rng, true) };
    }
    match rng.next_below(100) {
        0..20 => ScriptStep::Insert { name, key: random_key(rng), body: random_body(rng) },
        20..22 => random_erase_step(rng, name, collection),
        22..40 => {
            let newest_revision_of = |key: &str| {
                let newest = collection.and_then(|collection| collection.newest(key));
                newest.map_or(0, |entry| entry.revision)
            };
            let key = known_key(rng, collection);
            let expected_revision =
                rng.chance(1, 2).then(|| newest_revision_of(&key) + rng.next_below(4) / 3);
            ScriptStep::Put { name, key, body: random_body(rng), expected_revision }
        }
        40..50 => random_transaction_step(rng, model),
        50..62 => {
            let count = rng.next_below(24);
            let items = (0..count).map(|_| (random_key(rng), random_body(rng))).collect();
            ScriptStep::InsertMany {
                name,
                items,
                batch_size: 1 + rng.next_below(12) as usize,
                should_skip_refused: rng.chance(3, 4),
            }
        }
        62..68 => ScriptStep::Seal { name },
        68..73 => ScriptStep::RotateMemtable { name },
        73..80 => ScriptStep::RunBackground,
        80..83 => ScriptStep::MakeRestartPoint,
        83 => ScriptStep::WaitForBackgroundWork,
        84..87 => ScriptStep::AdvanceClock { ms: rng.next_below(3_000) },
        87 => ScriptStep::ClockJump { seconds: rng.next_below(7_200) as i64 - 3_600 },
        88..91 => ScriptStep::Create { name, settings: random_settings(rng, true) },
        91..94 => ScriptStep::Configure { name, settings: random_settings(rng, false) },
        // The model forgets dropped collections, which can still be purged.
        94..96 => ScriptStep::Drop {
            purge: rng.chance(1, 2) && model.collections.contains_key(&name),
            name,
        },
        96..98 => ScriptStep::Reopen,
        _ => ScriptStep::Kill,
    }
}

/// Returns a transaction with writes to any collections. Most of them are valid, and some keys occur several times.
fn random_transaction_step(rng: &mut SeededRng, model: &DatabaseModel) -> ScriptStep {
    let existing: Vec<&String> = model.collections.keys().collect();
    let mut writes: Vec<TransactionWrite> = Vec::new();
    for _ in 0..rng.next_below(10) {
        let name = match existing.get(rng.next_below(existing.len() as u64) as usize) {
            Some(name) if rng.chance(19, 20) => (*name).clone(),
            _ => {
                COLLECTION_NAMES[rng.next_below(COLLECTION_NAMES.len() as u64) as usize].to_owned()
            }
        };
        let collection = model.collections.get(&name).map(|collection| &**collection);
        let is_put = if collection.is_some_and(ModelCollection::allows_revisions) {
            rng.chance(5, 6)
        } else {
            rng.chance(1, 60)
        };
        let earlier_write = writes.iter().rev().find(|write| write.name == name && is_put);
        let key = match earlier_write {
            Some(write) if rng.chance(1, 3) => write.key.clone(),
            _ if is_put || rng.chance(1, 20) => known_key(rng, collection),
            _ => format!("t{}", rng.next_below(1 << 20)),
        };
        writes.push(TransactionWrite { name, key, body: random_body(rng), is_put });
    }
    ScriptStep::Transaction { writes, should_roll_back: rng.chance(1, 8) }
}

fn random_settings(rng: &mut SeededRng, is_new: bool) -> Vec<(String, Value)> {
    let all = [
        ("block_records", Value::Int(1 + rng.next_below(20) as i64)),
        ("seal_interval_ms", Value::Int(rng.next_below(3) as i64 * 700)),
        ("compression", Value::String(["lz4", "none"][rng.next_below(2) as usize].to_owned())),
        ("flush_bytes", Value::Int(1024 << rng.next_below(8))),
        ("description", Value::String(format!("number {}", rng.next_below(3)))),
        ("revisions", Value::Bool(rng.chance(4, 5))),
        ("flush_interval_ms", Value::Null),
    ];
    let chances_in_five = if is_new { 3 } else { 1 };
    let chosen = all.into_iter().filter(|_| rng.chance(chances_in_five, 5));
    chosen.map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Checks one collection with one kind of read.
fn check_random_read(session: &SimSession, rng: &mut SeededRng) -> Result<(), String> {
    let Some(db) = session.db() else { return Ok(()) };
    let model = session.history.visible_state();
    if rng.chance(1, 25) {
        return oracle::compare_with_model(db, &model);
    }
    let Some((name, expected)) =
        model.collections.iter().nth(rng.next_below(model.collections.len() as u64) as usize)
    else {
        return Ok(());
    };
    let check = ReadCheck { collection: db.collection(name), expected };
    check.check_random(rng, db).map_err(|failure| format!("looking at {name}: {failure}"))
}

struct ReadCheck<'a> {
    collection: Collection,
    expected: &'a ModelCollection,
}

impl ReadCheck<'_> {
    fn check_random(&self, rng: &mut SeededRng, db: &Db) -> Result<(), String> {
        match rng.next_below(7) {
            0 => self.check_get(rng),
            1 => self.check_get_many(rng),
            2 | 3 => self.check_scan(rng),
            4 => self.check_changes(rng),
            5 => self.check_history(rng),
            _ => {
                let count = self.collection.count().map_err(|error| error.to_string())?;
                let stats = self.collection.stats().map_err(|error| error.to_string())?;
                let listed =
                    db.collections(self.collection.name()).map_err(|error| error.to_string())?;
                let key_count = self.expected.newest_by_key().count() as u64;
                let expected = (key_count, self.expected.records.len() as u64);
                if (count, stats.records) == expected && !listed.is_empty() {
                    Ok(())
                } else {
                    Err(format!("count {count} and {stats:?}, expected {expected:?}"))
                }
            }
        }
    }

    fn check_get(&self, rng: &mut SeededRng) -> Result<(), String> {
        let key = known_key(rng, Some(self.expected));
        let revision = rng.next_below(4);
        let check_result = |found, entry: Option<&ModelRecord>| {
            let found = oracle::check_erased_read(found, entry)?;
            check_record(found.as_ref(), entry.filter(|entry| !entry.is_erased))
        };
        check_result(self.collection.get(&key), self.expected.newest(&key))
            .map_err(|failure| format!("get {key}: {failure}"))?;
        let expected = self.expected.revision(&key, revision);
        check_result(self.collection.get_revision(&key, revision), expected)
            .map_err(|failure| format!("get {key} {revision}: {failure}"))
    }

    fn check_get_many(&self, rng: &mut SeededRng) -> Result<(), String> {
        let keys: Vec<String> =
            (0..rng.next_below(9)).map(|_| known_key(rng, Some(self.expected))).collect();
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        let found = self.collection.get_many(&keys).map_err(|error| error.to_string())?;
        if found.len() != keys.len() {
            return Err(format!("{} answers for {} keys", found.len(), keys.len()));
        }
        let mut pairs = keys.iter().zip(&found);
        pairs.try_for_each(|(key, found)| {
            let newest = self.expected.newest(key).filter(|entry| !entry.is_erased);
            check_record(found.as_ref(), newest)
        })
    }

    fn check_history(&self, rng: &mut SeededRng) -> Result<(), String> {
        let key = known_key(rng, Some(self.expected));
        let found = self.collection.history(&key).map_err(|error| error.to_string())?;
        let expected: Vec<&ModelRecord> = self.expected.history(&key).collect();
        check_records(found.into_iter().map(Ok), expected.into_iter())
            .map_err(|failure| format!("history of {key}: {failure}"))
    }

    fn check_scan(&self, rng: &mut SeededRng) -> Result<(), String> {
        let bound = |rng: &mut SeededRng| match rng.next_below(3) {
            0 => Bound::Unbounded,
            1 => Bound::Included(known_key(rng, Some(self.expected))),
            _ => Bound::Excluded(known_key(rng, Some(self.expected))),
        };
        let (lower, upper) = (bound(rng), bound(rng));
        let prefix = ["", "k", "k1", "p/", "é", "00", "\u{10ffff}"][rng.next_below(7) as usize];
        let by_prefix = rng.chance(1, 3);
        let is_in_range = |key: &str| {
            if by_prefix {
                key.starts_with(prefix)
            } else {
                (match &lower {
                    Bound::Unbounded => true,
                    Bound::Included(lower) => key >= lower.as_str(),
                    Bound::Excluded(lower) => key > lower.as_str(),
                }) && (match &upper {
                    Bound::Unbounded => true,
                    Bound::Included(upper) => key <= upper.as_str(),
                    Bound::Excluded(upper) => key < upper.as_str(),
                })
            }
        };
        let reverse = rng.chance(1, 2);
        let limit = if rng.chance(1, 2) { rng.next_below(20) } else { u64::MAX };
        let mut expected: Vec<&ModelRecord> =
            self.expected.newest_by_key().filter(|entry| is_in_range(&entry.key)).collect();
        if reverse {
            expected.reverse();
        }
        expected.truncate(limit.min(1 << 20) as usize);
        let bytes = |bound: &Bound<String>| bound.as_ref().map(|key| key.as_bytes().to_vec());
        let scan = if by_prefix {
            self.collection.scan_prefix(prefix)
        } else {
            self.collection.scan_range(KeyRange {
                lower: bytes(&lower),
                upper: bytes(&upper),
                reverse: false,
            })
        };
        let scan = scan.reverse(reverse).limit(limit);
        check_records(scan.into_iter(), expected.into_iter()).map_err(|failure| {
            format!("scan {lower:?} {upper:?} {by_prefix} {prefix:?} {reverse} {limit}: {failure}")
        })
    }

    fn check_changes(&self, rng: &mut SeededRng) -> Result<(), String> {
        let end = self.expected.records.last().and_then(|entry| entry.ack).map_or(9, |r| r.seq + 3);
        let after = rng.chance(2, 3).then(|| rng.next_below(end));
        let until = rng.chance(1, 2).then(|| rng.next_below(end));
        let has_all_acks = self.expected.records.iter().all(|entry| entry.ack.is_some());
        if !has_all_acks {
            return Ok(());
        }
        let is_in_range = |entry: &&ModelRecord| {
            let seq = entry.ack.map_or(0, |ack| ack.seq);
            after.is_none_or(|after| seq > after) && until.is_none_or(|until| seq <= until)
        };
        let found =
            self.collection.revisions(after.map(LogPosition::Seq), until.map(LogPosition::Seq));
        let leaf_count = self.collection.describe().map_err(|error| error.to_string())?.size;
        if after.is_some_and(|after| after >= leaf_count) {
            return match found {
                Err(error) if error.code() == Code::PreconditionFailed => Ok(()),
                found => Err(format!("changes {after:?} beyond {leaf_count}: {:?}", found.err())),
            };
        }
        let found = found.map_err(|error| error.to_string())?;
        check_records(found, self.expected.readable_records().filter(is_in_range))
            .map_err(|failure| format!("changes {after:?} {until:?}: {failure}"))
    }
}

fn check_record(record: Option<&Record>, entry: Option<&ModelRecord>) -> Result<(), String> {
    let equal = match (record, entry) {
        (None, None) => true,
        (Some(record), Some(entry)) => oracle::check_record(record, entry).is_ok(),
        _ => false,
    };
    if equal { Ok(()) } else { Err(format!("found {record:?}, expected {entry:?}")) }
}

fn check_records<'a>(
    found: impl Iterator<Item = blockdb::Result<Record>>,
    mut expected: impl Iterator<Item = &'a ModelRecord>,
) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for record in found {
        let record = record.map_err(|error| error.to_string())?;
        if !seen.insert(record.seq) {
            return Err(format!("{record:?} comes twice"));
        }
        check_record(Some(&record), expected.next())?;
    }
    match expected.next() {
        None => Ok(()),
        missing => check_record(None, missing),
    }
}
