//! Appends sealed blocks. The order is: the bytes of the block, its tile hashes, then the new end
//! for readers. Appending does not sync; it records which files changed, and [`Store::sync`] makes
//! them durable for a restart point. [`Store::sync_early`] shortens this. If the next block would
//! exceed the uncompressed size of a segment, the segment is finished first and a new one begins.
//!
//! A failed append publishes nothing and can be repeated. It removes the bytes that it wrote, if
//! the disk allows it. This frees space on a full disk, and no reader finds a partial block.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::seal::SealedBlock;
use crate::disk::Access;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, Result, Storage};
use crate::host::bugs::bug;
use crate::ledger::position::LedgerPosition;
use crate::ledger::store::Store;
use crate::ledger::tree::tiles::{LEVELS_MAX, hash_offset, hashes_at};
use crate::ledger::view::{Segment, View};
use crate::proof::Hash;
use crate::table::cache::Kind;

/// Data that was written but not yet synced.
#[derive(Debug, Default)]
pub(in crate::ledger) struct Appender {
    pub dirty: Dirty,
    /// Length of the blocks appended since the last sync, early or not.
    unsynced_bytes: u64,
    tiles_dir_made: bool,
}

/// Files and folders to sync.
#[derive(Debug, Default)]
pub(in crate::ledger) struct Dirty {
    pub segments: BTreeSet<u32>,
    pub levels: BTreeSet<u8>,
    pub dir: bool,
    pub tiles_dir: bool,
}

impl Dirty {
    fn merge(&mut self, other: Dirty) {
        self.segments.extend(other.segments);
        self.levels.extend(other.levels);
        self.dir |= other.dir;
        self.tiles_dir |= other.tiles_dir;
    }
}

impl Store {
    /// Writes `block`, which must follow the current end, and publishes it to readers.
    pub fn append(&self, block: &SealedBlock) -> Result<()> {
        let mut appender = self.lock();
        self.load_tail(&mut appender)?;
        let view = View::clone(&self.current());
        let (end, header) = (view.end, &block.header);
        if (header.id, header.first_seq, header.previous_hash)
            != (end.blocks, end.end_seq, end.head)
        {
            return Err(Error::new(Code::Internal, "the block does not follow the ledger's end"));
        }
        let result = self.append_to(view, block, &mut appender);
        if result.is_err() {
            self.take_back(end, &mut appender);
        }
        result
    }

    fn append_to(
        &self,
        mut view: View,
        block: &SealedBlock,
        appender: &mut Appender,
    ) -> Result<()> {
        let end = view.end;
        let bytes = end.segment_raw_bytes.saturating_add(block.tally.raw_bytes);
        if view.tail.is_some() && bytes > self.options().segment_bytes_max(end.segment) {
            self.finish_tail(&mut view, appender)?;
        }
        if view.tail.is_none() {
            self.begin_tail(&mut view, appender)?;
        }
        appender.dirty.segments.insert(view.end.segment);
        self.write(view.end.segment, view.end.offset, &block.bytes)?;
        for (level, hashes) in block.tiles.iter().enumerate().rev() {
            self.write_tiles(level as u8, (block.header.id, block.first_seq), hashes, appender)?;
        }
        appender.unsynced_bytes += block.bytes.len() as u64;
        view.advance(block.end_seq(), block.hash, block.bytes.len() as u64, &block.tally);
        self.publish(view, appender);
        Ok(())
    }

    /// Truncates what a failed append wrote after `end`. If this fails too, the next append
    /// overwrites it, or the next open removes it.
    fn take_back(&self, mut end: LedgerPosition, appender: &mut Appender) {
        let _ = self.list(self.dir()).and_then(|entries| self.cut_above(&mut end, &entries));
        appender.dirty.segments.retain(|number| *number <= end.segment);
        appender.dirty.levels.retain(|level| hashes_at(*level, end.end_seq) > 0);
    }

    /// Writes the footer of the unfinished segment.
    pub fn finish_tail(&self, view: &mut View, appender: &mut Appender) -> Result<()> {
        let (segment, footer) = finished(view)?;
        appender.dirty.segments.insert(segment.number);
        self.write(segment.number, segment.trailer.footer_offset, &footer)?;
        view.finish(segment);
        Ok(())
    }

    /// Creates the next segment with its file header.
    fn begin_tail(&self, view: &mut View, appender: &mut Appender) -> Result<()> {
        let number = view.segment_count() + 1;
        let path = self.segment_path(number);
        appender.dirty.dir = true;
        appender.dirty.segments.insert(number);
        if let Err(error) = self.pool().create(&path, false) {
            // The file was left by a failed append. Everything after the end has already been
            // removed, so the file can be reused.
            let left = self.pool().get(&path, Access::ReadWrite).map_err(|_| error)?;
            left.set_len(0).during("truncate", &path)?;
        }
        self.write(number, 0, &self.new_segment_header(number)?)?;
        view.begin(number, self.cache().new_file_id(Kind::Frames));
        Ok(())
    }

    fn write(&self, number: u32, offset: u64, bytes: &[u8]) -> Result<()> {
        let path = self.segment_path(number);
        let file = self.pool().get(&path, Access::ReadWrite)?;
        file.write_all_at(bytes, offset).during("write", &path)
    }

    /// Writes the hashes of `level` that the blocks from this one on complete, if the ledger stores this level. Higher
    /// levels are written first, so that a reader that finds the hashes of the lowest level also finds
    /// all levels above them.
    pub fn write_tiles(
        &self,
        level: u8,
        (block, first_seq): (u64, u64),
        hashes: &[Hash],
        appender: &mut Appender,
    ) -> Result<()> {
        if hashes.is_empty() || !self.has_level(level)? {
            return Ok(());
        }
        let first = hashes_at(level, first_seq);
        let path = self.tile_path(level);
        let file = match self.pool().get(&path, Access::ReadWrite) {
            Err(error) if error.is_not_found() && first == 0 => {
                self.make_tiles_dir(appender)?;
                appender.dirty.tiles_dir = true;
                self.pool().create(&path, false)?
            }
            result => result?,
        };
        appender.dirty.levels.insert(level);
        let mut bytes = Vec::with_capacity(HEADER_BYTES + hashes.len() * 32);
        if first == 0 {
            bytes.extend_from_slice(&self.new_tile_header(level, self.has_half_levels()?));
        }
        let left_out = usize::from(bug!("skip_tile") && block % 2 == 1);
        bytes.extend_from_slice(hashes[..hashes.len() - left_out].as_flattened());
        let offset = if first == 0 { 0 } else { hash_offset(first) };
        file.write_all_at(&bytes, offset).during("write", &path)
    }

    fn make_tiles_dir(&self, appender: &mut Appender) -> Result<()> {
        if !appender.tiles_dir_made {
            let dir = self.tiles_dir();
            self.pool().vfs().create_dir(&dir).during("create", &dir)?;
            appender.tiles_dir_made = true;
            appender.dirty.dir = true;
        }
        Ok(())
    }

    /// Syncs everything appended before this call. Returns the durable end. After a failed sync,
    /// the state of the bytes written before is unknown, so the caller must stop writing.
    pub fn sync(&self) -> Result<LedgerPosition> {
        let (position, dirty) = {
            let mut appender = self.lock();
            appender.unsynced_bytes = 0;
            (self.current().end, std::mem::take(&mut appender.dirty))
        };
        let result = self.sync_files(&dirty);
        if result.is_err() {
            self.lock().dirty.merge(dirty);
        }
        result.map(|()| position)
    }

    /// Notes all files that may have changed after `durable`.
    pub fn note_unsynced(&self, durable: &LedgerPosition) -> Result<()> {
        let mut appender = self.lock();
        let end = self.current().end;
        let mut dirty = Dirty { dir: true, ..Dirty::default() };
        dirty.segments.extend(durable.segment.max(1)..=end.segment);
        for level in 0..LEVELS_MAX {
            if self.tile_bytes(level, end.end_seq)?.is_some() {
                dirty.levels.insert(level);
                dirty.tiles_dir = true;
            }
        }
        appender.dirty.merge(dirty);
        Ok(())
    }

    /// Length of the blocks appended since the last sync, early or not.
    pub fn unsynced_bytes(&self) -> u64 {
        self.lock().unsynced_bytes
    }

    /// Syncs most of the appended data, so that the next [`Store::sync`] takes less time. The caller
    /// must not run both at once, because the system reports lost data to only one of them.
    pub fn sync_early(&self) -> Result<()> {
        // Files are only replaced under the appender's lock. An open file can be synced afterwards
        // too. If a file cannot be opened, the next `sync` reports it.
        let files: Vec<_> = {
            let mut appender = self.lock();
            appender.unsynced_bytes = 0;
            let segments = appender.dirty.segments.iter().map(|number| self.segment_path(*number));
            // The hashes of the leaves, if they are stored. All other levels are small.
            let hashes = appender.dirty.levels.get(&0).map(|level| self.tile_path(*level));
            let open =
                |path: PathBuf| Some((self.pool().get(&path, Access::ReadWrite).ok()?, path));
            segments.chain(hashes).filter_map(open).collect()
        };
        for (file, path) in files {
            file.sync_data().during("sync", &path)?;
        }
        Ok(())
    }

    fn sync_files(&self, dirty: &Dirty) -> Result<()> {
        let segments = dirty.segments.iter().map(|number| self.segment_path(*number));
        let levels = dirty.levels.iter().map(|level| self.tile_path(*level));
        for path in segments.chain(levels) {
            let file = self.pool().get(&path, Access::ReadWrite)?;
            file.sync_data().during("sync", &path)?;
        }
        if dirty.tiles_dir {
            self.sync_dir(&self.tiles_dir())?;
        }
        if dirty.dir {
            self.sync_dir(self.dir())?;
        }
        Ok(())
    }

    /// Syncs a folder.
    pub fn sync_dir(&self, dir: &std::path::Path) -> Result<()> {
        self.pool().vfs().sync_dir(dir).during("sync", dir)
    }
}

/// Converts the unfinished segment of `view` into a finished one. Returns it with its footer.
pub(in crate::ledger) fn finished(view: &View) -> Result<(Segment, Vec<u8>)> {
    let missing = || Error::new(Code::Internal, "the unfinished segment has no index");
    let tail = view.tail.as_ref().ok_or_else(missing)?;
    let index = tail.index.as_ref().ok_or_else(missing)?;
    let LedgerPosition { offset, blocks, end_seq, head, .. } = view.end;
    let trailer = index.trailer(offset, blocks, end_seq, head).ok_or_else(missing)?;
    let footer = index.footer(&trailer);
    Ok((Segment::new(tail.number, tail.file_id, trailer), footer))
}
