//! Streams long responses. A producer reads from the database and stays a few chunks ahead of the client.
//!
//! A stream without an error at its end is complete. If its producer fails, panics or drops the client, the last
//! item is an error, and the protocol reports that to the client. HTTP/1.1 omits the last chunk, HTTP/2 resets the
//! stream, and gRPC sends a status.
//!
//! The server drops a client that reads nothing for `limits.idle_ms`, so that a stalled client does not hold a
//! snapshot, a thread and memory for ever.

use std::future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockdb::unstable::supervision;
use blockdb::{Code, Error, Result};
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::SendTimeoutError;
use tokio_stream::wrappers::ReceiverStream;

use crate::app::App;
use crate::context::duration_from_ms;
use crate::requests::admission::{AdmissionPermit, PermitKind};
use crate::requests::middleware::request_limits;
use crate::tasks::Task;

/// Chunks that are buffered for the client.
const BUFFERED_CHUNKS: usize = 4;

/// The sending end of a stream.
#[derive(Debug)]
pub struct ChunkSender<T> {
    /// The bounded buffer for the client. It is closed when the client disconnects.
    sender: mpsc::Sender<T>,
    /// How long the client may read nothing.
    idle_timeout: Duration,
    /// Set when a chunk was not sent. No later chunk is sent then, because the client would not notice the gap.
    has_gap: AtomicBool,
}

impl<T: Send + 'static> ChunkSender<T> {
    /// Creates a stream for the current request, which buffers up to `capacity` chunks for the client.
    pub fn channel(capacity: usize) -> (ChunkSender<T>, mpsc::Receiver<T>) {
        let (sender, receiver) = mpsc::channel(capacity);
        let idle_timeout = duration_from_ms(request_limits::current().idle_ms);
        (ChunkSender { sender, idle_timeout, has_gap: AtomicBool::new(false) }, receiver)
    }

    /// Sends a chunk, and waits while the buffer is full. Fails if the client has disconnected, and with
    /// `rate_limited` if it reads nothing. The producer must return this error.
    pub async fn send(&self, chunk: T) -> Result<()> {
        if self.has_gap.load(Ordering::Relaxed) {
            return Err(self.slow_client_error());
        }
        let sent = self.sender.send_timeout(chunk, self.idle_timeout).await;
        sent.map_err(|error| {
            self.has_gap.store(true, Ordering::Relaxed);
            match error {
                SendTimeoutError::Timeout(_) => self.slow_client_error(),
                // This ends the producer. No client is left to receive it.
                SendTimeoutError::Closed(_) => {
                    Error::new(Code::Unavailable, "the client has disconnected")
                }
            }
        })
    }

    /// [`ChunkSender::send`] for threads for blocking work.
    pub fn blocking_send(&self, chunk: T) -> Result<()> {
        // The chunk may be a copy of a large document, whose charge ends with the next read. So it must leave first.
        let must_drain = supervision::keeps_memory();
        if must_drain || self.sender.capacity() == 0 {
            supervision::release_cpu_permit();
        }
        Handle::current().block_on(async {
            self.send(chunk).await?;
            if must_drain { self.drain().await } else { Ok(()) }
        })
    }

    /// Waits until the connection has taken all chunks, or has ended. The next send reports the latter.
    async fn drain(&self) -> Result<()> {
        let all_places = self.sender.reserve_many(self.sender.max_capacity());
        let drained = tokio::time::timeout(self.idle_timeout, all_places).await;
        drained.map(drop).map_err(|_| self.slow_client_error())
    }

    /// Waits until the buffer has room, however slowly the client reads, as long as `should_wait` returns true.
    pub fn wait_for_capacity(&self, should_wait: impl Fn() -> bool) {
        while self.sender.capacity() == 0 && !self.is_closed() && should_wait() {
            supervision::release_cpu_permit();
            let reservation = tokio::time::timeout(self.idle_timeout, self.sender.reserve());
            // After a timeout, the loop decides again. `blocking_send` reports a client that has disconnected.
            drop(Handle::current().block_on(reservation));
        }
    }

    /// Whether the client has disconnected.
    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    fn slow_client_error(&self) -> Error {
        slow_client_error(self.idle_timeout)
    }
}

/// The error for a client that has read nothing for `idle_timeout`.
pub fn slow_client_error(idle_timeout: Duration) -> Error {
    let idle_ms = idle_timeout.as_millis();
    let detail = format!(
        "the client read nothing for {idle_ms} ms; continue after the last record, or repeat the call"
    );
    Error::new(Code::RateLimited, detail)
}

/// Returns the `chunks` of `producer`, and then its error, if it fails or panics.
pub fn with_producer_error<T: Send + 'static>(
    app: &App,
    chunks: impl Stream<Item = T> + Send + 'static,
    producer: Task<Result<()>>,
) -> BoxStream<'static, Result<T>> {
    let app = app.clone();
    let failure = async move {
        let outcome = producer.await.unwrap_or_else(|_| Err(app.count_panic_and_make_error()));
        outcome.err().map(Err::<T, Error>)
    };
    let failure = stream::once(failure).filter_map(future::ready);
    chunks.map(Ok).chain(failure).boxed()
}

impl App {
    /// Runs `produce` on a thread for blocking work and returns its chunks as a stream. If `produce` fails, the error
    /// is the last item. `rate_limited` if too many streams are open.
    pub async fn stream<T: Send + 'static>(
        &self,
        produce: impl FnOnce(&App, &ChunkSender<T>) -> Result<()> + Send + 'static,
    ) -> Result<BoxStream<'static, Result<T>>> {
        Ok(self.stream_with_permit(self.admit_stream(PermitKind::Download).await?, true, produce))
    }

    /// [`App::stream`] with a permit that the caller has taken. Without `cancel_on_disconnect`, `produce` runs to its end
    /// if the client disconnects.
    pub fn stream_with_permit<T: Send + 'static>(
        &self,
        permit: AdmissionPermit,
        cancel_on_disconnect: bool,
        produce: impl FnOnce(&App, &ChunkSender<T>) -> Result<()> + Send + 'static,
    ) -> BoxStream<'static, Result<T>> {
        let (sender, receiver) = ChunkSender::channel(BUFFERED_CHUNKS);
        let produce = move |app: &App| produce(app, &sender);
        let producer =
            self.spawn_call(self.caller_permits(), permit, None, cancel_on_disconnect, produce);
        with_producer_error(self, ReceiverStream::new(receiver), producer)
    }
}

#[cfg(test)]
mod tests {
    use blockdb::Db;

    use super::*;

    #[tokio::test]
    async fn a_stream_whose_producer_panics_ends_with_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let app = App::new(Db::open(folder.path()).unwrap(), 1, 1);
        let produce = |_: &App, chunks: &ChunkSender<u8>| -> Result<()> {
            chunks.blocking_send(7)?;
            panic!("on purpose")
        };
        let mut chunks = app.stream(produce).await.unwrap();
        assert_eq!(chunks.next().await.unwrap().unwrap(), 7);
        assert_eq!(chunks.next().await.unwrap().unwrap_err().code(), Code::Internal);
        assert!(chunks.next().await.is_none());
        assert_eq!(app.panic_count.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn no_chunk_is_sent_after_a_gap() {
        let (mut sender, mut receiver) = ChunkSender::channel(1);
        sender.idle_timeout = Duration::from_millis(1);
        sender.send(1).await.unwrap();
        assert_eq!(sender.send(2).await.unwrap_err().code(), Code::RateLimited);
        assert_eq!(receiver.recv().await, Some(1));
        assert_eq!(sender.send(3).await.unwrap_err().code(), Code::RateLimited);
        drop(sender);
        assert_eq!(receiver.recv().await, None);
    }
}
