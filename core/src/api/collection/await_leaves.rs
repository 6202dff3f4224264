//! Waits until the log of a collection has grown. Unlike a feed, this also notices erasures, so a program can keep the result of
//! a query current.

use std::time::Duration;

use super::Collection;
use crate::error::{Code, Error, Result};
use crate::host::suspension::{self, run_suspendable};

/// Each change ends the wait, so this only has to be a time that all systems accept.
const WAIT_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

impl Collection {
    /// Returns the number of leaves as soon as it differs from `known_leaf_count`, or when the call is cancelled. Errors:
    /// `unsupported_error` through a server, `closed`, `collection_not_found`.
    #[doc(hidden)]
    pub fn await_leaves(&self, known_leaf_count: Option<u64>) -> Result<u64> {
        let unsupported_error =
            || Error::new(Code::Unsupported, "a server reports changes only by `watch`");
        let database = self.engine.embedded().ok_or_else(unsupported_error)?;
        let shard = &database.shard;
        let publish_signal = &database.shard.env.state_published_signal;
        // After a suspended wait, this closure runs again from its beginning.
        run_suspendable(|| {
            loop {
                let notification_count = publish_signal.count();
                database.check_open()?;
                let leaf_count = shard.snapshot().by_name(&self.name)?.end_seq;
                if known_leaf_count != Some(leaf_count) || suspension::is_cancelled() {
                    return Ok(leaf_count);
                }
                publish_signal.wait_or_suspend(notification_count, WAIT_TIMEOUT)?;
            }
        })
    }
}
