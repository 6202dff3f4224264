//! A secondary index at run time: a sorted map from encoded field values to sequence numbers. It uses the same kind of
//! tables as the primary map, with the sequence number as rank. Its memtable is filled, frozen and flushed together
//! with the primary one, so one watermark applies to both.
//!
//! Records older than the index are added by [`crate::shard::background::index_builder`], which writes them
//! directly to tables. `backfilled_end_seq` is its progress. The index is complete when `backfilled_end_seq` reaches
//! `backfill_end_seq`, because newer records went to the memtable when they were applied.

mod notations;

use std::ops::Bound;
use std::sync::Arc;

use self::notations::IndexNotations;
use crate::collection::CollectionId;
use crate::collection::added_defaults::{AddedDefault, fill_object};
use crate::collection::index::IndexDescriptor;
use crate::document::{Document, Object};
use crate::error::{Code, Error, Result};
use crate::host::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::host::sync::{ArcSwap, ArcSwapOption, Mutex};
use crate::lsm::manifest::IndexTables;
use crate::lsm::{MemTable, TableFiles, TableManifest, TableSet};
use crate::proof::answer::MapDefinition;
use crate::query::index_key::OVERSIZED_VALUES_KEY;
use crate::query::{IndexFields, IndexKeys};
use crate::shard::environment::ShardEnv;
use crate::shard::open_collection::OpenCollection;

/// Key of a marker entry. It exists if some record has an array in an indexed field. Queries then use only one bound
/// of a range, and do not use the order of the index as the order of records. No encoded value begins with this byte.
pub(super) const ARRAY_MARKER_KEY: &[u8] = &[0xff];

/// One index of one collection.
#[derive(Debug)]
pub struct SecondaryIndex {
    /// Number of the index within the collection.
    pub id: u32,
    /// Name of the index.
    pub name: String,
    /// The indexed fields.
    pub fields: IndexFields,
    /// Whether all records must have different values. Only the newest revision of each record counts.
    pub is_unique: bool,
    /// Whether records without any of the fields are left out.
    pub is_sparse: bool,
    /// Sequence number of the first record that was indexed when it was applied.
    pub backfill_end_seq: u64,
    /// The table files.
    pub files: Arc<TableFiles>,
    /// Memtables and tables.
    pub tables: ArcSwap<TableSet>,
    /// Older records below this sequence number are in the tables.
    pub backfilled_end_seq: AtomicU64,
    /// Whether some records could not be read when the index was loaded. A damaged index is not used by queries. It is
    /// marked as failed before a new manifest is stored.
    pub is_damaged: AtomicBool,
    /// Whether the tables are from an earlier version, which did not index values in the objects of arrays, values
    /// behind names with dots, or numbers as words. Queries do not use such an index. Opening the database for writing
    /// rebuilds it.
    pub is_outdated: AtomicBool,
    /// Held by the worker that builds the index.
    pub build_lock: Mutex<()>,
    /// Its map, if it is provable. New records must fit into it.
    pub map_definition: ArcSwapOption<MapDefinition>,
    /// Whether it also accepts a document whose values exceed its limits, because no source row may stop change data
    /// capture.
    pub accepts_oversized_values: AtomicBool,
    /// The defaults that the entries of older records have.
    pub added_defaults: Vec<AddedDefault>,
    notations: IndexNotations,
    /// Whether the array marker was found.
    has_seen_arrays: AtomicBool,
    /// Number of queries that used the index since the database was opened.
    pub query_count: AtomicU64,
}

/// The keys of one record in each index of its collection. The number identifies the index.
pub type RecordKeys = Vec<(u32, IndexKeys)>;

/// An index, and the memtable that receives its entries.
#[derive(Debug)]
pub struct IndexSink {
    /// Computes the keys of the records.
    pub index: Arc<SecondaryIndex>,
    /// Receives these keys.
    pub memtable: Arc<MemTable>,
    /// Records before this sequence number are skipped.
    pub first_seq: u64,
}

impl IndexSink {
    /// Returns the sink that adds the records which are newer than `index` to its active memtable.
    pub fn for_active_memtable(index: &Arc<SecondaryIndex>) -> Self {
        IndexSink {
            index: index.clone(),
            memtable: index.active_memtable(),
            first_seq: index.backfill_end_seq,
        }
    }
}

impl SecondaryIndex {
    /// Creates an empty index.
    pub fn new(
        env: &ShardEnv,
        collection: &OpenCollection,
        descriptor: &IndexDescriptor,
    ) -> Result<Self> {
        let fields: Vec<&str> = descriptor.fields.iter().map(String::as_str).collect();
        let fields = IndexFields::parse(&fields)?;
        let dir = collection.dir.join("indexes");
        let files = TableFiles::secondary_index(
            env.file_pool.clone(),
            &dir,
            collection.id.0,
            &descriptor.name,
        )
        .with_repeat_encoding(fields.word_fields().is_some());
        let tables = TableSet::default().with_memtable(Arc::new(MemTable::new()));
        Ok(SecondaryIndex {
            id: descriptor.id,
            name: descriptor.name.clone(),
            fields,
            is_unique: descriptor.unique,
            is_sparse: descriptor.sparse,
            backfill_end_seq: descriptor.backfill_end_seq,
            files: Arc::new(files),
            tables: ArcSwap::from_pointee(tables),
            backfilled_end_seq: AtomicU64::new(0),
            is_damaged: AtomicBool::new(false),
            is_outdated: AtomicBool::new(false),
            build_lock: Mutex::new(()),
            map_definition: ArcSwapOption::empty(),
            accepts_oversized_values: AtomicBool::new(false),
            added_defaults: descriptor.added_defaults.clone(),
            notations: IndexNotations::default(),
            has_seen_arrays: AtomicBool::new(false),
            query_count: AtomicU64::new(0),
        })
    }

    /// Whether the index contains every record.
    pub fn is_complete(&self) -> bool {
        self.backfilled_end_seq.load(Ordering::Acquire) >= self.backfill_end_seq
            && !self.is_damaged()
    }

    /// Whether some records could not be read when the index was loaded.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Acquire)
    }

    /// Whether the tables may lack values that earlier versions did not index.
    pub fn is_outdated(&self) -> bool {
        self.is_outdated.load(Ordering::Acquire)
    }

    /// Returns the entry of this index in `manifest`, for changes. It is created if missing.
    pub fn manifest_entry<'m>(&self, manifest: &'m mut TableManifest) -> &'m mut IndexTables {
        let entry = manifest.index_tables_mut(self.id);
        entry.has_array_and_dotted_values = self.fields.has_nested_paths() && !self.is_outdated();
        entry.has_numbers_and_escaped_words =
            self.fields.word_fields().is_some() && !self.is_outdated();
        entry
    }

    /// Returns the index keys of a document. There are none if the index is sparse and the document has none of its
    /// fields. With `accepts_oversized_values`, a document that does not fit gets [`OVERSIZED_VALUES_KEY`].
    fn keys(
        &self,
        seq: u64,
        object: &Object,
        actor: Option<&str>,
        accepts_oversized_values: bool,
    ) -> Result<IndexKeys> {
        let mut filled =
            self.added_defaults.last().filter(|it| seq < it.since_seq).map(|_| object.clone());
        filled.iter_mut().for_each(|object| _ = fill_object(&self.added_defaults, seq, object));
        let object = filled.as_ref().unwrap_or(object);
        let mut keys = match self.fields.keys_with_actor(object, actor) {
            Err(_) if accepts_oversized_values && !self.is_unique => IndexKeys {
                keys: vec![OVERSIZED_VALUES_KEY.to_vec()],
                is_from_array: true,
                has_array_element_values: true,
                are_all_fields_missing: false,
            },
            keys => keys?,
        };
        if self.is_sparse {
            self.fields.remove_keys_of_missing_fields(&mut keys);
        }
        Ok(keys)
    }

    /// Adds the keys of the record at `seq` to `memtable`.
    pub fn insert(memtable: &MemTable, keys: &IndexKeys, seq: u64) {
        SecondaryIndex::insert_all(memtable, 1, std::iter::once((keys, seq)));
    }

    /// Adds the keys of several new records to `memtable`, each with the record's sequence number.
    pub fn insert_all<'k>(
        memtable: &MemTable,
        record_count: usize,
        keys: impl Iterator<Item = (&'k IndexKeys, u64)> + Clone,
    ) {
        let first_with_array = keys.clone().find(|(keys, _)| keys.is_from_array);
        if let Some((_, seq)) = first_with_array
            && memtable.get_newest(ARRAY_MARKER_KEY, u64::MAX).is_none()
        {
            memtable.insert(ARRAY_MARKER_KEY, seq, seq);
        }
        let entries = keys
            .flat_map(|(keys, seq)| keys.keys.iter().map(move |key| (key.as_slice(), seq, seq)));
        memtable.insert_all(record_count, entries);
    }

    /// True for the array marker, which belongs to no record.
    pub fn is_array_marker(key: &[u8]) -> bool {
        key == ARRAY_MARKER_KEY
    }

    /// Whether a record below `end_seq` has an array in an indexed field. The words of a record count as an array.
    pub fn has_arrays(&self, end_seq: u64) -> Result<bool> {
        if self.fields.word_fields().is_some() || self.has_seen_arrays.load(Ordering::Relaxed) {
            return Ok(true);
        }
        // The marker sorts after all other keys, so this lookup reads only the last key of each table.
        let has_marker = self.tables.load().get_newest(ARRAY_MARKER_KEY, end_seq)?.is_some();
        if has_marker {
            self.has_seen_arrays.store(true, Ordering::Relaxed);
        }
        Ok(has_marker)
    }

    /// Whether a record below `end_seq` has more values than the index can take.
    pub fn has_oversized_values(&self, end_seq: u64) -> Result<bool> {
        Ok(self.tables.load().get_newest(OVERSIZED_VALUES_KEY, end_seq)?.is_some())
    }

    /// Returns the sequence number of another record whose newest revision has the values `key`, if the index contains
    /// one below `end_seq`. `record_key` is the key of the record that is being written.
    pub fn find_duplicate(
        &self,
        collection: &OpenCollection,
        key: &[u8],
        record_key: &[u8],
        has_revisions: bool,
        end_seq: u64,
    ) -> Result<Option<u64>> {
        if self.is_damaged() {
            let detail = format!("unique index {:?}: some of its records are damaged", self.name);
            return Err(Error::new(Code::Corrupt, detail));
        }
        let tables = self.tables.load();
        let Some(hit) = tables.get_newest(key, end_seq)? else { return Ok(None) };
        // Of several records with the same values, only the newest can have a document. The exception are values in
        // the objects of arrays and behind names with dots, which earlier versions did not check.
        let needs_older_entries =
            has_revisions || (self.fields.has_nested_paths() && collection.is_erased(hit.seq));
        if !needs_older_entries {
            return Ok((!collection.is_erased(hit.seq)).then_some(hit.seq));
        }
        // No other record can have taken the values while the newest revision of this one has them.
        let is_own_value = !self.fields.has_nested_paths()
            && !collection.is_erased(hit.seq)
            && collection.is_newest_revision_of(record_key, hit.seq, end_seq)?;
        if is_own_value {
            return Ok(None);
        }
        let tables = tables.clone();
        for entry in tables.scan(Bound::Included(key), Bound::Included(key), end_seq, false) {
            let seq = entry?.seq;
            if collection.is_erased(seq) {
                continue;
            }
            let leaf = collection.read_leaf_without_body(seq)?;
            let other_key = leaf.key.as_deref().filter(|key| *key != record_key);
            if let Some(key) = other_key
                && collection.is_newest_revision_of(key, seq, end_seq)?
            {
                return Ok(Some(seq));
            }
        }
        Ok(None)
    }

    /// Returns the names of the indexed fields, for messages.
    pub fn field_names(&self) -> String {
        self.fields.to_strings().join(",")
    }

    /// Returns the memtable that receives new entries.
    pub fn active_memtable(&self) -> Arc<MemTable> {
        self.tables.load().memtables().first().expect("a set begins with a memtable").clone()
    }

    /// Returns the approximate memory of this memtable, in bytes.
    pub fn memtable_bytes(&self) -> u64 {
        self.tables.load().memtables().first().map_or(0, |memtable| memtable.bytes())
    }
}

/// The sequence number of a record that is about to be written. It is newer than all defaults.
pub const NEW_RECORD_SEQ: u64 = u64::MAX;

/// Returns the keys of the document that `actor` wrote at `seq`, in each of `indexes`. If an index rejects the document, the
/// error names the index.
pub fn index_keys_of_record(
    indexes: &[Arc<SecondaryIndex>],
    seq: u64,
    document: &Document,
    actor: Option<&str>,
) -> Result<RecordKeys> {
    if indexes.is_empty() {
        return Ok(Vec::new());
    }
    let object = document
        .decode_fields_matching(|name| indexes.iter().any(|it| it.fields.depends_on(name)))?;
    let mut keys = Vec::with_capacity(indexes.len());
    for index in indexes {
        let index_keys = index
            .keys(seq, &object, actor, index.accepts_oversized_values.load(Ordering::Acquire))
            .map_err(|error| with_index_name(&index.name, error))?;
        keys.push((index.id, index_keys));
    }
    Ok(keys)
}

/// Refuses a document whose values a unique index cannot compare with those of other records. `keys` are its keys in
/// `indexes`. Only new records are checked, so applying a log entry or rebuilding an index never fails for this
/// reason.
#[inline]
pub fn check_unique_values_comparable(
    indexes: &[Arc<SecondaryIndex>],
    document: &Document,
    keys: &RecordKeys,
) -> Result<()> {
    for (index, (_, keys)) in indexes.iter().zip(keys) {
        if index.is_unique && keys.has_array_element_values {
            let result = index.fields.check_uniqueness_decidable(&document.try_to_object()?);
            result.map_err(|error| with_index_name(&index.name, error))?;
        }
    }
    Ok(())
}

/// Refuses a document that the map of a provable index cannot contain. Like [`check_unique_values_comparable`], this is only for new
/// records.
#[inline]
pub fn check_fits_provable_indexes(
    indexes: &[Arc<SecondaryIndex>],
    document: &Document,
    actor: Option<&str>,
) -> Result<()> {
    for index in indexes {
        if let Some(map_definition) = &*index.map_definition.load() {
            map_definition
                .check_record_fits(document.borrowed(), actor)
                .map_err(|error| with_index_name(&index.name, error))?;
        }
    }
    Ok(())
}

/// Adds the record at `seq` to the memtables of its indexes while the database is opened or repaired. Each index has a
/// first sequence number, and older records are skipped.
///
/// If a unique index rejects the record, the record is left out without an error. Either the write was rejected as
/// well, or a later log entry removes the index, or the index builder finds the record and reports it.
pub fn index_recovered_record(
    indexes: &[IndexSink],
    seq: u64,
    body: &bytes::Bytes,
    actor: Option<&str>,
) -> Result<()> {
    let mut object = None;
    for IndexSink { index, memtable, .. } in indexes.iter().filter(|sink| seq >= sink.first_seq) {
        let object = match &mut object {
            Some(object) => object,
            unparsed => unparsed.insert(Document::from_trusted(body.clone()).try_to_object()?),
        };
        if let Ok(keys) = index.keys(seq, object, actor, true) {
            SecondaryIndex::insert(memtable, &keys, seq);
            index.add_notations(keys.keys.iter().map(Vec::as_slice));
        }
    }
    Ok(())
}

fn with_index_name(name: &str, error: Error) -> Error {
    error.with_context(format!("index {name:?}"))
}

/// Returns the key lock that protects the value `key` of a unique index.
pub fn unique_lock_id(collection: CollectionId, index: u32, key: &[u8]) -> u64 {
    let seed = u64::from_le_bytes(collection.0[..8].try_into().expect("eight bytes"));
    let index_salt = (u64::from(index) + 1) << 40;
    xxhash_rust::xxh3::xxh3_64_with_seed(key, seed ^ index_salt)
}
