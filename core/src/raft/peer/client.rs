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

use super::channels::{Channels, NodeCertificate};
use super::convert::{self, Recipient};
use super::questions::ReadIndexCalls;
use super::sending::AppendCalls;
use crate::collection::CollectionId;
use crate::error::{Error, Result};
use crate::raft::types::{Member, NodeId, TypeConfig, Vote};
use crate::shard::member::Identity;

/// Time for sending and storing each MiB of entries, in addition to the time for a response. An entry that does not
/// arrive in time would be sent again and again, and the group could not commit anything after it.
const EACH_MIB: Duration = Duration::from_secs(1);

/// Creates the connections to other nodes.
#[derive(Clone)]
pub struct Peers {
    /// The cluster, the number and the group of this node.
    own: Recipient,
    /// The current TLS certificate of this node. The server replaces it, and connections only read
    /// it.
    certificate: Arc<ArcSwapOption<NodeCertificate>>,
    /// The connections for votes. They stay open between elections. A new connection needs several round trips, and in
    /// a slow network, a response over it would come too late.
    votes: Channels,
    /// Whether all other short messages use these connections too.
    is_sharing: bool,
}

impl Peers {
    /// Creates the network for the node `local_identity`. New connections use the newest `certificate`.
    pub fn new(own: Identity, certificate: Arc<ArcSwapOption<NodeCertificate>>) -> Self {
        Peers { own: own.into(), certificate, votes: Channels::default(), is_sharing: false }
    }

    /// Sends all messages to the group with this number.
    pub fn of_group(mut self, group: u32) -> Self {
        self.own.group = group;
        self
    }

    /// Sends everything except log entries over `channels`. If the groups of a node share them, their heartbeats share
    /// system calls. Entries keep a connection of their own, because large ones would delay the heartbeats.
    pub fn sharing(self, channels: Channels) -> Self {
        Peers { votes: channels, is_sharing: true, ..self }
    }

    /// Creates a connection to the node `target` for short messages.
    pub fn peer(&self, target: NodeId, member: &Member) -> Peer {
        let node = Identity { node: target, ..self.own.node };
        Peer {
            to: Recipient { node, ..self.own },
            address: member.peer_address().to_owned(),
            certificate: self.certificate.clone(),
            client: if self.is_sharing { self.votes.clone() } else { Channels::default() },
            votes: self.votes.clone(),
            sending: AppendCalls::default(),
            asking: ReadIndexCalls::default(),
            only: None,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeId, member: &Member) -> Peer {
        Peer { client: Channels::default(), ..self.peer(target, member) }
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, member: &Member) -> Peer {
        self.peer(target, member)
    }
}

/// The connection to another node.
pub struct Peer {
    /// The cluster, node and group that each request names. The receiver refuses a request for
    /// another one.
    to: Recipient,
    /// The address on which the other node listens for its peers.
    pub(super) address: String,
    /// The current TLS certificate of this node, shared with `PeerNetwork`.
    pub(super) certificate: Arc<ArcSwapOption<NodeCertificate>>,
    /// The connection for all requests that do not use `vote_channels`.
    client: Channels,
    /// The connection for votes and leadership transfers. It stays open between elections.
    votes: Channels,
    /// Keeps a call open for the AppendEntries requests.
    sending: AppendCalls,
    /// Keeps a call open for the ReadIndex requests.
    pub(super) asking: ReadIndexCalls,
    /// The only collection that the node stores, if its last response has named one.
    only: Option<CollectionId>,
}

fn unreachable(what: impl ToString) -> Unreachable<TypeConfig> {
    Unreachable::new(&AnyError::error(what))
}

fn failed(error: &Error) -> RPCError<TypeConfig> {
    RPCError::Unreachable(unreachable(error))
}

fn refused(status: &Status) -> RPCError<TypeConfig> {
    RPCError::Unreachable(unreachable(status.message()))
}

impl Peer {
    /// Returns the other node, and the group to which this connection sends messages.
    pub(super) fn recipient(&self) -> Recipient {
        self.to
    }

    pub(super) fn client(&self) -> Result<PeerClient<Channel>, Unreachable<TypeConfig>> {
        self.client.to(&self.address, self.certificate.load_full()).map_err(unreachable)
    }

    fn vote_line(&self) -> Result<PeerClient<Channel>, Unreachable<TypeConfig>> {
        self.votes.to(&self.address, self.certificate.load_full()).map_err(unreachable)
    }

    async fn ask_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
        is_trial: bool,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut asked = Request::new(convert::ask_vote(self.to, request, is_trial));
        asked.set_timeout(option.hard_ttl());
        let answer = self.vote_line()?.vote(asked).await.map_err(|status| refused(&status))?;
        convert::read_voted(&answer.into_inner()).map_err(|error| failed(&error))
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let mut asked = convert::append(self.to, &request).map_err(|error| failed(&error))?;
        if let Some(only) = self.only.take() {
            asked = convert::reduced(asked, only).map_err(|error| failed(&error))?;
        }
        let bytes: usize = asked.entries.iter().map(|entry| entry.payload.len()).sum();
        let within = option.hard_ttl() + EACH_MIB.mul_f64(bytes as f64 / f64::from(1 << 20));
        let client = self.client()?;
        let certificate = self.certificate.load_full();
        let answer = self.sending.send(client, certificate, asked, within).await;
        let answer = answer.map_err(|status| refused(&status))?;
        self.only = <[u8; 16]>::try_from(&answer.only[..]).ok().map(CollectionId);
        convert::read_appended(&answer, &request).map_err(|error| failed(&error))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote(&request, false, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote(&request, true, &option).await
    }

    async fn full_snapshot(
        &mut self,
        leader: Vote,
        snapshot: SnapshotOf<TypeConfig, ()>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let deleted = snapshot.meta.last_log_id.as_ref();
        let mut asked = Request::new(convert::copy_needed(self.to, &leader, deleted));
        asked.set_timeout(option.hard_ttl());
        let client = self.client().map_err(StreamingError::Unreachable);
        let told = client?.copy_needed(asked).await;
        let what = match told {
            Ok(_) => "it copies the ledgers and starts again".to_owned(),
            Err(status) => status.message().to_owned(),
        };
        Err(StreamingError::Unreachable(unreachable(what)))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut asked = Request::new(convert::take_lead(self.to, &request));
        asked.set_timeout(option.hard_ttl());
        self.vote_line()?.take_lead(asked).await.map_err(|status| refused(&status))?;
        Ok(Ok(()))
    }
}
