//! A bounded pool of open files, so that thousands of collections can share a few hundred handles.
//!
//! The pool keeps one handle per path and closes the least recently used idle ones. It never closes
//! a handle that is in use. If all handles are in use, the pool exceeds its capacity and shrinks at
//! the next miss. A handle for writing also serves readers. If two callers request the same file at
//! the same time, it is opened once. Other files can be used while one is being opened.
//!
//! Rules for callers:
//! - Call `evict` before you unlink or rename a file, and request the path again only afterwards.
//! - Always use the same spelling of a path. Keys are compared as bytes, because comparing them as
//!   paths takes three times as long, and every read needs such a comparison.

mod shared_limit;

use std::collections::{HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};

use super::damage::DamageRegistry;
use super::{FileAccess, Vfs, VfsFile};
use crate::archive::Archive;
use crate::error::{Error, IoResultExt, Result};
use crate::host::non_blocking;
use crate::host::sync::{Condvar, Mutex};

pub use shared_limit::SharedFileLimit;

/// A bounded set of open files.
#[derive(Debug)]
pub struct FilePool {
    /// The file system on which the files are opened.
    vfs: Arc<dyn Vfs>,
    /// The number of handles above which idle ones are closed.
    capacity: usize,
    /// The limit for this and other pools, if there is a common one.
    shared_limit: Option<Arc<SharedFileLimit>>,
    /// Never held while a file is opened or closed, because both can be slow.
    state: Mutex<FilePoolState>,
    /// Notified whenever an open or create call has ended.
    open_finished: Condvar,
    /// Damage that was found in the files.
    damage_registry: DamageRegistry,
    /// The archive with the content of those files that are only stubs on the local disk.
    archive: OnceLock<Arc<Archive>>,
}

/// The handles of a pool, guarded by `FilePool::state`.
#[derive(Debug, Default)]
struct FilePoolState {
    /// The open handles by path. A handle is idle if this map has its only strong reference.
    files: HashMap<OsString, PooledFile>,
    /// Paths that are being opened. The mutex is not held during that time.
    opening_paths: HashSet<OsString>,
    /// Handles that left the pool while a caller used them. They count as open until they are
    /// dropped.
    detached: Vec<Weak<dyn VfsFile>>,
    /// Incremented with each use, to find the least recently used handles.
    use_counter: u64,
}

#[derive(Debug)]
struct PooledFile {
    file: Arc<dyn VfsFile>,
    access: FileAccess,
    last_use_tick: u64,
}

impl FilePool {
    /// Creates a pool for about `capacity` handles (at least one) on files of `vfs`.
    pub fn new(vfs: Arc<dyn Vfs>, capacity: usize) -> Self {
        let capacity = capacity.max(1);
        let state = Mutex::default();
        let open_finished = Condvar::new();
        let damage_registry = DamageRegistry::default();
        FilePool {
            vfs,
            capacity,
            shared_limit: None,
            state,
            open_finished,
            damage_registry,
            archive: OnceLock::new(),
        }
    }

    /// Returns the file at `path`, open at least for `access`. Fails with `storage_failed` if it is
    /// missing.
    pub fn get(&self, path: &Path, access: FileAccess) -> Result<Arc<dyn VfsFile>> {
        self.get_or_open_wrapped(path, access, Ok)
    }

    /// Like [`FilePool::get`]. If the file has to be opened, the pool keeps the handle that `wrap` makes of it.
    pub fn get_or_open_wrapped(
        &self,
        path: &Path,
        access: FileAccess,
        wrap: impl Fn(Arc<dyn VfsFile>) -> Result<Arc<dyn VfsFile>>,
    ) -> Result<Arc<dyn VfsFile>> {
        let mut state = self.state.lock();
        loop {
            if let Some(file) = state.find(path, access) {
                return Ok(file);
            }
            // The thread attempts a call that must not wait. It fails here, and is repeated on a thread that may wait.
            if non_blocking::is_attempt_active() {
                return Err(Error::storage("open", path, non_blocking::fail_attempt()));
            }
            if !state.opening_paths.contains(path.as_os_str()) {
                break;
            }
            self.open_finished.wait(&mut state);
        }
        state.opening_paths.insert(path.into());
        drop(state);
        let open = || wrap(self.vfs.open(path, access)?).map_err(io::Error::other);
        self.open_and_insert(path, access, open).during("open", path)
    }

    /// Creates the file `path`, opens it for reading and writing, and keeps its handle.
    pub fn create(&self, path: &Path, is_private: bool) -> Result<Arc<dyn VfsFile>> {
        let mut state = self.state.lock();
        while state.opening_paths.contains(path.as_os_str()) {
            self.open_finished.wait(&mut state);
        }
        state.opening_paths.insert(path.into());
        drop(state);
        self.open_and_insert(path, FileAccess::ReadWrite, || self.vfs.create(path, is_private))
            .during("create", path)
    }

    /// Removes the handle of `path` from the pool. It is closed as soon as no caller uses it.
    pub fn evict(&self, path: &Path) {
        let mut state = self.state.lock();
        // An open in progress would add the handle again after this call.
        while state.opening_paths.contains(path.as_os_str()) {
            self.open_finished.wait(&mut state);
        }
        let removed = state.files.remove(path.as_os_str());
        if let Some(removed) = &removed {
            state.track_detached(&removed.file);
        }
        drop(state);
    }

    /// Closes all handles that no caller uses.
    pub fn close_unused(&self) {
        self.close_own_idle_down_to(0);
    }

    /// Number of open handles, including those in use by callers.
    pub fn open_count(&self) -> usize {
        self.state.lock().open_count()
    }

    /// The file system on which the pool opens files.
    pub fn vfs(&self) -> &Arc<dyn Vfs> {
        &self.vfs
    }

    /// Sets the archive. Later calls have no effect.
    pub fn set_archive(&self, archive: &Arc<Archive>) {
        self.archive.get_or_init(|| archive.clone());
    }

    /// The archive, if it was set.
    pub fn archive(&self) -> Option<&Arc<Archive>> {
        self.archive.get()
    }

    /// Damaged files that were found by readers.
    pub fn damage_registry(&self) -> &DamageRegistry {
        &self.damage_registry
    }

    /// Frees a handle if needed, calls `open` for `path`, and adds the handle to the pool. The
    /// caller has added `path` to `opening_paths`.
    fn open_and_insert(
        &self,
        path: &Path,
        access: FileAccess,
        open: impl Fn() -> io::Result<Arc<dyn VfsFile>>,
    ) -> io::Result<Arc<dyn VfsFile>> {
        let _guard = OpeningGuard { pool: self, path };
        self.close_idle(self.capacity);
        let file = match open() {
            Err(error) if is_out_of_handles(&error) => {
                self.close_idle(0);
                open()?
            }
            result => result?,
        };
        let mut state = self.state.lock();
        let use_tick = state.next_use_tick();
        let pooled = PooledFile { file: file.clone(), access, last_use_tick: use_tick };
        let replaced = state.files.insert(path.into(), pooled);
        if let Some(replaced) = &replaced {
            state.track_detached(&replaced.file);
        }
        // Closing a file may be slow on a network file system, so it happens after the mutex is
        // released.
        drop(state);
        drop(replaced);
        Ok(file)
    }

    /// Closes idle handles, least recently used first, until at most `open_max` are open in all pools that share the
    /// limit.
    fn close_idle(&self, open_max: usize) {
        match &self.shared_limit {
            Some(shared) => shared.close_idle(open_max),
            None => self.close_own_idle_down_to(open_max),
        }
    }

    /// Closes idle handles of this pool, least recently used first, until at most `open_max` are open.
    fn close_own_idle_down_to(&self, open_max: usize) {
        let idle_files = self.state.lock().take_idle(open_max);
        drop(idle_files);
    }
}

/// Removes a path from `opening_paths` when dropped, so that waiting callers continue even after an error
/// or panic.
struct OpeningGuard<'a> {
    pool: &'a FilePool,
    path: &'a Path,
}

impl Drop for OpeningGuard<'_> {
    fn drop(&mut self) {
        self.pool.state.lock().opening_paths.remove(self.path.as_os_str());
        self.pool.open_finished.notify_all();
    }
}

impl FilePoolState {
    fn next_use_tick(&mut self) -> u64 {
        self.use_counter += 1;
        self.use_counter
    }

    fn find(&mut self, path: &Path, access: FileAccess) -> Option<Arc<dyn VfsFile>> {
        let use_tick = self.next_use_tick();
        let pooled = self.files.get_mut(path.as_os_str())?;
        if access == FileAccess::ReadWrite && pooled.access == FileAccess::Read {
            return None;
        }
        pooled.last_use_tick = use_tick;
        Some(pooled.file.clone())
    }

    /// Continues to count a handle that leaves the pool while a caller uses it.
    fn track_detached(&mut self, file: &Arc<dyn VfsFile>) {
        self.detached.retain(|file| file.strong_count() > 0);
        if Arc::strong_count(file) > 1 {
            self.detached.push(Arc::downgrade(file));
        }
    }

    fn open_count(&self) -> usize {
        let detached = self.detached.iter().filter(|file| file.strong_count() > 0).count();
        self.files.len() + self.opening_paths.len() + detached
    }

    /// Removes idle handles until at most `open_max` are open. If any has to be closed, an eighth of the pool is
    /// closed too, so that the search is not repeated at every miss.
    fn take_idle(&mut self, open_max: usize) -> Vec<Arc<dyn VfsFile>> {
        let excess = self.open_count().saturating_sub(open_max);
        if excess == 0 {
            return Vec::new();
        }
        // Handles are cloned only under the mutex, so a handle that is idle here stays idle until it
        // is removed. A ledger that remembers a weak reference may finish one more read with it.
        let mut idle: Vec<(u64, &OsStr)> = self
            .files
            .iter()
            .filter(|(_, pooled)| Arc::strong_count(&pooled.file) == 1)
            .map(|(path, pooled)| (pooled.last_use_tick, path.as_os_str()))
            .collect();
        idle.sort_unstable();
        let paths: Vec<OsString> =
            idle.into_iter().take(excess + open_max / 8).map(|(_, path)| path.to_owned()).collect();
        paths.iter().filter_map(|path| self.files.remove(path)).map(|pooled| pooled.file).collect()
    }
}

/// The errors of a process or a system that has run out of file handles: `EMFILE` and `ENFILE`, on Windows
/// `ERROR_TOO_MANY_OPEN_FILES`.
const OUT_OF_HANDLES_CODES: &[i32] = if cfg!(windows) { &[4] } else { &[24, 23] };

fn is_out_of_handles(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| OUT_OF_HANDLES_CODES.contains(&code))
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
