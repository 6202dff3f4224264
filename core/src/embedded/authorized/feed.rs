//! A feed without the events that the caller may not read. Rights are checked for each event, so a revocation takes
//! effect immediately.

use std::sync::Arc;
use std::time::Duration;

use crate::access::{AccessGuard, Permission};
use crate::api::engine::ChangeFeed;
use crate::api::position::Event;
use crate::api::watch::Stopper;
use crate::database::Database;
use crate::error::Result;

/// Filters the events of `feed`.
pub struct AuthorizedFeed {
    pub feed: Box<dyn ChangeFeed>,
    pub guard: Arc<AccessGuard>,
    pub database: Arc<Database>,
}

impl ChangeFeed for AuthorizedFeed {
    fn next(&mut self, timeout: Duration) -> Result<Option<Event>> {
        let clock = &self.database.shard.env.host.clock;
        let deadline_us = clock.monotonic_us().saturating_add(timeout.as_micros() as u64);
        let mut remaining = timeout;
        while let Some(event) = self.feed.next(remaining)? {
            if self
                .guard
                .current_principal()?
                .has_permission(Permission::Follow, &event.record.collection)
            {
                return Ok(Some(event));
            }
            remaining = Duration::from_micros(deadline_us.saturating_sub(clock.monotonic_us()));
        }
        self.guard.current_principal().map(|_| None)
    }

    fn start_cursor(&self) -> Option<String> {
        self.feed.start_cursor()
    }

    fn stopper(&self) -> Stopper {
        self.feed.stopper()
    }
}
