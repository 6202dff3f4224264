//! The client side of the connections between nodes. Implements openraft's network.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use blockdb_proto::cluster::peer_client::PeerClient;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use openraft::{AnyError, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity as TlsIdentity};
use tonic::{Request, Status};

use super::convert::{self, Recipient};
use super::sending::Sending;
use crate::cluster::types::{Member, NodeId, TypeConfig, Vote};
use crate::error::{Error, Result};
use crate::limits::MESSAGE_BYTES_MAX;
use crate::shard::member::Identity;

/// Time limit for establishing a connection.
const CONNECT: Duration = Duration::from_secs(1);
/// A connection that does not answer a ping within this time is closed.
const ALIVE: Duration = Duration::from_secs(2);

/// Time for sending and storing each MiB of entries, in addition to the time for an answer. An entry that does not arrive
/// in time would be sent again and again, and the group could not commit anything after it.
const EACH_MIB: Duration = Duration::from_secs(1);

/// The DNS name in the certificates of all nodes. It proves that a node belongs to the cluster, whatever its address
/// is. Certificates of clients do not contain it.
pub const NODE_NAME: &str = "node.blockdb";

/// The certificate with which a node identifies itself to other nodes. All parts are in PEM format.
#[derive(Clone)]
pub struct NodeCertificate {
    /// Certificate of the authority that signs the certificates of nodes.
    pub authority: Vec<u8>,
    /// Certificate of this node.
    pub certificate: Vec<u8>,
    /// Private key of this node.
    pub key: Vec<u8>,
}

impl fmt::Debug for NodeCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeCertificate").finish_non_exhaustive()
    }
}

/// Creates a client for the node at `address`. It connects with the first call. The connection uses TLS if there is a
/// `certificate`.
pub fn line(address: &str, certificate: Option<&NodeCertificate>) -> Result<PeerClient<Channel>> {
    let client = PeerClient::new(channel(address, certificate)?);
    Ok(client
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX))
}

/// Creates the connection of such a client.
pub fn channel(address: &str, certificate: Option<&NodeCertificate>) -> Result<Channel> {
    let scheme = if certificate.is_some() { "https" } else { "http" };
    let invalid = |error: tonic::transport::Error| {
        Error::invalid(format!("invalid node address {address:?}: {error}"))
    };
    let mut endpoint = Endpoint::from_shared(format!("{scheme}://{address}")).map_err(invalid)?;
    if let Some(NodeCertificate { authority, certificate, key }) = certificate {
        let tls = ClientTlsConfig::new()
            .domain_name(NODE_NAME)
            .ca_certificate(Certificate::from_pem(authority))
            .identity(TlsIdentity::from_pem(certificate, key));
        endpoint = endpoint.tls_config(tls).map_err(invalid)?;
    }
    let endpoint = endpoint
        .connect_timeout(CONNECT)
        .http2_keep_alive_interval(ALIVE / 2)
        .keep_alive_timeout(ALIVE)
        .tcp_nodelay(true);
    Ok(endpoint.connect_lazy())
}

/// Creates the connections to other nodes.
pub struct Peers {
    own: Recipient,
    certificate: Arc<ArcSwapOption<NodeCertificate>>,
    votes: VoteLines,
}

/// The connections for votes, with their addresses. They stay open between elections. A new connection needs several round
/// trips, and in a slow network, an answer over it would come too late.
type VoteLines = Arc<Mutex<BTreeMap<NodeId, (String, Line)>>>;

impl Peers {
    /// Creates the network for the node `own`. New connections use the newest `certificate`.
    pub fn new(own: Identity, certificate: Arc<ArcSwapOption<NodeCertificate>>) -> Self {
        Peers { own: own.into(), certificate, votes: VoteLines::default() }
    }

    /// Sends all messages to the group with this number.
    pub fn of_group(mut self, group: u32) -> Self {
        self.own.group = group;
        self
    }

    /// Creates a connection to the node `target`.
    pub fn peer(&self, target: NodeId, member: &Member) -> Peer {
        let node = Identity { node: target, ..self.own.node };
        let address = member.peer_address().to_owned();
        Peer {
            to: Recipient { node, ..self.own },
            address,
            certificate: self.certificate.clone(),
            line: Mutex::default(),
            votes: self.votes.clone(),
            sending: Sending::default(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeId, member: &Member) -> Peer {
        self.peer(target, member)
    }
}

/// The connection to another node.
pub struct Peer {
    to: Recipient,
    address: String,
    certificate: Arc<ArcSwapOption<NodeCertificate>>,
    line: Mutex<Option<Line>>,
    votes: VoteLines,
    sending: Sending,
}

/// A certificate in use.
pub(super) type Certificates = Option<Arc<NodeCertificate>>;
/// A client or a call, and the certificate that it uses.
pub(super) type Used<T> = (Certificates, T);
type Line = Used<PeerClient<Channel>>;

pub(super) fn is_same(used: &Certificates, newest: &Certificates) -> bool {
    match (used, newest) {
        (Some(used), Some(newest)) => Arc::ptr_eq(used, newest),
        (used, newest) => used.is_none() && newest.is_none(),
    }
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

    pub(super) fn line(&self) -> Result<PeerClient<Channel>, Unreachable<TypeConfig>> {
        let newest = self.certificate.load_full();
        let mut line = self.line.lock();
        if let Some((_, client)) = line.as_ref().filter(|(used, _)| is_same(used, &newest)) {
            return Ok(client.clone());
        }
        let client = self::line(&self.address, newest.as_deref()).map_err(unreachable)?;
        *line = Some((newest, client.clone()));
        Ok(client)
    }

    /// Returns the connection for votes. All connections of this process to the same node share it.
    fn vote_line(&self) -> Result<PeerClient<Channel>, Unreachable<TypeConfig>> {
        let newest = self.certificate.load_full();
        let mut lines = self.votes.lock();
        if let Some((address, (used, client))) = lines.get(&self.to.node.node)
            && *address == self.address
            && is_same(used, &newest)
        {
            return Ok(client.clone());
        }
        let client = self::line(&self.address, newest.as_deref()).map_err(unreachable)?;
        lines.insert(self.to.node.node, (self.address.clone(), (newest, client.clone())));
        Ok(client)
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
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let asked = convert::append(self.to, &request).map_err(|error| failed(&error))?;
        let bytes: usize = asked.entries.iter().map(|entry| entry.payload.len()).sum();
        let within = option.hard_ttl() + EACH_MIB.mul_f64(bytes as f64 / f64::from(1 << 20));
        let (line, certificate) = (self.line()?, self.certificate.load_full());
        let answer = self.sending.send(line, certificate, asked, within).await;
        let answer = answer.map_err(|status| refused(&status))?;
        convert::read_appended(&answer).map_err(|error| failed(&error))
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
        let line = self.line().map_err(StreamingError::Unreachable);
        let told = line?.copy_needed(asked).await;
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
