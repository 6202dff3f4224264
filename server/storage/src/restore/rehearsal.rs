//! The part of the drill that reads the data: a restore that keeps no records.

use std::path::Path;

use blockdb::{Code, Error, Options, Result, VerifiedBackup};

use super::{RestoreOptions, restore};
use crate::{ObjectStoreOptions, verify_backup};

/// Like [`verify_backup`], but also fails if a [`restore`] of the newest state would. It runs that restore in a temporary folder, and
/// discards each block that it has checked. A partial state passes, and the report shows it.
pub fn rehearse_restore(
    database_options: &Options,
    backup: &Path,
    storage_options: &ObjectStoreOptions,
) -> Result<VerifiedBackup> {
    let temp_error = |error| Error::storage("use a folder in", &std::env::temp_dir(), error);
    let folder = tempfile::tempdir().map_err(temp_error)?;
    let options = database_options.clone().accept_partial(true).rehearse();
    let restore_options = RestoreOptions { place: storage_options.clone(), ..Default::default() };
    let result = restore(&options, backup, folder.path().join("drill"), &restore_options);
    folder.close().map_err(temp_error)?;
    match result {
        Ok(_) => verify_backup(&options, backup, storage_options),
        // The restore has stopped at the first damage, and has not marked it for a repair. Lost files of keys or
        // states look like a wrong key or address to it.
        Err(error)
            if matches!(error.code(), Code::Corrupt | Code::InvalidArgument | Code::NotFound) =>
        {
            let report = verify_backup(database_options, backup, storage_options)?;
            if report.faults.is_empty() { Err(error) } else { Ok(report) }
        }
        Err(error) => Err(error),
    }
}
