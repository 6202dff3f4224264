//! Turns the leaves of one log into the items of a feed. The log of a collection has its records and erasures. The system
//! collection has the drops and purges.

use std::sync::Arc;

use super::{collections_with_prefix, is_shown_with_prefix};
use crate::api::feed::{Event, FeedItem, Removal, RemovalKind};
use crate::api::feed_position::FeedPosition;
use crate::api::record::Record;
use crate::collection::name::is_reserved_name;
use crate::collection::{CollectionDescriptor, CollectionId, CollectionStatus};
use crate::document::Timestamp;
use crate::embedded::collection::ChangeIter;
use crate::error::{Code, Result};
use crate::host::supervision;
use crate::ledger::StoredLeaf;
use crate::proof::assessment::removals::days_in_expiry_reason;
use crate::proof::{Erasure, LeafKind};
use crate::query::Filter;
use crate::shard::Shard;
use crate::shard::state::directory::{DirectoryRecord, Placement};
use crate::shard::state::{CollectionView, ShardState};

/// An item with the position of its leaf.
#[derive(Debug)]
pub struct PlacedItem {
    pub position: FeedPosition,
    pub item: FeedItem,
    /// Whether it passes the filter of the feed.
    pub is_match: bool,
}

pub(super) type PlacedItems = Box<dyn Iterator<Item = Result<PlacedItem>> + Send>;

impl PlacedItem {
    /// Its event. Only a drop is known to end its commit, and nothing may follow it.
    pub fn into_event(self) -> Event {
        let ends_commit = matches!(&self.item, FeedItem::Removal(it) if it.is_whole_collection());
        Event { item: self.item, cursor: self.position.encode(), ends_commit }
    }
}

/// The collections of a feed.
#[derive(Clone, Debug)]
pub(super) enum SelectedCollections {
    Prefix(String),
    One { id: CollectionId, name: String },
}

impl SelectedCollections {
    fn contains(&self, other_id: CollectionId, other_name: &str) -> bool {
        match self {
            SelectedCollections::Prefix(prefix) => is_shown_with_prefix(other_name, prefix),
            SelectedCollections::One { id, .. } => *id == other_id,
        }
    }

    /// Reserved collections are never dropped. The system collection is one of them, and then shows its own records.
    fn has_drops(&self) -> bool {
        let (SelectedCollections::Prefix(text) | SelectedCollections::One { name: text, .. }) =
            self;
        !is_reserved_name(text)
    }
}

/// What a feed shows.
#[derive(Debug)]
pub(super) struct ItemSelection {
    pub collections: SelectedCollections,
    pub filter: Option<Filter>,
}

impl ItemSelection {
    /// The logs that can have items.
    pub fn logs<'a>(&'a self, state: &'a ShardState) -> Vec<&'a CollectionView> {
        let mut views: Vec<_> = match &self.collections {
            SelectedCollections::Prefix(prefix) => {
                collections_with_prefix(state, prefix, None).collect()
            }
            SelectedCollections::One { id, .. } => state.live_view(*id).into_iter().collect(),
        };
        let system_view = state.collections.get(&state.system_collection_id);
        views.extend(system_view.filter(|_| self.collections.has_drops()));
        views
    }

    /// The log of the collection `id`, if that is live and selected.
    pub fn log<'a>(&self, state: &'a ShardState, id: CollectionId) -> Option<&'a CollectionView> {
        state.live_view(id).filter(|view| self.collections.contains(id, &view.descriptor.name))
    }

    /// The items of one of its [logs](ItemSelection::logs), from `from_seq` on.
    pub fn items(
        &self,
        shard: &Shard,
        state: &Arc<ShardState>,
        view: &CollectionView,
        from_seq: u64,
    ) -> Result<PlacedItems> {
        if view.collection.id == state.system_collection_id && self.collections.has_drops() {
            let drops = DropFinder { state: state.clone(), collections: self.collections.clone() };
            let records = ChangeIter::new(view, from_seq);
            return Ok(Box::new(
                records.filter_map(move |it| it.and_then(|it| drops.item(it)).transpose()),
            ));
        }
        let leaves = ChangeIter::new(&shard.without_expired(view.clone())?, from_seq);
        // If the collection is dropped meanwhile, the item of the drop follows.
        let is_drop = |it: &Result<PlacedItem>| {
            it.as_ref().is_err_and(|error| error.code() == Code::CollectionNotFound)
        };
        Ok(Box::new(log_items(leaves, self.filter.clone())?.take_while(move |it| !is_drop(it))))
    }
}

/// The records and the erasures among `leaves`.
pub(super) fn log_items(
    mut leaves: ChangeIter,
    filter: Option<Filter>,
) -> Result<impl Iterator<Item = Result<PlacedItem>>> {
    let for_collection = |filter: Filter| {
        let event_time = leaves.view().descriptor.settings.event_time();
        event_time.map(|event_time| filter.for_collection(event_time.as_ref()))
    };
    let filter = filter.map(for_collection).transpose()?;
    Ok(std::iter::from_fn(move || {
        loop {
            let item =
                leaves.next_leaf()?.and_then(|it| log_item(leaves.view(), it, filter.as_ref()));
            if let Some(item) = item.transpose() {
                return Some(item);
            }
        }
    }))
}

fn log_item(
    view: &CollectionView,
    leaf: StoredLeaf,
    filter: Option<&Filter>,
) -> Result<Option<PlacedItem>> {
    let position = FeedPosition { time_us: leaf.time_us, id: view.collection.id, seq: leaf.seq };
    if leaf.kind == LeafKind::Erasure {
        let item = FeedItem::Removal(erasure_item(view, leaf)?);
        return Ok(Some(PlacedItem { position, item, is_match: true }));
    }
    let Some(record) = Record::from_leaf(&view.descriptor.name, leaf)? else { return Ok(None) };
    let is_match = filter.map_or(Ok(true), |it| it.accepts_unambiguously(&record.encoded()))?;
    Ok(Some(PlacedItem { position, item: FeedItem::Record(record), is_match }))
}

fn erasure_item(view: &CollectionView, leaf: StoredLeaf) -> Result<Removal> {
    let erasure = view.collection.erasure_at(leaf.seq)?;
    let is_expiry = leaf.actor.is_none() && days_in_expiry_reason(&erasure.reason).is_some();
    Ok(Removal {
        kind: if is_expiry { RemovalKind::Expiry } else { RemovalKind::Erasure },
        collection: view.descriptor.name.clone(),
        timestamp: Timestamp::from_micros(leaf.time_us),
        gone_keys: gone_keys(view, &erasure, leaf.seq)?,
        positions: erasure.positions.runs().to_vec(),
        actor: leaf.actor,
    })
}

/// The keys whose newest revision the `erasure` at `erasure_seq` has removed, unless they are personal.
fn gone_keys(view: &CollectionView, erasure: &Erasure, erasure_seq: u64) -> Result<Vec<String>> {
    let collection = &view.collection;
    let mut keys = Vec::new();
    if collection.has_personal_keys {
        return Ok(keys);
    }
    let mut reader = collection.ledger.reader();
    for seq in erasure.positions.iter() {
        supervision::check_cancelled()?;
        // The positions of an erasure can include headers of blocks.
        let leaf = collection.try_read_with(&mut reader, seq)?;
        let Some(key) = leaf.filter(|it| it.kind == LeafKind::Record).and_then(|it| it.key) else {
            continue;
        };
        if !view.descriptor.settings.revisions
            || collection.is_newest_revision_of(&key, seq, erasure_seq)?
        {
            keys.push(String::from_utf8_lossy(&key).into_owned());
        }
    }
    Ok(keys)
}

/// Finds the drops and purges among the records of the system collection.
struct DropFinder {
    state: Arc<ShardState>,
    collections: SelectedCollections,
}

impl DropFinder {
    fn item(&self, record: Record) -> Result<Option<PlacedItem>> {
        let key = record.key.as_bytes();
        let found = if record.revision == 1 {
            None
        } else if CollectionDescriptor::is_key(key) {
            self.drop_in_descriptor(&record)?
        } else if DirectoryRecord::is_directory_key(key) {
            self.drop_in_other_group(&record)?
        } else {
            None
        };
        let Record { seq, timestamp, actor, .. } = record;
        Ok(found.map(|(kind, collection)| PlacedItem {
            position: FeedPosition {
                time_us: timestamp.micros(),
                id: self.state.system_collection_id,
                seq,
            },
            item: FeedItem::Removal(Removal {
                kind,
                collection,
                timestamp,
                actor,
                positions: Vec::new(),
                gone_keys: Vec::new(),
            }),
            is_match: true,
        }))
    }

    fn previous_revision(&self, record: &Record) -> Result<Option<Record>> {
        let system_view = &self.state.collections[&self.state.system_collection_id];
        let leaf = system_view.get(record.key.as_bytes(), Some(record.revision - 1))?;
        leaf.map_or(Ok(None), |leaf| Record::from_leaf(&record.collection, leaf))
    }

    fn drop_in_descriptor(&self, record: &Record) -> Result<Option<(RemovalKind, String)>> {
        let CollectionDescriptor { id, name, status, .. } =
            CollectionDescriptor::from_document(&record.document)?;
        let kind = match status {
            _ if !self.collections.contains(id, &name) => return Ok(None),
            CollectionStatus::Dropped => RemovalKind::Drop,
            CollectionStatus::Purged => RemovalKind::Purge,
            _ => return Ok(None),
        };
        let previous = self.previous_revision(record)?;
        let previous = previous.map(|it| CollectionDescriptor::from_document(&it.document));
        let is_news = match previous.transpose()?.map(|it| it.status) {
            Some(CollectionStatus::Purged) => false,
            // A consumer would apply a late purge to the collection that has the name by now.
            Some(CollectionStatus::Dropped) => {
                kind == RemovalKind::Purge && !self.is_name_used(&name)
            }
            _ => true,
        };
        Ok(is_news.then_some((kind, name)))
    }

    /// Whether a live collection has this name, as far as this group can know it.
    fn is_name_used(&self, name: &str) -> bool {
        let directory = self.state.group_directory.as_ref();
        self.state.is_secondary_group
            || self.state.ids_by_name.contains_key(name)
            || directory.is_some_and(|it| it.is_in_other_group(name))
    }

    /// Whether the collection `id` is in another group, or this group has more than an unfinished copy of it.
    fn still_exists(&self, name: &str, id: CollectionId) -> bool {
        let placement = self.state.group_directory.as_ref().and_then(|it| it.placements.get(name));
        let status = self.state.collections.get(&id).map(|view| view.descriptor.status);
        placement.is_some_and(|it| it.id == id && it.group != 0)
            || !matches!(status, None | Some(CollectionStatus::Moved | CollectionStatus::MovingIn))
    }

    /// Feeds no longer ask the group of a dropped collection once its name is free. So this step repeats the drop.
    fn drop_in_other_group(&self, record: &Record) -> Result<Option<(RemovalKind, String)>> {
        let placement_in = |record: &Record| {
            DirectoryRecord::decode(record.key.as_bytes(), &record.document).map(|it| match it {
                DirectoryRecord::Placement(name, placement) => Some((name, placement)),
                _ => None,
            })
        };
        let is_selected_and_free = |(name, placement): &(String, Placement)| {
            placement.group == 0 && self.collections.contains(placement.id, name)
        };
        let Some((name, Placement { id, active_move, .. })) =
            placement_in(record)?.filter(is_selected_and_free)
        else {
            return Ok(None);
        };
        let previous = self.previous_revision(record)?.as_ref().map(placement_in).transpose()?;
        let is_elsewhere = |placement: &Placement| placement.id == id && placement.group != 0;
        // A move to group 0 and a restore also set the group to 0.
        let is_kept = active_move.map_or_else(|| self.still_exists(&name, id), |it| it.to == 0);
        let was_elsewhere = previous.flatten().is_some_and(|(_, it)| is_elsewhere(&it));
        Ok((was_elsewhere && !is_kept).then_some((RemovalKind::Drop, name)))
    }
}
