//! The Raft state machine of a shard: applies committed entries.
//!
//! The shard itself records which entries are applied, and its restart point serves as openraft's snapshot. No
//! separate snapshot is written. A replica that lacks purged entries copies the ledgers of another one.
//!
//! Small entries are applied on the thread of Raft. Large ones take long, so another thread applies them, and Raft can
//! answer the other nodes meanwhile.

use std::io;
use std::marker::PhantomData;
use std::sync::Arc;

use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use tokio::sync::oneshot;
use tokio::task::yield_now;

use super::log::encoding::{membership_from_bytes, membership_to_bytes};
use super::log::reader::RaftLogReadHandle;
use super::log::store::to_io_error;
use super::log::sync_queue::BlockingSpawner;
use super::types::{GroupTypeConfig, LogId, RaftCommand, RaftPayload};
use crate::error::{Code, Error, Result};
use crate::shard::Shard;
use crate::shard::member::{MemberState, RaftPosition};

/// Commands up to this size are applied on the thread of Raft. A batch of 256 small writes fits, and takes about a
/// millisecond.
const INLINE_APPLY_BYTES_MAX: usize = 128 << 10;

/// The state machine of a shard's group. Clones refer to the same replica.
pub struct ShardStateMachine<C> {
    shard: Arc<Shard>,
    log: RaftLogReadHandle,
    spawn_blocking: BlockingSpawner,
    _type_config: PhantomData<fn() -> C>,
}

impl<C> Clone for ShardStateMachine<C> {
    fn clone(&self) -> Self {
        ShardStateMachine::new(self.shard.clone(), self.log.clone(), self.spawn_blocking.clone())
    }
}

impl<C> ShardStateMachine<C> {
    /// Creates the state machine of a shard. The shard must have been opened as a node of a cluster, and `log` must be
    /// the log of its group. Large entries are applied by `spawn_blocking`.
    pub fn new(shard: Arc<Shard>, log: RaftLogReadHandle, spawn_blocking: BlockingSpawner) -> Self {
        ShardStateMachine { shard, log, spawn_blocking, _type_config: PhantomData }
    }

    /// Returns the shard.
    pub fn shard(&self) -> &Arc<Shard> {
        &self.shard
    }

    /// Applies the command at `log_position`. Returns when it is applied.
    async fn apply_command(&self, log_position: RaftPosition, command: RaftCommand) -> Result<()> {
        if command.entry_bytes().len() <= INLINE_APPLY_BYTES_MAX {
            return self.shard.apply_replicated(log_position, command.entry_bytes());
        }
        let (sender, receiver) = oneshot::channel();
        let shard = self.shard.clone();
        (self.spawn_blocking)(Box::new(move || {
            // Sending fails only if Raft has stopped meanwhile.
            let _ = sender.send(shard.apply_replicated(log_position, command.entry_bytes()));
        }));
        receiver.await.map_err(|_| Error::new(Code::Internal, "applying an entry panicked"))?
    }
}

/// Converts the position of an entry for openraft.
pub(super) fn to_log_id(position: RaftPosition) -> LogId {
    LogId::new_term_index(position.term, position.index)
}

/// Converts the position of an entry for the shard.
pub(super) fn to_position(id: LogId) -> RaftPosition {
    RaftPosition { term: id.leader_id.term, index: id.index }
}

/// Converts the last applied entry and the members as of it.
fn to_applied_state<C: GroupTypeConfig>(
    applied: Option<(RaftPosition, MemberState)>,
) -> Result<(Option<LogId>, StoredMembershipOf<C>)> {
    let (log_position, member_state) =
        applied.ok_or_else(|| Error::new(Code::Internal, "the shard belongs to no cluster"))?;
    let membership = membership_from_bytes(&member_state.membership.bytes)?;
    let membership_log_id = to_log_id(member_state.membership.position);
    Ok((
        Some(to_log_id(log_position)),
        StoredMembershipOf::<C>::new(Some(membership_log_id), membership),
    ))
}

impl<C: GroupTypeConfig> RaftStateMachine<C> for ShardStateMachine<C> {
    type SnapshotData = ();
    type SnapshotBuilder = ShardStateMachine<C>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembershipOf<C>)> {
        to_applied_state::<C>(self.shard.applied_member_state()).map_err(to_io_error)
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<C>>> + Unpin + OptionalSend,
    {
        if !self.shard.is_leader() {
            // The commit index arrived together with newer entries. The leader waits for the response that they are
            // stored, so let that task run first.
            yield_now().await;
        }
        while let Some((entry, responder)) = entries.try_next().await? {
            let log_position = to_position(entry.log_id);
            match entry.payload {
                RaftPayload::Normal(command) => {
                    self.apply_command(log_position, command).await.map_err(to_io_error)?;
                }
                RaftPayload::Membership(members) => {
                    let bytes = membership_to_bytes(&members).map_err(to_io_error)?;
                    self.shard.apply_non_command_entry(log_position, Some(bytes.into()));
                }
                RaftPayload::Blank => self.shard.apply_non_command_entry(log_position, None),
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> ShardStateMachine<C> {
        self.clone()
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<C>, (): ()) -> io::Result<()> {
        // The network layer never sends snapshots. It makes the node copy the ledgers and restart.
        Err(to_io_error(Error::new(Code::Unsupported, "a running replica cannot be replaced")))
    }

    /// Returns the snapshot for a node that lacks deleted entries. It ends with the last deleted entry and not at the
    /// restart point, so that a node that has all deleted entries can continue with the log. Raft sends entries that
    /// are to be deleted only to nodes that are already receiving them, so they count as deleted.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<C, ()>>> {
        let mut snapshot = self.build_snapshot().await?;
        snapshot.meta.last_log_id =
            self.log.last_purged_or_scheduled().or(snapshot.meta.last_log_id);
        Ok(Some(snapshot))
    }
}

impl<C: GroupTypeConfig> RaftSnapshotBuilder<C> for ShardStateMachine<C> {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<C, ()>> {
        let (last_log_id, last_membership) =
            to_applied_state::<C>(self.shard.restart_point_member_state()).map_err(to_io_error)?;
        let meta = SnapshotMetaOf::<C> { last_log_id, last_membership };
        Ok(SnapshotOf::<C, ()> { meta, snapshot: () })
    }
}
