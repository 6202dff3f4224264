//! A feed without the events that the caller may not read. Rights are checked for each event, so a revocation takes
//! effect immediately.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::access::{AccessGuard, Permission};
use crate::api::engine::{ChangeFeed, FeedProgress};
use crate::api::feed::{Event, FeedScope};
use crate::api::watch::Stopper;
use crate::database::Database;
use crate::error::Result;

/// Narrows `prefix` to the collections that the caller may follow, and audits the `operation` if it reads audited ones.
pub fn permitted_scope(guard: &AccessGuard, operation: &str, prefix: &str) -> Result<FeedScope> {
    let prefix = guard.current_principal()?.narrowest_permitted_prefix(Permission::Follow, prefix);
    guard.check_prefix_read(operation, &prefix)?;
    Ok(FeedScope::Prefix(prefix))
}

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
                .has_permission(Permission::Follow, event.item.collection())
            {
                return Ok(Some(event));
            }
            remaining = Duration::from_micros(deadline_us.saturating_sub(clock.monotonic_us()));
        }
        self.guard.current_principal().map(|_| None)
    }

    fn take_progress(&mut self) -> Option<FeedProgress> {
        let may_follow = |name: &String| {
            let principal = self.guard.current_principal();
            principal.is_ok_and(|it| it.has_permission(Permission::Follow, name))
        };
        self.feed.take_progress().filter(|it| it.collection.as_ref().is_none_or(may_follow))
    }

    fn poll_news(&self, context: &mut Context<'_>) -> Option<Poll<()>> {
        self.feed.poll_news(context)
    }

    fn start_cursor(&self) -> Option<String> {
        self.feed.start_cursor()
    }

    fn stopper(&self) -> Stopper {
        self.feed.stopper()
    }
}
