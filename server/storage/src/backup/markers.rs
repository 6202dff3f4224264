//! The markers that say who may write to a destination of backups (`core/src/backup/ownership.rs`). All calls block.

use std::path::{Path, PathBuf};

use blockdb::unstable::Database;
use blockdb::unstable::backups::{MARKER_FOLDER, MarkerFolder, OwnerMarker, WritableMarkerFolder};
use blockdb::{Error, Result};
use bytes::Bytes;

use super::BlockingBucket;

/// The markers of one destination.
#[derive(Debug)]
pub struct BackupMarkers<'a>(&'a BlockingBucket);

impl BlockingBucket {
    /// The markers of this destination.
    pub fn markers(&self) -> BackupMarkers<'_> {
        BackupMarkers(self)
    }

    /// Fails with `precondition_failed` if another copy of `database` has taken this destination.
    pub(super) fn check_not_taken_over(&self, database: &Database) -> Result<()> {
        database.backups().check_not_taken_over(&self.markers(), &self.storage.to_string())
    }
}

impl BackupMarkers<'_> {
    /// The newest marker. Returns `corrupt` if it is malformed, because it may have led to a later backup.
    pub fn newest(&self) -> Result<Option<OwnerMarker>> {
        let marker = OwnerMarker::read(self)?;
        if marker.as_ref().is_none_or(|it| !it.id.is_empty()) {
            return Ok(marker);
        }
        let detail = "the marker of the backup is damaged. If the destination has subfolders `restore-…`, use the newest one as \
                      the address of the backups. Otherwise delete only its subfolder `owners`";
        Err(Error::corrupt(&self.path(), 0, detail))
    }
}

impl MarkerFolder for BackupMarkers<'_> {
    fn path(&self) -> PathBuf {
        Path::new(&self.0.storage.to_string()).join(MARKER_FOLDER)
    }

    fn list(&self) -> Result<Vec<String>> {
        if self.0.storage.folder().is_some() && !self.path().exists() {
            return Ok(Vec::new());
        }
        let objects = self.0.runtime.block_on(|| self.0.storage.list(MARKER_FOLDER))?;
        Ok(objects.into_iter().map(|object| object.name).collect())
    }

    fn read(&self, name: &str) -> Result<Option<Bytes>> {
        let name = format!("{MARKER_FOLDER}/{name}");
        self.0.runtime.block_on(|| self.0.storage.get(&name))
    }
}

impl WritableMarkerFolder for BackupMarkers<'_> {
    fn create(&self, name: &str, content: Bytes) -> Result<()> {
        let name = format!("{MARKER_FOLDER}/{name}");
        self.0.runtime.block_on(|| self.0.storage.put_if_absent(&name, content)).map(drop)
    }

    fn delete(&self, name: &str) -> Result<()> {
        let name = format!("{MARKER_FOLDER}/{name}");
        self.0.runtime.block_on(|| self.0.storage.delete(&name))
    }
}
