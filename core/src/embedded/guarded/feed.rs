//! A feed without the events that the caller may not read. Rights are checked for each event, so a revocation takes
//! effect immediately.

use std::sync::Arc;
use std::time::Duration;

use crate::access::{Guard, Permission};
use crate::api::engine::Follow;
use crate::api::place::Event;
use crate::api::watch::Stopper;
use crate::database::Database;
use crate::error::Result;

/// Filters the events of `feed`.
pub struct Filtered {
    pub feed: Box<dyn Follow>,
    pub guard: Arc<Guard>,
    pub database: Arc<Database>,
}

impl Follow for Filtered {
    fn next(&mut self, timeout: Duration) -> Result<Option<Event>> {
        let clock = &self.database.shard.env.host.clock;
        let deadline_us = clock.monotonic_us().saturating_add(timeout.as_micros() as u64);
        let mut left = timeout;
        while let Some(event) = self.feed.next(left)? {
            if self.guard.now()?.may(Permission::Follow, &event.record.collection) {
                return Ok(Some(event));
            }
            left = Duration::from_micros(deadline_us.saturating_sub(clock.monotonic_us()));
        }
        self.guard.now().map(|_| None)
    }

    fn stopper(&self) -> Stopper {
        self.feed.stopper()
    }
}
