//! The disk reserve of a server: a file that holds space which no other program can take.
//!
//! If a write in the database's folder finds the disk full, [`ReserveVfs`] shortens the file and repeats the write.
//! New records are refused until the file is whole again. So the space goes to erasures, purges, the audit log and
//! the next start. These stop one after the other, which always leaves some space to the log:
//!
//! | part of the file that is left | what stops |
//! |---|---|
//! | less than all | new records, columns, maps and the building of indexes |
//! | 10/16 | writes to large files, except the log |
//! | 9/16 | new log entries |
//! | 8/16 | entries from the leader |
//! | 7/16 | writes to small files, with which a logged purge is completed |
//!
//! The rest is for Raft's votes, and for the copy of the newest log segment that recovery makes. So a Raft log
//! does not meet a full disk, which would end its node.

mod vfs;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use super::if_exists::if_exists;
use super::{FileAccess, Vfs, VfsFile, is_disk_full};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::Random;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicBool, AtomicU64, Ordering};

pub use self::vfs::ReserveVfs;

/// The name of the file in the database's folder.
pub const RESERVE_FILE: &str = "reserve";
/// The file grows and shrinks in steps of at most this size. Another program can take the unused rest of a step.
const STEP_BYTES_MAX: u64 = 256 << 10;
const PAGE_BYTES: u64 = 4 << 10;

/// The sizes of a reserve, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReserveSizes {
    /// The size of the file.
    pub file_bytes: u64,
    /// The free space that new records must leave besides the file.
    pub free_bytes_min: u64,
    /// The most by which a log grows ahead of its entries.
    pub log_growth_bytes: u64,
}

/// A kind of write. Its value is the number of sixteenths of the file that it must leave.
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
    /// The file system below [`ReserveVfs`].
    vfs: Arc<dyn Vfs>,
    random: Arc<dyn Random>,
    dir: PathBuf,
    sizes: ReserveSizes,
    /// The size that the last process has left.
    initial_bytes: u64,
    /// Held while the file and the next three fields change.
    file_lock: Mutex<()>,
    /// The size of the file.
    held_bytes: AtomicU64,
    /// The size at which the file is whole. It is 0 while the database opens, so recovery can use nearly all.
    whole_bytes: AtomicU64,
    /// The size to which the file grows when there is space.
    target_bytes: AtomicU64,
    /// The free space that the file system has reported first.
    first_free_bytes: OnceLock<u64>,
    /// Whether it has reported another number since.
    has_free_space_changed: AtomicBool,
}

impl DiskReserve {
    /// Finds the reserve of the folder `dir`, which may not exist yet. Changes no file.
    pub fn new(
        vfs: Arc<dyn Vfs>,
        random: Arc<dyn Random>,
        dir: &Path,
        sizes: ReserveSizes,
    ) -> Result<Self> {
        let initial_bytes = Self::stored_bytes(&*vfs, dir)?.unwrap_or(0);
        let reserve = DiskReserve {
            vfs,
            random,
            dir: dir.to_owned(),
            sizes,
            initial_bytes,
            file_lock: Mutex::default(),
            held_bytes: AtomicU64::new(initial_bytes),
            whole_bytes: AtomicU64::new(0),
            target_bytes: AtomicU64::new(sizes.file_bytes),
            first_free_bytes: OnceLock::new(),
            has_free_space_changed: AtomicBool::new(false),
        };
        // Note the first report.
        reserve.free_bytes();
        Ok(reserve)
    }

    /// Returns the size of the reserve file in `dir`, if there is one.
    pub fn stored_bytes(vfs: &dyn Vfs, dir: &Path) -> Result<Option<u64>> {
        let path = dir.join(RESERVE_FILE);
        let size = vfs.open(&path, FileAccess::Read).and_then(|file| file.size());
        if_exists(size).during("open", &path)
    }

    /// The free space that new records must leave besides the file.
    pub fn free_bytes_min(&self) -> u64 {
        self.sizes.free_bytes_min
    }

    /// Returns the free space, if the file system seems to know it. Some report an error or always the same number.
    /// There, only a failed write shows that the disk is full.
    pub fn free_bytes(&self) -> Option<u64> {
        let free_bytes = self.vfs.free_bytes(&self.dir).ok().flatten()?;
        if *self.first_free_bytes.get_or_init(|| free_bytes) != free_bytes {
            self.has_free_space_changed.store(true, Ordering::Relaxed);
        }
        self.has_free_space_changed.load(Ordering::Relaxed).then_some(free_bytes)
    }

    /// Whether the file has all the space back that it has given to other writes.
    pub fn is_whole(&self) -> bool {
        self.held_bytes() >= self.whole_bytes.load(Ordering::Relaxed)
    }

    /// Whether [`DiskReserve::refill`] has nothing to do.
    pub fn has_target_size(&self) -> bool {
        self.is_whole() && self.held_bytes() >= self.target_bytes.load(Ordering::Relaxed)
    }

    /// Fails with `storage_full` unless the file is whole.
    pub fn check_whole(&self) -> Result<()> {
        match self.is_whole() {
            true => Ok(()),
            false => Err(Error::new(
                Code::StorageFull,
                "the disk is full, and the server uses its reserve; free some space, or purge a collection",
            )),
        }
    }

    /// The part of the file that this kind of write can still use.
    pub fn usable_bytes(&self, usage: ReserveUse) -> u64 {
        self.held_bytes().saturating_sub(self.kept_bytes(usage))
    }

    /// Fails with `storage_full` unless log entries of `bytes` fit into their part of the file, the space that the log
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

    /// Takes back the space that recovery has used, as far as it is free again. The resulting file counts as whole.
    /// So after a restart, a part of it is usable again.
    pub fn finish_opening(&self) -> Result<()> {
        let _guard = self.file_lock.lock();
        self.grow_to(self.initial_bytes.min(self.sizes.file_bytes))?;
        self.whole_bytes.store(self.held_bytes(), Ordering::Relaxed);
        self.enlarge()
    }

    /// Lets the file grow again, as far as the disk has space.
    pub fn refill(&self) -> Result<()> {
        let _guard = self.file_lock.lock();
        self.grow_to(self.whole_bytes.load(Ordering::Relaxed))?;
        if self.is_whole() { self.enlarge() } else { Ok(()) }
    }

    /// Takes back the space of a file that was just deleted, before another program takes it.
    fn reclaim(&self) -> Result<()> {
        let size_bytes = match self.whole_bytes.load(Ordering::Relaxed) {
            0 => self.initial_bytes.min(self.sizes.file_bytes),
            whole_bytes => whole_bytes,
        };
        if self.held_bytes() >= size_bytes {
            return Ok(());
        }
        let _guard = self.file_lock.lock();
        self.grow_to(size_bytes)
    }

    /// Lets a whole file grow to its target size, unless this would take most of the free space.
    fn enlarge(&self) -> Result<()> {
        let old_bytes = self.held_bytes();
        let target_bytes = self.target_bytes.load(Ordering::Relaxed);
        let missing_bytes = target_bytes.saturating_sub(old_bytes);
        if missing_bytes == 0 || self.free_bytes().is_some_and(|free| free / 2 < missing_bytes) {
            return Ok(());
        }
        self.grow_to(target_bytes)?;
        if (old_bytes + 1..target_bytes).contains(&self.held_bytes()) {
            // The disk is smaller than it reports, for example because of a quota. Leave most of it to the records.
            let reduced_bytes = old_bytes + (self.held_bytes() - old_bytes) / 4;
            let cut = self.open_file().and_then(|file| self.cut(&*file, reduced_bytes));
            cut.during("cut", &self.path())?;
            self.target_bytes.store(reduced_bytes, Ordering::Relaxed);
        }
        self.whole_bytes.store(self.held_bytes(), Ordering::Relaxed);
        Ok(())
    }

    /// Extends the file to `size_bytes`, or until the disk is full.
    fn grow_to(&self, size_bytes: u64) -> Result<()> {
        if self.held_bytes() >= size_bytes {
            return Ok(());
        }
        match self.append_up_to(size_bytes) {
            Err(error) if is_disk_full(&error) => Ok(()),
            result => result.during("write", &self.path()),
        }
    }

    fn append_up_to(&self, size_bytes: u64) -> io::Result<()> {
        let file = match if_exists(self.open_file())? {
            Some(file) => file,
            None => {
                let file = self.vfs.create(&self.path(), false)?;
                self.vfs.sync_dir(&self.dir)?;
                file
            }
        };
        // Zeros would take no space on a file system that compresses.
        let mut step = vec![0; self.step_bytes() as usize];
        self.random.fill(&mut step);
        let old_bytes = file.size()?;
        let mut end_bytes = old_bytes;
        while end_bytes < size_bytes {
            let count = (size_bytes - end_bytes).min(step.len() as u64);
            match file.write_all_at(&step[..count as usize], end_bytes) {
                Ok(()) => end_bytes += count,
                Err(error) if is_disk_full(&error) => {
                    file.set_len(end_bytes)?;
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        // Some file systems report a full disk only at the sync.
        if end_bytes > old_bytes
            && let Err(error) = file.sync_data()
        {
            return self.cut(&*file, old_bytes).and(Err(error));
        }
        self.held_bytes.store(end_bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Runs `write`, which needs about `bytes`. While the disk is full, gives it space of the file and runs it again.
    fn retry_with_space<T>(
        &self,
        usage: ReserveUse,
        bytes: u64,
        write: impl Fn() -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            match write() {
                Err(error) if is_disk_full(&error) && self.release(usage, bytes)? => {}
                result => return result,
            }
        }
    }

    /// Shortens the file by about `bytes`. Returns false if it has nothing left for this kind of write.
    fn release(&self, usage: ReserveUse, bytes: u64) -> io::Result<bool> {
        let _guard = self.file_lock.lock();
        // The file is opened each time, so an operator who deletes it gets its space.
        let Some(file) = if_exists(self.open_file())? else {
            self.held_bytes.store(0, Ordering::Relaxed);
            return Ok(false);
        };
        self.held_bytes.store(file.size()?, Ordering::Relaxed);
        let wanted_bytes = bytes.max(1).next_multiple_of(self.step_bytes());
        let released_bytes = wanted_bytes.min(self.usable_bytes(usage));
        if released_bytes == 0 {
            return Ok(false);
        }
        self.cut(&*file, self.held_bytes() - released_bytes)?;
        // A full disk has reported 0 so far. Now it shows whether it knows its free space.
        self.free_bytes();
        Ok(true)
    }

    fn cut(&self, file: &dyn VfsFile, size_bytes: u64) -> io::Result<()> {
        file.set_len(size_bytes)?;
        self.held_bytes.store(size_bytes, Ordering::Relaxed);
        // A file system with a journal reuses the space only when the change is durable.
        file.sync_data()
    }

    /// The part of the file that this kind of write must leave.
    fn kept_bytes(&self, usage: ReserveUse) -> u64 {
        let share_bytes = self.whole_bytes.load(Ordering::Relaxed) / 16 * usage as u64;
        match usage {
            ReserveUse::LogFile => 0,
            _ => share_bytes.max(self.sizes.log_growth_bytes),
        }
    }

    fn held_bytes(&self) -> u64 {
        self.held_bytes.load(Ordering::Relaxed)
    }

    fn step_bytes(&self) -> u64 {
        (self.sizes.file_bytes / 64).next_multiple_of(PAGE_BYTES).clamp(PAGE_BYTES, STEP_BYTES_MAX)
    }

    fn path(&self) -> PathBuf {
        self.dir.join(RESERVE_FILE)
    }

    fn open_file(&self) -> io::Result<Arc<dyn VfsFile>> {
        self.vfs.open(&self.path(), FileAccess::ReadWrite)
    }
}
