//! Finds the rows of an input among records by their values, so that the keys of these records do not matter. Each record
//! answers for one row of a file, because two equal payments can both be real.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use blockdb::{Collection, Document, LogBound, Record, Result};

use super::columns::{ComparedColumns, RowComparison};
use super::erased_rows::ErasedNeighbours;
use super::fingerprint::{Fingerprint, Fingerprinter};
use super::values::NumberTexts;
use crate::import::keys::KeyExtractor;
use crate::import::parse::ImportItem;
use crate::import::state_file::generated_keys::KeyGenerator;

/// The keys that BlockDB makes itself: UUIDv7 values of this century, and hashes of values.
const GENERATED_KEY_RANGES: [Range<&str>; 2] = ["01".."04", "r0".."rg"];

/// The records among which rows are looked for.
pub enum RecordSource {
    All,
    /// Those whose keys lack this prefix. The others are found by their keys.
    WithoutPrefix(String),
    /// Those that have a generated key instead of the value of a field.
    NotKeyedBy(KeyExtractor),
    /// Those after a position in the log.
    After(LogBound),
    /// Those of an unfinished import. Each of them answers for one row of all files together.
    OfFiles(Vec<KeyGenerator>),
}

/// The records that rows are compared with.
pub struct StoredRows {
    collection: Collection,
    source: RecordSource,
    fingerprinter: Fingerprinter,
    /// The size of the log when the import began.
    end_seq: u64,
    /// If there are any, these fields identify a row. Otherwise all its values do.
    pub key_fields: Vec<String>,
    pub erased_keys: BTreeSet<String>,
    /// One for each kind of table, and one for JSON.
    indexes: Vec<RecordIndex>,
    /// Number of records that were read, and that have answered for a row.
    pub record_count: u64,
    pub matched_count: u64,
}

/// The records by the fingerprints of some columns.
#[derive(Default)]
struct RecordIndex {
    table: Option<Arc<ComparedColumns>>,
    groups: HashMap<u128, EqualRecords>,
    /// By the fingerprint of a record and its number in the group, if a record next to it was erased.
    erased_neighbours: HashMap<(u128, u32), ErasedNeighbours>,
    has_records_before_change: bool,
}

/// The records with one fingerprint.
#[derive(Default)]
struct EqualRecords {
    count: u32,
    /// How many of them have answered for a row of this file.
    taken: u32,
    file_index: usize,
    /// Those of the first record.
    texts: NumberTexts,
}

/// The record that was found for a row.
pub struct RecordMatch {
    /// False if only its key fields are equal.
    pub is_equal: bool,
    pub erased_neighbours: ErasedNeighbours,
}

impl StoredRows {
    /// Reads nothing yet. The log of the collection has `end_seq` leaves.
    pub fn new(
        collection: &Collection,
        source: RecordSource,
        fingerprinter: Fingerprinter,
        end_seq: u64,
    ) -> Self {
        StoredRows {
            collection: collection.clone(),
            source,
            fingerprinter,
            end_seq,
            key_fields: Vec::new(),
            erased_keys: BTreeSet::new(),
            indexes: Vec::new(),
            record_count: 0,
            matched_count: 0,
        }
    }

    /// Number of times that the records were read.
    pub fn index_count(&self) -> usize {
        self.indexes.len()
    }

    /// Finds a record for an item, and keeps it from answering for another one.
    pub fn take(&mut self, item: &ImportItem) -> Result<Option<RecordMatch>> {
        let position = self.load(&item.comparison)?;
        let index = &mut self.indexes[position];
        if index.groups.is_empty() {
            return Ok(None);
        }
        let file_index = match self.source {
            RecordSource::OfFiles(_) => 0,
            _ => item.line.file_index,
        };
        let mut found = None;
        for spans_change in [false, true] {
            if found.is_none() && (!spans_change || index.has_records_before_change) {
                let columns = item.comparison.columns();
                let fingerprint =
                    self.fingerprinter.of_row(&item.document, columns, spans_change)?;
                found = index.take(fingerprint, file_index);
            }
        }
        self.matched_count += u64::from(found.is_some());
        let is_equal = found.is_some();
        if !self.key_fields.is_empty() {
            let key = Fingerprinter::of_key(&item.document, &self.key_fields)?;
            found = key.filter(|it| index.groups.contains_key(it)).map(|it| (it, 1));
        }
        Ok(found.map(|record| RecordMatch {
            is_equal,
            erased_neighbours: index.erased_neighbours.get(&record).cloned().unwrap_or_default(),
        }))
    }

    /// Adds an item for which no record was found, so that later files find it.
    pub fn add(&mut self, item: &ImportItem) -> Result<()> {
        let position = self.load(&item.comparison)?;
        let index = &mut self.indexes[position];
        for columns in item.comparison.possible_columns() {
            let fingerprint = self.fingerprinter.of_row(&item.document, columns, false)?;
            index.add(fingerprint);
            index.take(fingerprint, item.line.file_index);
        }
        Ok(())
    }

    /// Reads the records for this kind of rows, unless that was done. Returns the position of their index.
    pub fn load(&mut self, comparison: &RowComparison) -> Result<usize> {
        if let Some(position) = self.indexes.iter().position(|it| it.table == comparison.table) {
            return Ok(position);
        }
        let mut index = RecordIndex { table: comparison.table.clone(), ..Default::default() };
        let mut records = self.records(comparison)?.peekable();
        let mut previous_key = String::new();
        let mut record_count = 0;
        while let Some(record) = records.next().transpose()? {
            if record.seq < self.end_seq && !self.has_own_key(&record) {
                let next = records.peek().and_then(|it| it.as_ref().ok());
                let keys =
                    [previous_key.as_str(), &record.key, next.map_or("", |it| it.key.as_str())];
                let neighbours = ErasedNeighbours::find(&self.erased_keys, keys);
                let spans_change = index.table.is_some()
                    && record.seq < self.fingerprinter.changes.log_size_at_last_change;
                index.has_records_before_change |= spans_change;
                for fingerprint in self.fingerprints(&record.document, comparison, spans_change)? {
                    let added = index.add(fingerprint);
                    let entry = neighbours.clone().map(|it| (added, it));
                    index.erased_neighbours.extend(entry);
                }
                record_count += 1;
            }
            previous_key = record.key;
        }
        self.record_count = self.record_count.max(record_count);
        self.indexes.push(index);
        Ok(self.indexes.len() - 1)
    }

    /// The fingerprints by which a record can be found.
    fn fingerprints(
        &self,
        document: &Document,
        comparison: &RowComparison,
        spans_change: bool,
    ) -> Result<Vec<Fingerprint>> {
        let key = Fingerprinter::of_key(document, &self.key_fields)?;
        let mut fingerprints =
            Vec::from_iter(key.map(|values| Fingerprint { values, texts: NumberTexts::default() }));
        for columns in comparison.possible_columns() {
            fingerprints.push(self.fingerprinter.of_row(document, columns, spans_change)?);
        }
        Ok(fingerprints)
    }

    /// Whether a record has the key that this import would give it, or lacks the key field.
    fn has_own_key(&self, record: &Record) -> bool {
        let RecordSource::NotKeyedBy(field) = &self.source else { return false };
        !matches!(field.key(&record.document), Ok(Some(key)) if key != record.key)
    }

    fn records(
        &self,
        comparison: &RowComparison,
    ) -> Result<Box<dyn Iterator<Item = Result<Record>>>> {
        let collection = &self.collection;
        let scans = match &self.source {
            _ if self.end_seq == 0 => Vec::new(),
            // The key of a row depends on whether its file numbers the rows.
            RecordSource::WithoutPrefix(prefix)
                if !self.key_fields.is_empty() || !comparison.may_have_row_number() =>
            {
                let end = format!("{prefix}~");
                vec![collection.scan(..prefix.as_str()), collection.scan(end.as_str()..)]
            }
            RecordSource::All | RecordSource::WithoutPrefix(_) => vec![collection.scan(..)],
            RecordSource::NotKeyedBy(_) => {
                GENERATED_KEY_RANGES.map(|it| collection.scan(it)).into()
            }
            RecordSource::After(start) => {
                return Ok(Box::new(collection.revisions(*start, LogBound::Open)?));
            }
            RecordSource::OfFiles(generators) => {
                let files = generators.iter().map(|it| it.records(collection, 0, false));
                return Ok(Box::new(files.collect::<Result<Vec<_>>>()?.into_iter().flatten()));
            }
        };
        let scans = scans.iter().map(|it| it.iter()).collect::<Result<Vec<_>>>()?;
        Ok(Box::new(scans.into_iter().flatten()))
    }
}

impl RecordIndex {
    /// The group for a fingerprint. Rows whose texts contradict those of the first record have groups of their own.
    fn group_id(&self, Fingerprint { values, texts }: Fingerprint) -> u128 {
        match self.groups.get(&values).is_some_and(|it| it.texts.contradicts(texts)) {
            true => values.wrapping_add(u128::from(texts.values) + 1),
            false => values,
        }
    }

    /// Adds a record, and returns its group and its number in it.
    fn add(&mut self, fingerprint: Fingerprint) -> (u128, u32) {
        let id = self.group_id(fingerprint);
        let new_group = EqualRecords { texts: fingerprint.texts, ..Default::default() };
        let group = self.groups.entry(id).or_insert(new_group);
        group.count += 1;
        (id, group.count)
    }

    /// The next record with this fingerprint that has not answered for a row of the file.
    fn take(&mut self, fingerprint: Fingerprint, file_index: usize) -> Option<(u128, u32)> {
        let id = self.group_id(fingerprint);
        let group = self.groups.get_mut(&id)?;
        if std::mem::replace(&mut group.file_index, file_index) != file_index {
            group.taken = 0;
        }
        (group.taken < group.count).then(|| {
            group.taken += 1;
            (id, group.taken)
        })
    }
}
