//! Coalesces the writes of one connection, for clients and servers. The HTTP/2 library flushes after a header and
//! after each message. Here, all frames that are ready at the same time are sent in one write, because a write costs
//! more than most calls.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The limit of the buffered bytes. Longer writes go to the socket directly.
pub(super) const BUFFER_BYTES_MAX: usize = 16 << 10;

/// Watches a connection. Clients use `()`.
pub trait ConnectionObserver {
    /// Records received bytes.
    fn note_read(&self, _bytes: &[u8]) {}

    /// Records whether the other side accepted bytes.
    fn note_write(&self, _written: &Poll<io::Result<usize>>) {}

    /// Whether the connection uses HTTP/2. Otherwise nothing is held back.
    fn is_http2(&self) -> bool {
        true
    }

    /// Makes sure that the connection is polled again, after the tasks that can add frames.
    fn poll_again(&self, waker: &Waker) {
        waker.wake_by_ref();
    }
}

impl ConnectionObserver for () {}

/// A stream that buffers short writes until it is flushed twice without a new write in between.
#[derive(Debug)]
pub struct CoalescingStream<S, O> {
    stream: S,
    observer: Arc<O>,
    buffered: Vec<u8>,
    /// Bytes of `buffered` that were sent already.
    sent_bytes: usize,
    /// Whether there was a flush since the last write.
    is_flush_deferred: bool,
}

impl<S: AsyncWrite + Unpin, O: ConnectionObserver> CoalescingStream<S, O> {
    /// Wraps `stream`.
    pub fn new(stream: S, observer: Arc<O>) -> Self {
        CoalescingStream {
            stream,
            observer,
            buffered: Vec::new(),
            sent_bytes: 0,
            is_flush_deferred: false,
        }
    }

    /// Sends the held bytes.
    fn poll_write_buffered(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent_bytes < self.buffered.len() {
            let written =
                Pin::new(&mut self.stream).poll_write(cx, &self.buffered[self.sent_bytes..]);
            self.observer.note_write(&written);
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.sent_bytes += written,
            }
        }
        self.buffered.clear();
        self.sent_bytes = 0;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin, O: ConnectionObserver> AsyncRead for CoalescingStream<S, O> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled_before = buffer.filled().len();
        let read_result = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        if buffer.filled().len() > filled_before {
            self.observer.note_read(&buffer.filled()[filled_before..]);
        }
        Poll::Ready(read_result)
    }
}

impl<S: AsyncWrite + Unpin, O: ConnectionObserver> AsyncWrite for CoalescingStream<S, O> {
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
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length: usize = slices.iter().map(|slice| slice.len()).sum();
        if self.observer.is_http2() && self.buffered.len() + length <= BUFFER_BYTES_MAX {
            slices.iter().for_each(|slice| self.buffered.extend_from_slice(slice));
            self.is_flush_deferred = false;
            return Poll::Ready(Ok(length));
        }
        ready!(self.poll_write_buffered(cx))?;
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.observer.note_write(&written);
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.buffered.is_empty() && !self.is_flush_deferred {
            self.is_flush_deferred = true;
            self.observer.poll_again(cx.waker());
            return Poll::Pending;
        }
        ready!(self.poll_write_buffered(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_buffered(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
