//! A feed without an end. It reads only the logs that a commit has extended (`shard/environment/feed_signals.rs`).
//!
//! Nothing tells a read-only handle of the writes of another process, so its feeds look for them regularly.

use std::collections::HashMap;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use super::items::{ItemSelection, SelectedCollections};
use super::{MergedItems, check_single_group, find_missed_drop};
use crate::api::engine::{ChangeFeed, FeedProgress};
use crate::api::feed::{Event, FeedQuery, FeedScope};
use crate::api::feed_position::FeedPosition;
use crate::api::position::LogBound;
use crate::api::watch::Stopper;
use crate::collection::CollectionId;
use crate::database::Database;
use crate::document::Timestamp;
use crate::embedded::collection::CollectionRef;
use crate::embedded::log_positions::{check_same_log, resolve_cursor, validated_first_seq_after};
use crate::error::Result;
use crate::host::suspension::{self, run_suspendable};
use crate::query::Filter;
use crate::shard::environment::feed_signals::{FeedNews, FeedSubscription};

/// Interval at which an idle feed of a read-only handle looks for new records, in microseconds.
const POLL_INTERVAL_US: u64 = 100_000;

/// A feed with its current position.
pub struct LiveFeed {
    /// The caller's database.
    database: Arc<Database>,
    /// The database that the feed reads. It differs if the caller's is read-only, and has opened its folder again.
    current_database: Arc<Database>,
    selection: ItemSelection,
    subscription: FeedSubscription,
    /// Whether logs can have grown of which the next news say nothing.
    has_lost_news: bool,
    /// The next sequence number of each log. A collection without an entry was created later, and is
    /// read from its beginning.
    next_seqs: HashMap<CollectionId, u64>,
    batch: MergedItems,
    /// Where `batch` ends in each log. `next_seqs` moves there only after the whole batch was read, so
    /// that the call after a failed read begins at the first event that was not returned.
    batch_ends: Vec<(CollectionId, u64)>,
    start: LogBound,
    /// The last record that the filter has left out, and its collection, unless an event has followed.
    skipped: Option<(FeedPosition, String)>,
    stopper: Stopper,
}

impl LiveFeed {
    /// Follows the changes after the position of `query`, or from the next commit.
    pub fn begin(handle: &Arc<Database>, query: &FeedQuery) -> Result<LiveFeed> {
        handle.check_open()?;
        let filter = query.filter.as_ref().map(Filter::parse).transpose()?;
        let database = &handle.current()?;
        let state = database.shard.snapshot();
        let start = match query.after {
            LogBound::Open => Timestamp::from_micros(state.last_time_us).into(),
            after => after,
        };
        let mut next_seqs = HashMap::new();
        let selection = match &query.scope {
            FeedScope::Collection(name) => {
                let system_id = state.system_collection_id;
                let (collections, system_seq) =
                    match (CollectionRef { database, name, actor: &None }).view() {
                        Ok(view) => {
                            let id = view.collection.id;
                            next_seqs
                                .insert(id, validated_first_seq_after(database, &view, start, 0)?);
                            let collections = SelectedCollections::One { id, name: name.clone() };
                            (collections, state.collections[&system_id].end_seq)
                        }
                        Err(error) => {
                            find_missed_drop(&state, name, query.after, &error)?.ok_or(error)?
                        }
                    };
                // The collection can be the system collection.
                next_seqs.entry(system_id).or_insert(system_seq);
                ItemSelection { collections, filter }
            }
            FeedScope::Prefix(prefix) => {
                check_single_group(&state)?;
                let collections = SelectedCollections::Prefix(prefix.clone());
                let selection = ItemSelection { collections, filter };
                let position = resolve_cursor(database, &state, start)?;
                for view in selection.logs(&state) {
                    let next_seq = match query.after {
                        LogBound::Open => view.end_seq,
                        _ => position.next_seq_in(view)?,
                    };
                    next_seqs.insert(view.collection.id, next_seq);
                }
                selection
            }
        };
        let subscription = handle.shard.env.feed_signals.subscribe(query.scope.clone());
        let signal = subscription.signal.clone();
        Ok(LiveFeed {
            database: handle.clone(),
            current_database: database.clone(),
            selection,
            subscription,
            has_lost_news: false,
            next_seqs,
            batch: MergedItems::default(),
            batch_ends: Vec::new(),
            start,
            skipped: None,
            stopper: Stopper::new(move || signal.notify()),
        })
    }

    /// Prepares a batch of the changes since the last call. Returns false if no log has grown.
    fn load_batch(&mut self) -> Result<bool> {
        let shard = &self.current_database.shard;
        let (news, state) = self.subscription.take_news(|| shard.snapshot());
        self.database.check_open()?;
        let views = match news {
            FeedNews::Grown(ids) if !self.has_lost_news && !shard.env.read_only => {
                ids.into_iter().filter_map(|id| self.selection.log(&state, id)).collect()
            }
            _ => self.selection.logs(&state),
        };
        let mut streams = Vec::new();
        let mut ends = Vec::new();
        for view in views {
            let next_seq = self.next_seqs.get(&view.collection.id).copied().unwrap_or(0);
            if next_seq < view.end_seq {
                streams.push(self.selection.items(shard, &state, view, next_seq)?);
                ends.push((view.collection.id, view.end_seq));
            }
        }
        match &self.selection.collections {
            SelectedCollections::Prefix(_) => check_single_group(&state)?,
            // The item of a drop comes first.
            SelectedCollections::One { id, name }
                if ends.is_empty() && state.live_view(*id).is_none() =>
            {
                return Err(state.missing_collection_error(name));
            }
            SelectedCollections::One { .. } => {}
        }
        self.batch = MergedItems::new(streams)?;
        self.batch_ends = ends;
        self.has_lost_news = false;
        Ok(!self.batch_ends.is_empty())
    }

    /// Returns the next event that is available, and moves the feed behind it.
    fn next_available(&mut self) -> Result<Option<Event>> {
        loop {
            while let Some(placed) = self.batch.next().transpose()? {
                self.next_seqs.insert(placed.position.id, placed.position.seq + 1);
                if placed.is_match {
                    self.skipped = None;
                    return Ok(Some(placed.into_event()));
                }
                self.skipped = Some((placed.position, placed.item.collection().to_owned()));
            }
            self.next_seqs.extend(self.batch_ends.drain(..));
            if !self.load_batch()? {
                return Ok(None);
            }
        }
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
        self.batch = MergedItems::default();
        self.batch_ends.clear();
        self.has_lost_news = true;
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
        loop {
            let signal_count = self.subscription.signal.count();
            if self.stopper.is_stopped() || suspension::is_cancelled() {
                return Ok(None);
            }
            if env.read_only {
                self.follow_folder()?;
            }
            let event = self.next_available().inspect_err(|_| self.discard_batch())?;
            let now_us = clock.monotonic_us();
            if event.is_some() || deadline_us <= now_us {
                return Ok(event);
            }
            let wait_us_max = if env.read_only { POLL_INTERVAL_US } else { u64::MAX };
            let remaining = Duration::from_micros((deadline_us - now_us).min(wait_us_max));
            let wait_result = self.subscription.signal.wait_or_suspend(signal_count, remaining);
            wait_result
                .inspect_err(|_| suspension::keep_until_resumed(FeedDeadline(deadline_us)))?;
        }
    }
}

/// The deadline of a wait for new events, in monotonic microseconds. A suspended call keeps it between its runs.
struct FeedDeadline(u64);

impl ChangeFeed for LiveFeed {
    fn next(&mut self, timeout: Duration) -> Result<Option<Event>> {
        run_suspendable(|| self.wait_for_event(timeout))
    }

    fn take_progress(&mut self) -> Option<FeedProgress> {
        let (position, collection) = self.skipped.take()?;
        Some(FeedProgress { cursor: position.encode(), collection: Some(collection) })
    }

    fn poll_news(&self, context: &mut Context<'_>) -> Option<Poll<()>> {
        (!self.database.shard.env.read_only).then(|| self.subscription.poll_news(context))
    }

    fn start_cursor(&self) -> Option<String> {
        Some(self.start.to_string())
    }

    fn stopper(&self) -> Stopper {
        self.stopper.clone()
    }
}
