//! The disk reserve of a server: files that hold space which no other program can take.
//!
//! If a write in the database's folder finds no space, quota or inode, [`ReserveVfs`] deletes some of these files and
//! repeats the write. New records are refused until the reserve is whole again. So the space goes to erasures, purges,
//! the audit log and the next start. These stop one after the other, which always leaves some space to the log:
//!
//! | part of the base size that is left | what stops |
//! |---|---|
//! | less than all | new records, columns, maps and the building of indexes |
//! | 10/16 | writes to large files, except the log |
//! | 9/16 | new log entries |
//! | 8/16 | entries from the leader |
//! | 7/16 | writes to small files, with which a logged purge is completed |
//!
//! The rest is for Raft's votes, and for the copy of the newest log segment that recovery makes. So a Raft log
//! does not meet a full disk, which would end its node.
//!
//! An erasure copies one file at a time. So the reserve grows beyond its base size with the largest file of a collection.

mod pieces;
mod vfs;

use std::io;
use std::path::Path;
use std::sync::Arc;

use self::pieces::{Piece, Pieces, total_bytes};
use super::free_space::FreeSpaceProbe;
use super::{Vfs, is_disk_full};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::Random;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};

pub use self::pieces::{RESERVE_DIR, SINGLE_RESERVE_FILE};
pub use self::vfs::ReserveVfs;

/// The largest piece. Another program can take the unused rest of a deleted one.
const PIECE_BYTES_MAX: u64 = 1 << 20;
const PAGE_BYTES: u64 = 4 << 10;

/// The sizes of a reserve, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReserveSizes {
    /// The size of the reserve while all files are small.
    pub base_bytes: u64,
    /// The free space that new records must leave besides the reserve.
    pub free_bytes_min: u64,
    /// The most by which a log grows ahead of its entries.
    pub log_growth_bytes: u64,
}

/// A kind of write. Its value is the number of sixteenths of the base size that it must leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReserveUse {
    /// A write to a large file outside the log.
    LargeFile = 10,
    /// An entry that this node commits or proposes.
    NewEntry = 9,
    /// An entry from the leader. It may use more, so that a leader stops before its followers.
    ReplicatedEntry = 8,
    /// A write to a small file, such as a restart point.
    SmallFile = 7,
    /// A write to the log. Its entries were checked before.
    LogFile = 0,
}

/// The reserve of one folder. All groups of a node share it.
#[derive(Debug)]
pub struct DiskReserve {
    /// Their file system is the one below [`ReserveVfs`].
    pieces: Pieces,
    random: Arc<dyn Random>,
    sizes: ReserveSizes,
    /// The size that the last process has left.
    initial_bytes: u64,
    /// Held while the pieces and the next two fields change.
    pieces_lock: Mutex<()>,
    /// The size of all pieces.
    held_bytes: AtomicU64,
    /// The size at which the reserve is whole. It is 0 while the database opens, so recovery can use nearly all.
    whole_bytes: AtomicU64,
    /// The size to which it grows when there is space.
    target_bytes: AtomicU64,
    /// The highest target. It is lower on a disk that is smaller than it reports.
    target_bytes_max: AtomicU64,
    /// What the system has said when a write has last found no space.
    shortage: Mutex<String>,
    free_space: FreeSpaceProbe,
}

impl DiskReserve {
    /// Finds the reserve of the folder `dir`, which may not exist yet. Changes no file.
    pub fn new(
        vfs: Arc<dyn Vfs>,
        random: Arc<dyn Random>,
        dir: &Path,
        sizes: ReserveSizes,
    ) -> Result<Self> {
        let initial_bytes = Self::stored_bytes(&vfs, dir)?.unwrap_or(0);
        let reserve = DiskReserve {
            pieces: Pieces { vfs, dir: dir.to_owned() },
            random,
            sizes,
            initial_bytes,
            pieces_lock: Mutex::default(),
            held_bytes: AtomicU64::new(initial_bytes),
            whole_bytes: AtomicU64::new(0),
            target_bytes: AtomicU64::new(sizes.base_bytes),
            target_bytes_max: AtomicU64::new(u64::MAX),
            shortage: Mutex::default(),
            free_space: FreeSpaceProbe::default(),
        };
        // Note the first report.
        reserve.free_bytes();
        Ok(reserve)
    }

    /// Returns the size of the reserve in `dir`, if there is one.
    pub fn stored_bytes(vfs: &Arc<dyn Vfs>, dir: &Path) -> Result<Option<u64>> {
        let pieces = Pieces { vfs: vfs.clone(), dir: dir.to_owned() };
        pieces.stored_bytes().during("list", &pieces.folder())
    }

    /// The free space that new records must leave besides the reserve.
    pub fn free_bytes_min(&self) -> u64 {
        self.sizes.free_bytes_min
    }

    /// Returns the free space, if the file system seems to know it.
    pub fn free_bytes(&self) -> Option<u64> {
        self.free_space.free_bytes(&*self.pieces.vfs, &self.pieces.dir)
    }

    /// Lets the reserve grow, so that an erasure can copy a file of `file_bytes`.
    pub fn cover_file(&self, file_bytes: u64) {
        // Large files may use three eighths of the base size. One of these is left for the files that change with it.
        let missing_bytes = file_bytes.saturating_sub(self.sizes.base_bytes / 4);
        let bytes = self.sizes.base_bytes + missing_bytes.next_multiple_of(self.piece_bytes());
        self.target_bytes.fetch_max(bytes, Ordering::Relaxed);
    }

    /// Whether the reserve has all the space back that it has given to other writes.
    pub fn is_whole(&self) -> bool {
        self.held_bytes() >= self.whole_bytes.load(Ordering::Relaxed)
    }

    /// Whether [`DiskReserve::refill`] has nothing to do.
    pub fn has_target_size(&self) -> bool {
        self.is_whole() && self.held_bytes() >= self.target_bytes()
    }

    /// Fails with `storage_full` unless the reserve is whole.
    pub fn check_whole(&self) -> Result<()> {
        if self.is_whole() {
            return Ok(());
        }
        let shortage = self.shortage.lock().clone();
        let detail = format!(
            "the disk is full ({shortage}), and the server uses its reserve; free some space, or purge a collection"
        );
        Err(Error::new(Code::StorageFull, detail))
    }

    /// The part of the reserve that this kind of write can still use.
    pub fn usable_bytes(&self, usage: ReserveUse) -> u64 {
        self.held_bytes().saturating_sub(self.kept_bytes(usage))
    }

    /// Fails with `storage_full` unless log entries of `bytes` fit into their part of the reserve, the space that the log
    /// has allocated ahead, and the free space. Usually the first is enough, and then there is no system call.
    pub fn check_entries_fit(
        &self,
        usage: ReserveUse,
        bytes: u64,
        log_preallocated_bytes: impl FnOnce() -> u64,
    ) -> Result<()> {
        let missing_bytes = (self.kept_bytes(usage) + bytes).saturating_sub(self.held_bytes());
        if missing_bytes == 0 {
            return Ok(());
        }
        let missing_bytes = missing_bytes.saturating_sub(log_preallocated_bytes());
        let fits = missing_bytes == 0
            || self.free_bytes().map_or(self.is_whole(), |free_bytes| free_bytes >= missing_bytes);
        match fits {
            true => Ok(()),
            false => Err(Error::new(
                Code::StorageFull,
                format!(
                    "the disk is full, and its reserve has no space for log entries of {bytes} bytes; free some space"
                ),
            )),
        }
    }

    /// Takes back the space that recovery has used, as far as it is free again. The result counts as whole. So after a
    /// restart, a part of it is usable again.
    pub fn finish_opening(&self) -> Result<()> {
        let _guard = self.pieces_lock.lock();
        self.pieces
            .delete_single_file()
            .during("delete", &self.pieces.dir.join(SINGLE_RESERVE_FILE))?;
        self.grow_to(self.initial_bytes)?;
        self.whole_bytes.store(self.held_bytes(), Ordering::Relaxed);
        self.enlarge()
    }

    /// Lets the reserve grow again, as far as the disk has space.
    pub fn refill(&self) -> Result<()> {
        let _guard = self.pieces_lock.lock();
        self.grow_to(self.whole_bytes.load(Ordering::Relaxed))?;
        if self.is_whole() { self.enlarge() } else { Ok(()) }
    }

    /// Takes back the space of a file that was just deleted, before another program takes it.
    fn reclaim(&self) -> Result<()> {
        let size_bytes = match self.whole_bytes.load(Ordering::Relaxed) {
            0 => self.initial_bytes,
            whole_bytes => whole_bytes,
        };
        if self.held_bytes() >= size_bytes {
            return Ok(());
        }
        let _guard = self.pieces_lock.lock();
        self.grow_to(size_bytes)
    }

    /// Lets a whole reserve grow to its target size, unless this would take most of the free space.
    fn enlarge(&self) -> Result<()> {
        let old_bytes = self.held_bytes();
        let target_bytes = self.target_bytes();
        let missing_bytes = target_bytes.saturating_sub(old_bytes);
        if missing_bytes == 0 || self.free_bytes().is_some_and(|free| free / 2 < missing_bytes) {
            return Ok(());
        }
        self.grow_to(target_bytes)?;
        if (old_bytes + 1..target_bytes).contains(&self.held_bytes()) {
            // The disk is smaller than it reports, for example because of a quota. Leave most of it to the records.
            let reduced_bytes = old_bytes + (self.held_bytes() - old_bytes) / 4;
            self.delete_pieces(u64::MAX, reduced_bytes).during("delete", &self.pieces.folder())?;
            self.target_bytes_max.store(self.held_bytes(), Ordering::Relaxed);
        }
        self.whole_bytes.store(self.held_bytes(), Ordering::Relaxed);
        Ok(())
    }

    /// Adds pieces up to `size_bytes`, or until the disk is full.
    fn grow_to(&self, size_bytes: u64) -> Result<()> {
        let folder = self.pieces.folder();
        let pieces = self.pieces.list().during("list", &folder)?;
        let old_bytes = total_bytes(&pieces);
        self.held_bytes.store(old_bytes, Ordering::Relaxed);
        let mut number = pieces.last().map_or(0, |piece| piece.number + 1);
        // Zeros would take no space on a file system that compresses.
        let mut content =
            vec![0; self.piece_bytes().min(size_bytes.saturating_sub(old_bytes)) as usize];
        self.random.fill(&mut content);
        while self.held_bytes() < size_bytes {
            let bytes = self.piece_bytes().min(size_bytes - self.held_bytes());
            match self.pieces.create(Piece { number, bytes }, &content) {
                Err(error) if self.note_shortage(&error) => break,
                result => result.during("write", &folder)?,
            }
            self.held_bytes.fetch_add(bytes, Ordering::Relaxed);
            number += 1;
        }
        if self.held_bytes() > old_bytes {
            self.pieces.sync(&folder).during("sync", &folder)?;
        }
        Ok(())
    }

    /// Runs `write`, which needs about `bytes`. While the disk is full, gives it space of the reserve and runs it again.
    fn retry_with_space<T>(
        &self,
        usage: ReserveUse,
        bytes: u64,
        write: impl Fn() -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            match write() {
                Err(error) if self.note_shortage(&error) && self.release(usage, bytes)? => {}
                result => return result,
            }
        }
    }

    /// Returns whether `error` says that the disk is full, and keeps its text then.
    fn note_shortage(&self, error: &io::Error) -> bool {
        if is_disk_full(error) {
            *self.shortage.lock() = error.to_string();
        }
        is_disk_full(error)
    }

    /// Frees about `bytes`. Returns false if the reserve has nothing left for this kind of write.
    fn release(&self, usage: ReserveUse, bytes: u64) -> io::Result<bool> {
        let _guard = self.pieces_lock.lock();
        let is_released = self.pieces.delete_single_file()?
            | self.delete_pieces(bytes.max(1), self.kept_bytes(usage))?;
        // A full disk has reported 0 so far. Now it shows whether it knows its free space.
        self.free_bytes();
        Ok(is_released)
    }

    /// Deletes pieces until `wanted_bytes` are free, but leaves `kept_bytes`. Returns whether it has deleted one.
    fn delete_pieces(&self, wanted_bytes: u64, kept_bytes: u64) -> io::Result<bool> {
        let mut pieces = self.pieces.list()?;
        let (old_bytes, old_count) = (total_bytes(&pieces), pieces.len());
        self.held_bytes.store(old_bytes, Ordering::Relaxed);
        while old_bytes - self.held_bytes() < wanted_bytes
            && let Some(piece) = pieces.pop_if(|it| self.held_bytes() - it.bytes >= kept_bytes)
        {
            self.pieces.delete(piece)?;
            self.held_bytes.fetch_sub(piece.bytes, Ordering::Relaxed);
        }
        if pieces.len() < old_count {
            self.pieces.sync(&self.pieces.folder())?;
        }
        Ok(pieces.len() < old_count)
    }

    /// The part of the reserve that this kind of write must leave.
    fn kept_bytes(&self, usage: ReserveUse) -> u64 {
        let base_bytes = self.whole_bytes.load(Ordering::Relaxed).min(self.sizes.base_bytes);
        match usage {
            ReserveUse::LogFile => 0,
            _ => (base_bytes / 16 * usage as u64).max(self.sizes.log_growth_bytes),
        }
    }

    fn held_bytes(&self) -> u64 {
        self.held_bytes.load(Ordering::Relaxed)
    }

    fn target_bytes(&self) -> u64 {
        self.target_bytes.load(Ordering::Relaxed).min(self.target_bytes_max.load(Ordering::Relaxed))
    }

    fn piece_bytes(&self) -> u64 {
        (self.sizes.base_bytes / 40).next_multiple_of(PAGE_BYTES).clamp(PAGE_BYTES, PIECE_BYTES_MAX)
    }
}
