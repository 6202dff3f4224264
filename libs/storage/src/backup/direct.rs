//! A direct backup in a bucket. The engine makes its objects (`core/src/backup/direct`). This file gives it
//! the bucket, and completes each backup with a manifest, by the same rules as a backup of files.
//!
//! The object `begun` names the progress of an interrupted run. Its parts remain until a run has stored this number.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use blockdb::hosting::Database;
use blockdb::hosting::backups::{self, Attempt, Bucket, Head, Sent, behind_original};
use blockdb::{BackupReport, Code, Error, Keep, Reason, Result};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use super::fetch::fetch_states;
use super::{
    FORMAT_COPIES, FORMAT_DIRECT, List, PARTS_AT_ONCE, complete, held_parts, marks,
    may_keep_deleted, newest, newest_of, random_id, send, to_json,
};
use crate::runtime::OwnRuntime;
use crate::{Place, PlaceOptions};

/// The object with the progress of an interrupted run.
const BEGUN: &str = "begun";

/// An object storage for callers that block. It has a runtime of its own.
#[derive(Debug)]
pub struct BlockingBucket {
    /// The destination of the backup.
    pub(super) place: Place,
    /// The address of `place`, as text that `Bucket::address` can borrow.
    address: String,
    /// The options of `place`. An archive that is copied from is opened with them, but with its own
    /// service and region.
    options: PlaceOptions,
    /// The address and the storage of the archive from which it has last copied. The mutex is held during a copy.
    source: Mutex<Option<(String, Place)>>,
    /// Runs the requests while the caller blocks.
    pub(super) runtime: OwnRuntime,
}

/// The progress of an interrupted run.
#[derive(Debug, Serialize, Deserialize)]
struct Begun {
    /// The number of the backup that it would have stored.
    number: u64,
    /// The log generation of its database.
    incarnation: u64,
    /// The groups that it has left out.
    lacks: Vec<u32>,
    direct: Head,
}

impl BlockingBucket {
    /// Opens the storage at `address`. See [`Place::open`].
    pub fn open(address: &str, options: &PlaceOptions) -> Result<BlockingBucket> {
        let place = Place::open(address, options)?;
        let address = place.to_string();
        let options = options.clone();
        let source = Mutex::default();
        Ok(BlockingBucket { place, address, options, source, runtime: OwnRuntime::new()? })
    }

    /// Stores the next direct backup of `database`, without the groups in `skipped_groups`. Returns its time too, in
    /// microseconds since 1970. Damaged parts are sent again if they are marked. The errors are those of
    /// `BackupManager::send_direct`.
    pub fn store(
        &self,
        database: &Database,
        keep: &Keep,
        without: &[u32],
    ) -> Result<(BackupReport, i64)> {
        let damaged = self.runtime.wait(|| marks::confirmed(&self.place))?;
        let is_lost = |error: &Error| {
            error.code() == Code::Corrupt || error.reason() == Some(Reason::ArchiveUnavailable)
        };
        let unrepaired = match self.store_replacing(database, keep, without, &damaged) {
            Err(error) if !damaged.is_empty() && is_lost(&error) => error,
            stored => return stored,
        };
        // Damage that the database cannot repair must not keep new records out of the backup.
        self.runtime.wait(|| self.place.delete(BEGUN))?;
        self.store_replacing(database, keep, without, &BTreeSet::new())?;
        let place = &self.place;
        Err(unrepaired.note(format!(
            "the new state is stored, but the damaged backup in {place} is not repaired"
        )))
    }

    /// Whether the backup has blocks that `database` lacks, so that it cannot continue this backup.
    pub fn is_ahead_of(&self, database: &Database) -> Result<bool> {
        match self.runtime.wait(|| fetch_states(&self.place))? {
            Some(folder) => database.backups().is_behind_folder(folder.path()),
            None => database.backups().is_behind_bucket(self),
        }
    }

    /// One run that does not use the `damaged` objects.
    fn store_replacing(
        &self,
        database: &Database,
        keep: &Keep,
        without: &[u32],
        damaged: &BTreeSet<String>,
    ) -> Result<(BackupReport, i64)> {
        // Find the state to continue: that of an interrupted run, or else the last backup.
        let place = &self.place;
        let id = database.status().id.to_string();
        let last = self.runtime.wait(|| newest_of(place, &id))?;
        last.iter().try_for_each(|(_, list)| list.check_kind(place, true))?;
        let number = last.as_ref().map_or(1, |it| it.0 + 1);
        let incarnation = database.incarnation();
        let is_taken_over =
            last.as_ref().and_then(|(_, list)| list.incarnation).is_some_and(|it| it < incarnation);

        // An unreadable object is replaced, because it only saves work.
        let begun = self.runtime.wait(|| place.get(BEGUN))?;
        let begun = begun.and_then(|text| serde_json::from_slice::<Begun>(&text).ok());
        let begun = begun.filter(|it| {
            (it.number, it.incarnation) == (number, incarnation) && it.lacks == without
        });
        let is_continued = begun.is_some();
        let base = begun.map(|it| it.direct).or(last.and_then(|(_, list)| list.direct));
        // Let the engine send the parts that the bucket lacks.
        let note_progress = |direct| {
            let text = to_json(&Begun { number, incarnation, lacks: without.to_vec(), direct })?;
            self.runtime.wait(|| place.put(BEGUN, text))
        };
        let prefix = format!("parts/{number:012}-{}", random_id()?);
        let mut intact = self.runtime.wait(|| held_parts(place))?;
        intact.retain(|name, _| !damaged.contains(name));
        let sent = database.backups().send_direct(&Attempt {
            bucket: self,
            prefix: &prefix,
            held: &intact,
            base: base.as_ref(),
            keep,
            without,
            note_progress: &note_progress,
        });
        let Sent { head, objects, has_archived, time_us, report } = match sent {
            Ok(sent) => sent,
            Err(error) => return Err(self.give_up(error, is_continued, is_taken_over)),
        };

        // Check that the bucket has each new part with its full size.
        let held: HashMap<String, u64> = self.runtime.wait(|| held_parts(place))?;
        let mut new = objects.iter().filter(|(name, _)| name.starts_with(&prefix));
        if let Some((name, _)) = new.find(|(name, bytes)| held.get(*name) != Some(*bytes)) {
            let detail = format!(
                "{place} lacks {name}, which was just sent: another node has stored a backup at the same time, or the nodes \
                 reach different services"
            );
            return Err(Error::new(Code::Unavailable, detail));
        }
        // Store the manifest, which completes the backup. Then remove the marks of damage and the saved
        // progress.
        let list = List {
            format: if has_archived { FORMAT_COPIES } else { FORMAT_DIRECT },
            time_us,
            copy: String::new(),
            database: id,
            incarnation: Some(incarnation),
            lacks: without.to_vec(),
            files: Vec::new(),
            direct: Some(head),
            differs_from_checksum: false,
        };
        let used = objects.keys().map(String::as_str).collect();
        self.runtime.wait(|| async {
            complete(place, number, &list, &used).await?;
            marks::remove(place, damaged, &used).await?;
            place.delete(BEGUN).await.map_err(|error| error.note("the new backup is stored"))
        })?;
        let may_keep_erased = self.runtime.wait(|| async { Ok(may_keep_deleted(place).await) })?;
        Ok((BackupReport { may_keep_erased, ..report }, time_us))
    }

    /// Explains the error of a run. Deletes the saved progress from which it resumed, if this can be the cause.
    fn give_up(&self, error: Error, is_continued: bool, is_taken_over: bool) -> Error {
        let place = &self.place;
        let code = error.code();
        let error = match code {
            Code::IntegrityViolation if is_taken_over => behind_original(&self.address),
            _ => error,
        };
        if !is_continued || matches!(code, Code::Unavailable | Code::Closed) {
            return error;
        }
        match self.runtime.wait(|| place.delete(BEGUN)) {
            Ok(()) => error,
            Err(left) => error.note(left.detail()),
        }
    }
}

impl Bucket for BlockingBucket {
    fn address(&self) -> &str {
        &self.address
    }

    fn head(&self) -> Result<Head> {
        let head = self.runtime.wait(|| newest(&self.place))?.and_then(|(_, list)| list.direct);
        head.ok_or_else(|| {
            Error::new(Code::NotFound, format!("there is no backup in {}", self.address))
        })
    }

    fn get(&self, names: &[&str]) -> Result<Vec<Option<Bytes>>> {
        self.runtime.wait(|| {
            let receiving = names.iter().map(|name| self.place.get(name));
            stream::iter(receiving).buffered(PARTS_AT_ONCE).try_collect()
        })
    }

    fn put(&self, objects: Vec<(String, Bytes)>) -> Result<()> {
        self.runtime.wait(|| {
            let sending =
                objects.into_iter().map(|(name, bytes)| send(&self.place, None, name, bytes));
            stream::iter(sending).buffer_unordered(PARTS_AT_ONCE).map_ok(drop).try_collect()
        })
    }

    fn copy(&self, source: &backups::Place, from: &str, to: &str) -> Result<bool> {
        let mut known = self.source.lock().unwrap_or_else(PoisonError::into_inner);
        let place = match known.take().filter(|(address, _)| address == source.address()) {
            Some((_, place)) => place,
            None => {
                // An archive without these settings uses the variables, and not the service of the backup.
                let set = |text: &str| (!text.is_empty()).then(|| text.to_owned());
                let endpoint = set(source.endpoint());
                let region = set(source.region());
                Place::open(
                    source.address(),
                    &PlaceOptions { endpoint, region, retain_days: None, ..self.options.clone() },
                )?
            }
        };
        let (_, place) = known.insert((source.address().to_owned(), place));
        match self.runtime.wait(|| self.place.copy_from(place, from, to)) {
            // An erasure may have replaced it.
            Err(error) if error.code() == Code::NotFound => Ok(false),
            copied => copied,
        }
    }

    #[allow(clippy::disallowed_methods, reason = "this is the real clock of a bucket")]
    fn pause(&self, time: Duration) {
        std::thread::sleep(time);
    }
}
