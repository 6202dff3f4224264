//! Opens the connections of a client: over TCP, or through [`LocalConnector`] if the server has no address, because it is
//! another process that has a shared folder open.

use std::fmt::Debug;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::spawn_blocking;
use tonic::codegen::http::Uri;
use tonic::codegen::{Service, StdError};

use crate::client::connections::socket_activity::Sockets;
use crate::client::transport::BoxedFuture;
use crate::client::transport::write_coalescing::CoalescingStream;
use crate::database::Database;
use crate::error::{Code, Error, Result};

/// The bytes of a connection.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

/// Opens connections to a server.
pub trait LocalConnector: Debug + Send + Sync {
    /// Opens a connection. This may take long, so it runs on a thread of a runtime that may block.
    fn dial(&self) -> Result<Box<dyn ByteStream>>;
    /// Opens the files of the server's database read-only.
    fn open_read_only(&self) -> Result<Arc<Database>>;
    /// Releases what the connections needed. No further ones are opened.
    fn close(&self) -> Result<()>;
}

/// Opens connections for the HTTP/2 library, which adds TLS.
#[derive(Clone, Debug)]
pub(super) enum Dialer {
    /// Adds each new socket to the [`Sockets`].
    Network(HttpConnector, Arc<Sockets>),
    /// Does not keep the server's [`LocalConnector`] alive, because the library drops this later than the client.
    Local(Weak<dyn LocalConnector>),
}

impl Dialer {
    pub fn tcp(connect_timeout: Duration, sockets: Arc<Sockets>) -> Self {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(connect_timeout));
        Dialer::Network(connector, sockets)
    }
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<CoalescingStream<Box<dyn ByteStream>, ()>>;
    type Error = StdError;
    type Future = BoxedFuture<Result<Self::Response, StdError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, address: Uri) -> Self::Future {
        let dialer = self.clone();
        Box::pin(async move {
            let stream: Box<dyn ByteStream> = match dialer {
                Dialer::Network(mut connector, sockets) => {
                    Box::new(sockets.watch(connector.call(address).await?.into_inner()))
                }
                Dialer::Local(server) => {
                    let closed_error = || Error::new(Code::Closed, "the connection was closed");
                    spawn_blocking(move || server.upgrade().ok_or_else(closed_error)?.dial())
                        .await??
                }
            };
            Ok(TokioIo::new(CoalescingStream::new(stream, Arc::new(()))))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::sync::mpsc::{Sender, channel};

    use blockdb_proto::v1;

    use super::*;
    use crate::client::routes::CallDestination;
    use crate::client::transport::{ClientTransport, RetryPolicy, grpc_call_fn};

    /// A folder whose owner does not respond, except that the third connection finds no database.
    #[derive(Debug)]
    struct UnresponsiveFolder {
        dial_count: AtomicU32,
        dial_sender: Sender<()>,
    }

    impl LocalConnector for UnresponsiveFolder {
        fn dial(&self) -> Result<Box<dyn ByteStream>> {
            let _ = self.dial_sender.send(());
            Err(match self.dial_count.fetch_add(1, Ordering::Relaxed) {
                2 => Error::new(Code::NotFound, "there is no database"),
                _ => Error::new(Code::Unavailable, "no process answers"),
            })
        }

        fn open_read_only(&self) -> Result<Arc<Database>> {
            Err(Error::new(Code::NotFound, "there is no database"))
        }

        fn close(&self) -> Result<()> {
            Ok(())
        }
    }

    fn count_error_code(transport: &Arc<ClientTransport>, retry: RetryPolicy) -> Code {
        let count_call = grpc_call_fn!(count, v1::CountRequest::default());
        transport
            .call_blocking(transport.deadline(), retry, CallDestination::CURRENT_NODE, count_call)
            .unwrap_err()
            .code()
    }

    #[test]
    fn a_call_that_was_not_sent_is_repeated_unless_it_belongs_to_a_transaction() {
        for (retry, code) in [
            (RetryPolicy::Idempotent, Code::NotFound),
            (RetryPolicy::UntilSent, Code::NotFound),
            (RetryPolicy::UntilSentNoDeadline, Code::NotFound),
            (RetryPolicy::Never, Code::Unavailable),
        ] {
            let folder =
                UnresponsiveFolder { dial_count: AtomicU32::new(0), dial_sender: channel().0 };
            let transport =
                ClientTransport::local(Arc::new(folder), Duration::from_secs(60)).unwrap();
            assert_eq!(count_error_code(&Arc::new(transport), retry), code, "{retry:?}");
        }
    }

    #[test]
    fn a_call_that_is_repeated_ends_when_its_client_is_closed() {
        let (dial_sender, dial_receiver) = channel();
        let folder = UnresponsiveFolder { dial_count: AtomicU32::new(3), dial_sender };
        let transport =
            ClientTransport::local(Arc::new(folder), Duration::from_secs(3600)).unwrap();
        let transport = Arc::new(transport);
        std::thread::scope(|scope| {
            let call = scope.spawn(|| count_error_code(&transport, RetryPolicy::Idempotent));
            dial_receiver.recv().unwrap();
            transport.close().unwrap();
            assert_eq!(call.join().unwrap(), Code::Closed);
        });
    }
}
