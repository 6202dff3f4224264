//! The client side of the connections between nodes. Implements openraft's network.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use blockdb_proto::cluster::peer_client::PeerClient;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use openraft::{AnyError, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::append_client::AppendCalls;
use super::channels::{NodeCertificate, PeerChannelCache};
use super::convert::{self, Recipient};
use super::requests::ReadIndexCalls;
use crate::collection::CollectionId;
use crate::error::{Error, Result};
use crate::raft::types::{MemberAddresses, NodeId, TypeConfig, Vote};
use crate::shard::member::ReplicaIdentity;

/// Time for sending and storing each MiB of entries, in addition to the time for a response. An entry that does not
/// arrive in time would be sent again and again, and the group could not commit anything after it.
const TIMEOUT_PER_MIB: Duration = Duration::from_secs(1);

/// Creates the connections to other nodes.
#[derive(Clone)]
pub struct PeerNetwork {
    /// The cluster, the number and the group of this node.
    local: Recipient,
    /// The current TLS certificate of this node. The server replaces it, and connections only read
    /// it.
    certificate: Arc<ArcSwapOption<NodeCertificate>>,
    /// The connections for votes. They stay open between elections. A new connection needs several round trips, and in
    /// a slow network, a response over it would come too late.
    vote_channels: PeerChannelCache,
    /// Whether all other short messages use these connections too.
    shares_channels: bool,
}

impl PeerNetwork {
    /// Creates the network for the node `local_identity`. New connections use the newest `certificate`.
    pub fn new(
        local_identity: ReplicaIdentity,
        certificate: Arc<ArcSwapOption<NodeCertificate>>,
    ) -> Self {
        PeerNetwork {
            local: local_identity.into(),
            certificate,
            vote_channels: PeerChannelCache::default(),
            shares_channels: false,
        }
    }

    /// Sends all messages to the group with this number.
    pub fn for_group(mut self, group: u32) -> Self {
        self.local.group = group;
        self
    }

    /// Sends everything except log entries over `channels`. If the groups of a node share them, their heartbeats share
    /// system calls. Entries keep a connection of their own, because large ones would delay the heartbeats.
    pub fn with_shared_channels(self, channels: PeerChannelCache) -> Self {
        PeerNetwork { vote_channels: channels, shares_channels: true, ..self }
    }

    /// Creates a connection to the node `target` for short messages.
    pub fn peer(&self, target: NodeId, member: &MemberAddresses) -> PeerConnection {
        let node = ReplicaIdentity { node: target, ..self.local.node };
        PeerConnection {
            to: Recipient { node, ..self.local },
            address: member.peer_address().to_owned(),
            certificate: self.certificate.clone(),
            client: if self.shares_channels {
                self.vote_channels.clone()
            } else {
                PeerChannelCache::default()
            },
            vote_channels: self.vote_channels.clone(),
            append_calls: AppendCalls::default(),
            read_index_calls: ReadIndexCalls::default(),
            light_collection: None,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = PeerConnection;

    async fn new_client(&mut self, target: NodeId, member: &MemberAddresses) -> PeerConnection {
        PeerConnection { client: PeerChannelCache::default(), ..self.peer(target, member) }
    }

    async fn new_heartbeat_client(
        &mut self,
        target: NodeId,
        member: &MemberAddresses,
    ) -> PeerConnection {
        self.peer(target, member)
    }
}

/// The connection to another node.
pub struct PeerConnection {
    /// The cluster, node and group that each request names. The receiver refuses a request for
    /// another one.
    to: Recipient,
    /// The address on which the other node listens for its peers.
    pub(super) address: String,
    /// The current TLS certificate of this node, shared with `PeerNetwork`.
    pub(super) certificate: Arc<ArcSwapOption<NodeCertificate>>,
    /// The connection for all requests that do not use `vote_channels`.
    client: PeerChannelCache,
    /// The connection for votes and leadership transfers. It stays open between elections.
    vote_channels: PeerChannelCache,
    /// Keeps a call open for the AppendEntries requests.
    append_calls: AppendCalls,
    /// Keeps a call open for the ReadIndex requests.
    pub(super) read_index_calls: ReadIndexCalls,
    /// The only collection that the node stores, if its last response has named one.
    light_collection: Option<CollectionId>,
}

fn unreachable(detail: impl ToString) -> Unreachable<TypeConfig> {
    Unreachable::new(&AnyError::error(detail))
}

fn rpc_error(error: &Error) -> RPCError<TypeConfig> {
    RPCError::Unreachable(unreachable(error))
}

fn rpc_error_from_status(status: &Status) -> RPCError<TypeConfig> {
    RPCError::Unreachable(unreachable(status.message()))
}

impl PeerConnection {
    /// Returns the other node, and the group to which this connection sends messages.
    pub(super) fn recipient(&self) -> Recipient {
        self.to
    }

    pub(super) fn client(&self) -> Result<PeerClient<Channel>, Unreachable<TypeConfig>> {
        self.client.client_for(&self.address, self.certificate.load_full()).map_err(unreachable)
    }

    fn vote_client(&self) -> Result<PeerClient<Channel>, Unreachable<TypeConfig>> {
        self.vote_channels
            .client_for(&self.address, self.certificate.load_full())
            .map_err(unreachable)
    }

    async fn request_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
        is_pre_vote: bool,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut wire_request =
            Request::new(convert::encode_vote_request(self.to, request, is_pre_vote));
        wire_request.set_timeout(option.hard_ttl());
        let response = self
            .vote_client()?
            .vote(wire_request)
            .await
            .map_err(|status| rpc_error_from_status(&status))?;
        convert::decode_vote_response(&response.into_inner()).map_err(|error| rpc_error(&error))
    }
}

impl RaftNetworkV2<TypeConfig> for PeerConnection {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let mut wire_request =
            convert::encode_append_request(self.to, &request).map_err(|error| rpc_error(&error))?;
        if let Some(light_collection) = self.light_collection.take() {
            wire_request = convert::reduce_for_light_node(wire_request, light_collection)
                .map_err(|error| rpc_error(&error))?;
        }
        let bytes: usize = wire_request.entries.iter().map(|entry| entry.payload.len()).sum();
        let timeout =
            option.hard_ttl() + TIMEOUT_PER_MIB.mul_f64(bytes as f64 / f64::from(1 << 20));
        let client = self.client()?;
        let certificate = self.certificate.load_full();
        let response = self.append_calls.send(client, certificate, wire_request, timeout).await;
        let response = response.map_err(|status| rpc_error_from_status(&status))?;
        self.light_collection = <[u8; 16]>::try_from(&response.only[..]).ok().map(CollectionId);
        convert::decode_append_response(&response, &request).map_err(|error| rpc_error(&error))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(&request, false, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(&request, true, &option).await
    }

    async fn full_snapshot(
        &mut self,
        leader: Vote,
        snapshot: SnapshotOf<TypeConfig, ()>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let last_purged = snapshot.meta.last_log_id.as_ref();
        let mut wire_request =
            Request::new(convert::encode_copy_needed(self.to, &leader, last_purged));
        wire_request.set_timeout(option.hard_ttl());
        let client = self.client().map_err(StreamingError::Unreachable);
        let result = client?.copy_needed(wire_request).await;
        let detail = match result {
            Ok(_) => "it copies the ledgers and starts again".to_owned(),
            Err(status) => status.message().to_owned(),
        };
        Err(StreamingError::Unreachable(unreachable(detail)))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut wire_request = Request::new(convert::encode_transfer_request(self.to, &request));
        wire_request.set_timeout(option.hard_ttl());
        self.vote_client()?
            .take_lead(wire_request)
            .await
            .map_err(|status| rpc_error_from_status(&status))?;
        Ok(Ok(()))
    }
}
