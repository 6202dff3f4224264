//! Lets a backup follow the log. The engine makes the increments (`core/src/backup/direct/tail_writer.rs`). This file
//! notices when a run has replaced the manifest that they continue.

use blockdb::unstable::Database;
use blockdb::unstable::backups::{TailStep, TailWriter};
use blockdb::{Code, Error, Result};

use super::{BlockingBucket, backup_replaced_error, manifest_name, newest_manifest_for};
use crate::ObjectStoreOptions;

/// The end of the newest backup in a destination. All methods block.
#[derive(Debug)]
pub struct BackupTail {
    bucket: BlockingBucket,
    skipped_groups: Vec<u32>,
    /// The name of the manifest that it continues, and the writer. `None` until they are read.
    position: Option<(String, TailWriter)>,
    may_keep_versions: bool,
}

impl BackupTail {
    /// This sends no request.
    pub fn new(
        address: &str,
        options: &ObjectStoreOptions,
        skipped_groups: &[u32],
    ) -> Result<BackupTail> {
        let bucket = BlockingBucket::open(address, options)?;
        let skipped_groups = skipped_groups.to_vec();
        Ok(BackupTail { bucket, skipped_groups, position: None, may_keep_versions: false })
    }

    /// Sends all writes that `database` has acknowledged. Without new ones, this sends no request to a bucket.
    pub fn append(&mut self, database: &Database) -> Result<TailStep> {
        // Each further attempt means that a run has ended during the one before.
        for _ in 0..3 {
            // A write would create the folders below a lost mount.
            if self.bucket.storage.folder().is_some() {
                self.forget_if_replaced()?;
            }
            if self.position.is_none() {
                self.read_position(database)?;
            }
            let Some((_, writer)) = &mut self.position else { return Ok(TailStep::NeedsRun) };
            let step = writer.append(&database.backups(), &self.bucket, &self.skipped_groups)?;
            if step == TailStep::Unchanged || !self.forget_if_replaced()? {
                return Ok(step);
            }
        }
        Err(backup_replaced_error(&self.bucket.storage))
    }

    /// Whether a run should merge the increments, or remove erased documents from them.
    pub fn is_run_due(&self, now_us: i64) -> bool {
        self.position.as_ref().is_some_and(|(_, writer)| {
            writer.is_merge_due() || writer.removal_us().is_some_and(|due_us| due_us <= now_us)
        })
    }

    /// Whether the bucket keeps deleted objects as versions, or does not say so.
    pub fn may_keep_versions(&self) -> bool {
        self.may_keep_versions
    }

    /// Lets the next call read the backup again. It must be called after a run and after an error, because the last increment may
    /// not be in the new backup.
    pub fn forget_position(&mut self) {
        self.position = None;
    }

    fn forget_if_replaced(&mut self) -> Result<bool> {
        let BlockingBucket { storage, runtime, .. } = &self.bucket;
        let Some((name, _)) = &self.position else { return Ok(true) };
        let is_replaced = runtime.block_on(|| storage.get(name))?.is_none();
        Ok(self.position.take_if(|_| is_replaced).is_some())
    }

    /// Finds none if only a run can continue the backup.
    fn read_position(&mut self, database: &Database) -> Result<()> {
        let BlockingBucket { storage, runtime, .. } = &self.bucket;
        let id = database.status().id.to_string();
        let mut read = || {
            let Some((number, manifest)) =
                runtime.block_on(|| newest_manifest_for(storage, &id))?
            else {
                return Ok(None);
            };
            let Some(head) =
                manifest.direct.filter(|_| manifest.skipped_groups == self.skipped_groups)
            else {
                return Ok(None);
            };
            let name = manifest_name(number);
            if let Some(bucket) = storage.bucket() {
                self.may_keep_versions =
                    !matches!(runtime.block_on(|| bucket.has_version(&name)), Ok(false));
            }
            Ok::<_, Error>(
                database.backups().open_tail(&self.bucket, &head)?.map(|writer| (name, writer)),
            )
        };
        self.position = match read() {
            // The run repairs the damage, or reports it.
            Err(error) if error.code() == Code::Corrupt => None,
            position => position?,
        };
        Ok(())
    }
}
