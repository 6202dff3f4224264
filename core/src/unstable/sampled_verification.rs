//! Verifies a database in samples, so that a server hashes everything again regularly.
//!
//! A sample consists of parts of several collections. The collection that has waited longest comes first, and none gets
//! more than a quarter of a sample while others wait. A pass over a collection ends with the blocks that existed when it
//! began. So a collection that grows quickly delays neither the others nor its own next pass. The last part of a pass
//! also compares tables and indexes with the ledger. While a part cannot be read because the archive is away, its pass waits.
//!
//! A part with faults is verified a second time, and only faults in the same files count.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use serde::Serialize;

use crate::api::Db;
use crate::collection::CollectionId;
use crate::database::Database;
use crate::error::Result;
use crate::shard::metrics::ScrubProgress;
use crate::verify::{Fault, VerifyOptions, VerifyReport};

/// While other collections wait, one gets at most `1 / SHARE_DIVISOR` of a sample.
const COLLECTION_SHARE_DIVISOR: u64 = 4;
/// A part counts as at least `1 / PARTS_MAX` of a sample, because its signatures and tables are read too.
const PARTS_PER_SAMPLE_MAX: u64 = 100;

/// The passes over collections that began or ended in one sample. No pass begins after an earlier one of the same sample.
#[derive(Clone, Debug, Default)]
pub struct VerificationPasses {
    /// The name and the folder of each collection whose pass began.
    pub started_collections: Vec<(String, PathBuf)>,
    /// The folders of the collections that were read to their end.
    pub finished_dirs: Vec<PathBuf>,
    /// The same collections, and the number of leaves that their passes have covered.
    pub verified_leaf_counts: Vec<(CollectionId, u64)>,
}

/// A verified part of the database.
#[derive(Clone, Debug, Default)]
pub struct VerifiedSample {
    /// The collection that was verified last.
    pub collection: String,
    /// Records that were read.
    pub records: u64,
    /// Faults that were found.
    pub faults: Vec<Fault>,
    /// Duration in seconds.
    pub seconds: f64,
    /// A collection whose pass waits for the archive.
    pub blocked_by_archive: Option<String>,
    /// The passes that began or ended in it.
    pub passes: VerificationPasses,
}

/// The collection whose last complete verification is the oldest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct OldestVerification {
    /// Its name.
    pub collection: String,
    /// Time since the beginning of its last complete verification. If there was none, time since the server has known
    /// the collection.
    pub age_ms: u64,
    /// Whether there was a complete verification.
    pub was_verified: bool,
}

impl OldestVerification {
    /// Returns the oldest verification of `database`. `None` before its first sample.
    pub fn find(database: &Database) -> Option<OldestVerification> {
        let shard = &database.shard;
        let now_ms = wall_ms(database);
        let state = shard.snapshot();
        let ages = state.ids_by_name.iter().filter_map(|(name, id)| {
            let pass =
                *state.collections.get(id)?.collection.operation_counters.scrub_progress.lock();
            let was_verified = pass.last_complete_start_ms > 0;
            let since_ms = if was_verified { pass.last_complete_start_ms } else { pass.started_ms };
            (since_ms > 0).then_some((now_ms.saturating_sub(since_ms), name, was_verified))
        });
        let (age_ms, name, was_verified) = ages.max()?;
        Some(OldestVerification { collection: name.clone(), age_ms, was_verified })
    }

    /// The text of the alert if the verification is older than `days_max`. 0 means no limit.
    pub fn alert_text(&self, days_max: u32) -> Option<String> {
        let age_max = Duration::from_secs(u64::from(days_max) * 86_400);
        let is_old = days_max > 0 && Duration::from_millis(self.age_ms) > age_max;
        is_old.then(|| {
            format!(
                "{} was not verified completely for {} days; raise health.sample_records",
                self.collection,
                self.age_ms / 86_400_000
            )
        })
    }
}

fn wall_ms(database: &Database) -> u64 {
    u64::try_from(database.shard.env.host.clock.wall_us() / 1000).unwrap_or(0)
}

/// Chooses and verifies one sample after the other.
#[derive(Debug, Default)]
pub struct SampleVerifier {
    /// The visit number of each collection's last verification. Collections without a number come first.
    last_visits: BTreeMap<CollectionId, u64>,
}

impl SampleVerifier {
    /// Verifies the next parts of the replicas `databases`, about `records_max` records.
    pub fn verify_next(&mut self, databases: &[Db], records_max: u64) -> Result<VerifiedSample> {
        let last_visits = &mut self.last_visits;
        let states: Vec<_> = databases.iter().map(|db| db.database().shard.snapshot()).collect();
        last_visits.retain(|id, _| states.iter().any(|state| state.live_view(*id).is_some()));
        // The last visit number, name and id of each collection, and the position of its database.
        let mut queue: BTreeSet<(u64, &String, CollectionId, usize)> = BTreeSet::new();
        for (db_index, state) in states.iter().enumerate() {
            let now_ms = wall_ms(databases[db_index].database());
            for (name, id) in &state.ids_by_name {
                let Some(view) = state.collections.get(id) else { continue };
                let mut pass = view.collection.operation_counters.scrub_progress.lock();
                // The first pass counts from now, also if it has to wait.
                if pass.last_complete_start_ms == 0 && pass.started_ms == 0 {
                    pass.started_ms = now_ms;
                }
                queue.insert((last_visits.get(id).copied().unwrap_or(0), name, *id, db_index));
            }
        }
        let mut visit_number = last_visits.values().max().copied().unwrap_or(0);
        let mut sample = VerifiedSample::default();
        let mut remaining_records = records_max;
        while remaining_records > 0
            && let Some((_, name, id, db_index)) = queue.pop_first()
        {
            let record_budget = if queue.is_empty() {
                remaining_records
            } else {
                (records_max / COLLECTION_SHARE_DIVISOR).clamp(1, remaining_records)
            };
            let part =
                verify_part(&databases[db_index], name, id, record_budget, &mut sample.passes)?;
            remaining_records = remaining_records
                .saturating_sub(part.records.max(records_max / PARTS_PER_SAMPLE_MAX).max(1));
            visit_number += 1;
            last_visits.insert(id, visit_number);
            if part.is_archive_unavailable {
                sample.blocked_by_archive = Some(name.clone());
            } else if !part.is_pass_complete {
                queue.insert((visit_number, name, id, db_index));
            }
            sample.collection.clone_from(name);
            sample.records += part.records;
            sample.seconds += part.seconds;
            sample.faults.extend(part.faults);
        }
        Ok(sample)
    }
}

/// A verified part of one collection.
#[derive(Default)]
struct VerifiedPart {
    records: u64,
    faults: Vec<Fault>,
    seconds: f64,
    /// Whether the collection was read completely.
    is_pass_complete: bool,
    /// Whether the archive was unavailable, so that the part has to be verified again.
    is_archive_unavailable: bool,
}

impl VerifiedPart {
    fn add(&mut self, report: VerifyReport) {
        self.records += report.collections.iter().map(|collection| collection.records).sum::<u64>();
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
    passes: &mut VerificationPasses,
) -> Result<VerifiedPart> {
    let database = db.database();
    let mut part = VerifiedPart { is_pass_complete: true, ..VerifiedPart::default() };
    let live_collection = || {
        // A replica is closed and deleted when it moves to another node.
        database.check_open().ok()?;
        database.shard.snapshot().live_view(id).map(|view| view.collection.clone())
    };
    let Some(open_collection) = live_collection() else { return Ok(part) };
    let block_count = || open_collection.ledger.position().block_count;
    let mut pass = *open_collection.operation_counters.scrub_progress.lock();
    if pass.end_block == 0 || pass.next_block >= block_count() {
        let is_first = pass.last_complete_start_ms == 0 && pass.started_ms > 0;
        let started_ms = if is_first { pass.started_ms } else { wall_ms(database) };
        pass = ScrubProgress { started_ms, next_block: 0, end_block: block_count().max(1), ..pass };
        passes.started_collections.push((name.to_owned(), open_collection.dir.clone()));
    }
    let from_block = Some(pass.next_block).filter(|block| *block > 0);
    // The collection can be dropped at any time. Then its files may be missing.
    let Some(report) =
        verify_with_retry(db, name, from_block, records_max, || live_collection().is_some())?
    else {
        return Ok(VerifiedPart { is_archive_unavailable: live_collection().is_some(), ..part });
    };
    let next_block = report.interrupted.as_ref().map(|interrupted| interrupted.from_block);
    part.add(report);
    // If damage hides the position of a block, a run reads all blocks before it again. Without progress, the pass ends.
    let is_stuck = next_block.is_some_and(|next_block| next_block <= pass.next_block);
    let next_block = next_block.filter(|_| !is_stuck);
    match next_block {
        Some(next_block) if next_block < pass.end_block => {
            *open_collection.operation_counters.scrub_progress.lock() =
                ScrubProgress { next_block, ..pass };
            part.is_pass_complete = false;
            return Ok(part);
        }
        Some(_) => {
            // Newer blocks belong to the next pass. Compare the tables and indexes, which are read with the last block.
            let last_block = Some(block_count() - 1).filter(|block| *block > 0);
            let Some(report) =
                verify_with_retry(db, name, last_block, u64::MAX, || live_collection().is_some())?
            else {
                return Ok(VerifiedPart {
                    is_archive_unavailable: live_collection().is_some(),
                    ..part
                });
            };
            part.add(report);
        }
        None => {}
    }
    *open_collection.operation_counters.scrub_progress.lock() =
        ScrubProgress { last_complete_start_ms: pass.started_ms, ..ScrubProgress::default() };
    if !is_stuck {
        passes.finished_dirs.push(open_collection.dir.clone());
        // The pass has reported a header that cannot be read.
        if let Ok(Some((last_header, _))) = open_collection.ledger.header(pass.end_block - 1) {
            passes.verified_leaf_counts.push((id, last_header.first_seq + last_header.count + 1));
        }
    }
    Ok(part)
}

/// Verifies a collection from a block on, and stops after `records_max` records. Returns `None` if the collection does
/// not exist any more, or if its archive is away.
fn verify_with_retry(
    db: &Db,
    name: &str,
    from_block: Option<u64>,
    records_max: u64,
    collection_exists: impl Fn() -> bool,
) -> Result<Option<VerifyReport>> {
    let verify_once = || find_faults(db.database(), name, from_block, records_max);
    let report = match verify_once() {
        Ok(report) if report.faults.is_empty() => Ok(report),
        // Writers and workers can have changed the files while they were read.
        Ok(first) => verify_once().map(|mut second| {
            let files: BTreeSet<_> = first.faults.iter().map(|fault| &fault.file).collect();
            second.faults.retain(|fault| files.contains(&fault.file));
            second
        }),
        Err(_) => verify_once(),
    };
    if !collection_exists() {
        return Ok(None);
    }
    let report = match report {
        // An outage is not a fault of the data. If it lasts, the verification is late.
        Err(error) if db.database().shard.env.archive.is_likely_cause_of(&error) => {
            return Ok(None);
        }
        report => report?,
    };
    db.database().record_damage(&report);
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
    let initial_leaf_count = AtomicU64::new(u64::MAX);
    let options = VerifyOptions {
        collection: Some(name.to_owned()),
        threads: 1,
        from_block,
        stop: Some(stop.clone()),
        ..VerifyOptions::default()
    };
    let progress = |leaves: u64, _: u64| {
        let initial_leaf_count =
            initial_leaf_count.fetch_min(leaves, Ordering::Relaxed).min(leaves);
        stop.store(leaves - initial_leaf_count >= records_max, Ordering::Relaxed);
    };
    database.find_faults(&options, None, &progress)
}
