//! Erased documents that are still in the files of this node: how many there are, and their removal when the database
//! is opened and closed. `removal.rs` and `log_cleaner.rs` do the work.
//!
//! Workers begin a removal some seconds after the erasure. A short-lived process exits before that, so
//! opening and closing complete the waiting removals.

use crate::collection::CollectionId;
use crate::error::{Code, Result};
use crate::host::bugs::seeded_bug;
use crate::host::cancel::CancelFlag;
use crate::shard::Shard;
use crate::shard::background::job_scope::JobScope;
use crate::shard::erasure::removal::{
    RemovalOutcome, RemovalQueue, is_archive_error, remove_documents,
};
use crate::shard::state::CollectionView;

/// The removals that a node has not completed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PendingRemovalStats {
    /// The number of collections and logs whose files may contain erased documents.
    pub count: u64,
    /// How long the oldest removal has waited, in milliseconds. The time counts from the opening at most.
    pub oldest_age_ms: u64,
}

impl PendingRemovalStats {
    /// Returns the removals of both.
    pub fn merge(self, other: PendingRemovalStats) -> PendingRemovalStats {
        let oldest_age_ms = self.oldest_age_ms.max(other.oldest_age_ms);
        PendingRemovalStats { count: self.count + other.count, oldest_age_ms }
    }
}

impl CollectionView {
    /// Returns the erasure leaves whose documents may still be in the ledger or in tables.
    pub(crate) fn unremoved_erasures(&self) -> Vec<u64> {
        match self.descriptor.status.is_data_deleted() {
            true => Vec::new(),
            false => self.collection.pending_removals.lock().iter().map(|(seq, _)| *seq).collect(),
        }
    }
}

impl Shard {
    /// Returns the removals that this node has not completed.
    pub fn pending_removal_stats(&self) -> PendingRemovalStats {
        let now_us = self.env.host.clock.monotonic_us();
        let mut since_us = self.removal_queue.waiting_since_us();
        since_us.extend(self.log_cleaner.waiting_since_us(now_us));
        let oldest_age_us = since_us.iter().min().map_or(0, |us| now_us.saturating_sub(*us));
        PendingRemovalStats { count: since_us.len() as u64, oldest_age_ms: oldest_age_us / 1000 }
    }

    /// Sets how long a leader keeps log entries with erased documents for nodes that lack them, in seconds.
    pub fn set_erasure_follower_timeout_s(&self, seconds: u32) {
        self.log_cleaner.set_follower_timeout_us(u64::from(seconds) * 1_000_000);
    }

    /// Whether no erased document of these collections is in a file of this shard, and none of any collection in its
    /// log.
    pub(crate) fn is_removal_complete(&self, ids: &[CollectionId]) -> bool {
        let state = self.snapshot();
        let mut views = ids.iter().filter_map(|id| state.collections.get(id));
        // In the order of the work, so that a removal which advances meanwhile is not missed.
        views.all(|view| view.unremoved_erasures().is_empty()) && !self.log_cleaner.is_pending()
    }

    /// Lets the workers begin all waiting removals now.
    pub(crate) fn expedite_erasure_removals(&self) {
        self.removal_queue.make_all_due();
        self.env.work_signal.notify();
    }
}

impl RemovalQueue {
    /// Completes all waiting removals on the caller's thread. No worker may run.
    ///
    /// A damaged file, a full disk or an unreachable archive must not prevent opening and closing. Then the removal
    /// keeps waiting, and `verify` reports it.
    pub(crate) fn complete_all_removals(&self, shard: &Shard) -> Result<()> {
        if seeded_bug!("removal_left_waiting") {
            return Ok(());
        }
        // A replica needs the other nodes to end blocks and to shorten its log.
        if shard.is_replica() {
            shard.expedite_erasure_removals();
            return Ok(());
        }
        assert!(!shard.recovery.is_replaying(), "the log can order further erasures");
        for id in self.pending_collections() {
            tolerate_blocked_removal(shard, self.remove_now(shard, id))?;
        }
        tolerate_blocked_removal(shard, shard.archiver.finish_purges(shard))?;
        tolerate_blocked_removal(shard, shard.log_cleaner.erase_if_due(shard))
    }

    fn remove_now(&self, shard: &Shard, id: CollectionId) -> Result<()> {
        let cancel = CancelFlag::default();
        // Without workers, only damaged tables or the call of another thread can delay a removal.
        while remove_documents(shard, id, &cancel)? == RemovalOutcome::Retry
            && shard.repair_queue.run_next_repair(shard, JobScope::All, &cancel)?
        {}
        Ok(())
    }
}

fn tolerate_blocked_removal(shard: &Shard, result: Result<()>) -> Result<()> {
    match result {
        Err(error) if error.code() == Code::Corrupt => {
            shard.env.file_pool.damage_registry().report(&error);
            Ok(())
        }
        Err(error) if error.code() == Code::StorageFull => shard.env.check_healthy(),
        Err(error) if is_archive_error(shard, &error) => Ok(()),
        result => result,
    }
}
