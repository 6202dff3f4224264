//! How the server reaches a bucket. The tables `[backup]`, `[publish]` and `[archive]` describe it with the same four settings.

use blockdb_storage::PlaceOptions;

use super::{ArchiveTable, BackupSettings, PublishSettings};

macro_rules! bucket_tables {
    ($($table:ident),+) => {$(
        impl $table {
            /// How to reach the bucket of this table. The variables of AWS replace its empty settings.
            pub fn place_options(&self) -> PlaceOptions {
                PlaceOptions {
                    endpoint: given(&self.endpoint),
                    region: given(&self.region),
                    credentials_file: given(&self.credentials),
                    authority_file: given(&self.authority),
                    ..PlaceOptions::default()
                }
            }
        }
    )+};
}

bucket_tables!(ArchiveTable, BackupSettings, PublishSettings);

fn given<T: From<String>>(setting: &str) -> Option<T> {
    (!setting.is_empty()).then(|| setting.to_owned().into())
}

impl ArchiveTable {
    /// Lets `options` open archives with the credentials and the certificate authority of this table.
    pub fn give_access(&self, options: blockdb::Options) -> blockdb::Options {
        // The engine passes the service of each place, which can be a former one.
        let access = PlaceOptions { endpoint: None, region: None, ..self.place_options() };
        blockdb_storage::with_archives(options, &access)
    }
}
