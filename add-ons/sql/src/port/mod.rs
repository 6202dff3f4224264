//! The server for the PostgreSQL protocol, version 3.0. Messages and comments call it "the port".
//!
//! ```text
//!   listener ──▶ login: TLS, token ──▶ connection: simple and extended queries ──▶ query::Session
//!                                         ├─ parameters: values of the client
//!                                         └─ cursor, copy: rows for the client
//! ```
//!
//! pgwire encodes the messages and negotiates TLS. Its handlers are not used: they collect all rows of a portal in memory,
//! cannot cancel a query that sends rows, and accept messages of a gigabyte before the login.

mod connection;
mod copy;
mod cursor;
mod encoding;
mod login;
mod parameters;
mod wire;

pub use copy::CopyOut;

use std::collections::HashMap;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use blockdb::{Code, Error};
use parking_lot::Mutex;
use pgwire::tokio::TlsAcceptor;
use pgwire::tokio::tokio_rustls::rustls::pki_types::pem::PemObject;
use pgwire::tokio::tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use pgwire::tokio::tokio_rustls::rustls::{self, ServerConfig};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::args::{Args, Format};
use crate::failure::{SqlError, SqlResult};
use crate::limits::PENDING_LOGINS_MAX;
use crate::query::QueryEngine;
use crate::source::{DatabaseSource, read_argument_file};

/// Pause after a failed `accept`, for example without free file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Connections that the system keeps until they are accepted.
const BACKLOG: u32 = 1024;

/// The number of a connection and its secret, which a cancel request must name.
type CancelKey = (i32, i32);

/// What all connections share.
pub struct PgServer {
    address: SocketAddr,
    format: Format,
    engine: Arc<QueryEngine>,
    source: DatabaseSource,
    /// Whether the server requires tokens.
    needs_token: bool,
    tls: Option<ReloadingCertificate>,
    connections_max: u16,
    connection_permits: Arc<Semaphore>,
    /// For each connection, the signal that cancels its current request.
    cancel_tokens: Mutex<HashMap<CancelKey, CancellationToken>>,
}

impl PgServer {
    /// Checks the settings and the database. Blocks.
    pub fn new(
        args: &Args,
        address: SocketAddr,
        engine: Arc<QueryEngine>,
    ) -> SqlResult<Arc<PgServer>> {
        // The client of BlockDB would use this token for connections without their own.
        if std::env::var_os("BLOCKDB_TOKEN").is_some_and(|token| !token.is_empty()) {
            let detail = "BLOCKDB_TOKEN is set, but the port only uses the tokens of its clients; \
                          remove the variable";
            return Err(Error::invalid(detail).into());
        }
        let tls = args.certs.as_deref().map(ReloadingCertificate::new).transpose()?;
        let source = DatabaseSource::new(args)?;
        let needs_token = database_requires_token(&source)?;
        check_address(address, needs_token, tls.is_some())?;
        Ok(Arc::new(PgServer {
            address,
            format: args.output,
            engine,
            source,
            needs_token,
            tls,
            connections_max: args.connections,
            connection_permits: Arc::new(Semaphore::new(args.connections.into())),
            cancel_tokens: Mutex::default(),
        }))
    }

    /// Accepts connections until the process is asked to end.
    pub async fn serve(self: Arc<Self>) -> SqlResult<()> {
        let listener = listen(self.address).map_err(|error| {
            Error::new(Code::Unavailable, format!("cannot listen at {}: {error}", self.address))
        })?;
        let address = listener.local_addr()?;
        let line = match self.format {
            Format::Json => serde_json::json!({ "listen": address.to_string() }).to_string(),
            Format::Table => format!("listening for PostgreSQL clients at {address}"),
        };
        writeln!(std::io::stdout(), "{line}")?;
        tokio::select! {
            signal_result = wait_for_shutdown_signal() => Ok(signal_result?),
            () = self.accept(listener) => Ok(()),
        }
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let login_permits = Arc::new(Semaphore::new(PENDING_LOGINS_MAX));
        while let Ok(login_permit) = login_permits.clone().acquire_owned().await {
            match listener.accept().await {
                Ok((socket, _)) => {
                    drop(tokio::spawn(login::serve(self.clone(), socket, login_permit)))
                }
                Err(error) => {
                    warn(&format!("a connection cannot be accepted: {error}"));
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }
}

fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // On Windows, this option would let other processes take the address.
    socket.set_reuseaddr(cfg!(unix))?;
    // Connections inherit it. Otherwise a client whose machine has vanished would keep its place for ever.
    socket.set_keepalive(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

async fn wait_for_shutdown_signal() -> std::io::Result<()> {
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            interrupted = tokio::signal::ctrl_c() => interrupted,
            _ = terminate.recv() => Ok(()),
        }
    }
    #[cfg(not(unix))]
    tokio::signal::ctrl_c().await
}

fn warn(message: &str) {
    // The port must continue if standard error is closed.
    let _ =
        writeln!(std::io::stderr(), "warning: {}", crate::output::escape_control_chars(message));
}

/// Whether the database refuses a client without a token. Blocks.
fn database_requires_token(source: &DatabaseSource) -> SqlResult<bool> {
    match source.open(None) {
        Ok(_) => Ok(false),
        Err(failure) if failure.code == Code::Unauthenticated => Ok(true),
        Err(failure) => Err(failure),
    }
}

/// Other machines may only connect with TLS and a token.
fn check_address(address: SocketAddr, needs_token: bool, has_tls: bool) -> SqlResult<()> {
    let remedy = match (needs_token, has_tls) {
        _ if address.ip().is_loopback() => return Ok(()),
        (true, true) => return Ok(()),
        (true, false) => "their tokens would not be encrypted; add --certs FOLDER",
        (false, _) => "the database requires no token; use a server with --auth",
    };
    let detail =
        format!("other machines can reach {address}, but {remedy}, or listen at 127.0.0.1");
    Err(Error::invalid(detail).into())
}

/// The certificate of the port. Its files are read for each connection, so that a renewed one is used at once.
struct ReloadingCertificate {
    folder: std::path::PathBuf,
    last_valid_acceptor: Mutex<TlsAcceptor>,
}

impl ReloadingCertificate {
    fn new(folder: &Path) -> SqlResult<ReloadingCertificate> {
        Ok(ReloadingCertificate {
            folder: folder.to_owned(),
            last_valid_acceptor: Mutex::new(load_tls_acceptor(folder)?),
        })
    }

    /// While the files are being replaced or are invalid, the last certificate stays in use.
    fn current_acceptor(&self) -> TlsAcceptor {
        match load_tls_acceptor(&self.folder) {
            Ok(renewed) => *self.last_valid_acceptor.lock() = renewed,
            Err(failure) => warn(&format!("{failure}; the earlier certificate stays in use")),
        }
        self.last_valid_acceptor.lock().clone()
    }
}

/// TLS 1.3 is the only version, as for the server of BlockDB.
fn load_tls_acceptor(folder: &Path) -> SqlResult<TlsAcceptor> {
    let invalid_certificate_error = |error: &dyn std::fmt::Display| -> SqlError {
        Error::invalid(format!("the certificate in {} is invalid: {error}", folder.display()))
            .into()
    };
    let (chain, key) = (
        read_argument_file(&folder.join("server.crt"))?,
        read_argument_file(&folder.join("server.key"))?,
    );
    let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<Vec<_>, _>>();
    let chain = chain.map_err(|error| invalid_certificate_error(&error))?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
        .map_err(|error| invalid_certificate_error(&error))?;
    #[allow(deprecated, reason = "as the server; the alternative, aws-lc-rs, needs CMake")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
        .map_err(|error| invalid_certificate_error(&error))?;
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

#[cfg(test)]
mod tests {
    use super::check_address;

    #[test]
    fn other_machines_need_tls_and_tokens() {
        for (needs_token, has_tls) in [(false, false), (false, true), (true, false), (true, true)] {
            let check =
                |address: &str| check_address(address.parse().unwrap(), needs_token, has_tls);
            assert!(check("127.0.0.1:5432").is_ok() && check("[::1]:5432").is_ok());
            assert_eq!(check("0.0.0.0:5432").is_ok(), needs_token && has_tls);
            assert_eq!(check("[::]:5432").is_ok(), needs_token && has_tls);
        }
    }
}
