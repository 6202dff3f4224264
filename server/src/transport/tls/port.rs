//! The TLS configuration of a port, and the certificates of the open connections to it. These certificates are checked
//! again and again: one may expire, or its authority may be replaced to exclude a stolen one.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::{Error, ServerConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::Tls;

/// How often the certificate of an open connection is checked.
const CHECKED_EVERY: Duration = Duration::from_secs(60);
/// How often a connection looks for new files.
const LOOK: Duration = Duration::from_secs(1);

/// How long the server waits for a client to read why it was refused.
const READ_WITHIN: Duration = Duration::from_secs(1);

/// The configuration of a port.
pub struct Port {
    /// Used for the handshake of each new connection.
    pub(super) config: Arc<ServerConfig>,
    /// The verifier of `config`. It is kept to check the certificates of open connections again.
    verifier: Arc<dyn ClientCertVerifier>,
    /// The certificates of the authority in PEM.
    authority: Vec<u8>,
}

impl fmt::Debug for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Port").field("verifier", &self.verifier).finish_non_exhaustive()
    }
}

impl Port {
    /// A port whose handshakes check the certificates of clients with `verifier`.
    pub fn new(
        config: ServerConfig,
        verifier: Arc<dyn ClientCertVerifier>,
        authority: &[u8],
    ) -> Self {
        Port { config: Arc::new(config), verifier, authority: authority.to_vec() }
    }

    /// Performs the handshake of a new connection.
    pub async fn accept(
        self: Arc<Self>,
        stream: TcpStream,
    ) -> io::Result<(Box<TlsStream<TcpStream>>, Peer)> {
        match TlsAcceptor::from(self.config.clone()).accept(stream).into_fallible().await {
            Ok(stream) => {
                let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
                let peer = Peer::new(certificates.to_vec(), self);
                Ok((Box::new(stream), peer))
            }
            Err((error, stream)) => {
                end(stream).await;
                Err(error)
            }
        }
    }

    fn check(&self, certificates: &[CertificateDer<'_>]) -> Result<(), Error> {
        match certificates.split_first() {
            _ if !self.verifier.client_auth_mandatory() => Ok(()),
            None => Err(Error::NoCertificatesPresented),
            Some((own, others)) => {
                self.verifier.verify_client_cert(own, others, UnixTime::now()).map(drop)
            }
        }
    }
}

/// Closes a connection after a failed handshake. If the server did not read the client's last bytes, the system would
/// reset the connection, and the client would not get the alert with the reason.
async fn end(mut stream: TcpStream) {
    // The client may have disconnected.
    let _ = stream.shutdown().await;
    let mut bytes = [0; 1024];
    let read = async { while stream.read(&mut bytes).await.is_ok_and(|count| count > 0) {} };
    let _ = timeout(READ_WITHIN, read).await;
}

/// The result of checking an open connection.
#[derive(Clone, Debug, PartialEq)]
pub enum Judged {
    /// It may continue.
    Valid,
    /// The server has another authority now. The client has to check it, so the connection ends after its running
    /// requests.
    Replaced,
    /// The client's certificate is not accepted any more.
    Refused(Error),
}

/// The other side of an open connection.
#[derive(Debug)]
pub struct Peer {
    certificates: Vec<CertificateDer<'static>>,
    port: Arc<Port>,
    checked: Instant,
}

impl Peer {
    /// A client with these certificates, which was accepted with `port`.
    pub fn new(certificates: Vec<CertificateDer<'static>>, port: Arc<Port>) -> Self {
        Peer { certificates, port, checked: Instant::now() }
    }

    /// Checks the connection with the `newest` configuration, if that has changed or a minute has passed.
    pub fn judge(&mut self, newest: Option<Arc<Port>>) -> Judged {
        let Some(newest) = newest else { return Judged::Valid };
        if Arc::ptr_eq(&self.port, &newest) && self.checked.elapsed() < CHECKED_EVERY {
            return Judged::Valid;
        }
        let is_replaced = self.port.authority != newest.authority;
        self.port = newest;
        self.checked = Instant::now();
        match self.port.check(&self.certificates) {
            Err(error) => Judged::Refused(error),
            Ok(()) if is_replaced => Judged::Replaced,
            Ok(()) => Judged::Valid,
        }
    }

    /// Waits until the certificate of another node is not accepted any more. Returns the reason.
    pub async fn refused_by_nodes(mut self, tls: &Tls) -> Error {
        loop {
            sleep(LOOK).await;
            if let Judged::Refused(error) = self.judge(tls.nodes.load_full()) {
                return error;
            }
        }
    }
}
