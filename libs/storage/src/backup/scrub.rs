//! Scrubs a backup in a bucket: reads its objects, and marks the damaged ones. `core/src/backup/scrub` has
//! the terms.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use blockdb::hosting::backups::{ScrubCursor, ScrubSlice, Scrubbed, Scrubber};
use blockdb::{Code, Error, Options, Result, VerifiedBackup};

use super::fetch::{fetch_states, receive};
use super::{BlockingBucket, List, changed, damaged, list_name, lists, marks, newest};
use crate::restore::naming;
use crate::successor::locate;
use crate::{Place, PlaceOptions, folder_of};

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
    place: &PlaceOptions,
) -> Result<VerifiedBackup> {
    let backup = &locate(backup.as_ref(), None, place)?.address;
    let Some(address) = backup.to_str().filter(|address| address.contains("://")) else {
        return database.verify_backup(backup);
    };
    let mut report = match folder_of(address) {
        Some(folder) => database.verify_backup(folder)?,
        None => BlockingBucket::open(address, place)?.verify(&Scrubber::new(database, backup)?)?,
    };
    address.clone_into(&mut report.place);
    Ok(report)
}

impl BlockingBucket {
    /// Reads a slice of the newest backup, and marks its damage. The slice ends early if a newer backup replaces this
    /// one.
    pub fn scrub(&self, scrubber: &Scrubber, slice: &ScrubSlice) -> Result<Scrubbed> {
        let place = &self.place;
        let mut scrubbed = Scrubbed::default();
        match self.runtime.wait(|| newest(place)) {
            Ok(None) => return Err(no_backup(place)),
            Ok(Some((number, list))) => {
                scrubbed = match &list.direct {
                    Some(head) => scrubber.direct(self, head, slice)?,
                    None => self.runtime.wait(|| scrub_parts(place, number, &list, slice))?,
                };
                if list.differs_from_checksum {
                    let name = list_name(number);
                    let error = damaged(place, &name, "the list differs from its checksum");
                    scrubbed.note_damage(&name, error)?;
                }
            }
            Err(error) if error.code() == Code::Corrupt => {
                let number = self.runtime.wait(|| lists(place))?.pop_last();
                scrubbed.note_damage(&list_name(number.ok_or_else(|| no_backup(place))?), error)?;
            }
            Err(error) => return Err(error),
        }
        let marked = self.runtime.wait(|| marks::add(place, &scrubbed.damaged));
        scrubbed.report.not_marked = marked.err().map(|error| error.detail_with_place());
        Ok(scrubbed)
    }

    /// [`verify_backup`] for this storage.
    pub fn verify(&self, scrubber: &Scrubber) -> Result<VerifiedBackup> {
        // A wrong master key is refused before the long part.
        let mut report = self.states_of_files(scrubber)?;
        let mut slice = ScrubSlice::whole();
        for _ in 0..BACKUPS_MAX {
            let Scrubbed { report: found, next, .. } = self.scrub(scrubber, &slice)?;
            report.faults.extend(found.faults);
            report.not_marked = report.not_marked.or(found.not_marked);
            report.master_key = found.master_key.or(report.master_key);
            if !found.states.is_empty() {
                report.states = found.states;
            }
            let Some(next) = next else { return Ok(report) };
            slice.from = next;
        }
        Err(changed(&self.place))
    }

    /// Opens the keys and states of a backup that was sent from a local copy. Empty for a direct backup.
    fn states_of_files(&self, scrubber: &Scrubber) -> Result<VerifiedBackup> {
        let folder = match self.runtime.wait(|| fetch_states(&self.place)) {
            Ok(Some(folder)) => folder,
            Err(error) if error.code() != Code::Corrupt => return Err(error),
            // The scrub names a damaged object.
            _ => return Ok(VerifiedBackup::default()),
        };
        let address = self.place.to_string();
        let report = scrubber.states(folder.path());
        let mut report = report.map_err(|error| naming(&address, folder.path(), error))?;
        for fault in &mut report.faults {
            let name = fault.file.strip_prefix(folder.path()).unwrap_or(&fault.file);
            fault.file = PathBuf::from(format!("{address}/{}", name.display()));
        }
        Ok(report)
    }
}

/// Compares the parts of the backup `number` with their hashes. Those of later backups have later names.
async fn scrub_parts(
    place: &Place,
    number: u64,
    list: &List,
    slice: &ScrubSlice,
) -> Result<Scrubbed> {
    let parts = list.files.iter().flat_map(|file| &file.parts);
    let parts: BTreeMap<_, _> = parts.map(|part| (&part.object, part)).collect();
    let mut budget = slice.budget(parts.values().map(|part| part.bytes));
    let mut scrubbed = Scrubbed::default();
    for (name, part) in parts.into_iter().filter(|(name, _)| **name >= slice.from.name) {
        let next = Some(ScrubCursor { name: name.clone(), block: 0 });
        if budget == 0 {
            return Ok(Scrubbed { next, ..scrubbed });
        }
        budget = budget.saturating_sub(ScrubSlice::cost(part.bytes));
        let Err(error) = receive(place, number, part).await else { continue };
        if error.code() == Code::Unavailable && lists(place).await?.last() != Some(&number) {
            return Ok(Scrubbed { next, ..scrubbed });
        }
        scrubbed.note_damage(name, error)?;
    }
    Ok(scrubbed)
}

fn no_backup(place: &Place) -> Error {
    Error::new(Code::NotFound, format!("there is no backup in {place}"))
}
