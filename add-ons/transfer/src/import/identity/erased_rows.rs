//! Recognises the rows of erased records, of which only the keys remain. A key is either a hash of the values, or a place in
//! a file. Another file shows that place by the neighbours of the erased record.

use std::collections::{BTreeSet, HashSet};

use blockdb::{Error, Result};

use super::stored_rows::RecordMatch;
use super::{ContentKeyGenerator, KeyedHasher, RowStatus};
use crate::import::parse::ImportItem;
use crate::import::state_file::generated_keys::{FILE_PREFIX_CHARS, number_in_key};

/// The erased records next to a record in its file, by their distances in lines.
#[derive(Clone, Default)]
pub struct ErasedNeighbours {
    before: Vec<u64>,
    after: Vec<u64>,
}

impl ErasedNeighbours {
    /// The neighbours of the record `key`, which is between the records `previous` and `next`. Returns `None` if it has none.
    pub fn find(erased: &BTreeSet<String>, [previous, key, next]: [&str; 3]) -> Option<Self> {
        let prefix = key.get(..FILE_PREFIX_CHARS).filter(|_| !erased.is_empty())?;
        let number = number_in_key(key)?;
        let distance = |other: &String| Some(number_in_key(other)?.abs_diff(number));
        let is_before_next = |it: &&String| !next.starts_with(prefix) || it.as_str() < next;
        let is_after_previous =
            |it: &&String| !previous.starts_with(prefix) || it.as_str() > previous;
        let is_in_file = |it: &&String| it.starts_with(prefix);
        let before = erased.range(..key.to_owned()).rev().take_while(is_in_file);
        let after = erased.range(key.to_owned()..).take_while(is_in_file);
        let neighbours = ErasedNeighbours {
            before: before.take_while(is_after_previous).filter_map(distance).collect(),
            after: after.take_while(is_before_next).filter_map(distance).collect(),
        };
        (!neighbours.before.is_empty() || !neighbours.after.is_empty()).then_some(neighbours)
    }
}

/// The places of erased rows in the corrected files of an unfinished import.
#[derive(Default)]
pub struct ErasedPlaces(HashSet<(usize, u64)>);

impl ErasedPlaces {
    /// Notes the places next to an item whose record was found.
    pub fn add_neighbours_of(&mut self, item: &ImportItem, record: &RecordMatch) {
        let ErasedNeighbours { before, after } = &record.erased_neighbours;
        let before = before.iter().map(|it| item.stable_position.saturating_sub(*it));
        let after = after.iter().map(|it| item.stable_position + it);
        self.0.extend(before.chain(after).map(|position| (item.line.file_index, position)));
    }

    pub fn contains(&self, item: &ImportItem) -> bool {
        self.0.contains(&(item.line.file_index, item.stable_position))
    }
}

/// Marks the new rows between both neighbours of an erased record as erased. A row next to only one of them could also be
/// new, so it is rejected. `records` has the record that was found for each row.
pub fn mark_rows_between_neighbours(records: &[Option<RecordMatch>], statuses: &mut [RowStatus]) {
    let neighbours = |index: Option<usize>| {
        index.and_then(|it| records.get(it)?.as_ref()).map(|it| &it.erased_neighbours)
    };
    let mut start = 0_usize;
    for gap in records.split(Option::is_some).map(<[_]>::len) {
        let leading = neighbours(start.checked_sub(1)).map_or(0, |it| it.after.len());
        let trailing = neighbours(Some(start + gap)).map_or(0, |it| it.before.len());
        let rows = &mut statuses[start..start + gap];
        // The place in the same file shows erased rows exactly.
        let is_explained = rows.iter().filter(|it| matches!(it, RowStatus::Erased)).count()
            >= leading.max(trailing);
        for (index, status) in rows.iter_mut().enumerate() {
            if is_explained || !matches!(status, RowStatus::New) {
                continue;
            }
            if leading == gap && trailing == gap {
                *status = RowStatus::Erased;
            } else if index < leading || index + trailing >= gap {
                *status = RowStatus::Rejected(Error::invalid(
                    "the row is at the place of an erased record, and is left out; if it is another row, import it from a file of its own",
                ));
            }
        }
        start += gap + 1;
    }
}

/// The erased records whose keys are hashes of whole rows, for an import that gives its rows other keys.
pub struct ErasedRowHashes {
    hasher: KeyedHasher,
    keys: HashSet<String>,
    /// For the current file: one with all columns, and one without the row number.
    generators: [ContentKeyGenerator; 2],
    file_index: usize,
}

impl ErasedRowHashes {
    /// Returns `None` if there are no such records.
    pub fn new(hasher: KeyedHasher, erased: &BTreeSet<String>) -> Option<Self> {
        let generators = new_generators(&hasher);
        let keys: HashSet<String> =
            erased.iter().filter(|it| it.starts_with(&generators[0].prefix)).cloned().collect();
        (!keys.is_empty()).then_some(ErasedRowHashes { hasher, keys, generators, file_index: 0 })
    }

    /// Whether the next item of the input was erased.
    pub fn has_next(&mut self, item: &ImportItem) -> Result<bool> {
        if std::mem::replace(&mut self.file_index, item.line.file_index) != self.file_index {
            self.generators = new_generators(&self.hasher);
        }
        let mut is_erased = false;
        for (keys, columns) in self.generators.iter_mut().zip(item.comparison.possible_columns()) {
            let hash = keys.next_hash(&item.document, columns)?;
            is_erased |= hash.is_some_and(|it| self.keys.contains(&keys.key_of(it)));
        }
        Ok(is_erased)
    }
}

fn new_generators(hasher: &KeyedHasher) -> [ContentKeyGenerator; 2] {
    std::array::from_fn(|_| ContentKeyGenerator::new(hasher.clone(), None))
}
