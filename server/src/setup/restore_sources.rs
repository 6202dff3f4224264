//! Where a restore or a drill finds the master key, and the service and the credentials of the bucket. The order is always the same: the
//! folder of the server, the environment, and the recovery folder.

use std::path::Path;

use blockdb::{Code, MasterKey, Result};
use blockdb_storage::ObjectStoreOptions;
use blockdb_storage::backup_successor::locate_backup;

use super::{DrillFindings, RecoveryFolder};
use crate::config::Config;

/// The sources of one command.
#[derive(Debug)]
pub struct RestoreSources {
    recovery_folder: RecoveryFolder,
    /// The settings of the server if its folder still exists, and otherwise those in the recovery folder.
    settings: Option<Config>,
    has_server_folder: bool,
}

impl RestoreSources {
    /// `server_settings` are those of the server's folder, if the command names one that still has them.
    pub fn new(recovery: &RecoveryFolder, server_settings: Option<Config>) -> Result<Self> {
        let has_server_folder = server_settings.is_some();
        let settings = if has_server_folder { server_settings } else { recovery.settings()? };
        Ok(RestoreSources { recovery_folder: recovery.clone(), settings, has_server_folder })
    }

    /// Calls `read` with one master key after the other, until the backup accepts one. Returns this key and the result.
    pub fn with_master_key<T>(
        &self,
        read: impl Fn(MasterKey) -> Result<T>,
    ) -> (MasterKey, Result<T>) {
        let server_file = self.settings.as_ref().map(|it| Path::new(&it.encryption.master_key));
        let server_file = server_file.filter(|file| self.has_server_folder && file.is_file());
        let keys = server_file.map(MasterKey::file).into_iter().chain(MasterKey::of_environment());
        let mut first_refusal = None;
        for key in keys.chain([self.recovery_folder.master_key()]) {
            match read(key.clone()) {
                // A wrong key is refused before anything is written.
                Err(error) if error.code() == Code::InvalidArgument => {
                    first_refusal.get_or_insert((key, Err(error)));
                }
                result => return (key, result),
            }
        }
        first_refusal.expect("the recovery folder is always tried")
    }

    /// Compares the recovery folder with the backup that a restore from `first_address` reads by default.
    pub fn compare_with_newest_backup(&self, first_address: &Path) -> Result<DrillFindings> {
        let options = self.store_options(first_address);
        let address = locate_backup(first_address, None, &options)?.address;
        self.recovery_folder.compare_with_backup(&address.to_string_lossy(), &options, None)
    }

    /// How to reach the bucket of the backup at `address`.
    pub fn store_options(&self, address: &Path) -> ObjectStoreOptions {
        let Some(mut settings) = self.settings.clone() else {
            return ObjectStoreOptions::default();
        };
        if let Some(endpoint) = ObjectStoreOptions::from_environment().endpoint
            && !self.has_server_folder
            && endpoint != settings.backup.endpoint
        {
            // The region in the recovery folder belongs to the service that is named there.
            settings.backup.endpoint = endpoint;
            settings.backup.region.clear();
        }
        self.store_options_of(&settings, address)
    }

    /// Like [`RestoreSources::store_options`], for a bucket that `settings` describe.
    pub(super) fn store_options_of(&self, settings: &Config, address: &Path) -> ObjectStoreOptions {
        let mut backup = settings.backup.clone();
        for (setting, path, variable) in [
            ("backup.credentials", &mut backup.credentials, "AWS_ACCESS_KEY_ID"),
            ("backup.authority", &mut backup.authority, "AWS_CA_BUNDLE"),
        ] {
            // A drill on the server's machine must not depend on files that are lost with it.
            if path.is_empty() || (self.has_server_folder && Path::new(path).exists()) {
                continue;
            }
            let copy = self.recovery_folder.named_file(setting);
            if std::env::var_os(variable).is_some_and(|value| !value.is_empty()) {
                path.clear();
            } else if copy.exists() {
                *path = copy.to_string_lossy().into_owned();
            }
        }
        backup.store_options_for(address)
    }
}
