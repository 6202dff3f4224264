//! The ledger: permanent storage of a collection's records and of its Merkle tree.
//!
//! ```text
//!   leaves ──seal──▶ block ──append──▶ blockchain_000001.dat │ header │ block │ block │ … │ footer │
//!             │                        blockchain_000002.dat │ header │ block │ …
//!             └──── hashes ──────────▶ tiles/0.half.dat, 1.dat, …   (complete hashes above the leaves)
//!
//!   block = head (header fields, directory) │ leaf frames │ body frames
//!   read(seq) = segment ─▶ index ─▶ head ─▶ leaf frame + body frame      (each through the cache)
//!   cached_record(key) = the newest record of a key that was read before
//! ```
//!
//! A block is a range of leaves, closed by a header. The header is itself a leaf. Sequence numbers
//! count all leaves, so a block of `count` leaves from `first_seq` has its header at
//! `first_seq + count`. The header commits to the tree of all leaves before it and to the previous
//! header. The tree also contains the headers.
//!
//! Invariants:
//! - Only whole blocks are visible, and they never change. There are two exceptions, which rewrite
//!   body frames but keep every leaf: [`Ledger::erase`] and [`Ledger::purge_bodies`].
//! - The file of a finished segment can be a stub, whose blocks are in an archive (`archive/`).
//! - Data that can be recomputed is not stored: sequence numbers follow from the block, header leaves
//!   from the head, leaf hashes from leaves and documents. Exceptions make proofs fast: the hashes
//!   above the leaves, and the commitments to long documents.
//! - Appending never syncs. The last restart point ([`LedgerPosition`]) determines the durable end.
//!   On open, [`Ledger::truncate_to_position`] removes everything after it, and the log restores it.
//! - Every byte of a segment has a checksum, which is verified before the byte is used. Tiles have
//!   none: [`verify()`] compares them with the ledger, and a proof from a damaged tile is invalid.
//! - Opening reads no files. An idle ledger needs a few hundred bytes of memory;
//!   [`Ledger::release_memory`] frees the rest.
//!
//! Sealing, appending and reading run concurrently. Sealing only computes. Appending publishes a
//! new immutable view. Readers never block.

mod archive;
mod erasure;
mod error_correction;
mod files;
mod format;
mod inspect;
mod position;
mod read;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
mod tree;
mod verify;
mod view;
mod write;

use std::path::PathBuf;
use std::sync::Arc;

use crate::disk::compression::Compression;
use crate::disk::damage::none_if_corrupt;
use crate::disk::pool::FilePool;
use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::limits::LEDGER_SEGMENT_BYTES;
use crate::lsm::bloom_filter;
use crate::lsm::cache::{BlockCache, CacheKey};
use crate::proof::{BlockHeader, Hash, Positions};

pub use archive::{
    ArchiveDestination, ArchivedObject, ArchivedPart, BackupSourceArchive, MissingDocuments,
    ObjectCheckDepth, ObjectRewrite, OldestLocalSegment, SegmentReference, SegmentUploadOptions,
    UsedPrefix, outdated_object_names,
};
pub use format::leaf::{BorrowedBody, BorrowedLeaf, LedgerBodySlot, PendingLeaf, StoredLeaf};
pub use position::LedgerPosition;
pub use read::iter::LedgerIter;
pub use read::reader::LedgerReader;
pub use read::row_cache::CachedRecord;
pub(crate) use tree::hashing::{encode_leaves, hash_leaves};
pub use tree::tiles::LedgerTiles;
pub(crate) use verify::VERIFY_WORKERS_MAX;
pub use verify::{LedgerFault, LedgerFaultKind, VerifyScope, VerifySummary, verify};
pub use write::import::{ChainEnd, ReceivedBlock};
pub use write::seal::{PreparedBlock, SealedBlock};

use files::LedgerFiles;
use format::footer::BlockTarget;
use read::row_cache;
use write::seal::BlockSealer;

/// The largest useful frame. Reading one record decompresses a whole frame.
const FRAME_BYTES_MAX: usize = 32 << 10;

/// Options for new data. Existing data contains its own parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedgerOptions {
    /// Uncompressed length (encoded leaves and bodies) after which a new segment begins. The segments of a
    /// long ledger are larger ([`LedgerOptions::segment_bytes_max`]).
    pub segment_bytes: u64,
    /// Length of a frame before compression, at most 32 KiB.
    pub frame_bytes: usize,
    /// Compression of frames.
    pub compression: Compression,
    /// Whether this process only reads, so that another one can replace the segments.
    pub is_read_only: bool,
}

impl Default for LedgerOptions {
    fn default() -> Self {
        let compression = Compression::Lz4;
        LedgerOptions {
            segment_bytes: LEDGER_SEGMENT_BYTES,
            frame_bytes: 4 << 10,
            compression,
            is_read_only: false,
        }
    }
}

impl LedgerOptions {
    /// The uncompressed length of segment `number`. An erasure rewrites a whole segment, so they are small. But reads
    /// are slower if a ledger has more files than can be open, so they grow after the first gigabyte.
    pub fn segment_bytes_max(&self, number: u32) -> u64 {
        self.segment_bytes.saturating_mul(match number {
            ..=48 => 1,
            49..=96 => 2,
            97..=112 => 8,
            _ => 32,
        })
    }
}

/// The chain of blocks and the Merkle tree of one collection.
#[derive(Debug)]
pub struct Ledger {
    /// The files and their current view. Readers and iterators share them.
    files: Arc<LedgerFiles>,
    /// The state after the last sealed block. Lock it before the appender of `files`, never after it.
    sealer: Mutex<Option<Box<BlockSealer>>>,
    /// Whether `sync_early`, a sync ahead of the next restart point, has failed. Locked during each sync.
    has_early_sync_failed: Mutex<bool>,
}

impl Ledger {
    /// The ledger of a collection in the existing folder `dir`, ending at `position`. Accesses no files.
    pub fn open(
        pool: Arc<FilePool>,
        cache: Arc<BlockCache>,
        dir: PathBuf,
        collection_id: [u8; 16],
        mut options: LedgerOptions,
        position: LedgerPosition,
    ) -> Ledger {
        options.frame_bytes = options.frame_bytes.clamp(1, FRAME_BYTES_MAX);
        let files = LedgerFiles::new(pool, cache, dir, collection_id, options, position);
        let sealer = Mutex::new(None);
        let has_early_sync_failed = Mutex::new(false);
        Ledger { files: Arc::new(files), sealer, has_early_sync_failed }
    }

    /// Returns another handle for reading. It shares the files and their current view with this one.
    pub fn read_handle(&self) -> Ledger {
        let sealer = Mutex::new(None);
        let has_early_sync_failed = Mutex::new(false);
        Ledger { files: self.files.clone(), sealer, has_early_sync_failed }
    }

    /// The id of the collection, which is part of every leaf.
    pub fn collection_id(&self) -> [u8; 16] {
        self.files.collection_id()
    }

    /// Sets the compression of new frames. Existing frames are unchanged.
    pub fn set_compression(&self, compression: Compression) {
        self.files.set_compression(compression);
    }

    /// Seals the next `count` leaves into a block. This only computes; [`Ledger::append`] writes
    /// the block and makes it visible. Blocks are sealed in order, and several may wait to be
    /// appended.
    pub fn seal(
        &self,
        time_us: i64,
        leaves: &mut dyn Iterator<Item = PendingLeaf<'_>>,
        count: u64,
    ) -> Result<SealedBlock> {
        self.with_sealer(|sealer| {
            let block = self.prepare_block(sealer.end_seq(), leaves, count)?;
            sealer.seal(&self.files, time_us, block)
        })
    }

    /// Does most of the work of [`Ledger::seal`] for the block that begins at `first_seq`. Earlier
    /// blocks need not be sealed yet.
    pub fn prepare_block(
        &self,
        first_seq: u64,
        leaves: &mut dyn Iterator<Item = PendingLeaf<'_>>,
        count: u64,
    ) -> Result<PreparedBlock> {
        PreparedBlock::new(&self.files, first_seq, leaves, count)
    }

    /// Like [`Ledger::seal`], for the next block if it is prepared.
    pub fn seal_prepared(&self, time_us: i64, block: PreparedBlock) -> Result<SealedBlock> {
        self.with_sealer(|sealer| sealer.seal(&self.files, time_us, block))
    }

    fn with_sealer<T>(&self, action: impl FnOnce(&mut BlockSealer) -> Result<T>) -> Result<T> {
        match &mut *self.sealer.lock() {
            Some(sealer) => action(sealer),
            empty => action(empty.insert(self.load_sealer()?)),
        }
    }

    /// Reads the end of the ledger, from which the next [`Ledger::seal`] continues the tree. Returns
    /// `corrupt` if it is damaged. Then no block can be added, so the caller must not accept any leaf.
    pub fn check_appendable(&self) -> Result<()> {
        self.with_sealer(|_| Ok(()))
    }

    /// The state after the last appended block, read from the files.
    fn load_sealer(&self) -> Result<Box<BlockSealer>> {
        let load = || {
            self.files.indexed_view()?;
            BlockSealer::load(&self.files, &self.files.current_view().end)
        };
        load().map(Box::new).map_err(|error| match error.code() {
            Code::Corrupt => error.note(
                "the end of this ledger is damaged, so nothing can be added to it; run `blockdb \
                 repair`, and if this fails, copy the readable records to a new collection",
            ),
            _ => error,
        })
    }

    /// Writes a sealed block and its tile hashes without a sync, and publishes them to readers.
    pub fn append(&self, block: SealedBlock) -> Result<()> {
        self.append_borrowed(&block)
    }

    /// [`Ledger::append`] for a caller that keeps the block to retry after a full disk. A failed
    /// append publishes nothing and can be repeated.
    pub fn append_borrowed(&self, block: &SealedBlock) -> Result<()> {
        self.files.lock_appender().append(&self.files, block)
    }

    /// Discards blocks that were sealed but not appended. The next seal continues at
    /// [`Ledger::position`].
    pub fn discard_unappended_blocks(&self) {
        *self.sealer.lock() = None;
    }

    /// The sequence number of the next seal: the end of all sealed blocks, appended or not.
    pub fn sealed_end_seq(&self) -> u64 {
        match &*self.sealer.lock() {
            Some(sealer) => sealer.end_seq(),
            None => self.position().end_seq,
        }
    }

    /// The end of the appended blocks.
    pub fn position(&self) -> LedgerPosition {
        self.files.current_view().end
    }

    /// The leaf at `seq`; `None` after the end, `corrupt` if its bytes are damaged.
    pub fn read(&self, seq: u64) -> Result<Option<StoredLeaf>> {
        self.files.read(seq, true)
    }

    /// The leaf at `seq` without its body ([`LedgerBodySlot::Skipped`]), unless the body contains the key. This
    /// causes half as many cache misses.
    pub fn read_leaf_without_body(&self, seq: u64) -> Result<Option<StoredLeaf>> {
        self.files.read(seq, false)
    }

    /// The cache key of the newest record of `key`. Get it before you read a record that you want to cache: an
    /// erasure or a purge changes all cache keys, so that no erased document can be found.
    pub fn record_cache_key(&self, key: &[u8]) -> CacheKey {
        (self.files.row_cache_id(), bloom_filter::hash(key))
    }

    /// The record that [`Ledger::cache_record`] has stored for `key`, if it is still cached.
    pub fn cached_record(&self, cache_key: CacheKey, key: &[u8]) -> Option<CachedRecord> {
        let record =
            row_cache::decode(self.files.cache().get_without_counting_miss(cache_key)?, key)?;
        // Check in this order: an erasure invalidates the cache keys before it unhides the record.
        if self.files.hidden_records.contains(record.leaf.seq)
            || self.files.row_cache_id() != cache_key.0
        {
            return None;
        }
        Some(record)
    }

    /// Caches a record, which must be the newest revision of its key among the leaves below `end_seq`. Records with
    /// large documents are not cached, and neither are records that are read once while the cache is full.
    /// `is_cached` means that `cache_key` has an earlier state of the key.
    pub fn cache_record(
        &self,
        cache_key: CacheKey,
        leaf: &StoredLeaf,
        end_seq: u64,
        is_cached: bool,
    ) {
        if (is_cached || self.files.cache().should_admit(cache_key))
            && let Some(row) = row_cache::encode(leaf, end_seq)
        {
            self.files.cache().insert(cache_key, row);
        }
    }

    /// A reader for many leaves in ascending order. It is cheaper than single reads.
    pub fn reader(&self) -> LedgerReader {
        LedgerReader::new(self.files.clone())
    }

    /// All leaves from `from_seq` up to the current end in sequence order, including header leaves.
    pub fn iter(&self, from_seq: u64) -> LedgerIter {
        self.iter_with_optional_bodies(from_seq, true)
    }

    /// Like [`Ledger::iter`], but does not read the documents.
    pub fn iter_without_bodies(&self, from_seq: u64) -> LedgerIter {
        self.iter_with_optional_bodies(from_seq, false)
    }

    /// Like [`Ledger::iter`], but reads the documents only if `with_bodies` is set.
    pub fn iter_with_optional_bodies(&self, from_seq: u64, with_bodies: bool) -> LedgerIter {
        LedgerIter::new(self.files.clone(), from_seq, with_bodies)
    }

    /// The header and hash of block `id`.
    pub fn header(&self, id: u64) -> Result<Option<(BlockHeader, Hash)>> {
        let block = self.files.find_block_head(BlockTarget::Block(id))?;
        Ok(block.map(|head| (head.header(), head.hash())))
    }

    /// The header and hash of the block that contains leaf `seq`, which may be its header leaf.
    pub fn block_header_containing(&self, seq: u64) -> Result<Option<(BlockHeader, Hash)>> {
        let block = self.files.find_block_head(BlockTarget::Seq(seq))?;
        Ok(block.map(|head| (head.header(), head.hash())))
    }

    /// The hashes of the tree up to the current end, for proofs and tile servers.
    pub fn tiles(&self) -> LedgerTiles {
        LedgerTiles { files: self.files.clone(), size: self.position().end_seq }
    }

    /// The size that its files do not exceed, unless a single block is larger. This reads no file.
    pub fn segment_bytes_bound(&self) -> u64 {
        let end = self.position();
        let finished_bytes = match end.segment_number {
            0 | 1 => 0,
            number => self.files.options().segment_bytes_max(number - 1),
        };
        finished_bytes.max(end.offset)
    }

    /// Length of all segments, stubs and tiles. Unreadable files count as empty.
    pub fn bytes_on_disk(&self) -> u64 {
        let view = self.files.indexed_view().unwrap_or_else(|_| self.files.current_view());
        let active_segment_bytes = if view.active_segment.is_some() { view.end.offset } else { 0 };
        let finished_bytes: u64 = (0..view.finished_segments.len())
            .filter_map(|index| self.files.finished_segment(&view, index).ok())
            .map(|segment| segment.file_bytes())
            .sum();
        let levels = 0..tree::tiles::LEVELS_MAX;
        let tile_bytes =
            |level| self.files.tree().tile_file_bytes(level, view.end.end_seq).ok().flatten();
        let total_tile_bytes: u64 = levels.filter_map(tile_bytes).sum();
        active_segment_bytes + finished_bytes + total_tile_bytes
    }

    /// From now on, the documents of these records are not returned any more. Nothing is removed yet. The header
    /// leaves of blocks may be among the positions, and other leaves must not.
    pub fn hide_records(&self, positions: &Positions) {
        self.files.hidden_records.hide(positions);
    }

    /// Whether the record at `seq` is hidden.
    pub fn is_document_hidden(&self, seq: u64) -> bool {
        self.files.hidden_records.contains(seq)
    }

    /// The hidden records.
    pub fn hidden_positions(&self) -> Positions {
        self.files.hidden_records.all()
    }

    /// Ends the hiding of records that were erased with [`Ledger::erase`], or that no block contains with a document.
    pub fn unhide_records(&self, positions: &Positions) {
        self.files.hidden_records.unhide(positions);
    }

    /// A reader that also returns the documents of hidden records, as long as they exist. It is for their removal from
    /// indexes.
    pub fn reader_with_hidden(&self) -> LedgerReader {
        let mut reader = self.reader();
        reader.includes_hidden = true;
        reader
    }

    /// Corrects the damaged file that `error` names: single wrong bytes in a segment, or in all segments if the error
    /// names the ledger's folder, and anything in tiles. Returns whether anything was corrected. Only for a writer.
    pub fn try_repair_damage(&self, error: &Error) -> Result<bool> {
        let Some((path, _)) = error.file_and_offset() else { return Ok(false) };
        if path.starts_with(self.files.tiles_dir()) {
            return Ok(none_if_corrupt(self.rebuild_tiles())?.is_some());
        }
        let segments = if path == self.files.dir() {
            (1..=self.position().segment_number)
                .map(|number| self.files.segment_path(number))
                .collect()
        } else {
            vec![path.to_owned()]
        };
        let mut is_corrected = false;
        for segment in segments {
            // The file can be missing, or fail to open. This concerns only its collection.
            let corrected_offsets =
                none_if_corrupt(self.files.correct_segment(&segment))?.unwrap_or_default();
            is_corrected |= !corrected_offsets.is_empty();
        }
        Ok(is_corrected)
    }

    /// Frees memory that an idle ledger does not need: the index of the unfinished segment, the
    /// trailers, and the frontier of the tree. They are read again when needed.
    pub fn release_memory(&self) {
        let mut sealer = self.sealer.lock();
        if sealer.as_ref().is_some_and(|sealer| sealer.end_seq() == self.position().end_seq) {
            *sealer = None;
        }
        let mut appender = self.files.lock_appender();
        self.files.unload_indexes(&mut appender);
    }
}
