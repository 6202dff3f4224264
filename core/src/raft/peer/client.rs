//! The client side of the connections between nodes. Implements openraft's network.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use blockdb_proto::cluster as wire;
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

use super::append_client::AppendClient;
use super::channels::{NodeCertificate, PeerChannelCache};
use super::convert::{self, Recipient};
use super::streaming_call::CachedCall;
use super::versions::PeerVersions;
use crate::collection::CollectionId;
use crate::error::{Error, Result};
use crate::raft::leader::applied_positions::AppliedPositions;
use crate::raft::types::{MemberAddresses, NodeId, TypeConfig, Vote};
use crate::shard::member::ReplicaIdentity;

/// Time for sending and storing each MiB of entries, in addition to the time for a response. An entry that does not
/// arrive in time would be sent again and again, and the group could not commit anything after it.
const TIMEOUT_PER_MIB: Duration = Duration::from_secs(1);

/// Creates the connections to other nodes.
#[derive(Clone)]
pub struct PeerNetwork {
    /// The cluster, the number and the group of this node.
    local_node_and_group: Recipient,
    /// The current TLS certificate of this node. The server replaces it, and connections only read
    /// it.
    certificate: Arc<ArcSwapOption<NodeCertificate>>,
    /// The connections for votes. They stay open between elections. A new connection needs several round trips, and in
    /// a slow network, a response over it would come too late.
    vote_channels: PeerChannelCache,
    /// Whether all other short messages use these connections too.
    shares_channels: bool,
    /// Receives the applied positions in the responses of other nodes.
    applied_positions: AppliedPositions,
    /// The nodes that are refused because of their versions.
    versions: PeerVersions,
}

impl PeerNetwork {
    /// Creates the network for the node `local_identity`. New connections use the newest `certificate`.
    pub fn new(
        local_identity: ReplicaIdentity,
        certificate: Arc<ArcSwapOption<NodeCertificate>>,
    ) -> Self {
        PeerNetwork {
            local_node_and_group: local_identity.into(),
            certificate,
            vote_channels: PeerChannelCache::default(),
            shares_channels: false,
            applied_positions: AppliedPositions::default(),
            versions: PeerVersions::default(),
        }
    }

    /// Sends all messages to the group with this number.
    pub fn for_group(mut self, group: u32) -> Self {
        self.local_node_and_group.group = group;
        self
    }

    /// Sends everything except log entries over `channels`. If the groups of a node share them, their heartbeats share
    /// system calls. Entries keep a connection of their own, because large ones would delay the heartbeats.
    pub fn with_shared_channels(self, channels: PeerChannelCache) -> Self {
        PeerNetwork { vote_channels: channels, shares_channels: true, ..self }
    }

    /// Records in `applied_positions` how far the other nodes have applied the log.
    pub fn with_applied_positions(self, applied_positions: AppliedPositions) -> Self {
        PeerNetwork { applied_positions, ..self }
    }

    /// Records the versions of the other nodes in `versions`, and sends no messages of Raft to refused nodes.
    pub fn with_versions(self, versions: PeerVersions) -> Self {
        PeerNetwork { versions, ..self }
    }

    /// Creates a connection to the node `target` for short messages.
    pub fn connection_to(&self, target: NodeId, member: &MemberAddresses) -> PeerConnection {
        let node = ReplicaIdentity { node_id: target, ..self.local_node_and_group.node };
        PeerConnection {
            recipient: Recipient { node, ..self.local_node_and_group },
            address: member.peer_address().to_owned(),
            certificate: self.certificate.clone(),
            channels: if self.shares_channels {
                self.vote_channels.clone()
            } else {
                PeerChannelCache::default()
            },
            vote_channels: self.vote_channels.clone(),
            append_client: AppendClient::default(),
            read_index_call: None,
            light_node_collection_id: None,
            applied_positions: self.applied_positions.clone(),
            versions: self.versions.clone(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = PeerConnection;

    async fn new_client(&mut self, target: NodeId, member: &MemberAddresses) -> PeerConnection {
        PeerConnection {
            channels: PeerChannelCache::default(),
            ..self.connection_to(target, member)
        }
    }

    async fn new_heartbeat_client(
        &mut self,
        target: NodeId,
        member: &MemberAddresses,
    ) -> PeerConnection {
        self.connection_to(target, member)
    }
}

/// The connection to another node.
pub struct PeerConnection {
    /// The cluster, node and group that each request names. The receiver refuses a request for
    /// another one.
    recipient: Recipient,
    /// The address on which the other node listens for its peers.
    address: String,
    /// The current TLS certificate of this node, shared with `PeerNetwork`.
    pub(super) certificate: Arc<ArcSwapOption<NodeCertificate>>,
    /// The connection for all requests that do not use `vote_channels`.
    channels: PeerChannelCache,
    /// The connection for votes and leadership transfers. It stays open between elections.
    vote_channels: PeerChannelCache,
    /// Keeps a call open for the AppendEntries requests.
    append_client: AppendClient,
    /// Keeps a call open for the ReadIndex requests, which the protocol calls `Latest`.
    pub(super) read_index_call: CachedCall<wire::LatestRequest, wire::LatestResponse>,
    /// Set if the other node is a light node, which stores only the system collection of group 0: the id of that
    /// collection, from its last response.
    light_node_collection_id: Option<CollectionId>,
    /// Receives the applied position in each response, shared with `PeerNetwork`.
    applied_positions: AppliedPositions,
    /// Whether the other node is refused because of its version, shared with `PeerNetwork`.
    pub(super) versions: PeerVersions,
}

fn unreachable_error(detail: impl ToString) -> Unreachable<TypeConfig> {
    Unreachable::new(&AnyError::error(detail))
}

fn rpc_error(error: &Error) -> RPCError<TypeConfig> {
    RPCError::Unreachable(unreachable_error(error))
}

fn rpc_error_from_status(status: &Status) -> RPCError<TypeConfig> {
    RPCError::Unreachable(unreachable_error(status.message()))
}

impl PeerConnection {
    /// Returns the other node, and the group to which this connection sends messages.
    pub(super) fn recipient(&self) -> Recipient {
        self.recipient
    }

    /// Fails if the other node is refused because of its version.
    pub(super) fn client(&self) -> Result<PeerClient<Channel>, Unreachable<TypeConfig>> {
        self.versions.check(self.recipient.node.node_id).map_err(unreachable_error)?;
        self.client_even_if_refused().map_err(unreachable_error)
    }

    /// The client for the requests that find out whether a refused node was upgraded.
    pub(super) fn client_even_if_refused(&self) -> Result<PeerClient<Channel>> {
        self.channels.client_for(&self.address, self.certificate.load_full())
    }

    fn vote_client(&self) -> Result<PeerClient<Channel>, Unreachable<TypeConfig>> {
        self.versions.check(self.recipient.node.node_id).map_err(unreachable_error)?;
        self.vote_channels
            .client_for(&self.address, self.certificate.load_full())
            .map_err(unreachable_error)
    }

    async fn request_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
        is_pre_vote: bool,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut wire_request =
            Request::new(convert::encode_vote_request(self.recipient, request, is_pre_vote));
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
        let mut wire_request = convert::encode_append_request(self.recipient, &request)
            .map_err(|error| rpc_error(&error))?;
        if let Some(light_collection) = self.light_node_collection_id.take() {
            wire_request = convert::reduce_for_light_node(wire_request, light_collection)
                .map_err(|error| rpc_error(&error))?;
        }
        let bytes: usize = wire_request.entries.iter().map(|entry| entry.payload.len()).sum();
        let timeout =
            option.hard_ttl() + TIMEOUT_PER_MIB.mul_f64(bytes as f64 / f64::from(1 << 20));
        let client = self.client()?;
        let certificate = self.certificate.load_full();
        let response = self.append_client.send(client, certificate, wire_request, timeout).await;
        let response = response.map_err(|status| rpc_error_from_status(&status))?;
        let peer_id = self.recipient.node.node_id;
        // The acknowledgement of a node before 0.3 never counts, so such a node cannot become a voter.
        let applied_index =
            response.applied.ok_or_else(|| rpc_error(&self.versions.refuse(peer_id)))?;
        self.applied_positions.record(peer_id, applied_index);
        // A light node names its only collection in the field `only`. Other nodes leave the field empty.
        self.light_node_collection_id =
            <[u8; 16]>::try_from(&response.only[..]).ok().map(CollectionId);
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
            Request::new(convert::encode_copy_needed_request(self.recipient, &leader, last_purged));
        wire_request.set_timeout(option.hard_ttl());
        let client = self.client().map_err(StreamingError::Unreachable);
        // No snapshot is sent. The RPC tells the node that it lacks purged entries and must copy all data.
        let result = client?.copy_needed(wire_request).await;
        let detail = match result {
            Ok(_) => "it copies the ledgers and starts again".to_owned(),
            Err(status) => status.message().to_owned(),
        };
        Err(StreamingError::Unreachable(unreachable_error(detail)))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut wire_request =
            Request::new(convert::encode_transfer_request(self.recipient, &request));
        wire_request.set_timeout(option.hard_ttl());
        self.vote_client()?
            .take_lead(wire_request)
            .await
            .map_err(|status| rpc_error_from_status(&status))?;
        Ok(Ok(()))
    }
}
