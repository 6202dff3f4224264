//! An in-memory disk that simulates the faults of real disks: lost, torn and falsely acknowledged
//! writes. All of them are determined by a seed.
//!
//! ```text
//!   process ──write──▶ page cache ──sync_data──▶ medium     per file: pending changes in order
//!           ──create, rename, unlink──▶ entries ──sync_dir──▶ medium      entries are of folders
//!                                   │
//!                  crash_image(mode, seed): medium + some pending changes = a new disk
//! ```
//!
//! A [`SimDisk`] stores the state that processes see, the state on the medium, and all changes
//! between them in order. `crash_image` builds a new disk as it may look after a power loss. It
//! does not change the original disk, so each moment can give one image per seed.
//! `process_crash_image` simulates `kill -9`: all written data is still visible, but unsynced data
//! can still be lost.
//!
//! All operations that change something are counted. A test has two ways to use this:
//! - Run the workload once to count the operations, then once more per operation with a power loss
//!   (`crash_at_op`) or a fault (`fail_at_op`) at that operation.
//! - Run the workload once, with an observer that takes images before every operation.
//!
//! Guarantees, each with its own test:
//! - Bytes synced under a synced name survive every mode except `LostSyncs`.
//! - A renamed file is found under its old or its new name.
//! - The same seed gives the same image.
//!
//! All paths start at one root, so `db` and `/db` are the same. As on real systems, a lock belongs
//! to the handle that acquired it, so it also excludes others in the same process.

mod crash;
mod directory_tree;
mod fault;
mod file;
mod vfs;

#[cfg(test)]
mod contract_tests;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::host::sync::Mutex;

pub use self::crash::{CrashMode, SECTOR_BYTES};
pub use self::fault::{DiskFault, DiskOp, DiskOpKind};

use self::directory_tree::{DirectoryTree, InodeId};
use self::fault::FaultInjector;
use super::paged_content::check_file_size_limit;
use super::{FileAccess, Vfs};

/// A function that is called before every counted operation that changes something. It may take
/// images and read files, but must not change the disk.
pub type DiskObserver = Arc<dyn Fn(&SimDisk, &DiskOp) + Send + Sync>;

/// A simulated disk. Clones share the same disk.
#[derive(Clone)]
pub struct SimDisk {
    shared: Arc<SimDiskInner>,
}

struct SimDiskInner {
    /// One lock for all files and faults, so that the operations have a total order.
    state: Mutex<SimDiskState>,
    /// Called without the lock of `state`, so that it can take crash images.
    observer: Mutex<Option<DiskObserver>>,
}

/// The content and the faults of a disk, guarded by `SimDiskInner::state`.
struct SimDiskState {
    /// The files and folders: as processes see them, and as they are on the medium.
    tree: DirectoryTree,
    /// Counts the operations, and injects the faults.
    injector: FaultInjector,
    /// The files that are locked. A crash image has none.
    locks: BTreeSet<InodeId>,
    /// The free space that the disk reports. It does not limit writes.
    free_bytes: Option<u64>,
    /// The space for all files. `None` if it has no limit.
    capacity_bytes: Option<u64>,
    /// Distinguishes its folders from those of its copies.
    volume_id: u64,
}

impl SimDiskState {
    /// The part of the capacity that no file takes.
    fn unused_bytes(&self) -> Option<u64> {
        Some(self.capacity_bytes?.saturating_sub(self.tree.used_bytes()))
    }

    /// Returns a disk with these files, on the same volume.
    fn image(&self, tree: DirectoryTree) -> SimDisk {
        let image = SimDisk::with_tree(tree, self.volume_id);
        image.set_capacity(self.capacity_bytes);
        image
    }
}

impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.shared.state.lock();
        write!(
            f,
            "SimDisk({} files, {} operations)",
            state.tree.files.len(),
            state.injector.op_count
        )
    }
}

impl Default for SimDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl SimDisk {
    /// Creates a disk that has only the root folder.
    pub fn new() -> Self {
        Self::with_tree(DirectoryTree::new(), 0)
    }

    fn with_tree(tree: DirectoryTree, volume_id: u64) -> Self {
        let state = SimDiskState {
            tree,
            injector: FaultInjector::default(),
            locks: BTreeSet::new(),
            free_bytes: None,
            capacity_bytes: None,
            volume_id,
        };
        let shared = SimDiskInner { state: Mutex::new(state), observer: Mutex::new(None) };
        SimDisk { shared: Arc::new(shared) }
    }

    /// Creates a disk with a durable copy of the folder `dir` of `vfs`, under the same path.
    pub fn load_from(vfs: &dyn Vfs, dir: &Path) -> io::Result<Self> {
        let disk = SimDisk::new();
        let mut folders = vec![dir.to_owned()];
        while let Some(folder) = folders.pop() {
            disk.shared.state.lock().tree.create_durable_dir(&folder)?;
            for entry in vfs.list(&folder)? {
                let path = folder.join(&entry.name);
                if entry.is_dir {
                    folders.push(path);
                    continue;
                }
                let file = vfs.open(&path, FileAccess::Read)?;
                let mut bytes = vec![0; check_file_size_limit(Some(file.size()?))? as usize];
                file.read_exact_at(&mut bytes, 0)?;
                disk.shared.state.lock().tree.write_durable(&path, &bytes)?;
            }
        }
        Ok(disk)
    }

    /// Number of operations counted so far, including failed ones. The next operation gets this
    /// number.
    pub fn op_count(&self) -> u64 {
        self.shared.state.lock().injector.op_count
    }

    /// Sets whether opening, reading and listing are also counted, so that they can be made to
    /// fail.
    pub fn set_reads_can_fail(&self, should_count: bool) {
        self.shared.state.lock().injector.should_count_reads = should_count;
    }

    /// Simulates a power loss at operation `op_index`. This operation and all later calls fail.
    pub fn crash_at_op(&self, op_index: u64) {
        self.shared.state.lock().injector.crash_op_index = Some(op_index);
    }

    /// Injects a fault at operation `op_index`. Several faults can be set.
    pub fn fail_at_op(&self, op_index: u64, fault: DiskFault) {
        self.shared.state.lock().injector.faults.push((op_index, fault));
    }

    /// Removes all faults, including a full disk and permanent errors. A power loss remains.
    pub fn clear_faults(&self) {
        let mut state = self.shared.state.lock();
        state.injector.faults.clear();
        state.injector.is_disk_full = false;
    }

    /// Sets the result of `free_bytes`, unless a `NoSpace` fault is active. This does not limit
    /// writes. The disk then reports no size.
    pub fn set_free_bytes(&self, free: Option<u64>) {
        self.shared.state.lock().free_bytes = free;
    }

    /// Limits the space for all files. Each takes whole pages. Images have the same capacity.
    pub fn set_capacity(&self, capacity_bytes: Option<u64>) {
        self.shared.state.lock().capacity_bytes = capacity_bytes;
    }

    /// Lets the file `path` take all space that is left, as another program would.
    ///
    /// # Panics
    /// If the disk has no capacity, or if the file cannot be written.
    pub fn fill_with_file(&self, path: impl AsRef<Path>) {
        let path = path.as_ref();
        let fill = || {
            let file =
                self.open(path, FileAccess::ReadWrite).or_else(|_| self.create(path, false))?;
            let unused_bytes = self.shared.state.lock().unused_bytes().expect("a capacity is set");
            file.set_len(file.size()? + unused_bytes)?;
            file.sync_data()?;
            self.sync_dir(path.parent().unwrap_or(path))
        };
        fill().unwrap_or_else(|error| panic!("filling {}: {error}", path.display()));
    }

    /// Creates a new disk as this one may look after a power loss at this moment. The new disk has
    /// no locks, no pending changes and no faults.
    pub fn crash_image(&self, mode: CrashMode, seed: u64) -> SimDisk {
        let state = self.shared.state.lock();
        state.image(crash::build_crash_image(&state.tree, mode, seed))
    }

    /// Creates a new disk as this one looks after its processes were killed. All written data is
    /// visible, and unsynced data can still be lost in a power loss. There are no locks.
    pub fn process_crash_image(&self) -> SimDisk {
        let state = self.shared.state.lock();
        let mut tree = state.tree.clone();
        tree.files.values_mut().for_each(|file| file.handle_count = 0);
        state.image(tree)
    }

    /// Makes its folders differ from those of disks with another number, as copied folders do. Images keep the number,
    /// which is 0 at first.
    pub fn set_volume_id(&self, volume_id: u64) {
        self.shared.state.lock().volume_id = volume_id;
    }

    /// Starts a new trace, or stops tracing.
    pub fn record_trace(&self, should_record: bool) {
        self.shared.state.lock().injector.trace = should_record.then(Vec::new);
    }

    /// Returns the operations that succeeded since `record_trace(true)`, in order.
    pub fn trace(&self) -> Vec<DiskOp> {
        self.shared.state.lock().injector.trace.clone().unwrap_or_default()
    }

    /// Sets the observer.
    pub fn set_observer(&self, observer: Option<DiskObserver>) {
        *self.shared.observer.lock() = observer;
    }

    /// Returns the content of a file.
    ///
    /// # Panics
    /// If the file does not exist.
    pub fn read_file(&self, path: impl AsRef<Path>) -> Vec<u8> {
        let path = path.as_ref();
        let state = self.shared.state.lock();
        let result =
            state.tree.find_file(path).map(|inode| state.tree.files[&inode].page_cache.to_bytes());
        result.unwrap_or_else(|error| panic!("reading {}: {error}", path.display()))
    }

    /// Creates or replaces a file directly on the medium. The file and its folders are durable at
    /// once.
    ///
    /// # Panics
    /// If the path is a folder, or if one of its parents is a file.
    pub fn write_file(&self, path: impl AsRef<Path>, bytes: impl AsRef<[u8]>) {
        let path = path.as_ref();
        let result = self.shared.state.lock().tree.write_durable(path, bytes.as_ref());
        result.unwrap_or_else(|error| panic!("writing {}: {error}", path.display()));
    }

    /// Flips the bits `mask` of the byte at `offset` to simulate bit rot. Does nothing beyond the
    /// end.
    ///
    /// # Panics
    /// If the file does not exist.
    pub fn flip_bits(&self, path: impl AsRef<Path>, offset: u64, mask: u8) {
        let path = path.as_ref();
        let mut state = self.shared.state.lock();
        let result = state.tree.find_file(path).and_then(|inode| state.tree.file_mut(inode));
        result
            .unwrap_or_else(|error| panic!("flipping {}: {error}", path.display()))
            .flip_bits(offset, mask);
    }

    /// Returns the paths of all files, sorted.
    pub fn files(&self) -> Vec<PathBuf> {
        let state = self.shared.state.lock();
        let mut files = Vec::new();
        let mut folders = vec![PathBuf::from("/")];
        while let Some(folder) = folders.pop() {
            for entry in state.tree.list(&folder).unwrap_or_default() {
                let path = folder.join(&entry.name);
                if entry.is_dir { folders.push(path) } else { files.push(path) }
            }
        }
        files.sort();
        files
    }
}
