//! The calls of a direct backup (`backup/direct`). Blocks go from the leader of each group to the bucket.
//! Only the names of their objects return to the node that makes the backup.

use std::sync::Arc;
use std::time::Duration;

use crate::backup::direct::BackupBucket;
use crate::backup::direct::coordinator::BackupLeaders;
use crate::backup::direct::group_upload::{self, BackupGap, LogChanges, LogGrowth, PieceBatch};
use crate::backup::direct::objects::ObjectPacker;
use crate::backup::snapshot::BackupSnapshot;
use crate::error::{Code, Error, Result};
use crate::sharding::rpc::calls::{CallContext, GroupCall, messages};
use crate::sharding::rpc::router::{GroupRouter, LEADER_WAIT_TIMEOUT, is_unknown};

messages! {
    /// Compares logs with their states in the last backup.
    struct CompareLogs { growths: Vec<LogGrowth>, }
    /// Stores pieces for the first gaps in the bucket at `address`. Also returns why the bucket did not answer. As an
    /// error, this would look like a lost leader.
    struct SendPieces { address: String, packer: ObjectPacker, gaps: Vec<BackupGap>, }
    /// The same with copies of archived segments instead of references.
    struct SendCopies { pieces: SendPieces, }
}

impl GroupCall for CompareLogs {
    type Reply = Vec<LogChanges>;

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        self.growths
            .iter()
            .map(|growth| group_upload::find_changes(context.shard(), growth))
            .collect()
    }
}

impl GroupCall for SendPieces {
    type Reply = (PieceBatch, Option<String>);
    /// Each request to the bucket has its own limit, and is repeated.
    const TIMEOUT: Duration = Duration::from_secs(600);

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        self.send(context, false)
    }
}

impl GroupCall for SendCopies {
    type Reply = <SendPieces as GroupCall>::Reply;
    const TIMEOUT: Duration = SendPieces::TIMEOUT;

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        self.pieces.send(context, true)
    }
}

impl SendPieces {
    fn send(
        &self,
        context: &CallContext<'_>,
        copy_archived: bool,
    ) -> Result<<Self as GroupCall>::Reply> {
        let add_node_to_error =
            |error: Error| error.note(format!("on node {}", context.router.node));
        let result = context
            .router
            .transport
            .open_bucket(&self.address)
            .map_err(add_node_to_error)
            .and_then(|bucket| {
                let (delivery, objects) = group_upload::pack_gaps(
                    context.shard(),
                    &self.packer,
                    &self.gaps,
                    copy_archived.then_some(&*bucket),
                )?;
                bucket.put(objects).map(|()| delivery).map_err(add_node_to_error)
            });
        match result {
            Ok(delivery) => Ok((delivery, None)),
            Err(error) if is_unknown(&error) => {
                Ok((PieceBatch::default(), Some(error.detail().to_owned())))
            }
            Err(error) => Err(error),
        }
    }
}

/// Adds advice to the error of a leader that does not know these calls.
fn add_upgrade_advice(group: u32, error: Error) -> Error {
    match error.code() {
        Code::Unsupported => error.note(format!(
            "set backup.copy until all nodes of group {group} run a version that sends backups without a local copy"
        )),
        _ => error,
    }
}

impl BackupLeaders for Arc<GroupRouter> {
    fn take_snapshot(&self, excluded: &[u32]) -> Result<BackupSnapshot> {
        self.end_blocks(excluded)
    }

    fn find_changes(&self, group: u32, growths: Vec<LogGrowth>) -> Result<Vec<LogChanges>> {
        self.call(group, &CompareLogs { growths }).map_err(|error| add_upgrade_advice(group, error))
    }

    fn upload_gaps(
        &self,
        bucket: &dyn BackupBucket,
        packer: &ObjectPacker,
        uses_references: bool,
        gaps: Vec<(u32, Vec<BackupGap>)>,
    ) -> Vec<Result<PieceBatch>> {
        let groups: Vec<u32> = gaps.iter().map(|(group, _)| *group).collect();
        let calls = gaps.into_iter().map(|(group, gaps)| {
            let address = bucket.address().to_owned();
            (group, SendPieces { address, packer: packer.clone(), gaps })
        });
        let responses = match uses_references {
            true => self.call_each(calls.collect(), LEADER_WAIT_TIMEOUT),
            false => self.call_each(
                calls.map(|(group, pieces)| (group, SendCopies { pieces })).collect(),
                LEADER_WAIT_TIMEOUT,
            ),
        };
        let responses = responses.into_iter().zip(groups);
        let delivery =
            |(response, group): (Result<(PieceBatch, Option<String>)>, u32)| match response {
                Ok((delivery, None)) => Ok(delivery),
                Ok((_, Some(outage))) => Err(Error::new(Code::Unavailable, outage)),
                Err(error) => Err(add_upgrade_advice(group, error)),
            };
        responses.map(delivery).collect()
    }
}
