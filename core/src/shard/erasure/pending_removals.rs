//! Erased documents that are still in the files of this node: how many there are, and their removal when the database
//! is opened and closed. `removal.rs` and `log_cleaner.rs` do the work.
//!
//! Workers begin a removal some seconds after the erasure. A command ends earlier, so it would leave the documents to
//! the next one, and that one too.

use crate::collection::CollectionId;
use crate::error::{Code, Result};
use crate::host::bugs::bug;
use crate::host::cancel::CancelFlag;
use crate::shard::Shard;
use crate::shard::background::scope::JobScope;
use crate::shard::erasure::removal::{
    RemovalOutcome, RemovalQueue, is_archive_error, remove_documents,
};
use crate::shard::state::CollectionView;

/// The removals that a node has not completed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WaitingRemovals {
    /// The number of collections and logs whose files may contain erased documents.
    pub count: u64,
    /// How long the oldest removal has waited, in milliseconds. The time counts from the opening at most.
    pub oldest_ms: u64,
}

impl WaitingRemovals {
    /// Returns the removals of both.
    pub fn merge(self, other: WaitingRemovals) -> WaitingRemovals {
        let oldest_ms = self.oldest_ms.max(other.oldest_ms);
        WaitingRemovals { count: self.count + other.count, oldest_ms }
    }
}

impl CollectionView {
    /// Returns the erasure leaves whose documents may still be in the ledger or in tables.
    pub(crate) fn unremoved_erasures(&self) -> Vec<u64> {
        match self.descriptor.status.is_data_deleted() {
            true => Vec::new(),
            false => self.collection.removals.lock().iter().map(|(seq, _)| *seq).collect(),
        }
    }
}

impl Shard {
    /// Returns the removals that this node has not completed.
    pub fn waiting_removals(&self) -> WaitingRemovals {
        let now_us = self.env.host.clock.monotonic_us();
        let mut since_us = self.removals.waiting_since_us();
        since_us.extend(self.log_cleaner.waiting_since_us(now_us));
        let oldest_us = since_us.iter().min().map_or(0, |us| now_us.saturating_sub(*us));
        WaitingRemovals { count: since_us.len() as u64, oldest_ms: oldest_us / 1000 }
    }

    /// Sets how long a leader keeps log entries with erased documents for nodes that lack them, in seconds.
    pub fn set_erasure_wait_s(&self, seconds: u32) {
        self.log_cleaner.set_follower_timeout_us(u64::from(seconds) * 1_000_000);
    }

    /// Whether no erased document of these collections is in a file of this shard, and none of any collection in its
    /// log.
    pub(crate) fn has_removed(&self, ids: &[CollectionId]) -> bool {
        let state = self.snapshot();
        let mut views = ids.iter().filter_map(|id| state.collections.get(id));
        // In the order of the work, so that a removal which advances meanwhile is not missed.
        views.all(|view| view.unremoved_erasures().is_empty()) && !self.log_cleaner.is_pending()
    }

    /// Lets the workers begin all waiting removals now.
    pub(crate) fn expedite_removals(&self) {
        self.removals.expedite();
        self.env.work_signal.notify();
    }
}

impl RemovalQueue {
    /// Completes all waiting removals on the caller's thread. No worker may run.
    ///
    /// A damaged file, a full disk or an unreachable archive must not prevent opening and closing. Then the removal
    /// keeps waiting, and `verify` reports it.
    pub(crate) fn complete(&self, shard: &Shard) -> Result<()> {
        if bug!("removal_left_waiting") {
            return Ok(());
        }
        // A replica needs the other nodes to end blocks and to shorten its log.
        if shard.is_replica() {
            shard.expedite_removals();
            return Ok(());
        }
        assert!(!shard.recovery.is_running(), "the log can order further erasures");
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
            && shard.repair_queue.repair_one(shard, JobScope::All, &cancel)?
        {}
        Ok(())
    }
}

fn tolerate_blocked_removal(shard: &Shard, result: Result<()>) -> Result<()> {
    match result {
        Err(error) if error.code() == Code::Corrupt => {
            shard.env.pool.damages().report(&error);
            Ok(())
        }
        Err(error) if error.code() == Code::StorageFull => shard.env.check_healthy(),
        Err(error) if is_archive_error(shard, &error) => Ok(()),
        result => result,
    }
}
