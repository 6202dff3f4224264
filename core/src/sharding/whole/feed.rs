//! Feeds over the collections of several groups. They have the same order and the same cursors as in one group: by
//! commit time, then by collection and sequence number.
//!
//! The clocks of the groups differ, so a group could still commit a record with a time that the feed has passed. To
//! prevent this, the feed works in rounds. It takes the newest commit time of all its groups, and each group that is
//! behind logs an empty entry with this time. All later commits of the group get later times, under every leader. So
//! the events up to this time are complete.
//!
//! A group refuses a time that is far ahead of its clock (`shard/placement/carried.rs`). The feed then fails, until
//! the clocks have caught up.
//!
//! A collection keeps its times when it moves, so a cursor stays valid.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::api::engine::{self, Follow};
use crate::api::mark::Mark;
use crate::api::place::{Event, LogBound, Place};
use crate::api::record::Record;
use crate::api::watch::Stopper;
use crate::collection::name::is_reserved;
use crate::document::Timestamp;
use crate::embedded::{follow, places};
use crate::error::{Code, Reason, Result};
use crate::shard::placement::carried::{advance_to, times_ahead};
use crate::shard::state::directory::Directory;
use crate::sharding::messages::calls::{Call, CallContext, PART_BYTES, messages};
use crate::sharding::messages::hub::{Hub, LEADER_WITHIN};

/// Pause of a feed that has no new events.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

messages! {
    /// Returns the time of the newest entry. If `is_whole` is set, this includes all parts of acknowledged
    /// transactions.
    struct LastTime { is_whole: bool, }
    /// Lets no later commit have a time up to `until_us`. Returns the first events after `after` up to this time, and
    /// whether there are more.
    struct Events { prefix: String, after: Mark, until_us: i64, }
    /// Returns the feed position of a cursor if it belongs to a collection of this group.
    struct CheckCursor { cursor: String, }
}

impl Call for LastTime {
    type Reply = i64;

    fn answer(&self, at: &CallContext<'_>) -> Result<i64> {
        at.newest(|| match self.is_whole {
            true => Ok(at.shard().readers().after_all_prepared()?.last_time_us),
            false => Ok(at.shard().current().last_time_us),
        })
    }
}

/// Some events of a group, and whether it has more.
type EventPage = (Vec<(Mark, Record)>, bool);

impl Call for Events {
    type Reply = EventPage;

    fn answer(&self, at: &CallContext<'_>) -> Result<Self::Reply> {
        // A deposed leader has all commits up to this time, but not the collections that have arrived since.
        at.newest(|| self.read(at))
    }
}

impl Events {
    fn read(&self, at: &CallContext<'_>) -> Result<EventPage> {
        advance_to(at.shard(), self.until_us)?;
        let mut events = Vec::new();
        let mut bytes = 0;
        for event in follow::events_after(&at.shard().snapshot(), &self.prefix, self.after)? {
            let (mark, record) = event?;
            if mark.time_us > self.until_us {
                break;
            }
            if bytes >= PART_BYTES {
                return Ok((events, true));
            }
            bytes += 128 + record.key.len() + record.document.len_bytes();
            events.push((mark, record));
        }
        Ok((events, false))
    }
}

impl Call for CheckCursor {
    type Reply = Mark;

    fn answer(&self, at: &CallContext<'_>) -> Result<Mark> {
        at.newest(|| places::mark_of(at.database(), &at.shard().snapshot(), &self.cursor))
    }
}

/// The groups that have collections with this prefix. New collections begin in group 0.
pub fn groups_of(directory: &Directory, prefix: &str) -> Vec<u32> {
    if is_reserved(prefix) {
        return directory.founded();
    }
    let places = directory.places.range(prefix.to_owned()..);
    let places = places.take_while(|(name, _)| name.starts_with(prefix));
    Vec::from_iter(places.map(|(_, place)| place.group).chain([0]).collect::<BTreeSet<_>>())
}

impl Hub {
    /// Describes the groups that this node leads, and whose times are too far ahead for the others.
    pub fn times_ahead(&self) -> Vec<String> {
        let replicas = self.replicas();
        let shards = replicas.values().map(|replica| &replica.database.shard);
        shards.filter(|shard| shard.leads()).filter_map(|shard| times_ahead(shard)).collect()
    }
}

/// The changes of the collections whose names begin with a prefix, in all groups.
pub struct PrefixFeed {
    hub: Arc<Hub>,
    prefix: String,
    /// All events up to this position were fetched.
    after: Mark,
    /// Fetched events that were not returned yet.
    ready: VecDeque<Event>,
    /// The end of the current round.
    until_us: i64,
    stopper: Stopper,
}

impl PrefixFeed {
    /// A feed from the beginning.
    pub fn new(hub: &Arc<Hub>, prefix: &str) -> Self {
        let after = Mark::at_time(i64::MIN);
        let hub = hub.clone();
        let prefix = prefix.to_owned();
        let stopper = Stopper::new(|| {});
        PrefixFeed { hub, prefix, after, ready: VecDeque::new(), until_us: i64::MIN, stopper }
    }

    /// Returns a time between the earlier and the later commits to its collections.
    pub fn present(&self) -> Result<Timestamp> {
        self.hub.without_switches(|directory| {
            let until_us = self.last_time(directory, true)?;
            self.events(directory, Mark::at_time(until_us), until_us)?;
            Ok(Timestamp::from_micros(until_us))
        })
    }

    /// Returns the changes up to the present, from the beginning or after `cursor`.
    pub(super) fn changes(mut self, cursor: Option<&str>) -> Result<engine::Events> {
        self.after = cursor.map_or(Ok(self.after), |cursor| self.mark_of(cursor))?;
        let until_us = self.hub.without_switches(|directory| self.last_time(directory, true))?;
        let mut feed = Some(self);
        Ok(Box::new(std::iter::from_fn(move || {
            let next = feed.as_mut()?.next_until(until_us).transpose();
            feed.take_if(|_| !matches!(next, Some(Ok(_))));
            next
        })))
    }

    /// Follows the changes after `cursor`, or from the next commit.
    pub(super) fn watch(mut self, cursor: Option<&str>) -> Result<Box<dyn Follow>> {
        self.after = match cursor {
            Some(cursor) => self.mark_of(cursor)?,
            None => Mark::at_time(self.present()?.micros()),
        };
        Ok(Box::new(self))
    }

    fn events(&self, directory: &Directory, after: Mark, until_us: i64) -> Result<Vec<EventPage>> {
        let call = Events { prefix: self.prefix.clone(), after, until_us };
        let pages = self.hub.call_all(&groups_of(directory, &self.prefix), &call);
        // Consumers take `precondition_failed` for an invalid cursor.
        pages.map_err(|error| match error.reason() {
            Some(Reason::TimeAhead) => error.with_code(Code::Unavailable),
            _ => error,
        })
    }

    fn last_time(&self, directory: &Directory, is_whole: bool) -> Result<i64> {
        let times = self.hub.call_all(&groups_of(directory, &self.prefix), &LastTime { is_whole });
        Ok(times?.into_iter().max().unwrap_or(i64::MIN))
    }

    fn mark_of(&self, cursor: &str) -> Result<Mark> {
        if let LogBound::Place(Place::Time(time)) = LogBound::parse(cursor)? {
            return Ok(Mark::at_time(time.micros()));
        }
        self.hub.without_switches(|directory| {
            let groups = directory.founded().into_iter();
            let calls = groups.map(|group| (group, CheckCursor { cursor: cursor.to_owned() }));
            let answers = self.hub.call_each(calls.collect(), LEADER_WITHIN);
            // A refusal only counts if all groups have answered.
            let rank = |answer: &Result<Mark>| {
                answer.as_ref().err().map(|error| error.code() == Code::PreconditionFailed)
            };
            answers.into_iter().min_by_key(rank).expect("group 0 was asked")
        })
    }

    /// Returns the next event with a time up to `until_us`.
    fn next_until(&mut self, until_us: i64) -> Result<Option<Event>> {
        while self.ready.is_empty() && self.after < Mark::at_time(until_us) {
            let parts = self.hub.without_switches(|it| self.events(it, self.after, until_us))?;
            // Events after the last one of an incomplete part are fetched again.
            let incomplete = parts.iter().filter(|(_, has_more)| *has_more);
            let end = incomplete.filter_map(|(events, _)| Some(events.last()?.0)).min();
            self.after = end.unwrap_or(Mark::at_time(until_us));
            let events = parts.into_iter().flat_map(|(events, _)| events);
            let events: BTreeMap<Mark, Record> =
                events.filter(|(mark, _)| *mark <= self.after).collect();
            self.ready.extend(
                events.into_iter().map(|(mark, record)| Event { record, cursor: mark.encode() }),
            );
        }
        Ok(self.ready.pop_front())
    }
}

impl Follow for PrefixFeed {
    fn next(&mut self, timeout: Duration) -> Result<Option<Event>> {
        let end_us = self.hub.after(timeout);
        let mut has_looked = false;
        while !self.stopper.is_stopped() {
            if let Some(event) = self.next_until(self.until_us)? {
                return Ok(Some(event));
            }
            if has_looked {
                let left = Duration::from_micros(end_us.saturating_sub(self.hub.now_us()));
                if left.is_zero() {
                    break;
                }
                self.hub.links.pause(left.min(LOOK_AGAIN));
            }
            // If this directory is outdated, group 0 has a newer entry, and the round finds the other groups.
            let last_us = self.last_time(&self.hub.directory(), false)?;
            self.until_us = self.until_us.max(last_us);
            has_looked = true;
        }
        Ok(None)
    }

    fn stopper(&self) -> Stopper {
        self.stopper.clone()
    }
}
