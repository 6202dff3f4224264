//! Finds duplicates: keys and values of unique indexes that the collection or an earlier item of the
//! same batch has. The caller holds the locks of all of them.

use std::collections::HashMap;
use std::sync::Arc;

use crate::error::{Error, Reason, Result, Violation};
use crate::ledger::Slot;
use crate::lsm::Hit;
use crate::shard::index::{Index, RecordKeys};
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::View;
use crate::transaction::expect::Expect;
use crate::transaction::prepare::Item;

/// Number of items from which their keys are looked up together.
const LOOKUP_ITEMS_MIN: usize = 16;

/// Keys and unique values of the items accepted so far, to find duplicates within a batch.
#[derive(Default)]
pub(super) struct Accepted<'a> {
    /// For each item, whether its key may be stored. Empty if the batch is small.
    stored: Vec<bool>,
    /// Whether all keys and unique values are known to be different. The maps then stay empty.
    distinct: bool,
    keys: HashMap<&'a str, &'a Item>,
    values: HashMap<(u32, Vec<u8>), &'a str>,
}

impl<'a> Accepted<'a> {
    /// Begins to check `items`, whose keys are locked.
    pub fn new(collection: &OpenCollection, items: &[Item], distinct: bool) -> Result<Self> {
        let stored = match items.len() < LOOKUP_ITEMS_MIN {
            true => Vec::new(),
            false => {
                let keys: Vec<&[u8]> = items.iter().map(|item| item.key.as_bytes()).collect();
                collection.tables.load().may_contain_each(&keys)?
            }
        };
        Ok(Accepted { stored, distinct, ..Accepted::default() })
    }

    /// Accepts the item at `position` if its key meets `expect`, and if neither the collection (as of `view`) nor an
    /// earlier item of the batch has its unique values. Returns the newest stored record of the key.
    pub fn judge(
        &mut self,
        view: &View,
        indexes: &[Arc<Index>],
        place: usize,
        item: &'a Item,
        keys: &RecordKeys,
        expect: Expect,
    ) -> Result<Option<Hit>> {
        self.check_key(item)?;
        let newest = match self.stored.get(place) {
            Some(false) => None,
            _ => view.collection.newest(item.key.as_bytes(), view.end_seq)?,
        };
        let revision = newest.as_ref().map_or(0, |hit| hit.rank);
        expect.check(&view.collection, item, revision, newest.as_ref())?;
        self.check_unique(view, indexes, item, keys)?;
        self.note(item, indexes, keys);
        Ok(newest)
    }

    /// Whether an earlier item of the batch can be the reason why `item` was rejected.
    pub fn may_reject(&self, item: &Item) -> bool {
        !self.values.is_empty() || self.keys.contains_key(item.key.as_str())
    }

    /// Rejects a key that an earlier item of the batch has.
    fn check_key(&self, item: &Item) -> Result<()> {
        match self.keys.get(item.key.as_str()) {
            Some(first) => Err(repeated_key(first, item)),
            None => Ok(()),
        }
    }

    /// Rejects a record if the collection or an earlier item of the batch has one of its unique
    /// values.
    fn check_unique(
        &self,
        view: &View,
        indexes: &[Arc<Index>],
        item: &Item,
        keys: &RecordKeys,
    ) -> Result<()> {
        let revisions = view.descriptor.settings.revisions;
        for index in indexes.iter().filter(|index| index.unique) {
            for (id, keys) in keys.iter().filter(|(id, _)| *id == index.id) {
                for key in &keys.keys {
                    if !self.distinct
                        && let Some(other) = self.values.get(&(*id, key.clone()))
                    {
                        return Err(not_unique(index, item, other));
                    }
                    let own = item.key.as_bytes();
                    let found =
                        index.conflict(&view.collection, key, own, revisions, view.end_seq)?;
                    if let Some(seq) = found {
                        return Err(not_unique(index, item, &view.collection.key_at(seq)?));
                    }
                }
            }
        }
        Ok(())
    }

    fn note(&mut self, item: &'a Item, indexes: &[Arc<Index>], keys: &RecordKeys) {
        if self.distinct {
            return;
        }
        self.keys.insert(&item.key, item);
        for index in indexes.iter().filter(|index| index.unique) {
            for (id, keys) in keys.iter().filter(|(id, _)| *id == index.id) {
                for key in &keys.keys {
                    self.values.insert((*id, key.clone()), &item.key);
                }
            }
        }
    }
}

/// The error for an item that has the values of the key `other` in a unique index. Its violation names the fields and
/// the index.
pub(super) fn not_unique(index: &Index, item: &Item, other: &str) -> Error {
    let detail = format!(
        "key {:?}: unique index {:?} on {} holds the same values for key {other:?}",
        item.key,
        index.name,
        index.field_words()
    );
    let fields: Vec<&str> = index.fields.fields().iter().map(|it| it.target.as_str()).collect();
    let violation = Violation {
        path: fields.join(","),
        rule: "unique".to_owned(),
        found: index.name.to_string(),
    };
    Error::because(Reason::UniqueValue, detail).with_errors(vec![violation])
}

/// The error for the key of `item`, which exists with the same or with another document. `location` says where.
pub(super) fn existing_key(item: &Item, exists: &str, is_identical: bool) -> Error {
    let (reason, which) = match is_identical {
        true => (Reason::IdenticalDocument, "an identical"),
        false => (Reason::KeyExists, "a different"),
    };
    Error::because(reason, format!("key {:?} {exists} with {which} document", item.key))
}

fn repeated_key(first: &Item, item: &Item) -> Error {
    existing_key(item, "occurs twice in the batch,", first.document == item.document)
}

/// Builds the `duplicate_key` error for an item whose key exists already, in the record at `hit`.
pub(super) fn duplicate(collection: &OpenCollection, hit: &Hit, item: &Item) -> Result<Error> {
    let identical = match collection.read(hit.seq)?.slot {
        Slot::Live { body, .. } => body == item.document.as_bytes(),
        Slot::Erased(_) => {
            let detail = format!(
                "key {:?} belongs to the erased record at seq {}; a key is never used for another record",
                item.key, hit.seq
            );
            return Ok(Error::because(Reason::KeyErased, detail));
        }
        _ => false,
    };
    Ok(existing_key(item, &format!("exists at seq {}", hit.seq), identical))
}
