//! Opens connections to other nodes, and shares them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use blockdb_proto::cluster::peer_client::PeerClient;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity as TlsIdentity};

use crate::error::{Error, Result};
use crate::host::locks::Mutex;
use crate::limits::MESSAGE_BYTES_MAX;

/// Time limit for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection that does not answer a ping within this time is closed.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The DNS name in the certificates of all nodes. It proves that a node belongs to the cluster, regardless of its
/// address. Certificates of clients do not contain it.
pub const NODE_DNS_NAME: &str = "node.blockdb";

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
pub fn new_peer_client(
    address: &str,
    certificate: Option<&NodeCertificate>,
) -> Result<PeerClient<Channel>> {
    let client = PeerClient::new(new_channel(address, certificate)?);
    Ok(client
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX))
}

/// Creates the connection of such a client.
pub fn new_channel(address: &str, certificate: Option<&NodeCertificate>) -> Result<Channel> {
    let scheme = if certificate.is_some() { "https" } else { "http" };
    let invalid_address_error = |error: tonic::transport::Error| {
        Error::invalid(format!("invalid node address {address:?}: {error}"))
    };
    let mut endpoint =
        Endpoint::from_shared(format!("{scheme}://{address}")).map_err(invalid_address_error)?;
    if let Some(NodeCertificate { authority, certificate, key }) = certificate {
        let tls = ClientTlsConfig::new()
            .domain_name(NODE_DNS_NAME)
            .ca_certificate(Certificate::from_pem(authority))
            .identity(TlsIdentity::from_pem(certificate, key));
        endpoint = endpoint.tls_config(tls).map_err(invalid_address_error)?;
    }
    let endpoint = endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEP_ALIVE_TIMEOUT / 2)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .tcp_nodelay(true);
    Ok(endpoint.connect_lazy())
}

/// A certificate in use.
pub(super) type OptionalNodeCertificate = Option<Arc<NodeCertificate>>;
/// A client or a call, and the certificate that it uses.
pub(super) type WithCertificate<T> = (OptionalNodeCertificate, T);
type CachedClient = WithCertificate<PeerClient<Channel>>;

pub(super) fn is_same_certificate(
    used: &OptionalNodeCertificate,
    newest: &OptionalNodeCertificate,
) -> bool {
    match (used, newest) {
        (Some(used), Some(newest)) => Arc::ptr_eq(used, newest),
        (used, newest) => used.is_none() && newest.is_none(),
    }
}

/// One connection to each address. Clones share them. A connection runs on the runtime that has used it first.
#[derive(Clone, Default)]
pub struct PeerChannelCache(Arc<Mutex<BTreeMap<String, CachedClient>>>);

impl PeerChannelCache {
    /// Returns the connection to `address`. Replaces it if it uses another certificate than `newest`.
    pub(super) fn client_for(
        &self,
        address: &str,
        newest: OptionalNodeCertificate,
    ) -> Result<PeerClient<Channel>> {
        let mut channels = self.0.lock();
        if let Some((_, client)) =
            channels.get(address).filter(|(used, _)| is_same_certificate(used, &newest))
        {
            return Ok(client.clone());
        }
        let client = new_peer_client(address, newest.as_deref())?;
        channels.insert(address.to_owned(), (newest, client.clone()));
        Ok(client)
    }
}
