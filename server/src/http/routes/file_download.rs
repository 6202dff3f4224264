//! Streams a file of any length while a function writes it.

use std::io::{self, BufWriter, Write};

use axum::body::Body;
use blockdb::{Code, Error, Result};
use bytes::Bytes;
use tokio::sync::oneshot;

use crate::app::App;
use crate::http::call::HttpCall;
use crate::http::stream::{self, CHUNK_BYTES};
use crate::requests::stream::ChunkSender;

/// The body of a response with all that `write` writes.
pub async fn stream_body(
    call: &HttpCall,
    write: impl FnOnce(&App, &mut dyn Write) -> Result<()> + Send + 'static,
) -> Result<Body> {
    let (start_signal, start_receiver) = oneshot::channel();
    let produce = move |app: &App, chunks: &ChunkSender<Bytes>| {
        let mut out = BufWriter::with_capacity(
            CHUNK_BYTES,
            ChunkWriter { sender: chunks, start_signal: Some(start_signal) },
        );
        let result = write(app, &mut out).and_then(|()| {
            out.flush().map_err(|error| Error::new(Code::Unavailable, error.to_string()))
        });
        // An error before the first chunk becomes a problem document. A later one aborts the response.
        match out.into_parts().0.start_signal {
            Some(start_signal) => start_signal.send(result).or(Ok(())),
            None => result,
        }
    };
    let chunks = call.app.stream(produce).await?;
    start_receiver.await.map_err(|_| call.app.count_panic_and_make_error())??;
    Ok(stream::body_from_chunks(chunks))
}

/// Sends each write as a chunk of the response. Of a long write, it takes only the beginning.
struct ChunkWriter<'a> {
    sender: &'a ChunkSender<Bytes>,
    /// Lets the response begin. `None` after the first chunk.
    start_signal: Option<oneshot::Sender<Result<()>>>,
}

impl Write for ChunkWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(start_signal) = self.start_signal.take() {
            // If the client has disconnected, `blocking_send` reports it.
            let _ = start_signal.send(Ok(()));
        }
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
        self.sender.blocking_send(Bytes::copy_from_slice(chunk)).map_err(io::Error::other)?;
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
