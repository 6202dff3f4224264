//! The connections of a server: TCP, encrypted or not, and those of other processes that use the folder of the
//! database.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
#[cfg(not(unix))]
pub use tokio::net::{TcpListener as LocalListener, TcpStream as LocalStream};
#[cfg(unix)]
pub use tokio::net::{UnixListener as LocalListener, UnixStream as LocalStream};
use tokio_rustls::server::TlsStream;

/// Accepts connections.
#[derive(Debug)]
pub enum ServerListener {
    /// From the network.
    Network(TcpListener),
    /// From processes of this machine.
    Local(LocalListener),
}

impl ServerListener {
    /// Waits for a connection. Processes of this machine have the address 127.0.0.1.
    pub async fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        match self {
            ServerListener::Network(listener) => {
                let (stream, address) = listener.accept().await?;
                // Responses are written whole. Waiting for more data (Nagle's algorithm) would only delay them.
                let _ = stream.set_nodelay(true);
                Ok((Socket::Plain(stream), address))
            }
            ServerListener::Local(listener) => {
                let (stream, _) = listener.accept().await?;
                // A process that is forked from this one finds the registered sockets that it has inherited.
                #[cfg(unix)]
                blockdb::unstable::system::register_socket(&stream)?;
                #[cfg(not(unix))]
                let _ = stream.set_nodelay(true);
                Ok((Socket::Local(stream), (Ipv4Addr::LOCALHOST, 0).into()))
            }
        }
    }
}

/// The stream of a connection.
#[derive(Debug)]
pub enum Socket {
    /// Unencrypted.
    Plain(TcpStream),
    /// With TLS.
    Encrypted(Box<TlsStream<TcpStream>>),
    /// From a process of this machine.
    Local(LocalStream),
}

impl Socket {
    /// Sets whether closing the socket resets the connection and discards unsent bytes.
    #[allow(deprecated, reason = "only a linger time above zero blocks the thread")]
    pub fn reset_on_close(&self, should_reset: bool) -> io::Result<()> {
        let linger = should_reset.then_some(Duration::ZERO);
        match self {
            Socket::Plain(stream) => stream.set_linger(linger),
            Socket::Encrypted(stream) => stream.get_ref().0.set_linger(linger),
            // Other processes of this machine use HTTP/2.
            Socket::Local(_) => Ok(()),
        }
    }
}

/// Calls a method of the stream in either variant.
macro_rules! forward {
    ($self:ident, $method:ident, $($argument:expr),*) => {
        match $self.get_mut() {
            Socket::Plain(stream) => Pin::new(stream).$method($($argument),*),
            Socket::Encrypted(stream) => Pin::new(stream).$method($($argument),*),
            Socket::Local(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        forward!(self, poll_read, cx, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        forward!(self, poll_write, cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        forward!(self, poll_write_vectored, cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        forward!(self, poll_flush, cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        forward!(self, poll_shutdown, cx)
    }
}
