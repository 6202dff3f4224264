//! The destination of scheduled backups, and the calls that only look at it.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use blockdb::hosting::Database;
use blockdb::hosting::backups::{ScrubOutcome, ScrubSlice};
use blockdb::hosting::system::{RealVfs, list_if_exists};
use blockdb::{Error, Result};
use blockdb_storage::backup::{self, BlockingBucket};
use blockdb_storage::runtime::run_blocking;
use blockdb_storage::{ObjectStorage, ObjectStoreOptions, folder_from_file_url};

use crate::config::BackupSettings;

/// Where scheduled backups are stored.
#[derive(Clone, Debug)]
pub enum BackupDestination {
    Folder(PathBuf),
    /// A bucket with the files of a local copy.
    BucketViaLocalCopy {
        object_store: ObjectStorage,
        options: ObjectStoreOptions,
        local_copy: PathBuf,
    },
    /// A bucket that gets the blocks straight from the leaders of the groups, without a local copy.
    DirectBucket {
        object_store: ObjectStorage,
        options: ObjectStoreOptions,
    },
}

impl fmt::Display for BackupDestination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BackupDestination::Folder(dir) => dir.display().fmt(f),
            BackupDestination::BucketViaLocalCopy { object_store, .. }
            | BackupDestination::DirectBucket { object_store, .. } => object_store.fmt(f),
        }
    }
}

impl BackupDestination {
    /// Reads the settings. This sends no request.
    pub fn new(settings: &BackupSettings) -> Result<BackupDestination> {
        // The setting `copy` names a local folder in which the backup is made before it is uploaded.
        let BackupSettings { place: object_store, copy, .. } = settings;
        if object_store.starts_with("s3://") {
            if !copy.is_empty() && !Path::new(copy).is_absolute() {
                return Err(Error::invalid(format!(
                    "backup.copy is invalid: use an absolute path instead of {copy:?}, or remove the setting"
                )));
            }
            let options = settings.place_options();
            let object_store = ObjectStorage::open(object_store, &options)
                .map_err(|error| Error::invalid(format!("backup.place: {}", error.detail())))?;
            return Ok(match copy.is_empty() {
                true => BackupDestination::DirectBucket { object_store, options },
                false => BackupDestination::BucketViaLocalCopy {
                    object_store,
                    options,
                    local_copy: PathBuf::from(copy),
                },
            });
        }
        let folder =
            folder_from_file_url(object_store).unwrap_or_else(|| PathBuf::from(object_store));
        match folder.is_absolute() {
            true => Ok(BackupDestination::Folder(folder)),
            false => Err(Error::invalid(
                "backup.place is invalid: use the absolute path of a folder, or s3://bucket/prefix",
            )),
        }
    }

    /// Whether it has no trace of a backup, like a folder below a lost mount.
    pub async fn is_empty(&self) -> Result<bool> {
        match self.clone() {
            BackupDestination::Folder(dir) => {
                let entries = run_blocking(move || list_if_exists(&RealVfs, &dir)).await?;
                Ok(entries.iter().all(|entry| entry.name == "lost+found"))
            }
            BackupDestination::BucketViaLocalCopy { object_store, .. }
            | BackupDestination::DirectBucket { object_store, .. } => {
                Ok(!backup::has_backup(&object_store).await?)
            }
        }
    }

    /// Whether its backup has marked damage.
    pub async fn has_damage_marks(&self, database: &Database) -> Result<bool> {
        let scrubber = database.backups().scrubber();
        match self.clone() {
            BackupDestination::Folder(dir) => {
                run_blocking(move || scrubber.has_damage_marks(&dir)).await
            }
            BackupDestination::BucketViaLocalCopy { object_store, .. }
            | BackupDestination::DirectBucket { object_store, .. } => {
                backup::has_damage_marks(&object_store).await
            }
        }
    }

    /// Reads a slice of its backup, and marks the damage.
    pub async fn scrub(&self, database: &Database, slice: ScrubSlice) -> Result<ScrubOutcome> {
        let scrubber = database.backups().scrubber();
        let target = self.clone();
        run_blocking(move || match target {
            BackupDestination::Folder(dir) => scrubber.scrub_folder(&dir, &slice),
            BackupDestination::BucketViaLocalCopy { object_store, options, .. }
            | BackupDestination::DirectBucket { object_store, options } => {
                BlockingBucket::open(&object_store.to_string(), &options)?.scrub(&scrubber, &slice)
            }
        })
        .await
    }

    /// Whether its backup is known to have records that `database` lacks.
    pub async fn is_ahead_of(&self, database: &Arc<Database>) -> Result<bool> {
        let database = database.clone();
        let target = self.clone();
        run_blocking(move || match target {
            BackupDestination::Folder(dir) => database.backups().is_behind_folder_backup(&dir),
            BackupDestination::BucketViaLocalCopy { object_store, options, .. }
            | BackupDestination::DirectBucket { object_store, options } => {
                BlockingBucket::open(&object_store.to_string(), &options)?.is_ahead_of(&database)
            }
        })
        .await
    }
}
