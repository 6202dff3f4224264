//! Responses of any length, streamed by `crate::requests::stream`: one JSON text per line, or one long JSON text.
//!
//! After an error the connection is closed without the end mark of the body, so that the client knows that the
//! response is incomplete.

use std::io;

use axum::body::Body;
use blockdb::unstable::limits::PAGE_BYTES_MAX;
use blockdb::{Code, Error, Result};
use bytes::Bytes;
use tokio::sync::oneshot;
use tokio_stream::{Stream, StreamExt};

use super::call::HttpCall;
use super::response::{JSON, NDJSON, with_media_type};
use super::route::HttpResult;
use crate::app::App;
use crate::requests::admission::PermitKind;
use crate::requests::stream::ChunkSender;

/// Lines are collected up to this size before they are sent.
pub const CHUNK_BYTES: usize = 32 << 10;
/// A JSON text of this size is streamed. A shorter one is complete before the response begins, so that the client gets
/// a problem document if an item cannot be read.
pub const BUFFERED_BYTES_MAX: usize = 4 << 20;

/// Streams the lines that `open` returns. An error of `open` itself becomes a normal error response.
pub async fn ndjson_response<I>(
    call: &HttpCall,
    open: impl FnOnce(&App) -> Result<I> + Send + 'static,
) -> HttpResult
where
    I: Iterator<Item = Result<String>>,
{
    let (start_sender, start_receiver) = oneshot::channel();
    let produce = move |app: &App, chunks: &ChunkSender<Bytes>| match open(app) {
        Err(error) => {
            drop(start_sender.send(Err(error)));
            Ok(())
        }
        Ok(lines) if start_sender.send(Ok(())).is_ok() => send_in_chunks(lines, b"\n", chunks),
        Ok(_) => Ok(()),
    };
    let chunks = call.app.stream(produce).await?;
    start_receiver.await.map_err(|_| call.app.count_panic_and_make_error())??;
    Ok(with_media_type(NDJSON, body_from_chunks(chunks)))
}

/// Sends one JSON text, whose parts `open` returns in order. A long list is never in memory as a whole, because its
/// items are read while the client receives those before them. If too many streams are open, a long list is refused,
/// but the results of operations that were executed wait.
pub async fn json_response<T, I>(
    call: &HttpCall,
    open: impl FnOnce(&App) -> Result<I> + Send + 'static,
) -> HttpResult
where
    T: AsRef<[u8]>,
    I: Iterator<Item = Result<T>> + Send + 'static,
{
    // Only a request without an effect may be refused after it has run.
    let is_safe_method = call.is_safe_method;
    let read_first_parts = move |app: &App| {
        let mut parts = open(app)?;
        let mut text = Vec::new();
        while text.len() < BUFFERED_BYTES_MAX {
            match parts.next() {
                Some(part) => text.extend_from_slice(part?.as_ref()),
                None => return Ok((text, None)),
            }
        }
        // The other parts usually come from a page, which is in memory as a whole.
        let bytes = text.capacity() + PAGE_BYTES_MAX;
        Ok((text, Some((parts, app.caller_permits().memory().count(bytes as u64)))))
    };
    let (text, rest) = call.run(read_first_parts).await?;
    let Some((rest, memory)) = rest else { return Ok(with_media_type(JSON, text)) };
    let permit = match is_safe_method {
        true => call.app.admit_stream(PermitKind::Download).await?,
        false => call.app.acquire_stream_permit().await?,
    };
    let produce = move |_: &App, sender: &ChunkSender<Bytes>| {
        let _memory = memory;
        send_in_chunks(std::iter::once(Ok(text)), b"", sender)?;
        send_in_chunks(rest, b"", sender)
    };
    // With `true`, the production ends when the client disconnects.
    Ok(with_media_type(JSON, body_from_chunks(call.app.stream_with_permit(permit, true, produce))))
}

/// A body that breaks off if a chunk cannot be produced.
pub fn body_from_chunks(chunks: impl Stream<Item = Result<Bytes>> + Send + 'static) -> Body {
    let to_io_error = |error: Error| {
        match error.code() {
            // The client reads nothing. That is not a fault of the server.
            Code::RateLimited => tracing::debug!(%error, "a response ended early"),
            _ => tracing::error!(%error, "a response ended early"),
        }
        io::Error::other(error.to_string())
    };
    Body::from_stream(chunks.map(move |chunk| chunk.map_err(to_io_error)))
}

/// Sends `texts`, with `terminator` after each.
fn send_in_chunks<T: AsRef<[u8]>>(
    texts: impl Iterator<Item = Result<T>>,
    terminator: &[u8],
    sender: &ChunkSender<Bytes>,
) -> Result<()> {
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    for text in texts {
        // A long text is split, so that the chunks that wait for the client stay small.
        for piece in text?.as_ref().chunks(CHUNK_BYTES) {
            if chunk.len() >= CHUNK_BYTES {
                sender.blocking_send(std::mem::take(&mut chunk).into())?;
            }
            chunk.extend_from_slice(piece);
        }
        chunk.extend_from_slice(terminator);
        if chunk.len() >= CHUNK_BYTES {
            sender.blocking_send(std::mem::take(&mut chunk).into())?;
        }
    }
    if chunk.is_empty() { Ok(()) } else { sender.blocking_send(chunk.into()) }
}
