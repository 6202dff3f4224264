//! The calls of a direct backup (`backup/direct`), which needs no local backup folder. Blocks go from the
//! leader of each group to the bucket. Only the names of their objects return to the node that makes the
//! backup. A *gap* is a range of blocks that the backup lacks, and a *piece* is an uploaded part of a gap.

use std::sync::Arc;
use std::time::Duration;

use crate::backup::direct::BackupBucket;
use crate::backup::direct::coordinator::BackupLeaders;
use crate::backup::direct::group_upload::{
    self, ChangedLog, LogChanges, MissingBlockRange, PieceBatch,
};
use crate::backup::direct::objects::ObjectPacker;
use crate::backup::snapshot::BackupSnapshot;
use crate::error::{Code, Error, Result};
use crate::multi_raft::rpc::calls::{CallContext, GroupCall, define_rpc_messages};
use crate::multi_raft::rpc::router::{GroupRouter, LEADER_WAIT_TIMEOUT, is_outcome_unknown};

define_rpc_messages! {
    /// Compares logs with their states in the last backup.
    struct CompareLogsCall as "CompareLogs" { grown_logs: Vec<ChangedLog>, }
    /// Stores pieces for the first gaps in the bucket at `address`. Also returns why the bucket did not answer. As an
    /// error, this would look like a lost leader.
    struct UploadPiecesCall as "SendPieces" { address: String, packer: ObjectPacker, gaps: Vec<MissingBlockRange>, }
    /// The same with copies of archived segments instead of references.
    struct UploadWithArchiveCopiesCall as "SendCopies" { upload: UploadPiecesCall, }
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
                    should_copy_archived.then_some(&*bucket),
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
