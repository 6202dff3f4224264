//! States the length of a streamed response, for HTTP/1.0 over TLS or behind a proxy.
//!
//! Such a response would end with its connection. nginx takes any end of a TLS connection for a normal one, also a
//! reset. And it never resets the connection of its own client. So only a length reveals a truncation, and the server
//! must have the whole response first.

use axum::body::{Body, HttpBody};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE, VIA};
use axum::http::{Request, Version};
use axum::response::{IntoResponse, Response};
use blockdb::{Code, Error, Result};
use bytes::Bytes;
use tokio_stream::StreamExt;

use super::response::EVENT_STREAM;
use super::spool::SpooledText;
use super::stream::{self, BUFFERED_BYTES_MAX};
use crate::app::App;
use crate::requests::problem::HttpProblem;
use crate::requests::stream::ChunkSender;

/// The response waits in a file, which must not fill the disk of the database.
const SPOOL_BYTES_MAX: u64 = 512 << 20;

/// Whether the response will cross a connection of HTTP/1.0 on which a truncation is not noticed. In `Via`, each proxy
/// names the version in which it has received the request (RFC 9110, section 7.6.3).
pub fn needs_content_length(request: &Request<Body>, has_tls: impl FnOnce() -> bool) -> bool {
    let lines = request.headers().get_all(VIA).iter().filter_map(|line| line.to_str().ok());
    let mut proxies = lines.flat_map(|line| line.split(','));
    (request.version() == Version::HTTP_10 && has_tls())
        || proxies.any(|proxy| proxy.trim().trim_start_matches("HTTP/").starts_with("1.0 "))
}

/// Returns `response` with a length. Events keep their form, because they have no end.
pub async fn with_content_length(app: &App, response: Response) -> Response {
    let is_event_stream =
        response.headers().get(CONTENT_TYPE).is_some_and(|media| media == EVENT_STREAM);
    if is_event_stream || response.body().size_hint().exact().is_some() {
        return response;
    }
    spool_response(app, response)
        .await
        .unwrap_or_else(|error| HttpProblem::from(error).into_response())
}

async fn spool_response(app: &App, response: Response) -> Result<Response> {
    let (mut parts, body) = response.into_parts();
    let mut chunks = body.into_data_stream();
    let mut spool = SpooledText::without_memory_buffer(&app.unrestricted_engine);
    let mut buffer = Vec::new();
    let mut length = 0;
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|error| {
            Error::new(Code::Internal, format!("the response ended early: {error}"))
        })?;
        length += chunk.len() as u64;
        if length > SPOOL_BYTES_MAX {
            let error = Error::too_large(
                "the size of a response over HTTP/1.0 in bytes",
                length,
                SPOOL_BYTES_MAX,
            );
            return Err(error.note("use HTTP/1.1, in nginx with `proxy_http_version 1.1`"));
        }
        buffer.extend_from_slice(&chunk);
        if buffer.len() >= BUFFERED_BYTES_MAX {
            let full_buffer = std::mem::take(&mut buffer);
            spool = app.run_cpu_bound(move || spool.push(full_buffer).map(|()| spool)).await?;
        }
    }
    parts.headers.insert(CONTENT_LENGTH, length.into());
    if buffer.len() as u64 == length {
        return Ok(Response::from_parts(parts, Body::from(buffer)));
    }
    let send = move |_: &App, sender: &ChunkSender<Bytes>| {
        spool.push(buffer)?;
        spool.into_chunks()?.try_for_each(|file_chunk| sender.blocking_send(file_chunk?.into()))
    };
    let permit = app.acquire_stream_permit().await?;
    Ok(Response::from_parts(
        parts,
        // `true` cancels `send` if the client disconnects.
        stream::body_from_chunks(app.stream_with_permit(permit, true, send)),
    ))
}
