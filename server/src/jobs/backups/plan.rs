//! The settings of scheduled backups, and one run.
//!
//! A backup in a folder is made by the engine. A bucket gets the blocks straight from the leaders of the groups. With
//! `backup.copy`, the engine makes the backup in a local folder instead, and `blockdb_storage::backup` stores the
//! files of this copy:
//!
//! ```text
//!   <backup.copy>/id        identifies the copy in the bucket
//!   <backup.copy>/current   the backup folder
//! ```
//!
//! The bucket decides what the last backup is. A copy that differs from it is reset to it before the engine continues.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use blockdb::hosting::Database;
use blockdb::hosting::backups::{behind_original, taken_over};
use blockdb::hosting::system::{RealVfs, Vfs};
use blockdb::{BackupReport, Code, Error, Keep, Result, Timestamp};
use blockdb_storage::backup::{self, BlockingBucket, List, Source, Sums};
use blockdb_storage::runtime::blocking;
use blockdb_storage::{Place, PlaceOptions};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::schedule::Schedule;
use super::target::Target;
use crate::config::BackupSettings;

/// How long other nodes wait for one that has stopped in the middle of a backup. It repeats its claim more often.
const CLAIM_US: i64 = 600 * 1_000_000;
const CLAIM_AGAIN: Duration = Duration::from_secs(120);
/// The object with the claim.
const CLAIM: &str = "running";
/// The backup folder in the local copy.
const CURRENT: &str = "current";
/// A folder in the local copy that an interrupted run of an earlier version can have left.
const INCOMING: &str = "incoming";

/// Scheduled backups as the settings describe them.
#[derive(Debug)]
pub struct Plan {
    /// When they are made.
    pub schedule: Schedule,
    /// The groups that they leave out, in ascending order.
    pub without: Vec<u32>,
    /// The retention rules for earlier backups.
    keep: Keep,
    /// Where they are stored.
    pub target: Target,
    /// The restored database that may continue the backups of its original.
    take_over: String,
}

/// What this process knows about the local copy, so that unchanged files are not read again.
/// The mutex `Backups::turn` guards it.
#[derive(Debug, Default)]
pub struct Stored {
    /// The number of the backup that the copy equals, or continues if storing the next one has failed.
    number: u64,
    /// The checksums of the files of the copy. `None` if all files have to be read again.
    sums: Option<Sums>,
}

/// The node that makes a backup now.
#[derive(Debug, Serialize, Deserialize)]
struct Claim {
    copy: String,
    until_us: i64,
}

impl Plan {
    /// Reads the settings. `None` if they name no destination.
    pub fn new(settings: &BackupSettings) -> Result<Option<Plan>> {
        let wrong =
            |name: &str, error: Error| Error::invalid(format!("backup.{name}: {}", error.detail()));
        let schedule =
            Schedule::parse(&settings.schedule).map_err(|error| wrong("schedule", error))?;
        if settings.place.is_empty() {
            return Ok(None);
        }
        let target = Target::new(settings)?;
        let keep = Keep {
            last: settings.keep_last,
            daily: settings.keep_daily,
            weekly: settings.keep_weekly,
            monthly: settings.keep_monthly,
        };
        if settings.without_groups.contains(&0) {
            return Err(Error::invalid(
                "backup.without_groups contains 0, but each backup needs group 0, which describes the database",
            ));
        }
        let without = Vec::from_iter(BTreeSet::from_iter(settings.without_groups.iter().copied()));
        Ok(Some(Plan { schedule, without, keep, target, take_over: settings.take_over.clone() }))
    }

    /// Backups in `place`, as if it were a bucket.
    #[cfg(test)]
    pub fn for_test(place: Place, copy: std::path::PathBuf) -> Plan {
        let schedule = Schedule::Every(3_600_000_000);
        let keep = Keep { last: 1000, ..Keep::default() };
        let target = Target::Bucket { place, options: PlaceOptions::default(), copy };
        Plan { schedule, without: Vec::new(), keep, target, take_over: String::new() }
    }

    /// Whether the backups are in the folder `dir`.
    pub fn uses(&self, dir: &Path) -> bool {
        matches!(&self.target, Target::Folder(own) if own.as_path() == dir)
    }

    /// Returns when the newest backup was made, in microseconds since 1970, and the groups that it lacks. `None` if
    /// the destination has no backup. Fails if it has the backups of another database.
    pub async fn newest(&self, database: &Arc<Database>) -> Result<Option<(i64, Vec<u32>)>> {
        match &self.target {
            Target::Folder(dir) => {
                self.check_folder(database, dir).await?;
                let database = database.clone();
                let dir = dir.clone();
                let read = move || {
                    Ok((database.backups().times(&dir)?, database.backups().missing_groups(&dir)?))
                };
                let (times, lacks) = blocking(read).await?;
                Ok(times.last().map(|time| (time.micros(), lacks)))
            }
            Target::Bucket { place, copy, .. } => {
                let Some(list) = self.own_list(database, place).await? else { return Ok(None) };
                let copy = copy.clone();
                let last = list.copy;
                blocking(move || remove_replaced(&copy, &last)).await?;
                Ok(Some((list.time_us, list.lacks)))
            }
            Target::Direct { place, .. } => {
                Ok(self.own_list(database, place).await?.map(|list| (list.time_us, list.lacks)))
            }
        }
    }

    /// The newest manifest in the bucket. Fails if these settings cannot continue it.
    async fn own_list(&self, database: &Arc<Database>, place: &Place) -> Result<Option<List>> {
        let newest = backup::newest_of(place, &database_id(database)).await?;
        let Some((_, list)) = newest else { return Ok(None) };
        self.check_owner(database, list.incarnation).await?;
        list.check_kind(place, matches!(self.target, Target::Direct { .. }))?;
        Ok(Some(list))
    }

    /// Makes a backup now. Returns its time, too.
    pub async fn run(
        &self,
        database: &Arc<Database>,
        stored: &mut Stored,
    ) -> Result<(BackupReport, i64)> {
        match &self.target {
            Target::Folder(dir) => self.back_up(database, dir).await,
            Target::Bucket { place, copy, .. } => {
                // Check the owner first, because a claim would delay the backups of the owner.
                self.own_list(database, place).await?;
                let dir = copy.clone();
                let id = blocking(move || copy_id(&dir)).await?;
                claimed(place, &id, database, self.store(database, place, copy, &id, stored)).await
            }
            Target::Direct { place, options } => {
                self.own_list(database, place).await?;
                // A node that was killed need not wait for the end of its own claim.
                let member = database.restart_member();
                let id = format!("node-{}", member.map_or(0, |member| member.identity.node));
                claimed(place, &id, database, self.send(database, place, options.clone())).await
            }
        }
    }

    async fn send(
        &self,
        database: &Arc<Database>,
        place: &Place,
        options: PlaceOptions,
    ) -> Result<(BackupReport, i64)> {
        let database = database.clone();
        let address = place.to_string();
        let keep = self.keep;
        let without = self.without.clone();
        blocking(move || {
            let bucket = BlockingBucket::open(&address, &options)?;
            bucket.store(&database, &keep, &without)
        })
        .await
    }

    async fn store(
        &self,
        database: &Arc<Database>,
        place: &Place,
        copy: &Path,
        id: &str,
        stored: &mut Stored,
    ) -> Result<(BackupReport, i64)> {
        let current = copy.join(CURRENT);
        let database_id = database_id(database);
        loop {
            let last = backup::newest_of(place, &database_id).await?;
            last.iter().try_for_each(|(_, list)| list.check_kind(place, false))?;
            let number = last.as_ref().map_or(0, |(number, _)| *number);
            // Without a backup in the bucket, a known copy still has the earlier states.
            let is_current = last
                .as_ref()
                .is_none_or(|(number, list)| *number == stored.number && list.copy == id);
            let known = stored.sums.take().filter(|_| is_current);
            let checked = prepare(place, copy, last.map(|(_, list)| list), known).await?;
            let (report, time_us) = self.back_up(database, &current).await?;
            let dir = current.clone();
            // The second iteration has no cached checksums and reads all files, so it is the last one.
            let Some(sums) = blocking(move || checked.update(&dir)).await? else { continue };
            let incarnation = database.incarnation();
            let folder = current.as_path();
            let database = database_id.as_str();
            let source = Source { folder, sums: &sums, copy: id, database, incarnation, time_us };
            let done = backup::store(place, source, &self.without).await;
            let is_damaged = done.as_ref().is_err_and(|error| error.code() == Code::Corrupt);
            let number = *done.as_ref().unwrap_or(&number);
            *stored = Stored { number, sums: (!is_damaged).then_some(sums) };
            done?;
            let may_keep_erased = backup::may_keep_deleted(place).await;
            return Ok((BackupReport { may_keep_erased, ..report }, time_us));
        }
    }

    /// Fails if another copy of the database, with `backup_generation`, has made the last backup. A restored database
    /// is often a trial that has the settings of its original, so the setting must name this one restore.
    async fn check_owner(&self, database: &Arc<Database>, found: Option<u64>) -> Result<()> {
        let own = database.incarnation();
        let name = format!("restore-{own}");
        let place = self.target.to_string();
        match found {
            Some(found) if found > own => Err(taken_over(&place, found)),
            Some(found) if found < own && self.take_over != name => {
                if self.target.is_ahead_of(database).await? {
                    return Err(behind_original(&place));
                }
                let detail = format!(
                    "this database is a restored copy, and {place} has the backups of its original; set backup.place to \
                     a new destination, or, if the original is gone for good, set backup.take_over = \"{name}\""
                );
                Err(Error::new(Code::PreconditionFailed, detail))
            }
            _ => Ok(()),
        }
    }

    async fn check_folder(&self, database: &Arc<Database>, dir: &Path) -> Result<()> {
        let reader = database.clone();
        let dir = dir.to_owned();
        let owner = blocking(move || match reader.backups().incarnation_in(&dir) {
            Ok(Some(owner)) => Ok(Some(owner)),
            // Damage can hide the owner.
            _ => reader.backups().repair(&dir).and_then(|()| reader.backups().incarnation_in(&dir)),
        });
        self.check_owner(database, owner.await?).await
    }

    async fn back_up(&self, database: &Arc<Database>, dir: &Path) -> Result<(BackupReport, i64)> {
        self.check_folder(database, dir).await?;
        let database = database.clone();
        let dir = dir.to_owned();
        let keep = self.keep;
        let without = self.without.clone();
        blocking(move || {
            let report = database.backups().write(&dir, &keep, &without)?;
            let times = database.backups().times(&dir)?;
            let missing = || Error::corrupt(&dir, 0, "the backup is missing after it was made");
            Ok((report, times.last().ok_or_else(missing)?.micros()))
        })
        .await
    }
}

/// Makes sure that the local copy matches the cached checksums, or else the last backup. Returns its checksums.
async fn prepare(
    place: &Place,
    copy: &Path,
    last: Option<List>,
    known: Option<Sums>,
) -> Result<Sums> {
    let current = copy.join(CURRENT);
    let incoming = copy.join(INCOMING);
    blocking(move || remove(&incoming)).await?;
    let check = |sums: Sums| {
        let dir = current.clone();
        blocking(move || sums.check(&dir))
    };
    if let Some(expected) = known.or_else(|| last.as_ref().map(Sums::of))
        && let Some(checked) = check(expected).await?
    {
        return Ok(checked);
    }
    let Some(list) = last else {
        // The bucket has no backup to compare the copy with, so the engine writes it again.
        let dir = current.clone();
        return blocking(move || remove(&dir)).await.map(|()| Sums::default());
    };
    // The copy is damaged, a run was interrupted, or another node has stored the last backup.
    tracing::info!(copy = %copy.display(), "the local copy differs from the last backup and is reset to it");
    let expected = Sums::of(&list);
    backup::reset(place, list, &current).await.map_err(|error| match error.code() {
        Code::Corrupt => {
            error.note("the local copy lacks this part too; set backup.place to a new prefix")
        }
        _ => error,
    })?;
    let changed = || {
        let detail = format!("{place}: the backup or its local copy has changed meanwhile");
        Error::new(Code::Unavailable, detail)
    };
    check(expected).await?.ok_or_else(changed)
}

fn database_id(database: &Database) -> String {
    database.status().id.to_string()
}

/// Runs `work` while this node, whose id is `id`, has the claim.
async fn claimed<T>(
    place: &Place,
    id: &str,
    database: &Database,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    check_claim(place, id, database.wall_us()).await?;
    put_claim(place, id, database.wall_us()).await?;
    let done = tokio::select! {
        done = work => done,
        never = repeat_claim(place, id, database) => match never {},
    };
    if let Err(error) = place.delete(CLAIM).await {
        tracing::warn!(%error, "other nodes wait some minutes for their next backup");
    }
    done
}

/// Records for other nodes that this one makes a backup.
async fn put_claim(place: &Place, id: &str, now_us: i64) -> Result<()> {
    let claim = Claim { copy: id.to_owned(), until_us: now_us.saturating_add(CLAIM_US) };
    let text = serde_json::to_vec(&claim)
        .map_err(|error| Error::new(Code::Internal, format!("cannot write the claim: {error}")))?;
    place.put(CLAIM, text.into()).await
}

/// Repeats the claim until the future is dropped.
async fn repeat_claim(place: &Place, id: &str, database: &Database) -> Infallible {
    loop {
        sleep(CLAIM_AGAIN).await;
        if let Err(error) = put_claim(place, id, database.wall_us()).await {
            tracing::warn!(%error, "other nodes may begin a backup, too");
        }
    }
}

/// Fails with `locked` if another node makes a backup now.
async fn check_claim(place: &Place, id: &str, now_us: i64) -> Result<()> {
    let Some(text) = place.get(CLAIM).await? else { return Ok(()) };
    // An unreadable claim is replaced. It only saves work, because `blockdb_storage::backup` accepts one of two
    // backups.
    let claim = serde_json::from_slice::<Claim>(&text).ok();
    let is_other = |claim: &Claim| {
        claim.copy != id && (now_us..=now_us.saturating_add(2 * CLAIM_US)).contains(&claim.until_us)
    };
    let Some(other) = claim.filter(is_other) else { return Ok(()) };
    let until = Timestamp::from_micros(other.until_us);
    let detail = format!(
        "{place}: another node makes a backup now; if it has stopped, try again after {until}"
    );
    Err(Error::new(Code::Locked, detail))
}

/// The id of a local copy. The first call creates it. Refuses a folder with foreign files, because the copy is
/// replaced without a confirmation.
#[allow(clippy::disallowed_methods, reason = "the folder of a backup, not the database's")]
fn copy_id(copy: &Path) -> Result<String> {
    let path = copy.join("id");
    match std::fs::read_to_string(&path) {
        Ok(id) if !id.is_empty() => return Ok(id),
        // A power loss has interrupted the first call.
        Ok(_) => {}
        Err(error) if error.kind() == ErrorKind::NotFound => {
            if let Some(other) = [CURRENT, INCOMING].iter().find(|name| copy.join(name).exists()) {
                return Err(Error::invalid(format!(
                    "{} contains {other:?}, which is not from BlockDB; set backup.copy to a new folder",
                    copy.display()
                )));
            }
        }
        Err(error) => return Err(Error::storage("read", &path, error)),
    }
    let id = backup::random_id()?;
    let create = || {
        std::fs::create_dir_all(copy)?;
        let mut file = File::create(&path)?;
        file.write_all(id.as_bytes())?;
        file.sync_all()?;
        // The name must be durable before the copy is made.
        RealVfs.sync_dir(copy)
    };
    create().map_err(|error| Error::storage("create", &path, error))?;
    Ok(id)
}

/// Removes the local copy if the last backup was stored from the copy `last`, which belongs to another node. It would
/// be replaced before the next use, and until then it would keep documents that were erased since.
fn remove_replaced(copy: &Path, last: &str) -> Result<()> {
    match copy_id(copy)? == last {
        true => Ok(()),
        false => [CURRENT, INCOMING].iter().try_for_each(|name| remove(&copy.join(name))),
    }
}

#[allow(clippy::disallowed_methods, reason = "the folder of a backup, not the database's")]
fn remove(dir: &Path) -> Result<()> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(Error::storage("remove", dir, error))
        }
        _ => Ok(()),
    }
}
