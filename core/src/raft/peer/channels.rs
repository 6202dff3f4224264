//! Opens connections to other nodes, and shares them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use blockdb_proto::cluster::peer_client::PeerClient;
use parking_lot::Mutex;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity as TlsIdentity};

use crate::error::{Error, Result};
use crate::limits::MESSAGE_BYTES_MAX;

/// Time limit for establishing a connection.
const CONNECT: Duration = Duration::from_secs(1);
/// A connection that does not answer a ping within this time is closed.
const ALIVE: Duration = Duration::from_secs(2);

/// The DNS name in the certificates of all nodes. It proves that a node belongs to the cluster, regardless of its
/// address. Certificates of clients do not contain it.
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
pub fn client(address: &str, certificate: Option<&NodeCertificate>) -> Result<PeerClient<Channel>> {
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

/// A certificate in use.
pub(super) type Certificates = Option<Arc<NodeCertificate>>;
/// A client or a call, and the certificate that it uses.
pub(super) type Used<T> = (Certificates, T);
type Cached = Used<PeerClient<Channel>>;

pub(super) fn is_same(used: &Certificates, newest: &Certificates) -> bool {
    match (used, newest) {
        (Some(used), Some(newest)) => Arc::ptr_eq(used, newest),
        (used, newest) => used.is_none() && newest.is_none(),
    }
}

/// One connection to each address. Clones share them. A connection runs on the runtime that has used it first.
#[derive(Clone, Default)]
pub struct Channels(Arc<Mutex<BTreeMap<String, Cached>>>);

impl Channels {
    /// Returns the connection to `address`. Replaces it if it uses another certificate than `newest`.
    pub(super) fn to(&self, address: &str, newest: Certificates) -> Result<PeerClient<Channel>> {
        let mut channels = self.0.lock();
        if let Some((_, client)) = channels.get(address).filter(|(used, _)| is_same(used, &newest))
        {
            return Ok(client.clone());
        }
        let client = client(address, newest.as_deref())?;
        channels.insert(address.to_owned(), (newest, client.clone()));
        Ok(client)
    }
}
