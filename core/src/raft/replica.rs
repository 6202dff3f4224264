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

use super::log::encoding::{membership_bytes, membership_of};
use super::log::flushes::Background;
use super::log::reader::LogReader;
use super::log::store::io_error;
use super::types::{Command, GroupTypes, LogId, Payload};
use crate::error::{Code, Error, Result};
use crate::shard::Shard;
use crate::shard::member::{LogPosition, Member};

/// Commands up to this size are applied on the thread of Raft. A batch of 256 small writes fits, and takes about a
/// millisecond.
const APPLIED_HERE_BYTES_MAX: usize = 128 << 10;

/// The state machine of a shard's group. Clones refer to the same replica.
pub struct Replica<C> {
    shard: Arc<Shard>,
    log: LogReader,
    background: Background,
    types: PhantomData<fn() -> C>,
}

impl<C> Clone for Replica<C> {
    fn clone(&self) -> Self {
        Replica::of(self.shard.clone(), self.log.clone(), self.background.clone())
    }
}

impl<C> Replica<C> {
    /// Creates the state machine of a shard. The shard must have been opened as a node of a cluster, and `log` must be
    /// the log of its group. Large entries are applied by `spawn_blocking`.
    pub fn of(shard: Arc<Shard>, log: LogReader, background: Background) -> Self {
        Replica { shard, log, background, types: PhantomData }
    }

    /// Returns the shard.
    pub fn shard(&self) -> &Arc<Shard> {
        &self.shard
    }

    /// Applies the command at `log_position`. Returns when it is applied.
    async fn apply_command(&self, at: LogPosition, command: Command) -> Result<()> {
        if command.entry().len() <= APPLIED_HERE_BYTES_MAX {
            return self.shard.apply_agreed(at, command.entry());
        }
        let (give, take) = oneshot::channel();
        let shard = self.shard.clone();
        (self.background)(Box::new(move || {
            // Sending fails only if Raft has stopped meanwhile.
            let _ = give.send(shard.apply_agreed(at, command.entry()));
        }));
        take.await.map_err(|_| Error::new(Code::Internal, "applying an entry panicked"))?
    }
}

/// Converts the position of an entry for openraft.
pub(super) fn log_id(position: LogPosition) -> LogId {
    LogId::new_term_index(position.term, position.index)
}

/// Converts the position of an entry for the shard.
pub(super) fn position(id: LogId) -> LogPosition {
    LogPosition { term: id.leader_id.term, index: id.index }
}

/// Converts the last applied entry and the members as of it.
fn stored<C: GroupTypes>(
    found: Option<(LogPosition, Member)>,
) -> Result<(Option<LogId>, StoredMembershipOf<C>)> {
    let (at, member) =
        found.ok_or_else(|| Error::new(Code::Internal, "the shard belongs to no cluster"))?;
    let membership = membership_of(&member.members.bytes)?;
    let named = log_id(member.members.position);
    Ok((Some(log_id(at)), StoredMembershipOf::<C>::new(Some(named), membership)))
}

impl<C: GroupTypes> RaftStateMachine<C> for Replica<C> {
    type SnapshotData = ();
    type SnapshotBuilder = Replica<C>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembershipOf<C>)> {
        stored::<C>(self.shard.applied_member()).map_err(io_error)
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<C>>> + Unpin + OptionalSend,
    {
        if !self.shard.leads() {
            // The commit index arrived together with newer entries. The leader waits for the response that they are
            // stored, so let that task run first.
            yield_now().await;
        }
        while let Some((entry, responder)) = entries.try_next().await? {
            let at = position(entry.log_id);
            match entry.payload {
                Payload::Normal(command) => {
                    self.apply_command(at, command).await.map_err(io_error)?;
                }
                Payload::Membership(members) => {
                    let bytes = membership_bytes(&members).map_err(io_error)?;
                    self.shard.pass_agreed(at, Some(bytes.into()));
                }
                Payload::Blank => self.shard.pass_agreed(at, None),
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Replica<C> {
        self.clone()
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<C>, (): ()) -> io::Result<()> {
        // The network layer never sends snapshots. It makes the node copy the ledgers and restart.
        Err(io_error(Error::new(Code::Unsupported, "a running replica cannot be replaced")))
    }

    /// Returns the snapshot for a node that lacks deleted entries. It ends with the last deleted entry and not at the
    /// restart point, so that a node that has all deleted entries can continue with the log. Raft sends entries that
    /// are to be deleted only to nodes that are already receiving them, so they count as deleted.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<C, ()>>> {
        let mut snapshot = self.build_snapshot().await?;
        snapshot.meta.last_log_id = self.log.last_unneeded().or(snapshot.meta.last_log_id);
        Ok(Some(snapshot))
    }
}

impl<C: GroupTypes> RaftSnapshotBuilder<C> for Replica<C> {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<C, ()>> {
        let (last_log_id, last_membership) =
            stored::<C>(self.shard.restart_member()).map_err(io_error)?;
        let meta = SnapshotMetaOf::<C> { last_log_id, last_membership };
        Ok(SnapshotOf::<C, ()> { meta, snapshot: () })
    }
}
