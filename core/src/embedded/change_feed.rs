//! Feeds of committed changes, over one collection or several.
//!
//! ```text
//!   snapshot ──▶ per collection: leaves from the feed's position to the snapshot's end
//!                         └──▶ merged by (commit time, collection, seq) ──▶ events
//!       ▲                                                                     │ no more
//!       └──────────────────── wait until a newer one is published ◀───────────┘
//! ```
//!
//! In a shard, commit times increase with each group of entries, and a group is published atomically. So
//! later events are always ordered after all events of a snapshot. All readers see the same order, and a
//! cursor is one position in it. Events are not buffered for slow readers, who read them from the ledger.
//!
//! Nothing tells a read-only handle of the writes of another process, so its feeds look for them regularly.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use crate::api::engine::{ChangeFeed, Events};
use crate::api::feed_position::FeedPosition;
use crate::api::position::{Event, LogBound};
use crate::api::record::Record;
use crate::api::watch::Stopper;
use crate::collection::CollectionId;
use crate::collection::name::is_reserved_name;
use crate::database::Database;
use crate::document::{Object, Timestamp};
use crate::embedded::collection::{ChangeIter, CollectionRef};
use crate::embedded::log_positions::{check_same_log, resolve_cursor, validated_first_seq_after};
use crate::error::{Code, Error, Result};
use crate::host::suspension::{self, run_suspendable};
use crate::query::Filter;
use crate::shard::state::{CollectionView, ShardState};

/// Interval at which an idle feed of a read-only handle looks for new records, in microseconds.
const POLL_INTERVAL_US: u64 = 100_000;

/// Returns the live collections whose names begin with `prefix` and follow `after_name`, ordered by name.
/// Reserved collections are included only if `prefix` is reserved too.
pub fn collections_with_prefix<'a>(
    state: &'a ShardState,
    prefix: &'a str,
    after_name: Option<&'a str>,
) -> impl Iterator<Item = &'a CollectionView> {
    let start = match after_name {
        Some(after_name) if after_name >= prefix => Bound::Excluded(after_name),
        _ => Bound::Included(prefix),
    };
    let range: (Bound<&str>, Bound<&str>) = (start, Bound::Unbounded);
    let names = state.ids_by_name.range::<_, str>(range);
    let names = names.take_while(move |(name, _)| name.starts_with(prefix));
    let names = names.filter(move |(name, _)| !is_reserved_name(name) || is_reserved_name(prefix));
    names.filter_map(|(_, id)| state.collections.get(id))
}

/// Returns all changes up to the present, from the beginning or after `cursor`.
pub fn changes_by_prefix(
    database: &Arc<Database>,
    prefix: &str,
    cursor: Option<&str>,
) -> Result<Events> {
    let mut feed = EmbeddedFeed::new(database, FeedScope::Prefix(prefix.to_owned()), None)?;
    feed.start(cursor.map_or(FeedStart::Beginning, FeedStart::After))?;
    feed.load_batch()?;
    Ok(Box::new(feed.batch))
}

/// Follows changes without an end, after `cursor` or from the next commit.
pub fn watch_prefix(
    database: &Arc<Database>,
    prefix: &str,
    cursor: Option<&str>,
) -> Result<Box<dyn ChangeFeed>> {
    let mut feed = EmbeddedFeed::new(database, FeedScope::Prefix(prefix.to_owned()), None)?;
    let now = last_commit_time(&feed.current_database);
    feed.start_cursor = Some(cursor.map_or_else(|| now.to_string(), str::to_owned));
    feed.start(cursor.map_or(FeedStart::Now, FeedStart::After))?;
    Ok(Box::new(feed))
}

/// Follows the changes of one collection that match `filter`, after a position or from the next commit.
pub fn watch(
    target: CollectionRef<'_>,
    after: LogBound,
    filter: Option<&Object>,
) -> Result<Box<dyn ChangeFeed>> {
    let filter = filter.map(Filter::parse).transpose()?;
    let handle = target.database;
    let target = CollectionRef { database: &handle.current()?, ..target };
    let start =
        if after == LogBound::Open { last_commit_time(target.database).into() } else { after };
    let view = target.view()?;
    let event_time = view.descriptor.settings.event_time()?;
    let filter = filter.map(|filter| filter.for_collection(event_time.as_ref()));
    let scope = FeedScope::Collection { id: view.collection.id, name: target.name.to_owned() };
    let mut feed = EmbeddedFeed::new(handle, scope, filter)?;
    let from_seq = validated_first_seq_after(target.database, &view, after, view.end_seq)?;
    feed.next_seqs.insert(view.collection.id, from_seq);
    feed.start_cursor = Some(start.to_string());
    Ok(Box::new(feed))
}

/// The cursor of a feed that begins with the next commit. It is read before the feed's first snapshot, so it skips no event.
fn last_commit_time(database: &Database) -> Timestamp {
    Timestamp::from_micros(database.shard.snapshot().last_time_us)
}

/// Returns the changes in `state` after `position` of the collections whose names begin with `prefix`, in feed order.
#[cfg(all(feature = "cluster", feature = "client"))]
pub fn events_after(
    shard: &crate::shard::Shard,
    prefix: &str,
    position: FeedPosition,
) -> Result<impl Iterator<Item = Result<(FeedPosition, Record)>> + use<>> {
    let mut streams = Vec::new();
    for view in collections_with_prefix(&shard.snapshot(), prefix, None) {
        // Most collections have no new records, which needs no search.
        let ledger_end = view.collection.ledger.position();
        if ledger_end.end_seq < view.end_seq || ledger_end.last_time_us >= position.time_us {
            let view = &shard.without_expired(view.clone())?;
            streams.push((view.collection.id, ChangeIter::new(view, position.next_seq_in(view)?)));
        }
    }
    let mut batch = MergedChanges::new(streams)?;
    Ok(std::iter::from_fn(move || batch.pop()))
}

impl FeedPosition {
    /// Returns the first sequence number of a collection after this position.
    fn next_seq_in(&self, view: &CollectionView) -> Result<u64> {
        match self.id.cmp(&view.collection.id) {
            std::cmp::Ordering::Equal => Ok(self.seq.saturating_add(1)),
            std::cmp::Ordering::Less => view.seq_at_time(self.time_us),
            std::cmp::Ordering::Greater => view.seq_at_time(self.time_us.saturating_add(1)),
        }
    }
}

/// The start of a feed.
enum FeedStart<'a> {
    Beginning,
    /// After the event of this cursor, or after a time.
    After(&'a str),
    Now,
}

/// The collections that a feed follows.
enum FeedScope {
    /// All collections whose names begin with this prefix, including those created later.
    Prefix(String),
    /// One collection, until it is dropped.
    Collection { id: CollectionId, name: String },
}

/// A feed with its current position.
struct EmbeddedFeed {
    /// The caller's database.
    database: Arc<Database>,
    /// The database that the feed reads. It differs if the caller's is read-only, and has opened its folder again.
    current_database: Arc<Database>,
    scope: FeedScope,
    filter: Option<Filter>,
    /// The next sequence number of each collection. A collection without an entry was created later, and is
    /// read from its beginning.
    next_seqs: HashMap<CollectionId, u64>,
    batch: MergedChanges,
    /// Where `batch` ends in each collection. `next_seqs` moves there only after the whole batch was read, so
    /// that the call after a failed read begins at the first event that was not returned.
    batch_ends: Vec<(CollectionId, u64)>,
    /// Where a feed without an end has begun.
    start_cursor: Option<String>,
    stopper: Stopper,
}

impl EmbeddedFeed {
    fn new(database: &Arc<Database>, scope: FeedScope, filter: Option<Filter>) -> Result<Self> {
        let env = database.shard.env.clone();
        Ok(EmbeddedFeed {
            database: database.clone(),
            current_database: database.current()?,
            scope,
            filter,
            next_seqs: HashMap::new(),
            batch: MergedChanges::default(),
            batch_ends: Vec::new(),
            start_cursor: None,
            stopper: Stopper::new(move || env.state_published_signal.notify()),
        })
    }

    fn start(&mut self, start: FeedStart<'_>) -> Result<()> {
        self.database.check_open()?;
        let state = self.current_database.shard.snapshot();
        let position = match start {
            FeedStart::After(cursor) => {
                Some(resolve_cursor(&self.current_database, &state, cursor)?)
            }
            FeedStart::Beginning | FeedStart::Now => None,
        };
        let next_seqs = self.views_in_scope(&state)?.into_iter().map(|view| {
            let next_seq = match (&position, &start) {
                (Some(position), _) => position.next_seq_in(view)?,
                (None, FeedStart::Now) => view.end_seq,
                (None, _) => 0,
            };
            Ok((view.collection.id, next_seq))
        });
        self.next_seqs = next_seqs.collect::<Result<_>>()?;
        Ok(())
    }

    fn views_in_scope<'a>(&'a self, state: &'a ShardState) -> Result<Vec<&'a CollectionView>> {
        match &self.scope {
            FeedScope::Prefix(_) if state.multi_group_directory().is_some() => {
                let detail =
                    "the cluster has several groups now; continue the feed after its last event";
                Err(Error::new(Code::NotLeader, detail))
            }
            FeedScope::Prefix(prefix) => Ok(collections_with_prefix(state, prefix, None).collect()),
            FeedScope::Collection { id, name } => match state.live_view(*id) {
                Some(view) => Ok(vec![view]),
                None => Err(state.missing_collection_error(name)),
            },
        }
    }

    /// Prepares a batch of the changes since the last call. Returns false if no log has grown.
    fn load_batch(&mut self) -> Result<bool> {
        self.database.check_open()?;
        let state = self.current_database.shard.snapshot();
        let mut streams = Vec::new();
        let mut ends = Vec::new();
        for view in self.views_in_scope(&state)? {
            let next_seq = self.next_seqs.get(&view.collection.id).copied().unwrap_or(0);
            if next_seq < view.end_seq {
                let view = &self.current_database.shard.without_expired(view.clone())?;
                streams.push((view.collection.id, ChangeIter::new(view, next_seq)));
                ends.push((view.collection.id, view.end_seq));
            }
        }
        self.batch = MergedChanges::new(streams)?;
        self.batch_ends = ends;
        Ok(!self.batch_ends.is_empty())
    }

    /// Returns the next event of the batch that passes the filter, and moves the feed behind it.
    fn next_in_batch(&mut self) -> Result<Option<Event>> {
        while let Some((position, record)) = self.batch.pop().transpose()? {
            let is_match = self.matches_filter(&record)?;
            self.next_seqs.insert(position.id, position.seq + 1);
            if is_match {
                return Ok(Some(Event { record, cursor: position.encode() }));
            }
        }
        self.next_seqs.extend(self.batch_ends.drain(..));
        Ok(None)
    }

    /// Lets the feed of a read-only handle see the newest writes, including erasures of the records in its batch.
    fn follow_folder(&mut self) -> Result<()> {
        let current_database = self.database.current()?;
        if Arc::ptr_eq(&current_database, &self.current_database) {
            return Ok(());
        }
        let old_state = self.current_database.shard.snapshot();
        let new_state = current_database.shard.snapshot();
        self.next_seqs.keys().try_for_each(|id| check_same_log(&old_state, &new_state, *id))?;
        self.current_database = current_database;
        self.discard_batch();
        Ok(())
    }

    /// The next batch then begins with the first event that was not returned.
    fn discard_batch(&mut self) {
        self.batch = MergedChanges::default();
        self.batch_ends.clear();
    }

    fn matches_filter(&self, record: &Record) -> Result<bool> {
        let Some(filter) = &self.filter else { return Ok(true) };
        filter.accepts_unambiguously(&record.encoded())
    }

    fn wait_for_event(&mut self, timeout: Duration) -> Result<Option<Event>> {
        let env = &self.database.shard.env.clone();
        let clock = &*env.host.clock;
        let timeout_us = u64::try_from(timeout.as_micros()).unwrap_or(u64::MAX);
        // Instead of blocking, a call can be suspended and run again later. It keeps its deadline between runs.
        let deadline_us = match suspension::take_kept_value() {
            Some(FeedDeadline(deadline_us)) => deadline_us,
            None => clock.monotonic_us().saturating_add(timeout_us),
        };
        while !self.stopper.is_stopped() && !suspension::is_cancelled() {
            if env.read_only {
                self.follow_folder()?;
            }
            let event = self.next_in_batch().inspect_err(|_| self.discard_batch())?;
            if event.is_some() {
                return Ok(event);
            }
            let publish_count = env.state_published_signal.count();
            if self.load_batch()? {
                continue;
            }
            let now_us = clock.monotonic_us();
            let wait_us_max = if env.read_only { POLL_INTERVAL_US } else { u64::MAX };
            let remaining_us = deadline_us.saturating_sub(now_us).min(wait_us_max);
            if deadline_us <= now_us {
                return Ok(None);
            }
            if !self.stopper.is_stopped() {
                let wait_result = env
                    .state_published_signal
                    .wait_or_suspend(publish_count, Duration::from_micros(remaining_us));
                wait_result
                    .inspect_err(|_| suspension::keep_until_resumed(FeedDeadline(deadline_us)))?;
            }
        }
        Ok(None)
    }
}

/// The deadline of a wait for new events, in monotonic microseconds. A suspended call keeps it between its runs.
struct FeedDeadline(u64);

impl ChangeFeed for EmbeddedFeed {
    fn next(&mut self, timeout: Duration) -> Result<Option<Event>> {
        run_suspendable(|| self.wait_for_event(timeout))
    }

    fn start_cursor(&self) -> Option<String> {
        self.start_cursor.clone()
    }

    fn stopper(&self) -> Stopper {
        self.stopper.clone()
    }
}

/// The changes of several collections in one snapshot, merged in feed order.
#[derive(Default)]
struct MergedChanges {
    /// The next record of each stream, with the index of this stream.
    next_records: BTreeMap<FeedPosition, (Record, usize)>,
    streams: Vec<(CollectionId, ChangeIter)>,
}

impl MergedChanges {
    fn new(streams: Vec<(CollectionId, ChangeIter)>) -> Result<MergedChanges> {
        let mut batch = MergedChanges { next_records: BTreeMap::new(), streams };
        (0..batch.streams.len()).try_for_each(|index| batch.advance(index))?;
        Ok(batch)
    }

    fn advance(&mut self, index: usize) -> Result<()> {
        let (id, changes) = &mut self.streams[index];
        if let Some(record) = changes.next().transpose()? {
            let position =
                FeedPosition { time_us: record.timestamp.micros(), id: *id, seq: record.seq };
            self.next_records.insert(position, (record, index));
        }
        Ok(())
    }

    fn pop(&mut self) -> Option<Result<(FeedPosition, Record)>> {
        let (position, (record, index)) = self.next_records.pop_first()?;
        if let Err(error) = self.advance(index) {
            self.next_records.clear();
            return Some(Err(error));
        }
        Some(Ok((position, record)))
    }
}

impl Iterator for MergedChanges {
    type Item = Result<Event>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.pop()?.map(|(position, record)| Event { record, cursor: position.encode() }))
    }
}
