//! A bucket in memory. It completes each backup like `blockdb_storage::backup`, in one step.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use blockdb::internals::archive::ArchiveStore;
use blockdb::internals::backup::direct::{BackupAttempt, BackupBucket, BackupHead, UploadedBackup};
use blockdb::internals::database::Database;
use blockdb::{BackupRetention, Code, Error, Result};
use bytes::Bytes;

use crate::tasks::locked;

/// Clones share their content.
#[derive(Clone, Debug, Default)]
pub struct SimBucket(Arc<Mutex<Content>>);

#[derive(Clone, Debug, Default)]
pub struct Content {
    pub objects: BTreeMap<String, Bytes>,
    /// The number of calls of `put` before one fails, after it has stored its objects.
    pub puts_until_failure: Option<u64>,
    /// The number of objects that the service has copied from an archive. `None` if it is another service.
    pub copies: Option<u64>,
    head: Option<BackupHead>,
    /// The progress of an interrupted attempt, and the groups that it has left out.
    begun: Option<(BackupHead, Vec<u32>)>,
    attempts: u64,
}

impl SimBucket {
    pub fn content(&self) -> MutexGuard<'_, Content> {
        locked(&self.0)
    }

    /// Another bucket with the same content.
    pub fn copy(&self) -> SimBucket {
        SimBucket(Arc::new(Mutex::new(self.content().clone())))
    }

    /// Whether an object contains `text`.
    pub fn has(&self, text: &str) -> bool {
        let has = |bytes: &Bytes| bytes.windows(text.len()).any(|it| it == text.as_bytes());
        self.content().objects.values().any(has)
    }

    /// Makes the next backup, and deletes the objects that it does not use.
    pub fn back_up(
        &self,
        database: &Database,
        retention: &BackupRetention,
        skipped_groups: &[u32],
    ) -> Result<UploadedBackup> {
        self.content().attempts += 1;
        let Content { objects, head, begun, attempts, .. } = self.content().clone();
        let base =
            begun.filter(|(_, lacks)| lacks == skipped_groups).map(|(head, _)| head).or(head);
        let sent = database.backups().send_direct(&BackupAttempt {
            bucket: self,
            prefix: &format!("parts/{attempts:06}"),
            existing_objects: &objects
                .into_iter()
                .map(|(name, bytes)| (name, bytes.len() as u64))
                .collect(),
            base: base.as_ref(),
            retention,
            skipped_groups,
            save_progress: &|head| {
                self.content().begun = Some((head, skipped_groups.to_vec()));
                Ok(())
            },
        })?;
        let mut content = self.content();
        content.head = Some(sent.head.clone());
        content.begun = None;
        content.objects.retain(|name, _| sent.objects.contains_key(name));
        Ok(sent)
    }
}

impl BackupBucket for SimBucket {
    fn address(&self) -> &str {
        "s3://simulated"
    }

    fn head(&self) -> Result<BackupHead> {
        self.content().head.clone().ok_or_else(|| Error::new(Code::NotFound, "there is no backup"))
    }

    fn get(&self, names: &[&str]) -> Result<Vec<Option<Bytes>>> {
        Ok(names.iter().map(|name| self.content().objects.get(*name).cloned()).collect())
    }

    fn put(&self, objects: Vec<(String, Bytes)>) -> Result<()> {
        let mut content = self.content();
        content.objects.extend(objects);
        let left = content.puts_until_failure;
        content.puts_until_failure = left.and_then(|left| left.checked_sub(1));
        match left {
            Some(0) => Err(Error::new(Code::Unavailable, "the bucket does not answer")),
            _ => Ok(()),
        }
    }

    fn copy(&self, source: &ArchiveStore, from: &str, to: &str) -> Result<bool> {
        let mut content = self.content();
        let Some(copies) = content.copies else { return Ok(false) };
        content.objects.extend(source.read(from, None)?.map(|(bytes, _)| (to.to_owned(), bytes)));
        content.copies = Some(copies + 1);
        Ok(true)
    }

    fn pause(&self, _: Duration) {}
}
