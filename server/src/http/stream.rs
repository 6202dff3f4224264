//! Responses of any length, streamed by `crate::requests::stream`: one JSON text per line, or one long JSON text.
//!
//! After an error the connection is closed without the end mark of the body, so that the client knows that the
//! response is incomplete.

use std::io;

use axum::body::Body;
use blockdb::{Code, Error, Result};
use bytes::Bytes;
use tokio::sync::oneshot;
use tokio_stream::{Stream, StreamExt};

use super::answer::{JSON, NDJSON, typed};
use super::call::Call;
use super::route::Answer;
use crate::app::App;
use crate::requests::stream::Pieces;

/// Lines are collected up to this size before they are sent.
pub const PIECE_BYTES: usize = 32 << 10;
/// A JSON text of this size is streamed. A shorter one is complete before the response begins, so that the client gets
/// a problem document if an item cannot be read.
pub const TEXT_BYTES_MAX: usize = 4 << 20;

/// Streams the lines that `open` returns. An error of `open` itself becomes a normal error response.
pub async fn lines<I>(call: &Call, open: impl FnOnce(&App) -> Result<I> + Send + 'static) -> Answer
where
    I: Iterator<Item = Result<String>>,
{
    let (begun, has_begun) = oneshot::channel();
    let produce = move |app: &App, pieces: &Pieces<Bytes>| match open(app) {
        Err(error) => {
            drop(begun.send(Err(error)));
            Ok(())
        }
        Ok(lines) if begun.send(Ok(())).is_ok() => send(lines, b"\n", pieces),
        Ok(_) => Ok(()),
    };
    let pieces = call.app.stream(produce).await?;
    has_begun.await.map_err(|_| call.app.ended_early())??;
    Ok(typed(NDJSON, body(pieces)))
}

/// Sends one JSON text, whose parts `open` returns in order. A long list is never in memory as a whole, because its
/// items are read while the client receives those before them. If too many streams are open, a long list is refused,
/// but the results of operations that were executed wait.
pub async fn json<T, I>(
    call: &Call,
    open: impl FnOnce(&App) -> Result<I> + Send + 'static,
) -> Answer
where
    T: AsRef<[u8]>,
    I: Iterator<Item = Result<T>> + Send + 'static,
{
    let begin = move |app: &App| {
        let mut parts = open(app)?;
        let mut text = Vec::new();
        while text.len() < TEXT_BYTES_MAX {
            match parts.next() {
                Some(part) => text.extend_from_slice(part?.as_ref()),
                None => return Ok((text, None)),
            }
        }
        Ok((text, Some(parts)))
    };
    let (text, rest) = call.run(begin).await?;
    let Some(rest) = rest else { return Ok(typed(JSON, text)) };
    let place = match call.is_safe {
        true => call.app.place_for_stream()?,
        false => call.app.next_place_for_stream().await?,
    };
    let produce = move |_: &App, pieces: &Pieces<Bytes>| {
        pieces.put(text.into())?;
        send(rest, b"", pieces)
    };
    Ok(typed(JSON, body(call.app.stream_at(place, true, produce))))
}

/// A body that breaks off if a chunk cannot be produced.
pub fn body(pieces: impl Stream<Item = Result<Bytes>> + Send + 'static) -> Body {
    let broken_off = |error: Error| {
        match error.code() {
            // The client reads nothing. That is not a fault of the server.
            Code::RateLimited => tracing::debug!(%error, "a response ended early"),
            _ => tracing::error!(%error, "a response ended early"),
        }
        io::Error::other(error.to_string())
    };
    Body::from_stream(pieces.map(move |piece| piece.map_err(broken_off)))
}

/// Sends `texts`, with `end` after each.
fn send<T: AsRef<[u8]>>(
    texts: impl Iterator<Item = Result<T>>,
    end: &[u8],
    pieces: &Pieces<Bytes>,
) -> Result<()> {
    let mut piece = Vec::with_capacity(PIECE_BYTES);
    for text in texts {
        piece.extend_from_slice(text?.as_ref());
        piece.extend_from_slice(end);
        if piece.len() >= PIECE_BYTES {
            pieces.put(std::mem::take(&mut piece).into())?;
        }
    }
    if piece.is_empty() { Ok(()) } else { pieces.put(piece.into()) }
}
