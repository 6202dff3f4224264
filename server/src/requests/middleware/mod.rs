//! Common processing of every request, before and after its route. It assigns a request id, checks the host and the
//! sizes, applies deadlines, contains panics, and records metrics and log lines. Documents are never logged.

mod body_limits;
mod classification;
mod client;
pub mod deadline;
mod endpoint;
mod idle_timeout;
mod message_memory;
mod request_effect;
pub mod request_limits;
mod response_body;
mod response_memory;
mod shutdown;
mod unread_body;

use std::fmt::Write;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::DefaultBodyLimit;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{Extensions, HeaderMap, HeaderName, HeaderValue, Request, Response};
use axum::response::IntoResponse;
use blockdb::api::remote::status::status_from_error;
use blockdb::{Code, Error};
use futures_util::FutureExt;
use futures_util::future::{self, BoxFuture, Either};
use tokio::time::Instant;
use tower::ServiceExt;
use tracing::Instrument;

use crate::config::{Limits, hosts, proxies};
use crate::context::{ServerContext, ServerPhase, duration_from_ms};
use crate::requests::access::Caller;
use crate::requests::admission::memory::BodyMemory;
use crate::requests::forwarded::ProxiedClientIp;
use crate::requests::problem::{EVENT_STREAM, HttpProblem};
use crate::transport::connections::{self, ConnectionRefusal, InFlightRequest, RequestHandler};

use body_limits::{BodyMeter, MeteredBody};
pub use classification::{
    GRPC_SERVICE_PREFIX, Protocol, RequestClass, RequestKind, RequestOutcome,
};
use client::ClientGuard;
pub use client::RequestClient;
pub use endpoint::Endpoint;
pub use idle_timeout::BodyIdleError;
use idle_timeout::IdleTimeoutBody;
use message_memory::MessageMemory;
pub use request_effect::RequestEffect;
use response_body::AbortStyle;
pub use response_body::GuardedBody;
use response_memory::ResponseMemory;
use shutdown::ShutdownAwareBody;
use unread_body::BodyReadTracker;

/// The message for a client whose deadline has passed. The call may still be executed.
pub const DEADLINE_MESSAGE: &str =
    "the deadline of the call has passed; whether it was done is unknown";
const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// Longer request ids of clients are replaced.
const REQUEST_ID_BYTES_MAX: usize = 64;
/// Delay before a retry, for requests that were refused because of load.
const RETRY_AFTER_S: &str = "1";
const RETRY_AFTER_MS: &str = "1000";

/// Handles the requests that [`Middleware`] has accepted.
pub trait RequestRouter: std::fmt::Debug + Send + Sync + 'static {
    /// Passes a request to its route.
    fn route(&self, request: Request<Body>, protocol: Protocol) -> BoxFuture<'_, Response<Body>>;
}

impl RequestRouter for Router {
    fn route(&self, request: Request<Body>, _: Protocol) -> BoxFuture<'_, Response<Body>> {
        let result = self.clone().oneshot(request);
        Box::pin(result.map(|result| result.unwrap_or_else(|never| match never {})))
    }
}

/// The entry point for all requests of a server.
#[derive(Debug)]
pub struct Middleware {
    /// Handles the requests that have passed the common checks.
    routes: Box<dyn RequestRouter>,
    /// Gives the configuration in force, the metrics and the phase of the shutdown.
    server: Arc<ServerContext>,
    /// The beginning of generated request ids. It has the start time of the server, so that they stay unique after a
    /// restart.
    id_prefix: String,
    /// The number in the next generated request id.
    next_request_number: AtomicU64,
}

impl RequestHandler for Middleware {
    type Body = GuardedBody;

    fn context(&self) -> &Arc<ServerContext> {
        &self.server
    }

    async fn handle(
        &self,
        mut request: Request<Body>,
        in_flight: InFlightRequest,
    ) -> Response<GuardedBody> {
        // Classify the request, and give it an id and a tracing span.
        let started_at = Instant::now();
        let class =
            RequestClass::classify(request.method(), request.uri().path(), request.headers());
        let effect = RequestEffect::of_class(&class, &request);
        let id = self.request_id(request.headers());
        request.headers_mut().insert(REQUEST_ID, id.clone());
        let method = request.method().clone();
        let uri = request.uri().clone();
        let path = uri.path();
        let span = tracing::debug_span!(
            "request",
            id = id.to_str().unwrap_or_default(),
            method = %method,
            path = path,
            otel.kind = tracing::field::Empty
        );
        let logged_id = id.clone();
        #[cfg(feature = "otel")]
        crate::logs::traces::continue_trace(&span, request.headers());
        // Run the route, at most until the client's deadline, and as long as its token is valid.
        let deadline = deadline::parse_timeout(&class, request.headers())
            .map(|time_limit| started_at + time_limit);
        let client_guard = ClientGuard::default();
        client_guard.0.connection.get_or_init(|| Arc::downgrade(in_flight.connection_activity()));
        request.extensions_mut().insert(client_guard.0.clone());
        let add_ons = &self.server.app.add_ons;
        let converter = add_ons.iter().find_map(|add_on| add_on.response_converter(&request));
        let (request, body_tracker) = BodyReadTracker::track(request);
        let mut response = {
            // Pinned futures are passed on by reference. Otherwise each future around them would contain and move a copy.
            let handler = pin!(self.check_and_route(request, &class).instrument(span.clone()));
            let handler = pin!(async {
                let revocation = match self.server.app.authenticator.is_required() {
                    true => Either::Left(client_guard.0.wait_for_revocation()),
                    false => Either::Right(future::pending()),
                };
                tokio::select! {
                    biased;
                    response = handler => response,
                    error = revocation => error_response(class.protocol, &effect.in_doubt(error)),
                }
            });
            match deadline {
                None => handler.await,
                Some(deadline) => {
                    deadline::run_until(deadline, handler).await.unwrap_or_else(|| {
                        client_guard.0.mark_client_gone();
                        let error = Error::new(Code::Timeout, DEADLINE_MESSAGE);
                        error_response(class.protocol, &effect.in_doubt(error))
                    })
                }
            }
        };
        // Count the response in the memory budget.
        let account = self.server.app.permit_pools.load().memory().clone();
        let mut memory = ResponseMemory::new(account, class.kind == RequestKind::Read);
        if let Some(bytes) = response.body().size_hint().exact()
            && let Err(error) = memory.count_complete(&client_guard.0, bytes)
        {
            response = error_response(class.protocol, &error);
        }
        if let Some(convert) = converter {
            response = convert(response).await;
        }
        // Complete the headers.
        let outcome = RequestOutcome::from_response(class.protocol, &response);
        let headers = response.headers_mut();
        headers.entry(REQUEST_ID).or_insert(id);
        body_tracker.close_if_unread(headers);
        if outcome == RequestOutcome::RateLimited {
            let (name, value) = match class.protocol {
                Protocol::Grpc => ("grpc-retry-pushback-ms", RETRY_AFTER_MS),
                Protocol::Http => (RETRY_AFTER.as_str(), RETRY_AFTER_S),
            };
            headers.entry(name).or_insert(HeaderValue::from_static(value));
        }
        // Record metrics and a log line.
        let elapsed = started_at.elapsed();
        let is_slow = elapsed > duration_from_ms(self.server.config.load().alerts.latency_ms_max);
        self.server.metrics.record_request(&class, outcome, elapsed, is_slow);
        client_guard
            .0
            .resolve_traffic_account(&self.server.app.traffic)
            .count_request(class.kind, outcome, elapsed);
        let status = response.status().as_u16();
        let ms = elapsed.as_secs_f64() * 1000.0;
        if outcome == RequestOutcome::Failed {
            let id = logged_id.to_str().unwrap_or_default();
            tracing::warn!(id, method = %method, path = path, status, ms, "a request failed");
        } else {
            span.in_scope(|| tracing::debug!(status, outcome = outcome.as_str(), ms, "answered"));
        }
        // A feed has no end of its own, so it ends when the server stops. Neither have the streams of health checks
        // and reflection.
        let is_event_stream = has_content_type(response.headers(), EVENT_STREAM);
        let is_feed =
            class.kind == RequestKind::Feed || is_event_stream || path.starts_with("/grpc.");
        let shutdown_signal = is_feed.then(|| self.server.wait_for_phase(ServerPhase::Draining));
        let abort_style = match class.protocol {
            Protocol::Grpc => AbortStyle::Grpc,
            Protocol::Http if is_event_stream => AbortStyle::ServerSentEvents,
            Protocol::Http => AbortStyle::Http,
        };
        response.map(|body| {
            GuardedBody::new(
                body,
                in_flight,
                client_guard,
                shutdown_signal,
                deadline,
                abort_style,
                class.kind,
            )
            .counted_in(memory)
        })
    }
}

impl Middleware {
    /// Passes requests to `routes`.
    pub fn new(routes: impl RequestRouter, server: Arc<ServerContext>) -> Self {
        let id_prefix = format!("{:x}-", server.database().wall_us() as u64);
        let routes = Box::new(routes);
        let next_request_number = AtomicU64::new(1);
        Middleware { routes, server, id_prefix, next_request_number }
    }

    async fn check_and_route(
        &self,
        mut request: Request<Body>,
        class: &RequestClass,
    ) -> Response<Body> {
        if let Some(ConnectionRefusal(error)) = request.extensions().get() {
            return error_response(class.protocol, error);
        }
        let config = self.server.config.load_full();
        let limits = &config.limits;
        let has_tls = self.server.tls.client_tls_config.load().is_some();
        // Reject the request before its body is read, if possible.
        let check_result = hosts::check_request(&request, &config.server, has_tls)
            .and_then(|()| check_size(&request, class.protocol, limits));
        if let Err(error) = check_result {
            return error_response(class.protocol, &error);
        }
        if !config.server.proxies.is_empty()
            && let Some(connections::ClientAddress(peer)) = request.extensions().get()
            && let Some(client) =
                proxies::client_address(&config.server.proxies, peer.ip(), request.headers())
        {
            request.extensions_mut().insert(ProxiedClientIp(client));
        }
        let mut meter = None;
        let mut message_memory = None;
        if !request.body().is_end_stream() {
            // Axum's limit is replaced by the limits below. A stream has no limit for its whole body.
            DefaultBodyLimit::disable().apply(&mut request);
            let is_stream = has_streamed_body(&request);
            if !is_stream {
                let memory = self.server.app.body_memory(request.extensions());
                request.extensions_mut().insert(memory.clone());
                meter = Some(Arc::new(BodyMeter::new(memory, limits, class.protocol)));
            }
            if let (Protocol::Grpc, Some(client)) = (class.protocol, request.extensions().get()) {
                let account = self.server.app.permit_pools.load().memory().clone();
                message_memory = Some(MessageMemory::new(account, Arc::clone(client), is_stream));
            }
            let idle_timeout = duration_from_ms(limits.idle_ms);
            let meter = meter.clone();
            // The bodies of single gRPC calls are complete almost at once.
            let can_pause = class.protocol == Protocol::Http || is_stream;
            let server = can_pause.then(|| self.server.clone());
            request = request.map(|body| {
                let metered_body = match meter {
                    Some(meter) => Body::new(MeteredBody::new(body, meter)),
                    None => body,
                };
                let shutdown_aware = match server {
                    Some(server) => Body::new(ShutdownAwareBody::new(metered_body, server)),
                    None => metered_body,
                };
                let body = Body::new(IdleTimeoutBody::new(shutdown_aware, idle_timeout));
                match &message_memory {
                    Some(memory) => memory.clone().charge_messages_of(body),
                    None => body,
                }
            });
        }
        let route_future = async { self.routes.route(request, class.protocol).await };
        let handler = request_limits::run_with_limits(limits.clone(), route_future);
        let result = AssertUnwindSafe(handler).catch_unwind().await;
        if let Some(error) = meter.as_ref().and_then(|meter| meter.refusal()) {
            return error_response(class.protocol, error);
        }
        match result {
            Ok(response) => response,
            Err(_) => {
                self.server.app.panic_count.fetch_add(1, Ordering::Relaxed);
                let detail = "a defect of the server ended this request; see the log of the server";
                error_response(class.protocol, &Error::new(Code::Internal, detail))
            }
        }
    }

    fn request_id(&self, headers: &HeaderMap) -> HeaderValue {
        let client_request_id = headers.get(REQUEST_ID).filter(|id| {
            id.len() <= REQUEST_ID_BYTES_MAX && id.as_bytes().iter().all(u8::is_ascii_graphic)
        });
        client_request_id.cloned().unwrap_or_else(|| {
            let number = self.next_request_number.fetch_add(1, Ordering::Relaxed);
            let mut id = String::with_capacity(REQUEST_ID_BYTES_MAX);
            id.push_str(&self.id_prefix);
            write!(id, "{number:x}").expect("writing to a string cannot fail");
            let mut id = HeaderValue::try_from(id).expect("digits and a dash");
            // HTTP/2 keeps values that are not sensitive, to compress later headers. Each id would replace a header
            // that repeats, and would be compared with all ids before it.
            id.set_sensitive(true);
            id
        })
    }
}

/// Connects a request with its authenticated caller. The request ends if the caller's token becomes invalid, and its
/// body counts for the caller's tenant.
pub fn bind_caller(extensions: &Extensions) {
    let Some(Caller { access_guard: guard }) = extensions.get() else { return };
    if let Some(client) = extensions.get::<Arc<RequestClient>>() {
        client.set_caller(guard);
    }
    if let Some((memory, tenant)) =
        extensions.get::<Arc<BodyMemory>>().zip(guard.principal.tenant.as_deref())
    {
        memory.set_tenant(&tenant.name);
    }
}

fn has_content_type(headers: &HeaderMap, content_type: &str) -> bool {
    let media_type = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    media_type.starts_with(content_type.as_bytes())
}

/// Whether the body is processed line by line or message by message, and never held as a whole.
fn has_streamed_body(request: &Request<Body>) -> bool {
    has_content_type(request.headers(), "application/x-ndjson")
        || (request.uri().path().ends_with("/import")
            && has_content_type(request.headers(), "application/octet-stream"))
        || request.uri().path() == "/blockdb.v1.BlockDB/InsertMany"
}

/// Rejects a request whose header or declared body is too large, before the body is read. Streams are limited per line
/// or message instead.
fn check_size(request: &Request<Body>, protocol: Protocol, limits: &Limits) -> Result<(), Error> {
    let headers = request.headers();
    let header_bytes: usize =
        headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 4).sum();
    let header_bytes_max = u64::from(limits.header_bytes_max);
    if header_bytes as u64 > header_bytes_max {
        let limit_name = "the size of the header in bytes";
        return Err(Error::too_large(limit_name, header_bytes as u64, header_bytes_max));
    }
    if protocol == Protocol::Grpc || has_streamed_body(request) {
        return Ok(());
    }
    let declared_bytes =
        headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    let body_bytes_max = limits.effective_body_bytes_max();
    match declared_bytes {
        Some(length) if length > body_bytes_max => {
            Err(Error::too_large("the size of the body in bytes", length, body_bytes_max))
        }
        _ => Ok(()),
    }
}

/// The response to a request that its route does not answer: a problem document (RFC 9457) or a gRPC status.
pub fn error_response(protocol: Protocol, error: &Error) -> Response<Body> {
    if protocol == Protocol::Grpc {
        return status_from_error(error).into_http();
    }
    let is_unauthenticated = error.code() == Code::Unauthenticated;
    let mut response = HttpProblem::from(error.duplicate()).into_response();
    if is_unauthenticated {
        // RFC 9110 section 11.6.1
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

#[cfg(test)]
mod tests;
