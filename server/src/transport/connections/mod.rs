//! Accepts connections, and enforces their limits and timeouts. HTTP/1 and HTTP/2 share the port. Without TLS, clients
//! can start HTTP/2 directly ("prior knowledge"), as gRPC clients do.
//!
//! `activity.rs` enforces the timeouts for headers and for idle clients by watching the bytes. hyper has only one
//! timeout for both, and would set a timer for each request.

mod activity;
mod executor;
mod limiter;
mod reset;

mod handshake;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use blockdb::Error;
use blockdb::api::remote::CoalescingStream;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response, Version};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use crate::config::Limits;
use crate::context::{ServerContext, ServerPhase, duration_from_ms};
use crate::tasks::spawn;
use crate::transport::peer_user;
use crate::transport::socket::{ServerListener, Socket};
use crate::transport::tls::CertificateCheckResult;

use activity::CloseReason;
pub use activity::{ConnectionActivity, InFlightRequest};
use executor::StreamExecutor;
use limiter::{ConnectionLimiter, ConnectionPermit};
use reset::ResettableSocket;

/// Pause after a failed accept, for example because the process has no free file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a refused connection stays open, so that its client can get the reason.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of such connections beyond a limit. Further ones are closed at once.
const REFUSALS_MAX: usize = 128;
/// The log reports refused connections at most once in this time.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// Bytes of a response that are buffered for each HTTP/2 stream while the client does not read.
const SEND_BUFFER_BYTES_MAX: usize = 64 << 10;

/// The address of the client, in the extensions of its requests.
#[derive(Clone, Copy, Debug)]
pub struct ClientAddress(pub SocketAddr);

/// Why a connection is refused, in the extensions of its requests.
#[derive(Clone, Debug)]
pub struct ConnectionRefusal(pub Arc<Error>);

/// Handles the requests of all connections.
pub trait RequestHandler: Send + Sync + 'static {
    /// The body of its responses.
    type Body: HttpBody<Data = Bytes, Error = axum::Error> + Send + 'static;

    /// The server whose limits apply to the connections.
    fn context(&self) -> &Arc<ServerContext>;

    /// Handles one request. Its connection counts as busy until `in_flight` is dropped.
    fn handle(
        &self,
        request: Request<Body>,
        in_flight: InFlightRequest,
    ) -> impl Future<Output = Response<Self::Body>> + Send;
}

/// Accepts connections until the server ends, then waits until all are closed. While `is_for_own_user` returns true,
/// processes of other users are refused.
pub async fn accept(
    listener: ServerListener,
    handler: Arc<impl RequestHandler>,
    is_for_own_user: fn(&ServerContext) -> bool,
) {
    let server = handler.context().clone();
    let limiter = Arc::new(ConnectionLimiter::default());
    let (open_guard, mut all_closed) = mpsc::channel::<()>(1);
    let refusal_permits = Arc::new(Semaphore::new(REFUSALS_MAX));
    let mut warned_at = None::<Instant>;
    let draining = server.wait_for_phase(ServerPhase::Draining);
    tokio::pin!(draining);
    loop {
        let accepted = tokio::select! {
            () = &mut draining => break,
            accepted = listener.accept() => accepted,
        };
        let (socket, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "a connection could not be accepted");
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        match limiter.try_acquire(address.ip(), &server.config.load().limits) {
            Ok(connection_permit) => {
                let handler = handler.clone();
                let open_guard = open_guard.clone();
                spawn(async move {
                    let peer_check = match &socket {
                        Socket::Plain(stream) if is_for_own_user(handler.context()) => {
                            peer_user::check_is_own_user(stream)
                        }
                        _ => Ok(()),
                    };
                    match peer_check {
                        Ok(()) => serve(socket, address, connection_permit, handler).await,
                        Err(error) => refuse(socket, address, error, handler).await,
                    }
                    drop(open_guard);
                });
            }
            Err(exceeded_limit) => {
                server.metrics.record_refused_or_timed_out(exceeded_limit.as_str());
                let error =
                    exceeded_limit.refusal_error(address.ip(), &server.config.load().limits);
                if warned_at.is_none_or(|warning_time| warning_time.elapsed() >= WARNING_INTERVAL) {
                    tracing::warn!(client = %address, reason = error.detail(), "connections are refused");
                    warned_at = Some(Instant::now());
                }
                if let Ok(permit) = refusal_permits.clone().try_acquire_owned() {
                    let handler = handler.clone();
                    let open_guard = open_guard.clone();
                    spawn(async move {
                        refuse(socket, address, error, handler).await;
                        drop((permit, open_guard));
                    });
                }
            }
        }
    }
    drop((listener, open_guard));
    // Nothing is sent on this channel. It closes when the last connection has dropped its sender.
    let _ = all_closed.recv().await;
}

/// Answers each request of a connection with `error`, for a short time.
async fn refuse(
    socket: Socket,
    address: SocketAddr,
    error: Error,
    handler: Arc<impl RequestHandler>,
) {
    // A client that sends no request in time is disconnected without a response.
    let _ = timeout(REFUSAL_TIMEOUT, answer_with_error(socket, address, error, handler)).await;
}

async fn answer_with_error(
    socket: Socket,
    address: SocketAddr,
    error: Error,
    handler: Arc<impl RequestHandler>,
) {
    let server = handler.context().clone();
    let Some((socket, _)) = handshake::perform_handshake(socket, address, &server).await else {
        return;
    };
    let activity = Arc::new(ConnectionActivity::default());
    let refusal = ConnectionRefusal(Arc::new(error));
    let io = TokioIo::new(CoalescingStream::new(socket, activity.clone()));
    let request_activity = activity.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        let handler = handler.clone();
        let in_flight = request_activity.begin_request();
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(refusal.clone());
        async move { Ok::<_, Infallible>(handler.handle(request, in_flight).await) }
    });
    let mut builder = connection_builder(&server.config.load().limits);
    builder.http1().keep_alive(false);
    let connection = builder.serve_connection(io, service);
    tokio::pin!(connection);
    if let Err(error) = poll_fn(|cx| activity.poll_connection(connection.as_mut(), cx)).await {
        tracing::debug!(%address, error, "a refused connection failed");
    }
}

/// Serves one connection to its end.
async fn serve(
    socket: Socket,
    address: SocketAddr,
    permit: ConnectionPermit,
    handler: Arc<impl RequestHandler>,
) {
    // Complete the handshake, and connect the socket to the handler of the requests.
    let server = handler.context().clone();
    let established = handshake::perform_handshake(socket, address, &server).await;
    let Some((socket, mut tls_peer)) = established else { return };
    server.metrics.connections.inc();
    let activity = Arc::new(ConnectionActivity::default());
    let needs_reset = Arc::new(AtomicBool::new(false));
    let socket = ResettableSocket::new(socket, needs_reset.clone());
    let service = {
        let activity = activity.clone();
        service_fn(move |request: Request<Incoming>| {
            let handler = handler.clone();
            let in_flight = activity.begin_request();
            let mut request = request.map(Body::new);
            request.extensions_mut().insert(ClientAddress(address));
            // In HTTP/1.0, a response of unknown length ends with the connection. A reset shows that it was cut short.
            let needs_reset = (request.version() == Version::HTTP_10).then(|| needs_reset.clone());
            async move {
                let response = handler.handle(request, in_flight).await;
                if let Some(needs_reset) = needs_reset {
                    needs_reset
                        .store(response.body().size_hint().exact().is_none(), Ordering::Relaxed);
                }
                Ok::<_, Infallible>(response)
            }
        })
    };
    let builder = connection_builder(&server.config.load().limits);
    let io = TokioIo::new(CoalescingStream::new(socket, activity.clone()));
    let connection = builder.serve_connection(io, service);
    tokio::pin!(connection);
    let draining = server.wait_for_phase(ServerPhase::Draining);
    let closing = server.wait_for_phase(ServerPhase::Closing);
    tokio::pin!(draining, closing);
    // Serve requests until the connection, a timeout or the server ends it.
    let mut check_timer = interval(timeout_check_interval(&server.config.load().limits));
    check_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut is_shutting_down: bool = false;
    let mut close_reason: Option<CloseReason> = None;
    let mut progress_count = None;
    loop {
        tokio::select! {
            result = poll_fn(|cx| activity.poll_connection(connection.as_mut(), cx)) => {
                if let Err(error) = result {
                    tracing::debug!(%address, error, "a connection failed");
                }
                break;
            }
            () = &mut closing => break,
            () = &mut draining, if !is_shutting_down => {
                connection.as_mut().graceful_shutdown();
                is_shutting_down = true;
            }
            _ = check_timer.tick() => {
                // A server that stops does not wait for a client that has accepted nothing since the last tick.
                if server.phase() >= ServerPhase::Draining {
                    let last_progress = std::mem::replace(&mut progress_count, activity.progress_if_waiting_for_client());
                    if progress_count.is_some() && progress_count == last_progress {
                        break;
                    }
                }
                // The first timeout starts a graceful shutdown, which notifies HTTP/2 clients. The next tick closes
                // the connection.
                if close_reason.is_some() {
                    break;
                }
                close_reason = activity.exceeded_timeout(&server.config.load().limits);
                let verdict = tls_peer.as_mut().map(|peer| peer.recheck(server.tls.client_tls_config.load_full()));
                if let Some(CertificateCheckResult::Refused(error)) = &verdict {
                    tracing::warn!(%address, %error, "the certificate of a client is not accepted any more");
                    close_reason = Some(CloseReason::Certificate);
                }
                if close_reason.is_some() || verdict == Some(CertificateCheckResult::AuthorityReplaced) {
                    connection.as_mut().graceful_shutdown();
                    is_shutting_down = true;
                }
            }
        }
    }
    // Count a connection that has exceeded a limit, unless it was only idle. Then release its
    // permit.
    if let Some(close_reason) =
        close_reason.filter(|close_reason| *close_reason != CloseReason::Idle)
    {
        server.metrics.record_refused_or_timed_out(close_reason.as_str());
        tracing::debug!(%address, reason = close_reason.as_str(), "closed a connection after a timeout");
    }
    server.metrics.connections.dec();
    drop(permit);
}

/// How often timeouts are checked: four times within the shortest one, but at intervals between 10 ms and 1 s.
fn timeout_check_interval(limits: &Limits) -> Duration {
    let shortest = duration_from_ms(limits.header_read_ms.min(limits.idle_ms));
    (shortest / 4).clamp(Duration::from_millis(10), Duration::from_secs(1))
}

fn connection_builder(limits: &Limits) -> Builder<StreamExecutor> {
    let mut builder = Builder::new(StreamExecutor);
    let header_bytes_max = limits.header_bytes_max;
    builder
        .http1()
        .header_read_timeout(None)
        // hyper refuses buffers smaller than 8 KiB. `requests::middleware` enforces the exact limit.
        .max_buf_size((header_bytes_max as usize).max(8 << 10));
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.streams_max)
        .max_header_list_size(header_bytes_max)
        .max_send_buf_size(SEND_BUFFER_BYTES_MAX)
        .keep_alive_interval(duration_from_ms(limits.idle_ms))
        .keep_alive_timeout(duration_from_ms(limits.header_read_ms));
    builder
}
