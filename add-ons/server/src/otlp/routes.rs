//! Accepts logs and spans of OpenTelemetry. A gRPC call has one request and one response, so both protocols are read
//! here.
//! `blockdb_otlp` converts and stores the records, and `exporters.rs` converts refusals.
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
use blockdb::api::catalogue::{OperationTarget, required_permissions};
use blockdb::unstable::access::Permission;
use blockdb::unstable::collections::validate_collection_name;
use blockdb::unstable::supervision;
use blockdb::{Code, Error, Result};
use blockdb_otlp::framing::{self, Compression, GRPC_HEADER_BYTES};
use blockdb_otlp::trace::{TRACE_ID_FIELD, TRACE_INDEX_NAME};
use blockdb_otlp::{Encoding, IngestOutcome, OtlpBatch, Signal};
use blockdb_server::app::App;
use blockdb_server::config::Limits;
use blockdb_server::requests::middleware::{Protocol, error_response, request_limits};
use blockdb_server::requests::problem::HttpProblem;
use bytes::Bytes;
use http_body::Frame;
use http_body_util::StreamBody;
use tokio_stream::StreamExt;

use super::exporters::{COLLECTION_HEADER, OtlpExport, SIGNAL_PATHS, collection_of};

const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const GRPC_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
/// With the value `keep`, a request is stored even if it equals an earlier one.
const REPEATS_HEADER: HeaderName = HeaderName::from_static("blockdb-repeats");

const REFUSAL_MESSAGE: &str = "a request of OpenTelemetry was refused";

/// The routes of both protocols.
pub fn router(state: &Arc<App>) -> Router {
    SIGNAL_PATHS.into_iter().fold(Router::new(), |router, (path, _)| {
        let state = state.clone();
        router.route(path, any(move |request| handle_export(state.clone(), request)))
    })
}

async fn handle_export(state: Arc<App>, request: Request) -> Response {
    let export = OtlpExport::from_request(&request).expect("the router has only the paths of OTLP");
    let format = ExportFormat::from_request(export, &request).inspect_err(|(_, error)| {
        // An exporter sends metrics at intervals unless they are turned off, and loses no record by it.
        if export.signal.is_some() {
            tracing::warn!(reason = error.detail(), "{REFUSAL_MESSAGE}");
        }
    });
    let mut response = match (format, export.protocol) {
        (Ok(format), protocol) => match ingest_request(&state, format, request).await {
            Ok(outcome) => format.success_response(&outcome),
            Err(error) => error_response(protocol, &error),
        },
        (Err((status, error)), Protocol::Http) => {
            ([(ALLOW, "POST")], HttpProblem::new(status, error)).into_response()
        }
        (Err((_, error)), Protocol::Grpc) => error_response(Protocol::Grpc, &error),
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
struct ExportFormat {
    signal: Signal,
    protocol: Protocol,
    encoding: Encoding,
    compression: Option<Compression>,
    keeps_duplicates: bool,
}

impl ExportFormat {
    /// Fails with an error and its status in HTTP if the server does not support the request.
    fn from_request(
        export: OtlpExport,
        request: &Request,
    ) -> Result<ExportFormat, (StatusCode, Error)> {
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
            let content_type = header(CONTENT_TYPE);
            let detail = format!(
                "unsupported Content-Type {content_type:?}; use application/x-protobuf or application/json"
            );
            unsupported(StatusCode::UNSUPPORTED_MEDIA_TYPE, detail)
        })?;
        let protocol = export.protocol;
        let name =
            header(if protocol == Protocol::Grpc { GRPC_ENCODING } else { CONTENT_ENCODING });
        let compression = Compression::from_name(&name);
        if compression.is_none() && !matches!(&*name, "" | "identity") {
            let detail = format!("unsupported compression {name:?} of the body; use gzip or zstd");
            return Err(unsupported(StatusCode::UNSUPPORTED_MEDIA_TYPE, detail));
        }
        let keeps_duplicates = match &*header(REPEATS_HEADER) {
            "" | "merge" => false,
            "keep" => true,
            other => {
                let detail =
                    format!("invalid header {REPEATS_HEADER}: {other:?}; use keep or merge");
                return Err((StatusCode::BAD_REQUEST, Error::invalid(detail)));
            }
        };
        Ok(ExportFormat { signal, protocol, encoding, compression, keeps_duplicates })
    }

    /// Converts a whole body. `reserve` is called with the size of each decompressed chunk.
    fn decode(
        self,
        body: &[u8],
        bytes_max: u64,
        reserve: impl FnMut(u64) -> Result<()>,
    ) -> Result<OtlpBatch> {
        let (message, is_compressed) = match self.protocol {
            Protocol::Http => (body, self.compression.is_some()),
            Protocol::Grpc => framing::unframe(body)?,
        };
        let batch = if is_compressed {
            supervision::admit_long_work()?;
            let compression = self.compression.unwrap_or(Compression::Gzip);
            let decompressed = framing::decompress(compression, message, bytes_max, reserve)?;
            OtlpBatch::read(self.signal, self.encoding, &decompressed)?
        } else {
            supervision::begin_json_conversion(message.len())?;
            OtlpBatch::read(self.signal, self.encoding, message)?
        };
        Ok(if self.keeps_duplicates { batch.keep_duplicates() } else { batch })
    }

    fn success_response(self, outcome: &IngestOutcome) -> Response {
        let message = self.encoding.success_body(self.signal, outcome);
        if self.protocol == Protocol::Http {
            return ([(CONTENT_TYPE, self.encoding.media_type())], message).into_response();
        }
        let trailers = HeaderMap::from_iter([(GRPC_STATUS, HeaderValue::from_static("0"))]);
        let frames =
            [Frame::data(Bytes::from(framing::frame(&message))), Frame::trailers(trailers)];
        let frames = StreamBody::new(tokio_stream::iter(frames.map(Ok::<_, Infallible>)));
        ([(CONTENT_TYPE, "application/grpc")], Body::new(frames)).into_response()
    }
}

async fn ingest_request(
    state: &App,
    format: ExportFormat,
    request: Request,
) -> Result<IngestOutcome> {
    let app = state.for_request(request.extensions())?;
    let name = collection_of(format.signal, request.headers(), app.tenant());
    validate_collection_name(&name)
        .map_err(|error| error.note(format!("check the header {COLLECTION_HEADER}")))?;
    let memory = app.body_memory(request.extensions());
    let limits = request_limits::current();
    let bytes_max = message_bytes_max(&app, &limits);
    let body = read_body(request.into_body(), format.protocol, bytes_max).await;
    let body = body.inspect_err(|error| log_refusal(&name, error))?;
    app.run_blocking(move |app| {
        let mut decompressed_bytes = 0;
        let reserve = |bytes: u64| {
            decompressed_bytes += bytes;
            memory.grow_to(decompressed_bytes)
        };
        let read = || format.decode(&body, bytes_max, reserve);
        let outcome = authorize_and_store(app, &name, read);
        outcome
            .inspect(|outcome| report_losses(app, &name, outcome))
            .inspect_err(|error| log_refusal(&name, error))
    })
    .await
}

/// Logs and counts the records that were not stored as they were sent. Most exporters show their users only the status.
fn report_losses(app: &App, collection: &str, outcome: &IngestOutcome) {
    let IngestOutcome { rejected, kept_as_text: kept, duplicates: repeated, .. } = *outcome;
    if rejected > 0 {
        app.skipped_record_count.fetch_add(rejected, std::sync::atomic::Ordering::Relaxed);
        let reason = outcome.error_codes.join(", ");
        let message =
            "records of OpenTelemetry were rejected; kept ones are in the field `refused`";
        tracing::warn!(collection, rejected, kept, reason, "{message}");
    }
    if repeated > 0 {
        tracing::warn!(
            collection,
            repeated,
            "records of OpenTelemetry equal those of an earlier request, and were not stored again; \
             if they are new events, send the header {REPEATS_HEADER}: keep"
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
    if !error.code().retryable() {
        tracing::warn!(collection, code = error.code().as_str(), reason, "{REFUSAL_MESSAGE}");
    }
}

/// Checks the rights of the caller, and stores the records that `read` returns.
fn authorize_and_store(
    app: &App,
    name: &str,
    read: impl FnOnce() -> Result<OtlpBatch>,
) -> Result<IngestOutcome> {
    let permission = app.check_permission(
        "insert_many",
        required_permissions(OperationTarget::Collection, "insert_many"),
        name,
        None,
    );
    permission.map_err(|error| match error.code() {
        Code::PermissionDenied => {
            error.note(format!("the header {COLLECTION_HEADER} chooses another collection"))
        }
        _ => error,
    })?;
    let batch = read()?;
    let may_create = app
        .caller
        .as_ref()
        .is_none_or(|it| it.access_guard.principal.has_permission(Permission::Create, name));
    if may_create && !batch.is_empty() {
        blockdb_otlp::prepare_collection(&app.db, &app.unrestricted_engine, name)?;
    }
    let outcome =
        blockdb_otlp::store_batch(&app.db.collection(name), &app.unrestricted_engine, batch);
    outcome.map_err(|error| match error.code() {
        Code::CollectionNotFound if may_create => Error::new(
            Code::Unavailable,
            format!("collection {name:?} was dropped during the request"),
        ),
        Code::CollectionNotFound => error.note(format!(
            "this token may not create it, so run `blockdb create {name}` and \
             `blockdb index create {name} {TRACE_INDEX_NAME} {TRACE_ID_FIELD} --sparse` with one that may"
        )),
        _ => error,
    })
}

/// The largest message, before and after decompression. One that exceeds a shared limit alone could never be accepted.
fn message_bytes_max(app: &App, limits: &Limits) -> u64 {
    let shared_bytes_max =
        app.tenant().map_or(limits.bodies_bytes_max.into(), |_| limits.tenant_bodies_bytes_max());
    limits.effective_body_bytes_max().min(shared_bytes_max)
}

async fn read_body(body: Body, protocol: Protocol, bytes_max: u64) -> Result<Vec<u8>> {
    let mut chunks = body.into_data_stream();
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.next().await {
        bytes.extend_from_slice(&chunk.map_err(|error| truncated_body_error(&error))?);
        let length = match protocol {
            Protocol::Http => bytes.len() as u64,
            Protocol::Grpc => {
                let received = bytes.len().saturating_sub(GRPC_HEADER_BYTES) as u64;
                received.max(framing::declared_message_bytes(&bytes).unwrap_or_default())
            }
        };
        if length > bytes_max {
            return Err(Error::too_large("the size of the body in bytes", length, bytes_max));
        }
    }
    Ok(bytes)
}

/// The error for a body that did not arrive completely. The exporter can send it again.
fn truncated_body_error(error: &axum::Error) -> Error {
    Error::new(Code::Unavailable, format!("the body ended early: {error}"))
}
