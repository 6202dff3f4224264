//! Appends sealed blocks. The order is: the bytes of the block, its tile hashes, then the new end
//! for readers. Appending does not sync; it records which files changed, and [`Ledger::sync`] makes
//! them durable for a restart point. [`Ledger::sync_early`] shortens this. If the next block would
//! exceed the uncompressed size of a segment, the segment is finished first and a new one begins.
//!
//! A failed append publishes nothing and can be repeated. It removes the bytes that it wrote, if
//! the disk allows it. This frees space on a full disk, and no reader finds a partial block.
//!
//! The *active segment* is the last, unfinished one.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::recover::Truncator;
use super::seal::SealedBlock;
use crate::disk::FileAccess;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::bugs::seeded_bug;
use crate::ledger::Ledger;
use crate::ledger::files::LedgerFiles;
use crate::ledger::position::LedgerPosition;
use crate::ledger::tree::stored_levels::SegmentKind;
use crate::ledger::tree::tiles::{LEVELS_MAX, hash_count, hash_offset};
use crate::ledger::view::{FinishedSegment, LedgerView};
use crate::lsm::cache::CacheKind;
use crate::proof::Hash;

/// Writes blocks and their tile hashes, and knows which files are not synced yet.
/// The mutex `LedgerFiles::appender` guards it.
#[derive(Debug, Default)]
pub(in crate::ledger) struct Appender {
    /// The changes since the last sync. `Ledger::sync` takes them, syncs without the lock, and puts
    /// them back after a failure.
    dirty: DirtyFiles,
    /// Length of the blocks appended since the last sync, early or not.
    unsynced_bytes: u64,
    /// Whether the folder of the tiles is known to exist.
    has_tiles_dir: bool,
}

/// Files and folders to sync.
#[derive(Debug, Default)]
struct DirtyFiles {
    segments: BTreeSet<u32>,
    levels: BTreeSet<u8>,
    is_dir_dirty: bool,
    is_tiles_dir_dirty: bool,
}

impl DirtyFiles {
    fn merge(&mut self, other: DirtyFiles) {
        self.segments.extend(other.segments);
        self.levels.extend(other.levels);
        self.is_dir_dirty |= other.is_dir_dirty;
        self.is_tiles_dir_dirty |= other.is_tiles_dir_dirty;
    }

    fn sync(&self, files: &LedgerFiles) -> Result<()> {
        let segments = self.segments.iter().map(|number| files.segment_path(*number));
        let levels = self.levels.iter().map(|level| files.tile_path(*level));
        for path in segments.chain(levels) {
            let file = files.pool().get(&path, FileAccess::ReadWrite)?;
            file.sync_data().during("sync", &path)?;
        }
        if self.is_tiles_dir_dirty {
            files.sync_dir(&files.tiles_dir())?;
        }
        if self.is_dir_dirty {
            files.sync_dir(files.dir())?;
        }
        Ok(())
    }
}

impl Appender {
    /// Writes `block`, which must follow the current end, and publishes it to readers.
    pub fn append(&mut self, files: &LedgerFiles, block: &SealedBlock) -> Result<()> {
        files.index_active_segment(self)?;
        let view = LedgerView::clone(&files.current_view());
        let end = view.end;
        let header = &block.header;
        if (header.id, header.first_seq, header.previous_hash)
            != (end.block_count, end.end_seq, end.head_hash)
        {
            return Err(Error::new(Code::Internal, "the block does not follow the ledger's end"));
        }
        let result = self.append_to(files, view, block);
        if result.is_err() {
            self.roll_back(files, end);
        }
        result
    }

    fn append_to(
        &mut self,
        files: &LedgerFiles,
        mut view: LedgerView,
        block: &SealedBlock,
    ) -> Result<()> {
        let end = view.end;
        assert_eq!(block.first_seq, end.end_seq, "invariant 3: sequence numbers have no gaps");
        assert!(
            view.is_active_segment_indexed(),
            "each block is added to the index of its segment"
        );
        let new_hash_count =
            |level| hash_count(level, block.end_seq()) - hash_count(level, end.end_seq);
        let is_complete =
            |level: u8| block.tile_hashes[usize::from(level)].len() as u64 == new_hash_count(level);
        debug_assert!((1..LEVELS_MAX).all(is_complete), "a block has all its tile hashes");
        let segment_raw_bytes = end.segment_raw_bytes.saturating_add(block.totals.raw_bytes);
        if view.active_segment.is_some()
            && segment_raw_bytes > files.options().segment_bytes_max(end.segment_number)
        {
            self.finish_active_segment(files, &mut view)?;
        }
        if view.active_segment.is_none() {
            self.begin_active_segment(files, &mut view)?;
        }
        self.dirty.segments.insert(view.end.segment_number);
        write_segment(files, view.end.segment_number, view.end.offset, &block.bytes)?;
        for (level, hashes) in block.tile_hashes.iter().enumerate().rev() {
            self.write_tiles(files, level as u8, (block.header.id, block.first_seq), hashes)?;
        }
        self.unsynced_bytes += block.bytes.len() as u64;
        view.advance(block.end_seq(), block.hash, block.bytes.len() as u64, &block.totals);
        files.publish(view, self);
        Ok(())
    }

    /// Truncates what a failed append wrote after `end`. If this fails too, the next append
    /// overwrites it, or the next open removes it.
    fn roll_back(&mut self, files: &LedgerFiles, end: LedgerPosition) {
        debug_assert_eq!(files.current_view().end, end, "a failed append publishes nothing");
        let _ =
            files.list(files.dir()).and_then(|entries| Truncator::new(files, end).run(&entries));
        self.dirty.segments.retain(|number| *number <= end.segment_number);
        self.dirty.levels.retain(|level| hash_count(*level, end.end_seq) > 0);
    }

    /// Writes the footer of the unfinished segment.
    pub fn finish_active_segment(
        &mut self,
        files: &LedgerFiles,
        view: &mut LedgerView,
    ) -> Result<()> {
        let (segment, footer) = build_footer(view)?;
        self.dirty.segments.insert(segment.number);
        write_segment(files, segment.number, segment.trailer.footer_offset, &footer)?;
        view.finish_active_segment(segment);
        Ok(())
    }

    /// Creates the next segment with its file header.
    fn begin_active_segment(&mut self, files: &LedgerFiles, view: &mut LedgerView) -> Result<()> {
        let number = view.segment_count() + 1;
        let path = files.segment_path(number);
        self.dirty.is_dir_dirty = true;
        self.dirty.segments.insert(number);
        if let Err(error) = files.pool().create(&path, false) {
            // The file was left by a failed append. Everything after the end has already been
            // removed, so the file can be reused.
            let leftover = files.pool().get(&path, FileAccess::ReadWrite).map_err(|_| error)?;
            leftover.set_len(0).during("truncate", &path)?;
        }
        write_segment(files, number, 0, &files.segment_header(number, SegmentKind::Original)?)?;
        view.begin_active_segment(number, files.cache().new_file_id(CacheKind::Frames));
        Ok(())
    }

    /// Writes the hashes of `level` that the blocks from this one on complete, if the ledger stores this level. Higher
    /// levels are written first, so that a reader that finds the hashes of the lowest level also finds
    /// all levels above them.
    pub fn write_tiles(
        &mut self,
        files: &LedgerFiles,
        level: u8,
        (block_id, first_seq): (u64, u64),
        hashes: &[Hash],
    ) -> Result<()> {
        if hashes.is_empty() || !files.tree().has_level(level)? {
            return Ok(());
        }
        let first_index = hash_count(level, first_seq);
        let path = files.tile_path(level);
        let file = match files.pool().get(&path, FileAccess::ReadWrite) {
            Err(error) if error.is_not_found() && first_index == 0 => {
                self.make_tiles_dir(files)?;
                self.dirty.is_tiles_dir_dirty = true;
                files.pool().create(&path, false)?
            }
            result => result?,
        };
        self.dirty.levels.insert(level);
        let mut bytes = Vec::with_capacity(HEADER_BYTES + hashes.len() * 32);
        if first_index == 0 {
            bytes.extend_from_slice(&files.file_headers.encode_tile_header(level));
        }
        let skipped_count = usize::from(seeded_bug!("skip_tile") && block_id % 2 == 1);
        bytes.extend_from_slice(hashes[..hashes.len() - skipped_count].as_flattened());
        let offset = if first_index == 0 { 0 } else { hash_offset(first_index) };
        file.write_all_at(&bytes, offset).during("write", &path)
    }

    fn make_tiles_dir(&mut self, files: &LedgerFiles) -> Result<()> {
        if !self.has_tiles_dir {
            let dir = files.tiles_dir();
            files.pool().vfs().create_dir(&dir).during("create", &dir)?;
            self.has_tiles_dir = true;
            self.dirty.is_dir_dirty = true;
        }
        Ok(())
    }

    /// Lets the next sync include the ledger's folder, if `is_dirty`.
    pub fn mark_dir_dirty(&mut self, is_dirty: bool) {
        self.dirty.is_dir_dirty |= is_dirty;
    }

    /// Whether the ledger's folder has changes that a power loss could undo.
    pub fn is_dir_unsynced(&self) -> bool {
        self.dirty.is_dir_dirty
    }
}

impl Ledger {
    /// Syncs everything appended before the call. Returns the durable position, for use in a
    /// restart point. After an error, the state of unsynced bytes is unknown, so the caller must
    /// stop writing.
    pub fn sync(&self) -> Result<LedgerPosition> {
        let early_sync_failed = self.has_early_sync_failed.lock();
        if *early_sync_failed {
            return Err(Error::new(Code::StorageFailed, "an earlier sync of the ledger failed"));
        }
        let (position, dirty) = {
            let mut appender = self.files.lock_appender();
            appender.unsynced_bytes = 0;
            (self.files.current_view().end, std::mem::take(&mut appender.dirty))
        };
        let result = dirty.sync(&self.files);
        if result.is_err() {
            self.files.lock_appender().dirty.merge(dirty);
        }
        result.map(|()| position)
    }

    /// Marks everything after `durable` as dirty, so that the next sync includes it.
    pub fn mark_unsynced(&self, durable: &LedgerPosition) -> Result<()> {
        let mut appender = self.files.lock_appender();
        let end = self.files.current_view().end;
        let mut dirty = DirtyFiles { is_dir_dirty: true, ..DirtyFiles::default() };
        dirty.segments.extend(durable.segment_number.max(1)..=end.segment_number);
        for level in 0..LEVELS_MAX {
            if self.files.tree().tile_file_bytes(level, end.end_seq)?.is_some() {
                dirty.levels.insert(level);
                dirty.is_tiles_dir_dirty = true;
            }
        }
        appender.dirty.merge(dirty);
        Ok(())
    }

    /// Length of the blocks appended since the last sync, early or not.
    pub fn unsynced_bytes(&self) -> u64 {
        self.files.lock_appender().unsynced_bytes
    }

    /// Syncs most of the appended data, so that the next [`Ledger::sync`] takes less time. After an
    /// error, the caller must stop writing, and [`Ledger::sync`] always fails.
    pub fn sync_early(&self) -> Result<()> {
        // This must not run at the same time as `sync`, because the system reports lost data to only one of them.
        let ledger_files = &*self.files;
        let mut early_sync_failed = self.has_early_sync_failed.lock();
        // Files are only replaced under the appender's lock. An open file can be synced afterwards
        // too. If a file cannot be opened, the next `sync` reports it.
        let files: Vec<_> = {
            let mut appender = ledger_files.lock_appender();
            appender.unsynced_bytes = 0;
            let segments =
                appender.dirty.segments.iter().map(|number| ledger_files.segment_path(*number));
            // The hashes of the leaves, if they are stored. All other levels are small.
            let leaf_hashes_path =
                appender.dirty.levels.get(&0).map(|level| ledger_files.tile_path(*level));
            let open = |path: PathBuf| {
                Some((ledger_files.pool().get(&path, FileAccess::ReadWrite).ok()?, path))
            };
            segments.chain(leaf_hashes_path).filter_map(open).collect()
        };
        for (file, path) in files {
            file.sync_data().during("sync", &path).inspect_err(|_| *early_sync_failed = true)?;
        }
        Ok(())
    }
}

fn write_segment(files: &LedgerFiles, number: u32, offset: u64, bytes: &[u8]) -> Result<()> {
    let path = files.segment_path(number);
    let file = files.pool().get(&path, FileAccess::ReadWrite)?;
    file.write_all_at(bytes, offset).during("write", &path)
}

/// Converts the unfinished segment of `view` into a finished one. Returns it with its footer.
pub(in crate::ledger) fn build_footer(view: &LedgerView) -> Result<(FinishedSegment, Vec<u8>)> {
    let missing_index_error = || Error::new(Code::Internal, "the unfinished segment has no index");
    let active_segment = view.active_segment.as_ref().ok_or_else(missing_index_error)?;
    let index = active_segment.index.as_ref().ok_or_else(missing_index_error)?;
    let LedgerPosition { offset, block_count, end_seq, head_hash, .. } = view.end;
    let trailer =
        index.trailer(offset, block_count, end_seq, head_hash).ok_or_else(missing_index_error)?;
    let footer = index.encode_footer(&trailer);
    Ok((FinishedSegment::new(active_segment.number, active_segment.file_id, trailer), footer))
}
