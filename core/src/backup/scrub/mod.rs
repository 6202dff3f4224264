//! Scrubbing: reads a backup to find its damage before a restore needs it.
//!
//! ```text
//!   scrub, by any process with the master key ──▶ marks in the destination ──▶ the next backup repairs the marked parts
//! ```
//!
//! A *pass* reads the whole backup, at once or in *slices*. A *mark* is only a hint, so a repair reads the marked part
//! again before it replaces anything. This folder has the code for backup folders, and `direct/scrub.rs` that for
//! direct backups.

mod damage_marks;
mod folder;
mod metadata;
mod repair;

use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::archive::Archive;
use crate::backup::BackupManager;
use crate::backup::destination::check_has_no_pieces;
use crate::database::Options;
use crate::database::verification_fault::Fault;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::Host;
use crate::host::parallel::Workers;

/// Opening a file or an object takes about as long as reading this many bytes.
const OPEN_COST_BYTES: u64 = 256 << 10;
/// The number of `EIO` on Unix, with which a disk reports a bad sector.
const EIO: i32 = 5;

/// The result of the verification of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct VerifiedBackup {
    /// The backup that was read. It is the successor of the given one if a restore has replaced its database.
    pub place: String,
    /// Its states, oldest first.
    pub states: Vec<BackupState>,
    /// The id of the master key that all states need. `None` if the backup is not encrypted.
    pub master_key: Option<String>,
    /// The first fault of each damaged file or object. Empty if the backup is intact.
    pub faults: Vec<Fault>,
    /// Why the damage could not be marked in the destination. The next backup repairs only marked damage.
    pub not_marked: Option<String>,
}

/// One state of the database in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BackupState {
    /// Its time, RFC 3339.
    pub time: String,
    /// Whether it lacks the collections of some groups.
    pub is_partial: bool,
}

impl BackupState {
    pub(super) fn new(time_us: i64, is_partial: bool) -> Self {
        BackupState { time: Timestamp::from_micros(time_us).to_string(), is_partial }
    }
}

/// The position in a pass. It stays valid while the backup grows. The default is the beginning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubCursor {
    /// The next object of a bucket, or the next collection of a folder. Both are read in the order of their names.
    pub name: String,
    /// The next block of this collection.
    pub block: u64,
}

/// The part of a pass that one call reads.
#[derive(Clone, Debug)]
pub struct ScrubSlice {
    /// Where it begins.
    pub start_cursor: ScrubCursor,
    /// It has about this length.
    pub bytes_min: u64,
    /// It is longer if the pass would have more slices than this.
    pub slices_max: u64,
}

impl ScrubSlice {
    /// A whole pass.
    pub fn full_pass() -> Self {
        ScrubSlice { start_cursor: ScrubCursor::default(), bytes_min: u64::MAX, slices_max: 1 }
    }

    /// The amount to read of a backup whose parts have these lengths, in bytes.
    pub fn budget_bytes(&self, lengths: impl Iterator<Item = u64>) -> u64 {
        let total: u64 = lengths.map(ScrubSlice::cost_bytes).sum();
        self.bytes_min.max(total / self.slices_max.max(1)).max(1)
    }

    /// The share of the budget that a file or an object of this length takes.
    pub fn cost_bytes(bytes: u64) -> u64 {
        bytes.max(OPEN_COST_BYTES)
    }
}

/// The result of one slice.
#[derive(Clone, Debug, Default)]
pub struct ScrubOutcome {
    /// The findings.
    pub report: VerifiedBackup,
    /// The names of the damaged objects of a bucket, which the caller marks.
    pub damaged_objects: Vec<String>,
    /// Where the pass continues. `None` at its end.
    pub next_cursor: Option<ScrubCursor>,
}

impl ScrubOutcome {
    /// Records that the object `name` is damaged. Returns `error` if it has another cause.
    pub fn record_damage(&mut self, name: &str, error: Error) -> Result<()> {
        let fault = damage_to_fault(Path::new(name), error)?;
        self.report.faults.push(fault);
        self.damaged_objects.push(name.to_owned());
        Ok(())
    }
}

/// Reads backups. It needs their master key, but no database.
#[derive(Clone, Debug)]
pub struct Scrubber {
    pub(super) host: Host,
    /// For backups with references.
    pub(super) archive: Arc<Archive>,
    workers: Workers,
    /// Whether a server runs it. It then fails with `locked`, instead of waiting for a running backup to confirm a fault.
    pub(super) is_in_background: bool,
    /// Whether it leaves out the pieces of a direct backup, because a rehearsal has read them.
    pub(super) skips_pieces: bool,
}

impl Scrubber {
    /// A scrubber for the backup at `location` that uses all processors. `options` have the master key.
    pub fn new(options: &Options, location: &Path) -> Result<Scrubber> {
        // The references of a backup name their archive, so no settings are needed.
        let archive = options.clone().archive(Default::default()).open_archive(location)?;
        let workers = Workers::for_host(&options.host);
        Ok(Scrubber {
            host: options.host.clone(),
            archive,
            workers,
            is_in_background: false,
            skips_pieces: options.is_rehearsal,
        })
    }
}

impl BackupManager<'_> {
    /// A scrubber with the keys of this database, for work in the background.
    pub fn scrubber(&self) -> Scrubber {
        let env = &self.shard.env;
        let archive = env.archive.clone();
        Scrubber {
            host: env.host.clone(),
            archive,
            workers: Workers::single(),
            is_in_background: true,
            skips_pieces: false,
        }
    }
}

impl Options {
    /// Lists the states of the backup in the folder `dir`, and reads and hashes all its data. This needs the master
    /// key of an encrypted backup, but no database. Backups can run meanwhile. `blockdb_storage::verify_backup` also
    /// reads buckets.
    ///
    /// Damage is returned in the report. It is also marked in the folder, so that the next backup repairs it.
    ///
    /// - `not_found`: there is no backup in `dir`;
    /// - `invalid_argument`: the master key is missing or wrong;
    /// - `unavailable`: the backup refers to an archive that does not respond.
    ///
    /// ```
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let copy = dir.path().join("backup");
    /// use blockdb::{Db, Options};
    /// Db::open(":memory:")?.backup(&copy)?;
    /// let report = Options::new().verify_backup(&copy)?;
    /// assert!(report.faults.is_empty() && report.states.len() == 1);
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn verify_backup(&self, dir: impl AsRef<Path>) -> Result<VerifiedBackup> {
        let dir = dir.as_ref();
        check_has_no_pieces(&*self.host.vfs, dir)?;
        let report = Scrubber::new(self, dir)?.scrub_folder(dir, &ScrubSlice::full_pass())?.report;
        Ok(VerifiedBackup { place: dir.display().to_string(), ..report })
    }
}

/// Converts damage into a fault, which names `path` unless the error has a file. Returns any other error.
fn damage_to_fault(path: &Path, error: Error) -> Result<Fault> {
    let source = std::error::Error::source(&error);
    let errno = source.and_then(|it| it.downcast_ref::<std::io::Error>()?.raw_os_error());
    let is_bad_sector = cfg!(unix) && errno == Some(EIO);
    if error.code() != Code::Corrupt && !is_bad_sector {
        return Err(error);
    }
    let (file, offset) = error.file_and_offset().unwrap_or((path, None));
    Ok(Fault { offset, ..Fault::new(file, error.detail()) })
}
