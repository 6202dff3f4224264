//! Waits until the log of a collection has grown. Unlike a feed, this also notices erasures, so a program can keep the result of
//! a query current.

use std::time::Duration;

use super::Collection;
use crate::error::{Code, Error, Result};
use crate::host::suspension::{self, repeatable};

/// Each change ends the wait, so this only has to be a time that all systems accept.
const WAIT_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

impl Collection {
    /// Returns the number of leaves as soon as it differs from `seen`, or when the call is cancelled. Errors: `unsupported`
    /// through a server, `closed`, `collection_not_found`.
    #[doc(hidden)]
    pub fn await_leaves(&self, seen: Option<u64>) -> Result<u64> {
        let unsupported =
            || Error::new(Code::Unsupported, "a server reports changes only by `watch`");
        let database = self.engine.embedded().ok_or_else(unsupported)?;
        let shard = &database.shard;
        let published = &database.shard.env.publish_signal;
        repeatable(|| {
            loop {
                let notifications = published.count();
                database.check_open()?;
                let leaves = shard.snapshot().by_name(&self.name)?.end_seq;
                if seen != Some(leaves) || suspension::is_cancelled() {
                    return Ok(leaves);
                }
                published.wait_or_suspend(notifications, WAIT_TIMEOUT)?;
            }
        })
    }
}
