//! Accepts and serves connections of other nodes. With TLS, both sides must have a certificate of a node.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use blockdb::api::remote::status::status_from_error;
use blockdb::unstable::limits::MESSAGE_BYTES_MAX;
use blockdb::unstable::node::members::MemberAddresses;
use blockdb::unstable::node::peers::PeerDispatcher;
use blockdb::{Code, Error, Result};
use blockdb_proto::cluster::calls_server::CallsServer;
use blockdb_proto::cluster::peer_server::PeerServer;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tower::ServiceExt;

use crate::config::wildcard_address;
use crate::node::groups::GroupCallService;
use crate::requests::access::Authenticator;
use crate::transport::peer_user;
use crate::transport::socket::Socket;
use crate::transport::tls::{TlsConfigs, TlsListenerConfig, TlsPeer, check_node_certificate};

/// Time limit for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a failed accept, for example because the process has no free file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Interval of pings, and time limit for their responses. The connection of a machine that has vanished is closed
/// then. The limit is long, because on a slow link the pings wait for the data of a copy.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(60);
/// Handshakes at the same time. Further connections are closed.
const HANDSHAKES_MAX: usize = 64;
/// Maximum size of an HTTP/2 frame. The leader makes a system call for each frame, and a usual batch fits into one of
/// this size.
const FRAME_BYTES_MAX: u32 = 128 << 10;

/// The call of a new node.
const JOIN_PATH: &str = "/blockdb.cluster.v1.Peer/Join";
/// The call between groups.
const GROUP_CALL_PATH: &str = "/blockdb.cluster.v1.Calls/Call";

/// Refuses an address of a node that other machines can reach, unless nodes authenticate each other.
pub fn check_peer_address(address: &str, allows_remote: bool) -> Result<()> {
    let invalid_address_error =
        |reason: &str| Error::invalid(format!("the address {address:?} {reason}"));
    let mut resolved = address.to_socket_addrs().map_err(|error| {
        invalid_address_error(&format!(
            "is invalid: {error}; use host and port, such as 127.0.0.1:7421"
        ))
    })?;
    match allows_remote || resolved.all(|resolved| resolved.ip().is_loopback()) {
        true => Ok(()),
        false => Err(invalid_address_error(
            "can be reached by other machines, so the nodes need certificates. `blockdb certs ./certs --host NAME` \
             creates them, and `blockdb serve --certs ./certs` uses them",
        )),
    }
}

/// Refuses an address under which a new node cannot be reached by others, because it means all addresses of a machine.
pub fn check_advertised_address(address: &str) -> Result<()> {
    match address.parse::<SocketAddr>() {
        Ok(resolved) if resolved.ip().is_unspecified() => Err(Error::invalid(format!(
            "other nodes cannot connect to {address}: use the host name of this machine, and the node listens on all its \
             addresses"
        ))),
        _ => Ok(()),
    }
}

/// Listens on the address that the other nodes use for this one. A host name is the public name of the machine, so the
/// node then listens on all its addresses. Without certificates, it listens only on the loopback address of the name.
pub async fn listen(addresses: &MemberAddresses, allows_remote: bool) -> Result<TcpListener> {
    let address = addresses.peer_address();
    check_peer_address(address, allows_remote)?;
    let bind_address: SocketAddr = match address.parse() {
        Ok(address) => address,
        Err(_) => {
            let port = address.rsplit(':').next().and_then(|port| port.parse().ok());
            let resolved = address.to_socket_addrs().ok().and_then(|mut resolved| resolved.next());
            let ip: IpAddr = match resolved {
                _ if address.starts_with("localhost:") => Ipv4Addr::LOCALHOST.into(),
                Some(resolved) if !allows_remote => resolved.ip(),
                _ => wildcard_address::unspecified_ip_for_host(address)?,
            };
            (ip, port.unwrap_or_default()).into()
        }
    };
    TcpListener::bind(bind_address).await.map_err(|error| {
        let detail = format!("cannot listen on {bind_address} for other nodes: {error}");
        Error::new(Code::Unavailable, detail)
    })
}

/// Answers other nodes with the services until the future is dropped. That closes the port and all connections, so
/// that no node reaches this one after it has stopped. New nodes are admitted by `authenticator`. Nodes can
/// copy all data. So without certificates, only processes of this user may connect, unless the node `is_insecure`.
pub async fn serve(
    listener: TcpListener,
    tls: Arc<TlsConfigs>,
    (services, group_call_service): (PeerDispatcher, GroupCallService),
    authenticator: Arc<Authenticator>,
    is_insecure: bool,
) {
    // The port has two services: that of Raft, and that of the calls between groups.
    let peer_server = PeerServer::new(services)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let calls_server = CallsServer::new(group_call_service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let service = Arc::new((peer_server, calls_server));
    let handshake_permits = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let mut connections = JoinSet::new();
    loop {
        // Accept the next connection, unless too many handshakes are in progress.
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            // Remove a closed connection from the set.
            Some(_) = connections.join_next() => continue,
        };
        let (stream, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "a connection of a node could not be accepted");
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let Ok(permit) = handshake_permits.clone().try_acquire_owned() else {
            tracing::warn!(%address, "too many connections to the port for nodes");
            continue;
        };
        // Serve it in a task of its own, which holds the permit only during the handshake.
        let tls_config = tls.node_listener_config.load_full();
        let service = service.clone();
        let authenticator = authenticator.clone();
        let tls = tls.clone();
        connections.spawn(async move {
            if tls_config.is_none() && !is_insecure && peer_user::check_is_own_user(&stream).is_err() {
                tracing::warn!(%address, "refused a process that has closed, or is of another user; nodes of different users need certificates");
                return;
            }
            let Some((socket, peer)) = handshake(stream, address, tls_config).await else { return };
            drop(permit);
            let has_certificate = peer.is_some();
            // Pass each request to its service. A node that wants to join must be admitted first.
            let handler = service_fn(move |request: Request<Incoming>| {
                let service = service.clone();
                let authenticator = authenticator.clone();
                async move {
                    if request.uri().path() == JOIN_PATH {
                        let admitted =
                            authenticator.admit_node(request.headers(), address.ip(), has_certificate);
                        if let Err(error) = admitted.await {
                            return Ok(status_from_error(&error).into_http());
                        }
                    }
                    match request.uri().path() == GROUP_CALL_PATH {
                        true => service.1.clone().oneshot(request).await,
                        false => service.0.clone().oneshot(request).await,
                    }
                }
            });
            let mut builder = http2::Builder::new(TokioExecutor::new());
            // The other node limits its calls itself.
            builder.max_concurrent_streams(None).max_frame_size(FRAME_BYTES_MAX);
            builder.timer(TokioTimer::new()).keep_alive_interval(KEEP_ALIVE_INTERVAL).keep_alive_timeout(KEEP_ALIVE_INTERVAL);
            let connection = builder.serve_connection(TokioIo::new(socket), handler);
            // Run until the connection ends, or until the certificate of the other node is no
            // longer accepted.
            let certificate_rejected = async {
                match peer {
                    Some(peer) => peer.wait_until_certificate_refused(&tls).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                result = connection => if let Err(error) = result {
                    tracing::debug!(%address, %error, "the connection of a node failed");
                },
                error = certificate_rejected => {
                    tracing::warn!(%address, %error, "the certificate of a node is not accepted any more");
                }
            }
        });
    }
}

/// Performs the TLS handshake, if nodes use TLS. Returns `None` if the other side is not a node of the cluster.
async fn handshake(
    stream: TcpStream,
    address: SocketAddr,
    tls_config: Option<Arc<TlsListenerConfig>>,
) -> Option<(Socket, Option<TlsPeer>)> {
    // Heartbeats must not wait for more data.
    let _ = stream.set_nodelay(true);
    let Some(tls_config) = tls_config else { return Some((Socket::Plain(stream), None)) };
    let (stream, peer) = match timeout(HANDSHAKE_TIMEOUT, tls_config.accept(stream)).await {
        Ok(Ok(accepted)) => accepted,
        Ok(Err(error)) => {
            tracing::warn!(%address, %error, "a node was refused");
            return None;
        }
        Err(_) => return None,
    };
    if let Err(error) = check_node_certificate(stream.get_ref().1.peer_certificates()) {
        tracing::warn!(%address, %error, "refused: not the certificate of a node");
        return None;
    }
    Some((Socket::Encrypted(stream), Some(peer)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_node_needs_an_address_that_others_can_use() {
        for address in ["0.0.0.0:7421", "[::]:7421"] {
            assert!(check_advertised_address(address).unwrap_err().detail().contains(address));
        }
        for address in ["127.0.0.1:7421", "db1.example.com:7421"] {
            check_advertised_address(address).unwrap();
        }
    }

    #[tokio::test]
    async fn a_node_without_certificates_listens_only_on_loopback_addresses() {
        // The second name is not the one that `listen` knows, but it has the same address.
        for address in ["localhost:0", "LOCALHOST:0", "127.0.0.1:0"] {
            let addresses = MemberAddresses::new(address, "").unwrap();
            let listener = listen(&addresses, false).await.unwrap();
            let local = listener.local_addr().unwrap();
            assert!(local.ip().is_loopback(), "{address}: {local}");
        }
    }
}
