//! The hash of a row does not depend on the types of its columns, so the texts `$5.00` and `€5.00` have the same one. The keys
//! for the first, second and later row with a hash are its *slots*. A row whose slot has a record with other texts gets the
//! next slot that is free, or that has its texts.

use std::collections::{HashMap, HashSet};

use blockdb::{Collection, Document, Result};

use super::content::{ContentKeyGenerator, RowHash};
use super::fingerprint::Fingerprinter;
use super::{KeyedHasher, LOOKUP_BATCH_KEYS};
use crate::import::parse::ImportItem;

/// Chooses the slots for the rows of one import.
pub struct KeySlots {
    keys: ContentKeyGenerator,
    fingerprinter: Fingerprinter,
    /// Whether a text differs from a number, because the import converts the texts that are the same amount.
    are_amounts_converted: bool,
    file_index: usize,
    /// The slots that the rows of this file have taken, for each hash that has had a conflict.
    taken_slots: HashMap<u128, HashSet<u32>>,
}

impl KeySlots {
    pub fn new(
        hasher: KeyedHasher,
        fingerprinter: Fingerprinter,
        are_amounts_converted: bool,
    ) -> Self {
        let keys = ContentKeyGenerator::new(hasher, None);
        let taken_slots = HashMap::new();
        KeySlots { keys, fingerprinter, are_amounts_converted, file_index: 0, taken_slots }
    }

    /// Changes the keys of the items whose slots have other rows.
    pub fn resolve_conflicts(
        &mut self,
        collection: &Collection,
        items: &mut [ImportItem],
    ) -> Result<()> {
        // The documents of the stored records, and of the items so far.
        let mut documents = HashMap::new();
        for items in items.chunks(LOOKUP_BATCH_KEYS) {
            let keys: Vec<&str> = items.iter().filter_map(ImportItem::valid_key).collect();
            let records = collection.get_many(&keys)?.into_iter().flatten();
            documents.extend(records.map(|it| (it.key, it.document)));
        }
        for item in items {
            let Some((RowHash { hash, occurrence }, mut key)) = item.row_hash.zip(item.key.clone())
            else {
                continue;
            };
            if std::mem::replace(&mut self.file_index, item.line.file_index) != self.file_index {
                self.taken_slots.clear();
            }
            if self.taken_slots.contains_key(&hash) || self.conflicts(documents.get(&key), item)? {
                let mut taken =
                    self.taken_slots.remove(&hash).unwrap_or_else(|| (1..occurrence).collect());
                for slot in 1.. {
                    if taken.contains(&slot) {
                        continue;
                    }
                    key = self.keys.key_of(RowHash { hash, occurrence: slot });
                    if !documents.contains_key(&key) {
                        let records = collection.get_many(&[&key])?.into_iter().flatten();
                        documents.extend(records.map(|it| (it.key, it.document)));
                    }
                    if !self.conflicts(documents.get(&key), item)? {
                        taken.insert(slot);
                        break;
                    }
                }
                self.taken_slots.insert(hash, taken);
                item.key = Some(key.clone());
            }
            documents.entry(key).or_insert_with(|| item.document.clone());
        }
        Ok(())
    }

    fn conflicts(&self, stored: Option<&Document>, item: &ImportItem) -> Result<bool> {
        let Some(stored) = stored.filter(|it| **it != item.document) else { return Ok(false) };
        let texts = |document| {
            self.fingerprinter.of_row(document, item.comparison.columns(), false).map(|it| it.texts)
        };
        let (stored, new) = (texts(stored)?, texts(&item.document)?);
        Ok(stored.contradicts(new) || (self.are_amounts_converted && stored != new))
    }
}
