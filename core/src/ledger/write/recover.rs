//! Prepares a ledger's files when it is opened. A writer removes everything after the durable end,
//! because the log restores it. A reader that runs while another process writes follows the blocks
//! after the end, and writes nothing.
//!
//! The *active* segment is the last, unfinished one. The *head* of a block has its header fields and the directory of
//! its frames.

use super::append::build_footer;
use super::seal::load_frontier;
use crate::disk::header::HEADER_BYTES;
use crate::disk::{DirEntry, FileAccess, VfsFile};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::ledger::Ledger;
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::block::BlockHead;
use crate::ledger::inspect::inspect_block;
use crate::ledger::position::LedgerPosition;
use crate::ledger::read::buffered_file::{FileWindow, STREAM_READ_BYTES};
use crate::ledger::read::locate::{read_trailer, read_trailer_if_purged};
use crate::ledger::tree::rebuild;
use crate::ledger::tree::tiles::{LEVELS_MAX, parse_tile_file_name};
use crate::ledger::view::LedgerView;
use crate::lsm::cache::CacheKind;
use crate::proof::Frontier;

/// The number in the name of a segment file.
pub(in crate::ledger) fn parse_segment_number(name: &str) -> Option<u32> {
    let digits = name.strip_prefix("blockchain_")?.strip_suffix(".dat")?;
    let number = digits.parse().ok().filter(|number| *number > 0)?;
    (format!("{number:06}") == digits).then_some(number)
}

impl Ledger {
    /// Removes everything after the position at which the ledger was opened: ends of files, later
    /// segments and tile levels, and files of an interrupted purge. Returns the number of removed
    /// bytes. A writer must call this before its first seal.
    ///
    /// Returns `corrupt` if a file is missing or ends before the position.
    pub fn truncate_to_position(&self) -> Result<u64> {
        self.truncate_with_listing(&self.files.list(self.files.dir())?, false)
    }

    /// [`Ledger::truncate_to_position`] with an existing list of the collection's folder. If the listed names are not
    /// known to be durable, the next sync includes the folder.
    pub fn truncate_with_listing(
        &self,
        entries: &[DirEntry],
        are_entries_durable: bool,
    ) -> Result<u64> {
        let mut sealer = self.sealer.lock();
        *sealer = None;
        let mut appender = self.files.lock_appender();
        let mut truncator = Truncator::new(&self.files, self.position());
        appender.mark_dir_dirty(!are_entries_durable);
        let removed_bytes = truncator.run(entries)?;
        appender.mark_dir_dirty(removed_bytes > 0);
        self.files.reset_to(truncator.end, &mut appender);
        Ok(removed_bytes)
    }

    /// Advances the end past all complete, chained blocks that follow it on disk. Returns the number
    /// of new leaves. Writes nothing. Stops without an error at the first incomplete block. This is
    /// for a reader while another process writes, and after a process that has not synced the ledger.
    pub fn extend_from_disk(&self) -> Result<u64> {
        let mut sealer = self.sealer.lock();
        *sealer = None;
        let files = &*self.files;
        files.indexed_view()?;
        let mut appender = files.lock_appender();
        files.index_active_segment(&mut appender)?;
        let view = LedgerView::clone(&files.current_view());
        let start_seq = view.end.end_seq;
        let frontier = load_frontier(files, &view.end)?;
        let mut tailer = DiskBlockTailer { files, view, frontier };
        loop {
            match tailer.advance() {
                Ok(true) => {}
                Err(error) if error.code() != Code::Corrupt => return Err(error),
                _ => break,
            }
        }
        let new_leaf_count = tailer.view.end.end_seq - start_seq;
        if new_leaf_count > 0 {
            files.publish(tailer.view, &mut appender);
        }
        Ok(new_leaf_count)
    }
}

/// Removes everything after an end from segments and tiles. The caller must hold the appender.
pub(super) struct Truncator<'a> {
    files: &'a LedgerFiles,
    /// Its offset changes if the last segment was written again.
    end: LedgerPosition,
}

impl<'a> Truncator<'a> {
    pub fn new(files: &'a LedgerFiles, end: LedgerPosition) -> Self {
        Truncator { files, end }
    }

    /// Returns the number of removed bytes. `entries` is the list of the folder.
    pub fn run(&mut self, entries: &[DirEntry]) -> Result<u64> {
        Ok(self.truncate_segments(entries)? + self.truncate_tiles()?)
    }

    fn truncate_segments(&mut self, entries: &[DirEntry]) -> Result<u64> {
        let last_segment = self.end.segment_number;
        let mut removed_bytes = 0;
        let mut present_count = 0;
        for DirEntry { name, .. } in entries.iter().filter(|entry| !entry.is_dir) {
            let is_leftover =
                name.strip_suffix(".tmp").is_some_and(|name| parse_segment_number(name).is_some());
            match parse_segment_number(name) {
                Some(number) if number > last_segment => removed_bytes += self.remove(name)?,
                Some(_) => present_count += 1,
                None if is_leftover => removed_bytes += self.remove(name)?,
                None => {}
            }
        }
        if present_count < last_segment {
            let detail =
                format!("{} of {last_segment} segments are missing", last_segment - present_count);
            return Err(Error::corrupt(self.files.dir(), 0, detail));
        }
        match last_segment {
            0 => Ok(removed_bytes),
            number => Ok(removed_bytes + self.truncate_segment(number)?),
        }
    }

    /// Truncates the last segment, unless a purge has finished it with the same last block.
    fn truncate_segment(&mut self, number: u32) -> Result<u64> {
        let mut window = self.files.open_window(number, STREAM_READ_BYTES)?;
        if window.is_archived() {
            return Ok(0);
        }
        if let Some(trailer) = read_trailer_if_purged(&mut window, &self.end)? {
            if self.end.offset != trailer.footer_offset {
                // A killed process has renamed the file, perhaps without a sync. The next restart
                // point will contain an offset in the new file.
                self.files.sync_dir(self.files.dir())?;
            }
            self.end.offset = trailer.footer_offset;
            return Ok(0);
        }
        let offset = self.files.resolve_end_offset(&mut window, &self.end)?;
        if self.end.offset != offset {
            // A killed erasure may not have synced its rename either.
            self.files.sync_dir(self.files.dir())?;
            self.end.offset = offset;
        }
        self.truncate_file(&self.files.segment_path(number), self.end.offset)
    }

    fn truncate_tiles(&self) -> Result<u64> {
        let dir = self.files.tiles_dir();
        let names = match self.files.file_names(&dir) {
            Err(error) if error.is_not_found() => Vec::new(),
            result => result?,
        };
        let mut removed_bytes = 0;
        for name in &names {
            let is_unused = match parse_tile_file_name(name) {
                Some(level) => {
                    self.files.tree().tile_file_bytes(level, self.end.end_seq)?.is_none()
                }
                None => rebuild::is_leftover_tile_file(name),
            };
            if is_unused {
                removed_bytes += self.remove(&format!("tiles/{name}"))?;
            }
        }
        for level in 0..LEVELS_MAX {
            if let Some(size) = self.files.tree().tile_file_bytes(level, self.end.end_seq)? {
                let result = self.truncate_file(&self.files.tile_path(level), size);
                removed_bytes += result.map_err(|it| self.files.tree().explain_tile_error(it))?;
            }
        }
        Ok(removed_bytes)
    }

    fn truncate_file(&self, path: &std::path::Path, size: u64) -> Result<u64> {
        let file = self.files.open_existing(path)?;
        let actual_bytes = file.size().during("size", path)?;
        if actual_bytes < size {
            let detail = format!("the file ends before the restart point's {size} bytes");
            return Err(Error::corrupt(path, actual_bytes, detail));
        }
        if actual_bytes > size {
            let file = self.files.pool().get(path, FileAccess::ReadWrite)?;
            file.set_len(size).during("truncate", path)?;
        }
        Ok(actual_bytes - size)
    }

    fn remove(&self, name: &str) -> Result<u64> {
        let is_after_end =
            parse_segment_number(name).is_none_or(|number| number > self.end.segment_number);
        assert!(is_after_end, "{name} has blocks before the end");
        let path = self.files.dir().join(name);
        let size = |file: &dyn VfsFile| file.size().during("size", &path);
        let bytes =
            match self.files.pool().get(&path, FileAccess::Read).and_then(|file| size(&*file)) {
                // A power loss can leave a new encrypted file with a damaged beginning.
                Err(error) if error.code() == Code::Corrupt => 0,
                bytes => bytes?,
            };
        self.files.pool().evict(&path);
        self.files.pool().vfs().unlink(&path).during("unlink", &path)?;
        Ok(bytes)
    }
}

/// Adds the complete blocks that follow a view on disk. A block is complete if its frames, its position in the chain,
/// its leaves, the root in its header and its tiles all match.
struct DiskBlockTailer<'a> {
    files: &'a LedgerFiles,
    view: LedgerView,
    frontier: Frontier,
}

impl DiskBlockTailer<'_> {
    /// Adds one more block to the view. Returns false or `corrupt` if there is no complete one.
    fn advance(&mut self) -> Result<bool> {
        let mut next_view = self.view.clone();
        let end = self.view.end;
        if next_view.active_segment.is_some() {
            let mut window = self.files.open_window(end.segment_number, STREAM_READ_BYTES)?;
            match window.read_head(end.offset, window.file_bytes()) {
                Ok(head) => return self.accept_block(next_view, &mut window, head),
                Err(error) if error.code() == Code::Corrupt => {}
                Err(error) => return Err(error),
            }
            let trailer = read_trailer(&mut window)?;
            if trailer.is_none_or(|trailer| trailer.footer_offset != end.offset) {
                return Ok(false);
            }
            let (segment, _) = build_footer(&next_view)?;
            next_view.finish_active_segment(segment);
        }
        let number = next_view.segment_count() + 1;
        next_view.begin_active_segment(number, self.files.cache().new_file_id(CacheKind::Frames));
        let mut window = self.files.open_window(number, STREAM_READ_BYTES)?;
        let head = window.read_head(HEADER_BYTES as u64, window.file_bytes())?;
        self.accept_block(next_view, &mut window, head)
    }

    /// Checks the block at the end of `next_view`. If it is complete, `next_view` becomes the view.
    fn accept_block(
        &mut self,
        mut next_view: LedgerView,
        window: &mut FileWindow,
        head: BlockHead,
    ) -> Result<bool> {
        let end = &next_view.end;
        let header = head.header();
        let is_chained = (header.id, header.first_seq, header.previous_hash)
            == (end.block_count, end.end_seq, end.head_hash)
            && head.hash()
                == header.hash(self.files.collection_id(), header.first_seq + header.count);
        if !is_chained {
            return Ok(false);
        }
        let inspection = inspect_block(window, end.offset, &head, self.files.collection_id());
        let Some(hashes) = inspection.all_hashes().filter(|_| inspection.faults.is_empty()) else {
            return Ok(false);
        };
        let mut new_frontier = self.frontier.clone();
        if !self.files.tree().extend_and_check(&mut new_frontier, &head, hashes)? {
            return Ok(false);
        }
        next_view.advance(head.end_seq(), head.hash(), head.block_bytes(), &inspection.totals);
        assert_eq!(
            new_frontier.size(),
            next_view.end.end_seq,
            "the tree has all leaves of the view"
        );
        self.view = next_view;
        self.frontier = new_frontier;
        Ok(true)
    }
}
