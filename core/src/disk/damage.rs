//! Damaged files that were found while a database is in use. Readers report them here, and a worker rebuilds those
//! that can be rebuilt. Health reports list all of them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Serialize;

use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicBool, Ordering};

/// Damaged files that are remembered. A damaged disk may have many more.
const FILES_MAX: usize = 100;

/// Returns `None` instead of an error with the code `corrupt`.
pub(crate) fn none_if_corrupt<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.code() == Code::Corrupt => Ok(None),
        result => result.map(Some),
    }
}

/// A damaged file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DamagedFile {
    /// The file.
    pub file: PathBuf,
    /// The offset of the first fault found, if it is known.
    pub offset: Option<u64>,
    /// A readable description of this fault.
    pub what: String,
    /// Whether the file was rebuilt or corrected since.
    pub is_repaired: bool,
}

type Listener = Arc<dyn Fn() + Send + Sync>;

/// The damaged files of a database.
#[derive(Default)]
pub struct DamageRegistry {
    /// The damaged files, oldest first. Lock order: this mutex, then `taken_files`.
    files: Mutex<Vec<DamagedFile>>,
    /// Whether `files` has entries that [`DamageRegistry::take_next_damaged`] has not returned yet.
    has_new: AtomicBool,
    /// The files returned by [`DamageRegistry::take_next_damaged`].
    taken_files: Mutex<Vec<PathBuf>>,
    /// Called after each new damage, without any lock held.
    listener: Mutex<Option<Listener>>,
    /// The number of corrected errors in each file of a ledger.
    corrections: Mutex<BTreeMap<PathBuf, u64>>,
}

impl fmt::Debug for DamageRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.list()).finish()
    }
}

impl DamageRegistry {
    /// Sets a function that is called after each new damage.
    pub fn set_listener(&self, listener: Listener) {
        *self.listener.lock() = Some(listener);
    }

    /// Notes the file of an error with the code `corrupt`. Ignores other errors.
    pub fn report(&self, error: &Error) {
        let Some((file, offset)) =
            error.file_and_offset().filter(|_| error.code() == Code::Corrupt)
        else {
            return;
        };
        {
            let mut files = self.files.lock();
            if files.len() >= FILES_MAX || files.iter().any(|d| d.file == file && !d.is_repaired) {
                return;
            }
            // A file that is damaged again is listed once.
            files.retain(|damage| damage.file != file);
            let file = file.to_owned();
            let what = error.detail().to_owned();
            files.push(DamagedFile { file, offset, what, is_repaired: false });
        }
        self.has_new.store(true, Ordering::Release);
        let listener = self.listener.lock().clone();
        if let Some(listener) = listener {
            listener();
        }
    }

    /// Returns a file that was not returned before, unless it is repaired.
    pub fn take_next_damaged(&self) -> Option<DamagedFile> {
        if !self.has_new_damage() {
            return None;
        }
        let files = self.files.lock();
        let mut taken_paths = self.taken_files.lock();
        let next =
            files.iter().find(|damage| !damage.is_repaired && !taken_paths.contains(&damage.file));
        match next {
            Some(next) => taken_paths.push(next.file.clone()),
            None => self.has_new.store(false, Ordering::Release),
        }
        next.cloned()
    }

    /// Whether [`DamageRegistry::take_next_damaged`] may return a file.
    pub fn has_new_damage(&self) -> bool {
        self.has_new.load(Ordering::Acquire)
    }

    /// Marks the files for which `is_repaired` returns true as repaired.
    pub fn mark_repaired(&self, is_repaired: impl Fn(&Path) -> bool) {
        let mut files = self.files.lock();
        let mut taken_paths = self.taken_files.lock();
        for damage in files.iter_mut().filter(|damage| is_repaired(&damage.file)) {
            damage.is_repaired = true;
        }
        taken_paths.retain(|file| !is_repaired(file));
    }

    /// Removes files that were deleted.
    pub fn forget(&self, is_deleted: impl Fn(&Path) -> bool) {
        self.files.lock().retain(|damage| !is_deleted(&damage.file));
        self.taken_files.lock().retain(|file| !is_deleted(file));
    }

    /// All damaged files, in the order in which they were found. Repaired ones are included.
    pub fn list(&self) -> Vec<DamagedFile> {
        self.files.lock().clone()
    }

    /// Counts errors in `file` that were corrected.
    pub fn add_corrections(&self, file: &Path, count: u64) {
        *self.corrections.lock().entry(file.to_owned()).or_default() += count;
    }

    /// The number of corrected errors in the files below `dir`.
    pub fn corrections_in(&self, dir: &Path) -> u64 {
        self.corrections
            .lock()
            .iter()
            .filter(|(file, _)| file.starts_with(dir))
            .map(|(_, count)| count)
            .sum()
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn each_damaged_file_is_taken_once_until_it_is_repaired_and_damaged_again() {
        let registry = DamageRegistry::default();
        let first = Path::new("a/1");
        let second = Path::new("a/2");
        registry.report(&Error::new(Code::Corrupt, "no file is known"));
        registry.report(&Error::storage("read", first, std::io::Error::other("not damage")));
        assert_eq!(registry.take_next_damaged(), None);
        for (file, offset) in [(first, 7), (second, 8), (first, 9)] {
            registry.report(&Error::corrupt(file, offset, "wrong"));
        }
        let take_offset = || registry.take_next_damaged().map(|damage| damage.offset);
        assert_eq!(
            [take_offset(), take_offset(), take_offset()],
            [Some(Some(7)), Some(Some(8)), None]
        );
        registry.mark_repaired(|file| file == first);
        assert_eq!(take_offset(), None);
        registry.report(&Error::corrupt(first, 10, "wrong again"));
        assert_eq!([take_offset(), take_offset()], [Some(Some(10)), None]);
        let repaired_flags: Vec<bool> =
            registry.list().iter().map(|damage| damage.is_repaired).collect();
        assert_eq!(repaired_flags, [false, false]);
    }
}
