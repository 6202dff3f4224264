//! The manifest of a collection: the live table files with their levels, and the sequence number up
//! to which the tables are complete. It is always replaced as a whole: written to a temporary file,
//! synced, renamed, and the folder synced. So a reader finds either the old or the new list.
//!
//! Layout after the 64-byte file header (kind manifest, number 0), little-endian: watermark_seq
//! u64, next_file_number u32, count u32, then per table number u32, level u8, file_bytes u64, entries
//! u64, min_seq u64, max_seq u64, checksum u32, first key (u32 length, bytes), last key (the
//! same). With the incompatible feature 1 the indexes follow: count u32, then per index id u32,
//! built_seq u64, count u32 and its tables in the same form. With the incompatible feature 2 the erasures
//! in the leaves below the watermark follow, see `encode_erasures`. With the incompatible feature 4 the ids of the
//! indexes with `has_array_and_dotted_values` come before the erasures: count u32, then each id u32. The list counts only together
//! with the incompatible feature 8. With the incompatible feature 16 the ids of those with `has_numbers_and_escaped_words` follow it
//! in the same form. Last CRC-32C u32 over the whole body, seeded with the header's checksum and offset 64.

use std::path::Path;
use std::sync::Arc;

use super::decode::get_varint;
use super::footer::TableMeta;
use super::frame::checksum;
use super::writer::checksum_seed_from_header;
use super::{LEVEL_COUNT_MAX, MalformedTable, ParseResult};
use crate::disk::atomic_replace::{FileReplacement, ReplaceSync};
use crate::disk::fields::{BinaryField, impl_binary_field};
use crate::disk::header::{FileHeader, FileKind, HEADER_BYTES};
use crate::disk::if_exists::if_exists;
use crate::disk::pool::FilePool;
use crate::disk::{FileAccess, Vfs, varint};
use crate::error::{IoResultExt, Result};
use crate::host::bugs::seeded_bug;
use crate::proof::{ErasureLeaf, Erasures, Positions};

/// The name of the manifest file.
pub const MANIFEST_NAME: &str = "MANIFEST";

/// Incompatible feature flag of a manifest with indexes.
const FEATURE_INDEXES: u32 = 1;
/// Incompatible feature flag of a manifest with erasures.
const FEATURE_ERASURES: u32 = 2;
/// Incompatible feature flag of a manifest with indexes whose paths lead through arrays.
const FEATURE_ARRAY_ELEMENTS: u32 = 4;
/// Incompatible feature flag of a manifest in which these indexes also have the values of fields with dots in their
/// names.
const FEATURE_DOTTED_NAMES: u32 = 8;
/// Incompatible feature flag of a manifest with word indexes that include numbers, and words that follow an escape.
const FEATURE_NUMBERS_AND_ESCAPED_WORDS: u32 = 16;

/// The list of live tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableManifest {
    /// All entries with lower sequence numbers are in the tables.
    pub watermark_seq: u64,
    /// The next free file number, for primary tables and index tables together.
    pub next_file_number: u32,
    /// The live tables, unordered.
    pub tables: Vec<TableMeta>,
    /// The tables of the secondary indexes.
    pub indexes: Vec<IndexTables>,
    /// The erasures in the leaves below the watermark.
    pub erasures: Arc<Erasures>,
}

/// The live tables of one index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexTables {
    /// The number of the index within the collection.
    pub id: u32,
    /// The progress of building the index: records below this sequence number are in the tables.
    pub built_end_seq: u64,
    /// The live tables, unordered.
    pub tables: Vec<TableMeta>,
    /// Whether the tables have entries for values in the objects of arrays, and in fields with dots in their names.
    /// False if no path of the index can reach such a value.
    pub has_array_and_dotted_values: bool,
    /// Whether this is a word index whose tables include numbers, and words that follow an escape.
    pub has_numbers_and_escaped_words: bool,
}

impl TableManifest {
    /// The tables of the index `id`; empty if the manifest has none.
    pub fn index_tables(&self, id: u32) -> IndexTables {
        let existing = self.indexes.iter().find(|index| index.id == id);
        existing.cloned().unwrap_or(IndexTables { id, ..IndexTables::default() })
    }

    /// The entry of the index `id`, for changes. It is created if missing.
    pub fn index_tables_mut(&mut self, id: u32) -> &mut IndexTables {
        let existing = self.indexes.iter().position(|index| index.id == id);
        let position = existing.unwrap_or_else(|| {
            self.indexes.push(IndexTables { id, ..IndexTables::default() });
            self.indexes.len() - 1
        });
        &mut self.indexes[position]
    }

    /// All tables: those of the collection and those of its indexes.
    pub fn all_tables(&self) -> impl Iterator<Item = &TableMeta> {
        self.tables.iter().chain(self.indexes.iter().flat_map(|index| &index.tables))
    }

    /// Reads the manifest in `dir`. Returns `None` if there is none.
    pub fn load(pool: &Arc<FilePool>, dir: &Path, collection_id: [u8; 16]) -> Result<Option<Self>> {
        let path = dir.join(MANIFEST_NAME);
        // Pooled handles cannot be used, because the file is replaced under its name.
        let file = if_exists(pool.vfs().open(&path, FileAccess::Read)).during("open", &path)?;
        let Some(file) = file else { return Ok(None) };
        let header = manifest_header(collection_id);
        let features = header.read_with_features(
            FEATURE_INDEXES
                | FEATURE_ERASURES
                | FEATURE_ARRAY_ELEMENTS
                | FEATURE_DOTTED_NAMES
                | FEATURE_NUMBERS_AND_ESCAPED_WORDS,
            &*file,
            &path,
        )?;
        let size = file.size().during("size", &path)?;
        let body_bytes = usize::try_from(size.saturating_sub(HEADER_BYTES as u64)).ok();
        let mut body = vec![0; body_bytes.unwrap_or(0)];
        file.read_exact_at(&mut body, HEADER_BYTES as u64).during("read", &path)?;
        let seed = checksum_seed_from_header(&header.encode_with_features(features));
        Self::decode(&body, seed, features)
            .map(Some)
            .map_err(|error| error.into_error(&path, HEADER_BYTES as u64))
    }

    /// Replaces the manifest in `dir`. The table files that it names must be durable.
    pub fn store(&self, vfs: &Arc<dyn Vfs>, dir: &Path, collection_id: [u8; 16]) -> Result<()> {
        let sync_mode =
            if seeded_bug!("skip_dir_sync") { ReplaceSync::ContentOnly } else { ReplaceSync::All };
        FileReplacement::new(&dir.join(MANIFEST_NAME))
            .sync(sync_mode)
            .write(&**vfs, &self.to_bytes(collection_id))
    }

    /// The content of the file.
    pub fn to_bytes(&self, collection_id: [u8; 16]) -> Vec<u8> {
        let features = if self.indexes.is_empty() { 0 } else { FEATURE_INDEXES }
            | if self.erasures.leaves.is_empty() { 0 } else { FEATURE_ERASURES }
            | if self.ids_with_numbers_and_escaped_words().is_empty() {
                0
            } else {
                FEATURE_NUMBERS_AND_ESCAPED_WORDS
            }
            | if self.ids_with_array_and_dotted_values().is_empty() {
                0
            } else {
                FEATURE_ARRAY_ELEMENTS | FEATURE_DOTTED_NAMES
            };
        let header = manifest_header(collection_id).encode_with_features(features);
        let mut bytes = header.to_vec();
        self.encode(checksum_seed_from_header(&header), &mut bytes);
        bytes
    }

    fn ids_with_array_and_dotted_values(&self) -> Vec<u32> {
        self.indexes
            .iter()
            .filter(|index| index.has_array_and_dotted_values)
            .map(|index| index.id)
            .collect()
    }

    fn ids_with_numbers_and_escaped_words(&self) -> Vec<u32> {
        self.indexes
            .iter()
            .filter(|index| index.has_numbers_and_escaped_words)
            .map(|index| index.id)
            .collect()
    }

    fn encode(&self, seed: u32, out: &mut Vec<u8>) {
        let start = out.len();
        (self.watermark_seq, self.next_file_number).encode_to(out);
        self.tables.encode_to(out);
        if !self.indexes.is_empty() {
            self.indexes.encode_to(out);
        }
        for ids in
            [self.ids_with_array_and_dotted_values(), self.ids_with_numbers_and_escaped_words()]
        {
            if !ids.is_empty() {
                ids.encode_to(out);
            }
        }
        if !self.erasures.leaves.is_empty() {
            encode_erasures(&self.erasures, out);
        }
        checksum(seed, HEADER_BYTES as u64, &out[start..]).encode_to(out);
    }

    fn decode(body: &[u8], seed: u32, features: u32) -> ParseResult<Self> {
        let truncated_error = MalformedTable("the manifest is cut off");
        let (mut rest, crc) = body.split_last_chunk().ok_or(truncated_error)?;
        if checksum(seed, HEADER_BYTES as u64, rest) != u32::from_le_bytes(*crc) {
            return Err(MalformedTable("the manifest does not match its checksum"));
        }
        let invalid_error = MalformedTable("the manifest contains invalid tables");
        let (watermark_seq, next_file_number, tables) =
            BinaryField::decode_from(&mut rest).ok_or(invalid_error)?;
        let mut indexes: Vec<IndexTables> = match features & FEATURE_INDEXES {
            0 => Vec::new(),
            _ => BinaryField::decode_from(&mut rest).ok_or(invalid_error)?,
        };
        if features & FEATURE_ARRAY_ELEMENTS != 0 {
            for id in <Vec<u32>>::decode_from(&mut rest).ok_or(invalid_error)? {
                indexes
                    .iter_mut()
                    .find(|index| index.id == id)
                    .ok_or(invalid_error)?
                    .has_array_and_dotted_values = features & FEATURE_DOTTED_NAMES != 0;
            }
        }
        if features & FEATURE_NUMBERS_AND_ESCAPED_WORDS != 0 {
            for id in <Vec<u32>>::decode_from(&mut rest).ok_or(invalid_error)? {
                indexes
                    .iter_mut()
                    .find(|index| index.id == id)
                    .ok_or(invalid_error)?
                    .has_numbers_and_escaped_words = true;
            }
        }
        let mut position = 0;
        let erasures = Arc::new(match features & FEATURE_ERASURES {
            0 => Erasures::default(),
            _ => parse_erasures(rest, &mut position)?,
        });
        let manifest = TableManifest { watermark_seq, next_file_number, tables, indexes, erasures };
        let mut numbers = std::collections::BTreeSet::new();
        let is_consistent = manifest.all_tables().all(|table| {
            table.number < next_file_number
                && usize::from(table.level) < LEVEL_COUNT_MAX
                && table.first_key <= table.last_key
                && table.min_seq <= table.max_seq
                && numbers.insert(table.number)
        });
        if position == rest.len() && is_consistent { Ok(manifest) } else { Err(invalid_error) }
    }
}

/// `has_array_and_dotted_values` and `has_numbers_and_escaped_words` are stored after all indexes.
impl BinaryField for IndexTables {
    fn encode_to(&self, out: &mut Vec<u8>) {
        (self.id, self.built_end_seq).encode_to(out);
        self.tables.encode_to(out);
    }

    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        let (id, built_end_seq, tables) = BinaryField::decode_from(bytes)?;
        Some(IndexTables { id, built_end_seq, tables, ..IndexTables::default() })
    }
}

impl_binary_field! {
    TableMeta {
        number, level, file_bytes, entry_count, min_seq, max_seq, checksum, first_key, last_key
    }
}

/// Appends records, keys and the number of leaves, then per leaf `seq` after the last leaf, `seq - last`, and
/// `last - first`. Then follow the number of runs of erased records, and per run `first` after the last run, and
/// `last - first`. All are varints.
fn encode_erasures(erasures: &Erasures, out: &mut Vec<u8>) {
    varint::encode(out, erasures.records);
    varint::encode(out, erasures.keys);
    varint::encode(out, erasures.leaves.len() as u64);
    let mut previous = 0;
    for ErasureLeaf { seq, first, last } in &erasures.leaves {
        put_varints(out, [seq - previous, seq - last, last - first]);
        previous = *seq;
    }
    varint::encode(out, erasures.positions.runs().len() as u64);
    let mut previous = 0;
    for (first, last) in erasures.positions.runs() {
        put_varints(out, [first - previous, last - first]);
        previous = *last;
    }
}

fn put_varints<const N: usize>(out: &mut Vec<u8>, numbers: [u64; N]) {
    numbers.into_iter().for_each(|number| varint::encode(out, number));
}

fn parse_erasures(body: &[u8], position: &mut usize) -> ParseResult<Erasures> {
    let invalid_error = MalformedTable("the manifest contains invalid erasures");
    let records = get_varint(body, position)?;
    let keys = get_varint(body, position)?;
    let count = get_varint(body, position)? as usize;
    // Each leaf needs three bytes, and each run two.
    let mut leaves = Vec::with_capacity(count.min(body.len()));
    let mut previous = 0u64;
    for _ in 0..count {
        let seq = previous.checked_add(get_varint(body, position)?).ok_or(invalid_error)?;
        let last = seq.checked_sub(get_varint(body, position)?).ok_or(invalid_error)?;
        let first = last.checked_sub(get_varint(body, position)?).ok_or(invalid_error)?;
        leaves.push(ErasureLeaf { seq, first, last });
        previous = seq;
    }
    let count = get_varint(body, position)? as usize;
    let mut runs = Vec::with_capacity(count.min(body.len()));
    let mut previous = 0u64;
    for _ in 0..count {
        let first = previous.checked_add(get_varint(body, position)?).ok_or(invalid_error)?;
        let last = first.checked_add(get_varint(body, position)?).ok_or(invalid_error)?;
        runs.push((first, last));
        previous = last;
    }
    let positions = Positions::from_runs(runs.iter().copied());
    if positions.runs() == runs {
        Ok(Erasures { positions, leaves, records, keys })
    } else {
        Err(invalid_error)
    }
}

fn manifest_header(collection_id: [u8; 16]) -> FileHeader {
    FileHeader { kind: FileKind::Manifest, owner_id: collection_id, number: 0 }
}
