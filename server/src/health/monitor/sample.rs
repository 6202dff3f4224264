//! Verifies the database in samples, so that everything is hashed again regularly. A node of a cluster verifies all its
//! replicas.
//!
//! A sample consists of parts of several collections. The collection that has waited longest comes first, and none gets
//! more than a quarter of a sample while others wait. A pass over a collection ends with the blocks that existed when it
//! began. So a collection that grows quickly delays neither the others nor its own next pass. The last part of a pass
//! also compares tables and indexes with the ledger. While a part cannot be read because the archive is away, its pass waits.
//!
//! A part with faults is verified a second time, and only faults in the same files count. A fault ends when its file is
//! repaired, or when a later pass over its collection does not find it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use blockdb::hosting::{CollectionId, Database, Pass, span};
use blockdb::{Db, Fault, Result, VerifyOptions, VerifyReport};
use serde::Serialize;
use tokio::time::timeout;

use super::faults::{Faults, Passes};
use super::report::Check;
use crate::running::Running;
use crate::tasks::{Task, spawn_blocking};

/// While other collections wait, one gets at most `1 / SHARES` of a sample.
const SHARES: u64 = 4;
/// A part counts as at least `1 / PARTS_MAX` of a sample, because its signatures and tables are read too.
const PARTS_MAX: u64 = 100;
/// How long the other health checks wait for a sample. The last part of a large collection takes longer, because all its
/// tables are read.
const WITHIN: Duration = Duration::from_secs(5);

/// A verified part of the database.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// The collection that was verified last.
    pub collection: String,
    /// Records that were read.
    pub records: u64,
    /// Faults that were found.
    pub faults: Vec<Fault>,
    /// Duration in seconds.
    pub seconds: f64,
    /// A collection whose pass waits for the archive.
    waiting: Option<String>,
    /// The passes that began or ended in it.
    passes: Passes,
}

/// The collection whose last complete verification is the oldest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct OldestCheck {
    /// Its name.
    pub collection: String,
    /// Time since the beginning of its last complete verification. If there was none, time since the server has known
    /// the collection.
    pub age_ms: u64,
    /// Whether there was a complete verification.
    pub was_verified: bool,
}

/// When each collection was verified last, as the number of the turn. Collections without a number come first.
type Turns = BTreeMap<CollectionId, u64>;

/// A sample, the next state of the turns, and the oldest verification.
type Verified = (Result<Sample>, Turns, Option<OldestCheck>);

/// Verifies the database one sample at a time.
#[derive(Debug, Default)]
pub struct Sampler {
    /// The newest sample.
    last: Sample,
    turns: Turns,
    oldest: Option<OldestCheck>,
    faults: Faults,
    failure: Option<String>,
    /// The sample that is being verified.
    verifying: Option<Task<Verified>>,
}

impl Sampler {
    /// Whether a sample was begun and is not complete.
    pub fn is_verifying(&self) -> bool {
        self.verifying.is_some()
    }

    /// Verifies the next sample and counts it. If this takes long, returns before the end, and the next call continues to
    /// wait for the same sample.
    pub async fn take(&mut self, running: &Arc<Running>) {
        let mut verifying = self.verifying.take().unwrap_or_else(|| {
            let records_max = u64::from(running.config.load().health.sample_records);
            let (databases, mut turns) = (running.databases(), std::mem::take(&mut self.turns));
            spawn_blocking(move || {
                let sample = next(&databases, &mut turns, records_max);
                let oldest = databases.iter().filter_map(|db| oldest_check(db.database()));
                (sample, turns, oldest.max_by_key(|oldest| oldest.age_ms))
            })
        });
        let Ok(verified) = timeout(WITHIN, &mut verifying).await else {
            self.verifying = Some(verifying);
            return;
        };
        let (sample, turns, oldest) = match verified {
            Ok(verified) => verified,
            Err(_) => {
                self.failure = Some("verification panicked; see the server's log".to_owned());
                return;
            }
        };
        (self.turns, self.oldest) = (turns, oldest);
        self.failure = match sample {
            Err(error) => Some(error.to_string()),
            Ok(sample) => {
                running.metrics.sample(&sample, self.oldest.as_ref());
                self.faults.add(&sample.faults, &sample.passes, &running.databases());
                #[cfg(feature = "console")]
                for &(id, size) in &sample.passes.covered {
                    let at_us = running.database().shard.env.host.clock.wall_us();
                    running
                        .app
                        .verifications
                        .note(id, blockdb_console::trust::Mark { at_us, size });
                }
                self.last = sample;
                None
            }
        };
    }

    /// Updates the list of damaged and repaired files of `databases`.
    pub fn follow(&mut self, databases: &[Db]) {
        self.faults.follow(databases);
    }

    /// The text of the alert about repaired files.
    pub fn repaired(&self) -> Option<String> {
        self.faults.repaired()
    }

    /// Whether the check of the samples fails for nothing but objects in the archive.
    pub fn has_only_archived_faults(&self) -> bool {
        self.failure.is_none() && self.faults.are_archived()
    }

    /// The result of all samples so far.
    pub fn check(&self) -> Check {
        let Sample { collection, records, seconds, waiting, .. } = &self.last;
        let complaint = self.faults.complaint();
        let ok = complaint.is_none() && self.failure.is_none();
        let detail = match (complaint, &self.failure) {
            (Some(complaint), _) => complaint,
            (None, Some(failure)) => format!("a sample could not be verified: {failure}"),
            (None, None) if collection.is_empty() => {
                "the first sample is being verified".to_owned()
            }
            (None, None) => {
                let oldest = self.oldest.as_ref().map_or(String::new(), |oldest| {
                    let age = span(i64::try_from(oldest.age_ms).unwrap_or(i64::MAX));
                    let name = &oldest.collection;
                    match oldest.was_verified {
                        true => format!("; {name} was verified completely {age} ago"),
                        false => {
                            format!("; {name} has waited {age} for its first complete verification")
                        }
                    }
                });
                let waiting = waiting.as_ref().map_or(String::new(), |name| {
                    format!("; the verification of {name} waits for the archive")
                });
                format!(
                    "{records} records verified last, those of {collection} at the end{waiting}{oldest}"
                )
            }
        };
        Check { ok, detail, took_ms: seconds * 1000.0 }
    }

    /// The collection whose last complete verification is the oldest.
    pub fn oldest(&self) -> Option<&OldestCheck> {
        self.oldest.as_ref()
    }
}

impl OldestCheck {
    /// The text of the alert if the verification is older than `days_max`. 0 means no limit.
    pub fn complaint(&self, days_max: u32) -> Option<String> {
        let age_max = Duration::from_secs(u64::from(days_max) * 86_400);
        let is_old = days_max > 0 && Duration::from_millis(self.age_ms) > age_max;
        is_old.then(|| {
            format!(
                "{} was not verified completely for {} days; raise health.sample_records, or run blockdb verify {}",
                self.collection,
                self.age_ms / 86_400_000,
                self.collection
            )
        })
    }
}

fn oldest_check(database: &Database) -> Option<OldestCheck> {
    let shard = &database.shard;
    let now_ms = wall_ms(database);
    let state = shard.snapshot();
    let ages = state.names.iter().filter_map(|(name, id)| {
        let pass = *state.collections.get(id)?.collection.operations.pass.lock();
        let was_verified = pass.since_ms > 0;
        let since_ms = if was_verified { pass.since_ms } else { pass.begun_ms };
        Some((now_ms.saturating_sub(since_ms), name, was_verified)).filter(|_| since_ms > 0)
    });
    let (age_ms, name, was_verified) = ages.max()?;
    Some(OldestCheck { collection: name.clone(), age_ms, was_verified })
}

fn wall_ms(database: &Database) -> u64 {
    u64::try_from(database.shard.env.host.clock.wall_us() / 1000).unwrap_or(0)
}

/// Verifies the next parts, about `records_max` records.
fn next(databases: &[Db], turns: &mut Turns, records_max: u64) -> Result<Sample> {
    let states: Vec<_> = databases.iter().map(|db| db.database().shard.snapshot()).collect();
    turns.retain(|id, _| states.iter().any(|state| state.live(*id).is_some()));
    // The turn, name and id of each collection, and the position of its database.
    let mut waiting: BTreeSet<(u64, &String, CollectionId, usize)> = BTreeSet::new();
    for (at, state) in states.iter().enumerate() {
        let now_ms = wall_ms(databases[at].database());
        for (name, id) in &state.names {
            let Some(view) = state.collections.get(id) else { continue };
            let mut pass = view.collection.operations.pass.lock();
            // The first pass counts from now, also if it has to wait.
            if pass.since_ms == 0 && pass.begun_ms == 0 {
                pass.begun_ms = now_ms;
            }
            waiting.insert((turns.get(id).copied().unwrap_or(0), name, *id, at));
        }
    }
    let mut turn = turns.values().max().copied().unwrap_or(0);
    let mut sample = Sample::default();
    let mut left = records_max;
    while left > 0
        && let Some((_, name, id, at)) = waiting.pop_first()
    {
        let share = if waiting.is_empty() { left } else { (records_max / SHARES).clamp(1, left) };
        let part = verify_part(&databases[at], name, id, share, &mut sample.passes)?;
        left = left.saturating_sub(part.records.max(records_max / PARTS_MAX).max(1));
        turn += 1;
        turns.insert(id, turn);
        if part.lacks_archive {
            sample.waiting = Some(name.clone());
        } else if !part.ends_pass {
            waiting.insert((turn, name, id, at));
        }
        sample.collection.clone_from(name);
        sample.records += part.records;
        sample.seconds += part.seconds;
        sample.faults.extend(part.faults);
    }
    Ok(sample)
}

/// A verified part of one collection.
#[derive(Default)]
struct Part {
    records: u64,
    faults: Vec<Fault>,
    seconds: f64,
    /// Whether the collection was read completely.
    ends_pass: bool,
    /// Whether the archive was away, so that the part has to be verified again.
    lacks_archive: bool,
}

impl Part {
    fn add(&mut self, report: VerifyReport) {
        self.records += report.collections.iter().map(|each| each.records).sum::<u64>();
        self.seconds += report.seconds;
        self.faults.extend(report.faults);
    }
}

/// Verifies the next `records_max` records of a collection.
fn verify_part(
    db: &Db,
    name: &str,
    id: CollectionId,
    records_max: u64,
    passes: &mut Passes,
) -> Result<Part> {
    let database = db.database();
    let mut part = Part { ends_pass: true, ..Part::default() };
    let collection = || {
        // A replica is closed and deleted when it moves to another node.
        database.check_open().ok()?;
        database.shard.snapshot().live(id).map(|view| view.collection.clone())
    };
    let Some(of_collection) = collection() else { return Ok(part) };
    let blocks = || of_collection.ledger.position().blocks;
    let mut pass = *of_collection.operations.pass.lock();
    if pass.end_block == 0 || pass.next_block >= blocks() {
        let is_first = pass.since_ms == 0 && pass.begun_ms > 0;
        let begun_ms = if is_first { pass.begun_ms } else { wall_ms(database) };
        pass = Pass { begun_ms, next_block: 0, end_block: blocks().max(1), ..pass };
        passes.begun.push((name.to_owned(), of_collection.dir.clone()));
    }
    let from_block = Some(pass.next_block).filter(|block| *block > 0);
    // The collection can be dropped at any time. Then its files may be missing.
    let Some(report) = verified(db, name, from_block, records_max, || collection().is_some())?
    else {
        return Ok(Part { lacks_archive: collection().is_some(), ..part });
    };
    let next = report.interrupted.as_ref().map(|interrupted| interrupted.from_block);
    part.add(report);
    // If damage hides the position of a block, a run reads all blocks before it again. Without progress, the pass ends.
    let is_stuck = next.is_some_and(|next| next <= pass.next_block);
    let next = next.filter(|_| !is_stuck);
    match next {
        Some(next) if next < pass.end_block => {
            *of_collection.operations.pass.lock() = Pass { next_block: next, ..pass };
            part.ends_pass = false;
            return Ok(part);
        }
        Some(_) => {
            // Newer blocks belong to the next pass. Compare the tables and indexes, which are read with the last block.
            let last = Some(blocks() - 1).filter(|block| *block > 0);
            let Some(report) = verified(db, name, last, u64::MAX, || collection().is_some())?
            else {
                return Ok(Part { lacks_archive: collection().is_some(), ..part });
            };
            part.add(report);
        }
        None => {}
    }
    *of_collection.operations.pass.lock() = Pass { since_ms: pass.begun_ms, ..Pass::default() };
    if !is_stuck {
        passes.ended.push(of_collection.dir.clone());
        // The pass has reported a header that cannot be read.
        if let Ok(Some((last, _))) = of_collection.ledger.header(pass.end_block - 1) {
            passes.covered.push((id, last.first_seq + last.count + 1));
        }
    }
    Ok(part)
}

/// Verifies a collection from a block on, and stops after `records_max` records. Returns `None` if the collection does
/// not exist any more, or if its archive is away.
fn verified(
    db: &Db,
    name: &str,
    from_block: Option<u64>,
    records_max: u64,
    exists: impl Fn() -> bool,
) -> Result<Option<VerifyReport>> {
    let read = || find_faults(db.database(), name, from_block, records_max);
    let report = match read() {
        Ok(report) if report.faults.is_empty() => Ok(report),
        // Writers and workers can have changed the files while they were read.
        Ok(first) => read().map(|mut second| {
            let files: BTreeSet<_> = first.faults.iter().map(|fault| &fault.file).collect();
            second.faults.retain(|fault| files.contains(&fault.file));
            second
        }),
        Err(_) => read(),
    };
    if !exists() {
        return Ok(None);
    }
    let report = match report {
        // An outage is not a fault of the data. If it lasts, the verification is late.
        Err(error) if db.database().shard.env.archive.has_caused(&error) => return Ok(None),
        report => report?,
    };
    db.database().note_damages(&report);
    Ok(Some(report))
}

/// Reads a part once.
fn find_faults(
    database: &Database,
    name: &str,
    from_block: Option<u64>,
    records_max: u64,
) -> Result<VerifyReport> {
    let stop = Arc::new(AtomicBool::new(false));
    let first = AtomicU64::new(u64::MAX);
    let options = VerifyOptions {
        collection: Some(name.to_owned()),
        threads: 1,
        from_block,
        stop: Some(stop.clone()),
        ..VerifyOptions::default()
    };
    let progress = |leaves: u64, _: u64| {
        let first = first.fetch_min(leaves, Ordering::Relaxed).min(leaves);
        stop.store(leaves - first >= records_max, Ordering::Relaxed);
    };
    database.find_faults(&options, None, &progress)
}

#[cfg(test)]
mod tests {
    use std::slice::from_ref;

    use blockdb::internals::disk::archive::memory::MemoryStores;
    use blockdb::{ArchiveSettings, Collection, Durability, Options, Tuning, doc};

    use super::*;

    fn open(folder: &tempfile::TempDir) -> Db {
        Options::new().durability(Durability::None).open(folder.path()).unwrap()
    }

    fn create(db: &Db, name: &str, blocks: u64) -> Collection {
        let collection = db.create_collection(name, Default::default()).unwrap();
        grow(&collection, 0..blocks);
        collection
    }

    /// Adds blocks of one record.
    fn grow(collection: &Collection, numbers: std::ops::Range<u64>) {
        for number in numbers {
            collection.insert((number.to_string(), doc! {})).unwrap();
            collection.seal().unwrap();
        }
    }

    fn pass(collection: &Collection, db: &Db) -> Pass {
        let state = db.database().shard.snapshot();
        *state.by_name(collection.name()).unwrap().collection.operations.pass.lock()
    }

    #[test]
    fn a_collection_that_grows_without_a_pause_delays_no_other_and_is_verified_itself() {
        let folder = tempfile::tempdir().unwrap();
        let db = open(&folder);
        let (busy, quiet) = (create(&db, "aaa", 100), create(&db, "zzz", 60));
        let mut turns = Turns::new();
        // `aaa` gets more blocks than are verified in the same time.
        let mut end = 100;
        let mut is_over = [false; 2];
        for _ in 0..100 {
            if is_over == [true; 2] {
                break;
            }
            next(from_ref(&db), &mut turns, 40).unwrap();
            for (is_over, collection) in is_over.iter_mut().zip([&busy, &quiet]) {
                *is_over |= pass(collection, &db).end_block == 0;
            }
            grow(&busy, end..end + 40);
            end += 40;
        }
        assert_eq!(is_over, [true; 2]);
    }

    #[test]
    fn a_pass_continues_after_a_restart_and_the_oldest_one_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let db = open(&folder);
        let events = create(&db, "events", 50);
        let mut turns = Turns::new();
        while pass(&events, &db).next_block == 0 {
            next(from_ref(&db), &mut turns, 10).unwrap();
        }
        let before = pass(&events, &db);
        db.close().unwrap();
        let db = open(&folder);
        assert_eq!(pass(&db.collection("events"), &db), before);
        let state = db.database().shard.snapshot();
        let collection = state.by_name("events").unwrap().collection.clone();
        collection.operations.pass.lock().since_ms = 1;
        let oldest = oldest_check(db.database()).unwrap();
        assert_eq!(oldest.collection, "events");
        assert!(oldest.complaint(30).unwrap().contains("events was not verified completely for"));
        assert_eq!(oldest.complaint(0), None);
        let young = OldestCheck { age_ms: 30 * 86_400_000, ..oldest };
        assert_eq!(young.complaint(30), None);
    }

    /// The detail of the health check after the next sample.
    fn detail_after_sample(db: &Db, records_max: u64) -> String {
        let last = next(from_ref(db), &mut Turns::new(), records_max).unwrap();
        Sampler { last, oldest: oldest_check(db.database()), ..Sampler::default() }.check().detail
    }

    #[test]
    fn the_time_of_the_start_is_not_reported_as_a_complete_verification() {
        let folder = tempfile::tempdir().unwrap();
        let db = open(&folder);
        create(&db, "events", 50);
        let first = detail_after_sample(&db, 10);
        assert!(first.contains("events has waited") && !first.contains("completely"), "{first}");
        let later = detail_after_sample(&db, 1000);
        assert!(later.contains("was verified completely"), "{later}");
    }

    #[test]
    fn a_pass_does_not_end_while_the_archive_is_away() {
        let (folder, stores) = (tempfile::tempdir().unwrap(), MemoryStores::default());
        let settings =
            ArchiveSettings { place: "s3://old".into(), after: "0s".into(), ..Default::default() };
        let tuning = Tuning { ledger_segment_bytes: 4 << 10, ..Tuning::for_memory(4 << 20) };
        let options = Options::new().durability(Durability::None).tuning(tuning);
        let options = options.archive_stores(Arc::new(stores.clone())).archive(settings);
        let db = options.open(folder.path()).unwrap();
        let events = create(&db, "events", 50);
        db.database().archive().move_due(&mut || {}).unwrap();
        assert!(events.describe().unwrap().archive.is_some());
        stores.held().away_from = Some(0);
        let detail = detail_after_sample(&db, 1000);
        assert!(detail.contains("of events waits for the archive"), "{detail}");
        assert!(detail.contains("events has waited") && !detail.contains("completely"), "{detail}");
        assert_eq!(pass(&events, &db).since_ms, 0);
    }

    #[test]
    fn a_sample_does_not_continue_in_another_collection_of_the_same_name() {
        let folder = tempfile::tempdir().unwrap();
        let db = open(&folder);
        let events = create(&db, "events", 3);
        let mut turns = Turns::new();
        while pass(&events, &db).next_block < 2 {
            next(from_ref(&db), &mut turns, 1).unwrap();
        }
        db.drop_collection("events", false).unwrap();
        create(&db, "events", 1);
        let sample = next(from_ref(&db), &mut turns, 1000).unwrap();
        assert!(sample.faults.is_empty(), "block 2 does not exist in the new collection");
        assert_eq!(pass(&events, &db).end_block, 0);
    }

    #[test]
    fn a_replica_that_was_closed_is_left_out_of_a_sample() {
        let folder = tempfile::tempdir().unwrap();
        let db = open(&folder);
        create(&db, "events", 1);
        db.close().unwrap();
        let sample = next(from_ref(&db), &mut Turns::new(), 1000).unwrap();
        assert_eq!((sample.records, sample.faults.len()), (0, 0));
    }
}
