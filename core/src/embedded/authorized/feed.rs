//! A feed without the events that the caller may not read. Rights are checked for each event, so a revocation takes
//! effect immediately.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::access::{AccessGuard, Permission, Principal};
use crate::api::engine::{ChangeFeed, FeedProgress};
use crate::api::feed::{Event, FeedScope};
use crate::api::watch::Stopper;
use crate::collection::name::is_reserved_name;
use crate::database::Database;
use crate::error::{Code, Error, Result};

/// Narrows `prefix` to the collections that the caller may follow, and audits the `operation` if it reads audited ones.
pub fn permitted_scope(guard: &AccessGuard, operation: &str, prefix: &str) -> Result<FeedScope> {
    let prefix = match guard
        .current_principal()?
        .narrowest_permitted_prefix(Permission::Follow, prefix)
    {
        Some(narrowed) => narrowed,
        // Reserved collections have a permission of their own.
        None if is_reserved_name(prefix) => prefix.to_owned(),
        None => {
            let detail = format!(
                "the token lacks the permission `follow` for the collections whose names begin with {prefix:?}"
            );
            return Err(Error::new(Code::PermissionDenied, detail));
        }
    };
    guard.check_prefix_read(operation, &prefix)?;
    Ok(FeedScope::Prefix(prefix))
}

/// Filters the events of `feed`.
pub struct AuthorizedFeed {
    pub feed: Box<dyn ChangeFeed>,
    pub guard: Arc<AccessGuard>,
    pub database: Arc<Database>,
    /// The caller with the rights that it had when the feed began.
    pub first_principal: Arc<Principal>,
    /// A collection whose event was left out, because the caller has lost its right. The feed cannot continue then.
    pub lost_collection: Option<String>,
}

impl ChangeFeed for AuthorizedFeed {
    fn next(&mut self, timeout: Duration) -> Result<Option<Event>> {
        let clock = &self.database.shard.env.host.clock;
        let deadline_us = clock.monotonic_us().saturating_add(timeout.as_micros() as u64);
        let mut remaining = timeout;
        while self.lost_collection.is_none()
            && let Some(event) = self.feed.next(remaining)?
        {
            let name = event.item.collection();
            if self.guard.current_principal()?.has_permission(Permission::Follow, name) {
                return Ok(Some(event));
            }
            if self.first_principal.has_permission(Permission::Follow, name) {
                self.lost_collection = Some(name.to_owned());
            }
            remaining = Duration::from_micros(deadline_us.saturating_sub(clock.monotonic_us()));
        }
        self.guard.current_principal()?;
        let Some(name) = &self.lost_collection else { return Ok(None) };
        let detail = format!(
            "the token has lost the permission `follow` for {name:?}, so the feed would miss its changes"
        );
        Err(Error::new(Code::PermissionDenied, detail))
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
