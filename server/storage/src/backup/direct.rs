//! A run of a backup. The engine makes its objects (`core/src/backup/direct`). This file gives it the destination, and
//! completes each backup with a manifest.
//!
//! The object `begun` names the progress of an interrupted run. Its parts remain until a run has stored this number.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use blockdb::unstable::Database;
use blockdb::unstable::backups::{
    self, BackupAttempt, BackupBucket, BackupHead, BackupRequest, TAIL_FOLDER, UploadedBackup,
    behind_original_error,
};
use blockdb::{BackupReport, Code, Error, Reason, Result};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use super::conversion::{EarlierStates, has_ledgers, remove_ledgers};
use super::fetch::fetch_states_to_temp_dir;
use super::{
    BucketManifest, CONCURRENT_PARTS, CONCURRENT_REQUESTS, FORMAT_ARCHIVE_COPIES, FORMAT_DIRECT,
    FORMAT_TAIL, commit_backup, damage_marks, list_parts, may_keep_deleted_parts, newest_manifest,
    newest_manifest_for, random_id, to_json_bytes, upload_part,
};
use crate::runtime::BlockingRuntime;
use crate::{ObjectStorage, ObjectStoreOptions};

/// The object with the progress of an interrupted run.
const PROGRESS_OBJECT: &str = "begun";

/// An object storage for callers that block. It has a runtime of its own.
#[derive(Debug)]
pub struct BlockingBucket {
    /// The destination of the backup.
    pub(super) storage: ObjectStorage,
    /// The address of `storage`, as text that `BackupBucket::address` can borrow.
    address: String,
    /// The options of `storage`. An archive that is copied from is opened with them, but with its own
    /// service and region.
    options: ObjectStoreOptions,
    /// The address and the storage of the archive from which it has last copied. The mutex is held during a copy.
    cached_archive: Mutex<Option<(String, ObjectStorage)>>,
    /// See [`BlockingBucket::expecting_backup`].
    expects_backup: bool,
    /// Runs the requests while the caller blocks.
    pub(super) runtime: BlockingRuntime,
}

/// The progress of an interrupted run.
#[derive(Debug, Serialize, Deserialize)]
struct SavedProgress {
    /// The number of the backup that it would have stored.
    number: u64,
    /// The log generation of its database.
    incarnation: u64,
    /// The groups that it has skipped.
    #[serde(rename = "lacks")]
    skipped_groups: Vec<u32>,
    /// The root of what it has sent so far, from which the next run continues.
    direct: BackupHead,
}

/// The beginning of the names of the parts that a run for the backup `number` stores.
fn run_prefix(number: u64) -> Result<String> {
    Ok(format!("parts/{number:012}-{}", random_id()?))
}

impl BucketManifest {
    /// The manifest of `uploaded`, for the database with this id and generation.
    fn new(
        uploaded: &UploadedBackup,
        (database, incarnation): (String, Option<u64>),
        skipped_groups: Vec<u32>,
    ) -> BucketManifest {
        BucketManifest {
            format: match (uploaded.head.has_tail(), uploaded.has_archived_copies) {
                (true, _) => FORMAT_TAIL,
                (false, true) => FORMAT_ARCHIVE_COPIES,
                (false, false) => FORMAT_DIRECT,
            },
            time_us: uploaded.time_us,
            kept_us: (uploaded.kept_us != uploaded.time_us).then_some(uploaded.kept_us),
            removal_us: uploaded.removal_us,
            copy: String::new(),
            database,
            incarnation,
            skipped_groups,
            files: Vec::new(),
            direct: Some(uploaded.head.clone()),
            differs_from_checksum: false,
        }
    }
}

impl BlockingBucket {
    /// Opens the storage at `address`. See [`ObjectStorage::open`].
    pub fn open(address: &str, options: &ObjectStoreOptions) -> Result<BlockingBucket> {
        let storage = ObjectStorage::open(address, options)?;
        let address = storage.to_string();
        let options = options.clone();
        let cached_archive = Mutex::default();
        Ok(BlockingBucket {
            storage,
            address,
            options,
            cached_archive,
            expects_backup: false,
            runtime: BlockingRuntime::new()?,
        })
    }

    /// Whether a run fails if there is no backup to continue, as below a lost mount.
    pub fn expecting_backup(self, expects_backup: bool) -> BlockingBucket {
        BlockingBucket { expects_backup, ..self }
    }

    /// Stores the next backup of `database`. Damaged parts are sent again if they are marked, and a backup with the files of
    /// ledgers is converted. The errors are those of `BackupManager::upload_direct_backup`.
    pub fn upload_direct_backup(
        &self,
        database: &Database,
        request: BackupRequest<'_>,
    ) -> Result<BackupReport> {
        if let Some(folder) = self.storage.folder() {
            database.backups().check_may_back_up_into(folder)?;
        }
        database.backups().sign_logs()?;
        let damaged =
            self.runtime.block_on(|| damage_marks::confirmed_damaged_objects(&self.storage))?;
        let is_source_data_lost = |error: &Error| {
            error.code() == Code::Corrupt || error.reason() == Some(Reason::ArchiveUnavailable)
        };
        let repair_error = match self.store_excluding_damaged(database, request, &damaged) {
            Err(error) if !damaged.is_empty() && is_source_data_lost(&error) => error,
            result => return result,
        };
        // Damage that the database cannot repair must not keep new records out of the backup.
        self.runtime.block_on(|| self.storage.delete(PROGRESS_OBJECT))?;
        self.store_excluding_damaged(database, request, &BTreeSet::new())?;
        let storage = &self.storage;
        Err(repair_error.note(format!(
            "the new state is stored, but the damaged backup in {storage} is not repaired"
        )))
    }

    /// Removes the erased documents that are due from a backup that `database` does not continue. Merges its tail first, so that
    /// later calls only read the manifest. `successor` is the destination that `database` must still own.
    pub fn remove_due_documents(
        &self,
        database: &Database,
        successor: &BlockingBucket,
    ) -> Result<()> {
        let Some((last_number, manifest)) =
            self.runtime.block_on(|| newest_manifest(&self.storage))?
        else {
            return Ok(());
        };
        let Some(head) = manifest.direct.as_ref().filter(|it| it.has_tail()) else { return Ok(()) };
        let is_due = manifest.removal_us.is_some_and(|due_us| due_us <= database.wall_us());
        if !is_due && self.list(TAIL_FOLDER)?.is_empty() {
            return Ok(());
        }
        let prefix = run_prefix(last_number + 1)?;
        let uploaded = database.backups().remove_due_documents(self, head, &prefix)?;
        let owner = (manifest.database, manifest.incarnation);
        let manifest = BucketManifest::new(&uploaded, owner, manifest.skipped_groups);
        let used_parts = uploaded.objects.keys().map(String::as_str).collect();
        successor.check_not_taken_over(database)?;
        self.runtime
            .block_on(|| commit_backup(&self.storage, last_number + 1, &manifest, &used_parts))
    }

    /// Whether the backup has blocks that `database` lacks, so that it cannot continue this backup.
    pub fn is_ahead_of(&self, database: &Database) -> Result<bool> {
        match self.runtime.block_on(|| fetch_states_to_temp_dir(&self.storage))? {
            Some(folder) => database.backups().is_behind_folder_backup(folder.path()),
            None => database.backups().is_behind_bucket_backup(self),
        }
    }

    /// One run that does not use the `damaged` objects.
    fn store_excluding_damaged(
        &self,
        database: &Database,
        request: BackupRequest<'_>,
        damaged: &BTreeSet<String>,
    ) -> Result<BackupReport> {
        let skipped_groups = request.skipped_groups;
        // Find the state to continue: that of an interrupted run, or else the last backup.
        let storage = &self.storage;
        let database_id = database.status().id.to_string();
        let last_manifest = self.runtime.block_on(|| newest_manifest_for(storage, &database_id))?;
        let number = last_manifest.as_ref().map_or(1, |it| it.0 + 1);
        let generation = database.restore_generation();
        let is_new_generation = last_manifest
            .as_ref()
            .and_then(|(_, manifest)| manifest.incarnation)
            .is_some_and(|it| it < generation);

        // An unreadable object is replaced, because it only saves work.
        let progress = self.runtime.block_on(|| storage.get(PROGRESS_OBJECT))?;
        let progress =
            progress.and_then(|text| serde_json::from_slice::<SavedProgress>(&text).ok());
        let progress = progress.filter(|it| {
            (it.number, it.incarnation) == (number, generation)
                && it.skipped_groups == skipped_groups
        });
        let is_resumed = progress.is_some();
        let previous_head = progress
            .map(|it| it.direct)
            .or(last_manifest.and_then(|(_, manifest)| manifest.direct));
        let earlier_states =
            previous_head.is_none().then(|| self.earlier_states(database)).transpose()?.flatten();
        if self.expects_backup && number == 1 && !storage.folder().is_some_and(has_ledgers) {
            return Err(Error::new(
                Code::Unavailable,
                format!("the earlier backup in {storage} has disappeared"),
            ));
        }
        // Let the engine send the parts that the bucket lacks.
        let save_progress = |head| {
            let text = to_json_bytes(&SavedProgress {
                number,
                incarnation: generation,
                skipped_groups: skipped_groups.to_vec(),
                direct: head,
            })?;
            self.runtime.block_on(|| storage.put(PROGRESS_OBJECT, text))
        };
        let prefix = run_prefix(number)?;
        let mut intact_parts = self.runtime.block_on(|| list_parts(storage))?;
        intact_parts.retain(|name, _| !damaged.contains(name));
        let send_result = database.backups().upload_direct_backup(&BackupAttempt {
            bucket: self,
            prefix: &prefix,
            existing_objects: &intact_parts,
            previous_head: previous_head.as_ref(),
            converted_folder: earlier_states.as_ref().map(EarlierStates::path),
            request,
            save_progress: &save_progress,
        });
        let uploaded = send_result
            .map_err(|error| self.handle_failure(error, is_resumed, is_new_generation))?;

        // Check that the bucket has each new part with its full size.
        let stored_parts: HashMap<String, u64> = self.runtime.block_on(|| list_parts(storage))?;
        let mut new_objects = uploaded.objects.iter().filter(|(name, _)| name.starts_with(&prefix));
        if let Some((name, _)) =
            new_objects.find(|(name, bytes)| stored_parts.get(*name) != Some(*bytes))
        {
            let detail = format!(
                "{storage} lacks {name}, which was just sent: another node has stored a backup at the same time, or the nodes \
                 reach different services"
            );
            return Err(Error::new(Code::Unavailable, detail));
        }
        // Store the manifest, which completes the backup. Then remove the marks of damage and the saved
        // progress.
        let manifest = BucketManifest::new(
            &uploaded,
            (database_id, Some(generation)),
            skipped_groups.to_vec(),
        );
        let used_parts = uploaded.objects.keys().map(String::as_str).collect();
        // A run can take hours, and its end deletes parts.
        self.check_not_taken_over(database)?;
        self.runtime.block_on(|| async {
            commit_backup(storage, number, &manifest, &used_parts).await?;
            damage_marks::remove_for_replaced_objects(storage, damaged, &used_parts).await?;
            storage
                .delete(PROGRESS_OBJECT)
                .await
                .map_err(|error| error.note("the new backup is stored"))
        })?;
        storage
            .folder()
            .map(remove_ledgers)
            .transpose()
            .map_err(|error| error.note("the new backup is stored"))?;
        let may_keep_erased = request.keeps_state
            && self.runtime.block_on(|| async { Ok(may_keep_deleted_parts(storage).await) })?;
        Ok(BackupReport { may_keep_erased, ..uploaded.report })
    }

    /// Explains the error of a run. Deletes the saved progress from which it resumed, if this can be the cause.
    fn handle_failure(&self, error: Error, is_resumed: bool, is_new_generation: bool) -> Error {
        let storage = &self.storage;
        let code = error.code();
        let error = match code {
            Code::IntegrityViolation if is_new_generation => behind_original_error(&self.address),
            _ => error,
        };
        if !is_resumed || matches!(code, Code::Unavailable | Code::Closed) {
            return error;
        }
        match self.runtime.block_on(|| storage.delete(PROGRESS_OBJECT)) {
            Ok(()) => error,
            Err(cleanup_error) => error.note(cleanup_error.detail()),
        }
    }
}

impl BackupBucket for BlockingBucket {
    fn address(&self) -> &str {
        &self.address
    }

    fn head(&self) -> Result<BackupHead> {
        let head = self
            .runtime
            .block_on(|| newest_manifest(&self.storage))?
            .and_then(|(_, manifest)| manifest.direct);
        head.ok_or_else(|| {
            Error::new(Code::NotFound, format!("there is no backup in {}", self.address))
        })
    }

    fn list(&self, folder: &str) -> Result<Vec<String>> {
        let objects = self.runtime.block_on(|| self.storage.list(folder))?;
        Ok(objects.into_iter().map(|object| object.name).collect())
    }

    fn get(&self, names: &[&str]) -> Result<Vec<Option<Bytes>>> {
        self.runtime.block_on(|| {
            let downloads = names.iter().map(|name| self.storage.get(name));
            stream::iter(downloads).buffered(CONCURRENT_REQUESTS).try_collect()
        })
    }

    fn put(&self, objects: Vec<(String, Bytes)>) -> Result<()> {
        self.runtime.block_on(|| {
            let uploads =
                objects.into_iter().map(|(name, bytes)| upload_part(&self.storage, name, bytes));
            stream::iter(uploads).buffer_unordered(CONCURRENT_PARTS).try_collect()
        })
    }

    fn put_if_absent(&self, name: &str, content: Bytes) -> Result<bool> {
        self.runtime.block_on(|| self.storage.put_if_absent(name, content))
    }

    fn copy_from_archive(
        &self,
        source: &backups::ArchiveStore,
        source_name: &str,
        target_name: &str,
    ) -> Result<bool> {
        let mut cached = self.cached_archive.lock().unwrap_or_else(PoisonError::into_inner);
        let storage = match cached.take().filter(|(address, _)| address == source.address()) {
            Some((_, storage)) => storage,
            None => {
                // An archive without these settings uses the variables, and not the service of the backup.
                let non_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
                let endpoint = non_empty(source.endpoint());
                let region = non_empty(source.region());
                ObjectStorage::open(
                    source.address(),
                    &ObjectStoreOptions {
                        endpoint,
                        region,
                        retain_days: None,
                        ..self.options.clone()
                    },
                )?
            }
        };
        let (_, storage) = cached.insert((source.address().to_owned(), storage));
        match self.runtime.block_on(|| self.storage.copy_from(storage, source_name, target_name)) {
            // An erasure may have replaced it.
            Err(error) if error.code() == Code::NotFound => Ok(false),
            result => result,
        }
    }

    #[allow(clippy::disallowed_methods, reason = "this is the real clock of a bucket")]
    fn sleep_before_retry(&self, time: Duration) {
        std::thread::sleep(time);
    }
}
