//! Prepares a ledger's files when it is opened. A writer removes everything after the durable end,
//! because the log restores it. A reader that runs while another process writes follows the blocks
//! after the end, and writes nothing.

use super::append::finished;
use super::seal::load_frontier;
use crate::disk::header::HEADER_BYTES;
use crate::disk::{Access, DirEntry, VfsFile};
use crate::error::{Code, Error, Result, Storage};
use crate::ledger::Ledger;
use crate::ledger::format::block::BlockHead;
use crate::ledger::inspect::inspect;
use crate::ledger::position::LedgerPosition;
use crate::ledger::read::locate::{purged_trailer, read_trailer};
use crate::ledger::read::window::{STREAM_BYTES, Window};
use crate::ledger::store::Store;
use crate::ledger::tree::rebuild;
use crate::ledger::tree::tiles::{LEVELS_MAX, named_level};
use crate::ledger::view::View;
use crate::lsm::cache::Kind;
use crate::proof::Frontier;

/// The number in the name of a segment file.
pub(in crate::ledger) fn segment_number(name: &str) -> Option<u32> {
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
    pub fn cut(&self) -> Result<u64> {
        self.cut_listed(&self.store.list(self.store.dir())?, false)
    }

    /// [`Ledger::cut`] with an existing list of the collection's folder. If the listed names are not
    /// known to be durable, the next sync includes the folder.
    pub fn cut_listed(&self, entries: &[DirEntry], are_durable: bool) -> Result<u64> {
        let mut sealer = self.sealer.lock();
        *sealer = None;
        let mut appender = self.store.lock();
        let mut truncator = Truncator::new(&self.store, self.position());
        appender.note_dir(!are_durable);
        let bytes = truncator.run(entries)?;
        appender.note_dir(bytes > 0);
        self.store.restart(truncator.end, &mut appender);
        Ok(bytes)
    }

    /// Advances the end past all complete, chained blocks that follow it on disk. Returns the number
    /// of new leaves. Writes nothing. Stops without an error at the first incomplete block. This is
    /// for a reader while another process writes, and after a process that has not synced the ledger.
    pub fn extend_from_disk(&self) -> Result<u64> {
        let mut sealer = self.sealer.lock();
        *sealer = None;
        let store = &*self.store;
        store.loaded()?;
        let mut appender = store.lock();
        store.load_tail(&mut appender)?;
        let view = View::clone(&store.current());
        let start_seq = view.end.end_seq;
        let frontier = load_frontier(store, &view.end)?;
        let mut follower = BlockFollower { store, view, frontier };
        loop {
            match follower.follow() {
                Ok(true) => {}
                Err(error) if error.code() != Code::Corrupt => return Err(error),
                _ => break,
            }
        }
        let leaves = follower.view.end.end_seq - start_seq;
        if leaves > 0 {
            store.publish(follower.view, &mut appender);
        }
        Ok(leaves)
    }
}

/// Removes everything after an end from segments and tiles. The caller must hold the appender.
pub(super) struct Truncator<'a> {
    store: &'a Store,
    /// Its offset changes if the last segment was written again.
    end: LedgerPosition,
}

impl<'a> Truncator<'a> {
    pub fn new(store: &'a Store, end: LedgerPosition) -> Self {
        Truncator { store, end }
    }

    /// Returns the number of removed bytes. `entries` is the list of the folder.
    pub fn run(&mut self, entries: &[DirEntry]) -> Result<u64> {
        Ok(self.cut_segments(entries)? + self.cut_tiles()?)
    }

    fn cut_segments(&mut self, entries: &[DirEntry]) -> Result<u64> {
        let last = self.end.segment;
        let mut bytes = 0;
        let mut found = 0;
        for DirEntry { name, .. } in entries.iter().filter(|entry| !entry.is_dir) {
            let is_left =
                name.strip_suffix(".tmp").is_some_and(|name| segment_number(name).is_some());
            match segment_number(name) {
                Some(number) if number > last => bytes += self.remove(name)?,
                Some(_) => found += 1,
                None if is_left => bytes += self.remove(name)?,
                None => {}
            }
        }
        if found < last {
            let what = format!("{} of {last} segments are missing", last - found);
            return Err(Error::corrupt(self.store.dir(), 0, what));
        }
        match last {
            0 => Ok(bytes),
            number => Ok(bytes + self.cut_segment(number)?),
        }
    }

    /// Truncates the last segment, unless a purge has finished it with the same last block.
    fn cut_segment(&mut self, number: u32) -> Result<u64> {
        let mut window = self.store.window(number, STREAM_BYTES)?;
        if window.is_archived() {
            return Ok(0);
        }
        if let Some(trailer) = purged_trailer(&mut window, &self.end)? {
            if self.end.offset != trailer.footer_offset {
                // A killed process has renamed the file, perhaps without a sync. The next restart
                // point will contain an offset in the new file.
                self.store.sync_dir(self.store.dir())?;
            }
            self.end.offset = trailer.footer_offset;
            return Ok(0);
        }
        let offset = self.store.settled_end(&mut window, &self.end)?;
        if self.end.offset != offset {
            // A killed erasure may not have synced its rename either.
            self.store.sync_dir(self.store.dir())?;
            self.end.offset = offset;
        }
        self.cut_file(&self.store.segment_path(number), self.end.offset)
    }

    fn cut_tiles(&self) -> Result<u64> {
        let dir = self.store.tiles_dir();
        let names = match self.store.names(&dir) {
            Err(error) if error.is_not_found() => Vec::new(),
            result => result?,
        };
        let mut bytes = 0;
        for name in &names {
            let is_unused = match named_level(name) {
                Some(level) => self.store.tree().tile_bytes(level, self.end.end_seq)?.is_none(),
                None => rebuild::is_left(name),
            };
            if is_unused {
                bytes += self.remove(&format!("tiles/{name}"))?;
            }
        }
        for level in 0..LEVELS_MAX {
            if let Some(size) = self.store.tree().tile_bytes(level, self.end.end_seq)? {
                bytes += self.cut_file(&self.store.tile_path(level), size)?;
            }
        }
        Ok(bytes)
    }

    fn cut_file(&self, path: &std::path::Path, size: u64) -> Result<u64> {
        let found = self.store.existing(path)?;
        let found = found.size().during("size", path)?;
        if found < size {
            let what = format!("the file ends before the restart point's {size} bytes");
            return Err(Error::corrupt(path, found, what));
        }
        if found > size {
            let file = self.store.pool().get(path, Access::ReadWrite)?;
            file.set_len(size).during("truncate", path)?;
        }
        Ok(found - size)
    }

    fn remove(&self, name: &str) -> Result<u64> {
        let is_after_end = segment_number(name).is_none_or(|number| number > self.end.segment);
        assert!(is_after_end, "{name} has blocks before the end");
        let path = self.store.dir().join(name);
        let size = |file: &dyn VfsFile| file.size().during("size", &path);
        let bytes = match self.store.pool().get(&path, Access::Read).and_then(|file| size(&*file)) {
            // A power loss can leave a new encrypted file with a damaged beginning.
            Err(error) if error.code() == Code::Corrupt => 0,
            bytes => bytes?,
        };
        self.store.pool().forget(&path);
        self.store.pool().vfs().unlink(&path).during("unlink", &path)?;
        Ok(bytes)
    }
}

/// Adds the complete blocks that follow a view on disk. A block is complete if its frames, its position in the chain,
/// its leaves, the root in its header and its tiles all match.
struct BlockFollower<'a> {
    store: &'a Store,
    view: View,
    frontier: Frontier,
}

impl BlockFollower<'_> {
    /// Adds one more block to the view. Returns false or `corrupt` if there is no complete one.
    fn follow(&mut self) -> Result<bool> {
        let mut next = self.view.clone();
        let end = self.view.end;
        if next.tail.is_some() {
            let mut window = self.store.window(end.segment, STREAM_BYTES)?;
            match window.head(end.offset, window.file_bytes()) {
                Ok(head) => return self.take(next, &mut window, head),
                Err(error) if error.code() == Code::Corrupt => {}
                Err(error) => return Err(error),
            }
            let trailer = read_trailer(&mut window)?;
            if trailer.is_none_or(|trailer| trailer.footer_offset != end.offset) {
                return Ok(false);
            }
            let (segment, _) = finished(&next)?;
            next.finish(segment);
        }
        let number = next.segment_count() + 1;
        next.begin(number, self.store.cache().new_file_id(Kind::Frames));
        let mut window = self.store.window(number, STREAM_BYTES)?;
        let head = window.head(HEADER_BYTES as u64, window.file_bytes())?;
        self.take(next, &mut window, head)
    }

    /// Checks the block at the end of `next_view`. If it is complete, `next_view` becomes the view.
    fn take(&mut self, mut next: View, window: &mut Window, head: BlockHead) -> Result<bool> {
        let end = &next.end;
        let header = head.header();
        let chained = (header.id, header.first_seq, header.previous_hash)
            == (end.blocks, end.end_seq, end.head)
            && head.hash() == header.hash(self.store.collection(), header.first_seq + header.count);
        if !chained {
            return Ok(false);
        }
        let found = inspect(window, end.offset, &head, self.store.collection());
        let Some(hashes) = found.whole_hashes().filter(|_| found.faults.is_empty()) else {
            return Ok(false);
        };
        let mut grown = self.frontier.clone();
        if !self.store.tree().grow_if_right(&mut grown, &head, hashes)? {
            return Ok(false);
        }
        next.advance(head.end_seq(), head.hash(), head.block_bytes(), &found.tally);
        assert_eq!(grown.size(), next.end.end_seq, "the tree has all leaves of the view");
        self.view = next;
        self.frontier = grown;
        Ok(true)
    }
}
