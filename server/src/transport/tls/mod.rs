//! TLS for clients and between nodes. Certificates are PEM files. They are read again while the server runs, so that
//! new connections use renewed certificates.

pub mod authority;
mod expiry;
mod listener_config;
mod x509;

use std::fmt;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use blockdb::unstable::node::peers::{NODE_DNS_NAME, NodeCertificate};
use blockdb::{Error, Result};
use blockdb_storage::https::crypto_provider;
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::config::{TlsSettings, read_file};
use expiry::CertificateExpiry;
pub use listener_config::{CertificateCheckResult, TlsListenerConfig, TlsPeer};
pub use x509::{has_issuer_in, subject_alt_names};

/// HTTP/2 first: gRPC needs it.
const ALPN_PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The TLS configurations in force. `reload_if_changed` replaces each of them atomically, and readers take no lock.
pub struct TlsConfigs {
    /// For clients; `None` if they connect unencrypted.
    pub client_tls_config: ArcSwapOption<TlsListenerConfig>,
    /// For other nodes of the cluster; `None` if they connect unencrypted.
    pub node_listener_config: ArcSwapOption<TlsListenerConfig>,
    /// The identity of this node.
    pub node_certificate: Arc<ArcSwapOption<NodeCertificate>>,
    /// For requests that are forwarded to the leader.
    pub forwarding_client: ArcSwap<ClientConfig>,
    /// The files as they were read last.
    loaded_files: ArcSwap<PemFiles>,
    /// When the certificates in use expire, for the alert. `reload_files` replaces them with the
    /// configurations.
    expiries: ArcSwap<Vec<CertificateExpiry>>,
    /// Why the newest files are not in use.
    reload_error: ArcSwapOption<String>,
}

impl fmt::Debug for TlsConfigs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsConfigs")
            .field("clients", &self.client_tls_config.load().is_some())
            .finish_non_exhaustive()
    }
}

/// The content of all files, each empty if it is not configured.
#[derive(Clone, Default, PartialEq, Eq)]
struct PemFiles {
    /// The certificate chain for the port of the clients, in PEM.
    certificate: Vec<u8>,
    /// The private key of `certificate`.
    key: Vec<u8>,
    /// The authority that signs the certificates of clients and nodes.
    ca_certificates: Vec<u8>,
    /// The certificate with which this node accepts other nodes, and connects to them.
    node_certificate: Vec<u8>,
    /// The private key of `node_certificate`.
    node_key: Vec<u8>,
    /// The setting `tls.client_certificates`. It is here so that its change also rebuilds the
    /// configurations.
    requires_client_certificates: bool,
}

impl PemFiles {
    fn read(settings: &TlsSettings) -> Result<PemFiles> {
        let read = |name: &str, path: &str| match path.is_empty() {
            true => Ok(Vec::new()),
            // An empty file would turn TLS off.
            false => match blockdb::unstable::text::decode_pem(&read_file(name, path)?) {
                bytes if bytes.is_empty() => Err(unusable_file_error(name, "the file is empty")),
                bytes => Ok(bytes),
            },
        };
        Ok(PemFiles {
            certificate: read("tls.certificate", &settings.certificate)?,
            key: read("tls.key", &settings.key)?,
            ca_certificates: read("tls.authority", &settings.authority)?,
            node_certificate: read("tls.node_certificate", &settings.node_certificate)?,
            node_key: read("tls.node_key", &settings.node_key)?,
            requires_client_certificates: settings.client_certificates,
        })
    }
}

fn unusable_file_error(name: &str, cause: impl fmt::Display) -> Error {
    Error::invalid(format!("{name} cannot be used: {cause}"))
}

fn parse_certificates(name: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let parsed = parsed.map_err(|error| unusable_file_error(name, error))?;
    match parsed.is_empty() {
        true => Err(unusable_file_error(name, "it contains no certificate in PEM")),
        false => Ok(parsed),
    }
}

fn parse_private_key(name: &str, pem: &[u8]) -> Result<PrivateKeyDer<'static>> {
    PrivateKeyDer::from_pem_slice(pem).map_err(|error| unusable_file_error(name, error))
}

fn parse_root_store(name: &str, pem: &[u8]) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in parse_certificates(name, pem)? {
        roots.add(certificate).map_err(|error| unusable_file_error(name, error))?;
    }
    Ok(roots)
}

fn build_listener_config(
    setting_names: [&str; 2],
    certificate_and_key: [&[u8]; 2],
    authority: &[u8],
    requires_client_certificates: bool,
) -> Result<Arc<TlsListenerConfig>> {
    let builder = ServerConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| unusable_file_error("TLS 1.3", error))?;
    let verifier = match requires_client_certificates {
        false => WebPkiClientVerifier::no_client_auth(),
        true => {
            let roots = Arc::new(parse_root_store("tls.authority", authority)?);
            let verifier =
                WebPkiClientVerifier::builder_with_provider(roots, crypto_provider()).build();
            verifier.map_err(|error| unusable_file_error("tls.authority", error))?
        }
    };
    let builder = builder.with_client_cert_verifier(verifier.clone());
    let certificates = parse_certificates(setting_names[0], certificate_and_key[0])?;
    let mut config = builder
        .with_single_cert(
            certificates,
            parse_private_key(setting_names[1], certificate_and_key[1])?,
        )
        .map_err(|error| unusable_file_error(setting_names[0], error))?;
    config.alpn_protocols = ALPN_PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    // Each connection needs a full handshake. A resumed session would accept a certificate that has expired since.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(TlsListenerConfig::new(config, verifier, authority)))
}

fn forwarding_config(files: &PemFiles) -> Result<Arc<ClientConfig>> {
    let mut roots = match files.ca_certificates.is_empty() {
        true => RootCertStore::empty(),
        false => parse_root_store("tls.authority", &files.ca_certificates)?,
    };
    if !files.node_certificate.is_empty() {
        // The certificates for clients may be from a public authority.
        let native = rustls_native_certs::load_native_certs();
        for error in native.errors {
            tracing::warn!(%error, "some certificate authorities of this machine cannot be read");
        }
        roots.add_parsable_certificates(native.certs);
    }
    let builder = ClientConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| unusable_file_error("TLS 1.3", error))?
        .with_root_certificates(roots);
    if files.node_certificate.is_empty() {
        return Ok(Arc::new(builder.with_no_client_auth()));
    }
    let certificates = parse_certificates("tls.node_certificate", &files.node_certificate)?;
    let config = builder
        .with_client_auth_cert(certificates, parse_private_key("tls.node_key", &files.node_key)?);
    Ok(Arc::new(config.map_err(|error| unusable_file_error("tls.node_certificate", error))?))
}

impl TlsConfigs {
    /// Reads the files that `settings` name.
    pub fn new(settings: &TlsSettings) -> Result<TlsConfigs> {
        let tls = TlsConfigs {
            client_tls_config: ArcSwapOption::default(),
            node_listener_config: ArcSwapOption::default(),
            node_certificate: Arc::default(),
            forwarding_client: ArcSwap::new(forwarding_config(&PemFiles::default())?),
            loaded_files: ArcSwap::default(),
            expiries: ArcSwap::default(),
            reload_error: ArcSwapOption::default(),
        };
        tls.reload_if_changed(settings)?;
        Ok(tls)
    }

    /// Reads the files again. Returns whether they have changed. After an error the earlier ones stay in use.
    pub fn reload_if_changed(&self, settings: &TlsSettings) -> Result<bool> {
        let renewed = self.reload_files(settings);
        self.reload_error.store(renewed.as_ref().err().map(|error| Arc::new(error.to_string())));
        renewed
    }

    /// Why the newest files are not in use.
    pub fn reload_error(&self) -> Option<Arc<String>> {
        self.reload_error.load_full()
    }

    /// A message for operators if a certificate cannot be used, or expires within `days`. `now_s` is the current time
    /// in seconds since the epoch.
    pub fn warning(&self, now_s: u64, days: u32) -> Option<String> {
        let failure = self
            .reload_error()
            .map(|reason| format!("the earlier certificates stay in use: {reason}"));
        let expiries = self.expiries.load();
        failure.or_else(|| expiries.iter().find_map(|expiry| expiry.warning(now_s, days)))
    }

    fn reload_files(&self, settings: &TlsSettings) -> Result<bool> {
        let files = PemFiles::read(settings)?;
        let previous_files = self.loaded_files.load();
        if **previous_files == files {
            return Ok(false);
        }
        let is_removed = |old: &[u8], new: &[u8]| !old.is_empty() && new.is_empty();
        if is_removed(&previous_files.certificate, &files.certificate)
            || is_removed(&previous_files.node_certificate, &files.node_certificate)
        {
            return Err(Error::invalid(
                "TLS cannot be turned off while the server runs; restart it",
            ));
        }
        // Build all configurations before one is stored, so that an error changes nothing.
        let client_listener = match files.certificate.is_empty() {
            true => None,
            false => {
                let identity = [&files.certificate[..], &files.key];
                let names = ["tls.certificate", "tls.key"];
                Some(build_listener_config(
                    names,
                    identity,
                    &files.ca_certificates,
                    files.requires_client_certificates,
                )?)
            }
        };
        let (node_listener, node_certificate) = match files.node_certificate.is_empty() {
            true => (None, None),
            false => {
                let names = ["tls.node_certificate", "tls.node_key"];
                let identity = [&files.node_certificate[..], &files.node_key];
                let node_certificate = NodeCertificate {
                    authority: files.ca_certificates.clone(),
                    certificate: files.node_certificate.clone(),
                    key: files.node_key.clone(),
                };
                (
                    Some(build_listener_config(names, identity, &files.ca_certificates, true)?),
                    Some(Arc::new(node_certificate)),
                )
            }
        };
        let mut expiries = Vec::new();
        for (name, pem) in [
            ("tls.certificate", &files.certificate),
            ("tls.node_certificate", &files.node_certificate),
            ("tls.authority", &files.ca_certificates),
        ] {
            if !pem.is_empty() {
                let chain = parse_certificates(name, pem)?;
                expiries.extend(
                    chain
                        .iter()
                        .filter_map(|certificate| CertificateExpiry::read(name, certificate)),
                );
            }
        }
        self.forwarding_client.store(forwarding_config(&files)?);
        self.expiries.store(Arc::new(expiries));
        self.client_tls_config.store(client_listener);
        self.node_listener_config.store(node_listener);
        self.node_certificate.store(node_certificate);
        self.loaded_files.store(Arc::new(files));
        Ok(true)
    }
}

/// Refuses a client certificate that does not belong to a node. The authority may have signed certificates of clients
/// too.
pub fn check_node_certificate(
    certificates: Option<&[CertificateDer<'_>]>,
) -> Result<(), rustls::Error> {
    let missing_certificate_error =
        || rustls::Error::General("the other side has no certificate".to_owned());
    let certificate = certificates.and_then(<[_]>::first).ok_or_else(missing_certificate_error)?;
    let name = ServerName::try_from(NODE_DNS_NAME).map_err(|_| missing_certificate_error())?;
    verify_server_name(&ParsedCertificate::try_from(certificate)?, &name)
}

#[cfg(test)]
mod tests;
