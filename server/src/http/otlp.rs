//! Accepts logs and spans of OpenTelemetry. A gRPC call has one request and one response, so both protocols are read
//! here.
//! `blockdb_otlp` converts and stores the records, and `requests/otlp.rs` converts refusals.
//!
//! OTLP has a specification of its own, so these routes are not in the OpenAPI document.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{ALLOW, CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use blockdb::api::catalogue::{On, needs};
use blockdb::hosting::access::Permission;
use blockdb::hosting::collections::validate_name;
use blockdb::hosting::supervision;
use blockdb::{Code, Error, Result};
use blockdb_otlp::framing::{self, Compression, HEAD_BYTES};
use blockdb_otlp::trace::{TRACE_ID, TRACE_INDEX};
use blockdb_otlp::{Batch, Encoding, Signal, Stored};
use bytes::Bytes;
use http_body::Frame;
use http_body_util::StreamBody;
use tokio_stream::StreamExt;

use super::shared::Shared;
use crate::app::App;
use crate::config::Limits;
use crate::requests::front::{Protocol, limits, refuse};
use crate::requests::otlp::{COLLECTION, Export, PATHS, collection_of};
use crate::requests::problem::Problem;

const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const GRPC_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
/// With the value `keep`, a request is stored even if it equals an earlier one.
const REPEATS: HeaderName = HeaderName::from_static("blockdb-repeats");

const REFUSED: &str = "a request of OpenTelemetry was refused";

/// The routes of both protocols.
pub fn router(shared: &Arc<Shared>) -> Router {
    PATHS.into_iter().fold(Router::new(), |router, (path, _)| {
        let shared = shared.clone();
        router.route(path, any(move |request| answer(shared.clone(), request)))
    })
}

async fn answer(shared: Arc<Shared>, request: Request) -> Response {
    let export = Export::of(&request).expect("the router has only the paths of OTLP");
    let format = Format::of(export, &request).inspect_err(|(_, error)| {
        // An exporter sends metrics at intervals unless they are turned off, and loses no record by it.
        if export.signal.is_some() {
            tracing::warn!(reason = error.detail(), "{REFUSED}");
        }
    });
    let mut response = match (format, export.protocol) {
        (Ok(format), protocol) => match receive(&shared, format, request).await {
            Ok(stored) => format.success(&stored),
            Err(error) => refuse(protocol, &error),
        },
        (Err((status, error)), Protocol::Http) => {
            ([(ALLOW, "POST")], Problem::new(status, error)).into_response()
        }
        (Err((_, error)), Protocol::Grpc) => refuse(Protocol::Grpc, &error),
    };
    if export.protocol == Protocol::Grpc {
        response
            .headers_mut()
            .insert(GRPC_ACCEPT_ENCODING, HeaderValue::from_static(Compression::NAMES));
    }
    response
}

/// What the headers of a request state about its body.
#[derive(Clone, Copy)]
struct Format {
    signal: Signal,
    protocol: Protocol,
    encoding: Encoding,
    compression: Option<Compression>,
    keeps_repeats: bool,
}

impl Format {
    /// Fails with an error and its status in HTTP if the server does not support the request.
    fn of(export: Export, request: &Request) -> Result<Format, (StatusCode, Error)> {
        let unsupported = |status, detail: String| (status, Error::new(Code::Unsupported, detail));
        let header = |name| {
            let value = request.headers().get(name).map(HeaderValue::as_bytes).unwrap_or_default();
            String::from_utf8_lossy(value).to_ascii_lowercase()
        };
        let signal = export.signal.ok_or_else(|| {
            let detail =
                "BlockDB stores logs and spans, but no metrics; set OTEL_METRICS_EXPORTER=none";
            unsupported(StatusCode::NOT_FOUND, detail.to_owned())
        })?;
        if request.method() != Method::POST {
            let detail = format!("OTLP does not support {}; use POST", request.method());
            return Err(unsupported(StatusCode::METHOD_NOT_ALLOWED, detail));
        }
        let encoding = export.encoding.ok_or_else(|| {
            let found = header(CONTENT_TYPE);
            let detail = format!(
                "unsupported Content-Type {found:?}; use application/x-protobuf or application/json"
            );
            unsupported(StatusCode::UNSUPPORTED_MEDIA_TYPE, detail)
        })?;
        let protocol = export.protocol;
        let name =
            header(if protocol == Protocol::Grpc { GRPC_ENCODING } else { CONTENT_ENCODING });
        let compression = Compression::named(&name);
        if compression.is_none() && !matches!(&*name, "" | "identity") {
            let detail = format!("unsupported compression {name:?} of the body; use gzip or zstd");
            return Err(unsupported(StatusCode::UNSUPPORTED_MEDIA_TYPE, detail));
        }
        let keeps_repeats = match &*header(REPEATS) {
            "" | "merge" => false,
            "keep" => true,
            other => {
                let detail = format!("invalid header {REPEATS}: {other:?}; use keep or merge");
                return Err((StatusCode::BAD_REQUEST, Error::invalid(detail)));
            }
        };
        Ok(Format { signal, protocol, encoding, compression, keeps_repeats })
    }

    /// Converts a whole body. `take` is called with the size of each decompressed chunk.
    fn read(
        self,
        body: &[u8],
        bytes_max: u64,
        take: impl FnMut(u64) -> Result<()>,
    ) -> Result<Batch> {
        let (message, is_compressed) = match self.protocol {
            Protocol::Http => (body, self.compression.is_some()),
            Protocol::Grpc => framing::unframe(body)?,
        };
        let batch = if is_compressed {
            supervision::begin_long_work()?;
            let compression = self.compression.unwrap_or(Compression::Gzip);
            let plain = framing::decompress(compression, message, bytes_max, take)?;
            Batch::read(self.signal, self.encoding, &plain)?
        } else {
            supervision::begin_conversion(message.len())?;
            Batch::read(self.signal, self.encoding, message)?
        };
        Ok(if self.keeps_repeats { batch.keep_repeats() } else { batch })
    }

    fn success(self, stored: &Stored) -> Response {
        let message = self.encoding.success(self.signal, stored);
        if self.protocol == Protocol::Http {
            return ([(CONTENT_TYPE, self.encoding.media())], message).into_response();
        }
        let trailers = HeaderMap::from_iter([(GRPC_STATUS, HeaderValue::from_static("0"))]);
        let frames =
            [Frame::data(Bytes::from(framing::frame(&message))), Frame::trailers(trailers)];
        let frames = StreamBody::new(tokio_stream::iter(frames.map(Ok::<_, Infallible>)));
        ([(CONTENT_TYPE, "application/grpc")], Body::new(frames)).into_response()
    }
}

async fn receive(shared: &Shared, format: Format, request: Request) -> Result<Stored> {
    let app = shared.app.of(request.extensions())?;
    let name = collection_of(format.signal, request.headers(), app.tenant());
    validate_name(&name).map_err(|error| error.note(format!("check the header {COLLECTION}")))?;
    let mut room = shared.room(&app);
    let limits = limits::current();
    let bytes_max = bytes_max(&app, &limits);
    let body = read_body(request.into_body(), format.protocol, bytes_max).await;
    let body = body.inspect_err(|error| log_refusal(&name, error))?;
    app.call(move |app| {
        let read = || format.read(&body, bytes_max, |bytes| room.take(bytes, &limits));
        let stored = store(app, &name, read);
        stored
            .inspect(|stored| log_losses(&name, stored))
            .inspect_err(|error| log_refusal(&name, error))
    })
    .await
}

/// Logs the records that were not stored as they were sent. Most exporters show their users only the status.
fn log_losses(collection: &str, stored: &Stored) {
    let Stored { rejected, kept, repeated, .. } = *stored;
    if rejected > 0 {
        let reason = stored.causes.join(", ");
        let what = "records of OpenTelemetry were rejected; kept ones are in the field `refused`";
        tracing::warn!(collection, rejected, kept, reason, "{what}");
    }
    if repeated > 0 {
        tracing::warn!(
            collection,
            repeated,
            "records of OpenTelemetry equal those of an earlier request, and were not stored again; \
             if they are new events, send the header {REPEATS}: keep"
        );
    }
}

/// Logs a request that the exporter will drop.
fn log_refusal(collection: &str, error: &Error) {
    // The error of a parser can quote a record, and the log never contains documents.
    let reason = match error.code() {
        Code::InvalidArgument => "the request is malformed; the response names the location",
        _ => error.detail(),
    };
    if !error.retryable() {
        tracing::warn!(collection, code = error.code().as_str(), reason, "{REFUSED}");
    }
}

/// Checks the rights of the caller, and stores the records that `read` returns.
fn store(app: &App, name: &str, read: impl FnOnce() -> Result<Batch>) -> Result<Stored> {
    let allowed = app.check("insert_many", needs(On::Collection, "insert_many"), name, None);
    allowed.map_err(|error| match error.code() {
        Code::PermissionDenied => {
            error.note(format!("the header {COLLECTION} chooses another collection"))
        }
        _ => error,
    })?;
    let batch = read()?;
    let may_create =
        app.caller.as_ref().is_none_or(|it| it.guard.principal.may(Permission::Create, name));
    if may_create && !batch.is_empty() {
        blockdb_otlp::prepare(&app.db, &app.engine, name)?;
    }
    let stored = blockdb_otlp::store(&app.db.collection(name), &app.engine, batch);
    stored.map_err(|error| match error.code() {
        Code::CollectionNotFound if may_create => Error::new(
            Code::Unavailable,
            format!("collection {name:?} was dropped during the request"),
        ),
        Code::CollectionNotFound => error.note(format!(
            "this token may not create it, so run `blockdb create {name}` and \
             `blockdb index create {name} {TRACE_INDEX} {TRACE_ID} --sparse` with one that may"
        )),
        _ => error,
    })
}

/// The largest message, before and after decompression. One that exceeds a shared limit alone could never be accepted.
fn bytes_max(app: &App, limits: &Limits) -> u64 {
    let shared =
        app.tenant().map_or(limits.bodies_bytes_max.into(), |_| limits.tenant_bodies_bytes());
    limits.body_bytes().min(shared)
}

async fn read_body(body: Body, protocol: Protocol, bytes_max: u64) -> Result<Vec<u8>> {
    let mut chunks = body.into_data_stream();
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.next().await {
        bytes.extend_from_slice(&chunk.map_err(|error| broken_off(&error))?);
        let length = match protocol {
            Protocol::Http => bytes.len() as u64,
            Protocol::Grpc => {
                let received = bytes.len().saturating_sub(HEAD_BYTES) as u64;
                received.max(framing::declared_bytes(&bytes).unwrap_or_default())
            }
        };
        if length > bytes_max {
            return Err(Error::too_large("the size of the body in bytes", length, bytes_max));
        }
    }
    Ok(bytes)
}

/// The error for a body that did not arrive completely. The exporter can send it again.
fn broken_off(error: &axum::Error) -> Error {
    Error::new(Code::Unavailable, format!("the body ended early: {error}"))
}
