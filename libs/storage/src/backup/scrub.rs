//! Scrubs a backup in a bucket: reads its objects, and marks the damaged ones. `core/src/backup/scrub` has
//! the terms.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use blockdb::hosting::backups::{ScrubCursor, ScrubOutcome, ScrubSlice, Scrubber};
use blockdb::{Code, Error, Options, Result, VerifiedBackup};

use super::fetch::{download_part, fetch_states};
use super::{
    BlockingBucket, BucketManifest, corrupt_error, damage_marks, manifest_name, manifest_numbers,
    newest_manifest, replaced_error,
};
use crate::restore::replace_temp_path;
use crate::successor::locate;
use crate::{ObjectStorage, PlaceOptions, folder_of};

/// How often a verification continues with a newer backup.
const BACKUPS_MAX: usize = 1000;

/// Lists the states of the backup at `backup`, and reads and hashes all its data. `backup` is the path of a folder,
/// `file:///path`, or `s3://bucket/prefix`. `database` has the master key. It blocks until all is read, and backups
/// can run meanwhile. If a restore has replaced the database of `backup`, this reads the [next
/// backup](crate::successor).
///
/// Damage is returned in the report. It is also marked in the destination, so that the next backup repairs it. The
/// errors are those of [`Options::verify_backup`], `unavailable` if the bucket cannot be reached, and
/// `permission_denied` if it refuses a request.
///
/// ```no_run
/// use blockdb_storage::{PlaceOptions, options, verify_backup};
///
/// let report = verify_backup(&options(), "s3://backups/shop", &PlaceOptions::default())?;
/// assert!(report.faults.is_empty());
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn verify_backup(
    database: &Options,
    backup: impl AsRef<Path>,
    storage_options: &PlaceOptions,
) -> Result<VerifiedBackup> {
    let backup = &locate(backup.as_ref(), None, storage_options)?.address;
    let Some(address) = backup.to_str().filter(|address| address.contains("://")) else {
        return database.verify_backup(backup);
    };
    let mut report = match folder_of(address) {
        Some(folder) => database.verify_backup(folder)?,
        None => BlockingBucket::open(address, storage_options)?
            .verify(&Scrubber::new(database, backup)?)?,
    };
    address.clone_into(&mut report.place);
    Ok(report)
}

impl BlockingBucket {
    /// Reads a slice of the newest backup, and marks its damage. The slice ends early if a newer backup replaces this
    /// one.
    pub fn scrub(&self, scrubber: &Scrubber, slice: &ScrubSlice) -> Result<ScrubOutcome> {
        let storage = &self.storage;
        let mut scrubbed = ScrubOutcome::default();
        match self.runtime.block_on(|| newest_manifest(storage)) {
            Ok(None) => return Err(no_backup(storage)),
            Ok(Some((number, manifest))) => {
                scrubbed = match &manifest.direct {
                    Some(head) => scrubber.scrub_direct(self, head, slice)?,
                    None => {
                        self.runtime.block_on(|| scrub_parts(storage, number, &manifest, slice))?
                    }
                };
                if manifest.differs_from_checksum {
                    let name = manifest_name(number);
                    let error = corrupt_error(storage, &name, "the list differs from its checksum");
                    scrubbed.record_damage(&name, error)?;
                }
            }
            Err(error) if error.code() == Code::Corrupt => {
                let number = self.runtime.block_on(|| manifest_numbers(storage))?.pop_last();
                scrubbed.record_damage(
                    &manifest_name(number.ok_or_else(|| no_backup(storage))?),
                    error,
                )?;
            }
            Err(error) => return Err(error),
        }
        let marked =
            self.runtime.block_on(|| damage_marks::add(storage, &scrubbed.damaged_objects));
        scrubbed.report.not_marked = marked.err().map(|error| error.detail_with_place());
        Ok(scrubbed)
    }

    /// [`verify_backup`] for this storage.
    pub fn verify(&self, scrubber: &Scrubber) -> Result<VerifiedBackup> {
        // A wrong master key is refused before the long part.
        let mut report = self.read_states(scrubber)?;
        let mut slice = ScrubSlice::full_pass();
        for _ in 0..BACKUPS_MAX {
            let ScrubOutcome { report: slice_report, next, .. } = self.scrub(scrubber, &slice)?;
            report.faults.extend(slice_report.faults);
            report.not_marked = report.not_marked.or(slice_report.not_marked);
            report.master_key = slice_report.master_key.or(report.master_key);
            if !slice_report.states.is_empty() {
                report.states = slice_report.states;
            }
            let Some(next) = next else { return Ok(report) };
            slice.start = next;
        }
        Err(replaced_error(&self.storage))
    }

    /// Opens the keys and states of a backup that was sent from a local copy. Empty for a direct backup.
    fn read_states(&self, scrubber: &Scrubber) -> Result<VerifiedBackup> {
        let folder = match self.runtime.block_on(|| fetch_states(&self.storage)) {
            Ok(Some(folder)) => folder,
            Err(error) if error.code() != Code::Corrupt => return Err(error),
            // The scrub names a damaged object.
            _ => return Ok(VerifiedBackup::default()),
        };
        let address = self.storage.to_string();
        let report = scrubber.scrub_states(folder.path());
        let mut report =
            report.map_err(|error| replace_temp_path(&address, folder.path(), error))?;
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
    let mut budget = slice.budget(parts.values().map(|part| part.bytes));
    let mut scrubbed = ScrubOutcome::default();
    for (name, part) in parts.into_iter().filter(|(name, _)| **name >= slice.start.name) {
        let next = Some(ScrubCursor { name: name.clone(), block: 0 });
        if budget == 0 {
            return Ok(ScrubOutcome { next, ..scrubbed });
        }
        budget = budget.saturating_sub(ScrubSlice::cost(part.bytes));
        let Err(error) = download_part(storage, number, part).await else { continue };
        if error.code() == Code::Unavailable
            && manifest_numbers(storage).await?.last() != Some(&number)
        {
            return Ok(ScrubOutcome { next, ..scrubbed });
        }
        scrubbed.record_damage(name, error)?;
    }
    Ok(scrubbed)
}

fn no_backup(storage: &ObjectStorage) -> Error {
    Error::new(Code::NotFound, format!("there is no backup in {storage}"))
}
