//! The records that were stored before rows got keys from their values. Nothing is known about an erased one except for its place,
//! so an overlapping file shows it by its neighbours.

use std::collections::{BTreeSet, HashMap};

use blockdb::{Collection, Error, Result};
use xxhash_rust::xxh3::xxh3_128;

use super::ContentKeyGenerator;
use crate::import::parse::{ImportBatch, ImportItem};
use crate::import::rejected::Rejection;
use crate::import::state_file::generated_keys::FILE_PREFIX_CHARS;

/// The numbers of erased records next to a record in its file.
#[derive(Clone, Copy, Default)]
struct ErasedNeighbours {
    before: usize,
    after: usize,
}

/// The records with other keys, by hashes of the keys that they would get now.
#[derive(Default)]
pub struct DifferentlyKeyedRecords(HashMap<u128, ErasedNeighbours>);

impl DifferentlyKeyedRecords {
    pub fn read(
        collection: &Collection,
        mut key_generator: ContentKeyGenerator,
        erased: &BTreeSet<String>,
    ) -> Result<Self> {
        let prefix_start = key_generator.prefix.clone();
        let prefix_end = format!("{prefix_start}~");
        let scans = collection
            .scan(..prefix_start.as_str())
            .iter()?
            .chain(collection.scan(prefix_end.as_str()..).iter()?);
        let mut records = scans.peekable();
        let mut erased = erased.iter().peekable();
        let mut erased_keys_between_records = Vec::new();
        let mut found = HashMap::new();
        while let Some(record) = records.next().transpose()? {
            let file_prefix = record.key.get(..FILE_PREFIX_CHARS);
            let count_in_same_file = |erased_keys_between_records: &[&String]| {
                erased_keys_between_records
                    .iter()
                    .filter(|key| file_prefix.is_some_and(|it| key.starts_with(it)))
                    .count()
            };
            erased_keys_between_records
                .extend(std::iter::from_fn(|| erased.next_if(|it| **it < record.key)));
            let before = count_in_same_file(&erased_keys_between_records);
            let next = records.peek().and_then(|it| it.as_ref().ok());
            erased_keys_between_records =
                std::iter::from_fn(|| erased.next_if(|it| next.is_none_or(|next| **it < next.key)))
                    .collect();
            if let Some((key, _)) = key_generator.next_key(&record.document)? {
                found.insert(
                    xxh3_128(key.as_bytes()),
                    ErasedNeighbours {
                        before,
                        after: count_in_same_file(&erased_keys_between_records),
                    },
                );
            }
        }
        Ok(DifferentlyKeyedRecords(found))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes the items that these records have, and those between both neighbours of an erased record. An item next to only
    /// one of them could also be new, so it is rejected.
    pub fn remove_from(&self, batch: &mut ImportBatch) {
        if self.is_empty() {
            return;
        }
        let mut unmatched_items = Vec::new();
        let mut erased_after_count = 0;
        for item in std::mem::take(&mut batch.items) {
            match item.key.as_ref().and_then(|key| self.0.get(&xxh3_128(key.as_bytes()))) {
                Some(erased_neighbours) => {
                    add_unless_erased(
                        batch,
                        std::mem::take(&mut unmatched_items),
                        erased_after_count,
                        erased_neighbours.before,
                    );
                    erased_after_count = erased_neighbours.after;
                }
                None => unmatched_items.push(item),
            }
        }
        add_unless_erased(batch, unmatched_items, erased_after_count, 0);
    }
}

/// Adds consecutive items. So many `leading` and `trailing` ones are at the places of erased records.
fn add_unless_erased(
    batch: &mut ImportBatch,
    items: Vec<ImportItem>,
    leading: usize,
    trailing: usize,
) {
    let count = items.len();
    for (index, item) in items.into_iter().enumerate() {
        if leading == count && trailing == count {
            batch.add_note("rows whose records were erased are left out".to_owned());
        } else if index < leading || index + trailing >= count {
            let error = Error::invalid(
                "the row is at the place of an erased record, and is left out; if it is another row, import it from a file of its own",
            );
            batch.rejected.push(Rejection::new(item.line, &error));
        } else {
            batch.items.push(item);
        }
    }
}
