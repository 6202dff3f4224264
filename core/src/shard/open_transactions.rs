//! Open transactions (here also called *sessions*), their timeouts, and counts of how transactions ended. The
//! sealer's thread ends transactions that have timed out. It does not wake up for this while no transaction
//! is open.

use std::collections::BTreeMap;
use std::sync::Weak;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::shard::environment::ShardEnv;

/// Delay before a timed-out transaction is checked again if one of its calls was in progress. The call itself does not
/// wait beyond the transaction's deadline.
const RETRY_DELAY_US: u64 = 20_000;

/// Something that can time out.
pub trait ExpirableSession: Send + Sync {
    /// Ends it. Returns false if it is in use at the moment.
    fn try_expire(&self) -> bool;
}

/// Deadline of a transaction, and a number that makes the key unique.
pub type SessionKey = (u64, u64);

/// Number of transactions by outcome, since the database was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct TransactionStats {
    /// Open transactions.
    pub active: u64,
    /// Committed transactions, including those without writes.
    pub committed: u64,
    /// Transactions rolled back by their callers, or because the caller dropped the handle.
    pub rolled_back: u64,
    /// Transactions that timed out.
    pub expired: u64,
    /// Transactions aborted to break a deadlock.
    pub deadlocks: u64,
    /// Transactions that ended because of any other error.
    pub failed: u64,
}

/// Outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionOutcome {
    /// The transaction was committed.
    Committed,
    /// The caller rolled it back.
    RolledBack,
    /// It timed out.
    Expired,
    /// It was aborted to break a deadlock.
    Deadlock,
    /// Another error ended it.
    Failed,
}

/// The open transactions.
#[derive(Default)]
pub struct OpenTransactionRegistry {
    /// The transactions in the order of their deadlines. `next_check_us` is read and written under this
    /// lock, which is released before a transaction is expired.
    open_sessions: Mutex<BTreeMap<SessionKey, Weak<dyn ExpirableSession>>>,
    /// The number for the next `SessionKey`.
    next_number: AtomicU64,
    /// When the sealer checks the transactions next, in monotonic microseconds. 0 if it does not.
    next_check_us: AtomicU64,
    /// The number of ended transactions, indexed by `SessionOutcome`.
    outcome_counts: [AtomicU64; 5],
}

impl OpenTransactionRegistry {
    /// Returns the number of transactions by outcome.
    pub fn stats(&self) -> TransactionStats {
        let count =
            |outcome: SessionOutcome| self.outcome_counts[outcome as usize].load(Ordering::Relaxed);
        TransactionStats {
            active: self.open_sessions.lock().len() as u64,
            committed: count(SessionOutcome::Committed),
            rolled_back: count(SessionOutcome::RolledBack),
            expired: count(SessionOutcome::Expired),
            deadlocks: count(SessionOutcome::Deadlock),
            failed: count(SessionOutcome::Failed),
        }
    }

    /// Registers a transaction that times out at `deadline_us`, in monotonic microseconds.
    pub fn register(
        &self,
        env: &ShardEnv,
        deadline_us: u64,
        session: Weak<dyn ExpirableSession>,
    ) -> SessionKey {
        let key = (deadline_us, self.next_number.fetch_add(1, Ordering::Relaxed));
        // Read `next_check_us` under the mutex. So either the sealer has seen this transaction, or its next check is known.
        let next_check_us = {
            let mut open_sessions = self.open_sessions.lock();
            open_sessions.insert(key, session);
            self.next_check_us.load(Ordering::Relaxed)
        };
        if next_check_us == 0 || deadline_us < next_check_us {
            env.work_signal.notify();
        }
        key
    }

    /// Removes a transaction that has ended, and counts its outcome.
    pub fn unregister(&self, key: SessionKey, outcome: SessionOutcome) {
        self.open_sessions.lock().remove(&key);
        self.outcome_counts[outcome as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Ends transactions that have timed out. Returns when to call this again, in monotonic microseconds.
    pub fn expire_timed_out(&self, env: &ShardEnv) -> Option<u64> {
        let now_us = env.host.clock.monotonic_us();
        let due_sessions: Vec<(SessionKey, Weak<dyn ExpirableSession>)> = {
            let open_sessions = self.open_sessions.lock();
            open_sessions
                .range(..=(now_us, u64::MAX))
                .map(|(key, session)| (*key, session.clone()))
                .collect()
        };
        let mut is_any_busy = false;
        for (key, session) in due_sessions {
            match session.upgrade() {
                Some(session) => is_any_busy |= !session.try_expire(),
                None => drop(self.open_sessions.lock().remove(&key)),
            }
        }
        let open_sessions = self.open_sessions.lock();
        let first_deadline_us = open_sessions.keys().next().map(|(deadline_us, _)| *deadline_us);
        let next_check_us =
            if is_any_busy { Some(now_us + RETRY_DELAY_US) } else { first_deadline_us };
        self.next_check_us.store(next_check_us.unwrap_or(0), Ordering::Relaxed);
        next_check_us
    }
}
