//! A file that was edited after its import had rejected rows. It has another hash, and its lines can have moved. So its rows are
//! compared with the records of that import.

use std::collections::{HashMap, HashSet};

use blockdb::{Collection, Document, Result};
use xxhash_rust::xxh3::xxh3_128;

use super::values::{Sameness, spell};
use crate::import::parse::Item;
use crate::import::state::generated::GeneratedKeys;

/// Number of records by which a file is recognised.
const COMPARED: u64 = 100;
/// Number of lines by which corrections can have moved these records.
const MOVED_MAX: u64 = 10;

fn fingerprint(document: &Document) -> Result<u128> {
    Ok(xxh3_128(&spell(&document.try_to_object()?, Sameness::Edited)))
}

/// The records of one import with the same values.
struct Equal {
    count: u64,
    /// The place of the first one in its file.
    position: u64,
}

/// The records that an earlier version of a file has stored, and that were not found in this one yet.
pub struct EarlierRows {
    rows: HashMap<u128, Equal>,
    /// The places of erased records, whose values are unknown.
    erased: HashSet<u64>,
    /// How far the last row that was found has moved.
    moved: i64,
    last_position: u64,
}

impl EarlierRows {
    /// Reads up to `limit` records with these keys.
    pub fn read(
        collection: &Collection,
        keys: GeneratedKeys,
        erased: &HashSet<String>,
        limit: usize,
    ) -> Result<Self> {
        let mut rows = HashMap::new();
        let mut last_position = 0;
        for record in collection.scan_prefix(&keys.prefix()).iter()?.take(limit) {
            let record = record?;
            let Some(position) = keys.number_of(&record.key) else { continue };
            rows.entry(fingerprint(&record.document)?)
                .or_insert(Equal { count: 0, position })
                .count += 1;
            last_position = position;
        }
        let erased = erased.iter().filter_map(|key| keys.number_of(key)).collect();
        Ok(EarlierRows { rows, erased, moved: 0, last_position })
    }

    /// Whether a file that begins with `items` has the first records with these keys. Under the same name, most are enough.
    pub fn are_in(
        collection: &Collection,
        keys: GeneratedKeys,
        items: &[Item],
        has_same_name: bool,
    ) -> Result<bool> {
        let mut first = Self::read(collection, keys, &HashSet::new(), COMPARED as usize)?;
        let count = first.remaining();
        let end = first.last_position + if has_same_name { COMPARED } else { MOVED_MAX };
        for item in items.iter().take_while(|item| item.position <= end) {
            first.take(item)?;
        }
        Ok(count > 0
            && (first.remaining() == 0 || (has_same_name && first.remaining() * 2 <= count)))
    }

    /// Whether a record has the values of the item. Each record answers for one item.
    pub fn take(&mut self, item: &Item) -> Result<bool> {
        let Some(equal) =
            self.rows.get_mut(&fingerprint(&item.document)?).filter(|it| it.count > 0)
        else {
            return Ok(false);
        };
        equal.count -= 1;
        if let position @ 1.. = std::mem::take(&mut equal.position) {
            self.moved = item.position as i64 - position as i64;
        }
        Ok(true)
    }

    /// Whether the item is at the place of an erased record.
    pub fn take_erased(&mut self, item: &Item) -> bool {
        self.erased.remove(&item.position.saturating_add_signed(-self.moved))
    }

    pub fn remaining(&self) -> u64 {
        self.rows.values().map(|equal| equal.count).sum()
    }
}
