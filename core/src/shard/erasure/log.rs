//! Removing erased documents from the log. A purge deletes documents from ledgers and tables. The log still contains
//! the entries that wrote them: in its segments, in old segments that are kept for reuse, and in the unused part of a
//! reused one.
//!
//! `LogCleaner::erase_log` takes these steps:
//! 1. Begin a new segment in a new file. From now on, earlier segments are deleted instead of reused.
//! 2. End all blocks and make a restart point, so that no entry of an earlier segment is needed any more.
//! 3. Delete the earlier segments, oldest first.
//!
//! No file records that this is under way. The entry that orders an erasure follows the documents in the log, and
//! segments are deleted in order. So after a crash, a log that still contains erased documents also contains this
//! entry. The next opening finds it (`orders_erasure`) and repeats the steps.
//!
//! The nodes of a cluster share one log, and each of them keeps entries that others may need. So a node deletes its
//! segments in the background, as soon as no other node lacks their entries. After a time limit it deletes them
//! anyway. The node that lacks them then has to copy the ledgers.

use std::collections::VecDeque;

use crate::error::Result;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::limits::ERASURE_WAIT_S_DEFAULT;
use crate::shard::Shard;
use crate::wal::{self, LogWriter};

/// Interval at which a replica checks whether the others still lack entries with erased documents.
const LOOK_AGAIN_US: u64 = 250_000;

/// The state of the removal of erased documents from the log.
pub(crate) struct LogCleaner {
    /// The number of requests to clean the log, because it may contain erased documents.
    noted: AtomicU64,
    /// How many of these requests came before the beginning of a removal that has succeeded.
    handled: AtomicU64,
    /// Held by the thread that removes them.
    turn: Mutex<()>,
    /// Of a replica: the removals from the replicated log that are not complete, the oldest first.
    agreed: Mutex<VecDeque<AgreedRemoval>>,
    /// How long a leader keeps their entries for other nodes, in microseconds.
    wait_us: AtomicU64,
    /// When this node last sent ledgers to another one, in monotonic microseconds.
    copied_us: AtomicU64,
}

/// A removal from the replicated log.
#[derive(Clone, Copy)]
struct AgreedRemoval {
    /// The last entry that has to be removed.
    last: u64,
    /// When it began, in monotonic microseconds.
    begun_us: u64,
}

impl Default for LogCleaner {
    fn default() -> Self {
        LogCleaner {
            noted: AtomicU64::new(0),
            handled: AtomicU64::new(0),
            turn: Mutex::default(),
            agreed: Mutex::default(),
            wait_us: AtomicU64::new(u64::from(ERASURE_WAIT_S_DEFAULT) * 1_000_000),
            copied_us: AtomicU64::new(0),
        }
    }
}

impl LogCleaner {
    /// Records that the log may contain erased documents. They are removed when the opening has ended, or by the
    /// sealer.
    pub fn note_due(&self) {
        self.noted.fetch_add(1, Ordering::AcqRel);
    }

    fn is_due(&self) -> bool {
        self.handled.load(Ordering::Acquire) < self.noted.load(Ordering::Acquire)
    }

    /// Whether a removal from the log is due or under way.
    pub(in crate::shard) fn is_waiting(&self) -> bool {
        self.is_due() || !self.agreed.lock().is_empty()
    }

    /// Returns since when a removal from the log is under way, in monotonic microseconds. `now_us` if one is about to
    /// begin.
    pub(in crate::shard) fn waiting_since_us(&self, now_us: u64) -> Option<u64> {
        let due_us = self.is_due().then_some(now_us);
        self.agreed.lock().front().map(|oldest| oldest.begun_us).or(due_us)
    }

    pub(in crate::shard) fn set_wait_us(&self, wait_us: u64) {
        self.wait_us.store(wait_us, Ordering::Relaxed);
    }

    /// Records that another node is copying the ledgers of this one. It needs all entries since the beginning of its
    /// copy, so the time limit begins again. Otherwise a copy that takes longer than the limit might never succeed.
    #[cfg(feature = "cluster")]
    pub fn note_copying(&self, now_us: u64) {
        self.copied_us.store(now_us, Ordering::Relaxed);
    }

    /// Removes everything that was logged before this call from all files of the log. Returns false if other nodes of
    /// the cluster may still need it. This node then removes it later, in the background.
    pub fn erase_log(&self, shard: &Shard) -> Result<bool> {
        let _turn = self.turn.lock();
        // If this fails, the sealer tries again.
        self.note_due();
        self.erase_now(shard)
    }

    /// `LogCleaner::erase_log` if the log may contain erased documents.
    pub(in crate::shard) fn erase_if_due(&self, shard: &Shard) -> Result<()> {
        if self.is_due() { self.erase_log(shard).map(drop) } else { Ok(()) }
    }

    fn erase_now(&self, shard: &Shard) -> Result<bool> {
        // Later requests may concern entries of the new segment.
        let noted = self.noted.load(Ordering::Acquire);
        let agreement = shard.committer.lock_state().agreement();
        if let Some(agreement) = agreement {
            let begun_us = shard.env.host.clock.monotonic_us();
            let mut agreed = self.agreed.lock();
            agreed.push_back(AgreedRemoval { last: agreement.begin_erasure()?, begun_us });
            drop(agreed);
            // The database may have had its own log before it joined the group.
            wal::remove(&*shard.env.host.vfs, &shard.env.dir.join("log"))?;
            self.handled.store(noted, Ordering::Release);
            shard.env.work.notify();
            return Ok(false);
        }
        // Begin a new WAL file, and make a restart point that frees all earlier ones.
        let first_kept = {
            let mut commit_state = shard.committer.lock_state();
            commit_state.begin_log_file().inspect_err(|error| {
                if commit_state.log().is_some_and(LogWriter::poisoned) {
                    shard.env.poison(error);
                }
            })?;
            commit_state.log().map(LogWriter::current_generation)
        };
        shard.seal_all()?;
        shard.make_restart_point()?;
        self.handled.store(noted, Ordering::Release);
        // A record that cannot be written to its ledger keeps its segment. A later restart point deletes the segment.
        let commit_state = shard.committer.lock_state();
        let oldest =
            commit_state.log().and_then(|log| log.segments().first().map(|(oldest, _)| *oldest));
        Ok(oldest >= first_kept)
    }

    /// Removes erased documents that `LogCleaner::erase_log` could not remove. Returns when to call this again, in
    /// monotonic microseconds.
    pub fn continue_erasure(&self, shard: &Shard) -> Result<Option<u64>> {
        if self.is_due()
            && let Some(_turn) = self.turn.try_lock()
        {
            self.erase_now(shard)?;
        }
        if self.agreed.lock().is_empty() {
            return Ok(None);
        }
        let Some(agreement) = shard.committer.lock_state().agreement() else { return Ok(None) };
        let last = {
            // No removal begins under this lock, so the result applies to all of them.
            let mut agreed = self.agreed.lock();
            if agreement.has_erased()? {
                agreed.clear();
            }
            if let Some(last) = self.overdue(&mut agreed, shard.env.host.clock.monotonic_us()) {
                agreement.stop_keeping(last);
            }
            let Some(newest) = agreed.back() else { return Ok(None) };
            newest.last
        };
        // The log can be deleted up to the newest restart point.
        if shard.leads() && shard.restart_point().applied < last {
            shard.seal_all()?;
        }
        let mut restart = shard.sealer.lock();
        shard.sealer.write_blocks_locked(shard.context(), &mut restart)?;
        if restart.applied < last && shard.snapshot().covered() >= last {
            shard.sealer.make_restart_point_locked(shard.context(), &mut restart)?;
        } else {
            agreement.covered(restart.applied);
        }
        Ok(Some(shard.env.host.clock.monotonic_us() + LOOK_AGAIN_US))
    }

    /// Returns the last entry of the newest removal whose time limit is over, and forgets the earlier ones, which it
    /// includes.
    fn overdue(&self, agreed: &mut VecDeque<AgreedRemoval>, now_us: u64) -> Option<u64> {
        let wait_us = self.wait_us.load(Ordering::Relaxed);
        let copied_us = self.copied_us.load(Ordering::Relaxed);
        let is_over = |removal: &AgreedRemoval| removal.begun_us.max(copied_us) + wait_us <= now_us;
        let newest = agreed.iter().rposition(is_over)?;
        agreed.drain(..newest);
        agreed.front().map(|removal| removal.last)
    }
}
