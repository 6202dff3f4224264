//! The file `needs` in a destination: what a replacement of the server needs besides the data. The server writes it after
//! each backup.
//!
//! A backup puts all its states under the current master key, and can be interrupted. So a scheduled one first adds
//! the files with new keys, and removes the earlier files only at its end.

use std::path::{Path, PathBuf};

use blockdb::unstable::Database;
use blockdb::unstable::backups::ContentSignature;
use blockdb::{Code, Error, Result};
use blockdb_storage::runtime::block_on;
use blockdb_storage::{ObjectStorage, ObjectStoreOptions, backup_successor};
use serde::{Deserialize, Serialize};

use super::destination::BackupDestination;
use super::recovery_key::{PublicRecoveryKey, RecoveryKey};
use super::schedule::BackupCadence;
use super::server_files::{Content, ServerFiles};
use crate::config::Config;
use crate::config::paths::server_folder_of;

/// The name of the file in the destination.
pub const NEEDS_FILE: &str = "needs";

/// The content of the file. Times are microseconds since 1970.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RecoveryNeeds {
    /// When the server has looked at its folder, by the clock of its machine.
    pub time_us: i64,
    /// The time of the newest state of the backup.
    pub backup_us: i64,
    /// When the next scheduled backup is due.
    pub next_backup_us: Option<i64>,
    /// The next value of `backup.place`, if the server has made later backups there.
    pub moved_to: Option<String>,
    /// Oldest first. Empty if the server has no recovery key.
    pub sealed: Vec<SealedFiles>,
}

/// [`ServerFiles`], encrypted to the recovery key and signed by the database.
#[derive(Clone, Serialize, Deserialize)]
pub struct SealedFiles {
    /// The server cannot read the files again, so this tells it which keys they have.
    keys: KeyIds,
    age: Content,
    signature: ContentSignature,
}

/// The keys that a database uses.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct KeyIds {
    pub master: Option<String>,
    signing: Option<u32>,
}

impl KeyIds {
    pub fn of(database: &Database) -> Result<KeyIds> {
        let signing = database.keys().recorded_key_pairs()?.last().map(|pair| pair.log.id());
        Ok(KeyIds { master: database.master_key_id()?, signing })
    }
}

impl RecoveryNeeds {
    /// Must be called before a backup of `database` to `address`, which it owns. This blocks.
    pub fn add_new_keys(
        database: &Database,
        address: &str,
        options: &ObjectStoreOptions,
    ) -> Result<()> {
        let Some(root) = server_folder(database) else { return Ok(()) };
        let mut needs = RecoveryNeeds::read_intact(address, options)?;
        let keys = KeyIds::of(database)?;
        if needs.sealed.is_empty() || needs.sealed.iter().any(|it| it.keys == keys) {
            return Ok(());
        }
        let sealed =
            needs.seal(database, &root, database.host().clock.wall_us()).map_err(|error| {
                error.with_context("no backup is made, because no recovery key could open it")
            })?;
        let Some(sealed) = sealed else { return Ok(()) };
        needs.sealed.push(sealed);
        needs.write(address, options)
    }

    /// Must be called after a backup of `database` to `address`, whose newest state has the time `backup_us`. This blocks.
    pub(super) fn record(
        database: &Database,
        address: &str,
        options: &ObjectStoreOptions,
        backup_us: i64,
        schedule: Option<&BackupCadence>,
    ) -> Result<()> {
        let Some(root) = server_folder(database) else { return Ok(()) };
        let earlier = RecoveryNeeds::read_intact(address, options)?;
        let time_us = database.host().clock.wall_us();
        let (sealed, result) = match earlier.seal(database, &root, time_us) {
            Ok(Some(sealed)) => (vec![sealed], Ok(())),
            result => (earlier.sealed, result.map(drop)),
        };
        let next_backup_us = schedule.map(|schedule| schedule.next_us(time_us));
        RecoveryNeeds { time_us, backup_us, next_backup_us, moved_to: None, sealed }
            .write(address, options)?;
        result.map_err(|error| {
            error.with_context("the backup is stored, but lacks the keys and settings")
        })
    }

    /// [`RecoveryNeeds::record`] after a backup by hand into the folder `dir`.
    pub fn record_in_folder(database: &Database, dir: &Path) -> Result<()> {
        if server_folder(database).is_none() {
            return Ok(());
        }
        let (address, options) = (dir.to_string_lossy(), ObjectStoreOptions::default());
        let destination = BackupDestination::open(&address, options.clone())?;
        super::ownership::claim_by_hand(&destination, database)?;
        let newest = destination.newest_backup(database)?;
        RecoveryNeeds::record(database, &address, &options, newest.map_or(0, |it| it.time_us), None)
    }

    /// Seals the files of the server in `root`. Returns `None` without a recovery key. A failure also gives `None` while the
    /// earlier files open the backup, because an invalid file of settings has its own alert, and fails the drill.
    fn seal(&self, database: &Database, root: &Path, time_us: i64) -> Result<Option<SealedFiles>> {
        let keys = KeyIds::of(database)?;
        let seal = || {
            let Some(key) = PublicRecoveryKey::in_force(database, root)? else { return Ok(None) };
            let files = ServerFiles::of_server(database, root, &key, time_us)?;
            // The server still runs with the key in its memory.
            if keys.master.is_some() && files.has_lost_master_key()? {
                return Err(Error::new(
                    Code::NotFound,
                    "the file in encryption.master_key is missing; put it back",
                ));
            }
            let age =
                key.encrypt(&serde_json::to_vec(&files).expect("texts have a form in JSON"))?;
            let signature = database.keys().sign_content(&age)?;
            Ok(Some(SealedFiles { keys: keys.clone(), age: Content(age), signature }))
        };
        seal().or_else(|error: Error| {
            if self.sealed.iter().all(|it| it.keys.master != keys.master) {
                return Err(error);
            }
            tracing::warn!(%error, "the backup keeps earlier keys and settings");
            Ok(None)
        })
    }

    /// The newest files that `key` opens, with the master keys of the earlier ones. `None` if there are no files.
    pub fn open_files(&self, key: &RecoveryKey) -> Result<Option<ServerFiles>> {
        let mut newest: Option<ServerFiles> = None;
        let mut refusal = None;
        for sealed in &self.sealed {
            match sealed.open(key) {
                Ok(mut files) => {
                    newest.iter().for_each(|earlier| files.keep_master_keys_of(earlier));
                    newest = Some(files);
                }
                Err(error) => refusal = Some(error),
            }
        }
        refusal.filter(|_| newest.is_none()).map_or(Ok(newest), Err)
    }

    /// Reads the file in the destination at `address`.
    pub fn read(address: &str, options: &ObjectStoreOptions) -> Result<Option<RecoveryNeeds>> {
        let parse = |bytes: bytes::Bytes| {
            serde_json::from_slice(&bytes).map_err(|error| {
                let detail = format!(
                    "{error}; the next backup replaces this file. Without it, a restore has only the keys in the recovery folder"
                );
                Error::corrupt(&Path::new(address).join(NEEDS_FILE), 0, detail)
            })
        };
        backup_successor::read_file(address, NEEDS_FILE, options)?.map(parse).transpose()
    }

    /// Like [`RecoveryNeeds::read`], for a caller that replaces a missing or damaged file.
    fn read_intact(address: &str, options: &ObjectStoreOptions) -> Result<RecoveryNeeds> {
        match RecoveryNeeds::read(address, options) {
            Err(error) if error.code() == Code::Corrupt => {
                tracing::warn!(%error, "a file of the backup is damaged");
                Ok(RecoveryNeeds::default())
            }
            result => result.map(Option::unwrap_or_default),
        }
    }

    /// Replaces the file in the destination at `address`. This blocks.
    pub fn write(&self, address: &str, options: &ObjectStoreOptions) -> Result<()> {
        let text = serde_json::to_vec(self).expect("texts and numbers have a form in JSON");
        let storage = ObjectStorage::open(address, options)?;
        block_on(|| storage.put(NEEDS_FILE, text.into()))
    }
}

impl SealedFiles {
    fn open(&self, key: &RecoveryKey) -> Result<ServerFiles> {
        // The error of the parser can quote a secret.
        serde_json::from_slice(&key.open(&self.age.0, &self.signature)?).map_err(|_| {
            Error::new(Code::Unsupported, "a later version of BlockDB has written them")
        })
    }
}

pub(super) fn server_folder(database: &Database) -> Option<PathBuf> {
    server_folder_of(database.dir(), &Config::default())
}
