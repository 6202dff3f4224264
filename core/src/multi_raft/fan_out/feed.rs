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

use crate::api::engine::{self, ChangeFeed, FeedProgress};
use crate::api::feed::{Event, FeedItem, FeedQuery, Removal, RemovalKind};
use crate::api::feed_position::FeedPosition;
use crate::api::position::{LogBound, LogPosition};
use crate::api::record::Record;
use crate::api::watch::Stopper;
use crate::collection::name::is_reserved_name;
use crate::disk::fields::{BinaryField, impl_binary_field};
use crate::document::{Document, Timestamp};
use crate::embedded::change_feed::{self, PlacedItem};
use crate::embedded::log_positions;
use crate::error::{Code, Error, Reason, Result};
use crate::multi_raft::rpc::calls::{
    CallContext, GroupCall, RESPONSE_PAGE_BYTES, define_rpc_messages,
};
use crate::multi_raft::rpc::router::{GroupRouter, LEADER_WAIT_TIMEOUT};
use crate::query::Filter;
use crate::shard::environment::feature_level::FeatureLevel;
use crate::shard::placement::transfer::{advance_commit_time, clock_ahead_warning};
use crate::shard::state::directory::ShardDirectory;

/// Pause of a feed that has no new events.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

define_rpc_messages! {
    /// Returns the time of the newest entry. If `waits_for_prepared` is set, this includes all parts of acknowledged
    /// transactions.
    struct GetLastCommitTimeCall as "LastTime" { waits_for_prepared: bool, }
    /// Lets no later commit have a time up to `until_us`. Returns the first items after `after` up to this time.
    struct FetchItemsCall as "Items" { prefix: String, filter: Option<Document>, after: FeedPosition, until_us: i64, }
    /// The same in a cluster with nodes of 0.3, which know no removals. Returns the records, and whether there are more.
    struct FetchRecordsCall as "Events" { prefix: String, after: FeedPosition, until_us: i64, }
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

/// The first items of a group.
#[derive(Debug, Default)]
pub struct ItemPage {
    records: Vec<(FeedPosition, Record)>,
    removals: Vec<(FeedPosition, Removal)>,
    /// The last position that was read, if the group has later items.
    incomplete_after: Option<FeedPosition>,
}

impl_binary_field! {
    ItemPage { records, removals, incomplete_after }
    Removal { kind, collection, timestamp, actor, positions, gone_keys }
}

impl BinaryField for RemovalKind {
    fn encode_to(&self, out: &mut Vec<u8>) {
        self.as_str().to_owned().encode_to(out);
    }

    fn decode_from(input: &mut &[u8]) -> Option<Self> {
        RemovalKind::parse(&String::decode_from(input)?)
    }
}

impl GroupCall for FetchItemsCall {
    type Reply = ItemPage;

    fn handle(&self, context: &CallContext<'_>) -> Result<ItemPage> {
        // A deposed leader has all commits up to this time, but not the collections that have arrived since.
        context.linearizable_read(|| self.read_page(context))
    }
}

impl FetchItemsCall {
    fn read_page(&self, context: &CallContext<'_>) -> Result<ItemPage> {
        advance_commit_time(context.shard(), self.until_us)?;
        let filter =
            self.filter.as_ref().map(|it| Filter::parse(&it.try_to_object()?)).transpose()?;
        let mut page = ItemPage::default();
        let mut bytes = 0;
        for placed in change_feed::items_after(context.shard(), &self.prefix, filter, self.after)? {
            let PlacedItem { position, item, is_match } = placed?;
            if position.time_us > self.until_us {
                break;
            }
            bytes += 128 + item.size_bytes();
            match item {
                FeedItem::Record(record) => {
                    page.records.extend(is_match.then_some((position, record)))
                }
                FeedItem::Removal(removal) => page.removals.push((position, removal)),
            }
            if bytes >= RESPONSE_PAGE_BYTES {
                page.incomplete_after = Some(position);
                break;
            }
        }
        Ok(page)
    }
}

impl GroupCall for FetchRecordsCall {
    type Reply = (Vec<(FeedPosition, Record)>, bool);

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        let FetchRecordsCall { prefix, after, until_us } = self.clone();
        let mut call = FetchItemsCall { prefix, filter: None, after, until_us };
        loop {
            let page = call.handle(context)?;
            match page.incomplete_after {
                Some(position) if page.records.is_empty() => call.after = position,
                end => return Ok((page.records, end.is_some())),
            }
        }
    }
}

impl GroupCall for ResolveCursorCall {
    type Reply = FeedPosition;

    fn handle(&self, context: &CallContext<'_>) -> Result<FeedPosition> {
        context.linearizable_read(|| {
            log_positions::resolve_cursor(
                context.database(),
                &context.shard().snapshot(),
                LogBound::parse(&self.cursor)?,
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
    filter: Option<Document>,
    /// All events up to this position were fetched.
    fetched_until: FeedPosition,
    /// Fetched events that were not returned yet.
    buffered: VecDeque<PlacedItem>,
    /// The end of the current round.
    round_end_us: i64,
    stopper: Stopper,
}

impl PrefixFeed {
    /// A feed from the beginning, with the filter of `query`.
    pub(super) fn new(router: &Arc<GroupRouter>, prefix: &str, query: &FeedQuery) -> Result<Self> {
        query.filter.as_ref().map(Filter::parse).transpose()?;
        Ok(PrefixFeed {
            router: router.clone(),
            prefix: prefix.to_owned(),
            filter: query.filter.as_ref().map(Document::from_value).transpose()?,
            fetched_until: FeedPosition::at_time(i64::MIN),
            buffered: VecDeque::new(),
            round_end_us: i64::MIN,
            stopper: Stopper::new(|| {}),
        })
    }

    /// Returns a position between the earlier and the later commits to its collections.
    fn establish_time_barrier(&self) -> Result<FeedPosition> {
        self.router.with_stable_placements(|directory| {
            let now = FeedPosition::at_time(self.last_commit_time_us(directory, true)?);
            self.fetch_pages(directory, now, now.time_us).map(|_| now)
        })
    }

    /// Returns the changes in the range of `query` up to the present.
    pub(super) fn changes(mut self, query: &FeedQuery) -> Result<engine::Events> {
        self.fetched_until = self.resolve_cursor(query.after)?.unwrap_or(self.fetched_until);
        let now_us = self
            .router
            .with_stable_placements(|directory| self.last_commit_time_us(directory, true))?;
        let until = self.resolve_cursor(query.until)?.unwrap_or(FeedPosition::at_time(now_us));
        let mut feed = Some(self);
        Ok(Box::new(std::iter::from_fn(move || {
            let next = feed.as_mut()?.next_until(until.time_us.min(now_us));
            let next = next.map(|it| it.filter(|it| it.position <= until)).transpose();
            feed.take_if(|_| !matches!(next, Some(Ok(_))));
            Some(next?.map(PlacedItem::into_event))
        })))
    }

    /// Follows the changes after `cursor`, or from the next commit.
    pub(super) fn watch(mut self, cursor: LogBound) -> Result<Box<dyn ChangeFeed>> {
        self.fetched_until =
            self.resolve_cursor(cursor)?.map_or_else(|| self.establish_time_barrier(), Ok)?;
        Ok(Box::new(self))
    }

    fn fetch_pages(
        &self,
        directory: &ShardDirectory,
        after: FeedPosition,
        until_us: i64,
    ) -> Result<Vec<ItemPage>> {
        let (prefix, filter) = (self.prefix.clone(), self.filter.clone());
        let groups = groups_with_prefix(directory, &prefix);
        let levels = &self.router.group_zero_database.shard.env.feature_levels;
        let pages = if levels.all_nodes_support(FeatureLevel::FOLLOWING_BACKUPS) {
            self.router
                .broadcast_to_leaders(&groups, &FetchItemsCall { prefix, filter, after, until_us })
        } else if filter.is_some() {
            let detail = "a feed of several groups takes a filter when all nodes are upgraded";
            Err(Error::new(Code::Unavailable, detail))
        } else {
            let to_page = |(records, has_more): (Vec<(FeedPosition, Record)>, bool)| ItemPage {
                incomplete_after: records.last().filter(|_| has_more).map(|it| it.0),
                records,
                removals: Vec::new(),
            };
            let call = FetchRecordsCall { prefix, after, until_us };
            let pages = self.router.broadcast_to_leaders(&groups, &call);
            pages.map(|pages| pages.into_iter().map(to_page).collect())
        };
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

    /// Returns `None` for [`LogBound::Open`].
    fn resolve_cursor(&self, cursor: LogBound) -> Result<Option<FeedPosition>> {
        match cursor {
            LogBound::Open => Ok(None),
            LogBound::Place(LogPosition::Time(time)) => {
                Ok(Some(FeedPosition::at_time(time.micros())))
            }
            cursor => self.resolve_in_groups(&cursor.to_string()).map(Some),
        }
    }

    fn resolve_in_groups(&self, cursor: &str) -> Result<FeedPosition> {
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

    /// Returns the next item with a time up to `until_us`.
    fn next_until(&mut self, until_us: i64) -> Result<Option<PlacedItem>> {
        while self.buffered.is_empty() && self.fetched_until < FeedPosition::at_time(until_us) {
            let pages = self
                .router
                .with_stable_placements(|it| self.fetch_pages(it, self.fetched_until, until_us))?;
            // Items after the end of an incomplete page are fetched again.
            let complete_until = pages.iter().filter_map(|page| page.incomplete_after).min();
            self.fetched_until = complete_until.unwrap_or(FeedPosition::at_time(until_us));
            let mut items = BTreeMap::new();
            for ItemPage { records, removals, .. } in pages {
                items.extend(records.into_iter().map(|(at, it)| (at, FeedItem::Record(it))));
                items.extend(removals.into_iter().map(|(at, it)| (at, FeedItem::Removal(it))));
            }
            let complete = items.into_iter().take_while(|(at, _)| *at <= self.fetched_until);
            self.buffered.extend(complete.map(|(position, item)| PlacedItem {
                position,
                item,
                is_match: true,
            }));
        }
        Ok(self.buffered.pop_front())
    }
}

impl ChangeFeed for PrefixFeed {
    fn next(&mut self, timeout: Duration) -> Result<Option<Event>> {
        let deadline_us = self.router.deadline_after(timeout);
        let mut has_polled = false;
        while !self.stopper.is_stopped() {
            if let Some(item) = self.next_until(self.round_end_us)? {
                return Ok(Some(item.into_event()));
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

    fn take_progress(&mut self) -> Option<FeedProgress> {
        let is_after_round = self.fetched_until == FeedPosition::at_time(self.round_end_us);
        (self.filter.is_some() && is_after_round && self.buffered.is_empty()).then(|| {
            FeedProgress {
                cursor: Timestamp::from_micros(self.round_end_us).to_string(),
                collection: None,
            }
        })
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
