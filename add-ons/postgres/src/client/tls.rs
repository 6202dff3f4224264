//! TLS with the files and modes of libpq: <https://www.postgresql.org/docs/current/libpq-ssl.html>.
#![allow(clippy::disallowed_methods, reason = "files of the operator's, not of a database")]

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use blockdb::{Code, Error, Result};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct,
    RootCertStore, SignatureScheme, StreamOwned,
};

use super::address::{Address, SslMode};
use super::certificate::Certificate;
use super::certificate_chain::{ChainBuilder, is_signature_valid, name_matches_host};
use super::wire::{Socket, connection_lost_error};

/// Starts TLS after the server has agreed to it.
pub(super) fn handshake(mut stream: TcpStream, address: &Address) -> Result<Socket> {
    let to_tls_error = |error| Error::invalid(format!("TLS to {address} cannot start: {error}"));
    #[allow(deprecated, reason = "ring is the provider of the whole workspace")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = LibpqCertVerifier {
        roots: load_root_certificates(address)?,
        expected_host: (address.ssl_mode == SslMode::VerifyFull).then(|| address.host.clone()),
        algorithms: provider.signature_verification_algorithms,
    };
    let identity = load_client_identity(address, &provider)?;
    let builder = ClientConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().map_err(to_tls_error)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let config = match identity {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    };
    let server_name = match ServerName::try_from(address.host.clone()) {
        Ok(name) => name,
        Err(_) => stream.peer_addr().map_err(connection_lost_error)?.ip().into(),
    };
    let mut connection =
        ClientConnection::new(Arc::new(config), server_name).map_err(to_tls_error)?;
    while connection.is_handshaking() {
        connection.complete_io(&mut stream).map_err(connection_lost_error)?;
    }
    Ok(Socket::Tls(Box::new(StreamOwned::new(connection, stream))))
}

/// The error for a failure of TLS that a new connection would have too.
pub(super) fn to_permanent_error(error: &rustls::Error) -> Option<Error> {
    use rustls::Error::{AlertReceived, General, InvalidCertificate, PeerIncompatible};
    let (code, detail) = match error {
        General(reason) => {
            (Code::Unauthenticated, format!("the certificate of PostgreSQL is refused: {reason}"))
        }
        AlertReceived(AlertDescription::HandshakeFailure | AlertDescription::ProtocolVersion)
        | PeerIncompatible(_)
        | InvalidCertificate(_) => {
            let advice = "the server needs TLS 1.2 or 1.3, and a valid certificate with a key of \
                          P-256, P-384, Ed25519, or RSA with at least 2048 bits";
            (Code::Unsupported, format!("TLS with PostgreSQL has failed ({error}); {advice}"))
        }
        AlertReceived(_) => {
            let advice = "check that it trusts the certificate in sslcert";
            (Code::Unauthenticated, format!("PostgreSQL refuses TLS ({error}); {advice}"))
        }
        _ => return None,
    };
    Some(Error::new(code, detail))
}

fn existing_path(path: &Option<PathBuf>) -> Option<&Path> {
    // A file that may exist is read, so that the error is reported.
    path.as_deref().filter(|path| path.try_exists().unwrap_or(true))
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let certs =
        CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let reason = match certs {
        Ok(certs) if !certs.is_empty() => return Ok(certs),
        Ok(_) => "it has none in the format PEM".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Error::invalid(format!("cannot read certificates from {}: {reason}", path.display())))
}

/// The trusted certificates. If their file exists, the server is verified in every mode.
fn load_root_certificates(address: &Address) -> Result<Option<Vec<CertificateDer<'static>>>> {
    if address.root_cert_file.as_deref() == Some(Path::new("system")) {
        return Ok(Some(rustls_native_certs::load_native_certs().certs));
    }
    let Some(path) = existing_path(&address.root_cert_file) else {
        if address.ssl_mode < SslMode::VerifyCa {
            return Ok(None);
        }
        let path = address.root_cert_file.as_deref().unwrap_or(Path::new("root.crt")).display();
        return Err(Error::invalid(format!(
            "the root certificate {path} does not exist; set sslrootcert to the file with the root \
             certificate of the server's authority, or to \"system\" for a public authority"
        )));
    };
    if let Some(crl_path) = existing_path(&address.revocation_file) {
        let crl_path = crl_path.display();
        let detail =
            format!("the revocation list {crl_path} is not supported; run without this file");
        return Err(Error::new(Code::Unsupported, detail));
    }
    read_certificates(path).map(Some)
}

/// The client's certificate and key, if the file of the certificate exists.
fn load_client_identity(
    address: &Address,
    provider: &CryptoProvider,
) -> Result<Option<CertifiedKey>> {
    let Some(path) = existing_path(&address.certificate_file) else { return Ok(None) };
    let chain = read_certificates(path)?;
    let Some(key_path) = existing_path(&address.key_file) else {
        let path = path.display();
        return Err(Error::invalid(format!(
            "{path} has no key; set sslkey to the file of its key"
        )));
    };
    let key_path_text = key_path.display();
    #[cfg(unix)]
    if let Ok(metadata) = std::fs::metadata(key_path) {
        use std::os::unix::fs::MetadataExt;
        // Root can share a key with a group.
        if metadata.mode() & if metadata.uid() == 0 { 0o037 } else { 0o077 } != 0 {
            let detail = format!(
                "other users have access to the key {key_path_text}; run: chmod 600 {key_path_text}"
            );
            return Err(Error::invalid(detail));
        }
    }
    let unusable_key_error = |reason: &dyn std::fmt::Display| {
        Error::invalid(format!(
            "the key {key_path_text} cannot be used: {reason}. It must be PEM without a passphrase, as \
             `openssl pkey -in {key_path_text}` prints it"
        ))
    };
    let key = PrivateKeyDer::from_pem_file(key_path).map_err(|error| unusable_key_error(&error))?;
    let key =
        provider.key_provider.load_private_key(key).map_err(|error| unusable_key_error(&error))?;
    if let (Some(public), Some(certificate)) = (key.public_key(), Certificate::parse(&chain[0]))
        && *public != *certificate.public_key_info
    {
        return Err(Error::invalid(format!(
            "{key_path_text} is not the key of {}",
            path.display()
        )));
    }
    Ok(Some(CertifiedKey::new(chain, key)))
}

#[derive(Debug)]
struct LibpqCertVerifier {
    /// `None` accepts every certificate.
    roots: Option<Vec<CertificateDer<'static>>>,
    /// The name that the certificate must have.
    expected_host: Option<String>,
    algorithms: WebPkiSupportedAlgorithms,
}

fn parse_certificate<'a>(
    certificate: &'a CertificateDer,
) -> Result<Certificate<'a>, rustls::Error> {
    Certificate::parse(certificate).ok_or(CertificateError::BadEncoding.into())
}

impl ServerCertVerifier for LibpqCertVerifier {
    fn verify_server_cert(
        &self,
        encoded: &CertificateDer,
        intermediates: &[CertificateDer],
        name: &ServerName,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(roots) = &self.roots else { return Ok(ServerCertVerified::assertion()) };
        let leaf = parse_certificate(encoded)?;
        let chain_builder = ChainBuilder {
            roots: roots.iter().filter_map(|it| Certificate::parse(it)).collect(),
            intermediates: intermediates.iter().filter_map(|it| Certificate::parse(it)).collect(),
            algorithms: self.algorithms.all,
            now_seconds: now.as_secs(),
        };
        let chain = chain_builder.build_chain(&leaf).map_err(rustls::Error::General)?;

        // webpki checks the constraints of names. They apply only to alternative names there.
        if let [_, chain_intermediates @ .., root] = &chain[..]
            && chain[1..].iter().any(|it| it.has_name_constraints)
        {
            let parsed = ParsedCertificate::try_from(encoded)?;
            let mut store = RootCertStore::empty();
            store.add(root.encoded.into())?;
            let chain_intermediates: Vec<CertificateDer> =
                chain_intermediates.iter().map(|it| it.encoded.into()).collect();
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &store,
                &chain_intermediates,
                now,
                algorithms,
            )?;
            verify_server_name(&parsed, name)?;
        }
        if let Some(host) = &self.expected_host {
            let names = leaf.host_names(host);
            if !names.iter().any(|name| name_matches_host(name, host)) {
                return Err(rustls::Error::General(format!(
                    "it is for {names:?}, not for {host:?}; use one of its names as the host"
                )));
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let matching_schemes =
            self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let algorithms = matching_schemes.flat_map(|(_, algorithms)| *algorithms);
        match is_signature_valid(
            &parse_certificate(certificate)?,
            algorithms,
            message,
            signed.signature(),
        ) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = parse_certificate(certificate)?.public_key_info.into();
        rustls::crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
