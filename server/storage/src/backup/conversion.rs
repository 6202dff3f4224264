//! Converts a backup with the files of ledgers into one with pieces. A backup by hand has such files, and so had the backups of
//! servers until 0.3: in their folder, or cut into parts in a bucket.
//!
//! A run takes over the states, and gets all blocks from the database. The files are deleted when its manifest is stored.
#![allow(clippy::disallowed_methods, reason = "these are not files of a database")]

use std::fs;
use std::path::{Path, PathBuf};

use blockdb::unstable::Database;
use blockdb::unstable::system::{RealVfs, list_if_exists};
use blockdb::{Code, Error, Result};
use tempfile::TempDir;

use super::fetch::fetch_states_to_temp_dir;
use super::{BlockingBucket, DATA_FOLDERS, has_backup};
use crate::runtime::block_on;
use crate::{ObjectStorage, ObjectStoreOptions, folder_from_file_url};

/// The folders that have the data of a backup with ledgers. The last one has its states.
pub const LEDGER_FOLDERS: [&str; 4] = ["collections", "global_metadata", "log", "shard"];
/// The other names that a folder can have before its first backup is complete.
const OTHER_NAMES: [&str; 8] =
    ["archive.toml", "begun", "damaged", "lost+found", "needs", "owner", "owners", "running"];

/// The folder at `address`, unless this is a bucket or has a backup with pieces. It may be missing. This blocks.
pub fn ledger_folder(address: &Path) -> Result<Option<PathBuf>> {
    let folder = match address.to_str().filter(|text| text.contains("://")) {
        Some(url) => folder_from_file_url(url),
        None => Some(address.to_owned()),
    };
    let Some(text) =
        folder.as_ref().filter(|it| it.join("backups").is_dir()).and_then(|it| it.to_str())
    else {
        return Ok(folder);
    };
    let storage = ObjectStorage::open(text, &ObjectStoreOptions::default())?;
    let has_pieces = block_on(|| has_backup(&storage))?;
    Ok(folder.filter(|_| !has_pieces))
}

/// Whether `folder` has a backup with ledgers, or what is left of one.
pub fn has_ledgers(folder: &Path) -> bool {
    folder.join("shard").is_dir()
}

/// The states that a run takes over.
pub(super) enum EarlierStates<'a> {
    InPlace(&'a Path),
    Fetched(TempDir),
}

impl EarlierStates<'_> {
    pub fn path(&self) -> &Path {
        match self {
            EarlierStates::InPlace(folder) => folder,
            EarlierStates::Fetched(folder) => folder.path(),
        }
    }
}

impl BlockingBucket {
    /// Finds the states for a run that continues no catalog. Refuses a folder with foreign files.
    pub(super) fn earlier_states(&self, database: &Database) -> Result<Option<EarlierStates<'_>>> {
        if let Some(fetched) = self.runtime.block_on(|| fetch_states_to_temp_dir(&self.storage))? {
            if !database.backups().may_follow() {
                let detail = format!(
                    "the backups in {} are made with backup.copy, so the nodes of 0.3 continue them until all nodes are upgraded",
                    self.storage
                );
                return Err(Error::new(Code::Locked, detail));
            }
            return Ok(Some(EarlierStates::Fetched(fetched)));
        }
        let Some(folder) = self.storage.folder() else { return Ok(None) };
        if has_ledgers(folder) {
            return Ok(Some(EarlierStates::InPlace(folder)));
        }
        let is_expected = |name: &str| {
            is_of_ledgers(name)
                || DATA_FOLDERS.contains(&name)
                || OTHER_NAMES.contains(&name)
                || name.starts_with(crate::address::TEMP_FILE_PREFIX)
        };
        match list_if_exists(&RealVfs, folder)?.into_iter().find(|entry| !is_expected(&entry.name))
        {
            None => Ok(None),
            Some(entry) => Err(Error::invalid(format!(
                "{} is not empty: it contains {}; name a new folder",
                folder.display(),
                entry.name
            ))),
        }
    }
}

fn is_of_ledgers(name: &str) -> bool {
    LEDGER_FOLDERS.contains(&name)
        || ["LOCK", "encryption", "damaged-"].iter().any(|it| name.starts_with(it))
}

/// Deletes the backup that a run has converted. The next run completes this after an interruption.
pub(super) fn remove_ledgers(folder: &Path) -> Result<()> {
    if !has_ledgers(folder) {
        return Ok(());
    }
    let mut entries = list_if_exists(&RealVfs, folder)?;
    entries.retain(|entry| is_of_ledgers(&entry.name));
    entries.sort_by_key(|entry| entry.name == "shard");
    entries.iter().try_for_each(|entry| {
        let path = folder.join(&entry.name);
        let result = if entry.is_dir { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        result.map_err(|error| Error::storage("remove", &path, error))
    })
}
