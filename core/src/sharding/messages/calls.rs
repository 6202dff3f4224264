//! The calls that nodes send to the replicas of a group. Each is a struct with its arguments, next to the code that
//! answers it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::hub::{Hub, Replica};
use super::wire::{decode, encode, unreadable};
use crate::database::Database;
use crate::disk::fields::Field;
use crate::error::{Code, Error, Result};
use crate::shard::Shard;
use crate::shard::epoch::Permit;
use crate::sharding::healing;
use crate::sharding::placement::{mover, places, survey};
use crate::sharding::recovery::{adopting, loss, reconciling};
use crate::sharding::transactions::{branch_calls, cut, outcome, settling};
use crate::sharding::whole::{
    administrator, archive, backup, feed, gathering, purging, removed, restoring, sending,
    timestamps, usage,
};

/// Time limit for calls that need a few log entries. The connection notices a lost node earlier.
pub const USUAL: Duration = Duration::from_secs(60);
/// Time limit for calls that are answered from memory.
pub const BRIEF: Duration = Duration::from_secs(1);
/// Time limit for calls that have their own limit, or read a whole group.
pub const LONG: Duration = Duration::from_secs(30 * 24 * 3600);
/// Responses with many records or descriptions end after this size.
pub const PART_BYTES: usize = 1 << 20;

/// A struct that [`messages`] has declared.
pub trait Named: Field {
    /// Its name in messages.
    const NAME: &'static str;
}

/// A call to a replica.
pub trait Call: Named {
    /// The response.
    type Reply: Field;
    /// Whether only the leader answers.
    const NEEDS_LEAD: bool = true;
    /// Time limit for the response.
    const WITHIN: Duration = USUAL;

    /// Whether it may be sent again if its response is lost.
    fn can_repeat(&self) -> bool {
        true
    }

    /// Runs the call on the replica that has received it.
    fn answer(&self, at: &CallContext<'_>) -> Result<Self::Reply>;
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

        impl $crate::sharding::messages::calls::Named for $name {
            const NAME: &'static str = stringify!($name);
        }
    )*};
}
pub(in crate::sharding) use messages;

/// The replica that answers a call.
pub struct CallContext<'a> {
    pub hub: &'a Arc<Hub>,
    pub replica: &'a Replica,
    /// The permit of the leader when the call arrived.
    pub permit: Permit,
}

impl CallContext<'_> {
    pub fn database(&self) -> &Arc<Database> {
        &self.replica.database
    }

    pub fn shard(&self) -> &Arc<Shard> {
        &self.replica.database.shard
    }

    /// Confirms that no other replica has led since the call arrived.
    pub fn confirm(&self) -> Result<()> {
        self.replica.lead.confirm(self.permit)
    }

    /// Runs `read` on the newest data of the group.
    pub fn newest<T>(&self, read: impl FnOnce() -> Result<T>) -> Result<T> {
        self.replica.lead.catch_up()?;
        let found = read();
        self.confirm()?;
        found
    }
}

/// Whether a call with this name can wait for a lock. A node must limit these, so that it has threads for the calls
/// that release locks.
pub fn may_wait(name: &str) -> bool {
    use crate::sharding::transactions::branch_calls::{Count, Read, Search, Write};
    use crate::sharding::transactions::outcome::Run;
    use crate::sharding::whole::gathering::{Get, Perform};
    [Count::NAME, Read::NAME, Search::NAME, Write::NAME, Get::NAME, Perform::NAME, Run::NAME]
        .contains(&name)
        || name == removed::HasRemoved::NAME
}

impl Hub {
    /// Answers a call on the replica of this node. `not_leader` promises that it had no effect.
    pub(in crate::sharding) fn answer_here<C: Call>(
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
        let permit = if C::NEEDS_LEAD { shard.permit()? } else { Permit::to_read() };
        call.answer(&CallContext { hub: self, replica: &replica, permit }).map_err(|error| {
            match error.code() {
                // The collection is in another group. The caller asks the directory, as for one that does not exist.
                Code::NotLeader if crate::shard::state::is_elsewhere(&error) => {
                    Error::new(Code::CollectionNotFound, error.detail())
                }
                // The replica is being stopped.
                Code::Closed => Error::new(Code::Unavailable, error.detail()),
                _ => error,
            }
        })
    }

    /// Answers a [`GroupMessage`](crate::sharding::GroupMessage).
    pub fn answer(self: &Arc<Self>, group: u32, name: &str, body: &[u8]) -> Result<Bytes> {
        macro_rules! one_of {
            ($($module:ident { $($call:ident)* })*) => {
                match name {
                    $($(<$module::$call as Named>::NAME => {
                        let call: $module::$call = decode(name, body)?;
                        self.answer_here(group, &call).map(|reply| encode(&reply))
                    })*)*
                    _ => Err(unreadable(name)),
                }
            };
        }
        one_of! {
            administrator { CreateAdministrator }
            adopting { Enlist Copies Abandon }
            archive { DescribeArchive UsedShelves CheckObjects }
            backup { EndBlocks Refer }
            branch_calls { Write Read Search Count More Journals Check Prepare Confirm Commit End Keep }
            cut { Hold Snap Release }
            feed { LastTime Events CheckCursor }
            gathering { Perform List HasLog Get }
            healing { Announce IsWhole }
            loss { Examine }
            purging { PurgeDropped }
            reconciling { Reconcile }
            mover { Describe Size Leaves Expect HasNoTrace Pull Stop Adopt Withdraw Resume Forget }
            outcome { Run Outcome }
            places { Version Locate Reach IsDropped }
            removed { HasRemoved }
            restoring { Restored }
            sending { CompareLogs SendPieces SendCopies }
            settling { Decide Resolve }
            survey { Report HandOver }
            timestamps { RecordTimestamp }
            usage { Usages }
        }
    }
}
