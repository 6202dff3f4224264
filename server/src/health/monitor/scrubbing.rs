//! Verifies the database in samples, so that everything is hashed again regularly. A node of a cluster verifies all
//! its replicas.
//!
//! The engine chooses and reads the samples (`core/src/unstable/sampled_verification.rs`). A fault ends when its file is repaired,
//! or when a later pass over its collection does not find it.

use std::sync::Arc;
use std::time::Duration;

use blockdb::Result;
use blockdb::unstable::{OldestVerification, SampleVerifier, VerifiedSample, format_duration};
use tokio::time::timeout;

use super::faults::OpenFaults;
use super::report::{CheckResult, HealthReport, VERIFICATION_CHECK};
use crate::context::ServerContext;
use crate::tasks::{Task, spawn_blocking};

/// How long the other health checks wait for a sample. The last part of a large collection takes longer, because all
/// its tables are read.
const SAMPLE_WAIT_MAX: Duration = Duration::from_secs(5);

/// The result of the task that verifies one sample.
#[derive(Debug)]
struct SampleOutcome {
    /// The verified records and their faults.
    sample: Result<VerifiedSample>,
    /// The position of the next sample.
    verifier: SampleVerifier,
    /// The collection whose last complete verification is the oldest.
    oldest: Option<OldestVerification>,
}

/// Verifies the database one sample at a time.
#[derive(Debug, Default)]
pub struct Scrubber {
    /// The newest sample.
    last_sample: VerifiedSample,
    /// The position of the next sample. The running task takes it, and returns it.
    verifier: SampleVerifier,
    oldest_verification: Option<OldestVerification>,
    faults: OpenFaults,
    /// Why the last sample could not be verified.
    failure: Option<String>,
    /// The sample that is being verified.
    task: Option<Task<SampleOutcome>>,
}

impl Scrubber {
    /// Whether a sample was begun and is not complete.
    pub fn is_verifying(&self) -> bool {
        self.task.is_some()
    }

    /// Verifies the next sample and counts it. If this takes long, returns before the end, and the next call continues
    /// to wait for the same sample.
    pub async fn verify_next(&mut self, server: &Arc<ServerContext>) {
        let mut task = self.task.take().unwrap_or_else(|| {
            let records_max = u64::from(server.config.load().health.sample_records);
            let databases = server.databases();
            let mut verifier = std::mem::take(&mut self.verifier);
            spawn_blocking(move || {
                let sample = verifier.verify_next(&databases, records_max);
                let oldest =
                    databases.iter().filter_map(|db| OldestVerification::find(db.database()));
                SampleOutcome {
                    sample,
                    verifier,
                    oldest: oldest.max_by_key(|oldest| oldest.age_ms),
                }
            })
        });
        let Ok(outcome) = timeout(SAMPLE_WAIT_MAX, &mut task).await else {
            self.task = Some(task);
            return;
        };
        let SampleOutcome { sample, verifier, oldest } = match outcome {
            Ok(outcome) => outcome,
            Err(_) => {
                self.failure = Some("verification panicked; see the server's log".to_owned());
                return;
            }
        };
        self.verifier = verifier;
        self.oldest_verification = oldest;
        self.failure = match sample {
            Err(error) => Some(error.to_string()),
            Ok(sample) => {
                server.metrics.record_sample(&sample, self.oldest_verification.as_ref());
                self.faults.add(&sample.faults, &sample.passes, &server.databases());
                for add_on in server.app.add_ons.iter() {
                    for &(id, leaf_count) in &sample.passes.verified_leaf_counts {
                        add_on.on_verified_prefix(server.database(), id, leaf_count);
                    }
                }
                self.last_sample = sample;
                None
            }
        };
    }

    /// Updates the list of damaged and repaired files, and adds the results of all samples so far to `report`.
    pub fn add_to_report(&mut self, report: &mut HealthReport, server: &ServerContext) {
        self.faults.refresh(&server.databases());
        let has_only_archived_faults = self.failure.is_none() && self.faults.are_all_archived();
        // The server stays ready despite damage if no other node could avoid it.
        report.stays_ready_with_damage = server.cluster.is_none() || has_only_archived_faults;
        report.add(VERIFICATION_CHECK, self.check_result());
        report.repaired = self.faults.repair_alert();
        report.oldest_check = self.oldest_verification.clone();
    }

    /// The result of all samples so far.
    fn check_result(&self) -> CheckResult {
        let VerifiedSample { collection, records, seconds, blocked_by_archive, .. } =
            &self.last_sample;
        let fault_message = self.faults.alert_message();
        let is_ok = fault_message.is_none() && self.failure.is_none();
        let detail = match (fault_message, &self.failure) {
            (Some(fault_message), _) => fault_message,
            (None, Some(failure)) => format!("a sample could not be verified: {failure}"),
            (None, None) if collection.is_empty() => {
                "the first sample is being verified".to_owned()
            }
            (None, None) => {
                let oldest = self.oldest_verification.as_ref().map_or(String::new(), |oldest| {
                    let age = format_duration(i64::try_from(oldest.age_ms).unwrap_or(i64::MAX));
                    let name = &oldest.collection;
                    if oldest.was_verified {
                        format!("; {name} was verified completely {age} ago")
                    } else {
                        format!("; {name} has waited {age} for its first complete verification")
                    }
                });
                let blocked_by_archive =
                    blocked_by_archive.as_ref().map_or(String::new(), |name| {
                        format!("; the verification of {name} waits for the archive")
                    });
                format!(
                    "{records} records verified last, those of {collection} at the end{blocked_by_archive}{oldest}"
                )
            }
        };
        CheckResult { ok: is_ok, detail, took_ms: seconds * 1000.0 }
    }
}

#[cfg(test)]
mod tests {
    use std::slice::from_ref;

    use blockdb::internals::archive::memory::MemoryStores;
    use blockdb::internals::shard::metrics::ScrubProgress;
    use blockdb::{ArchiveSettings, Collection, Db, Durability, Options, Tuning, doc};

    use super::*;

    fn open_db(folder: &tempfile::TempDir) -> Db {
        Options::new().durability(Durability::None).open(folder.path()).unwrap()
    }

    fn create_with_blocks(db: &Db, name: &str, blocks: u64) -> Collection {
        let collection = db.create_collection(name, Default::default()).unwrap();
        append_blocks(&collection, 0..blocks);
        collection
    }

    /// Adds blocks of one record.
    fn append_blocks(collection: &Collection, numbers: std::ops::Range<u64>) {
        for number in numbers {
            collection.insert((number.to_string(), doc! {})).unwrap();
            collection.seal().unwrap();
        }
    }

    fn scrub_progress(collection: &Collection, db: &Db) -> ScrubProgress {
        let state = db.database().shard.snapshot();
        *state
            .by_name(collection.name())
            .unwrap()
            .collection
            .operation_counters
            .scrub_progress
            .lock()
    }

    #[test]
    fn a_collection_that_grows_without_a_pause_delays_no_other_and_is_verified_itself() {
        let folder = tempfile::tempdir().unwrap();
        let db = open_db(&folder);
        let busy = create_with_blocks(&db, "aaa", 100);
        let quiet = create_with_blocks(&db, "zzz", 60);
        let mut verifier = SampleVerifier::default();
        // `aaa` gets more blocks than are verified in the same time.
        let mut block_count = 100;
        let mut is_pass_complete = [false; 2];
        for _ in 0..100 {
            if is_pass_complete == [true; 2] {
                break;
            }
            verifier.verify_next(from_ref(&db), 40).unwrap();
            for (is_pass_complete, collection) in is_pass_complete.iter_mut().zip([&busy, &quiet]) {
                // The last block is 0 while no pass is under way.
                *is_pass_complete |= scrub_progress(collection, &db).end_block == 0;
            }
            append_blocks(&busy, block_count..block_count + 40);
            block_count += 40;
        }
        assert_eq!(is_pass_complete, [true; 2]);
    }

    #[test]
    fn a_pass_continues_after_a_restart_and_the_oldest_one_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let db = open_db(&folder);
        let events = create_with_blocks(&db, "events", 50);
        let mut verifier = SampleVerifier::default();
        while scrub_progress(&events, &db).next_block == 0 {
            verifier.verify_next(from_ref(&db), 10).unwrap();
        }
        let before = scrub_progress(&events, &db);
        db.close().unwrap();
        let db = open_db(&folder);
        assert_eq!(scrub_progress(&db.collection("events"), &db), before);
        let state = db.database().shard.snapshot();
        let collection = state.by_name("events").unwrap().collection.clone();
        collection.operation_counters.scrub_progress.lock().last_complete_start_ms = 1;
        let oldest = OldestVerification::find(db.database()).unwrap();
        assert_eq!(oldest.collection, "events");
        assert!(oldest.alert_text(30).unwrap().contains("events was not verified completely for"));
        assert_eq!(oldest.alert_text(0), None);
        let young = OldestVerification { age_ms: 30 * 86_400_000, ..oldest };
        assert_eq!(young.alert_text(30), None);
    }

    /// The detail of the health check after the next sample.
    fn detail_after_sample(db: &Db, records_max: u64) -> String {
        let last_sample = SampleVerifier::default().verify_next(from_ref(db), records_max).unwrap();
        Scrubber {
            last_sample,
            oldest_verification: OldestVerification::find(db.database()),
            ..Scrubber::default()
        }
        .check_result()
        .detail
    }

    #[test]
    fn the_time_of_the_start_is_not_reported_as_a_complete_verification() {
        let folder = tempfile::tempdir().unwrap();
        let db = open_db(&folder);
        create_with_blocks(&db, "events", 50);
        let first_detail = detail_after_sample(&db, 10);
        assert!(
            first_detail.contains("events has waited") && !first_detail.contains("completely"),
            "{first_detail}"
        );
        let later_detail = detail_after_sample(&db, 1000);
        assert!(later_detail.contains("was verified completely"), "{later_detail}");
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
        let events = create_with_blocks(&db, "events", 50);
        db.database().archive().move_due_segments(&mut || {}).unwrap();
        assert!(events.describe().unwrap().archive.is_some());
        stores.state().first_failing_request = Some(0);
        let detail = detail_after_sample(&db, 1000);
        assert!(detail.contains("of events waits for the archive"), "{detail}");
        assert!(detail.contains("events has waited") && !detail.contains("completely"), "{detail}");
        assert_eq!(scrub_progress(&events, &db).last_complete_start_ms, 0);
    }

    #[test]
    fn a_sample_does_not_continue_in_another_collection_of_the_same_name() {
        let folder = tempfile::tempdir().unwrap();
        let db = open_db(&folder);
        let events = create_with_blocks(&db, "events", 3);
        let mut verifier = SampleVerifier::default();
        while scrub_progress(&events, &db).next_block < 2 {
            verifier.verify_next(from_ref(&db), 1).unwrap();
        }
        db.drop_collection("events", false).unwrap();
        create_with_blocks(&db, "events", 1);
        let sample = verifier.verify_next(from_ref(&db), 1000).unwrap();
        assert!(sample.faults.is_empty(), "block 2 does not exist in the new collection");
        assert_eq!(scrub_progress(&events, &db).end_block, 0);
    }

    #[test]
    fn a_replica_that_was_closed_is_left_out_of_a_sample() {
        let folder = tempfile::tempdir().unwrap();
        let db = open_db(&folder);
        create_with_blocks(&db, "events", 1);
        db.close().unwrap();
        let sample = SampleVerifier::default().verify_next(from_ref(&db), 1000).unwrap();
        assert_eq!((sample.records, sample.faults.len()), (0, 0));
    }
}
