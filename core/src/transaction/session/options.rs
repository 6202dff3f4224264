//! The options of a transaction: whether it is read-only, and its time limits.

use crate::error::{Error, Result, check_limit};
use crate::limits::{LOCK_WAIT_MS_MAX, TRANSACTION_MS_MAX};

/// Options of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionOptions {
    /// Read one snapshot, take no locks and reject writes.
    pub read_only: bool,
    /// The transaction is rolled back if it has not ended after this time (default 30,000; one hour
    /// at most).
    pub timeout_ms: u64,
    /// How long one call waits for a lock (default 30,000). The wait also ends when `timeout_ms`
    /// has passed.
    pub lock_timeout_ms: u64,
}

impl Default for TransactionOptions {
    fn default() -> Self {
        TransactionOptions {
            read_only: false,
            timeout_ms: 30_000,
            lock_timeout_ms: LOCK_WAIT_MS_MAX,
        }
    }
}

impl TransactionOptions {
    /// Fails if the timeout is 0 or too long.
    pub(crate) fn validate(&self) -> Result<()> {
        if self.timeout_ms == 0 {
            return Err(Error::invalid("invalid timeout_ms 0: use at least 1"));
        }
        check_limit(
            "the timeout of a transaction in milliseconds",
            self.timeout_ms,
            TRANSACTION_MS_MAX,
        )
    }

    /// Options of a read-only transaction.
    pub fn read_only() -> Self {
        TransactionOptions { read_only: true, ..TransactionOptions::default() }
    }

    /// Sets `timeout_ms`.
    pub fn timeout_ms(mut self, timeout_ms: u64) -> Self {
        self.timeout_ms = timeout_ms;
        self
    }

    /// Sets `lock_timeout_ms`.
    pub fn lock_timeout_ms(mut self, lock_timeout_ms: u64) -> Self {
        self.lock_timeout_ms = lock_timeout_ms;
        self
    }
}
