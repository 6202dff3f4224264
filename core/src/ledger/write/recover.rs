//! Prepares a ledger's files when it is opened. A writer removes everything after the durable end,
//! because the log restores it. A reader that runs while another process writes follows the blocks
//! after the end, and writes nothing.

use super::append::finished;
use super::seal::load_frontier;
use crate::disk::header::HEADER_BYTES;
use crate::disk::{Access, DirEntry, VfsFile};
use crate::error::{Code, Error, Result, Storage};
use crate::ledger::format::block::BlockHead;
use crate::ledger::inspect::inspect;
use crate::ledger::position::LedgerPosition;
use crate::ledger::read::locate::{purged_trailer, read_trailer};
use crate::ledger::read::window::{STREAM_BYTES, Window};
use crate::ledger::store::Store;
use crate::ledger::tree::rebuild;
use crate::ledger::tree::tiles::{self, LEVELS_MAX, Levels, hashes_at, named_level};
use crate::ledger::view::View;
use crate::proof::{Frontier, Hash};
use crate::table::cache::Kind;

/// The number in the name of a segment file.
pub(in crate::ledger) fn segment_number(name: &str) -> Option<u32> {
    let digits = name.strip_prefix("blockchain_")?.strip_suffix(".dat")?;
    let number = digits.parse().ok().filter(|number| *number > 0)?;
    (format!("{number:06}") == digits).then_some(number)
}

/// The temporary file in which a purge or an erasure writes the new segment `number`.
pub(in crate::ledger) fn purge_name(number: u32) -> String {
    format!("blockchain_{number:06}.dat.tmp")
}

impl Store {
    /// Removes everything after the end from segments and tiles. Returns the number of removed
    /// bytes. `entries` is the list of the folder.
    pub fn cut(&self, entries: &[DirEntry], are_durable: bool) -> Result<u64> {
        let mut appender = self.lock();
        let mut end = self.current().end;
        appender.dirty.dir |= !are_durable;
        let bytes = self.cut_above(&mut end, entries)?;
        appender.dirty.dir |= bytes > 0;
        self.restart(end, &mut appender);
        Ok(bytes)
    }

    /// Truncates the files at `end`. The caller must hold the appender.
    pub fn cut_above(&self, end: &mut LedgerPosition, entries: &[DirEntry]) -> Result<u64> {
        Ok(self.cut_segments(end, entries)? + self.cut_tiles(end)?)
    }

    fn cut_segments(&self, end: &mut LedgerPosition, entries: &[DirEntry]) -> Result<u64> {
        let (mut bytes, mut found) = (0, 0);
        for DirEntry { name, .. } in entries.iter().filter(|entry| !entry.is_dir) {
            let is_left =
                name.strip_suffix(".tmp").is_some_and(|name| segment_number(name).is_some());
            match segment_number(name) {
                Some(number) if number > end.segment => bytes += self.remove(name)?,
                Some(_) => found += 1,
                None if is_left => bytes += self.remove(name)?,
                None => {}
            }
        }
        if found < end.segment {
            let what = format!("{} of {} segments are missing", end.segment - found, end.segment);
            return Err(Error::corrupt(self.dir(), 0, what));
        }
        match end.segment {
            0 => Ok(bytes),
            number => Ok(bytes + self.cut_segment(number, end)?),
        }
    }

    /// Truncates the last segment, unless a purge has finished it with the same last block.
    fn cut_segment(&self, number: u32, end: &mut LedgerPosition) -> Result<u64> {
        let mut window = self.window(number, STREAM_BYTES)?;
        if window.is_archived() {
            return Ok(0);
        }
        if let Some(trailer) = purged_trailer(&mut window, end)? {
            if end.offset != trailer.footer_offset {
                // A killed process has renamed the file, perhaps without a sync. The next restart
                // point will contain an offset in the new file.
                self.sync_dir(self.dir())?;
            }
            end.offset = trailer.footer_offset;
            return Ok(0);
        }
        let offset = self.settled_end(&mut window, end)?;
        if end.offset != offset {
            // As above.
            self.sync_dir(self.dir())?;
            end.offset = offset;
        }
        self.cut_file(&self.segment_path(number), end.offset)
    }

    fn cut_tiles(&self, end: &LedgerPosition) -> Result<u64> {
        let dir = self.tiles_dir();
        let names = match self.names(&dir) {
            Err(error) if error.is_not_found() => Vec::new(),
            result => result?,
        };
        let mut bytes = 0;
        for name in &names {
            let is_unused = match named_level(name) {
                Some(level) => self.tile_bytes(level, end.end_seq)?.is_none(),
                None => rebuild::is_left(name),
            };
            if is_unused {
                bytes += self.remove(&format!("tiles/{name}"))?;
            }
        }
        for level in 0..LEVELS_MAX {
            if let Some(size) = self.tile_bytes(level, end.end_seq)? {
                bytes += self.cut_file(&self.tile_path(level), size)?;
            }
        }
        Ok(bytes)
    }

    fn cut_file(&self, path: &std::path::Path, size: u64) -> Result<u64> {
        let found = self.existing(path)?;
        let found = found.size().during("size", path)?;
        if found < size {
            let what = format!("the file ends before the restart point's {size} bytes");
            return Err(Error::corrupt(path, found, what));
        }
        if found > size {
            let file = self.pool().get(path, Access::ReadWrite)?;
            file.set_len(size).during("truncate", path)?;
        }
        Ok(found - size)
    }

    fn remove(&self, name: &str) -> Result<u64> {
        let path = self.dir().join(name);
        let size = |file: &dyn VfsFile| file.size().during("size", &path);
        let bytes = match self.pool().get(&path, Access::Read).and_then(|file| size(&*file)) {
            // A power loss can leave a new encrypted file with a damaged beginning.
            Err(error) if error.code() == Code::Corrupt => 0,
            bytes => bytes?,
        };
        self.pool().forget(&path);
        self.pool().vfs().unlink(&path).during("unlink", &path)?;
        Ok(bytes)
    }

    /// The entries of `dir`.
    pub fn list(&self, dir: &std::path::Path) -> Result<Vec<DirEntry>> {
        self.pool().vfs().list(dir).during("list", dir)
    }

    /// The names of the files in `dir`.
    pub fn names(&self, dir: &std::path::Path) -> Result<Vec<String>> {
        let files = self.list(dir)?.into_iter().filter(|entry| !entry.is_dir);
        Ok(files.map(|entry| entry.name).collect())
    }

    /// Advances the end past every complete block that follows it on disk. Returns the number of
    /// new leaves. A block is complete if its frames, its position in the chain, its leaves, the
    /// root in its header and its tiles all match.
    pub fn extend(&self) -> Result<u64> {
        self.loaded()?;
        let mut appender = self.lock();
        self.load_tail(&mut appender)?;
        let start = self.current();
        let mut view = View::clone(&start);
        let mut frontier = load_frontier(self, &view.end)?;
        loop {
            let step = self.follow(&mut view, &mut frontier);
            match step {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) if error.code() == Code::Corrupt => break,
                Err(error) => return Err(error),
            }
        }
        let leaves = view.end.end_seq - start.end.end_seq;
        if leaves > 0 {
            self.publish(view, &mut appender);
        }
        Ok(leaves)
    }

    /// Adds one more block to `view`. Returns false or `corrupt` if there is no complete one.
    fn follow(&self, view: &mut View, frontier: &mut Frontier) -> Result<bool> {
        let mut next = view.clone();
        if next.tail.is_some() {
            let mut window = self.window(view.end.segment, STREAM_BYTES)?;
            match window.head(view.end.offset, window.file_bytes()) {
                Ok(head) => return self.take(view, next, &mut window, head, frontier),
                Err(error) if error.code() == Code::Corrupt => {}
                Err(error) => return Err(error),
            }
            let trailer = read_trailer(&mut window)?;
            if trailer.is_none_or(|trailer| trailer.footer_offset != view.end.offset) {
                return Ok(false);
            }
            let (segment, _) = finished(&next)?;
            next.finish(segment);
        }
        let number = next.segment_count() + 1;
        next.begin(number, self.cache().new_file_id(Kind::Frames));
        let mut window = self.window(number, STREAM_BYTES)?;
        let head = window.head(HEADER_BYTES as u64, window.file_bytes())?;
        self.take(view, next, &mut window, head, frontier)
    }

    /// Checks the block at the end of `next`. If it is complete, `next` becomes the view.
    fn take(
        &self,
        view: &mut View,
        mut next: View,
        window: &mut Window,
        head: BlockHead,
        frontier: &mut Frontier,
    ) -> Result<bool> {
        let (end, header) = (&next.end, head.header());
        let chained = (header.id, header.first_seq, header.previous_hash)
            == (end.blocks, end.end_seq, end.head)
            && head.hash() == header.hash(self.collection(), header.first_seq + header.count);
        if !chained {
            return Ok(false);
        }
        let found = inspect(window, end.offset, &head, self.collection());
        let Some(hashes) = found.whole_hashes().filter(|_| found.faults.is_empty()) else {
            return Ok(false);
        };
        let mut grown = frontier.clone();
        if !self.grow_if_right(&mut grown, &head, hashes)? {
            return Ok(false);
        }
        next.advance(head.end_seq(), head.hash(), head.block_bytes(), &found.tally);
        *view = next;
        *frontier = grown;
        Ok(true)
    }

    /// Adds a block, whose leaves have these hashes, to the tree before it. Returns false if the root
    /// differs from the one in the block's header, or a new tile from the stored one.
    pub fn grow_if_right(
        &self,
        frontier: &mut Frontier,
        head: &BlockHead,
        mut hashes: Vec<Hash>,
    ) -> Result<bool> {
        let mut levels = Levels::default();
        tiles::extend(frontier, &hashes, &mut levels);
        if frontier.root() != head.header().merkle_root {
            return Ok(false);
        }
        tiles::extend(frontier, &[head.hash()], &mut levels);
        hashes.push(head.hash());
        levels[0] = hashes;
        for (level, hashes) in (0..).zip(&levels) {
            let first = hashes_at(level, head.first_seq());
            if self.has_level(level)?
                && self.read_tile_hashes(level, first, hashes.len() as u64)? != *hashes
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
