//! Accepts connections, and enforces their limits and timeouts. HTTP/1 and HTTP/2 share the port. Without TLS, clients
//! can start HTTP/2 directly ("prior knowledge"), as gRPC clients do.
//!
//! hyper has only one timeout for HTTP/1, from the end of a response to the end of the next header. A client may be
//! idle for longer than it may take to send a header. So hyper gets the longer limit, and `activity.rs` enforces the
//! shorter one by watching the bytes.

mod activity;
mod executor;
mod places;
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
use blockdb::api::remote::Gathered;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response, Version};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use crate::config::Limits;
use crate::running::{Phase, Running, ms};
use crate::tasks::spawn;
use crate::transport::socket::{Listener, Socket};
use crate::transport::tls::Judged;

use activity::Overdue;
pub use activity::{Activity, Busy};
use executor::StreamExecutor;
use places::{Place, Places};
use reset::Resetting;

/// Pause after a failed accept, for example because the process has no free file descriptors.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);
/// How long a connection beyond a limit stays open, so that its client can get the reason.
const REFUSAL: Duration = Duration::from_secs(1);
/// The number of such connections. Further ones are closed at once.
const REFUSALS_MAX: usize = 128;
/// The log reports refused connections at most once in this time.
const WARN_AGAIN: Duration = Duration::from_secs(10);
/// Bytes of a response that are buffered for each HTTP/2 stream while the client does not read.
const UNREAD_BYTES_MAX: usize = 64 << 10;

/// The address of the client, in the extensions of its requests.
#[derive(Clone, Copy, Debug)]
pub struct From(pub SocketAddr);

/// Why a connection is refused, in the extensions of its requests.
#[derive(Clone, Debug)]
pub struct Refused(pub Arc<Error>);

/// Handles the requests of all connections.
pub trait Handler: Send + Sync + 'static {
    /// The body of its responses.
    type Body: HttpBody<Data = Bytes, Error = axum::Error> + Send + 'static;

    /// The server whose limits apply to the connections.
    fn running(&self) -> &Arc<Running>;

    /// Handles one request. Its connection counts as busy until `busy` is dropped.
    fn answer(
        &self,
        request: Request<Body>,
        busy: Busy,
    ) -> impl Future<Output = Response<Self::Body>> + Send;
}

/// Accepts connections until the server ends, then waits until all are closed.
pub async fn accept(listener: Listener, handler: Arc<impl Handler>) {
    let running = handler.running().clone();
    let places = Arc::new(Places::default());
    let (open, mut all_closed) = mpsc::channel::<()>(1);
    let refusals = Arc::new(Semaphore::new(REFUSALS_MAX));
    let mut warned = None::<Instant>;
    let ending = running.reached(Phase::Ending);
    tokio::pin!(ending);
    loop {
        let accepted = tokio::select! {
            () = &mut ending => break,
            accepted = listener.accept() => accepted,
        };
        let (socket, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "a connection could not be accepted");
                sleep(ACCEPT_AGAIN).await;
                continue;
            }
        };
        match places.take(address.ip(), &running.config.load().limits) {
            Ok(place) => {
                let handler = handler.clone();
                let open = open.clone();
                spawn(async move {
                    serve(socket, address, place, handler).await;
                    drop(open);
                });
            }
            Err(full) => {
                running.metrics.connection_lost(full.as_str());
                let error = full.error(address.ip(), &running.config.load().limits);
                if warned.is_none_or(|at| at.elapsed() >= WARN_AGAIN) {
                    tracing::warn!(client = %address, reason = error.detail(), "connections are refused");
                    warned = Some(Instant::now());
                }
                if let Ok(permit) = refusals.clone().try_acquire_owned() {
                    let handler = handler.clone();
                    let open = open.clone();
                    spawn(async move {
                        // A client that sends no request in time is disconnected without a response.
                        let _ = timeout(REFUSAL, refuse(socket, address, error, handler)).await;
                        drop((permit, open));
                    });
                }
            }
        }
    }
    drop((listener, open));
    // Nothing is sent on this channel. It closes when the last connection has dropped its sender.
    let _ = all_closed.recv().await;
}

/// Serves a connection beyond a limit: each request gets `error`.
async fn refuse(socket: Socket, address: SocketAddr, error: Error, handler: Arc<impl Handler>) {
    let running = handler.running().clone();
    let Some((socket, _)) = handshake::shake(socket, address, &running).await else { return };
    let activity = Arc::new(Activity::default());
    let refused = Refused(Arc::new(error));
    let wire = TokioIo::new(Gathered::new(socket, activity.clone()));
    let counting = activity.clone();
    let answering = service_fn(move |request: Request<Incoming>| {
        let handler = handler.clone();
        let busy = counting.begin();
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(refused.clone());
        async move { Ok::<_, Infallible>(handler.answer(request, busy).await) }
    });
    let mut builder = builder(&running.config.load().limits);
    builder.http1().keep_alive(false);
    let connection = builder.serve_connection(wire, answering);
    tokio::pin!(connection);
    if let Err(error) = poll_fn(|cx| activity.poll(connection.as_mut(), cx)).await {
        tracing::debug!(%address, error, "a refused connection failed");
    }
}

/// Serves one connection to its end.
async fn serve(socket: Socket, address: SocketAddr, place: Place, handler: Arc<impl Handler>) {
    // Complete the handshake, and connect the socket to the handler of the requests.
    let running = handler.running().clone();
    let shaken = handshake::shake(socket, address, &running).await;
    let Some((socket, mut peer)) = shaken else { return };
    running.metrics.connections.inc();
    let activity = Arc::new(Activity::default());
    let needs_reset = Arc::new(AtomicBool::new(false));
    let socket = Resetting::new(socket, needs_reset.clone());
    let answering = {
        let activity = activity.clone();
        service_fn(move |request: Request<Incoming>| {
            let handler = handler.clone();
            let busy = activity.begin();
            let mut request = request.map(Body::new);
            request.extensions_mut().insert(From(address));
            let needs_reset = (request.version() == Version::HTTP_10).then(|| needs_reset.clone());
            async move {
                let response = handler.answer(request, busy).await;
                if let Some(needs_reset) = needs_reset {
                    needs_reset
                        .store(response.body().size_hint().exact().is_none(), Ordering::Relaxed);
                }
                Ok::<_, Infallible>(response)
            }
        })
    };
    let builder = builder(&running.config.load().limits);
    let wire = TokioIo::new(Gathered::new(socket, activity.clone()));
    let connection = builder.serve_connection(wire, answering);
    tokio::pin!(connection);
    let ending = running.reached(Phase::Ending);
    let over = running.reached(Phase::Over);
    tokio::pin!(ending, over);
    // Serve requests until the connection, a timeout or the server ends it.
    let mut look = interval(look_every(&running.config.load().limits));
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut told: bool = false;
    let mut overdue: Option<Overdue> = None;
    let mut parts = None;
    loop {
        tokio::select! {
            ended = poll_fn(|cx| activity.poll(connection.as_mut(), cx)) => {
                if let Err(error) = ended {
                    tracing::debug!(%address, error, "a connection failed");
                }
                break;
            }
            () = &mut over => break,
            () = &mut ending, if !told => {
                connection.as_mut().graceful_shutdown();
                told = true;
            }
            _ = look.tick() => {
                // A server that stops does not wait for a client that has accepted nothing since the last tick.
                if running.phase() >= Phase::Ending {
                    let parts_before = std::mem::replace(&mut parts, activity.parts_before_client());
                    if parts.is_some() && parts == parts_before {
                        break;
                    }
                }
                // The first timeout starts a graceful shutdown, which notifies HTTP/2 clients. The next tick closes
                // the connection.
                if overdue.is_some() {
                    break;
                }
                overdue = activity.overdue(&running.config.load().limits);
                let judged = peer.as_mut().map(|peer| peer.judge(running.tls.clients.load_full()));
                if let Some(Judged::Refused(error)) = &judged {
                    tracing::warn!(%address, %error, "the certificate of a client is not accepted any more");
                    overdue = Some(Overdue::Certificate);
                }
                if overdue.is_some() || judged == Some(Judged::Replaced) {
                    connection.as_mut().graceful_shutdown();
                    told = true;
                }
            }
        }
    }
    // Count a connection that has exceeded a limit, unless it was only idle. Then release its
    // permit.
    if let Some(overdue) = overdue.filter(|overdue| *overdue != Overdue::Idle) {
        running.metrics.connection_lost(overdue.as_str());
        tracing::debug!(%address, reason = overdue.as_str(), "closed a connection after a timeout");
    }
    running.metrics.connections.dec();
    drop(place);
}

/// How often timeouts are checked: four times within the shortest one, but at intervals between 10 ms and 1 s.
fn look_every(limits: &Limits) -> Duration {
    let shortest = ms(limits.header_read_ms.min(limits.idle_ms));
    (shortest / 4).clamp(Duration::from_millis(10), Duration::from_secs(1))
}

fn builder(limits: &Limits) -> Builder<StreamExecutor> {
    let mut builder = Builder::new(StreamExecutor);
    let header_bytes_max = limits.header_bytes_max;
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(ms(limits.idle_ms))
        // hyper refuses buffers smaller than 8 KiB. `requests::front` enforces the exact limit.
        .max_buf_size((header_bytes_max as usize).max(8 << 10));
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.streams_max)
        .max_header_list_size(header_bytes_max)
        .max_send_buf_size(UNREAD_BYTES_MAX)
        .keep_alive_interval(ms(limits.idle_ms))
        .keep_alive_timeout(ms(limits.header_read_ms));
    builder
}
