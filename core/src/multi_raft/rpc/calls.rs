//! The calls that nodes send to the replicas of a group. Each is a struct with its arguments, next to the code that
//! answers it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::router::{GroupRouter, HostedReplica};
use super::wire::{decode, encode, unreadable_message_error};
use crate::database::Database;
use crate::disk::fields::BinaryField;
use crate::error::{Code, Error, Result};
use crate::multi_raft::fan_out::{
    admin_token, archive, backup, direct_backup, erasure_confirmation, feed, purge, restore,
    scatter_gather, tenant_usage, timestamps,
};
use crate::multi_raft::healing;
use crate::multi_raft::placement::{collection_lookup, collection_mover, node_state_survey};
use crate::multi_raft::recovery::{directory_repair, loss_assessment, reconcile};
use crate::multi_raft::transactions::{
    branch_calls, consistent_snapshot, in_doubt, named_writes, request_outcome,
};
use crate::shard::Shard;
use crate::shard::epoch::EpochWritePermit;

/// Time limit for calls that need a few log entries. The connection notices a lost node earlier.
pub const DEFAULT_CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for calls that are answered from memory.
pub const SHORT_CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for calls that have their own limit, or read a whole group.
pub const LONG_CALL_TIMEOUT: Duration = Duration::from_secs(30 * 24 * 3600);
/// Responses with many records or descriptions end after this size.
pub const RESPONSE_PAGE_BYTES: usize = 1 << 20;

/// A struct that [`define_rpc_messages`] has declared.
pub trait NamedMessage: BinaryField {
    /// Its name in messages.
    const NAME: &'static str;
}

/// A call to a replica.
pub trait GroupCall: NamedMessage {
    /// The response.
    type Reply: BinaryField;
    /// Whether only the leader answers.
    const NEEDS_LEADER: bool = true;
    /// Time limit for the response.
    const TIMEOUT: Duration = DEFAULT_CALL_TIMEOUT;

    /// Whether it may be sent again if its response is lost.
    fn is_idempotent(&self) -> bool {
        true
    }

    /// Runs the call on the replica that has received it.
    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply>;
}

/// Declares structs that are sent between nodes. Each is sent under its name, which is therefore part of the protocol.
/// `struct Name as "Other"` sends it under another name, so that a struct can be renamed.
macro_rules! define_rpc_messages {
    ($(
        $(#[$attribute:meta])*
        struct $name:ident $(as $wire_name:literal)? {
            $($(#[$field_attribute:meta])* $field:ident: $type:ty,)*
        }
    )*) => {$(
        $(#[$attribute])*
        #[derive(Clone, Debug)]
        pub struct $name { $($(#[$field_attribute])* pub $field: $type,)* }

        impl $crate::disk::fields::BinaryField for $name {
            fn encode_to(&self, _out: &mut Vec<u8>) {
                $($crate::disk::fields::BinaryField::encode_to(&self.$field, _out);)*
            }

            fn decode_from(_from: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: $crate::disk::fields::BinaryField::decode_from(_from)?),* })
            }
        }

        impl $crate::multi_raft::rpc::calls::NamedMessage for $name {
            const NAME: &'static str = [$($wire_name,)? stringify!($name)][0];
        }
    )*};
}
pub(in crate::multi_raft) use define_rpc_messages;

/// The replica that answers a call.
pub struct CallContext<'a> {
    pub router: &'a Arc<GroupRouter>,
    pub replica: &'a HostedReplica,
    /// The permit of the leader when the call arrived.
    pub permit: EpochWritePermit,
}

impl CallContext<'_> {
    pub fn database(&self) -> &Arc<Database> {
        &self.replica.database
    }

    pub fn shard(&self) -> &Arc<Shard> {
        &self.replica.database.shard
    }

    /// Confirms that no other replica has led since the call arrived.
    pub fn confirm_leadership(&self) -> Result<()> {
        self.replica.raft.confirm_leadership(self.permit)
    }

    /// Runs `read` on the newest data of the group.
    pub fn linearizable_read<T>(&self, read: impl FnOnce() -> Result<T>) -> Result<T> {
        self.replica.raft.wait_for_announced_commit()?;
        let result = read();
        self.confirm_leadership()?;
        result
    }
}

/// Whether a call with this name can wait for a lock. A node must limit these, so that it has threads for the calls
/// that release locks.
pub fn may_wait_for_lock(name: &str) -> bool {
    use crate::multi_raft::fan_out::scatter_gather::{GetRecordCall, PerformOperationCall};
    use crate::multi_raft::transactions::branch_calls::{
        BranchCountCall, BranchReadCall, BranchSearchCall, BranchWriteCall,
    };
    use crate::multi_raft::transactions::request_outcome::RunOperationsCall;
    [
        BranchCountCall::NAME,
        BranchReadCall::NAME,
        BranchSearchCall::NAME,
        BranchWriteCall::NAME,
        GetRecordCall::NAME,
        named_writes::ClaimNameCall::NAME,
        named_writes::FindNameCall::NAME,
        PerformOperationCall::NAME,
        RunOperationsCall::NAME,
    ]
    .contains(&name)
        || name == erasure_confirmation::ConfirmRemovalCall::NAME
}

impl GroupRouter {
    /// Answers a call on the replica of this node. `not_leader` promises that it had no effect.
    pub(in crate::multi_raft) fn handle_locally<C: GroupCall>(
        self: &Arc<Self>,
        group: u32,
        call: &C,
    ) -> Result<C::Reply> {
        let replica = self.replica(group).ok_or_else(|| {
            Error::new(
                Code::NotLeader,
                format!("node {} has no replica of group {group}", self.node_id),
            )
        })?;
        let shard = &replica.database.shard;
        let permit =
            if C::NEEDS_LEADER { shard.write_permit()? } else { EpochWritePermit::read_only() };
        call.handle(&CallContext { router: self, replica: &replica, permit }).map_err(|error| {
            match error.code() {
                // The collection is in another group. The caller asks the directory, as for one that does not exist.
                Code::NotLeader if crate::shard::state::is_other_group_error(&error) => {
                    Error::new(Code::CollectionNotFound, error.detail())
                }
                // The replica is being stopped.
                Code::Closed => Error::new(Code::Unavailable, error.detail()),
                _ => error,
            }
        })
    }

    /// Answers a [`GroupMessage`](crate::multi_raft::GroupMessage).
    pub fn dispatch(self: &Arc<Self>, group: u32, name: &str, body: &[u8]) -> Result<Bytes> {
        macro_rules! dispatch_calls {
            ($($module:ident { $($call:ident)* })*) => {
                match name {
                    $($(<$module::$call as NamedMessage>::NAME => {
                        let call: $module::$call = decode(name, body)?;
                        self.handle_locally(group, &call).map(|reply| encode(&reply))
                    })*)*
                    _ => Err(unreadable_message_error(name)),
                }
            };
        }
        dispatch_calls! {
            admin_token { CreateAdministratorCall }
            directory_repair { RegisterWaitingGroupCall ListCollectionCopiesCall AbandonCopyCall }
            archive { DescribeArchiveCall ListArchivePrefixesCall CheckArchiveObjectsCall }
            backup { SealForBackupCall GetSegmentReferenceCall }
            branch_calls { BranchWriteCall BranchReadCall BranchSearchCall BranchCountCall NextPageCall SetJournalsCall CheckBranchCall PrepareBranchCall ConfirmReadsCall CommitBranchCall RollbackBranchCall HeartbeatCall }
            consistent_snapshot { HoldCommitsCall BeginSnapshotReadCall ReleaseHoldCall }
            feed { GetLastCommitTimeCall FetchRecordsCall FetchItemsCall ResolveCursorCall }
            scatter_gather { PerformOperationCall ListCollectionsCall HasLogCall GetRecordCall }
            healing { AnnounceMaintenanceCall IsFullReplicaCall }
            loss_assessment { ExamineSurvivorCall }
            purge { PurgeDroppedCall }
            reconcile { ReconcileGroupCall }
            collection_mover { GetDescriptorCall GetLeafCountCall ReadLeavesCall PrepareMoveTargetCall ConfirmFilesDeletedCall PullBlocksCall StopWritesCall AdoptCollectionCall CancelMoveCall ResumeWritesCall DeleteFromSourceCall }
            named_writes { ListStagedPartsCall ClaimNameCall FindNameCall ReadWrittenPartCall }
            request_outcome { RunOperationsCall RequestOutcomeCall }
            collection_lookup { GetAppliedIndexCall LocateCollectionCall AwaitAppliedIndexCall IsDroppedCall }
            erasure_confirmation { ConfirmRemovalCall }
            restore { MarkRestoredCall }
            direct_backup { CompareLogsCall UploadPiecesCall UploadWithArchiveCopiesCall PackPiecesCall ReadGrowthCall }
            in_doubt { RequestDecisionCall ResolveTxnsCall }
            node_state_survey { ReportNodeStateCall TransferLeadershipCall }
            timestamps { RecordTimestampCall }
            tenant_usage { GetTenantUsageCall }
        }
    }
}
