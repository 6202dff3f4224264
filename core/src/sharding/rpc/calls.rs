//! The calls that nodes send to the replicas of a group. Each is a struct with its arguments, next to the code that
//! answers it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::router::{GroupRouter, HostedReplica};
use super::wire::{decode, encode, unreadable_message_error};
use crate::database::Database;
use crate::disk::fields::Field;
use crate::error::{Code, Error, Result};
use crate::shard::Shard;
use crate::shard::epoch::WritePermit;
use crate::sharding::fan_out::{
    admin_token, archive, backup, direct_backup, erasure_confirmation, feed, purge, restore,
    scatter_gather, tenant_usage, timestamps,
};
use crate::sharding::healing;
use crate::sharding::placement::{collection_mover, lookup, survey};
use crate::sharding::recovery::{directory_repair, loss_assessment, reconcile};
use crate::sharding::transactions::{branch_calls, consistent_snapshot, in_doubt, request_outcome};

/// Time limit for calls that need a few log entries. The connection notices a lost node earlier.
pub const DEFAULT_CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for calls that are answered from memory.
pub const SHORT_CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for calls that have their own limit, or read a whole group.
pub const LONG_CALL_TIMEOUT: Duration = Duration::from_secs(30 * 24 * 3600);
/// Responses with many records or descriptions end after this size.
pub const RESPONSE_PAGE_BYTES: usize = 1 << 20;

/// A struct that [`messages`] has declared.
pub trait NamedMessage: Field {
    /// Its name in messages.
    const NAME: &'static str;
}

/// A call to a replica.
pub trait GroupCall: NamedMessage {
    /// The response.
    type Reply: Field;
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

/// Declares structs that are sent between nodes. The name of a struct is part of the protocol.
macro_rules! messages {
    ($($(#[$about:meta])* struct $name:ident { $($(#[$of_field:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$about])*
        #[derive(Clone, Debug)]
        pub struct $name { $($(#[$of_field])* pub $field: $type,)* }

        impl $crate::disk::fields::Field for $name {
            fn put(&self, _out: &mut Vec<u8>) {
                $($crate::disk::fields::Field::put(&self.$field, _out);)*
            }

            fn take(_from: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: $crate::disk::fields::Field::take(_from)?),* })
            }
        }

        impl $crate::sharding::rpc::calls::NamedMessage for $name {
            const NAME: &'static str = stringify!($name);
        }
    )*};
}
pub(in crate::sharding) use messages;

/// The replica that answers a call.
pub struct CallContext<'a> {
    pub router: &'a Arc<GroupRouter>,
    pub replica: &'a HostedReplica,
    /// The permit of the leader when the call arrived.
    pub permit: WritePermit,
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
        self.replica.raft.catch_up()?;
        let result = read();
        self.confirm_leadership()?;
        result
    }
}

/// Whether a call with this name can wait for a lock. A node must limit these, so that it has threads for the calls
/// that release locks.
pub fn may_wait_for_lock(name: &str) -> bool {
    use crate::sharding::fan_out::scatter_gather::{Get, Perform};
    use crate::sharding::transactions::branch_calls::{Count, Read, Search, Write};
    use crate::sharding::transactions::request_outcome::Run;
    [Count::NAME, Read::NAME, Search::NAME, Write::NAME, Get::NAME, Perform::NAME, Run::NAME]
        .contains(&name)
        || name == erasure_confirmation::HasRemoved::NAME
}

impl GroupRouter {
    /// Answers a call on the replica of this node. `not_leader` promises that it had no effect.
    pub(in crate::sharding) fn handle_locally<C: GroupCall>(
        self: &Arc<Self>,
        group: u32,
        call: &C,
    ) -> Result<C::Reply> {
        let replica = self.replica(group).ok_or_else(|| {
            Error::new(
                Code::NotLeader,
                format!("node {} has no replica of group {group}", self.node),
            )
        })?;
        let shard = &replica.database.shard;
        let permit = if C::NEEDS_LEADER { shard.write_permit()? } else { WritePermit::read_only() };
        call.handle(&CallContext { router: self, replica: &replica, permit }).map_err(|error| {
            match error.code() {
                // The collection is in another group. The caller asks the directory, as for one that does not exist.
                Code::NotLeader if crate::shard::state::is_other_group(&error) => {
                    Error::new(Code::CollectionNotFound, error.detail())
                }
                // The replica is being stopped.
                Code::Closed => Error::new(Code::Unavailable, error.detail()),
                _ => error,
            }
        })
    }

    /// Answers a [`GroupMessage`](crate::sharding::GroupMessage).
    pub fn dispatch(self: &Arc<Self>, group: u32, name: &str, body: &[u8]) -> Result<Bytes> {
        macro_rules! one_of {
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
        one_of! {
            admin_token { CreateAdministrator }
            directory_repair { Enlist Copies Abandon }
            archive { DescribeArchive UsedShelves CheckObjects }
            backup { EndBlocks Refer }
            branch_calls { Write Read Search Count More Journals Check Prepare Confirm Commit End Keep }
            consistent_snapshot { Hold Snap Release }
            feed { LastTime Events CheckCursor }
            scatter_gather { Perform List HasLog Get }
            healing { Announce IsWhole }
            loss_assessment { Examine }
            purge { PurgeDropped }
            reconcile { Reconcile }
            collection_mover { Describe Size Leaves Expect HasNoTrace Pull Stop Adopt Withdraw Resume Forget }
            request_outcome { Run Outcome }
            lookup { Version Locate Reach IsDropped }
            erasure_confirmation { HasRemoved }
            restore { Restored }
            direct_backup { CompareLogs SendPieces SendCopies }
            in_doubt { Decide Resolve }
            survey { Report HandOver }
            timestamps { RecordTimestamp }
            tenant_usage { Usages }
        }
    }
}
