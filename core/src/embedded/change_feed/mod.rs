//! The feed of commits of one group, over one collection or several.
//!
//! ```text
//!   snapshot ──▶ per collection: leaves from the feed's position to the snapshot's end   (items.rs)
//!                         └──▶ merged by (commit time, collection, seq) ──▶ events
//!       ▲                                                                     │ no more
//!       └──────────── wait until a commit concerns the feed ◀─────────────────┘          (live.rs)
//! ```
//!
//! In a shard, each commit has a later time than those before, and is published atomically. So later events are
//! always ordered after all events of a snapshot. All readers see the same order, and a cursor is one position
//! in it. Events are not buffered for slow readers, who read them from the ledger.

mod items;
mod live;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use crate::api::engine::Events;
use crate::api::feed::{FeedQuery, FeedScope};
use crate::api::feed_position::FeedPosition;
use crate::api::position::{LogBound, LogPosition, LogSpan};
use crate::collection::name::is_reserved_name;
use crate::database::Database;
use crate::embedded::collection::CollectionRef;
use crate::embedded::log_positions::resolve_cursor;
use crate::error::{Code, Error, Result};
use crate::query::Filter;
use crate::shard::Shard;
use crate::shard::state::{CollectionView, ShardState};
pub use items::PlacedItem;
use items::{ItemSelection, PlacedItems, SelectedCollections, log_items};
pub use live::LiveFeed;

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
    let names = names.filter(move |(name, _)| is_shown_with_prefix(name, prefix));
    names.filter_map(|(_, id)| state.collections.get(id))
}

fn is_shown_with_prefix(name: &str, prefix: &str) -> bool {
    name.starts_with(prefix) && (!is_reserved_name(name) || is_reserved_name(prefix))
}

/// Returns the events of `query` up to the present.
pub fn changes(database: &Arc<Database>, query: &FeedQuery) -> Result<Events> {
    database.check_open()?;
    let FeedQuery { scope, after, until, filter } = query;
    let filter = filter.as_ref().map(Filter::parse).transpose()?;
    let items: PlacedItems = match scope {
        FeedScope::Collection(name) => {
            let span = LogSpan { after: *after, until: *until };
            match (CollectionRef { database, name, actor: &None }).changes_with_view(span) {
                Ok((_, leaves)) => Box::new(log_items(leaves, filter)?),
                Err(error) => {
                    let state = database.shard.snapshot();
                    let Some((collections, system_seq)) =
                        find_missed_drop(&state, name, *after, &error)?
                    else {
                        return Err(error);
                    };
                    let system_view = &state.collections[&state.system_collection_id];
                    let selection = ItemSelection { collections, filter };
                    let drops =
                        selection.items(&database.shard, &state, system_view, system_seq)?;
                    Box::new(drops.chain([Err(error)]))
                }
            }
        }
        FeedScope::Prefix(prefix) => {
            let state = database.shard.snapshot();
            check_single_group(&state)?;
            let resolve = |bound, open_us| match bound {
                LogBound::Open => Ok(FeedPosition::at_time(open_us)),
                bound => resolve_cursor(database, &state, bound),
            };
            let (after, until) = (resolve(*after, i64::MIN)?, resolve(*until, i64::MAX)?);
            let items = items_after(&database.shard, prefix, filter, after)?;
            Box::new(items.take_while(move |it| !it.as_ref().is_ok_and(|it| it.position > until)))
        }
    };
    let matches = items.filter(|it| !it.as_ref().is_ok_and(|it| !it.is_match));
    Ok(Box::new(matches.map(|it| it.map(PlacedItem::into_event))))
}

/// Returns the items after `position` of the collections in this group whose names begin with `prefix`, in feed order.
pub fn items_after(
    shard: &Shard,
    prefix: &str,
    filter: Option<Filter>,
    position: FeedPosition,
) -> Result<impl Iterator<Item = Result<PlacedItem>> + use<>> {
    let state = shard.snapshot();
    let collections = SelectedCollections::Prefix(prefix.to_owned());
    let selection = ItemSelection { collections, filter };
    let mut streams = Vec::new();
    for view in selection.logs(&state) {
        let from_seq = position.next_seq_in(view)?;
        if from_seq < view.end_seq {
            streams.push(selection.items(shard, &state, view, from_seq)?);
        }
    }
    MergedItems::new(streams)
}

/// Finds the collection `name` if it was dropped after the cursor `after`, and the next `seq` of the system collection. `error`
/// is that of its lookup.
fn find_missed_drop(
    state: &ShardState,
    name: &str,
    after: LogBound,
    error: &Error,
) -> Result<Option<(SelectedCollections, u64)>> {
    let position = match after {
        _ if error.code() != Code::CollectionNotFound => return Ok(None),
        LogBound::Event(position) => position,
        LogBound::Record { time, .. } | LogBound::Place(LogPosition::Time(time)) => {
            FeedPosition::at_time(time.micros())
        }
        LogBound::Open | LogBound::Place(LogPosition::Seq(_)) => return Ok(None),
    };
    let has_seen_it = |view: &&CollectionView| {
        view.descriptor.name == name && view.descriptor.created_us <= position.time_us
    };
    let newest =
        state.collections.values().filter(has_seen_it).max_by_key(|it| it.descriptor.created_us);
    let Some(id) = newest.map(|view| view.collection.id) else { return Ok(None) };
    let system_seq = position.next_seq_in(&state.collections[&state.system_collection_id])?;
    Ok(Some((SelectedCollections::One { id, name: name.to_owned() }, system_seq)))
}

/// A feed of a prefix cannot continue in one group if there are others.
fn check_single_group(state: &ShardState) -> Result<()> {
    if state.multi_group_directory().is_none() {
        return Ok(());
    }
    let detail = "the cluster has several groups now; continue the feed after its last event";
    Err(Error::new(Code::NotLeader, detail))
}

impl FeedPosition {
    /// Returns the first sequence number of a collection after this position.
    fn next_seq_in(&self, view: &CollectionView) -> Result<u64> {
        // Most collections have no later leaves, which needs no search.
        let ledger_end = view.collection.ledger.position();
        if ledger_end.end_seq >= view.end_seq && ledger_end.last_time_us < self.time_us {
            return Ok(view.end_seq);
        }
        match self.id.cmp(&view.collection.id) {
            _ if self.time_us <= 0 => Ok(0),
            std::cmp::Ordering::Equal => Ok(self.seq.saturating_add(1)),
            std::cmp::Ordering::Less => view.seq_at_time(self.time_us),
            std::cmp::Ordering::Greater => view.seq_at_time(self.time_us.saturating_add(1)),
        }
    }
}

/// The items of several logs in one snapshot, merged in feed order. It ends after an error.
#[derive(Default)]
struct MergedItems {
    /// The next item of each stream, with the index of this stream.
    next_items: BTreeMap<FeedPosition, (PlacedItem, usize)>,
    streams: Vec<PlacedItems>,
    /// The stream of the last item. It is read when the next item is needed.
    used_stream: Option<usize>,
}

impl MergedItems {
    fn new(streams: Vec<PlacedItems>) -> Result<MergedItems> {
        let mut merged = MergedItems { streams, ..MergedItems::default() };
        (0..merged.streams.len()).try_for_each(|index| merged.advance(index))?;
        Ok(merged)
    }

    fn advance(&mut self, index: usize) -> Result<()> {
        if let Some(item) = self.streams[index].next().transpose()? {
            self.next_items.insert(item.position, (item, index));
        }
        Ok(())
    }
}

impl Iterator for MergedItems {
    type Item = Result<PlacedItem>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(Err(error)) = self.used_stream.take().map(|index| self.advance(index)) {
            self.next_items.clear();
            return Some(Err(error));
        }
        let (_, (item, index)) = self.next_items.pop_first()?;
        self.used_stream = Some(index);
        Some(Ok(item))
    }
}
