//! Streams a file of any length while a function writes it.

use std::io::{self, BufWriter, Write};

use axum::body::Body;
use blockdb::{Code, Error, Result};
use bytes::Bytes;
use tokio::sync::oneshot;

use crate::app::App;
use crate::http::call::Call;
use crate::http::stream::{self, PIECE_BYTES};
use crate::requests::stream::Pieces;

/// The body of a response with all that `write` writes.
pub async fn body(
    call: &Call,
    write: impl FnOnce(&App, &mut dyn Write) -> Result<()> + Send + 'static,
) -> Result<Body> {
    let (begun, has_begun) = oneshot::channel();
    let produce = move |app: &App, pieces: &Pieces<Bytes>| {
        let mut out = BufWriter::with_capacity(PIECE_BYTES, Sender { pieces, begun: Some(begun) });
        let written = write(app, &mut out).and_then(|()| {
            out.flush().map_err(|error| Error::new(Code::Unavailable, error.to_string()))
        });
        // An error before the first chunk becomes a problem document. A later one aborts the response.
        match out.into_parts().0.begun {
            Some(begun) => begun.send(written).or(Ok(())),
            None => written,
        }
    };
    let pieces = call.app.stream(produce).await?;
    has_begun.await.map_err(|_| call.app.ended_early())??;
    Ok(stream::body(pieces))
}

/// Sends each write as a chunk of the response.
struct Sender<'a> {
    pieces: &'a Pieces<Bytes>,
    /// Lets the response begin. `None` after the first chunk.
    begun: Option<oneshot::Sender<Result<()>>>,
}

impl Write for Sender<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(begun) = self.begun.take() {
            // If the client has disconnected, `put` reports it.
            let _ = begun.send(Ok(()));
        }
        self.pieces.put(Bytes::copy_from_slice(bytes)).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
