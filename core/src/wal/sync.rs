//! Syncs the log, from the writer's thread or another one. Only one sync of a log runs at a time.
//! If two ran at once and data was lost, the kernel would report the error to only one of them, and
//! the other would acknowledge lost data. After the first failure of any kind, nothing is written
//! or synced again.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::WalPosition;
use crate::disk::VfsFile;
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicBool, Ordering};

/// State that the writer shares with its sync handles.
#[derive(Debug, Default)]
pub(super) struct SharedSyncState {
    /// Held during each sync, because the kernel reports lost data to only one of two concurrent
    /// syncs.
    sync_lock: Mutex<()>,
    /// Set by the first failure, and never cleared. A failed sync sets it before it releases
    /// `sync_lock`, so the next sync sees it.
    has_failed: AtomicBool,
}

impl SharedSyncState {
    /// Returns an error if an earlier operation failed.
    pub fn check_not_poisoned(&self) -> Result<()> {
        if self.is_poisoned() {
            let detail =
                "an earlier write or sync of the log failed; reopen the database to recover";
            return Err(Error::new(Code::StorageFailed, detail));
        }
        Ok(())
    }

    pub fn is_poisoned(&self) -> bool {
        self.has_failed.load(Ordering::Acquire)
    }

    /// Poisons the log. The code is always `storage_failed`, also for a full disk, because freeing
    /// space does not help here.
    pub fn poison(&self, operation: &str, path: &Path, cause: io::Error) -> Error {
        self.has_failed.store(true, Ordering::Release);
        Error::storage(operation, path, io::Error::other(cause))
    }

    /// Runs one fdatasync. A failure poisons the log.
    pub fn sync(&self, file: &dyn VfsFile, path: &Path) -> Result<()> {
        let _guard = self.sync_lock.lock();
        self.check_not_poisoned()?;
        if seeded_bug!("skip_log_sync") {
            return Ok(());
        }
        let mut outcome = file.sync_data();
        if seeded_bug!("retry_fsync") && outcome.is_err() {
            outcome = file.sync_data();
        }
        if seeded_bug!("ignore_io_error") {
            outcome = Ok(());
        }
        outcome.map_err(|cause| self.poison("sync", path, cause))
    }
}

/// Syncs the frames that were written when the handle was created. It does not borrow the writer,
/// so the next group can be encoded and written at the same time.
///
/// After [`SyncHandle::sync`], pass [`SyncHandle::end`] to [`super::WalWriter::mark_synced`].
#[derive(Clone, Debug)]
pub struct SyncHandle {
    pub(super) sync_state: Arc<SharedSyncState>,
    pub(super) file: Arc<dyn VfsFile>,
    pub(super) path: PathBuf,
    pub(super) end: WalPosition,
}

impl SyncHandle {
    /// Makes everything before [`SyncHandle::end`] durable and returns that position. Older
    /// segments were already synced by the rotation. A failure poisons the writer.
    pub fn sync(&self) -> Result<WalPosition> {
        self.sync_state.sync(&*self.file, &self.path)?;
        Ok(self.end)
    }

    /// The end of the written frames when the handle was created.
    pub fn end(&self) -> WalPosition {
        self.end
    }
}
