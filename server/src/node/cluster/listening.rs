//! Accepts and serves connections of other nodes. With TLS, both sides must have a certificate of a node.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use blockdb::api::remote::status::status_of;
use blockdb::hosting::limits::MESSAGE_BYTES_MAX;
use blockdb::hosting::node::members::Member;
use blockdb::hosting::node::peers::Services;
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

use crate::config::wildcard;
use crate::node::groups::Answering;
use crate::requests::access::Access;
use crate::transport::socket::Socket;
use crate::transport::tls::{Peer, Port, Tls, check_node};

/// Time limit for a TLS handshake.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// Pause after a failed accept, for example because the process has no free file descriptors.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);
/// Interval of pings, and time limit for their responses. The connection of a machine that has vanished is closed
/// then. The limit is long, because on a slow link the pings wait for the data of a copy.
const ALIVE: Duration = Duration::from_secs(60);
/// Handshakes at the same time. Further connections are closed.
const HANDSHAKES_MAX: usize = 64;
/// Maximum size of an HTTP/2 frame. The leader makes a system call for each frame, and a usual batch fits into one of
/// this size.
const FRAME_BYTES_MAX: u32 = 128 << 10;

/// The call of a new node.
const JOIN: &str = "/blockdb.cluster.v1.Peer/Join";
/// The call between groups.
const CALL: &str = "/blockdb.cluster.v1.Calls/Call";

/// Refuses an address of a node that other machines can reach, unless nodes authenticate each other.
pub fn check_address(address: &str, is_safe: bool) -> Result<()> {
    let refuse = |why: &str| Error::invalid(format!("the address {address:?} {why}"));
    let mut found = address.to_socket_addrs().map_err(|error| {
        refuse(&format!("is invalid: {error}; use host and port, such as 127.0.0.1:7421"))
    })?;
    match is_safe || found.all(|found| found.ip().is_loopback()) {
        true => Ok(()),
        false => Err(refuse(
            "can be reached by other machines, so the nodes need certificates. `blockdb certs ./certs --host NAME` \
             creates them, and `blockdb serve --certs ./certs` uses them",
        )),
    }
}

/// Refuses an address under which a new node cannot be reached by others, because it means all addresses of a machine.
pub fn check_announced(address: &str) -> Result<()> {
    match address.parse::<SocketAddr>() {
        Ok(found) if found.ip().is_unspecified() => Err(Error::invalid(format!(
            "other nodes cannot connect to {address}: use the host name of this machine, and the node listens on all its \
             addresses"
        ))),
        _ => Ok(()),
    }
}

/// Listens on the address that the other nodes use for this one. A host name is the public name of the machine, so the
/// node then listens on all its addresses. Without certificates, it listens only on the loopback address of the name.
pub async fn listen(own: &Member, is_safe: bool) -> Result<TcpListener> {
    let address = own.peer_address();
    check_address(address, is_safe)?;
    let local: SocketAddr = match address.parse() {
        Ok(address) => address,
        Err(_) => {
            let port = address.rsplit(':').next().and_then(|port| port.parse().ok());
            let found = address.to_socket_addrs().ok().and_then(|mut found| found.next());
            let ip: IpAddr = match found {
                _ if address.starts_with("localhost:") => Ipv4Addr::LOCALHOST.into(),
                Some(found) if !is_safe => found.ip(),
                _ => wildcard::for_name(address)?,
            };
            (ip, port.unwrap_or_default()).into()
        }
    };
    TcpListener::bind(local).await.map_err(|error| {
        let detail = format!("cannot listen on {local} for other nodes: {error}");
        Error::new(Code::Unavailable, detail)
    })
}

/// Answers other nodes with the services until the future is dropped. That closes the port and all connections, so
/// that no node reaches this one after it has stopped. New nodes are admitted by `access`.
pub async fn serve(
    listener: TcpListener,
    tls: Arc<Tls>,
    (services, answering): (Services, Answering),
    access: Arc<Access>,
) {
    // The port has two services: that of Raft, and that of the calls between groups.
    let peer = PeerServer::new(services)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let calls = CallsServer::new(answering)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let service = Arc::new((peer, calls));
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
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
                sleep(ACCEPT_AGAIN).await;
                continue;
            }
        };
        let Ok(place) = handshakes.clone().try_acquire_owned() else {
            tracing::warn!(%address, "too many connections to the port for nodes");
            continue;
        };
        // Serve it in a task of its own, which holds the permit only during the handshake.
        let port = tls.nodes.load_full();
        let service = service.clone();
        let access = access.clone();
        let tls = tls.clone();
        connections.spawn(async move {
            let Some((socket, peer)) = shake(stream, address, port).await else { return };
            drop(place);
            let has_certificate = peer.is_some();
            // Pass each request to its service. A node that wants to join must be admitted first.
            let answering = service_fn(move |request: Request<Incoming>| {
                let service = service.clone();
                let access = access.clone();
                async move {
                    if request.uri().path() == JOIN {
                        let admitted =
                            access.admit_node(request.headers(), address.ip(), has_certificate);
                        if let Err(error) = admitted.await {
                            return Ok(status_of(&error).into_http());
                        }
                    }
                    match request.uri().path() == CALL {
                        true => service.1.clone().oneshot(request).await,
                        false => service.0.clone().oneshot(request).await,
                    }
                }
            });
            let mut builder = http2::Builder::new(TokioExecutor::new());
            // The other node limits its calls itself.
            builder.max_concurrent_streams(None).max_frame_size(FRAME_BYTES_MAX);
            builder.timer(TokioTimer::new()).keep_alive_interval(ALIVE).keep_alive_timeout(ALIVE);
            let connection = builder.serve_connection(TokioIo::new(socket), answering);
            // Run until the connection ends, or until the certificate of the other node is no
            // longer accepted.
            let refused = async {
                match peer {
                    Some(peer) => peer.refused_by_nodes(&tls).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                ended = connection => if let Err(error) = ended {
                    tracing::debug!(%address, %error, "the connection of a node failed");
                },
                error = refused => {
                    tracing::warn!(%address, %error, "the certificate of a node is not accepted any more");
                }
            }
        });
    }
}

/// Performs the TLS handshake, if nodes use TLS. Returns `None` if the other side is not a node of the cluster.
async fn shake(
    stream: TcpStream,
    address: SocketAddr,
    port: Option<Arc<Port>>,
) -> Option<(Socket, Option<Peer>)> {
    // Heartbeats must not wait for more data.
    let _ = stream.set_nodelay(true);
    let Some(port) = port else { return Some((Socket::Plain(stream), None)) };
    let (stream, peer) = match timeout(HANDSHAKE, port.accept(stream)).await {
        Ok(Ok(accepted)) => accepted,
        Ok(Err(error)) => {
            tracing::warn!(%address, %error, "a node was refused");
            return None;
        }
        Err(_) => return None,
    };
    if let Err(error) = check_node(stream.get_ref().1.peer_certificates()) {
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
            assert!(check_announced(address).unwrap_err().detail().contains(address));
        }
        for address in ["127.0.0.1:7421", "db1.example.com:7421"] {
            check_announced(address).unwrap();
        }
    }

    #[tokio::test]
    async fn a_node_without_certificates_listens_only_on_loopback_addresses() {
        // The second name is not the one that `listen` knows, but it has the same address.
        for address in ["localhost:0", "LOCALHOST:0", "127.0.0.1:0"] {
            let own = Member::new(address, "").unwrap();
            let listener = listen(&own, false).await.unwrap();
            let local = listener.local_addr().unwrap();
            assert!(local.ip().is_loopback(), "{address}: {local}");
        }
    }
}
