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

use blockdb::unstable::Database;
use blockdb::unstable::system::{RealVfs, Vfs, make_private_folder};
use blockdb::{BackupReport, BackupRetention, Code, Error, Result, Timestamp};
use blockdb_storage::backup::{self, BackupUpload, BlockingBucket, BucketManifest, FolderHashes};
use blockdb_storage::runtime::run_blocking;
use blockdb_storage::{ObjectStorage, ObjectStoreOptions};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::destination::BackupDestination;
use super::schedule::BackupCadence;
use crate::config::BackupSettings;

/// How long other nodes wait for one that has stopped in the middle of a backup. It repeats its claim more often.
const CLAIM_TTL_US: i64 = 600 * 1_000_000;
const CLAIM_RENEW_INTERVAL: Duration = Duration::from_secs(120);
/// The object with the claim.
const CLAIM_OBJECT: &str = "running";
/// The backup folder in the local copy.
const CURRENT_FOLDER: &str = "current";
/// A folder in the local copy that an interrupted run of an earlier version can have left.
const INCOMING_FOLDER: &str = "incoming";

/// Scheduled backups as the settings describe them.
#[derive(Clone, Debug)]
pub struct BackupPlan {
    /// When they are made.
    pub schedule: BackupCadence,
    /// The groups that they leave out, in ascending order.
    pub skipped_groups: Vec<u32>,
    /// The retention rules for earlier backups.
    retention: BackupRetention,
    /// The destination in the settings.
    pub first_destination: BackupDestination,
    /// Where they are stored: the first destination, or a successor of it.
    pub destination: BackupDestination,
    /// The setting `backup.take_over`.
    pub take_over: String,
}

/// What this process knows about the local copy, so that unchanged files are not read again.
/// The mutex `BackupScheduler::run_lock` guards it.
#[derive(Debug, Default)]
pub struct LocalCopyCache {
    /// The number of the backup that the copy equals, or continues if storing the next one has failed.
    backup_number: u64,
    /// The checksums of the files of the copy. `None` if all files have to be read again.
    checksums: Option<FolderHashes>,
}

/// The node that makes a backup now.
#[derive(Debug, Serialize, Deserialize)]
struct BackupClaim {
    // The id of the local copy of that node, or `node-N` for a backup without a local copy.
    #[serde(rename = "copy")]
    local_copy_id: String,
    until_us: i64,
}

impl BackupPlan {
    /// Reads the settings. `None` if they name no destination.
    pub fn new(settings: &BackupSettings) -> Result<Option<BackupPlan>> {
        let invalid_setting =
            |name: &str, error: Error| Error::invalid(format!("backup.{name}: {}", error.detail()));
        let schedule = BackupCadence::parse(&settings.schedule)
            .map_err(|error| invalid_setting("schedule", error))?;
        if settings.place.is_empty() {
            return Ok(None);
        }
        let destination = BackupDestination::new(settings)?;
        let retention = BackupRetention {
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
        let skipped_groups =
            Vec::from_iter(BTreeSet::from_iter(settings.without_groups.iter().copied()));
        Ok(Some(BackupPlan {
            schedule,
            skipped_groups,
            retention,
            first_destination: destination.clone(),
            destination,
            take_over: settings.take_over.clone(),
        }))
    }

    /// Backups in `object_store`, as if it were a bucket.
    #[cfg(test)]
    pub fn for_test(object_store: ObjectStorage, local_copy: std::path::PathBuf) -> BackupPlan {
        let schedule = BackupCadence::IntervalUs(3_600_000_000);
        let retention = BackupRetention { last: 1000, ..BackupRetention::default() };
        let destination = BackupDestination::BucketViaLocalCopy {
            object_store,
            options: ObjectStoreOptions::default(),
            local_copy,
        };
        BackupPlan {
            schedule,
            skipped_groups: Vec::new(),
            retention,
            first_destination: destination.clone(),
            destination,
            take_over: String::new(),
        }
    }

    /// The same plan for a successor of its first destination.
    pub fn with_destination(&self, destination: BackupDestination) -> BackupPlan {
        BackupPlan { destination, ..self.clone() }
    }

    /// Whether the backups are in the folder `dir`.
    pub fn writes_to(&self, dir: &Path) -> bool {
        [&self.first_destination, &self.destination]
            .into_iter()
            .any(|it| matches!(it, BackupDestination::Folder(folder) if folder.as_path() == dir))
    }

    /// Returns when the newest backup was made, in microseconds since 1970, and the groups that it lacks. `None` if
    /// the destination has no backup. Fails if it has the backups of another database.
    pub async fn newest_backup(&self, database: &Arc<Database>) -> Result<Option<(i64, Vec<u32>)>> {
        match &self.destination {
            BackupDestination::Folder(dir) => {
                let database = database.clone();
                let dir = dir.clone();
                let read = move || {
                    Ok((
                        database.backups().backup_times(&dir)?,
                        database.backups().missing_groups(&dir)?,
                    ))
                };
                let (times, missing_groups) = run_blocking(read).await?;
                Ok(times.last().map(|time| (time.micros(), missing_groups)))
            }
            BackupDestination::BucketViaLocalCopy { object_store, local_copy, .. } => {
                let Some(manifest) = self.checked_manifest(database, object_store).await? else {
                    return Ok(None);
                };
                let local_copy = local_copy.clone();
                let last_copy_id = manifest.local_copy_id;
                run_blocking(move || remove_stale_copy(&local_copy, &last_copy_id)).await?;
                Ok(Some((manifest.time_us, manifest.skipped_groups)))
            }
            BackupDestination::DirectBucket { object_store, .. } => Ok(self
                .checked_manifest(database, object_store)
                .await?
                .map(|manifest| (manifest.time_us, manifest.skipped_groups))),
        }
    }

    /// The newest manifest in the bucket. Fails if these settings cannot continue it.
    async fn checked_manifest(
        &self,
        database: &Arc<Database>,
        object_store: &ObjectStorage,
    ) -> Result<Option<BucketManifest>> {
        let newest = backup::newest_manifest_for(object_store, &database_id(database)).await?;
        let Some((_, manifest)) = newest else { return Ok(None) };
        manifest.check_same_backup_kind(
            object_store,
            matches!(self.destination, BackupDestination::DirectBucket { .. }),
        )?;
        Ok(Some(manifest))
    }

    /// Makes a backup now. Returns its time, too.
    pub async fn run(
        &self,
        database: &Arc<Database>,
        cache: &mut LocalCopyCache,
    ) -> Result<(BackupReport, i64)> {
        match &self.destination {
            BackupDestination::Folder(dir) => self.back_up_to_folder(database, dir).await,
            BackupDestination::BucketViaLocalCopy { object_store, local_copy, .. } => {
                // A claim would delay the backups of another database.
                self.checked_manifest(database, object_store).await?;
                let dir = local_copy.clone();
                let id = run_blocking(move || read_or_create_copy_id(&dir)).await?;
                with_claim(
                    object_store,
                    &id,
                    database,
                    self.upload_via_copy(database, object_store, local_copy, &id, cache),
                )
                .await
            }
            BackupDestination::DirectBucket { object_store, options } => {
                self.checked_manifest(database, object_store).await?;
                // A node that was killed need not wait for the end of its own claim.
                let member = database.restart_point_member_state();
                let id = format!("node-{}", member.map_or(0, |member| member.identity.node_id));
                with_claim(
                    object_store,
                    &id,
                    database,
                    self.upload_direct(database, object_store, options.clone()),
                )
                .await
            }
        }
    }

    async fn upload_direct(
        &self,
        database: &Arc<Database>,
        object_store: &ObjectStorage,
        options: ObjectStoreOptions,
    ) -> Result<(BackupReport, i64)> {
        let database = database.clone();
        let address = object_store.to_string();
        let retention = self.retention;
        let skipped_groups = self.skipped_groups.clone();
        run_blocking(move || {
            let bucket = BlockingBucket::open(&address, &options)?;
            bucket.upload_direct_backup(&database, &retention, &skipped_groups)
        })
        .await
    }

    async fn upload_via_copy(
        &self,
        database: &Arc<Database>,
        object_store: &ObjectStorage,
        copy_dir: &Path,
        copy_id: &str,
        cache: &mut LocalCopyCache,
    ) -> Result<(BackupReport, i64)> {
        let current_dir = copy_dir.join(CURRENT_FOLDER);
        let database_id = database_id(database);
        loop {
            let last_backup = backup::newest_manifest_for(object_store, &database_id).await?;
            last_backup.iter().try_for_each(|(_, manifest)| {
                manifest.check_same_backup_kind(object_store, false)
            })?;
            let backup_number = last_backup.as_ref().map_or(0, |(backup_number, _)| *backup_number);
            // Without a backup in the bucket, a known copy still has the earlier states.
            let is_current = last_backup.as_ref().is_none_or(|(backup_number, manifest)| {
                *backup_number == cache.backup_number && manifest.local_copy_id == copy_id
            });
            let cached_checksums = cache.checksums.take().filter(|_| is_current);
            let verified_checksums = sync_local_copy(
                object_store,
                copy_dir,
                last_backup.map(|(_, manifest)| manifest),
                cached_checksums,
            )
            .await?;
            let (report, time_us) = self.back_up_to_folder(database, &current_dir).await?;
            let dir = current_dir.clone();
            // The second iteration has no cached checksums and reads all files, so it is the last one.
            let Some(checksums) =
                run_blocking(move || verified_checksums.rehash_after_backup(&dir)).await?
            else {
                continue;
            };
            let restore_generation = database.restore_generation();
            let folder = current_dir.as_path();
            let database_id_text = database_id.as_str();
            let source = BackupUpload {
                folder,
                hashes: &checksums,
                copy_id,
                database_id: database_id_text,
                generation: restore_generation,
                time_us,
            };
            let result =
                backup::upload_backup_folder(object_store, source, &self.skipped_groups).await;
            let is_damaged = result.as_ref().is_err_and(|error| error.code() == Code::Corrupt);
            let backup_number = *result.as_ref().unwrap_or(&backup_number);
            *cache =
                LocalCopyCache { backup_number, checksums: (!is_damaged).then_some(checksums) };
            result?;
            let may_keep_erased = backup::may_keep_deleted_parts(object_store).await;
            return Ok((BackupReport { may_keep_erased, ..report }, time_us));
        }
    }

    async fn back_up_to_folder(
        &self,
        database: &Arc<Database>,
        dir: &Path,
    ) -> Result<(BackupReport, i64)> {
        let database = database.clone();
        let dir = dir.to_owned();
        let retention = self.retention;
        let skipped_groups = self.skipped_groups.clone();
        run_blocking(move || {
            let report = database.backups().write_backup(&dir, &retention, &skipped_groups)?;
            let times = database.backups().backup_times(&dir)?;
            let missing_backup_error =
                || Error::corrupt(&dir, 0, "the backup is missing after it was made");
            Ok((report, times.last().ok_or_else(missing_backup_error)?.micros()))
        })
        .await
    }
}

/// Makes sure that the local copy matches the cached checksums, or else the last backup. Returns its checksums.
async fn sync_local_copy(
    object_store: &ObjectStorage,
    copy_dir: &Path,
    last_manifest: Option<BucketManifest>,
    cached_checksums: Option<FolderHashes>,
) -> Result<FolderHashes> {
    let current_dir = copy_dir.join(CURRENT_FOLDER);
    let incoming = copy_dir.join(INCOMING_FOLDER);
    run_blocking(move || remove_folder(&incoming)).await?;
    let check = |sums: FolderHashes| {
        let dir = current_dir.clone();
        run_blocking(move || sums.verify_folder(&dir))
    };
    if let Some(expected) =
        cached_checksums.or_else(|| last_manifest.as_ref().map(FolderHashes::from_manifest))
        && let Some(checked) = check(expected).await?
    {
        return Ok(checked);
    }
    let Some(manifest) = last_manifest else {
        // The bucket has no backup to compare the copy with, so the engine writes it again.
        let dir = current_dir.clone();
        return run_blocking(move || remove_folder(&dir)).await.map(|()| FolderHashes::default());
    };
    // The copy is damaged, a run was interrupted, or another node has stored the last backup.
    tracing::info!(copy = %copy_dir.display(), "the local copy differs from the last backup and is reset to it");
    let expected = FolderHashes::from_manifest(&manifest);
    backup::reset_local_copy(object_store, manifest, &current_dir).await.map_err(|error| {
        match error.code() {
            Code::Corrupt => {
                error.note("the local copy lacks this part too; set backup.place to a new prefix")
            }
            _ => error,
        }
    })?;
    let changed_error = || {
        let detail = format!("{object_store}: the backup or its local copy has changed meanwhile");
        Error::new(Code::Unavailable, detail)
    };
    check(expected).await?.ok_or_else(changed_error)
}

fn database_id(database: &Database) -> String {
    database.status().id.to_string()
}

/// Runs `work` while this node, whose id is `id`, has the claim.
async fn with_claim<T>(
    object_store: &ObjectStorage,
    id: &str,
    database: &Database,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    check_claim(object_store, id, database.wall_us()).await?;
    put_claim(object_store, id, database.wall_us()).await?;
    let result = tokio::select! {
        result = work => result,
        never = renew_claim(object_store, id, database) => match never {},
    };
    if let Err(error) = object_store.delete(CLAIM_OBJECT).await {
        tracing::warn!(%error, "other nodes wait some minutes for their next backup");
    }
    result
}

/// Records for other nodes that this one makes a backup.
async fn put_claim(object_store: &ObjectStorage, id: &str, now_us: i64) -> Result<()> {
    let claim =
        BackupClaim { local_copy_id: id.to_owned(), until_us: now_us.saturating_add(CLAIM_TTL_US) };
    let text = serde_json::to_vec(&claim)
        .map_err(|error| Error::new(Code::Internal, format!("cannot write the claim: {error}")))?;
    object_store.put(CLAIM_OBJECT, text.into()).await
}

/// Repeats the claim until the future is dropped.
async fn renew_claim(object_store: &ObjectStorage, id: &str, database: &Database) -> Infallible {
    loop {
        sleep(CLAIM_RENEW_INTERVAL).await;
        if let Err(error) = put_claim(object_store, id, database.wall_us()).await {
            tracing::warn!(%error, "other nodes may begin a backup, too");
        }
    }
}

/// Fails with `locked` if another node makes a backup now.
async fn check_claim(object_store: &ObjectStorage, id: &str, now_us: i64) -> Result<()> {
    let Some(text) = object_store.get(CLAIM_OBJECT).await? else { return Ok(()) };
    // An unreadable claim is replaced. It only saves work, because `blockdb_storage::backup` accepts one of two
    // backups.
    let claim = serde_json::from_slice::<BackupClaim>(&text).ok();
    let is_held_by_other_node = |claim: &BackupClaim| {
        claim.local_copy_id != id
            && (now_us..=now_us.saturating_add(2 * CLAIM_TTL_US)).contains(&claim.until_us)
    };
    let Some(other) = claim.filter(is_held_by_other_node) else { return Ok(()) };
    let until = Timestamp::from_micros(other.until_us);
    let detail = format!(
        "{object_store}: another node makes a backup now; if it has stopped, try again after {until}"
    );
    Err(Error::new(Code::Locked, detail))
}

/// The id of a local copy. The first call creates it. Refuses a folder with foreign files, because the copy is
/// replaced without a confirmation.
#[allow(clippy::disallowed_methods, reason = "the folder of a backup, not the database's")]
fn read_or_create_copy_id(copy_dir: &Path) -> Result<String> {
    let path = copy_dir.join("id");
    match std::fs::read_to_string(&path) {
        Ok(id) if !id.is_empty() => return Ok(id),
        // A power loss has interrupted the first call.
        Ok(_) => {}
        Err(error) if error.kind() == ErrorKind::NotFound => {
            if let Some(other) =
                [CURRENT_FOLDER, INCOMING_FOLDER].iter().find(|name| copy_dir.join(name).exists())
            {
                return Err(Error::invalid(format!(
                    "{} contains {other:?}, which is not from BlockDB; set backup.copy to a new folder",
                    copy_dir.display()
                )));
            }
        }
        Err(error) => return Err(Error::storage("read", &path, error)),
    }
    let id = backup::random_id()?;
    make_private_folder(&RealVfs, copy_dir)?;
    let create = || {
        let mut file = File::create(&path)?;
        file.write_all(id.as_bytes())?;
        file.sync_all()?;
        // The name must be durable before the copy is made.
        RealVfs.sync_dir(copy_dir)
    };
    create().map_err(|error| Error::storage("create", &path, error))?;
    Ok(id)
}

/// Removes the local copy if the last backup was stored from the copy `last_copy_id`, which belongs to another node. It would
/// be replaced before the next use, and until then it would keep documents that were erased since.
fn remove_stale_copy(copy_dir: &Path, last_copy_id: &str) -> Result<()> {
    if read_or_create_copy_id(copy_dir)? == last_copy_id {
        Ok(())
    } else {
        [CURRENT_FOLDER, INCOMING_FOLDER]
            .iter()
            .try_for_each(|name| remove_folder(&copy_dir.join(name)))
    }
}

#[allow(clippy::disallowed_methods, reason = "the folder of a backup, not the database's")]
fn remove_folder(dir: &Path) -> Result<()> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(Error::storage("remove", dir, error))
        }
        _ => Ok(()),
    }
}
