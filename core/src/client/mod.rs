//! A server's database, as an implementation of [`Engine`](crate::api::engine::Engine) over gRPC.
//!
//! ```text
//!   Db::connect ──▶ engine ──▶ transport: one runtime, and connections to each address
//!                     │          ├─ a call is repeated after a temporary error if that is safe,
//!                     │          │  until the timeout
//!                     │          ├─ routes: a call on a collection goes to the leader of its group
//!                     │          ├─ completion: a caller blocks its thread, or needs none
//!                     │          ├─ driver: a caller that is alone reads and writes the socket itself
//!                     │          ├─ connections, pool: calls never wait for long streams
//!                     │          ├─ call_stream: short calls that follow one another share a stream
//!                     │          └─ dialing: the server is another process that has a shared folder open
//!                     ├─ batching: inserts, reads and proofs of several callers share gRPC calls
//!                     ├─ request_slots: each write has a request id, so a repeated one has one effect
//!                     ├─ multipart: long responses arrive in several messages
//!                     └─ verified: receipts are checked here, with the keys that this client trusts
//! ```
//!
//! Operations are async functions, and each caller waits for its own. Verified reads trust no statement of
//! the server without a proof. `session` has the transactions that a server keeps open, and `import` the bulk
//! inserts.

mod batching;
#[allow(clippy::module_inception, reason = "the file has the client itself")]
mod client;
mod completion;
mod connections;
pub(crate) mod dialing;
pub mod enclosing_transactions;
mod engine;
mod feed;
mod handshake;
pub mod identity;
mod import;
mod multipart;
mod named_operations;
pub mod pool;
pub mod reads;
pub mod request_slots;
mod routes;
mod security;
mod session;
pub mod status;
mod stream;
mod transport;
mod verified;
pub mod wire;

use std::sync::Arc;
use std::time::Duration;

use crate::api::db::Db;
use crate::database::Options;
use crate::error::Result;

pub use client::RemoteEngine;
use reads::Reads;
use security::SecurityOptions;
pub use security::{ClientSecurity, Credentials};
#[doc(hidden)]
pub use transport::call_stream;
pub use transport::write_coalescing::{CoalescingStream, ConnectionObserver};

/// How to reach a server.
///
/// ```no_run
/// use blockdb::{ConnectOptions, Db};
/// let db = Db::connect("http://127.0.0.1:7420")?;
/// let auditor = ConnectOptions::new().verifier_key("auditor.key").connect("http://127.0.0.1:7420")?;
/// let remote = ConnectOptions::new().token("app.token").ca("ca.crt").connect("https://db.example.com:7420")?;
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct ConnectOptions {
    timeout_ms: u64,
    /// How long connecting waits while no server listens, unless the timeout is shorter.
    startup_timeout: Duration,
    reads: Option<Reads>,
    security: SecurityOptions,
    /// The trusted keys, the state file, and the sources of files, time and randomness.
    local_options: Options,
}

impl Default for ConnectOptions {
    fn default() -> Self {
        ConnectOptions {
            timeout_ms: 30_000,
            startup_timeout: Duration::MAX,
            reads: None,
            security: SecurityOptions::default(),
            local_options: Options::new(),
        }
    }
}

impl ConnectOptions {
    /// The defaults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Timeout of a call, including its repetitions (default 30,000).
    pub fn timeout_ms(mut self, timeout_ms: u64) -> Self {
        self.timeout_ms = timeout_ms;
        self
    }

    /// Reports at once if no server listens at the address, for a person who may have mistyped it.
    #[doc(hidden)]
    pub fn impatient(self) -> Self {
        self.starts_within(Duration::ZERO)
    }

    /// Waits only for `time` while no server listens at the address.
    #[doc(hidden)]
    pub fn starts_within(mut self, time: Duration) -> Self {
        self.startup_timeout = time;
        self
    }

    /// Distributes reads over all given nodes of a cluster. `reads` sets how new their data must be. By
    /// default reads are linearizable, and the leader answers them.
    pub fn reads(mut self, reads: Reads) -> Self {
        self.reads = Some(reads);
        self
    }

    /// The client's token, or a file that contains it (default: `BLOCKDB_TOKEN`).
    pub fn token(mut self, token: &str) -> Self {
        self.security.token = Some(token.to_owned());
        self
    }

    /// The certificate authority that signed the server's certificate, as a PEM file or its content (default:
    /// `BLOCKDB_CA`, or else the authorities that this machine trusts).
    pub fn ca(mut self, authority: &str) -> Self {
        self.security.ca_pem_or_path = Some(authority.to_owned());
        self
    }

    /// PEM files with the client's certificate and its key, for servers that require one (default:
    /// `BLOCKDB_CLIENT_CERTIFICATE` and `BLOCKDB_CLIENT_KEY`).
    pub fn client_certificate(mut self, certificate: &str, key: &str) -> Self {
        self.security.certificate = Some((certificate.to_owned(), key.to_owned()));
        self
    }

    /// Reads the token and the certificates that these options name.
    #[doc(hidden)]
    pub fn security(&self) -> Result<ClientSecurity> {
        ClientSecurity::load(&self.security, &self.local_options.host.vfs)
    }

    /// [`Options::verifier_key`](crate::Options::verifier_key)
    pub fn verifier_key(mut self, key: &str) -> Self {
        self.local_options = self.local_options.verifier_key(key);
        self
    }

    /// [`Options::state`](crate::Options::state)
    pub fn state(mut self, path: impl Into<std::path::PathBuf>) -> Self {
        self.local_options = self.local_options.state(path);
        self
    }

    /// Connects to a server, and waits up to the timeout if it is still starting. `urls` may contain several
    /// addresses of one cluster, separated by commas, as in `http://a,b,c`; the first one that responds is used.
    /// With `?database=ID` at the end, servers of other databases refuse the client.
    /// Errors: `invalid_argument` for an invalid address, or if the addresses belong to different databases;
    /// `unavailable` if no server responds in time.
    pub fn connect(&self, urls: &str) -> Result<Db> {
        let trust = self.local_options.load_trust()?;
        let timeout = Duration::from_millis(self.timeout_ms.max(1));
        let random = &*self.local_options.host.random;
        let urls = split_addresses(urls).join(",");
        let remote = RemoteEngine::connect(
            &urls,
            timeout,
            self.reads,
            &self.security()?,
            random,
            self.startup_timeout,
        )?;
        Ok(Db { engine: Arc::new(remote), trust })
    }

    /// Like [`ConnectOptions::connect`], but does not wait: the first call connects. `security` is the result of
    /// [`ConnectOptions::security`], because a forked process may have given up the right to read those files.
    #[doc(hidden)]
    pub fn connect_later(&self, urls: &str, security: &ClientSecurity) -> Result<Db> {
        let trust = self.local_options.load_trust()?;
        let timeout = Duration::from_millis(self.timeout_ms.max(1));
        let transport = transport::ClientTransport::new(
            &split_addresses(urls).join(","),
            timeout,
            self.reads,
            security,
        )?;
        let remote =
            RemoteEngine::from_transport(Arc::new(transport), &*self.local_options.host.random);
        Ok(Db { engine: Arc::new(remote), trust })
    }
}

impl Db {
    /// Connects to a server with the default [`ConnectOptions`]. The result is used like a database from
    /// [`Db::open`].
    pub fn connect(urls: &str) -> Result<Db> {
        ConnectOptions::new().connect(urls)
    }
}

/// Splits a list of addresses that are separated by commas. Those without a scheme get the scheme of the first one.
pub fn split_addresses(urls: &str) -> Vec<String> {
    let split_urls = || urls.split(',').map(str::trim);
    let scheme =
        split_urls().next().and_then(|first| first.split_once("://")).map(|(scheme, _)| scheme);
    let with_scheme = |url: &str| match scheme {
        Some(scheme) if !url.contains("://") => format!("{scheme}://{url}"),
        _ => url.to_owned(),
    };
    split_urls().map(with_scheme).collect()
}

#[cfg(test)]
mod tests {
    use super::split_addresses;

    #[test]
    fn addresses_without_a_scheme_get_that_of_the_first() {
        assert_eq!(
            split_addresses("https://a, b:1,http://c"),
            ["https://a", "https://b:1", "http://c"]
        );
        assert_eq!(split_addresses("a,http://b"), ["a", "http://b"]);
    }
}
