//! Verifies the database in samples, so that everything is hashed again regularly. A node of a cluster verifies all
//! its replicas.
//!
//! The engine chooses and reads the samples (`core/src/hosting/sampling.rs`). A fault ends when its file is repaired,
//! or when a later pass over its collection does not find it.

use std::sync::Arc;
use std::time::Duration;

use blockdb::Result;
use blockdb::hosting::{OldestCheck, Sample, Sampling, span};
use tokio::time::timeout;

use super::faults::Faults;
use super::report::{Check, Report, VERIFICATION};
use crate::running::Running;
use crate::tasks::{Task, spawn_blocking};

/// How long the other health checks wait for a sample. The last part of a large collection takes longer, because all
/// its tables are read.
const WITHIN: Duration = Duration::from_secs(5);

/// The result of the task that verifies one sample.
#[derive(Debug)]
struct Verified {
    /// The verified records and their faults.
    sample: Result<Sample>,
    /// The position of the next sample.
    sampling: Sampling,
    /// The collection whose last complete verification is the oldest.
    oldest: Option<OldestCheck>,
}

/// Verifies the database one sample at a time.
#[derive(Debug, Default)]
pub struct Sampler {
    /// The newest sample.
    last: Sample,
    /// The position of the next sample. The running task takes it, and returns it.
    sampling: Sampling,
    oldest: Option<OldestCheck>,
    faults: Faults,
    /// Why the last sample could not be verified.
    failure: Option<String>,
    /// The sample that is being verified.
    verifying: Option<Task<Verified>>,
}

impl Sampler {
    /// Whether a sample was begun and is not complete.
    pub fn is_verifying(&self) -> bool {
        self.verifying.is_some()
    }

    /// Verifies the next sample and counts it. If this takes long, returns before the end, and the next call continues
    /// to wait for the same sample.
    pub async fn take(&mut self, running: &Arc<Running>) {
        let mut verifying = self.verifying.take().unwrap_or_else(|| {
            let records_max = u64::from(running.config.load().health.sample_records);
            let databases = running.databases();
            let mut sampling = std::mem::take(&mut self.sampling);
            spawn_blocking(move || {
                let sample = sampling.take(&databases, records_max);
                let oldest = databases.iter().filter_map(|db| OldestCheck::of(db.database()));
                Verified { sample, sampling, oldest: oldest.max_by_key(|oldest| oldest.age_ms) }
            })
        });
        let Ok(verified) = timeout(WITHIN, &mut verifying).await else {
            self.verifying = Some(verifying);
            return;
        };
        let Verified { sample, sampling, oldest } = match verified {
            Ok(verified) => verified,
            Err(_) => {
                self.failure = Some("verification panicked; see the server's log".to_owned());
                return;
            }
        };
        self.sampling = sampling;
        self.oldest = oldest;
        self.failure = match sample {
            Err(error) => Some(error.to_string()),
            Ok(sample) => {
                running.metrics.sample(&sample, self.oldest.as_ref());
                self.faults.add(&sample.faults, &sample.passes, &running.databases());
                #[cfg(feature = "console")]
                for &(id, size) in &sample.passes.covered {
                    let at_us = running.database().wall_us();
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

    /// Updates the list of damaged and repaired files, and adds the results of all samples so far to `report`.
    pub fn add_to(&mut self, report: &mut Report, running: &Running) {
        self.faults.follow(&running.databases());
        let has_only_archived_faults = self.failure.is_none() && self.faults.are_archived();
        report.bears_damage = running.cluster.is_none() || has_only_archived_faults;
        report.add(VERIFICATION, self.check());
        report.repaired = self.faults.repaired();
        report.oldest_check = self.oldest.clone();
    }

    /// The result of all samples so far.
    fn check(&self) -> Check {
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
}

#[cfg(test)]
mod tests {
    use std::slice::from_ref;

    use blockdb::internals::archive::memory::MemoryStores;
    use blockdb::internals::shard::operations::Pass;
    use blockdb::{ArchiveSettings, Collection, Db, Durability, Options, Tuning, doc};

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
        let busy = create(&db, "aaa", 100);
        let quiet = create(&db, "zzz", 60);
        let mut sampling = Sampling::default();
        // `aaa` gets more blocks than are verified in the same time.
        let mut end = 100;
        let mut is_over = [false; 2];
        for _ in 0..100 {
            if is_over == [true; 2] {
                break;
            }
            sampling.take(from_ref(&db), 40).unwrap();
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
        let mut sampling = Sampling::default();
        while pass(&events, &db).next_block == 0 {
            sampling.take(from_ref(&db), 10).unwrap();
        }
        let before = pass(&events, &db);
        db.close().unwrap();
        let db = open(&folder);
        assert_eq!(pass(&db.collection("events"), &db), before);
        let state = db.database().shard.snapshot();
        let collection = state.by_name("events").unwrap().collection.clone();
        collection.operations.pass.lock().since_ms = 1;
        let oldest = OldestCheck::of(db.database()).unwrap();
        assert_eq!(oldest.collection, "events");
        assert!(oldest.complaint(30).unwrap().contains("events was not verified completely for"));
        assert_eq!(oldest.complaint(0), None);
        let young = OldestCheck { age_ms: 30 * 86_400_000, ..oldest };
        assert_eq!(young.complaint(30), None);
    }

    /// The detail of the health check after the next sample.
    fn detail_after_sample(db: &Db, records_max: u64) -> String {
        let last = Sampling::default().take(from_ref(db), records_max).unwrap();
        Sampler { last, oldest: OldestCheck::of(db.database()), ..Sampler::default() }
            .check()
            .detail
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
        let folder = tempfile::tempdir().unwrap();
        let stores = MemoryStores::default();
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
        let mut sampling = Sampling::default();
        while pass(&events, &db).next_block < 2 {
            sampling.take(from_ref(&db), 1).unwrap();
        }
        db.drop_collection("events", false).unwrap();
        create(&db, "events", 1);
        let sample = sampling.take(from_ref(&db), 1000).unwrap();
        assert!(sample.faults.is_empty(), "block 2 does not exist in the new collection");
        assert_eq!(pass(&events, &db).end_block, 0);
    }

    #[test]
    fn a_replica_that_was_closed_is_left_out_of_a_sample() {
        let folder = tempfile::tempdir().unwrap();
        let db = open(&folder);
        create(&db, "events", 1);
        db.close().unwrap();
        let sample = Sampling::default().take(from_ref(&db), 1000).unwrap();
        assert_eq!((sample.records, sample.faults.len()), (0, 0));
    }
}
