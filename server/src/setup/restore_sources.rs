//! Finds what a restore or a drill needs besides the data: the way to the bucket, and the keys and settings of the server.

use std::path::{Path, PathBuf};

use blockdb::{Code, Error, MasterKey, Result, Timestamp};
use blockdb_storage::ObjectStoreOptions;
use blockdb_storage::backup_successor::{locate_backup, read_marker};

use super::{DrillFindings, RecoveryFolder, files};
use crate::config::Config;
use crate::jobs::backups::recovery_needs::RecoveryNeeds;
use crate::jobs::backups::server_files::{ServerFiles, named_file};

const OTHER_MASTER_KEY_ADVICE: &str = "if the server has its key from a secret manager, set BLOCKDB_MASTER_KEY or BLOCKDB_MASTER_KEY_COMMAND";
const DISPUTE_DOUBT: &str = "a server and its clone or snapshot have both used this backup, so it gets no more writes, and its last \
                             ones can be those of either. The alert of the server says how to continue";

/// The sources of one command.
#[derive(Debug)]
pub struct RestoreSources {
    pub(super) recovery: RecoveryFolder,
    /// Those of the backup. If it has none, those of the recovery folder.
    pub(super) files: ServerFiles,
    /// The keys to try, in their order.
    master_keys: Vec<MasterKey>,
    /// Whether the backup has one of them.
    has_sealed_master_key: bool,
    /// How to reach the bucket of the backup.
    pub store_options: ObjectStoreOptions,
    /// What may keep a replacement from working.
    pub findings: DrillFindings,
}

impl RestoreSources {
    /// Reads the keys and settings of the backup that a restore to `at` finds at `first_address`. `server_settings` are
    /// those of the server's folder, if the command names one that still has them.
    pub fn read(
        recovery: RecoveryFolder,
        server_settings: Option<&Config>,
        first_address: &Path,
        at: Option<Timestamp>,
    ) -> Result<RestoreSources> {
        let key = recovery.key()?;
        let copies = recovery.copies()?;
        let store_options =
            store_options(&recovery, server_settings, copies.settings()?, first_address);
        let address = locate_backup(first_address, at, &store_options)?.address;
        let address = address.to_string_lossy();
        let needs = RecoveryNeeds::read(&address, &store_options)?;
        let location = store_options.describe(&address);
        let sealed = match needs.as_ref().zip(key.as_ref()) {
            Some((needs, key)) => needs
                .open_files(key)
                .or_else(|error| Err(explain_refusal(error, &location, needs, &recovery)?))?,
            None => None,
        };
        let mut findings =
            DrillFindings::new(&recovery, key.is_some(), needs.as_ref(), sealed.as_ref())?;
        if read_marker(&address, &store_options)?.is_some_and(|marker| marker.owners.is_empty()) {
            findings.doubts.push(DISPUTE_DOUBT.to_owned());
        }

        let server_file = server_settings.map(|it| Path::new(&it.encryption.master_key));
        let sealed_master_key = sealed.as_ref().and_then(ServerFiles::master_key);
        let has_sealed_master_key = sealed_master_key.is_some();
        let master_keys = [
            server_file.filter(|file| file.is_file()).map(MasterKey::file),
            sealed_master_key,
            MasterKey::of_environment(),
            copies.master_key(),
        ];
        let master_keys: Vec<MasterKey> = master_keys.into_iter().flatten().collect();
        if master_keys.is_empty() {
            let detail = format!(
                "there is no master key in {location}; check this address. Or else, {OTHER_MASTER_KEY_ADVICE}"
            );
            return Err(Error::new(Code::NotFound, detail));
        }
        Ok(RestoreSources {
            recovery,
            files: sealed.unwrap_or(copies),
            master_keys,
            has_sealed_master_key,
            store_options,
            findings,
        })
    }

    /// Calls `read` with one master key after the other, until the backup accepts one. Returns this key and the result.
    pub fn with_master_key<T>(
        &self,
        read: impl Fn(MasterKey) -> Result<T>,
    ) -> (MasterKey, Result<T>) {
        let mut first_refusal = None;
        for key in self.master_keys.iter().cloned() {
            match read(key.clone()) {
                // A wrong key is refused before anything is written.
                Err(error) if error.code() == Code::InvalidArgument => {
                    let error = if self.has_sealed_master_key {
                        error
                    } else {
                        error.note(OTHER_MASTER_KEY_ADVICE)
                    };
                    first_refusal.get_or_insert((key, Err(error)));
                }
                result => return (key, result),
            }
        }
        first_refusal.expect("`read` has found a key")
    }

    /// Stores the master keys of the backup next to the recovery key, so that commands can read a trial. Returns their file,
    /// unless they are from a secret manager.
    pub fn store_master_keys(&self) -> Result<Option<PathBuf>> {
        let Some(keys) = self.files.master_key() else { return Ok(None) };
        let path = self.recovery.master_key_file();
        files::add_master_keys(&path, &keys).map_err(|error| {
            error.note(
                "a trial needs its master key there; name a copy that you can write as --recovery",
            )
        })?;
        Ok(Some(path))
    }
}

/// Adds advice to the `error` with which the key of `recovery` has refused the file `needs` in `location`.
fn explain_refusal(
    error: Error,
    location: &str,
    needs: &RecoveryNeeds,
    recovery: &RecoveryFolder,
) -> Result<Error> {
    let earlier_key =
        recovery.earlier_keys()?.into_iter().find(|(_, key)| needs.open_files(key).is_ok());
    let advice = match (error.code(), earlier_key) {
        (_, Some((path, _))) => format!("if this backup is from before `key recovery`, name {} as --recovery", path.display()),
        (Code::IntegrityViolation, None) => {
            "someone may have changed this backup. With your own copy of the master key, you can restore its data without --recovery".to_owned()
        }
        (_, None) => "name the key that the server had when it made this backup".to_owned(),
    };
    Ok(error.with_context(format!("the keys and settings in {location} are refused")).note(advice))
}

/// How to reach the bucket at `address`. The folder of the server comes first, then the environment, and then the recovery
/// folder with its `copied_settings`.
fn store_options(
    recovery: &RecoveryFolder,
    server_settings: Option<&Config>,
    copied_settings: Option<Config>,
    address: &Path,
) -> ObjectStoreOptions {
    let has_server_folder = server_settings.is_some();
    let Some(Config { mut backup, .. }) = server_settings.cloned().or(copied_settings) else {
        return ObjectStoreOptions::default();
    };
    if let Some(endpoint) = ObjectStoreOptions::from_environment().endpoint
        && !has_server_folder
        && endpoint != backup.endpoint
    {
        // The region in the recovery folder belongs to the service that is named there.
        backup.endpoint = endpoint;
        backup.region.clear();
    }
    for (setting, path, variable) in [
        ("backup.credentials", &mut backup.credentials, "AWS_ACCESS_KEY_ID"),
        ("backup.authority", &mut backup.authority, "AWS_CA_BUNDLE"),
    ] {
        // A drill on the server's machine must not depend on files that are lost with it.
        if path.is_empty() || (has_server_folder && Path::new(path).exists()) {
            continue;
        }
        let copy = recovery.path().join(named_file(setting));
        let is_in_environment = std::env::var_os(variable).is_some_and(|value| !value.is_empty());
        *path = if is_in_environment { String::new() } else { copy.to_string_lossy().into_owned() };
    }
    backup.store_options_for(address)
}
