//! The destination of scheduled backups, and the calls that only look at it.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use blockdb::hosting::Database;
use blockdb::hosting::backups::{ScrubSlice, Scrubbed};
use blockdb::hosting::system::{RealVfs, list_found};
use blockdb::{Error, Result};
use blockdb_storage::backup::{self, BlockingBucket};
use blockdb_storage::runtime::blocking;
use blockdb_storage::{Place, PlaceOptions, folder_of};

use crate::config::BackupSettings;

/// Where scheduled backups are stored.
#[derive(Clone, Debug)]
pub enum Target {
    Folder(PathBuf),
    /// A bucket with the files of a local copy.
    Bucket {
        place: Place,
        options: PlaceOptions,
        copy: PathBuf,
    },
    /// A bucket with a direct backup.
    Direct {
        place: Place,
        options: PlaceOptions,
    },
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Folder(dir) => dir.display().fmt(f),
            Target::Bucket { place, .. } | Target::Direct { place, .. } => place.fmt(f),
        }
    }
}

impl Target {
    /// Reads the settings. This sends no request.
    pub fn new(settings: &BackupSettings) -> Result<Target> {
        let BackupSettings { place, copy, .. } = settings;
        if place.starts_with("s3://") {
            if !copy.is_empty() && !Path::new(copy).is_absolute() {
                return Err(Error::invalid(format!(
                    "backup.copy is invalid: use an absolute path instead of {copy:?}, or remove the setting"
                )));
            }
            let options = settings.place_options();
            let place = Place::open(place, &options)
                .map_err(|error| Error::invalid(format!("backup.place: {}", error.detail())))?;
            return Ok(match copy.is_empty() {
                true => Target::Direct { place, options },
                false => Target::Bucket { place, options, copy: PathBuf::from(copy) },
            });
        }
        let folder = folder_of(place).unwrap_or_else(|| PathBuf::from(place));
        match folder.is_absolute() {
            true => Ok(Target::Folder(folder)),
            false => Err(Error::invalid(
                "backup.place is invalid: use the absolute path of a folder, or s3://bucket/prefix",
            )),
        }
    }

    /// Whether it has no trace of a backup, like a folder below a lost mount.
    pub async fn is_empty(&self) -> Result<bool> {
        match self.clone() {
            Target::Folder(dir) => {
                let entries = blocking(move || list_found(&RealVfs, &dir)).await?;
                Ok(entries.iter().all(|entry| entry.name == "lost+found"))
            }
            Target::Bucket { place, .. } | Target::Direct { place, .. } => {
                Ok(!backup::exists(&place).await?)
            }
        }
    }

    /// Whether its backup has marked damage.
    pub async fn has_marks(&self, database: &Database) -> Result<bool> {
        let scrubber = database.backups().scrubber();
        match self.clone() {
            Target::Folder(dir) => blocking(move || scrubber.has_marks(&dir)).await,
            Target::Bucket { place, .. } | Target::Direct { place, .. } => {
                backup::has_marks(&place).await
            }
        }
    }

    /// Reads a slice of its backup, and marks the damage.
    pub async fn scrub(&self, database: &Database, slice: ScrubSlice) -> Result<Scrubbed> {
        let scrubber = database.backups().scrubber();
        let target = self.clone();
        blocking(move || match target {
            Target::Folder(dir) => scrubber.folder(&dir, &slice),
            Target::Bucket { place, options, .. } | Target::Direct { place, options } => {
                BlockingBucket::open(&place.to_string(), &options)?.scrub(&scrubber, &slice)
            }
        })
        .await
    }

    /// Whether its backup is known to have records that `database` lacks.
    pub async fn is_ahead_of(&self, database: &Arc<Database>) -> Result<bool> {
        let database = database.clone();
        let target = self.clone();
        blocking(move || match target {
            Target::Folder(dir) => database.backups().is_behind_folder(&dir),
            Target::Bucket { place, options, .. } | Target::Direct { place, options } => {
                BlockingBucket::open(&place.to_string(), &options)?.is_ahead_of(&database)
            }
        })
        .await
    }
}
