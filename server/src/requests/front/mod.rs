//! Common processing of every request, before and after its route. It assigns a request id, checks the host and the
//! sizes, applies deadlines, contains panics, and records metrics and log lines. Documents are never logged.

mod answer;
mod call;
pub mod deadline;
mod ending;
mod endpoint;
mod intake;
pub mod limits;
mod presence;
mod reading;
mod silence;

use std::fmt::Write;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::DefaultBodyLimit;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{Extensions, HeaderMap, HeaderName, HeaderValue, Request, Response};
use axum::response::IntoResponse;
use blockdb::api::remote::status::status_of;
use blockdb::{Code, Error};
use futures_util::FutureExt;
use futures_util::future::{self, BoxFuture, Either};
use tokio::time::Instant;
use tower::ServiceExt;
use tracing::Instrument;

use crate::app::App;
use crate::config::{Limits, hosts, proxies};
use crate::requests::access::Caller;
use crate::requests::forwarded::Proxied;
use crate::requests::problem::{EVENTS, Problem};
use crate::requests::sharing::BodyForm;
use crate::running::{Phase, Running, ms};
use crate::transport::connections::{self, Busy, Handler, Refused};

pub use answer::Answer;
use answer::Form;
pub use call::{Call, Kind, Outcome, Protocol, SERVICE};
use ending::EndingBody;
pub use endpoint::Endpoint;
use intake::{Counted, Intake};
use presence::Attended;
pub use presence::Presence;
use reading::Reading;
use silence::Awaited;
pub use silence::Silent;

/// The message for a client whose deadline has passed. The call may still be executed.
pub const TOO_LATE: &str = "the deadline of the call has passed; whether it was done is unknown";
const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// Longer request ids of clients are replaced.
const REQUEST_ID_BYTES_MAX: usize = 64;
/// Delay before a retry, for requests that were refused because of load.
const RETRY_AFTER_S: &str = "1";
const RETRY_AFTER_MS: &str = "1000";

/// Handles the requests that [`Front`] has accepted.
pub trait Routes: std::fmt::Debug + Send + Sync + 'static {
    /// Passes a request to its route.
    fn route(&self, request: Request<Body>, protocol: Protocol) -> BoxFuture<'_, Response<Body>>;
}

impl Routes for Router {
    fn route(&self, request: Request<Body>, _: Protocol) -> BoxFuture<'_, Response<Body>> {
        let answered = self.clone().oneshot(request);
        Box::pin(answered.map(|answered| answered.unwrap_or_else(|never| match never {})))
    }
}

/// The entry point for all requests of a server.
#[derive(Debug)]
pub struct Front {
    /// Handles the requests that have passed the common checks.
    routes: Box<dyn Routes>,
    /// Gives the configuration in force, the metrics and the phase of the shutdown.
    running: Arc<Running>,
    /// The beginning of generated request ids. It has the start time of the server, so that they stay unique after a
    /// restart.
    id_prefix: String,
    /// The number in the next generated request id.
    next: AtomicU64,
    /// Total size of the request bodies that are held in memory.
    bodies: Arc<AtomicU64>,
}

impl Handler for Front {
    type Body = Answer;

    fn running(&self) -> &Arc<Running> {
        &self.running
    }

    async fn answer(&self, mut request: Request<Body>, busy: Busy) -> Response<Answer> {
        // Classify the request, and give it an id and a tracing span.
        let begun = Instant::now();
        let call = Call::of(request.method(), request.uri().path(), request.headers());
        let id = self.request_id(request.headers());
        request.headers_mut().insert(REQUEST_ID, id.clone());
        let method = request.method().clone();
        let path = request.uri().path().to_owned();
        let span = tracing::debug_span!(
            "request",
            id = id.to_str().unwrap_or_default(),
            method = %method,
            path = path,
            otel.kind = tracing::field::Empty
        );
        let shown = id.clone();
        #[cfg(feature = "otel")]
        crate::logs::traces::continue_trace(&span, request.headers());
        // Run the route, at most until the client's deadline, and as long as its token is valid.
        let deadline = deadline::of(&call, request.headers()).map(|within| begun + within);
        let attended = Attended::default();
        request.extensions_mut().insert(attended.0.clone());
        #[cfg(feature = "otlp")]
        let export = crate::requests::otlp::Export::of(&request);
        let (request, reading) = Reading::of(request);
        let answered = self.carry_out(request, &call).instrument(span.clone());
        let answered = async {
            let refused = match self.running.app.access.is_required() {
                true => Either::Left(attended.0.refused()),
                false => Either::Right(future::pending()),
            };
            tokio::select! {
                biased;
                response = answered => response,
                error = refused => refuse(call.protocol, &error),
            }
        };
        let mut response = match deadline {
            None => answered.await,
            Some(deadline) => deadline::until(deadline, answered).await.unwrap_or_else(|| {
                attended.0.leave();
                refuse(call.protocol, &Error::new(Code::Timeout, TOO_LATE))
            }),
        };
        #[cfg(feature = "otlp")]
        if let Some(export) = export {
            response = export.finish(response).await;
        }
        // Complete the headers.
        let outcome = Outcome::of(call.protocol, &response);
        let headers = response.headers_mut();
        headers.entry(REQUEST_ID).or_insert(id);
        reading.finish(headers);
        if outcome == Outcome::Limited {
            let (name, value) = match call.protocol {
                Protocol::Grpc => ("grpc-retry-pushback-ms", RETRY_AFTER_MS),
                Protocol::Http => (RETRY_AFTER.as_str(), RETRY_AFTER_S),
            };
            headers.entry(name).or_insert(HeaderValue::from_static(value));
        }
        // Record metrics and a log line.
        let took = begun.elapsed();
        let slow = took > ms(self.running.config.load().alerts.latency_ms_max);
        self.running.metrics.request(&call, outcome, took, slow);
        attended.0.account_in(&self.running.app.traffic).count_request(call.kind, outcome, took);
        let status = response.status().as_u16();
        let ms = took.as_secs_f64() * 1000.0;
        if outcome == Outcome::Failed {
            let id = shown.to_str().unwrap_or_default();
            tracing::warn!(id, method = %method, path = path, status, ms, "a request failed");
        } else {
            span.in_scope(|| tracing::debug!(status, outcome = outcome.as_str(), ms, "answered"));
        }
        // A feed has no end of its own, so it ends when the server stops. Neither have the streams of health checks
        // and reflection.
        let has_events = is_of(response.headers(), EVENTS);
        let is_feed = call.kind == Kind::Feed || has_events || path.starts_with("/grpc.");
        let ending = is_feed.then(|| self.running.reached(Phase::Ending));
        let form = match call.protocol {
            Protocol::Grpc => Form::Grpc,
            Protocol::Http if has_events => Form::Events,
            Protocol::Http => Form::Http,
        };
        response.map(|body| Answer::new(body, busy, attended, ending, deadline, form, call.kind))
    }
}

impl Front {
    /// Passes requests to `routes`.
    pub fn new(routes: impl Routes, running: Arc<Running>) -> Self {
        let id_prefix = format!("{:x}-", running.database().wall_us() as u64);
        let routes = Box::new(routes);
        let next = AtomicU64::new(1);
        Front { routes, running, id_prefix, next, bodies: Arc::default() }
    }

    async fn carry_out(&self, mut request: Request<Body>, call: &Call) -> Response<Body> {
        if let Some(Refused(error)) = request.extensions().get() {
            return refuse(call.protocol, error);
        }
        let config = self.running.config.load_full();
        let limits = &config.limits;
        let has_tls = self.running.tls.clients.load().is_some();
        // Reject the request before its body is read, if possible.
        let checked = hosts::check_request(&request, &config.server, has_tls)
            .and_then(|()| check_size(&request, call.protocol, limits));
        if let Err(error) = checked {
            return refuse(call.protocol, &error);
        }
        if !config.server.proxies.is_empty()
            && let Some(connections::From(peer)) = request.extensions().get()
            && let Some(client) =
                proxies::client(&config.server.proxies, peer.ip(), request.headers())
        {
            request.extensions_mut().insert(Proxied(client));
        }
        let mut intake = None;
        if !request.body().is_end_stream() {
            // Axum's limit is replaced by the limits below. A stream has no limit for its whole body.
            DefaultBodyLimit::disable().apply(&mut request);
            let is_stream = is_stream(&request);
            if !is_stream {
                let counted = Arc::new(Intake::new(&self.bodies, limits, call.protocol));
                request.extensions_mut().insert(counted.clone());
                intake = Some(counted);
            }
            let silence_max = ms(limits.idle_ms);
            let intake = intake.clone();
            // The bodies of single gRPC calls are complete almost at once.
            let can_pause = call.protocol == Protocol::Http || is_stream;
            let running = can_pause.then(|| self.running.clone());
            request = request.map(|body| {
                let counted = match intake {
                    Some(intake) => Body::new(Counted::new(body, intake)),
                    None => body,
                };
                let ending = match running {
                    Some(running) => Body::new(EndingBody::new(counted, running)),
                    None => counted,
                };
                Body::new(Awaited::new(ending, silence_max))
            });
        }
        let routed = async { self.routes.route(request, call.protocol).await };
        let answering = limits::within(limits.clone(), routed);
        let answered = AssertUnwindSafe(answering).catch_unwind().await;
        if let Some(error) = intake.as_ref().and_then(|intake| intake.refusal()) {
            return refuse(call.protocol, error);
        }
        match answered {
            Ok(response) => response,
            Err(_) => {
                self.running.app.panics.fetch_add(1, Ordering::Relaxed);
                let what = "a defect of the server ended this request; see the log of the server";
                refuse(call.protocol, &Error::new(Code::Internal, what))
            }
        }
    }

    fn request_id(&self, headers: &HeaderMap) -> HeaderValue {
        let given = headers.get(REQUEST_ID).filter(|id| {
            id.len() <= REQUEST_ID_BYTES_MAX && id.as_bytes().iter().all(u8::is_ascii_graphic)
        });
        given.cloned().unwrap_or_else(|| {
            let number = self.next.fetch_add(1, Ordering::Relaxed);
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
pub fn admit(app: &App, extensions: &Extensions) {
    let Some(Caller { guard }) = extensions.get() else { return };
    if let Some(presence) = extensions.get::<Arc<Presence>>() {
        presence.admit(guard);
    }
    let tenant = guard.principal.tenant.as_deref();
    if let Some(intake) = extensions.get::<Arc<Intake>>().filter(|_| tenant.is_some()) {
        intake.admit(app.shares.load().body(tenant, BodyForm::Received));
    }
}

fn is_of(headers: &HeaderMap, content_type: &str) -> bool {
    let found = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    found.starts_with(content_type.as_bytes())
}

/// Whether the body is processed line by line or message by message, and never held as a whole.
fn is_stream(request: &Request<Body>) -> bool {
    is_of(request.headers(), "application/x-ndjson")
        || (request.uri().path().ends_with("/import")
            && is_of(request.headers(), "application/octet-stream"))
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
        let limit = "the size of the header in bytes";
        return Err(Error::too_large(limit, header_bytes as u64, header_bytes_max));
    }
    if protocol == Protocol::Grpc || is_stream(request) {
        return Ok(());
    }
    let declared =
        headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    let body_bytes_max = limits.body_bytes();
    match declared {
        Some(length) if length > body_bytes_max => {
            Err(Error::too_large("the size of the body in bytes", length, body_bytes_max))
        }
        _ => Ok(()),
    }
}

/// The response to a request that its route does not answer: a problem document (RFC 9457) or a gRPC status.
pub fn refuse(protocol: Protocol, error: &Error) -> Response<Body> {
    if protocol == Protocol::Grpc {
        return status_of(error).into_http();
    }
    let is_unknown = error.code() == Code::Unauthenticated;
    let mut response = Problem::from(error.again()).into_response();
    if is_unknown {
        // RFC 9110 section 11.6.1
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

#[cfg(test)]
mod tests;
