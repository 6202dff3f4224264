//! Predicate locks for ranges and filters. A transaction that scans registers a predicate, and no
//! other transaction may change the result of the scan until the first one has ended. Before a
//! writer commits, it checks its writes against the predicates of all other owners.
//!
//! - **Intents.** A writer that has to wait registers its writes as an intent. A later scan that
//!   covers them waits for the writer, so that a stream of scans cannot starve a write. This wait
//!   is optional: if it would close a deadlock, the reader continues without it.
//! - **Prepared writes.** A scan that covers prepared writes always waits for their decision,
//!   because they may be committed before the reader has ended.
//!
//! Entries are kept in 64 slots, chosen by collection. If a slot has no predicate, the check of a
//! write only loads one counter.

use std::sync::Arc;

use super::types::OwnerId;
use crate::collection::CollectionId;
use crate::document::Document;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

const SLOT_COUNT: usize = 64;

/// Index of the slot that has the entries of a collection.
pub(super) type PredicateSlotNumber = usize;

fn slot_for_collection(collection: CollectionId) -> PredicateSlotNumber {
    usize::from(collection.0[15]) % SLOT_COUNT
}

/// The range or filter that a transaction has read in one collection, or a key that it found
/// absent. It covers every document that would have been part of the result. It is called while
/// the lock of the collection is held, so it must use only its arguments and must not block.
pub trait Predicate: Send + Sync {
    /// Whether writing or removing `document` under `key` would change the result.
    fn covers(&self, key: &[u8], document: &Document) -> bool;
}

impl<F: Fn(&[u8], &Document) -> bool + Send + Sync> Predicate for F {
    fn covers(&self, key: &[u8], document: &Document) -> bool {
        self(key, document)
    }
}

/// A key and its document, as a predicate sees a write.
pub type PendingWrite<'a> = (&'a [u8], &'a Document);

/// All writes of a blocked call, kept until their transaction ends. This includes writes that no
/// predicate covers yet: otherwise a later scan that covers one of them could block the call again.
pub(super) type WriteIntent = Arc<Vec<(Box<[u8]>, Document)>>;

/// Writes that are blocked by predicates.
#[derive(Debug)]
pub(super) struct BlockedWrites {
    /// The blocking predicates.
    pub blockers: Vec<PredicateEntryRef>,
    /// The first key that is covered.
    pub key: Box<[u8]>,
    /// The intent to register while waiting.
    pub intent: WriteIntent,
}

/// Writes that must precede a new predicate.
#[derive(Debug)]
pub(super) struct EarlierWrites {
    /// The entries of these writes.
    pub blockers: Vec<PredicateEntryRef>,
    /// Whether the writes are prepared, so that the wait is mandatory.
    pub is_prepared: bool,
}

enum EntryKind {
    Predicate(Arc<dyn Predicate>),
    Writes { intent: WriteIntent, is_prepared: bool },
}

/// A predicate, an intent or prepared writes, guarded by `Slot::entries`.
struct Entry {
    /// Never reused, so a waiting owner cannot mistake a later entry for this one.
    id: u64,
    /// Distinguishes the collections that share a slot.
    collection: CollectionId,
    /// The owner that has registered it. Its own entries never block it.
    owner: OwnerId,
    /// An intent is replaced in place by the next one of its owner, and keeps its `id`.
    kind: EntryKind,
    /// Whether an owner waits until this entry is removed.
    is_watched: bool,
}

impl Entry {
    fn to_ref(&self, slot: PredicateSlotNumber) -> PredicateEntryRef {
        PredicateEntryRef { slot, id: self.id, owner: self.owner }
    }
}

impl std::fmt::Debug for Entry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = match self.kind {
            EntryKind::Predicate(_) => "predicate",
            EntryKind::Writes { is_prepared: false, .. } => "intent",
            EntryKind::Writes { is_prepared: true, .. } => "prepared writes",
        };
        write!(f, "{kind} {} of {}", self.id, self.owner)
    }
}

/// Identifies an entry and its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PredicateEntryRef {
    slot: PredicateSlotNumber,
    /// Its id. Ids are never reused.
    pub id: u64,
    /// The owner that registered it.
    pub owner: OwnerId,
}

#[derive(Debug, Default)]
struct Slot {
    /// The number of predicates in `entries`. It changes under their lock, and writers read it
    /// without the lock.
    predicate_count: AtomicUsize,
    /// Predicates are cloned out of this list, so that they are evaluated without the lock.
    entries: Mutex<Vec<Entry>>,
}

/// All predicates, intents and prepared writes.
#[derive(Debug)]
pub(super) struct PredicateTable {
    /// A fixed number of slots, indexed by `slot_for_collection`. A thread locks one of them at a time.
    slots: Vec<Slot>,
    /// The id of the next entry, in any slot.
    next_id: AtomicU64,
}

impl PredicateTable {
    /// Creates an empty set.
    pub fn new() -> Self {
        let slots = (0..SLOT_COUNT).map(|_| Slot::default()).collect();
        PredicateTable { slots, next_id: AtomicU64::new(0) }
    }

    /// Whether `collection` may have predicates. Collections of the same slot can cause a false
    /// positive.
    pub fn may_have_predicates(&self, collection: CollectionId) -> bool {
        self.slots[slot_for_collection(collection)].predicate_count.load(Ordering::Acquire) != 0
    }

    /// Finds the predicates of other owners that cover some of `writes`. The predicates are called
    /// without holding a mutex of the lock manager. If the owner of one ends meanwhile, the later
    /// wait finds its entry removed.
    pub fn find_covering<'a>(
        &self,
        owner: OwnerId,
        collection: CollectionId,
        writes: impl IntoIterator<Item = PendingWrite<'a>, IntoIter: Clone>,
    ) -> Option<BlockedWrites> {
        if !self.may_have_predicates(collection) {
            return None;
        }
        let slot = slot_for_collection(collection);
        let is_foreign = |entry: &&Entry| entry.owner != owner && entry.collection == collection;
        let predicates: Vec<(PredicateEntryRef, Arc<dyn Predicate>)> = self.slots[slot]
            .entries
            .lock()
            .iter()
            .filter(is_foreign)
            .filter_map(|entry| match &entry.kind {
                EntryKind::Predicate(predicate) => Some((entry.to_ref(slot), predicate.clone())),
                EntryKind::Writes { .. } => None,
            })
            .collect();
        // The mutex is released here, because a predicate may take long.
        let writes = writes.into_iter();
        let mut blockers = Vec::new();
        let mut first_key = None;
        for (entry, predicate) in predicates {
            let mut writes = writes.clone();
            if let Some((key, _)) = writes.find(|(key, document)| predicate.covers(key, document)) {
                first_key.get_or_insert(key);
                blockers.push(entry);
            }
        }
        let key = first_key?.into();
        Some(BlockedWrites { blockers, key, intent: to_write_intent(writes) })
    }

    /// Registers a predicate, unless it covers earlier writes of other owners. In that case it
    /// returns those writes: the prepared ones if there are any, otherwise the waiting ones. With
    /// `skips_intents`, waiting writes are ignored.
    pub fn add(
        &self,
        owner: OwnerId,
        collection: CollectionId,
        predicate: Arc<dyn Predicate>,
        skips_intents: bool,
    ) -> Result<PredicateSlotNumber, EarlierWrites> {
        if let Some(earlier) =
            self.find_earlier_writes(owner, collection, &*predicate, skips_intents)
        {
            return Err(earlier);
        }
        let slot = slot_for_collection(collection);
        let mut entries = self.slots[slot].entries.lock();
        self.slots[slot].predicate_count.fetch_add(1, Ordering::Release);
        self.push(&mut entries, owner, collection, EntryKind::Predicate(predicate));
        Ok(slot)
    }

    /// Finds the writes of other owners that must precede a new predicate. A writer that already
    /// waits for another predicate of `owner` is left out, because it has to wait for `owner`
    /// anyway.
    fn find_earlier_writes(
        &self,
        owner: OwnerId,
        collection: CollectionId,
        predicate: &dyn Predicate,
        skips_intents: bool,
    ) -> Option<EarlierWrites> {
        let slot = slot_for_collection(collection);
        // Collect the writes that other owners have registered for this collection.
        let mut prepared = Vec::new();
        let mut waiting = Vec::new();
        for entry in self.slots[slot].entries.lock().iter() {
            let is_foreign = entry.owner != owner && entry.collection == collection;
            if let EntryKind::Writes { intent, is_prepared } = &entry.kind
                && is_foreign
            {
                let writes_of_kind = if *is_prepared { &mut prepared } else { &mut waiting };
                writes_of_kind.push((entry.to_ref(slot), intent.clone()));
            }
        }
        let covers = |predicate: &dyn Predicate, writes: &WriteIntent| {
            writes.iter().any(|(key, document)| predicate.covers(key, document))
        };
        // Prepared writes have to be waited for in any case.
        prepared.retain(|(_, writes)| covers(predicate, writes));
        let is_prepared = !prepared.is_empty();
        let blockers = match is_prepared {
            true => prepared,
            false => {
                // Waiting for other writes is optional, and useless if their owner already waits
                // for this one.
                waiting.retain(|(_, writes)| !skips_intents && covers(predicate, writes));
                let own_predicates = match waiting.is_empty() {
                    true => Vec::new(),
                    false => self.predicates_of(owner, collection),
                };
                waiting.retain(|(_, writes)| {
                    !own_predicates.iter().any(|own_predicate| covers(&**own_predicate, writes))
                });
                waiting
            }
        };
        let blockers: Vec<PredicateEntryRef> =
            blockers.into_iter().map(|(entry, _)| entry).collect();
        (!blockers.is_empty()).then_some(EarlierWrites { blockers, is_prepared })
    }

    fn predicates_of(&self, owner: OwnerId, collection: CollectionId) -> Vec<Arc<dyn Predicate>> {
        let entries = self.slots[slot_for_collection(collection)].entries.lock();
        let own_entries = entries.iter().filter(|entry| entry.owner == owner);
        own_entries
            .filter(|entry| entry.collection == collection)
            .filter_map(|entry| match &entry.kind {
                EntryKind::Predicate(predicate) => Some(predicate.clone()),
                EntryKind::Writes { .. } => None,
            })
            .collect()
    }

    /// Registers the writes of `owner` that wait, or with `is_prepared` those that are prepared. An earlier intent of
    /// the owner in this collection is replaced.
    pub fn register_writes(
        &self,
        owner: OwnerId,
        collection: CollectionId,
        intent: WriteIntent,
        is_prepared: bool,
    ) -> PredicateSlotNumber {
        let slot = slot_for_collection(collection);
        let mut entries = self.slots[slot].entries.lock();
        let existing = entries.iter_mut().find(|entry| {
            let is_own = entry.owner == owner && entry.collection == collection;
            is_own && matches!(entry.kind, EntryKind::Writes { is_prepared: false, .. })
        });
        let kind = EntryKind::Writes { intent, is_prepared };
        match existing {
            Some(entry) => entry.kind = kind,
            None => self.push(&mut entries, owner, collection, kind),
        }
        slot
    }

    fn push(
        &self,
        entries: &mut Vec<Entry>,
        owner: OwnerId,
        collection: CollectionId,
        kind: EntryKind,
    ) {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        entries.push(Entry { id, collection, owner, kind, is_watched: false });
    }

    /// Marks an entry as watched, so that its removal is reported. Returns false if it is already
    /// removed.
    pub fn mark_watched(&self, entry: &PredicateEntryRef) -> bool {
        let mut entries = self.slots[entry.slot].entries.lock();
        let found = entries.iter_mut().find(|candidate| candidate.id == entry.id);
        found.map(|candidate| candidate.is_watched = true).is_some()
    }

    /// Removes the entries of `owner` in `slots`. With `is_intents_only`, only its intents are removed. Returns the ids
    /// of the removed entries that were watched.
    pub fn remove(
        &self,
        owner: OwnerId,
        slots: &[PredicateSlotNumber],
        is_intents_only: bool,
    ) -> Vec<u64> {
        let mut watched = Vec::new();
        for slot in slots {
            let slot = &self.slots[*slot];
            slot.entries.lock().retain(|entry| {
                let is_predicate = matches!(entry.kind, EntryKind::Predicate(_));
                let is_intent = matches!(entry.kind, EntryKind::Writes { is_prepared: false, .. });
                if entry.owner != owner || (is_intents_only && !is_intent) {
                    return true;
                }
                if is_predicate {
                    slot.predicate_count.fetch_sub(1, Ordering::Release);
                }
                watched.extend(entry.is_watched.then_some(entry.id));
                false
            });
        }
        watched
    }

    /// Number of registered entries.
    pub fn len(&self) -> usize {
        self.slots.iter().map(|slot| slot.entries.lock().len()).sum()
    }
}

/// Copies `writes` into an intent.
pub(super) fn to_write_intent<'a>(
    writes: impl IntoIterator<Item = PendingWrite<'a>>,
) -> WriteIntent {
    let writes = writes.into_iter();
    Arc::new(writes.map(|(key, document)| (key.into(), document.clone())).collect())
}
