//! Scrubs the backup of a server: reads its objects, and marks the damaged ones. A slice is the share of them
//! that one call reads. `core/src/backup/scrub` has the other terms.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use blockdb::unstable::backups::{ScrubCursor, ScrubOutcome, ScrubSlice, Scrubber};
use blockdb::{Code, Error, Options, Result, VerifiedBackup};

use super::fetch::{download_part, fetch_states_to_temp_dir};
use super::{
    BlockingBucket, BucketManifest, backup_replaced_error, corrupt_error, damage_marks,
    ledger_folder, manifest_name, manifest_numbers, newest_manifest,
};
use crate::backup_successor::locate_backup;
use crate::restore::replace_temp_path_in_error;
use crate::{ObjectStorage, ObjectStoreOptions};

/// How often a verification continues with a newer backup.
const BACKUP_SWITCHES_MAX: usize = 1000;

/// Lists the states of the backup at `backup`, and reads and hashes all its data. `backup` is the path of a folder,
/// `file:///path`, or `s3://bucket/prefix`. `database_options` has the master key. It blocks until all is read, and backups
/// can run meanwhile. If a restore has replaced the database of `backup`, this reads the [next
/// backup](crate::backup_successor).
///
/// Damage is returned in the report. It is also marked in the destination, so that the next backup repairs it. The
/// errors are those of [`Options::verify_backup`], `unavailable` if the bucket cannot be reached, and
/// `permission_denied` if it refuses a request.
///
/// ```no_run
/// use blockdb_storage::{ObjectStoreOptions, options, verify_backup};
///
/// let report = verify_backup(&options(), "s3://backups/shop", &ObjectStoreOptions::default())?;
/// assert!(report.faults.is_empty());
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn verify_backup(
    database_options: &Options,
    backup: impl AsRef<Path>,
    storage_options: &ObjectStoreOptions,
) -> Result<VerifiedBackup> {
    let backup = &locate_backup(backup.as_ref(), None, storage_options)?.address;
    let address = backup.to_string_lossy();
    let mut report = match ledger_folder(backup)? {
        Some(folder) => database_options.verify_backup(folder)?,
        None => BlockingBucket::open(&address, storage_options)?
            .verify(&Scrubber::new(database_options, backup)?)?,
    };
    report.place = address.into_owned();
    Ok(report)
}

impl BlockingBucket {
    /// Reads a slice of the newest backup, and marks its damage. The slice ends early if a newer backup replaces this
    /// one.
    pub fn scrub(&self, scrubber: &Scrubber, slice: &ScrubSlice) -> Result<ScrubOutcome> {
        let storage = &self.storage;
        let mut outcome = ScrubOutcome::default();
        match self.runtime.block_on(|| newest_manifest(storage)) {
            Ok(None) => return Err(no_backup_error(storage)),
            Ok(Some((number, manifest))) => {
                outcome = match &manifest.direct {
                    Some(head) => scrubber.scrub_direct(self, head, slice)?,
                    None => {
                        self.runtime.block_on(|| scrub_parts(storage, number, &manifest, slice))?
                    }
                };
                if manifest.differs_from_checksum {
                    let name = manifest_name(number);
                    let error = corrupt_error(storage, &name, "the list differs from its checksum");
                    outcome.record_damage(&name, error)?;
                }
            }
            Err(error) if error.code() == Code::Corrupt => {
                let number = self.runtime.block_on(|| manifest_numbers(storage))?.pop_last();
                outcome.record_damage(
                    &manifest_name(number.ok_or_else(|| no_backup_error(storage))?),
                    error,
                )?;
            }
            Err(error) => return Err(error),
        }
        let mark_result =
            self.runtime.block_on(|| damage_marks::add(storage, &outcome.damaged_objects));
        // If the damage cannot be marked, the next backup will not repair it.
        outcome.report.not_marked = mark_result.err().map(|error| error.detail_with_place());
        Ok(outcome)
    }

    /// [`verify_backup`] for this storage.
    pub fn verify(&self, scrubber: &Scrubber) -> Result<VerifiedBackup> {
        // A wrong master key is refused before the long part.
        let mut report = self.read_states(scrubber)?;
        let mut slice = ScrubSlice::full_pass();
        for _ in 0..BACKUP_SWITCHES_MAX {
            let ScrubOutcome { report: slice_report, next_cursor, .. } =
                self.scrub(scrubber, &slice)?;
            report.faults.extend(slice_report.faults);
            report.not_marked = report.not_marked.or(slice_report.not_marked);
            report.master_key = slice_report.master_key.or(report.master_key);
            if !slice_report.states.is_empty() {
                report.states = slice_report.states;
            }
            let Some(next_cursor) = next_cursor else { return Ok(report) };
            slice.start_cursor = next_cursor;
        }
        Err(backup_replaced_error(&self.storage))
    }

    /// Opens the keys and states of a backup of files. Empty for one with a catalog.
    fn read_states(&self, scrubber: &Scrubber) -> Result<VerifiedBackup> {
        let folder = match self.runtime.block_on(|| fetch_states_to_temp_dir(&self.storage)) {
            Ok(Some(folder)) => folder,
            Err(error) if error.code() != Code::Corrupt => return Err(error),
            // The scrub names a damaged object.
            _ => return Ok(VerifiedBackup::default()),
        };
        let address = self.storage.to_string();
        let report = scrubber.scrub_states(folder.path());
        let mut report =
            report.map_err(|error| replace_temp_path_in_error(&address, folder.path(), error))?;
        for fault in &mut report.faults {
            let name = fault.file.strip_prefix(folder.path()).unwrap_or(&fault.file);
            fault.file = PathBuf::from(format!("{address}/{}", name.display()));
        }
        Ok(report)
    }
}

/// Compares the parts of the backup `number` with their hashes. Those of later backups have later names.
async fn scrub_parts(
    storage: &ObjectStorage,
    number: u64,
    manifest: &BucketManifest,
    slice: &ScrubSlice,
) -> Result<ScrubOutcome> {
    let parts = manifest.files.iter().flat_map(|file| &file.parts);
    let parts: BTreeMap<_, _> = parts.map(|part| (&part.object, part)).collect();
    let mut budget_bytes = slice.budget_bytes(parts.values().map(|part| part.bytes));
    let mut outcome = ScrubOutcome::default();
    for (name, part) in parts.into_iter().filter(|(name, _)| **name >= slice.start_cursor.name) {
        let next_cursor = Some(ScrubCursor { name: name.clone(), block: 0 });
        if budget_bytes == 0 {
            return Ok(ScrubOutcome { next_cursor, ..outcome });
        }
        budget_bytes = budget_bytes.saturating_sub(ScrubSlice::cost_bytes(part.bytes));
        let Err(error) = download_part(storage, number, part).await else { continue };
        if error.code() == Code::Unavailable
            && manifest_numbers(storage).await?.last() != Some(&number)
        {
            return Ok(ScrubOutcome { next_cursor, ..outcome });
        }
        outcome.record_damage(name, error)?;
    }
    Ok(outcome)
}

fn no_backup_error(storage: &ObjectStorage) -> Error {
    Error::new(Code::NotFound, format!("there is no backup in {storage}"))
}
