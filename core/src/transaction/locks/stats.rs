//! Counts the locks and waits of a shard.

use super::manager::LockManager;

/// Metrics of the lock manager. All are zero when no owner holds or waits for anything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LockStats {
    /// Locks held, each counted once.
    pub locks: usize,
    /// Predicates, intents of waiting writers, and writes of prepared transactions.
    pub predicates: usize,
    /// Owners that wait.
    pub waiting_owner_count: usize,
    /// Locks with waiting owners.
    pub queues: usize,
    /// Predicates, intents and prepared writes with waiting owners.
    pub watched_entries: usize,
    /// Owners of prepared transactions, which have no handle.
    pub prepared_owner_count: usize,
}

impl LockManager {
    /// Counts all locks and waits.
    pub fn stats(&self) -> LockStats {
        let [waiting, queues, watched] = self.0.wait_queues.lock().wait_queue_and_watch_counts();
        LockStats {
            locks: self.0.table.len(),
            predicates: self.0.predicates.len(),
            waiting_owner_count: waiting,
            queues,
            watched_entries: watched,
            prepared_owner_count: self.0.detached_locks.lock().len(),
        }
    }
}
