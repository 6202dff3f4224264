//! The Raft state machine of a shard: applies committed entries.
//!
//! The shard itself records which entries are applied, and its restart point serves as openraft's snapshot. No
//! separate snapshot is written. A replica that lacks purged entries copies the ledgers of another one.
//!
//! Small entries are applied on the thread of Raft. Large ones take long, so another thread applies them, and Raft can
//! answer the other nodes meanwhile.
//!
//! openraft passes only placeholders (`log/reader.rs`). Each entry is read from the log when it is applied, so the
//! memory does not depend on the number of entries that wait.

use std::io;
use std::marker::PhantomData;
use std::sync::Arc;

use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use tokio::sync::oneshot;
use tokio::task::yield_now;

use super::apply_budget::ApplyBudget;
use super::log::encoding::{membership_from_bytes, membership_to_bytes};
use super::log::reader::RaftLogReadHandle;
use super::log::store::to_io_error;
use super::log::sync_queue::BlockingSpawner;
use super::types::{GroupTypeConfig, LogId, RaftPayload};
use crate::error::{Code, Error, Result};
use crate::shard::Shard;
use crate::shard::member::{MemberState, RaftPosition};

/// Entries up to this size are applied on the thread of Raft. A batch of 256 small writes fits, and takes about a
/// millisecond.
const INLINE_APPLY_BYTES_MAX: usize = 128 << 10;

/// The state machine of a shard's group. Clones refer to the same replica.
pub struct ShardStateMachine<C> {
    shard: Arc<Shard>,
    log: RaftLogReadHandle,
    spawn_blocking: BlockingSpawner,
    budget: ApplyBudget,
    _type_config: PhantomData<fn() -> C>,
}

impl<C> Clone for ShardStateMachine<C> {
    fn clone(&self) -> Self {
        ShardStateMachine {
            shard: self.shard.clone(),
            log: self.log.clone(),
            spawn_blocking: self.spawn_blocking.clone(),
            budget: self.budget.clone(),
            _type_config: PhantomData,
        }
    }
}

impl<C> ShardStateMachine<C> {
    /// Creates the state machine of a shard. The shard must have been opened as a node of a cluster, and `log` must be
    /// the log of its group. Large entries are applied by `spawn_blocking`, within `budget`.
    pub fn new(
        shard: Arc<Shard>,
        log: RaftLogReadHandle,
        spawn_blocking: BlockingSpawner,
        budget: ApplyBudget,
    ) -> Self {
        log.mark_applied(shard.current_state().applied_index);
        ShardStateMachine { shard, log, spawn_blocking, budget, _type_config: PhantomData }
    }

    /// Returns the shard.
    pub fn shard(&self) -> &Arc<Shard> {
        &self.shard
    }

    /// Applies the entry `id`, which has `size_bytes`, on another thread. Returns when it is applied.
    async fn apply_large_entry(&self, id: LogId, size_bytes: usize) -> Result<()> {
        // A leader already holds its batch in memory, and its writers must not wait for other groups.
        let reservation = match self.shard.is_leader() {
            true => None,
            false => Some(self.budget.reserve(size_bytes).await),
        };
        let (sender, receiver) = oneshot::channel();
        let shard = self.shard.clone();
        let log = self.log.clone();
        (self.spawn_blocking)(Box::new(move || {
            let result = apply_entry(&shard, &log, id);
            drop(reservation);
            // Sending fails only if Raft has stopped meanwhile.
            let _ = sender.send(result);
        }));
        receiver.await.map_err(|_| Error::new(Code::Internal, "applying an entry panicked"))?
    }
}

/// Reads the entry `id` from `log`, and applies it to `shard`.
fn apply_entry(shard: &Shard, log: &RaftLogReadHandle, id: LogId) -> Result<()> {
    let position = to_position(id);
    match log.read_entry(id)?.payload {
        RaftPayload::Normal(command) => shard.apply_replicated(position, command.entry_bytes())?,
        RaftPayload::Membership(members) => {
            shard.apply_non_command_entry(position, Some(membership_to_bytes(&members)?.into()));
        }
        RaftPayload::Blank => shard.apply_non_command_entry(position, None),
    }
    Ok(())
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
        let mut bytes_since_yield = 0;
        while let Some((placeholder, responder)) = entries.try_next().await? {
            let id = placeholder.log_id;
            let size_bytes = self.log.entry_size_bytes(id).map_err(to_io_error)?;
            if size_bytes > INLINE_APPLY_BYTES_MAX {
                self.apply_large_entry(id, size_bytes).await.map_err(to_io_error)?;
            } else {
                // Many small entries take as long as a large one, and heartbeats need this thread.
                bytes_since_yield += size_bytes;
                if bytes_since_yield > INLINE_APPLY_BYTES_MAX {
                    yield_now().await;
                    bytes_since_yield = size_bytes;
                }
                apply_entry(&self.shard, &self.log, id).map_err(to_io_error)?;
            }
            self.log.mark_applied(id.index);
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
