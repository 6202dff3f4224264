//! Reads the leaves of one signed log, verified. A long range is read in parts by several threads. Each holds one message at a time,
//! while the connection receives the next ones.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::api::leaves::VerifiedLeafRef;
use crate::api::trust::ObservedCheckpoint;
use crate::api::{Collection, Db};
use crate::error::{Error, Result};
use crate::host::Host;
use crate::host::sync::Mutex;
use crate::host::threads::spawn_error;
use crate::proof::{Checkpoint, Leaf};
use crate::verify::retention_audit::{CollectionAuditState, LogSummary, RetentionEvent};

/// The smallest number of leaves that is worth another thread and another stream.
const PART_LEAVES_MIN: u64 = 16_384;
/// Each part occupies a thread of the server.
const PARTS_MAX: usize = 4;
const THREAD_NAME: &str = "blockdb-verify";

/// The log of a collection, up to a verified checkpoint.
#[derive(Clone, Debug)]
pub struct SignedLog {
    pub(super) db: Db,
    /// The name of the collection.
    pub name: String,
    /// The checkpoint, and its relation to the one that was verified before.
    pub observed: ObservedCheckpoint,
}

/// The state that the threads which read one log share.
#[derive(Default)]
struct ReadProgress {
    /// The number of leaves that all threads have read.
    leaves_read: AtomicU64,
    /// Set when a part has failed, so that the other threads stop.
    is_cancelled: AtomicBool,
}

impl SignedLog {
    /// Requests a new checkpoint. Errors are those of [`Collection::checkpoint_verified`].
    pub fn fetch(db: &Db, name: &str) -> Result<SignedLog> {
        let observed = db.collection(name).checkpoint_verified()?;
        Ok(SignedLog { db: db.clone(), name: name.to_owned(), observed })
    }

    /// Like [`SignedLog::fetch`], for the checkpoint `note` that was requested earlier.
    pub fn from_note(db: &Db, name: &str, note: &str) -> Result<SignedLog> {
        let observed = db.collection(name).verify_checkpoint(note)?;
        Ok(SignedLog { db: db.clone(), name: name.to_owned(), observed })
    }

    /// Reads all leaves, and returns their events, with the rules that a restore has lost. `replaced` is the state of
    /// the earlier log that this one does not continue. `progress` gets the number of leaves of each message.
    pub fn events_since_replacement(
        &self,
        replaced: &CollectionAuditState,
        now_us: i64,
        progress: &dyn Fn(u64) -> Result<()>,
    ) -> Result<Vec<(String, RetentionEvent)>> {
        let Checkpoint { origin, size, .. } = self.checkpoint();
        let summary = self.read(0..*size, &mut |leaves| progress(leaves.len() as u64))?;
        let mut events =
            summary.events(origin, &|seqs, visit| self.visit_leaves(seqs, visit), now_us)?;
        let lost_rules = summary.lost_rules(replaced)?;
        events.extend(lost_rules.into_iter().map(|event| (self.name.clone(), event)));
        Ok(events)
    }

    /// Its collection.
    pub fn collection(&self) -> Collection {
        self.db.collection(&self.name)
    }

    /// Its checkpoint.
    pub fn checkpoint(&self) -> &Checkpoint {
        self.observed.checkpoint.checkpoint()
    }

    /// Passes the leaves of `seqs` to `visit` in batches, without their bodies.
    pub fn visit_leaves(
        &self,
        seqs: Range<u64>,
        visit: &mut dyn FnMut(Vec<Leaf>) -> Result<()>,
    ) -> Result<()> {
        self.read(seqs, &mut |leaves| {
            visit(leaves.iter().map(|(leaf, _)| leaf.to_owned()).collect())
        })
        .map(drop)
    }

    /// Reads `seqs` on this thread. `on_batch` gets the leaves of each message, and can stop the read with an error.
    pub(super) fn read(
        &self,
        seqs: Range<u64>,
        on_batch: &mut dyn FnMut(&[VerifiedLeafRef<'_>]) -> Result<()>,
    ) -> Result<LogSummary> {
        let mut summary = LogSummary::new(&self.name);
        let log = (&*self.name, &*self.checkpoint().origin);
        self.db.engine.visit_leaves(log, seqs, &self.db.trust, &mut |leaves| {
            // The opening of a leaf is the salt and the body that it commits to.
            for (leaf, opening) in leaves {
                summary.add_verified_leaf(leaf, opening.map(|(_, body)| body));
            }
            on_batch(leaves)
        })?;
        Ok(summary)
    }

    /// Reads `seqs` with up to `threads` threads. `progress` gets the number of leaves that were read, and ends the reading with an
    /// error.
    pub(super) fn read_parallel(
        &self,
        seqs: Range<u64>,
        (host, threads): (&Host, usize),
        progress: &dyn Fn(u64) -> Result<()>,
    ) -> Result<LogSummary> {
        let leaf_count = seqs.end.saturating_sub(seqs.start);
        let parts_max = threads.clamp(1, PARTS_MAX) as u64;
        let part_count = (leaf_count / PART_LEAVES_MIN).clamp(1, parts_max);
        let part_start = |part: u64| {
            if part == part_count { seqs.end } else { seqs.start + leaf_count / part_count * part }
        };
        let read_progress = Arc::new(ReadProgress::default());
        let mut workers = Vec::new();
        // Start a thread for each part but the first, which this thread reads.
        let mut combined = (1..part_count)
            .try_for_each(|part| {
                let log = self.clone();
                let read_progress = read_progress.clone();
                let seqs = part_start(part)..part_start(part + 1);
                let result = Arc::new(Mutex::new(Err(Error::new(
                    crate::Code::Internal,
                    "a thread of verify has panicked",
                ))));
                let result_slot = result.clone();
                let read_part = move || {
                    let summary = log.read(seqs, &mut |leaves| {
                        read_progress.leaves_read.fetch_add(leaves.len() as u64, Ordering::Relaxed);
                        if read_progress.is_cancelled.load(Ordering::Relaxed) {
                            Err(super::interrupted_error())
                        } else {
                            Ok(())
                        }
                    });
                    *result_slot.lock() = summary;
                };
                let thread = host
                    .threads
                    .start(THREAD_NAME, Box::new(read_part))
                    .map_err(|error| spawn_error(THREAD_NAME, &error))?;
                workers.push((thread, result));
                Ok(())
            })
            .and_then(|()| {
                self.read(part_start(0)..part_start(1), &mut |leaves| {
                    let leaf_count = leaves.len() as u64;
                    progress(
                        read_progress.leaves_read.fetch_add(leaf_count, Ordering::Relaxed)
                            + leaf_count,
                    )
                })
            });
        // Combine the results in the order of the log.
        for (thread, result) in workers {
            read_progress.is_cancelled.store(combined.is_err(), Ordering::Relaxed);
            // After a panic, `result` still has its first error.
            let _ = thread.join();
            let part_result = std::mem::replace(&mut *result.lock(), Ok(LogSummary::default()));
            combined = combined.and_then(|mut combined| {
                combined.append(part_result?);
                Ok(combined)
            });
        }
        combined
    }
}
