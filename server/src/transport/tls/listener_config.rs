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

use super::TlsConfigs;

/// How often the certificate of an open connection is checked.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How often a connection looks for new files.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long the server waits for a client to read why it was refused.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The configuration of a port.
pub struct TlsListenerConfig {
    /// Used for the handshake of each new connection.
    pub(super) config: Arc<ServerConfig>,
    /// The verifier of `config`. It is kept to check the certificates of open connections again.
    verifier: Arc<dyn ClientCertVerifier>,
    /// The certificates of the authority in PEM.
    authority_pem: Vec<u8>,
}

impl fmt::Debug for TlsListenerConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsListenerConfig")
            .field("verifier", &self.verifier)
            .finish_non_exhaustive()
    }
}

impl TlsListenerConfig {
    /// A port whose handshakes check the certificates of clients with `verifier`.
    pub fn new(
        config: ServerConfig,
        verifier: Arc<dyn ClientCertVerifier>,
        authority: &[u8],
    ) -> Self {
        TlsListenerConfig { config: Arc::new(config), verifier, authority_pem: authority.to_vec() }
    }

    /// Performs the handshake of a new connection.
    pub async fn accept(
        self: Arc<Self>,
        stream: TcpStream,
    ) -> io::Result<(Box<TlsStream<TcpStream>>, TlsPeer)> {
        match TlsAcceptor::from(self.config.clone()).accept(stream).into_fallible().await {
            Ok(stream) => {
                let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
                let peer = TlsPeer::new(certificates.to_vec(), self);
                Ok((Box::new(stream), peer))
            }
            Err((error, stream)) => {
                drain_and_close(stream).await;
                Err(error)
            }
        }
    }

    fn verify_client_certificates(&self, certificates: &[CertificateDer<'_>]) -> Result<(), Error> {
        match certificates.split_first() {
            _ if !self.verifier.client_auth_mandatory() => Ok(()),
            None => Err(Error::NoCertificatesPresented),
            Some((end_entity, intermediates)) => self
                .verifier
                .verify_client_cert(end_entity, intermediates, UnixTime::now())
                .map(drop),
        }
    }
}

/// Closes a connection after a failed handshake. If the server did not read the client's last bytes, the system would
/// reset the connection, and the client would not get the alert with the reason.
async fn drain_and_close(mut stream: TcpStream) {
    // The client may have disconnected.
    let _ = stream.shutdown().await;
    let mut bytes = [0; 1024];
    let read = async { while stream.read(&mut bytes).await.is_ok_and(|count| count > 0) {} };
    let _ = timeout(DRAIN_TIMEOUT, read).await;
}

/// The result of checking an open connection.
#[derive(Clone, Debug, PartialEq)]
pub enum CertificateCheckResult {
    /// It may continue.
    Valid,
    /// The server has another authority now. The client has to check it, so the connection ends after its running
    /// requests.
    AuthorityReplaced,
    /// The client's certificate is not accepted any more.
    Refused(Error),
}

/// The other side of an open connection.
#[derive(Debug)]
pub struct TlsPeer {
    certificates: Vec<CertificateDer<'static>>,
    listener_config: Arc<TlsListenerConfig>,
    checked_at: Instant,
}

impl TlsPeer {
    /// A client with these certificates, which was accepted with `listener_config`.
    pub fn new(
        certificates: Vec<CertificateDer<'static>>,
        listener_config: Arc<TlsListenerConfig>,
    ) -> Self {
        TlsPeer { certificates, listener_config, checked_at: Instant::now() }
    }

    /// Checks the connection with the `newest` configuration, if that has changed or a minute has passed.
    pub fn recheck(&mut self, newest: Option<Arc<TlsListenerConfig>>) -> CertificateCheckResult {
        let Some(newest) = newest else { return CertificateCheckResult::Valid };
        if Arc::ptr_eq(&self.listener_config, &newest)
            && self.checked_at.elapsed() < RECHECK_INTERVAL
        {
            return CertificateCheckResult::Valid;
        }
        let is_authority_replaced = self.listener_config.authority_pem != newest.authority_pem;
        self.listener_config = newest;
        self.checked_at = Instant::now();
        match self.listener_config.verify_client_certificates(&self.certificates) {
            Err(error) => CertificateCheckResult::Refused(error),
            Ok(()) if is_authority_replaced => CertificateCheckResult::AuthorityReplaced,
            Ok(()) => CertificateCheckResult::Valid,
        }
    }

    /// Waits until the certificate of another node is not accepted any more. Returns the reason.
    pub async fn wait_until_certificate_refused(mut self, tls: &TlsConfigs) -> Error {
        loop {
            sleep(POLL_INTERVAL).await;
            if let CertificateCheckResult::Refused(error) =
                self.recheck(tls.node_listener_config.load_full())
            {
                return error;
            }
        }
    }
}
