//! The destination of scheduled backups, and the calls that only look at it.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use blockdb::unstable::Database;
use blockdb::unstable::backups::{OWNER_FILE, ScrubOutcome, ScrubSlice};
use blockdb::unstable::system::{RealVfs, list_if_exists};
use blockdb::{Code, Error, Result};
use blockdb_storage::backup::{self, BlockingBucket};
use blockdb_storage::runtime::{block_on, run_blocking};
use blockdb_storage::{ObjectStorage, ObjectStoreOptions, backup_successor, folder_from_file_url};

use super::recovery_needs::NEEDS_FILE;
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
        BackupDestination::with_options(settings, settings.place_options())
    }

    /// Like [`BackupDestination::new`], but reaches a bucket with `options`.
    pub fn with_options(
        settings: &BackupSettings,
        options: ObjectStoreOptions,
    ) -> Result<BackupDestination> {
        let BackupSettings { place: object_store, copy, .. } = settings;
        if object_store.starts_with("s3://") {
            if !copy.is_empty() && !Path::new(copy).is_absolute() {
                return Err(Error::invalid(format!(
                    "backup.copy is invalid: use an absolute path instead of {copy:?}, or remove the setting"
                )));
            }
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

    /// The destination of the same kind at `address`.
    pub fn with_address(&self, address: &str) -> Result<BackupDestination> {
        let mut moved = self.clone();
        match &mut moved {
            BackupDestination::Folder(dir) => {
                *dir = folder_from_file_url(address).unwrap_or_else(|| address.into());
            }
            BackupDestination::BucketViaLocalCopy { object_store, options, .. }
            | BackupDestination::DirectBucket { object_store, options } => {
                *object_store = ObjectStorage::open(address, options)?;
            }
        }
        Ok(moved)
    }

    /// Whether `address` names this destination.
    pub fn is_at(&self, address: &Path) -> bool {
        let canonical = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        canonical(address) == canonical(Path::new(&self.to_string()))
    }

    /// How its bucket is reached.
    pub fn store_options(&self) -> ObjectStoreOptions {
        match self {
            BackupDestination::Folder(_) => ObjectStoreOptions::default(),
            BackupDestination::BucketViaLocalCopy { options, .. }
            | BackupDestination::DirectBucket { options, .. } => options.clone(),
        }
    }

    /// The names of the folders or prefixes that have the data of its backup.
    pub fn data_folders(&self) -> &'static [&'static str] {
        match self {
            BackupDestination::Folder(_) => &["collections", "global_metadata", "log", "shard"],
            _ => &["backups", "parts"],
        }
    }

    /// The generation of the database that has made its backup. `None` if it has none. Fails if it has the backup of
    /// another database. This blocks.
    pub fn backup_generation(&self, database: &Database) -> Result<Option<u64>> {
        match self {
            BackupDestination::Folder(dir) => {
                let backups = database.backups();
                if let Ok(Some(generation)) = backups.backup_generation(dir) {
                    return Ok(Some(generation));
                }
                // Damage can hide it.
                backups.repair_marked_damage(dir)?;
                backups.backup_generation(dir)
            }
            BackupDestination::BucketViaLocalCopy { object_store, .. }
            | BackupDestination::DirectBucket { object_store, .. } => {
                let id = database.status().id.to_string();
                let newest = block_on(|| backup::newest_manifest_for(object_store, &id))?;
                // Any copy may continue a backup that is too old to have a generation.
                let own_generation = database.restore_generation();
                Ok(newest.map(|(_, manifest)| manifest.incarnation.unwrap_or(own_generation)))
            }
        }
    }

    /// Whether it has neither a backup nor a link to one, like a folder below a lost mount.
    pub async fn is_empty(&self) -> Result<bool> {
        match self.clone() {
            BackupDestination::Folder(dir) => {
                let entries = run_blocking(move || list_if_exists(&RealVfs, &dir)).await?;
                let other_names = ["lost+found", OWNER_FILE, NEEDS_FILE];
                Ok(entries.iter().all(|entry| other_names.contains(&entry.name.as_str())))
            }
            BackupDestination::BucketViaLocalCopy { object_store, options, .. }
            | BackupDestination::DirectBucket { object_store, options } => {
                let address = object_store.to_string();
                let read_link = move || backup_successor::last_successor(&address, &options);
                Ok(!backup::has_backup(&object_store).await?
                    && run_blocking(read_link).await?.is_none())
            }
        }
    }

    /// Tests whether a bucket works as backups need it. Fails if an unused one does not. One that has backups continues to
    /// get them, so the error of its test is returned instead.
    pub async fn test(&self) -> Result<Option<Error>> {
        let (BackupDestination::BucketViaLocalCopy { object_store, .. }
        | BackupDestination::DirectBucket { object_store, .. }) = self
        else {
            return Ok(None);
        };
        match backup::probe(object_store).await {
            Err(error) if error.code() != Code::Unavailable && !self.is_empty().await? => {
                Ok(Some(error))
            }
            result => result.map(|()| None),
        }
    }

    /// The service of its bucket. `None` for a folder.
    pub fn endpoint(&self) -> Option<String> {
        let is_folder = matches!(self, BackupDestination::Folder(_));
        (!is_folder).then(|| self.store_options().service())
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

    /// Whether its backup is known to have records that `database` lacks. This blocks.
    pub fn is_ahead_of(&self, database: &Arc<Database>) -> Result<bool> {
        match self {
            BackupDestination::Folder(dir) => database.backups().is_behind_folder_backup(dir),
            BackupDestination::BucketViaLocalCopy { object_store, options, .. }
            | BackupDestination::DirectBucket { object_store, options } => {
                BlockingBucket::open(&object_store.to_string(), options)?.is_ahead_of(database)
            }
        }
    }
}
