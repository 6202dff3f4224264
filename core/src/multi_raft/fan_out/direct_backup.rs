//! The calls of a direct backup (`backup/direct`), which needs no local backup folder. Pieces go from the
//! leader of each group to the bucket. Only their names return to the node that makes the backup. But this node stores increments
//! itself, and also the pieces for a folder, which the others may not reach.
//! A *gap* is a range of blocks that the backup lacks, and a *piece* is an uploaded part of a gap.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::backup::direct::BackupBucket;
use crate::backup::direct::group_upload::{
    self, ArchivedSegments, BATCH_BYTES, ChangedLog, LogChanges, LogGrowth, MissingBlockRange,
    PieceBatch,
};
use crate::backup::direct::leaders::BackupLeaders;
use crate::backup::direct::objects::ObjectPacker;
use crate::backup::snapshot::BackupSnapshot;
use crate::error::{Code, Error, Result};
use crate::multi_raft::placement::collection_lookup::GetAppliedIndexCall;
use crate::multi_raft::rpc::calls::{CallContext, GroupCall, define_rpc_messages};
use crate::multi_raft::rpc::router::{GroupRouter, LEADER_WAIT_TIMEOUT, is_outcome_unknown};

/// The pieces in a response end with the one that gives them this size, so that the response fits into a message.
const RESPONSE_BYTES: usize = 1 << 20;

define_rpc_messages! {
    /// Compares logs with their states in the last backup.
    struct CompareLogsCall as "CompareLogs" { grown_logs: Vec<ChangedLog>, }
    /// Stores pieces for the first gaps in the bucket at `address`. Also returns why the bucket did not answer. As an
    /// error, this would look like a lost leader.
    struct UploadPiecesCall as "SendPieces" { address: String, packer: ObjectPacker, gaps: Vec<MissingBlockRange>, }
    /// The same with copies of archived segments instead of references.
    struct UploadWithArchiveCopiesCall as "SendCopies" { upload: UploadPiecesCall, }
    /// Returns pieces for the first gaps, with their objects.
    struct PackPiecesCall as "PackPieces" { packer: ObjectPacker, uses_references: bool, gaps: Vec<MissingBlockRange>, }
    /// Returns the new leaves of logs, for an increment.
    struct ReadGrowthCall as "Growth" { logs: Vec<ChangedLog>, bytes_max: u64, }
}

impl GroupCall for PackPiecesCall {
    type Reply = (PieceBatch, Vec<(String, Bytes)>);
    const TIMEOUT: Duration = UploadPiecesCall::TIMEOUT;

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        let archived = ArchivedSegments::new(self.uses_references, None);
        group_upload::pack_gaps(context.shard(), &self.packer, &self.gaps, archived, RESPONSE_BYTES)
    }
}

impl GroupCall for ReadGrowthCall {
    type Reply = Option<Vec<LogGrowth>>;

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        group_upload::read_growth(context.shard(), &self.logs, self.bytes_max)
    }
}

impl GroupCall for CompareLogsCall {
    type Reply = Vec<LogChanges>;

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        self.grown_logs
            .iter()
            .map(|changed_log| group_upload::find_changes(context.shard(), changed_log))
            .collect()
    }
}

impl GroupCall for UploadPiecesCall {
    type Reply = (PieceBatch, Option<String>);
    /// Each request to the bucket has its own limit, and is repeated.
    const TIMEOUT: Duration = Duration::from_secs(600);

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        self.upload(context, false)
    }
}

impl GroupCall for UploadWithArchiveCopiesCall {
    type Reply = <UploadPiecesCall as GroupCall>::Reply;
    const TIMEOUT: Duration = UploadPiecesCall::TIMEOUT;

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        self.upload.upload(context, true)
    }
}

impl UploadPiecesCall {
    fn upload(
        &self,
        context: &CallContext<'_>,
        should_copy_archived: bool,
    ) -> Result<<Self as GroupCall>::Reply> {
        let add_node_to_error =
            |error: Error| error.note(format!("on node {}", context.router.node_id));
        let result = context
            .router
            .transport
            .open_bucket(&self.address)
            .map_err(add_node_to_error)
            .and_then(|bucket| {
                let (piece_batch, objects) = group_upload::pack_gaps(
                    context.shard(),
                    &self.packer,
                    &self.gaps,
                    ArchivedSegments::new(!should_copy_archived, Some(&*bucket)),
                    BATCH_BYTES,
                )?;
                bucket.put(objects).map(|()| piece_batch).map_err(add_node_to_error)
            });
        match result {
            Ok(piece_batch) => Ok((piece_batch, None)),
            Err(error) if is_outcome_unknown(&error) => {
                Ok((PieceBatch::default(), Some(error.detail().to_owned())))
            }
            Err(error) => Err(error),
        }
    }
}

impl BackupLeaders for Arc<GroupRouter> {
    fn applied_indexes(&self, excluded_groups: &[u32]) -> Result<Vec<u64>> {
        // A new group changes the index of group 0.
        let groups = self.directory().bootstrapped_groups().into_iter();
        let groups = groups.filter(|group| !excluded_groups.contains(group));
        let calls = groups.map(|group| (group, GetAppliedIndexCall {}));
        self.call_leaders(calls.collect(), LEADER_WAIT_TIMEOUT).into_iter().collect()
    }

    fn read_growth(
        &self,
        group: u32,
        logs: Vec<ChangedLog>,
        bytes_max: u64,
    ) -> Result<Option<Vec<LogGrowth>>> {
        self.call(group, &ReadGrowthCall { logs, bytes_max })
    }

    fn take_snapshot(&self, excluded_groups: &[u32]) -> Result<BackupSnapshot> {
        self.seal_for_backup(excluded_groups)
    }

    fn find_changes(&self, group: u32, changed_logs: Vec<ChangedLog>) -> Result<Vec<LogChanges>> {
        self.call(group, &CompareLogsCall { grown_logs: changed_logs })
    }

    fn upload_gaps(
        &self,
        bucket: &dyn BackupBucket,
        packer: &ObjectPacker,
        references_archived_segments: bool,
        gaps: Vec<(u32, Vec<MissingBlockRange>)>,
    ) -> Vec<Result<PieceBatch>> {
        if !bucket.address().contains("://") {
            let calls = gaps.into_iter().map(|(group, gaps)| {
                let uses_references = references_archived_segments;
                (group, PackPiecesCall { packer: packer.clone(), uses_references, gaps })
            });
            let responses = self.call_leaders(calls.collect(), LEADER_WAIT_TIMEOUT).into_iter();
            let store = |(piece_batch, objects)| bucket.put(objects).map(|()| piece_batch);
            return responses.map(|response| response.and_then(store)).collect();
        }
        let calls = gaps.into_iter().map(|(group, gaps)| {
            let address = bucket.address().to_owned();
            (group, UploadPiecesCall { address, packer: packer.clone(), gaps })
        });
        let responses = match references_archived_segments {
            true => self.call_leaders(calls.collect(), LEADER_WAIT_TIMEOUT),
            false => self.call_leaders(
                calls
                    .map(|(group, upload)| (group, UploadWithArchiveCopiesCall { upload }))
                    .collect(),
                LEADER_WAIT_TIMEOUT,
            ),
        };
        let to_piece_batch = |response: Result<(PieceBatch, Option<String>)>| match response? {
            (piece_batch, None) => Ok(piece_batch),
            (_, Some(outage)) => Err(Error::new(Code::Unavailable, outage)),
        };
        responses.into_iter().map(to_piece_batch).collect()
    }
}
