//! Messages over a socket, with or without TLS. A message is a tag, a length and a body.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
#[cfg(unix)]
use std::os::unix::net::UnixStream;
use std::time::Duration;

use blockdb::{Code, Error, Result};
use bytes::{Buf, Bytes, BytesMut};
use rustls::{ClientConnection, StreamOwned};

use super::{Address, tls};

const HEADER_BYTES: usize = 5;
const READ_BUFFER_BYTES: usize = 128 << 10;
/// PostgreSQL builds a message in one allocation, and these end at 1 GiB.
const MESSAGE_BYTES_MAX: usize = 1 << 30;
/// A server that accepts no byte for this time counts as lost.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) enum Socket {
    Tcp(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
    #[cfg(unix)]
    Unix(UnixStream),
}

/// Evaluates `$call` with the stream of any variant, or with the system's socket below it.
macro_rules! with_stream {
    ($socket:expr, $name:ident $(. $below:ident)? => $call:expr) => {
        match $socket {
            Socket::Tcp($name) => $call,
            Socket::Tls($name) => {
                $(let $name = &$name.$below;)?
                $call
            }
            #[cfg(unix)]
            Socket::Unix($name) => $call,
        }
    };
}

impl Socket {
    /// Connects without TLS. Reads wait for as long as the address allows for connecting.
    pub fn connect(address: &Address) -> Result<Socket> {
        let connect = || -> io::Result<Socket> {
            let socket = match address.unix_socket_path() {
                #[cfg(unix)]
                Some(path) => Socket::Unix(UnixStream::connect(path)?),
                _ => Socket::Tcp(connect_tcp(address)?),
            };
            with_stream!(&socket, it.sock => it.set_read_timeout(address.connect_timeout))?;
            with_stream!(&socket, it.sock => it.set_write_timeout(Some(WRITE_TIMEOUT)))?;
            Ok(socket)
        };
        connect().map_err(|error| {
            let advice = "check that PostgreSQL runs and listens there";
            Error::new(Code::Unavailable, format!("cannot connect to {address}: {error}; {advice}"))
        })
    }
}

fn connect_tcp(address: &Address) -> io::Result<TcpStream> {
    let candidates: Vec<SocketAddr> = match address.host_ip {
        Some(ip) => vec![(ip, address.port).into()],
        None => (address.host.as_str(), address.port).to_socket_addrs()?.collect(),
    };
    let mut outcome = Err(io::Error::other("the host has no IP address"));
    for candidate in candidates {
        outcome = outcome.or_else(|_| match address.connect_timeout {
            Some(timeout) => TcpStream::connect_timeout(&candidate, timeout),
            None => TcpStream::connect(candidate),
        });
    }
    let stream = outcome?;
    stream.set_nodelay(true)?;
    // A query has no time limit. These probes notice within a minute that the server is gone.
    #[cfg(any(target_os = "linux", target_os = "macos"))]
    {
        use rustix::net::sockopt;
        sockopt::set_socket_keepalive(&stream, true)?;
        sockopt::set_tcp_keepidle(&stream, Duration::from_secs(30))?;
        sockopt::set_tcp_keepintvl(&stream, Duration::from_secs(10))?;
        sockopt::set_tcp_keepcnt(&stream, 3)?;
    }
    Ok(stream)
}

/// Sends and receives the messages of PostgreSQL's wire protocol on one socket.
pub(super) struct MessageStream {
    socket: Socket,
    /// Received bytes that belong to the next messages.
    received: BytesMut,
    read_buffer: Box<[u8]>,
}

impl MessageStream {
    pub fn new(socket: Socket) -> MessageStream {
        MessageStream {
            socket,
            received: BytesMut::new(),
            read_buffer: vec![0; READ_BUFFER_BYTES].into(),
        }
    }

    /// The server's certificate, if the connection uses TLS.
    pub fn certificate(&self) -> Option<&[u8]> {
        let Socket::Tls(stream) = &self.socket else { return None };
        stream.conn.peer_certificates()?.first().map(|it| it.as_ref())
    }

    /// Sends the message that `write` encodes.
    pub fn send(&mut self, write: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<()> {
        let mut message = BytesMut::new();
        write(&mut message).map_err(|error| {
            Error::invalid(format!("a text cannot be sent to PostgreSQL: {error}"))
        })?;
        with_stream!(&mut self.socket, it => it.write_all(&message).and_then(|()| it.flush()))
            .map_err(connection_lost_error)
    }

    /// The tag and the body of the next message. Returns `None` if no byte arrives for `timeout`;
    /// a part of a message is kept for the next call.
    pub fn receive(&mut self, timeout: Option<Duration>) -> Result<Option<(u8, Bytes)>> {
        loop {
            if let Some(&[tag, length @ ..]) = self.received.first_chunk::<HEADER_BYTES>() {
                let length = u32::from_be_bytes(length) as usize;
                if !(4..=MESSAGE_BYTES_MAX).contains(&length) {
                    return Err(unexpected_message_error(tag));
                }
                if self.received.len() > length {
                    self.received.advance(HEADER_BYTES);
                    return Ok(Some((tag, self.received.split_to(length - 4).freeze())));
                }
            }
            match self.read(timeout) {
                Ok(0) => return Err(connection_lost_error(ErrorKind::UnexpectedEof.into())),
                Ok(count) => self.received.extend_from_slice(&self.read_buffer[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if timeout.is_some() && is_timeout(&error) => return Ok(None),
                Err(error) => return Err(connection_lost_error(error)),
            }
        }
    }

    fn read(&mut self, timeout: Option<Duration>) -> io::Result<usize> {
        if timeout != Some(Duration::ZERO) {
            with_stream!(&self.socket, it.sock => it.set_read_timeout(timeout))?;
            return with_stream!(&mut self.socket, it => it.read(&mut self.read_buffer));
        }
        with_stream!(&self.socket, it.sock => it.set_nonblocking(true))?;
        let outcome = with_stream!(&mut self.socket, it => it.read(&mut self.read_buffer));
        with_stream!(&self.socket, it.sock => it.set_nonblocking(false))?;
        outcome
    }
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

/// The error for a failed read or write.
pub(super) fn connection_lost_error(error: io::Error) -> Error {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    if let Some(tls_error) = cause.and_then(tls::to_permanent_error) {
        return tls_error;
    }
    let detail = match error.kind() {
        ErrorKind::UnexpectedEof => "PostgreSQL has closed the connection".to_owned(),
        _ if is_timeout(&error) => "PostgreSQL does not respond in time".to_owned(),
        _ => format!("the connection to PostgreSQL has failed: {error}"),
    };
    Error::new(Code::Unavailable, detail)
}

/// The error for a message that is malformed, or that the protocol does not allow at this point.
pub(super) fn unexpected_message_error(tag: u8) -> Error {
    Error::invalid(format!(
        "the server has sent an unexpected message of type {:?}; check that the host and the port \
         are those of PostgreSQL",
        char::from(tag)
    ))
}
