//! TLS for clients and between nodes. Certificates are PEM files. They are read again while the server runs, so that
//! new connections use renewed certificates.

#[cfg(feature = "authority")]
pub mod authority;
mod expiry;
mod port;
mod x509;

use std::fmt;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use blockdb::hosting::node::peers::{NODE_NAME, NodeCertificate};
use blockdb::{Error, Result};
use blockdb_storage::https::provider;
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::config::{TlsSettings, read_file};
use expiry::Expiry;
pub use port::{Judged, Peer, Port};
pub use x509::names_of;

/// HTTP/2 first: gRPC needs it.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The TLS configurations in force. `renew` replaces each of them atomically, and readers take no lock.
pub struct Tls {
    /// For clients; `None` if they connect unencrypted.
    pub clients: ArcSwapOption<Port>,
    /// For other nodes of the cluster; `None` if they connect unencrypted.
    pub nodes: ArcSwapOption<Port>,
    /// The identity of this node.
    pub node: Arc<ArcSwapOption<NodeCertificate>>,
    /// For requests that are forwarded to the leader.
    pub forwarding: ArcSwap<ClientConfig>,
    /// The files as they were read last.
    read: ArcSwap<Files>,
    /// When the certificates in use expire, for the alert. `take_over` replaces them with the
    /// configurations.
    expiries: ArcSwap<Vec<Expiry>>,
    /// Why the newest files are not in use.
    failure: ArcSwapOption<String>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("clients", &self.clients.load().is_some())
            .finish_non_exhaustive()
    }
}

/// The content of all files, each empty if it is not configured.
#[derive(Clone, Default, PartialEq, Eq)]
struct Files {
    /// The certificate chain for the port of the clients, in PEM.
    certificate: Vec<u8>,
    /// The private key of `certificate`.
    key: Vec<u8>,
    /// The authority that signs the certificates of clients and nodes.
    authority: Vec<u8>,
    /// The certificate with which this node accepts other nodes, and connects to them.
    node_certificate: Vec<u8>,
    /// The private key of `node_certificate`.
    node_key: Vec<u8>,
    /// The setting `tls.client_certificates`. It is here so that its change also rebuilds the
    /// configurations.
    demands_certificates: bool,
}

impl Files {
    fn read(settings: &TlsSettings) -> Result<Files> {
        let read = |name: &str, path: &str| match path.is_empty() {
            true => Ok(Vec::new()),
            // An empty file would turn TLS off.
            false => match blockdb::hosting::text::decode_pem(&read_file(name, path)?) {
                bytes if bytes.is_empty() => Err(unusable(name, "the file is empty")),
                bytes => Ok(bytes),
            },
        };
        Ok(Files {
            certificate: read("tls.certificate", &settings.certificate)?,
            key: read("tls.key", &settings.key)?,
            authority: read("tls.authority", &settings.authority)?,
            node_certificate: read("tls.node_certificate", &settings.node_certificate)?,
            node_key: read("tls.node_key", &settings.node_key)?,
            demands_certificates: settings.client_certificates,
        })
    }
}

fn unusable(name: &str, cause: impl fmt::Display) -> Error {
    Error::invalid(format!("{name} cannot be used: {cause}"))
}

fn certificates(name: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let found = found.map_err(|error| unusable(name, error))?;
    match found.is_empty() {
        true => Err(unusable(name, "it contains no certificate in PEM")),
        false => Ok(found),
    }
}

fn key(name: &str, pem: &[u8]) -> Result<PrivateKeyDer<'static>> {
    PrivateKeyDer::from_pem_slice(pem).map_err(|error| unusable(name, error))
}

fn roots(name: &str, pem: &[u8]) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(name, pem)? {
        roots.add(certificate).map_err(|error| unusable(name, error))?;
    }
    Ok(roots)
}

fn server(
    names: [&str; 2],
    identity: [&[u8]; 2],
    authority: &[u8],
    demands_certificates: bool,
) -> Result<Arc<Port>> {
    let builder = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| unusable("TLS 1.3", error))?;
    let verifier = match demands_certificates {
        false => WebPkiClientVerifier::no_client_auth(),
        true => {
            let roots = Arc::new(roots("tls.authority", authority)?);
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider()).build();
            verifier.map_err(|error| unusable("tls.authority", error))?
        }
    };
    let builder = builder.with_client_cert_verifier(verifier.clone());
    let certificates = certificates(names[0], identity[0])?;
    let mut config = builder
        .with_single_cert(certificates, key(names[1], identity[1])?)
        .map_err(|error| unusable(names[0], error))?;
    config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    // Each connection needs a full handshake. A resumed session would accept a certificate that has expired since.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(Port::new(config, verifier, authority)))
}

fn forwarding(files: &Files) -> Result<Arc<ClientConfig>> {
    let mut roots = match files.authority.is_empty() {
        true => RootCertStore::empty(),
        false => roots("tls.authority", &files.authority)?,
    };
    if !files.node_certificate.is_empty() {
        // The certificates for clients may be from a public authority.
        let found = rustls_native_certs::load_native_certs();
        for error in found.errors {
            tracing::warn!(%error, "some certificate authorities of this machine cannot be read");
        }
        roots.add_parsable_certificates(found.certs);
    }
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| unusable("TLS 1.3", error))?
        .with_root_certificates(roots);
    if files.node_certificate.is_empty() {
        return Ok(Arc::new(builder.with_no_client_auth()));
    }
    let certificates = certificates("tls.node_certificate", &files.node_certificate)?;
    let config = builder.with_client_auth_cert(certificates, key("tls.node_key", &files.node_key)?);
    Ok(Arc::new(config.map_err(|error| unusable("tls.node_certificate", error))?))
}

impl Tls {
    /// Reads the files that `settings` name.
    pub fn new(settings: &TlsSettings) -> Result<Tls> {
        let tls = Tls {
            clients: ArcSwapOption::default(),
            nodes: ArcSwapOption::default(),
            node: Arc::default(),
            forwarding: ArcSwap::new(forwarding(&Files::default())?),
            read: ArcSwap::default(),
            expiries: ArcSwap::default(),
            failure: ArcSwapOption::default(),
        };
        tls.renew(settings)?;
        Ok(tls)
    }

    /// Reads the files again. Returns whether they have changed. After an error the earlier ones stay in use.
    pub fn renew(&self, settings: &TlsSettings) -> Result<bool> {
        let renewed = self.take_over(settings);
        self.failure.store(renewed.as_ref().err().map(|error| Arc::new(error.to_string())));
        renewed
    }

    /// Why the newest files are not in use.
    pub fn failure(&self) -> Option<Arc<String>> {
        self.failure.load_full()
    }

    /// A message for operators if a certificate cannot be used, or expires within `days`. `now_s` is the current time
    /// in seconds since the epoch.
    pub fn warning(&self, now_s: u64, days: u32) -> Option<String> {
        let failure =
            self.failure().map(|why| format!("the earlier certificates stay in use: {why}"));
        let expiries = self.expiries.load();
        failure.or_else(|| expiries.iter().find_map(|expiry| expiry.warning(now_s, days)))
    }

    fn take_over(&self, settings: &TlsSettings) -> Result<bool> {
        let files = Files::read(settings)?;
        let before = self.read.load();
        if **before == files {
            return Ok(false);
        }
        let ends = |had: &[u8], has: &[u8]| !had.is_empty() && has.is_empty();
        if ends(&before.certificate, &files.certificate)
            || ends(&before.node_certificate, &files.node_certificate)
        {
            return Err(Error::invalid(
                "TLS cannot be turned off while the server runs; restart it",
            ));
        }
        // Build all configurations before one is stored, so that an error changes nothing.
        let clients = match files.certificate.is_empty() {
            true => None,
            false => {
                let identity = [&files.certificate[..], &files.key];
                let names = ["tls.certificate", "tls.key"];
                Some(server(names, identity, &files.authority, files.demands_certificates)?)
            }
        };
        let (nodes, node) = match files.node_certificate.is_empty() {
            true => (None, None),
            false => {
                let names = ["tls.node_certificate", "tls.node_key"];
                let identity = [&files.node_certificate[..], &files.node_key];
                let node = NodeCertificate {
                    authority: files.authority.clone(),
                    certificate: files.node_certificate.clone(),
                    key: files.node_key.clone(),
                };
                (Some(server(names, identity, &files.authority, true)?), Some(Arc::new(node)))
            }
        };
        let mut expiries = Vec::new();
        for (name, pem) in [
            ("tls.certificate", &files.certificate),
            ("tls.node_certificate", &files.node_certificate),
            ("tls.authority", &files.authority),
        ] {
            if !pem.is_empty() {
                let all = certificates(name, pem)?;
                expiries.extend(all.iter().filter_map(|one| Expiry::of(name, one)));
            }
        }
        self.forwarding.store(forwarding(&files)?);
        self.expiries.store(Arc::new(expiries));
        self.clients.store(clients);
        self.nodes.store(nodes);
        self.node.store(node);
        self.read.store(Arc::new(files));
        Ok(true)
    }
}

/// Refuses a client certificate that does not belong to a node. The authority may have signed certificates of clients
/// too.
pub fn check_node(certificates: Option<&[CertificateDer<'_>]>) -> Result<(), rustls::Error> {
    let missing = || rustls::Error::General("the other side has no certificate".to_owned());
    let certificate = certificates.and_then(<[_]>::first).ok_or_else(missing)?;
    let name = ServerName::try_from(NODE_NAME).map_err(|_| missing())?;
    verify_server_name(&ParsedCertificate::try_from(certificate)?, &name)
}

#[cfg(test)]
mod tests;
