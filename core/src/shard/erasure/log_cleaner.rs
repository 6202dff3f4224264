//! Removing erased documents from the log. A purge deletes documents from ledgers and tables. The log still contains
//! the entries that wrote them: in its segments, in old segments that are kept for reuse, and in the unused part of a
//! reused one.
//!
//! `LogCleaner::remove_logged_entries_from_wal` takes these steps:
//! 1. Begin a new segment in a new file. From now on, earlier segments are deleted instead of reused.
//! 2. End all blocks and make a restart point, so that no entry of an earlier segment is needed any more.
//! 3. Delete the earlier segments, oldest first.
//!
//! No file records that this is under way. The entry that orders an erasure follows the documents in the log, and
//! segments are deleted in order. So after a crash, a log that still contains erased documents also contains this
//! entry. The next opening finds it (`is_erasure_entry`) and repeats the steps.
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
use crate::wal::{self, WalWriter};

/// Interval at which a replica checks whether the others still lack entries with erased documents.
const POLL_INTERVAL_US: u64 = 250_000;

/// The state of the removal of erased documents from the log.
pub(crate) struct LogCleaner {
    /// The number of requests to clean the log, because it may contain erased documents.
    requested_count: AtomicU64,
    /// How many of these requests came before the beginning of a removal that has succeeded.
    completed_count: AtomicU64,
    /// Held by the thread that removes them.
    cleaning_lock: Mutex<()>,
    /// On a replica: the incomplete removals from the Raft log, the oldest first.
    raft_removals: Mutex<VecDeque<RaftLogRemoval>>,
    /// How long a leader keeps their entries for other nodes, in microseconds.
    follower_timeout_us: AtomicU64,
    /// When this node last sent ledgers to another one, in monotonic microseconds.
    last_ledger_copy_us: AtomicU64,
}

/// A removal from the replicated log.
#[derive(Clone, Copy)]
struct RaftLogRemoval {
    /// The last entry that has to be removed.
    last_index: u64,
    /// When it began, in monotonic microseconds.
    started_us: u64,
}

impl Default for LogCleaner {
    fn default() -> Self {
        LogCleaner {
            requested_count: AtomicU64::new(0),
            completed_count: AtomicU64::new(0),
            cleaning_lock: Mutex::default(),
            raft_removals: Mutex::default(),
            follower_timeout_us: AtomicU64::new(u64::from(ERASURE_WAIT_S_DEFAULT) * 1_000_000),
            last_ledger_copy_us: AtomicU64::new(0),
        }
    }
}

impl LogCleaner {
    /// Records that the log may contain erased documents. They are removed when the opening has ended, or by the
    /// sealer.
    pub fn request_cleaning(&self) {
        self.requested_count.fetch_add(1, Ordering::AcqRel);
    }

    fn is_due(&self) -> bool {
        self.completed_count.load(Ordering::Acquire) < self.requested_count.load(Ordering::Acquire)
    }

    /// Whether a removal from the log is due or under way.
    pub(in crate::shard) fn is_pending(&self) -> bool {
        self.is_due() || !self.raft_removals.lock().is_empty()
    }

    /// Returns since when a removal from the log is under way, in monotonic microseconds. `now_us` if one is about to
    /// begin.
    pub(in crate::shard) fn waiting_since_us(&self, now_us: u64) -> Option<u64> {
        let due_us = self.is_due().then_some(now_us);
        self.raft_removals.lock().front().map(|oldest| oldest.started_us).or(due_us)
    }

    pub(in crate::shard) fn set_follower_timeout_us(&self, timeout_us: u64) {
        self.follower_timeout_us.store(timeout_us, Ordering::Relaxed);
    }

    /// Records that another node is copying the ledgers of this one. It needs all entries since the beginning of its
    /// copy, so the time limit begins again. Otherwise a copy that takes longer than the limit might never succeed.
    #[cfg(feature = "cluster")]
    pub fn record_ledger_copy_progress(&self, now_us: u64) {
        self.last_ledger_copy_us.store(now_us, Ordering::Relaxed);
    }

    /// Removes everything that was logged before this call from all files of the log. Returns false if other nodes of
    /// the cluster may still need it. This node then removes it later, in the background.
    pub fn remove_logged_entries_from_wal(&self, shard: &Shard) -> Result<bool> {
        let _guard = self.cleaning_lock.lock();
        // If this fails, the sealer tries again.
        self.request_cleaning();
        self.erase_now(shard)
    }

    /// `LogCleaner::remove_logged_entries_from_wal` if the log may contain erased documents.
    pub(in crate::shard) fn erase_if_due(&self, shard: &Shard) -> Result<()> {
        if self.is_due() { self.remove_logged_entries_from_wal(shard).map(drop) } else { Ok(()) }
    }

    fn erase_now(&self, shard: &Shard) -> Result<bool> {
        // Later requests may concern entries of the new segment.
        let requested_count = self.requested_count.load(Ordering::Acquire);
        let consensus = shard.committer.lock_state().consensus();
        if let Some(consensus) = consensus {
            let started_us = shard.env.host.clock.monotonic_us();
            let mut raft_removals = self.raft_removals.lock();
            raft_removals
                .push_back(RaftLogRemoval { last_index: consensus.begin_erasure()?, started_us });
            drop(raft_removals);
            // The database may have had its own log before it joined the group.
            wal::remove_log(&*shard.env.host.vfs, &shard.env.dir.join("log"))?;
            self.completed_count.store(requested_count, Ordering::Release);
            shard.env.work_signal.notify();
            return Ok(false);
        }
        // Begin a new WAL file, and make a restart point that frees all earlier ones.
        let first_retained_generation = {
            let mut commit_state = shard.committer.lock_state();
            commit_state.begin_log_segment_in_new_file().inspect_err(|error| {
                if commit_state.wal().is_some_and(WalWriter::is_poisoned) {
                    shard.env.poison(error);
                }
            })?;
            commit_state.wal().map(WalWriter::current_generation)
        };
        shard.seal_all()?;
        shard.make_restart_point()?;
        self.completed_count.store(requested_count, Ordering::Release);
        // A record that cannot be written to its ledger keeps its segment. A later restart point deletes the segment.
        let commit_state = shard.committer.lock_state();
        let oldest_generation = commit_state.wal().and_then(|log| {
            log.segments().first().map(|(oldest_generation, _)| *oldest_generation)
        });
        Ok(oldest_generation >= first_retained_generation)
    }

    /// Removes erased documents that `LogCleaner::remove_logged_entries_from_wal` could not remove. Returns when to call this again, in
    /// monotonic microseconds.
    pub fn continue_erasure(&self, shard: &Shard) -> Result<Option<u64>> {
        if self.is_due()
            && let Some(_guard) = self.cleaning_lock.try_lock()
        {
            self.erase_now(shard)?;
        }
        if self.raft_removals.lock().is_empty() {
            return Ok(None);
        }
        let Some(consensus) = shard.committer.lock_state().consensus() else { return Ok(None) };
        let last_index = {
            // No removal begins under this lock, so the result applies to all of them.
            let mut raft_removals = self.raft_removals.lock();
            if consensus.is_erasure_complete()? {
                raft_removals.clear();
            }
            if let Some(last_index) =
                self.last_overdue_index(&mut raft_removals, shard.env.host.clock.monotonic_us())
            {
                consensus.force_purge(last_index);
            }
            let Some(newest) = raft_removals.back() else { return Ok(None) };
            newest.last_index
        };
        // The log can be deleted up to the newest restart point.
        if shard.is_leader() && shard.restart_point().applied_index < last_index {
            shard.seal_all()?;
        }
        let mut restart_point = shard.sealer.lock();
        shard.sealer.write_blocks_locked(shard.context(), &mut restart_point)?;
        if restart_point.applied_index < last_index
            && shard.snapshot().last_index_in_ledgers() >= last_index
        {
            shard.sealer.make_restart_point_locked(shard.context(), &mut restart_point)?;
        } else {
            consensus.release_log_up_to(restart_point.applied_index);
        }
        Ok(Some(shard.env.host.clock.monotonic_us() + POLL_INTERVAL_US))
    }

    /// Returns the last entry of the newest removal whose time limit is over, and forgets the earlier ones, which it
    /// includes.
    fn last_overdue_index(
        &self,
        raft_removals: &mut VecDeque<RaftLogRemoval>,
        now_us: u64,
    ) -> Option<u64> {
        let timeout_us = self.follower_timeout_us.load(Ordering::Relaxed);
        let last_ledger_copy_us = self.last_ledger_copy_us.load(Ordering::Relaxed);
        let is_overdue = |removal: &RaftLogRemoval| {
            removal.started_us.max(last_ledger_copy_us) + timeout_us <= now_us
        };
        let newest_overdue = raft_removals.iter().rposition(is_overdue)?;
        raft_removals.drain(..newest_overdue);
        raft_removals.front().map(|removal| removal.last_index)
    }
}
