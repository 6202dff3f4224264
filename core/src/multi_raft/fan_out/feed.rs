//! Feeds over the collections of several groups. They have the same order and the same cursors as in one group: by
//! commit time, then by collection and sequence number.
//!
//! The clocks of the groups differ, so a group could still commit a record with a time that the feed has passed. To
//! prevent this, the feed works in rounds. It takes the newest commit time of all its groups, and each group that is
//! behind logs an empty entry with this time. All later commits of the group get later times, under every leader. So
//! the events up to this time are complete.
//!
//! A group refuses a time that is far ahead of its clock (`shard/placement/transfer.rs`). The feed then fails, until
//! the clocks have caught up.
//!
//! A collection keeps its times when it moves, so a cursor stays valid.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::api::engine::{self, ChangeFeed};
use crate::api::feed_position::FeedPosition;
use crate::api::position::{Event, LogBound, LogPosition};
use crate::api::record::Record;
use crate::api::watch::Stopper;
use crate::collection::name::is_reserved_name;
use crate::document::Timestamp;
use crate::embedded::{change_feed, log_positions};
use crate::error::{Code, Reason, Result};
use crate::multi_raft::rpc::calls::{
    CallContext, GroupCall, RESPONSE_PAGE_BYTES, define_rpc_messages,
};
use crate::multi_raft::rpc::router::{GroupRouter, LEADER_WAIT_TIMEOUT};
use crate::shard::placement::transfer::{advance_commit_time, clock_ahead_warning};
use crate::shard::state::directory::ShardDirectory;

/// Pause of a feed that has no new events.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

define_rpc_messages! {
    /// Returns the time of the newest entry. If `waits_for_prepared` is set, this includes all parts of acknowledged
    /// transactions.
    struct GetLastCommitTimeCall as "LastTime" { waits_for_prepared: bool, }
    /// Lets no later commit have a time up to `until_us`. Returns the first events after `after` up to this time, and
    /// whether there are more.
    struct FetchEventsCall as "Events" { prefix: String, after: FeedPosition, until_us: i64, }
    /// Returns the feed position of a cursor if it belongs to a collection of this group.
    struct ResolveCursorCall as "CheckCursor" { cursor: String, }
}

impl GroupCall for GetLastCommitTimeCall {
    type Reply = i64;

    fn handle(&self, context: &CallContext<'_>) -> Result<i64> {
        context.linearizable_read(|| {
            if self.waits_for_prepared {
                Ok(context.shard().prepared_txn_barrier().wait_for_all()?.last_time_us)
            } else {
                Ok(context.shard().current_state().last_time_us)
            }
        })
    }
}

/// Some events of a group, and whether it has more.
type EventPage = (Vec<(FeedPosition, Record)>, bool);

impl GroupCall for FetchEventsCall {
    type Reply = EventPage;

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        // A deposed leader has all commits up to this time, but not the collections that have arrived since.
        context.linearizable_read(|| self.read_page(context))
    }
}

impl FetchEventsCall {
    fn read_page(&self, context: &CallContext<'_>) -> Result<EventPage> {
        advance_commit_time(context.shard(), self.until_us)?;
        let mut events = Vec::new();
        let mut bytes = 0;
        for event in change_feed::events_after(context.shard(), &self.prefix, self.after)? {
            let (position, record) = event?;
            if position.time_us > self.until_us {
                break;
            }
            if bytes >= RESPONSE_PAGE_BYTES {
                return Ok((events, true));
            }
            bytes += 128 + record.key.len() + record.document.len_bytes();
            events.push((position, record));
        }
        Ok((events, false))
    }
}

impl GroupCall for ResolveCursorCall {
    type Reply = FeedPosition;

    fn handle(&self, context: &CallContext<'_>) -> Result<FeedPosition> {
        context.linearizable_read(|| {
            log_positions::resolve_cursor(
                context.database(),
                &context.shard().snapshot(),
                &self.cursor,
            )
        })
    }
}

/// The groups that have collections with this prefix. New collections begin in group 0.
pub fn groups_with_prefix(directory: &ShardDirectory, prefix: &str) -> Vec<u32> {
    if is_reserved_name(prefix) {
        return directory.bootstrapped_groups();
    }
    let placements = directory.placements.range(prefix.to_owned()..);
    let placements = placements.take_while(|(name, _)| name.starts_with(prefix));
    Vec::from_iter(
        placements.map(|(_, placement)| placement.group).chain([0]).collect::<BTreeSet<_>>(),
    )
}

impl GroupRouter {
    /// Describes the groups that this node leads, and whose times are too far ahead for the others.
    pub fn clock_ahead_problems(&self) -> Vec<String> {
        let replicas = self.replicas();
        let shards = replicas.values().map(|replica| &replica.database.shard);
        shards
            .filter(|shard| shard.is_leader())
            .filter_map(|shard| clock_ahead_warning(shard))
            .collect()
    }
}

/// The changes of the collections whose names begin with a prefix, in all groups.
pub struct PrefixFeed {
    router: Arc<GroupRouter>,
    prefix: String,
    /// All events up to this position were fetched.
    fetched_until: FeedPosition,
    /// Fetched events that were not returned yet.
    buffered: VecDeque<Event>,
    /// The end of the current round.
    round_end_us: i64,
    stopper: Stopper,
}

impl PrefixFeed {
    /// A feed from the beginning.
    pub fn new(router: &Arc<GroupRouter>, prefix: &str) -> Self {
        let fetched_until = FeedPosition::at_time(i64::MIN);
        let router = router.clone();
        let prefix = prefix.to_owned();
        let stopper = Stopper::new(|| {});
        PrefixFeed {
            router,
            prefix,
            fetched_until,
            buffered: VecDeque::new(),
            round_end_us: i64::MIN,
            stopper,
        }
    }

    /// Returns a time between the earlier and the later commits to its collections.
    pub fn establish_time_barrier(&self) -> Result<Timestamp> {
        self.router.with_stable_placements(|directory| {
            let until_us = self.last_commit_time_us(directory, true)?;
            self.fetch_pages(directory, FeedPosition::at_time(until_us), until_us)?;
            Ok(Timestamp::from_micros(until_us))
        })
    }

    /// Returns the changes up to the present, from the beginning or after `cursor`.
    pub(super) fn changes(mut self, cursor: Option<&str>) -> Result<engine::Events> {
        self.fetched_until =
            cursor.map_or(Ok(self.fetched_until), |cursor| self.resolve_cursor(cursor))?;
        let until_us = self
            .router
            .with_stable_placements(|directory| self.last_commit_time_us(directory, true))?;
        let mut feed = Some(self);
        Ok(Box::new(std::iter::from_fn(move || {
            let next = feed.as_mut()?.next_until(until_us).transpose();
            feed.take_if(|_| !matches!(next, Some(Ok(_))));
            next
        })))
    }

    /// Follows the changes after `cursor`, or from the next commit.
    pub(super) fn watch(mut self, cursor: Option<&str>) -> Result<Box<dyn ChangeFeed>> {
        self.fetched_until = match cursor {
            Some(cursor) => self.resolve_cursor(cursor)?,
            None => FeedPosition::at_time(self.establish_time_barrier()?.micros()),
        };
        Ok(Box::new(self))
    }

    fn fetch_pages(
        &self,
        directory: &ShardDirectory,
        after: FeedPosition,
        until_us: i64,
    ) -> Result<Vec<EventPage>> {
        let call = FetchEventsCall { prefix: self.prefix.clone(), after, until_us };
        let pages =
            self.router.broadcast_to_leaders(&groups_with_prefix(directory, &self.prefix), &call);
        // Consumers take `precondition_failed` for an invalid cursor.
        pages.map_err(|error| match error.reason() {
            Some(Reason::TimeAhead) => error.with_code(Code::Unavailable),
            _ => error,
        })
    }

    fn last_commit_time_us(
        &self,
        directory: &ShardDirectory,
        waits_for_prepared: bool,
    ) -> Result<i64> {
        let times = self.router.broadcast_to_leaders(
            &groups_with_prefix(directory, &self.prefix),
            &GetLastCommitTimeCall { waits_for_prepared },
        );
        Ok(times?.into_iter().max().unwrap_or(i64::MIN))
    }

    fn resolve_cursor(&self, cursor: &str) -> Result<FeedPosition> {
        if let LogBound::Place(LogPosition::Time(time)) = LogBound::parse(cursor)? {
            return Ok(FeedPosition::at_time(time.micros()));
        }
        self.router.with_stable_placements(|directory| {
            let groups = directory.bootstrapped_groups().into_iter();
            let calls =
                groups.map(|group| (group, ResolveCursorCall { cursor: cursor.to_owned() }));
            let responses = self.router.call_leaders(calls.collect(), LEADER_WAIT_TIMEOUT);
            // A refusal only counts if all groups have answered.
            let error_precedence = |response: &Result<FeedPosition>| {
                response.as_ref().err().map(|error| error.code() == Code::PreconditionFailed)
            };
            responses.into_iter().min_by_key(error_precedence).expect("group 0 was asked")
        })
    }

    /// Returns the next event with a time up to `until_us`.
    fn next_until(&mut self, until_us: i64) -> Result<Option<Event>> {
        while self.buffered.is_empty() && self.fetched_until < FeedPosition::at_time(until_us) {
            let pages = self
                .router
                .with_stable_placements(|it| self.fetch_pages(it, self.fetched_until, until_us))?;
            // Events after the last one of an incomplete part are fetched again.
            let incomplete = pages.iter().filter(|(_, has_more)| *has_more);
            let complete_until = incomplete.filter_map(|(events, _)| Some(events.last()?.0)).min();
            self.fetched_until = complete_until.unwrap_or(FeedPosition::at_time(until_us));
            let events = pages.into_iter().flat_map(|(events, _)| events);
            let events: BTreeMap<FeedPosition, Record> =
                events.filter(|(position, _)| *position <= self.fetched_until).collect();
            self.buffered.extend(
                events
                    .into_iter()
                    .map(|(position, record)| Event { record, cursor: position.encode() }),
            );
        }
        Ok(self.buffered.pop_front())
    }
}

impl ChangeFeed for PrefixFeed {
    fn next(&mut self, timeout: Duration) -> Result<Option<Event>> {
        let deadline_us = self.router.deadline_after(timeout);
        let mut has_polled = false;
        while !self.stopper.is_stopped() {
            if let Some(event) = self.next_until(self.round_end_us)? {
                return Ok(Some(event));
            }
            if has_polled {
                let remaining =
                    Duration::from_micros(deadline_us.saturating_sub(self.router.now_us()));
                if remaining.is_zero() {
                    break;
                }
                self.router.transport.sleep(remaining.min(POLL_INTERVAL));
            }
            // If this directory is outdated, group 0 has a newer entry, and the round finds the other groups.
            let last_us = self.last_commit_time_us(&self.router.directory(), false)?;
            self.round_end_us = self.round_end_us.max(last_us);
            has_polled = true;
        }
        Ok(None)
    }

    fn start_cursor(&self) -> Option<String> {
        let start = self.fetched_until;
        Some(if start == FeedPosition::at_time(start.time_us) {
            Timestamp::from_micros(start.time_us).to_string()
        } else {
            start.encode()
        })
    }

    fn stopper(&self) -> Stopper {
        self.stopper.clone()
    }
}
