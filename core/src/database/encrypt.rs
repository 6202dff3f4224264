//! Encryption of a database that is in use, and the change of its master key. `disk/encryption` does the work
//! for files, and the log begins a new segment. The master key encrypts the numbered *folder keys*, and these
//! encrypt the key of each file.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::database::handle::GroupHandle;
use crate::database::{BackgroundWorkers, Database};
use crate::disk::encryption::{EncryptedVfs, EncryptionProgress, MasterKey};
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::BackgroundMode;
use crate::host::sync::Mutex;
use crate::shard::Shard;
use crate::shard::archive::ArchiveProgress;

/// Whether the files of a database are encrypted. Each node of a cluster has its own files and its own master key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct EncryptionStatus {
    /// Whether new files are encrypted.
    pub is_encrypted: bool,
    /// The id of the master key. Null if the database is not encrypted.
    pub master_key: Option<String>,
    /// Files and archived segments that are not encrypted yet, or that an earlier master key can still open.
    pub files_left: u64,
    /// Their length in bytes.
    pub bytes_left: u64,
}

/// Encrypts all files of an open database that do not have the newest folder key, and drops the earlier keys.
pub(super) fn encrypt_shard_files(
    shard: &Shard,
    progress: &mut dyn FnMut(EncryptionProgress),
) -> Result<()> {
    let env = &shard.env;
    let Some(encryption) = env.host.vfs.encryption() else { return Ok(()) };
    encryption.enable_encryption(&env.dir, true)?;
    shard.archiver.request_encryption(shard)?;
    let mut on_progress = |remaining| {
        progress(remaining);
        env.worker_health.record_progress();
        env.check_not_stopping()?;
        env.check_healthy()
    };
    encryption.encrypt_files(&env.dir, &mut on_progress)?;
    if encryption.encryption_progress(&env.dir)?.is_some_and(|remaining| remaining.files_left > 0) {
        // Only segments of the log are left.
        shard.log_cleaner.remove_logged_entries_from_wal(shard)?;
    }
    encryption.finish_encryption(&env.dir)
}

/// The number of the newest folder key, if files may not have this key yet.
pub(super) fn pending_key_number(shard: &Shard) -> Result<Option<u32>> {
    let env = &shard.env;
    let keys = env
        .host
        .vfs
        .encryption()
        .map_or(Ok(None), |encryption| encryption.folder_keys(&env.dir))?;
    Ok(keys.filter(|keys| keys.has_outdated_files()).map(|keys| keys.newest_key().0))
}

/// One step of the background thread. Returns false while the logs keep outdated segments, because other nodes need
/// them. `completed_key_number` is the folder key for which all other work is done.
pub(super) fn continue_encryption(
    shard: &Shard,
    completed_key_number: &mut Option<u32>,
) -> Result<bool> {
    let key_number = pending_key_number(shard)?;
    match shard.env.host.vfs.encryption() {
        Some(encryption) if key_number.is_some() && key_number == *completed_key_number => {
            encryption.finish_encryption(&shard.env.dir)?
        }
        _ => encrypt_shard_files(shard, &mut |_| {})?,
    }
    *completed_key_number = key_number;
    Ok(pending_key_number(shard)?.is_none())
}

/// Whether the encryption can continue after this error, because each file is either as before or encrypted: the disk
/// was full, the database is being closed, the master key cannot be read, or the other nodes of a cluster do not
/// respond.
pub(super) fn is_resumable_error(error: &Error) -> bool {
    let codes = [
        Code::StorageFull,
        Code::Closed,
        Code::InvalidArgument,
        Code::Unavailable,
        Code::NotLeader,
        Code::Timeout,
    ];
    codes.contains(&error.code())
}

/// Disables writes after an error that leaves the state of a file unknown.
fn poison_if_fatal(shard: &Shard, error: &Error) {
    if !is_resumable_error(error) {
        shard.env.poison(error);
    }
}

/// A warning for a program that gives a master key to a database without encryption. Commands and servers find the key
/// in an environment that can serve several databases.
pub(super) fn unused_key_warning(
    options: &super::Options,
    dir: &std::path::Path,
) -> Result<Option<String>> {
    let is_program = options.process_kind == super::local_clients::ProcessKind::LibraryUser;
    let stores_plaintext = !(options.read_only || options.should_encrypt || options.is_in_memory);
    let should_warn = is_program && stores_plaintext && options.parent_group.is_none();
    let Some(encryption) = options.host.vfs.encryption().filter(|_| should_warn) else {
        return Ok(None);
    };
    let warning = "a master key was given, but the database was created without one and is not encrypted; call \
                   `encrypt` to encrypt it";
    Ok(encryption.folder_keys(dir)?.is_none().then(|| warning.to_owned()))
}

/// Whether a database has files that should be encrypted and are not.
pub(super) fn has_plain_files(shard: &Shard) -> Result<bool> {
    let env = &shard.env;
    let encryption = env.host.vfs.encryption();
    let keys = encryption.map_or(Ok(None), |encryption| encryption.folder_keys(&env.dir))?;
    Ok(keys.is_some_and(|keys| keys.has_plain_files))
}

/// Encrypts the files of an open database, and changes its master key.
#[derive(Debug)]
pub struct Encryptor<'a> {
    /// Checks that the handle is open and writable, and lists the shards of all groups.
    handle: GroupHandle<'a>,
    /// The shard whose folder has the keys.
    shard: &'a Shard,
    /// The threads of the database. They are locked only to start the encryption in the background.
    workers: &'a Mutex<BackgroundWorkers>,
}

impl Database {
    /// Encryption at rest.
    pub fn encryptor(&self) -> Encryptor<'_> {
        Encryptor { handle: self.group_handle(), shard: &self.shard, workers: &self.workers }
    }
}

impl Encryptor<'_> {
    /// Whether the database is encrypted, and how much is left to encrypt.
    pub fn status(&self) -> Result<EncryptionStatus> {
        self.handle.check_open()?;
        let env = &self.shard.env;
        let Some(encryption) = env.host.vfs.encryption() else {
            return Ok(EncryptionStatus::default());
        };
        let (Some(keys), Some(progress)) =
            (encryption.folder_keys(&env.dir)?, encryption.encryption_progress(&env.dir)?)
        else {
            return Ok(EncryptionStatus::default());
        };
        let EncryptionProgress { mut files_left, mut bytes_left } = progress;
        for shard in self.handle.local_shards() {
            let (segment_count, bytes) =
                shard.archiver.unencrypted_segment_count_and_bytes(&shard)?;
            files_left += segment_count;
            bytes_left += bytes;
        }
        Ok(EncryptionStatus {
            is_encrypted: true,
            master_key: Some(keys.master_key_id.clone()),
            files_left,
            bytes_left,
        })
    }

    /// Whether the database is encrypted, and still reads files that are not.
    pub fn accepts_plain_files(&self) -> Result<bool> {
        has_plain_files(self.shard)
    }

    /// Returns `precondition_failed` if the database is encrypted, but not with the last master key in the source.
    pub fn check_master_key(&self) -> Result<()> {
        let env = &self.shard.env;
        let Some(encryption) = env.host.vfs.encryption() else { return Ok(()) };
        let Some(keys) = encryption.folder_keys(&env.dir)? else { return Ok(()) };
        keys.check_uses_newest_master(
            &**encryption.inner(),
            &env.dir,
            &encryption.master_key_source(),
        )
    }

    pub(super) fn writable_encrypted_vfs(&self) -> Result<&EncryptedVfs> {
        self.handle.check_writable()?;
        self.shard.env.host.vfs.encryption().ok_or_else(|| {
            Error::invalid(
                "the database was opened without a master key; open it with BLOCKDB_MASTER_KEY, the option `master_key`, \
                 or the setting `encryption.master_key` of a server",
            )
        })
    }

    /// Encrypts the database while it is in use. New files are encrypted at once, and then the others are replaced one
    /// by one. `progress` is called before each of them. After an interruption, the next call continues, and so does
    /// the next opening. A node of a cluster keeps unencrypted segments of its log as long as other nodes need them.
    ///
    /// After a change of the master key, this replaces the files that the earlier one can open, and drops their folder
    /// keys. The objects of an archive come last.
    pub fn encrypt(
        &self,
        progress: &mut dyn FnMut(EncryptionProgress),
    ) -> Result<EncryptionStatus> {
        self.prepare_encryption()?;
        let result = encrypt_shard_files(self.shard, progress);
        result.inspect_err(|error| poison_if_fatal(self.shard, error))?;
        for shard in self.handle.local_shards() {
            // A follower returns at once, and takes the objects of its leader later.
            while shard.archiver.unencrypted_segment_count_and_bytes(&shard)?.0 > 0
                && shard.archiver.run_round(&shard, &|| self.handle.check_open())?
                    == ArchiveProgress::SegmentMoved
            {}
        }
        self.status()
    }

    /// Begins to encrypt the database, and returns. New files are encrypted from now on. The others follow in the
    /// background. If the database is closed before that, the next opening continues.
    pub fn begin_encryption(&self) -> Result<EncryptionStatus> {
        self.prepare_encryption()?;
        let env = &self.shard.env;
        let result = self.writable_encrypted_vfs()?.enable_encryption(&env.dir, true);
        // If it is unknown whether the keys are durable, no file may be encrypted with them.
        result.inspect_err(|error| poison_if_fatal(self.shard, error))?;
        self.shard.archiver.request_encryption(self.shard)?;
        if pending_key_number(self.shard)?.is_some() {
            match env.host.background_mode {
                BackgroundMode::Threads => self.workers.lock().start_encryption()?,
                BackgroundMode::Manual => drop(self.encrypt(&mut |_| {})?),
            }
        }
        self.status()
    }

    /// Checks that the encryption can begin. A database with several groups can get a new key, but it must be
    /// encrypted from its start.
    fn prepare_encryption(&self) -> Result<()> {
        self.writable_encrypted_vfs()?;
        self.check_master_key()?;
        let keys = self.writable_encrypted_vfs()?.folder_keys(&self.shard.env.dir)?;
        match keys.is_some_and(|keys| keys.has_earlier_keys() && !keys.has_plain_files) {
            true => {
                self.handle.check_is_group_zero().map(|()| self.handle.groups.request_wal_rewrite())
            }
            false => self.handle.check_single_group("encrypted later"),
        }
    }

    /// Replaces the master key by the newest one in its source, which is read again. See [`MasterKey::new`].
    pub fn rotate_to_newest_master_key(&self) -> Result<EncryptionStatus> {
        self.rotate_master_key(self.writable_encrypted_vfs()?.master_key_source())
    }

    /// Replaces the master key in one step. Use the new key from the next opening on. Data that is written from now on
    /// does not open with any earlier key. [`Encryptor::encrypt`] does the same for the existing files. Copies of the
    /// folder from before, such as backups, keep the earlier master key.
    pub fn rotate_master_key(&self, master_key: MasterKey) -> Result<EncryptionStatus> {
        let encryption = self.writable_encrypted_vfs()?;
        let now = Timestamp::from_micros(self.shard.env.host.clock.wall_us());
        encryption.rotate_master_key(&self.shard.env.dir, master_key, now)?;
        self.status()
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
