//! Wraps the network of openraft, and changes commit indexes, snapshots, timeouts and responses.
//!
//! **Commit indexes** are sent to followers together with the next entries.
//!
//! After each commit, openraft sends every follower a request without entries, so that the follower applies
//! what was committed. While clients write, the next entries follow within a millisecond, and their request
//! contains the newest commit index too. So a request without entries waits for a short time, and is skipped
//! if another one follows. After a batch of many writers it waits longer, because the leader needs longer to
//! answer them and to evaluate their next writes.
//!
//! This is safe, because Raft tolerates lost messages. A skipped request is never reported as answered, so it
//! proves neither that a follower has an entry nor that the leader still leads. Heartbeats are not delayed.
//! They also contain the commit index.
//!
//! The newest commit index that was sent is noted ([`AnnouncedCommitIndex`]), because followers can apply an entry before
//! the leader.
//!
//! **Snapshots** are sent to a node that lacks deleted entries. openraft repeats this until it succeeds. The node
//! copies the ledgers of another one instead, and then starts again. So before each attempt, the leader asks whether
//! the node has everything that the snapshot contains. If it has, the snapshot counts as sent. Otherwise the node
//! would copy the ledgers again and again.
//!
//! **Time limits** of heartbeats and of requests with entries are one heartbeat interval in openraft. In a slow
//! network, the answers would arrive later, and no entry could be committed. So these requests have a longer limit.
//!
//! **Responses** wait until every node with a lease has the entries, too (`leader/leases`). They become errors if the
//! follower stays too far behind (`leader/lag_limit.rs`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::stream::{self, Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{
    Backoff, NetAppend, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote,
    RPCOption,
};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};

use super::leader::lag_limit::fail_if_too_far_behind;
use super::leader::leases::ReadLeases;
use super::log::reader::RaftLogReadHandle;
use super::types::{GroupTypeConfig, NodeId, RaftLogEntry, RaftPayload};
use crate::shard::replica::raft_entry::batch_entry_count;

/// Followers know the commit index within this time if no entries follow.
const COMMIT_DELAY_MIN: Duration = Duration::from_millis(2);
/// After a large batch, they know it within this time for each of its writes, up to [`COMMIT_DELAY_MAX`].
const COMMIT_DELAY_PER_WRITE: Duration = Duration::from_micros(100);
const COMMIT_DELAY_MAX: Duration = Duration::from_millis(20);

/// The newest log entry that this node has announced to others as committed. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct AnnouncedCommitIndex(Arc<AtomicU64>);

impl AnnouncedCommitIndex {
    /// Returns the index of the entry, or 0 without one.
    pub fn index(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }

    /// Records the committed entry of a request, before it is sent.
    fn record<C: GroupTypeConfig>(&self, request: &AppendEntriesRequest<C>) {
        let committed = request.leader_commit.as_ref().map_or(0, |committed| committed.index);
        self.0.fetch_max(committed, Ordering::AcqRel);
    }
}

/// Returns the number of writes in an entry.
fn write_count(entry: &RaftLogEntry) -> u32 {
    if let RaftPayload::Normal(command) = &entry.payload {
        batch_entry_count(command.entry_bytes())
    } else {
        0
    }
}

/// Skips requests without entries that are soon followed by another request. None waits longer than
/// `delay_max`.
fn piggyback_commits<C, S>(
    requests: S,
    delay_max: Duration,
) -> impl Stream<Item = AppendEntriesRequest<C>> + OptionalSend + 'static
where
    C: GroupTypeConfig,
    S: Stream<Item = AppendEntriesRequest<C>> + OptionalSend + Unpin + 'static,
{
    stream::unfold((Some(requests), 0_u32), move |(requests, last_write_count)| async move {
        let mut requests = requests?;
        let mut request = requests.next().await?;
        let deadline = C::now()
            + COMMIT_DELAY_PER_WRITE
                .saturating_mul(last_write_count)
                .clamp(COMMIT_DELAY_MIN, delay_max);
        while request.entries.is_empty() {
            match C::timeout_at(deadline, requests.next()).await {
                Ok(Some(newer)) => request = newer,
                // A heartbeat is the only request of its stream.
                Ok(None) => return Some((request, (None, 0))),
                Err(_) => break,
            }
        }
        let last_write_count = request.entries.last().map_or(0, write_count);
        Some((request, (Some(requests), last_write_count)))
    })
}

/// The responses of another node to requests with entries.
pub(super) type AppendResponses<'s, C> = BoxStream<'s, Result<AppendResult<C>, RPCError<C>>>;

/// Delays each response of the node `target` until `leases` release it.
fn delay_for_lease_holders<C: GroupTypeConfig>(
    responses: AppendResponses<'_, C>,
    target: NodeId,
    leases: Arc<ReadLeases<C>>,
) -> AppendResponses<'_, C> {
    Box::pin(responses.then(move |response| {
        let leases = leases.clone();
        async move {
            if let Ok(Ok(Some(matched))) = response {
                leases.wait_for_lease_holders(target, matched).await;
            }
            response
        }
    }))
}

/// Creates the connections of a node, which make these changes.
pub(super) struct RaftNetworkAdapter<C: GroupTypeConfig, N> {
    pub network: N,
    pub log: RaftLogReadHandle,
    /// Time limit for the response to a heartbeat or to a request with entries.
    pub response_timeout: Duration,
    pub announced_commit: AnnouncedCommitIndex,
    pub leases: Option<Arc<ReadLeases<C>>>,
}

impl<C: GroupTypeConfig, N> RaftNetworkAdapter<C, N> {
    fn wrap<P>(&self, target: NodeId, peer: P) -> ConnectionAdapter<C, P> {
        let announced_commit = self.announced_commit.clone();
        let leases = self.leases.clone();
        ConnectionAdapter {
            target,
            peer,
            log: self.log.clone(),
            response_timeout: self.response_timeout,
            announced_commit,
            leases,
        }
    }
}

impl<C, N> RaftNetworkFactory<C> for RaftNetworkAdapter<C, N>
where
    C: GroupTypeConfig,
    N: RaftNetworkFactory<C>,
    N::Network: NetAppend<C>,
{
    type Network = ConnectionAdapter<C, N::Network>;

    async fn new_client(&mut self, target: C::NodeId, member: &C::Node) -> Self::Network {
        let peer = self.network.new_client(target, member).await;
        self.wrap(target, peer)
    }

    async fn new_heartbeat_client(&mut self, target: C::NodeId, member: &C::Node) -> Self::Network {
        let peer = self.network.new_heartbeat_client(target, member).await;
        self.wrap(target, peer)
    }

    async fn new_snapshot_client(&mut self, target: C::NodeId, member: &C::Node) -> Self::Network {
        let peer = self.network.new_snapshot_client(target, member).await;
        self.wrap(target, peer)
    }
}

/// A connection to another node. All calls except `stream_append` and `full_snapshot` are passed on unchanged.
pub(super) struct ConnectionAdapter<C: GroupTypeConfig, N> {
    target: NodeId,
    peer: N,
    log: RaftLogReadHandle,
    response_timeout: Duration,
    announced_commit: AnnouncedCommitIndex,
    leases: Option<Arc<ReadLeases<C>>>,
}

impl<C, N> RaftNetworkV2<C> for ConnectionAdapter<C, N>
where
    C: GroupTypeConfig,
    N: NetAppend<C>
        + NetBackoff<C>
        + NetSnapshot<C>
        + NetStreamAppend<C>
        + NetTransferLeader<C>
        + NetVote<C>,
{
    type SnapshotData = <N as NetSnapshot<C>>::SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<C>,
        option: RPCOption,
    ) -> Result<AppendResult<C>, RPCError<C>> {
        self.announced_commit.record(&request);
        NetAppend::append_entries(&mut self.peer, request, option).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResponses<'s, C>, RPCError<C>>>
    where
        S: Stream<Item = AppendEntriesRequest<C>> + OptionalSend + Unpin + 'static,
    {
        let announced_commit = self.announced_commit.clone();
        let record_commit =
            move |request: &AppendEntriesRequest<C>| announced_commit.record(request);
        // Each read of a follower with a lease waits for the commit of its last entry.
        let delay_max = if self.leases.is_some() { COMMIT_DELAY_MIN } else { COMMIT_DELAY_MAX };
        let requests =
            Box::pin(piggyback_commits::<C, S>(requests, delay_max).inspect(record_commit));
        let option = RPCOption::new(self.response_timeout);
        let log = self.log.clone();
        let responses = NetStreamAppend::stream_append(&mut self.peer, requests, option)
            .map_ok(move |it| fail_if_too_far_behind::<C>(it, log));
        match (self.leases.clone(), self.target) {
            (Some(leases), target) => {
                Box::pin(responses.map_ok(move |it| delay_for_lease_holders(it, target, leases)))
            }
            (None, _) => Box::pin(responses),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<C>,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        NetVote::vote(&mut self.peer, request, option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<C>,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        NetVote::pre_vote(&mut self.peer, request, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<C>,
        snapshot: SnapshotOf<C, Self::SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        // The node accepts a request without entries only if it has the entry before them.
        let probe = AppendEntriesRequest::<C> {
            vote,
            prev_log_id: snapshot.meta.last_log_id,
            entries: Vec::new(),
            leader_commit: None,
        };
        match NetAppend::append_entries(&mut self.peer, probe, option.clone()).await? {
            Ok(matched) if matched == snapshot.meta.last_log_id => {
                return Ok(SnapshotResponse::new(vote));
            }
            Err(AppendError::HigherVote(higher)) => return Ok(SnapshotResponse::new(higher)),
            Ok(_) | Err(AppendError::Conflict { .. }) => {}
        }
        NetSnapshot::full_snapshot(&mut self.peer, vote, snapshot, cancel, option).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<C>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        NetTransferLeader::transfer_leader(&mut self.peer, request, option).await
    }

    fn backoff(&self) -> Option<Backoff> {
        NetBackoff::<C>::backoff(&self.peer)
    }
}

#[cfg(test)]
mod tests;
