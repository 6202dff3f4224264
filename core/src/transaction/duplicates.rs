//! Finds duplicates: keys and values of unique indexes that the collection or an earlier item of the
//! same batch has. The caller holds the locks of all of them.

use std::collections::HashMap;
use std::sync::Arc;

use crate::error::{Error, Reason, Result, Violation};
use crate::ledger::LedgerBodySlot;
use crate::lsm::TableHit;
use crate::shard::open_collection::OpenCollection;
use crate::shard::secondary_index::{RecordKeys, SecondaryIndex};
use crate::shard::state::CollectionView;
use crate::transaction::precondition::KeyPrecondition;
use crate::transaction::write_preparation::WriteItem;

/// Number of items from which their keys are looked up together.
const BATCHED_LOOKUP_ITEMS_MIN: usize = 16;

/// Keys and unique values of the items accepted so far, to find duplicates within a batch.
#[derive(Default)]
pub(super) struct DuplicateChecker<'a> {
    /// For each item, whether its key may be stored. Empty if the batch is small.
    may_be_stored: Vec<bool>,
    /// Whether all keys and unique values are known to be different. The maps then stay empty.
    are_all_distinct: bool,
    keys: HashMap<&'a str, &'a WriteItem>,
    unique_values: HashMap<(u32, Vec<u8>), &'a str>,
}

impl<'a> DuplicateChecker<'a> {
    /// Begins to check `items`, whose keys are locked.
    pub fn new(
        collection: &OpenCollection,
        items: &[WriteItem],
        are_all_distinct: bool,
    ) -> Result<Self> {
        let may_be_stored = match items.len() < BATCHED_LOOKUP_ITEMS_MIN {
            true => Vec::new(),
            false => {
                let keys: Vec<&[u8]> = items.iter().map(|item| item.key.as_bytes()).collect();
                collection.tables.load().may_contain_each(&keys)?
            }
        };
        Ok(DuplicateChecker { may_be_stored, are_all_distinct, ..DuplicateChecker::default() })
    }

    /// Accepts the item at `position` if its key meets `precondition`, and if neither the collection (as of `view`) nor an
    /// earlier item of the batch has its unique values. Returns the newest stored record of the key.
    pub fn check_item(
        &mut self,
        view: &CollectionView,
        indexes: &[Arc<SecondaryIndex>],
        position: usize,
        item: &'a WriteItem,
        index_keys: &RecordKeys,
        precondition: KeyPrecondition,
    ) -> Result<Option<TableHit>> {
        self.check_key(item)?;
        let newest_hit = match self.may_be_stored.get(position) {
            Some(false) => None,
            _ => view.collection.newest_revision(item.key.as_bytes(), view.end_seq)?,
        };
        let revision = newest_hit.as_ref().map_or(0, |hit| hit.revision());
        precondition.check(&view.collection, item, revision, newest_hit.as_ref())?;
        self.check_unique(view, indexes, item, index_keys)?;
        self.record_accepted_item(item, indexes, index_keys);
        Ok(newest_hit)
    }

    /// Whether an earlier item of the batch can be the reason why `item` was rejected.
    pub fn may_conflict_with_earlier_item(&self, item: &WriteItem) -> bool {
        !self.unique_values.is_empty() || self.keys.contains_key(item.key.as_str())
    }

    /// Rejects a key that an earlier item of the batch has.
    fn check_key(&self, item: &WriteItem) -> Result<()> {
        match self.keys.get(item.key.as_str()) {
            Some(first) => Err(repeated_key_error(first, item)),
            None => Ok(()),
        }
    }

    /// Rejects a record if the collection or an earlier item of the batch has one of its unique
    /// values.
    fn check_unique(
        &self,
        view: &CollectionView,
        indexes: &[Arc<SecondaryIndex>],
        item: &WriteItem,
        index_keys: &RecordKeys,
    ) -> Result<()> {
        let has_revisions = view.descriptor.settings.revisions;
        for index in indexes.iter().filter(|index| index.is_unique) {
            for (id, keys) in index_keys.iter().filter(|(id, _)| *id == index.id) {
                for key in &keys.keys {
                    if !self.are_all_distinct
                        && let Some(other_key) = self.unique_values.get(&(*id, key.clone()))
                    {
                        return Err(unique_violation_error(index, item, other_key));
                    }
                    let record_key = item.key.as_bytes();
                    let conflict = index.find_duplicate(
                        &view.collection,
                        key,
                        record_key,
                        has_revisions,
                        view.end_seq,
                    )?;
                    if let Some(seq) = conflict {
                        return Err(unique_violation_error(
                            index,
                            item,
                            &view.collection.key_at(seq)?,
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    fn record_accepted_item(
        &mut self,
        item: &'a WriteItem,
        indexes: &[Arc<SecondaryIndex>],
        index_keys: &RecordKeys,
    ) {
        if self.are_all_distinct {
            return;
        }
        self.keys.insert(&item.key, item);
        for index in indexes.iter().filter(|index| index.is_unique) {
            for (id, keys) in index_keys.iter().filter(|(id, _)| *id == index.id) {
                for key in &keys.keys {
                    self.unique_values.insert((*id, key.clone()), &item.key);
                }
            }
        }
    }
}

/// The error for an item that has the values of the key `other_key` in a unique index. Its violation names the fields and
/// the index.
pub(super) fn unique_violation_error(
    index: &SecondaryIndex,
    item: &WriteItem,
    other_key: &str,
) -> Error {
    let detail = format!(
        "key {:?}: unique index {:?} on {} holds the same values for key {other_key:?}",
        item.key,
        index.name,
        index.field_names()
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
pub(super) fn key_exists_error(item: &WriteItem, location: &str, is_identical: bool) -> Error {
    let (reason, qualifier) = match is_identical {
        true => (Reason::IdenticalDocument, "an identical"),
        false => (Reason::KeyExists, "a different"),
    };
    Error::because(reason, format!("key {:?} {location} with {qualifier} document", item.key))
}

fn repeated_key_error(first: &WriteItem, item: &WriteItem) -> Error {
    key_exists_error(item, "occurs twice in the batch,", first.document == item.document)
}

/// Builds the `duplicate_key` error for an item whose key exists already, in the record at `hit`.
pub(super) fn duplicate_key_error(
    collection: &OpenCollection,
    hit: &TableHit,
    item: &WriteItem,
) -> Result<Error> {
    let is_identical = match collection.read(hit.seq)?.body_slot {
        LedgerBodySlot::Live { body, .. } => body == item.document.as_bytes(),
        LedgerBodySlot::Erased(_) => {
            let detail = format!(
                "key {:?} belongs to the erased record at seq {}; a key is never used for another record",
                item.key, hit.seq
            );
            return Ok(Error::because(Reason::KeyErased, detail));
        }
        _ => false,
    };
    Ok(key_exists_error(item, &format!("exists at seq {}", hit.seq), is_identical))
}
