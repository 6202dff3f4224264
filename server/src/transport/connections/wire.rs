//! The bytes of one connection. On HTTP/2, responses that are ready at the same time are sent in one write, because a
//! write to a socket costs more than most responses.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Activity;
use crate::transport::socket::Socket;

/// Bytes that are held back at most. Longer pieces are written to the socket directly.
const HELD_BYTES_MAX: usize = 16 << 10;

/// A stream that records its activity. On HTTP/2 it holds short pieces back until the connection is flushed and all
/// tasks that were ready then have run once, so that they can add their responses.
#[derive(Debug)]
pub struct Wire {
    stream: Socket,
    activity: Arc<Activity>,
    held: Vec<u8>,
    /// Bytes of `held` that were sent already.
    sent: usize,
    /// Whether other tasks could run since the first piece was held.
    waited: bool,
}

impl Wire {
    /// Records the activity of `stream` in `activity`.
    pub fn new(stream: Socket, activity: Arc<Activity>) -> Self {
        Wire { stream, activity, held: Vec::new(), sent: 0, waited: false }
    }

    /// Whether `length` more bytes can be held back.
    fn holds(&self, length: usize) -> bool {
        self.activity.is_http2() && self.held.len() + length <= HELD_BYTES_MAX
    }

    /// Sends the held bytes.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.held.len() {
            let written = Pin::new(&mut self.stream).poll_write(cx, &self.held[self.sent..]);
            self.activity.note_write(&written);
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.sent += written,
            }
        }
        self.held.clear();
        (self.sent, self.waited) = (0, false);
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        if buffer.filled().len() > before {
            self.activity.note_read(&buffer.filled()[before..]);
        }
        Poll::Ready(read)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length = pieces.iter().map(|piece| piece.len()).sum();
        if self.holds(length) {
            pieces.iter().for_each(|piece| self.held.extend_from_slice(piece));
            return Poll::Ready(Ok(length));
        }
        ready!(self.poll_send(cx))?;
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, pieces);
        self.activity.note_write(&written);
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.held.is_empty() && !self.waited {
            self.waited = true;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// A wire that uses HTTP/2, and its client.
    async fn wire() -> (Wire, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let client = TcpStream::connect(listener.local_addr().expect("bound"));
        let (client, accepted) = tokio::join!(client, listener.accept());
        let activity = Arc::new(Activity::default());
        activity.note_read(b"PRI * HTTP/2.0\r\n");
        (
            Wire::new(Socket::Plain(accepted.expect("accepts").0), activity),
            client.expect("connects"),
        )
    }

    #[tokio::test]
    async fn pieces_that_are_ready_at_the_same_time_are_written_together() {
        let (mut wire, mut client) = wire().await;
        wire.write_all(b"one ").await.expect("writes");
        let mut polls = 0;
        poll_fn(|cx| {
            polls += 1;
            let flushed = Pin::new(&mut wire).poll_flush(cx);
            if polls == 1 {
                assert!(flushed.is_pending(), "others may have something to add");
                let added = Pin::new(&mut wire).poll_write(cx, b"two");
                assert!(matches!(added, Poll::Ready(Ok(3))));
            }
            flushed
        })
        .await
        .expect("flushes");
        assert_eq!(polls, 2);
        let mut found = [0; 16];
        assert_eq!(client.read(&mut found).await.expect("reads"), 7);
        assert_eq!(&found[..7], b"one two");
    }

    #[tokio::test]
    async fn long_and_short_pieces_keep_their_order() {
        let (mut wire, mut client) = wire().await;
        let lengths = [10, 0, HELD_BYTES_MAX - 10, 1, 50_000, 3, HELD_BYTES_MAX + 1, 700_000, 5];
        let pieces: Vec<Vec<u8>> =
            (1u8..).zip(lengths).map(|(number, length)| vec![number; length]).collect();
        let expected = pieces.concat();
        let writing = async move {
            for piece in &pieces {
                wire.write_all(piece).await.expect("writes");
            }
            wire.shutdown().await.expect("ends");
        };
        let mut found = Vec::new();
        let (_, read) = tokio::join!(writing, client.read_to_end(&mut found));
        read.expect("reads");
        assert!(found == expected, "{} bytes of {} came", found.len(), expected.len());
    }
}
