//! Reads the leaves of one signed log, verified. A long range is read in parts by several threads. Each holds one message at a time,
//! while the connection receives the next ones.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::api::leaves::VerifiedLeafRef;
use crate::api::trust::Observed;
use crate::api::{Collection, Db};
use crate::error::{Error, Result};
use crate::host::Host;
use crate::host::sync::Mutex;
use crate::host::threads::spawn_error;
use crate::proof::{Checkpoint, Leaf};
use crate::verify::retention_audit::LogSummary;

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
    pub observed: Observed,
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
    pub fn request(db: &Db, name: &str) -> Result<SignedLog> {
        let observed = db.collection(name).checkpoint_verified()?;
        Ok(SignedLog { db: db.clone(), name: name.to_owned(), observed })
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
        let mut tally = LogSummary::new(&self.name);
        let log = (&*self.name, &*self.checkpoint().origin);
        self.db.engine.visit_leaves(log, seqs, &self.db.trust, &mut |leaves| {
            for (leaf, opening) in leaves {
                tally.add_received(leaf, opening.map(|(_, body)| body));
            }
            on_batch(leaves)
        })?;
        Ok(tally)
    }

    /// Reads `seqs` with up to `threads` threads. `progress` gets the number of leaves that were read, and ends the reading with an
    /// error.
    pub(super) fn read_parallel(
        &self,
        seqs: Range<u64>,
        (host, threads): (&Host, usize),
        progress: &dyn Fn(u64) -> Result<()>,
    ) -> Result<LogSummary> {
        let count = seqs.end.saturating_sub(seqs.start);
        let parts_max = threads.clamp(1, PARTS_MAX) as u64;
        let parts = (count / PART_LEAVES_MIN).clamp(1, parts_max);
        let start =
            |part: u64| if part == parts { seqs.end } else { seqs.start + count / parts * part };
        let shared = Arc::new(ReadProgress::default());
        let mut workers = Vec::new();
        // Start a thread for each part but the first, which this thread reads.
        let mut combined = (1..parts)
            .try_for_each(|part| {
                let log = self.clone();
                let shared = shared.clone();
                let seqs = start(part)..start(part + 1);
                let result = Arc::new(Mutex::new(Err(Error::new(
                    crate::Code::Internal,
                    "a thread of verify has panicked",
                ))));
                let slot = result.clone();
                let read = move || {
                    let tally = log.read(seqs, &mut |leaves| {
                        shared.leaves_read.fetch_add(leaves.len() as u64, Ordering::Relaxed);
                        if shared.is_cancelled.load(Ordering::Relaxed) {
                            Err(super::interrupted_error())
                        } else {
                            Ok(())
                        }
                    });
                    *slot.lock() = tally;
                };
                let thread = host
                    .threads
                    .start(THREAD_NAME, Box::new(read))
                    .map_err(|error| spawn_error(THREAD_NAME, &error))?;
                workers.push((thread, result));
                Ok(())
            })
            .and_then(|()| {
                self.read(start(0)..start(1), &mut |leaves| {
                    let count = leaves.len() as u64;
                    progress(shared.leaves_read.fetch_add(count, Ordering::Relaxed) + count)
                })
            });
        // Combine the results in the order of the log.
        for (thread, result) in workers {
            shared.is_cancelled.store(combined.is_err(), Ordering::Relaxed);
            // After a panic, `result` still has its first error.
            let _ = thread.join();
            let next = std::mem::replace(&mut *result.lock(), Ok(LogSummary::default()));
            combined = combined.and_then(|mut combined| {
                combined.append(next?);
                Ok(combined)
            });
        }
        combined
    }
}
