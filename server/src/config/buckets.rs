//! How the server reaches a bucket. The tables `[backup]`, `[publish]` and `[archive]` describe it with the same four
//! settings.

use std::path::{Path, PathBuf};

use blockdb_storage::ObjectStoreOptions;

use super::{ArchiveTable, BackupSettings, PublishSettings};

macro_rules! impl_store_options {
    ($($table:ident),+) => {$(
        impl $table {
            /// How to reach the bucket of this table. The variables of AWS replace its empty settings.
            pub fn place_options(&self) -> ObjectStoreOptions {
                ObjectStoreOptions {
                    endpoint: non_empty(&self.endpoint),
                    region: non_empty(&self.region),
                    credentials_file: non_empty(&self.credentials),
                    authority_file: non_empty(&self.authority),
                    ..ObjectStoreOptions::default()
                }
            }
        }
    )+};
}

impl_store_options!(ArchiveTable, BackupSettings, PublishSettings);

fn non_empty<T: From<String>>(setting: &str) -> Option<T> {
    (!setting.is_empty()).then(|| setting.to_owned().into())
}

impl BackupSettings {
    /// How a command reaches the backup at `address`. These settings apply to their own bucket. The command may run on
    /// another machine, where the variables of AWS replace the files that it lacks.
    pub fn store_options_for(&self, address: &Path) -> ObjectStoreOptions {
        let bucket = |path: &Path| path.iter().take(2).collect::<PathBuf>();
        if bucket(address) != bucket(Path::new(&self.place)) {
            return ObjectStoreOptions::default();
        }
        let mut options = self.place_options();
        options.credentials_file.take_if(|file| !Path::new(file).exists());
        options.authority_file.take_if(|file| !Path::new(file).exists());
        options
    }
}

impl ArchiveTable {
    /// The default options of a database, which open archives with the credentials and the certificate authority of this table.
    pub fn database_options(&self) -> blockdb::Options {
        // The engine passes the endpoint and region of each object store, because it also opens former stores.
        let store_options =
            ObjectStoreOptions { endpoint: None, region: None, ..self.place_options() };
        blockdb_storage::with_archives(blockdb::Options::new(), &store_options)
    }
}
