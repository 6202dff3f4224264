//! The beginning of a connection: a TLS handshake, or the proof of another process that uses the folder of the
//! database. A client that does not finish it in time is disconnected.

use std::io;
use std::net::SocketAddr;
use std::sync::Once;

use blockdb::unstable::local_clients::ChallengeResponse;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::context::{ServerContext, ServerPhase, duration_from_ms};
use crate::transport::socket::{LocalStream, Socket};
use crate::transport::tls::TlsPeer;

/// The first byte of a TLS connection: a record that contains a handshake (RFC 8446 section 5.1).
const HANDSHAKE_RECORD: u8 = 22;
/// How much the server still reads from a client that does not use TLS.
const DRAINED_BYTES_MAX: u64 = 1 << 20;
const TLS_REQUIRED_TEXT: &str = "this port uses TLS: begin the address with https://\n";

/// The stream to serve, and its client if it uses TLS; `None` if the client did not finish the handshake.
pub async fn perform_handshake(
    socket: Socket,
    address: SocketAddr,
    server: &ServerContext,
) -> Option<(Socket, Option<TlsPeer>)> {
    let time_limit = duration_from_ms(server.config.load().limits.header_read_ms);
    let stream = match socket {
        Socket::Plain(stream) => stream,
        Socket::Local(stream) => {
            return tokio::select! {
                () = server.wait_for_phase(ServerPhase::Draining) => None,
                authenticated = timeout(time_limit, authenticate_local_client(stream, server)) => {
                    authenticated.ok().flatten().map(|stream| (Socket::Local(stream), None))
                }
            };
        }
        encrypted @ Socket::Encrypted(_) => return Some((encrypted, None)),
    };
    let Some(acceptor) = server.tls.client_tls_config.load_full() else {
        return Some((Socket::Plain(stream), None));
    };
    let shutdown = server.wait_for_phase(ServerPhase::Draining);
    let handshake = async {
        let mut first_byte = [0];
        let is_plain = stream.peek(&mut first_byte).await.is_ok_and(|count| count > 0)
            && first_byte[0] != HANDSHAKE_RECORD;
        if is_plain {
            refuse_plaintext(stream).await;
            return None;
        }
        match acceptor.accept(stream).await {
            Ok((stream, peer)) => Some((Socket::Encrypted(stream), Some(peer))),
            Err(error) => {
                tracing::debug!(%address, %error, "a TLS handshake failed");
                warn_of_old_tls(address, &error);
                None
            }
        }
    };
    let socket = tokio::select! {
        () = shutdown => return None,
        socket = timeout(time_limit, handshake) => socket.ok().flatten(),
    };
    if socket.is_none() {
        server.metrics.record_refused_or_timed_out("tls_handshake");
    }
    socket
}

/// Logs the first client that lacks TLS 1.3, because its own error does not name the cause. Scanners could fill the
/// log with more.
fn warn_of_old_tls(address: SocketAddr, error: &io::Error) {
    static WARN_ONCE: Once = Once::new();
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    if matches!(cause, Some(rustls::Error::PeerIncompatible(_))) {
        WARN_ONCE.call_once(|| {
            tracing::warn!(%address, %error, "a client may lack TLS 1.3; nginx needs `proxy_ssl_protocols TLSv1.3`");
        });
    }
}

/// Challenges another process. If its response is valid, sends the tag with which the owner proves itself.
async fn authenticate_local_client(
    mut stream: LocalStream,
    server: &ServerContext,
) -> Option<LocalStream> {
    let database = server.database();
    let mut proof = ChallengeResponse::default();
    let challenge = database.new_challenge();
    // The other process may have ended.
    stream.write_all(&challenge).await.ok()?;
    stream.read_exact(&mut proof).await.ok()?;
    // If the keys of the database cannot be read, nobody may enter.
    let Some(owner_tag) = database.authenticate_client(&challenge, &proof).unwrap_or_default()
    else {
        tracing::warn!("a process without the keys of the database was refused");
        return None;
    };
    stream.write_all(&owner_tag).await.ok()?;
    Some(stream)
}

/// Answers a client that does not use TLS. Clients of HTTP/1 show this text.
async fn refuse_plaintext(mut stream: TcpStream) {
    let length = TLS_REQUIRED_TEXT.len();
    let response = format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: {length}\r\n\
         connection: close\r\n\r\n{TLS_REQUIRED_TEXT}"
    );
    // The client may have disconnected.
    let _ = stream.write_all(response.as_bytes()).await;
    let _ = stream.shutdown().await;
    // Closing a socket with unread data resets the connection, and the client could lose the response.
    let _ = copy(&mut stream.take(DRAINED_BYTES_MAX), &mut sink()).await;
}
