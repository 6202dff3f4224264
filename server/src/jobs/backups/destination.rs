//! The destination of scheduled backups, and the calls that only look at it.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use blockdb::unstable::Database;
use blockdb::unstable::backups::{MARKER_FOLDER, ScrubOutcome, ScrubSlice, TAIL_FOLDER};
use blockdb::unstable::system::{RealVfs, list_if_exists};
use blockdb::{Code, Error, Result};
use blockdb_storage::backup::{self, BlockingBucket, BucketManifest};
use blockdb_storage::runtime::{block_on, run_blocking};
use blockdb_storage::{ObjectStorage, ObjectStoreOptions, backup_successor, folder_from_file_url};

use super::plan::CLAIM_OBJECT;
use super::recovery_needs::NEEDS_FILE;
use crate::config::BackupSettings;

/// What a folder can have without a backup. A run or a step may have created its files again after a mount was lost.
const NAMES_WITHOUT_BACKUP: [&str; 8] =
    ["lost+found", "owner", MARKER_FOLDER, NEEDS_FILE, CLAIM_OBJECT, "begun", "parts", TAIL_FOLDER];

/// Where scheduled backups are stored: a folder or a bucket. Its methods block, except for the asynchronous ones.
#[derive(Clone, Debug)]
pub struct BackupDestination {
    pub storage: ObjectStorage,
    options: ObjectStoreOptions,
}

/// The newest backup in a destination. Times are microseconds since 1970.
#[derive(Clone, Debug, Default)]
pub struct NewestBackup {
    /// The time of its newest state.
    pub time_us: i64,
    /// The time of the newest state that later runs keep.
    pub kept_us: i64,
    /// When a run has to remove the next erased documents.
    pub removal_us: Option<i64>,
    /// The groups that it lacks.
    pub missing_groups: Vec<u32>,
    /// Whether it can follow the log.
    pub has_tail: bool,
}

impl fmt::Display for BackupDestination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.storage.fmt(f)
    }
}

impl BackupDestination {
    /// Reads the settings. This sends no request.
    pub fn new(settings: &BackupSettings) -> Result<BackupDestination> {
        BackupDestination::open(&settings.place, settings.place_options())
    }

    /// The destination `place`. If it is a bucket, `options` reach it.
    pub fn open(place: &str, options: ObjectStoreOptions) -> Result<BackupDestination> {
        if place.starts_with("s3://") {
            let storage = ObjectStorage::open(place, &options)
                .map_err(|error| Error::invalid(format!("backup.place: {}", error.detail())))?;
            return Ok(BackupDestination { storage, options });
        }
        let folder = folder_from_file_url(place).unwrap_or_else(|| PathBuf::from(place));
        if !folder.is_absolute() {
            return Err(Error::invalid(
                "backup.place is invalid: use the absolute path of a folder, or s3://bucket/prefix",
            ));
        }
        let options = ObjectStoreOptions::default();
        Ok(BackupDestination {
            storage: ObjectStorage::open(&folder.to_string_lossy(), &options)?,
            options,
        })
    }

    /// The destination at `address`, in the same service.
    pub fn with_address(&self, address: &str) -> Result<BackupDestination> {
        BackupDestination::open(address, self.store_options())
    }

    /// Whether `address` names this destination.
    pub fn is_at(&self, address: &Path) -> bool {
        let canonical = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        canonical(address) == canonical(Path::new(&self.to_string()))
    }

    /// How its bucket is reached.
    pub fn store_options(&self) -> ObjectStoreOptions {
        self.options.clone()
    }

    /// The service of its bucket. `None` for a folder.
    pub fn endpoint(&self) -> Option<String> {
        self.storage.folder().is_none().then(|| self.options.service())
    }

    /// Opens it for the engine.
    pub fn bucket(&self) -> Result<BlockingBucket> {
        BlockingBucket::open(&self.to_string(), &self.options)
    }

    /// Its folder, unless it is a bucket or has a backup with pieces. It is then unused, or has a backup to convert.
    pub fn ledger_folder(&self) -> Result<Option<PathBuf>> {
        backup::ledger_folder(Path::new(&self.to_string()))
    }

    /// The names of the folders or prefixes that have the data of its backup.
    pub fn data_folders(&self) -> &'static [&'static str] {
        match self.storage.folder().is_some_and(backup::has_ledgers) {
            true => &backup::LEDGER_FOLDERS,
            false => &backup::DATA_FOLDERS,
        }
    }

    fn newest_manifest(&self, database: &Database) -> Result<Option<BucketManifest>> {
        let id = database.status().id.to_string();
        Ok(block_on(|| backup::newest_manifest_for(&self.storage, &id))?
            .map(|(_, manifest)| manifest))
    }

    /// Returns `None` if it has no backup. Fails if it has the backups of another database.
    pub fn newest_backup(&self, database: &Database) -> Result<Option<NewestBackup>> {
        if let Some(dir) = self.ledger_folder()? {
            let time_us = database.backups().backup_times(&dir)?.last().map(|time| time.micros());
            let missing_groups = database.backups().missing_groups(&dir)?;
            let backup = NewestBackup { missing_groups, ..NewestBackup::default() };
            return Ok(time_us.map(|time_us| NewestBackup { time_us, kept_us: time_us, ..backup }));
        }
        Ok(self.newest_manifest(database)?.map(|manifest| NewestBackup {
            time_us: manifest.time_us,
            kept_us: manifest.kept_us.unwrap_or(manifest.time_us),
            removal_us: manifest.removal_us,
            has_tail: manifest.has_tail(),
            missing_groups: manifest.skipped_groups,
        }))
    }

    /// The name of its last increment, if it has one.
    pub fn last_increment(&self) -> Result<Option<String>> {
        Ok(block_on(|| self.storage.list(TAIL_FOLDER))?.pop().map(|object| object.name))
    }

    /// The generation of the database that has made its backup. `None` if it has none. Fails if it has the backup of
    /// another database.
    pub fn backup_generation(&self, database: &Database) -> Result<Option<u64>> {
        let Some(dir) = self.ledger_folder()? else {
            // Any copy may continue a backup that is too old to have a generation.
            let own_generation = database.restore_generation();
            return Ok(self
                .newest_manifest(database)?
                .map(|it| it.incarnation.unwrap_or(own_generation)));
        };
        let backups = database.backups();
        if let Ok(Some(generation)) = backups.backup_generation(&dir) {
            return Ok(Some(generation));
        }
        // Damage can hide it.
        backups.repair_marked_damage(&dir)?;
        backups.backup_generation(&dir)
    }

    /// Whether its backup is known to have records that `database` lacks.
    pub fn is_ahead_of(&self, database: &Arc<Database>) -> Result<bool> {
        match self.ledger_folder()? {
            Some(dir) => database.backups().is_behind_folder_backup(&dir),
            None => self.bucket()?.is_ahead_of(database),
        }
    }

    /// Whether it has neither a backup nor a link to one, like a folder below a lost mount.
    pub async fn is_empty(&self) -> Result<bool> {
        let has_no_backup = match self.storage.folder().map(Path::to_owned) {
            Some(dir) => {
                let entries = run_blocking(move || list_if_exists(&RealVfs, &dir)).await?;
                entries.iter().all(|entry| NAMES_WITHOUT_BACKUP.contains(&entry.name.as_str()))
            }
            None => !backup::has_backup(&self.storage).await?,
        };
        let (address, options) = (self.to_string(), self.store_options());
        let read_link = move || backup_successor::last_successor(&address, &options);
        Ok(has_no_backup && run_blocking(read_link).await?.is_none())
    }

    /// Tests whether a bucket works as backups need it. Fails if an unused one does not. One that has backups continues to
    /// get them, so the error of its test is returned instead.
    pub async fn test(&self) -> Result<Option<Error>> {
        if self.storage.folder().is_some() {
            return Ok(None);
        }
        match backup::probe(&self.storage).await {
            Err(error) if error.code() != Code::Unavailable && !self.is_empty().await? => {
                Ok(Some(error))
            }
            result => result.map(|()| None),
        }
    }

    /// Whether its backup has marked damage.
    pub async fn has_damage_marks(&self, database: &Database) -> Result<bool> {
        let (target, scrubber) = (self.clone(), database.backups().scrubber());
        run_blocking(move || match target.ledger_folder()? {
            Some(dir) => scrubber.has_damage_marks(&dir),
            None => block_on(|| backup::has_damage_marks(&target.storage)),
        })
        .await
    }

    /// Reads a slice of its backup, and marks the damage.
    pub async fn scrub(&self, database: &Database, slice: ScrubSlice) -> Result<ScrubOutcome> {
        let (target, scrubber) = (self.clone(), database.backups().scrubber());
        run_blocking(move || match target.ledger_folder()? {
            Some(dir) => scrubber.scrub_folder(&dir, &slice),
            None => target.bucket()?.scrub(&scrubber, &slice),
        })
        .await
    }
}
