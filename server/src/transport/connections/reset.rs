//! Shows a client of HTTP/1.0 that its response was truncated. nginx is such a client by default.
//!
//! HTTP/1.0 has no last chunk, so a response of unknown length ends with its connection. Before the first byte of such
//! a response, the socket gets a linger time of zero. The kernel then resets the connection when it is closed, also if
//! the process is killed. hyper shuts a connection down only after a complete response, and that restores the normal
//! end. With TLS, a reset is not enough: see `http/content_length.rs`.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::transport::socket::Socket;

/// A socket that can end with a reset unless it is shut down.
pub struct ResettableSocket {
    /// Its linger time is changed before the first write after `needs_reset` was set.
    socket: Socket,
    /// Set before a response that ends with the connection.
    needs_reset: Arc<AtomicBool>,
    /// Whether the linger time is zero.
    is_reset_armed: bool,
}

impl ResettableSocket {
    pub fn new(socket: Socket, needs_reset: Arc<AtomicBool>) -> Self {
        ResettableSocket { socket, needs_reset, is_reset_armed: false }
    }

    fn prepare_write(&mut self) -> io::Result<Pin<&mut Socket>> {
        if !self.is_reset_armed && self.needs_reset.load(Ordering::Relaxed) {
            self.socket.reset_on_close(true)?;
            self.is_reset_armed = true;
        }
        Ok(Pin::new(&mut self.socket))
    }
}

impl AsyncRead for ResettableSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, buffer)
    }
}

impl AsyncWrite for ResettableSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.prepare_write()?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.prepare_write()?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_reset_armed {
            // TLS can still have a part of the response in its buffer.
            ready!(Pin::new(&mut self.socket).poll_flush(cx))?;
            self.socket.reset_on_close(false)?;
        }
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
