//! A witness: a small server that cosigns the checkpoints of logs, after it has checked that each log only grew (C2SP
//! tlog-witness).
//!
//! ```text
//!   add-checkpoint ─▶ service ─▶ Submission: is it signed by a key in logs.rs?
//!                                     │
//!                                     ▼
//!                       store: compare with the last checkpoint ─▶ store and sync ─▶ cosignature
//! ```
//!
//! It needs no TLS and no tokens, because requests and responses are signed.

mod accepted_logs;
mod key;
mod log_successions;
mod service;
mod store;

use std::convert::Infallible;
use std::fs::File;
use std::io::Read;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::IntoResponse;
use blockdb::proof::VerifierKey;
use blockdb::unstable::system::Host;
use blockdb::{Code, Error, Result};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tower::ServiceExt;

pub use accepted_logs::AcceptedLogs;
use service::{WitnessService, router};
pub use store::WitnessStore;

/// Open connections. Further ones are closed.
const CONNECTIONS_MAX: usize = 1024;
/// Time from the end of a response, or from the beginning of a connection, to the end of the next header.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time from the end of a header to the response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which a connection is closed, once its current request is complete. A client that does not read its
/// responses would otherwise hold it for ever.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(600);
/// Pause after a failed accept, for example because the process has no free file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Size of the file with the accepted logs.
const LOGS_FILE_BYTES_MAX: u64 = 1 << 20;

/// How to run a witness.
#[derive(Clone, Debug)]
pub struct WitnessOptions {
    /// The folder with its state. It is created if it is missing.
    pub dir: PathBuf,
    /// The name of a new witness, a URL without the scheme, such as `witness.example.com`.
    pub name: Option<String>,
    /// The file with the accepted logs. [`AcceptedLogs::parse`] reads it.
    pub logs: String,
    /// Address and port to listen on.
    pub listen: String,
}

/// A running witness. Dropping it closes its port and all connections.
#[derive(Debug)]
pub struct Witness {
    address: SocketAddr,
    service: Arc<WitnessService>,
    accepted_logs_path: String,
    /// The content of the file with the logs.
    accepted_logs_text: Vec<u8>,
    accept_task: JoinHandle<()>,
}

/// Returns the public keys of the witness in `dir`, Ed25519 first. Creates a new witness if there is none.
pub fn verifier_keys(dir: &Path, name: Option<&str>) -> Result<Vec<VerifierKey>> {
    Ok(store::verifier_keys(&Host::real(), dir, name)?.to_vec())
}

impl Witness {
    /// Starts a witness on the current runtime.
    pub async fn start(options: &WitnessOptions, host: &Host) -> Result<Witness> {
        let logs_text = read_accepted_logs_file(&options.logs)?;
        let logs = parse_accepted_logs(&options.logs, &logs_text)?;
        let store = WitnessStore::open(host, &options.dir, options.name.as_deref())?;
        let listen = &options.listen;
        let listener = TcpListener::bind(listen).await.map_err(|error| {
            Error::new(Code::Unavailable, format!("cannot listen on {listen}: {error}"))
        })?;
        let address = listener.local_addr().map_err(|error| {
            Error::new(Code::Unavailable, format!("cannot listen on {listen}: {error}"))
        })?;
        let service = Arc::new(WitnessService { store, logs: ArcSwap::from_pointee(logs) });
        let accept_task = tokio::spawn(accept_connections(listener, router(service.clone())));
        Ok(Witness {
            address,
            service,
            accepted_logs_path: options.logs.clone(),
            accepted_logs_text: logs_text,
            accept_task,
        })
    }

    /// The address on which it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Its public keys: Ed25519, then ML-DSA-44.
    pub fn verifier_keys(&self) -> &[VerifierKey] {
        self.service.store.verifier_keys()
    }

    /// Closes the port and all connections, and waits until the folder is released.
    pub async fn stop(mut self) {
        self.accept_task.abort();
        // The task ends by the abort, which is not a failure.
        let _ = (&mut self.accept_task).await;
        while Arc::strong_count(&self.service) > 1 {
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Reads the file with the logs again, if it has changed. After an error the earlier logs stay in use.
    pub fn reload(&mut self) {
        // A file that is being replaced can be missing for a moment.
        let Ok(text) = read_accepted_logs_file(&self.accepted_logs_path) else { return };
        if text == self.accepted_logs_text {
            return;
        }
        match parse_accepted_logs(&self.accepted_logs_path, &text) {
            Ok(logs) => {
                self.service.logs.store(Arc::new(logs));
                tracing::info!("the accepted logs were read again");
            }
            Err(error) => tracing::error!(%error, "the earlier logs stay in use"),
        }
        self.accepted_logs_text = text;
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        self.accept_task.abort();
    }
}

/// Reads the file with the accepted logs.
#[allow(clippy::disallowed_methods, reason = "a file of the operator's, not the witness's")]
fn read_accepted_logs_file(path: &str) -> Result<Vec<u8>> {
    let to_error =
        |error| Error::invalid(format!("logs: the file {path:?} cannot be read: {error}"));
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(to_error)?;
    file.take(LOGS_FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(to_error)?;
    match bytes.len() as u64 > LOGS_FILE_BYTES_MAX {
        true => Err(Error::too_large("logs", bytes.len() as u64, LOGS_FILE_BYTES_MAX)),
        false => Ok(bytes),
    }
}

fn parse_accepted_logs(file: &str, text: &[u8]) -> Result<AcceptedLogs> {
    let logs =
        blockdb::unstable::text::decode_text(text).and_then(|text| AcceptedLogs::parse(&text));
    logs.map_err(|error| Error::invalid(format!("{file}: {}", error.detail())))
}

/// Accepts connections until the future is dropped, which closes all of them.
async fn accept_connections(listener: TcpListener, router: Router) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            // Remove a closed connection from the set.
            Some(_) = connections.join_next() => continue,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "a connection could not be accepted");
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let Ok(permit) = permits.clone().try_acquire_owned() else {
            tracing::warn!("too many connections; one was closed");
            continue;
        };
        let router = router.clone();
        connections.spawn(async move {
            serve(stream, router).await;
            drop(permit);
        });
    }
}

/// Serves one connection to its end.
async fn serve(stream: TcpStream, router: Router) {
    let handler = service_fn(move |request: Request<Incoming>| {
        let handler = router.clone().oneshot(request.map(Body::new));
        async move {
            let response = match timeout(REQUEST_TIMEOUT, handler).await {
                Ok(outcome) => outcome.unwrap_or_else(|never| match never {}),
                Err(_) => StatusCode::REQUEST_TIMEOUT.into_response(),
            };
            Ok::<_, Infallible>(response)
        }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), handler));
    let result = match timeout(CONNECTION_LIFETIME, connection.as_mut()).await {
        Ok(result) => result,
        Err(_) => {
            connection.as_mut().graceful_shutdown();
            // A client that does not read its response is disconnected.
            timeout(REQUEST_TIMEOUT, connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "a connection failed");
    }
}
