//! A file that was edited after its import had rejected rows. It has another hash, and its lines can have moved. So its rows are
//! compared with the records of that import.

use std::collections::{HashMap, HashSet};

use blockdb::{Collection, Document, Result};
use xxhash_rust::xxh3::xxh3_128;

use super::values::{ValueEquivalence, canonical_bytes};
use crate::import::parse::ImportItem;
use crate::import::state_file::generated_keys::KeyGenerator;

/// Number of records by which a file is recognised.
const COMPARED_RECORDS: u64 = 100;
/// Number of lines by which corrections can have moved these records.
const LINE_SHIFT_MAX: u64 = 10;

fn fingerprint(document: &Document) -> Result<u128> {
    Ok(xxh3_128(&canonical_bytes(&document.try_to_object()?, ValueEquivalence::EditedRow)))
}

/// The records of one import with the same values.
struct EqualRecords {
    count: u64,
    /// The place of the first one in its file.
    position: u64,
}

/// The records that an earlier version of a file has stored, and that were not found in this one yet.
pub struct EarlierVersionRows {
    records_by_fingerprint: HashMap<u128, EqualRecords>,
    /// The places of erased records, whose values are unknown.
    erased_positions: HashSet<u64>,
    /// How far the last row that was found has moved.
    line_shift: i64,
    last_position: u64,
}

impl EarlierVersionRows {
    /// Reads up to `limit` records with these keys.
    pub fn read(
        collection: &Collection,
        key_generator: KeyGenerator,
        erased_keys: &HashSet<String>,
        limit: usize,
    ) -> Result<Self> {
        let mut rows = HashMap::new();
        let mut last_position = 0;
        for record in collection.scan_prefix(&key_generator.prefix()).iter()?.take(limit) {
            let record = record?;
            let Some(position) = key_generator.row_number_of(&record.key) else { continue };
            rows.entry(fingerprint(&record.document)?)
                .or_insert(EqualRecords { count: 0, position })
                .count += 1;
            last_position = position;
        }
        let erased =
            erased_keys.iter().filter_map(|key| key_generator.row_number_of(key)).collect();
        Ok(EarlierVersionRows {
            records_by_fingerprint: rows,
            erased_positions: erased,
            line_shift: 0,
            last_position,
        })
    }

    /// Whether a file that begins with `items` has the first records with these keys. Under the same name, most are enough.
    pub fn matches_file_start(
        collection: &Collection,
        key_generator: KeyGenerator,
        items: &[ImportItem],
        has_same_name: bool,
    ) -> Result<bool> {
        let mut first_records =
            Self::read(collection, key_generator, &HashSet::new(), COMPARED_RECORDS as usize)?;
        let count = first_records.unmatched_count();
        let end = first_records.last_position
            + if has_same_name { COMPARED_RECORDS } else { LINE_SHIFT_MAX };
        for item in items.iter().take_while(|item| item.stable_position <= end) {
            first_records.take_match(item)?;
        }
        Ok(count > 0
            && (first_records.unmatched_count() == 0
                || (has_same_name && first_records.unmatched_count() * 2 <= count)))
    }

    /// Whether a record has the values of the item. Each record answers for one item.
    pub fn take_match(&mut self, item: &ImportItem) -> Result<bool> {
        let Some(equal) = self
            .records_by_fingerprint
            .get_mut(&fingerprint(&item.document)?)
            .filter(|it| it.count > 0)
        else {
            return Ok(false);
        };
        equal.count -= 1;
        if let position @ 1.. = std::mem::take(&mut equal.position) {
            self.line_shift = item.stable_position as i64 - position as i64;
        }
        Ok(true)
    }

    /// Whether the item is at the place of an erased record.
    pub fn take_erased(&mut self, item: &ImportItem) -> bool {
        self.erased_positions.remove(&item.stable_position.saturating_add_signed(-self.line_shift))
    }

    pub fn unmatched_count(&self) -> u64 {
        self.records_by_fingerprint.values().map(|equal| equal.count).sum()
    }
}
