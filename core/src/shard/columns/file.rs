//! One column file. Its name says what it covers, so listing the folder is enough to plan a query or a removal.
//! `docs/internals/format/columns.md` describes the bytes.

use std::ops::Range;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::disk::FileAccess;
use crate::disk::fields::{BinaryField, U16PrefixedVec};
use crate::disk::header::{
    FileHeader, FileKind, HEADER_BYTES, checksum_verified_body, decode_header, encode_file,
};
use crate::disk::if_exists::{if_exists, read_if_exists};
use crate::error::{Error, IoResultExt, Result};
use crate::proof::Hash;
use crate::query::column::{Column, ColumnBuilder, NumberRange};
use crate::shard::open_collection::OpenCollection;

/// No column is longer. A longer file is not read.
const FILE_BYTES_MAX: usize = 16 << 20;

/// Ends the name of a file. Stored files of version 1 lack it, so readers ignore them, and a writer deletes them.
const NAME_SUFFIX: &str = "_2.col";

/// Gives each file a unique key in the block cache.
static NEXT_CACHE_KEY: AtomicU64 = AtomicU64::new(0);

/// The id of a field in the names of files. The name of a field could be too long, or contain any character.
pub fn field_id(field: &str) -> u64 {
    xxh3_64(field.as_bytes())
}

/// A file with the values of one field in some leaves.
#[derive(Debug)]
pub struct ColumnFile {
    /// The id of the field.
    pub field_id: u64,
    /// The leaves.
    pub seqs: Range<u64>,
    /// How many of them were erased before the file was made.
    pub erased_count: u64,
    /// Identifies the file in the block cache.
    cache_key: u64,
    /// The length of the file, cached at its first use.
    file_bytes: OnceLock<u64>,
    /// Set by the first read that has validated the file.
    summary: OnceLock<ColumnSummary>,
    /// Whether any record has a value, cached at its first use.
    has_values: OnceLock<bool>,
    /// The bytes of a file that exists only in memory.
    pub(super) in_memory_content: Option<Bytes>,
}

/// What is known of a file after it was read once.
#[derive(Debug)]
struct ColumnSummary {
    /// The length and the checksum of its body.
    body_len_and_checksum: [u8; 8],
    number_range: Option<NumberRange>,
    has_nulls: bool,
    has_omitted_values: bool,
}

/// The content of a file.
#[derive(Debug)]
pub struct ColumnContent {
    /// The name of the field.
    pub field: String,
    /// Its values.
    pub column: Column,
    /// The bytes of `column`.
    pub(super) bytes: Bytes,
}

impl ColumnFile {
    pub(super) fn new(field_id: u64, seqs: Range<u64>, erased_count: u64) -> Self {
        let cache_key = NEXT_CACHE_KEY.fetch_add(1, Ordering::Relaxed);
        let (file_bytes, summary, has_values) = Default::default();
        ColumnFile {
            field_id,
            seqs,
            erased_count,
            cache_key,
            file_bytes,
            summary,
            has_values,
            in_memory_content: None,
        }
    }

    /// The file with this name; `None` if it is not the name of a column file.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        let mut parts = name.strip_suffix(NAME_SUFFIX)?.split('_');
        let field_id = u64::from_str_radix(parts.next()?, 16).ok()?;
        let mut next_number = || parts.next()?.parse::<u64>().ok();
        let first_seq = next_number()?;
        let rows = next_number()?;
        let erased_count = next_number()?;
        let file = ColumnFile::new(field_id, first_seq..first_seq.checked_add(rows)?, erased_count);
        (rows > 0 && file.name() == name).then_some(file)
    }

    pub(super) fn name(&self) -> String {
        let ColumnFile { field_id, seqs, erased_count, .. } = self;
        let rows = self.row_count();
        format!("{field_id:016x}_{:012}_{rows}_{erased_count}{NAME_SUFFIX}", seqs.start)
    }

    pub(super) fn field_id_and_first_seq(&self) -> (u64, u64) {
        (self.field_id, self.seqs.start)
    }

    pub(super) fn cache_key(&self) -> u64 {
        self.cache_key
    }

    /// The number of leaves.
    pub fn row_count(&self) -> u64 {
        self.seqs.end - self.seqs.start
    }

    /// The range of the values, if the file was read before and has only numbers or times. With `requires_no_nulls`, each
    /// record must have one.
    pub fn number_range(&self, requires_no_nulls: bool) -> Option<NumberRange> {
        self.summary.get().filter(|summary| !requires_no_nulls || !summary.has_nulls)?.number_range
    }

    /// Whether the file is known to omit some values, which a query must then read from the records.
    pub fn has_omitted_values(&self) -> bool {
        self.summary.get().is_some_and(|summary| summary.has_omitted_values)
    }

    /// The length of the file. 0 if it has been deleted.
    pub(super) fn size_bytes(&self, collection: &OpenCollection) -> Result<u64> {
        let in_memory_bytes = self.in_memory_content.as_ref().map(|bytes| bytes.len() as u64);
        if let Some(bytes) = in_memory_bytes.or(self.file_bytes.get().copied()) {
            return Ok(bytes);
        }
        let path = collection.column_path(self);
        let file = collection.columns.shared.file_pool.vfs().open(&path, FileAccess::Read);
        let bytes = if_exists(file.and_then(|file| file.size())).during("read", &path)?;
        Ok(*self.file_bytes.get_or_init(|| bytes.unwrap_or(0)))
    }

    fn header(&self, collection: &OpenCollection) -> FileHeader {
        FileHeader {
            kind: FileKind::Column,
            owner_id: collection.id.0,
            number: self.field_id as u32,
        }
    }

    /// The hash of the block with the last leaf, which depends on all leaves. `None` if the ledger ends earlier.
    pub(super) fn last_block_hash(&self, collection: &OpenCollection) -> Result<Option<Hash>> {
        Ok(collection.ledger.block_header_containing(self.seqs.end - 1)?.map(|(_, hash)| hash))
    }

    /// Returns the bytes of the file.
    pub(super) fn encode(
        &self,
        collection: &OpenCollection,
        field: &str,
        block_hash: Hash,
        column: ColumnBuilder,
    ) -> Vec<u8> {
        self.has_values.get_or_init(|| column.has_values());
        let mut body = Vec::new();
        (U16PrefixedVec(field.as_bytes().to_vec()), self.seqs.start, self.erased_count, block_hash)
            .encode_to(&mut body);
        column.finish(&mut body);
        encode_file(self.header(collection).encode(), &body)
    }

    /// Reads and checks the file. Returns `None` if it has been deleted, or if it was made from leaves that the ledger
    /// does not have. That is so after a power loss in a database that does not sync.
    pub fn read(&self, collection: &OpenCollection) -> Result<Option<ColumnContent>> {
        let path = collection.column_path(self);
        let Some(bytes) = self.load(collection, &path)? else { return Ok(None) };
        self.header(collection).check(decode_header(&bytes, &path)?, &path)?;
        let body = bytes.slice_ref(checksum_verified_body(&bytes, &path)?);
        let (content, block_hash) =
            self.decode(&body).ok_or_else(|| invalid_content_error(&path))?;
        let body_len_and_checksum =
            *bytes[HEADER_BYTES..].first_chunk().ok_or_else(|| invalid_content_error(&path))?;
        if self
            .summary
            .get()
            .is_none_or(|summary| summary.body_len_and_checksum != body_len_and_checksum)
        {
            if !content.column.is_valid() {
                return Err(invalid_content_error(&path));
            }
            if self.last_block_hash(collection)? != Some(block_hash) {
                return Ok(None);
            }
            let range = content.column.range_if_only_numbers();
            let has_omitted_values = content.column.scalar_column().has_unstored_values();
            let (range, has_nulls) =
                (range.copied(), range.is_some() && content.column.has_nulls());
            self.summary.get_or_init(|| ColumnSummary {
                body_len_and_checksum,
                number_range: range,
                has_nulls,
                has_omitted_values,
            });
            self.has_values.get_or_init(|| content.column.has_values());
        }
        Ok(Some(content))
    }

    /// The name of the field. `None` if the file has been deleted. Needs no access to the ledger.
    pub(super) fn field_name(&self, collection: &OpenCollection) -> Result<Option<String>> {
        let path = collection.column_path(self);
        let Some(bytes) = self.load(collection, &path)? else { return Ok(None) };
        self.header(collection).check(decode_header(&bytes, &path)?, &path)?;
        let body = bytes.slice_ref(checksum_verified_body(&bytes, &path)?);
        let (content, _) = self.decode(&body).ok_or_else(|| invalid_content_error(&path))?;
        Ok(Some(content.field))
    }

    /// Whether a record has a value. False if the file cannot be read. Needs no access to the ledger.
    pub(super) fn has_values(&self, collection: &OpenCollection) -> bool {
        let read = || {
            let path = collection.column_path(self);
            let bytes = self.load(collection, &path).ok()??;
            Some(
                self.decode(&bytes.slice_ref(checksum_verified_body(&bytes, &path).ok()?))?
                    .0
                    .column
                    .has_values(),
            )
        };
        *self.has_values.get_or_init(|| read() == Some(true))
    }

    fn load(&self, collection: &OpenCollection, path: &Path) -> Result<Option<Bytes>> {
        if self.in_memory_content.is_some() {
            return Ok(self.in_memory_content.clone());
        }
        let vfs = &**collection.columns.shared.file_pool.vfs();
        Ok(read_if_exists(vfs, path, FILE_BYTES_MAX)?.map(Bytes::from))
    }

    fn decode(&self, body: &Bytes) -> Option<(ColumnContent, Hash)> {
        let mut rest = &body[..];
        let (U16PrefixedVec(field), first_seq, erased_count, block_hash): (_, u64, u64, Hash) =
            BinaryField::decode_from(&mut rest)?;
        let field = String::from_utf8(field).ok()?;
        let bytes = body.slice_ref(rest);
        let column = Column::parse(&bytes)?;
        let declared = (field_id(&field), first_seq, column.row_count() as u64, erased_count);
        let matches_name =
            declared == (self.field_id, self.seqs.start, self.row_count(), self.erased_count);
        matches_name.then_some((ColumnContent { field, column, bytes }, block_hash))
    }
}

fn invalid_content_error(path: &Path) -> Error {
    Error::corrupt(path, HEADER_BYTES as u64, "the content is not the column that the name states")
}
