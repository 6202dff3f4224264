//! What a direct backup needs from the groups of a database. In a cluster, `multi_raft/fan_out/direct_backup.rs` sends
//! these calls to their leaders.

use super::BackupBucket;
use super::group_upload::{
    self, ArchivedSegments, ChangedLog, LogChanges, LogGrowth, MissingBlockRange, PieceBatch,
};
use super::objects::ObjectPacker;
use crate::backup::BackupManager;
use crate::backup::partial::cannot_skip_group_error;
use crate::backup::snapshot::{BackupSnapshot, SourceCollection};
use crate::error::{Code, Error, Result};
use crate::shard::log_generation::SealedSnapshot;

/// The leaders of the groups of a database.
pub trait BackupLeaders {
    /// The number of applied entries in each group except `skipped_groups`. Each write changes one of them.
    fn applied_indexes(&self, skipped_groups: &[u32]) -> Result<Vec<u64>>;

    /// Takes a consistent snapshot of all groups except `skipped_groups`. This ends their blocks.
    fn take_snapshot(&self, skipped_groups: &[u32]) -> Result<BackupSnapshot>;

    /// Lets a group compare logs with their earlier ends.
    fn find_changes(&self, group: u32, logs: Vec<ChangedLog>) -> Result<Vec<LogChanges>>;

    /// Lets a group run [`group_upload::read_growth`].
    fn read_growth(
        &self,
        group: u32,
        logs: Vec<ChangedLog>,
        bytes_max: u64,
    ) -> Result<Option<Vec<LogGrowth>>>;

    /// Lets groups pack and store their first gaps, all at the same time. With `uses_references`, they do not copy
    /// archived segments.
    fn upload_gaps(
        &self,
        bucket: &dyn BackupBucket,
        packer: &ObjectPacker,
        uses_references: bool,
        gaps: Vec<(u32, Vec<MissingBlockRange>)>,
    ) -> Vec<Result<PieceBatch>>;
}

impl BackupManager<'_> {
    /// Runs `work` with the leaders of this database.
    pub(super) fn with_leaders<T>(
        &self,
        work: impl FnOnce(&dyn BackupLeaders) -> Result<T>,
    ) -> Result<T> {
        self.group_handle.check_writable()?;
        match self.group_handle.other_groups() {
            Some(other_groups) => work(&*other_groups.backup_leaders()?),
            None => work(self),
        }
    }
}

/// A database outside of a cluster is its only group.
impl BackupLeaders for BackupManager<'_> {
    fn applied_indexes(&self, _: &[u32]) -> Result<Vec<u64>> {
        Ok(vec![self.shard.snapshot().applied_index])
    }

    fn take_snapshot(&self, skipped_groups: &[u32]) -> Result<BackupSnapshot> {
        skipped_groups.first().map_or(Ok(()), |group| Err(cannot_skip_group_error(*group)))?;
        self.group_handle.check_single_group("backed up")?;
        let snapshot = SealedSnapshot::seal_all(self.shard)?;
        if snapshot.state.multi_group_directory().is_some() {
            let detail = "the database has shards, which only its cluster can back up";
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        let collections =
            SourceCollection::list(self.shard, &snapshot)?.into_iter().map(|it| (0, it));
        Ok(BackupSnapshot {
            time_us: snapshot.time_us,
            collections: collections.collect(),
            partial: None,
        })
    }

    fn find_changes(&self, _: u32, logs: Vec<ChangedLog>) -> Result<Vec<LogChanges>> {
        logs.iter().map(|log| group_upload::find_changes(self.shard, log)).collect()
    }

    fn read_growth(
        &self,
        _: u32,
        logs: Vec<ChangedLog>,
        bytes_max: u64,
    ) -> Result<Option<Vec<LogGrowth>>> {
        group_upload::read_growth(self.shard, &logs, bytes_max)
    }

    fn upload_gaps(
        &self,
        bucket: &dyn BackupBucket,
        packer: &ObjectPacker,
        uses_references: bool,
        gaps: Vec<(u32, Vec<MissingBlockRange>)>,
    ) -> Vec<Result<PieceBatch>> {
        let archived = ArchivedSegments::new(uses_references, Some(bucket));
        let send = |(_, gaps): (u32, Vec<MissingBlockRange>)| {
            let bytes_max = group_upload::BATCH_BYTES;
            let (batch, objects) =
                group_upload::pack_gaps(self.shard, packer, &gaps, archived, bytes_max)?;
            bucket.put(objects).map(|()| batch)
        };
        gaps.into_iter().map(send).collect()
    }
}
