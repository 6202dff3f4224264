//! A bucket in memory. It completes each backup like `blockdb_storage::backup`, in one step.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use blockdb::internals::archive::ArchiveStore;
use blockdb::internals::backup::direct::tail_writer::TailWriter;
use blockdb::internals::backup::direct::{
    BackupAttempt, BackupBucket, BackupHead, BackupRequest, UploadedBackup,
};
use blockdb::internals::database::Database;
use blockdb::unstable::backups::TAIL_FOLDER;
use blockdb::{BackupRetention, Code, Error, Result};
use bytes::Bytes;

use crate::tasks::lock_ignoring_poison;

/// Clones share their content.
#[derive(Clone, Debug, Default)]
pub struct SimBucket(Arc<Mutex<BucketState>>);

#[derive(Clone, Debug, Default)]
pub struct BucketState {
    pub objects: BTreeMap<String, Bytes>,
    /// The number of calls of `put` before one fails, after it has stored its objects.
    pub puts_until_failure: Option<u64>,
    /// The number of objects that the service has copied from an archive. `None` if the archive is in another
    /// service, so that such copies are not possible.
    pub server_side_copy_count: Option<u64>,
    /// The head of the last completed backup: it names the catalog, from which a reader finds all objects.
    head: Option<BackupHead>,
    /// The progress of an interrupted attempt, and the groups that it has skipped.
    interrupted_attempt: Option<(BackupHead, Vec<u32>)>,
    attempt_count: u64,
}

impl SimBucket {
    pub fn lock_state(&self) -> MutexGuard<'_, BucketState> {
        lock_ignoring_poison(&self.0)
    }

    /// Another bucket with the same content.
    pub fn deep_clone(&self) -> SimBucket {
        SimBucket(Arc::new(Mutex::new(self.lock_state().clone())))
    }

    /// Whether an object contains `text`.
    pub fn contains_text(&self, text: &str) -> bool {
        let contains = |bytes: &Bytes| bytes.windows(text.len()).any(|it| it == text.as_bytes());
        self.lock_state().objects.values().any(contains)
    }

    /// Makes the next backup, and deletes the objects that it does not use.
    pub fn back_up(
        &self,
        database: &Database,
        retention: &BackupRetention,
        skipped_groups: &[u32],
    ) -> Result<UploadedBackup> {
        self.run(database, BackupRequest { retention, skipped_groups, keeps_state: true })
    }

    /// Reads the end of its backup.
    pub fn open_tail(&self, database: &Database) -> Result<TailWriter> {
        Ok(database.backups().open_tail(self, &self.head()?)?.expect("the backup has a tail"))
    }

    /// [`SimBucket::back_up`] for any request.
    pub fn run(&self, database: &Database, request: BackupRequest<'_>) -> Result<UploadedBackup> {
        let skipped_groups = request.skipped_groups;
        self.lock_state().attempt_count += 1;
        let BucketState { objects, head, interrupted_attempt, attempt_count, .. } =
            self.lock_state().clone();
        let base = interrupted_attempt
            .filter(|(_, previously_skipped)| previously_skipped == skipped_groups)
            .map(|(head, _)| head)
            .or(head);
        let uploaded = database.backups().upload_direct_backup(&BackupAttempt {
            bucket: self,
            prefix: &format!("parts/{attempt_count:06}"),
            existing_objects: &objects
                .into_iter()
                .map(|(name, bytes)| (name, bytes.len() as u64))
                .collect(),
            previous_head: base.as_ref(),
            converted_folder: None,
            request,
            save_progress: &|head| {
                self.lock_state().interrupted_attempt = Some((head, skipped_groups.to_vec()));
                Ok(())
            },
        })?;
        self.commit(&uploaded);
        Ok(uploaded)
    }

    /// Makes `uploaded` the backup.
    pub fn commit(&self, uploaded: &UploadedBackup) {
        let mut state = self.lock_state();
        state.head = Some(uploaded.head.clone());
        state.interrupted_attempt = None;
        let is_in_tail =
            |name: &str| name.starts_with(TAIL_FOLDER) && !uploaded.head.supersedes(name);
        state.objects.retain(|name, _| uploaded.objects.contains_key(name) || is_in_tail(name));
    }
}

impl BackupBucket for SimBucket {
    fn address(&self) -> &str {
        "s3://simulated"
    }

    fn head(&self) -> Result<BackupHead> {
        self.lock_state()
            .head
            .clone()
            .ok_or_else(|| Error::new(Code::NotFound, "there is no backup"))
    }

    fn list(&self, folder: &str) -> Result<Vec<String>> {
        Ok(self
            .lock_state()
            .objects
            .keys()
            .filter(|name| name.starts_with(folder))
            .cloned()
            .collect())
    }

    fn put_if_absent(&self, name: &str, content: Bytes) -> Result<bool> {
        if self.lock_state().objects.contains_key(name) {
            return Ok(false);
        }
        self.put(vec![(name.to_owned(), content)]).map(|()| true)
    }

    fn get(&self, names: &[&str]) -> Result<Vec<Option<Bytes>>> {
        Ok(names.iter().map(|name| self.lock_state().objects.get(*name).cloned()).collect())
    }

    fn put(&self, objects: Vec<(String, Bytes)>) -> Result<()> {
        let mut state = self.lock_state();
        state.objects.extend(objects);
        let remaining_puts = state.puts_until_failure;
        state.puts_until_failure =
            remaining_puts.and_then(|remaining_puts| remaining_puts.checked_sub(1));
        match remaining_puts {
            Some(0) => Err(Error::new(Code::Unavailable, "the bucket does not answer")),
            _ => Ok(()),
        }
    }

    fn copy_from_archive(&self, source: &ArchiveStore, from: &str, to: &str) -> Result<bool> {
        let mut state = self.lock_state();
        let Some(copy_count) = state.server_side_copy_count else { return Ok(false) };
        state.objects.extend(source.read(from, None)?.map(|(bytes, _)| (to.to_owned(), bytes)));
        state.server_side_copy_count = Some(copy_count + 1);
        Ok(true)
    }

    fn sleep_before_retry(&self, _: Duration) {}
}
