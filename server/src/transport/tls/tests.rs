//! Tests of certificates and sessions, without any socket.

use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, HandshakeKind, ServerConnection};

use super::*;

const HOST: &str = "db.example.com";

struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

/// A certificate and its key in PEM.
struct Identity([String; 2]);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        Authority { issuer: Issuer::new(params, key), pem }
    }

    /// Signs a certificate that is valid until the first day of `year`.
    fn sign(&self, names: &[&str], year: i32) -> Identity {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        let key = KeyPair::generate().unwrap();
        (params.not_before, params.not_after) =
            (date_time_ymd(2001, 1, 1), date_time_ymd(year, 1, 1));
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        Identity([certificate.pem(), key.serialize_pem()])
    }

    /// A port for clients with certificates of this authority.
    fn port(&self) -> Arc<TlsPort> {
        let Identity([certificate, key]) = self.sign(&[HOST], 2999);
        let identity = [certificate.as_bytes(), key.as_bytes()];
        server_config(["tls.certificate", "tls.key"], identity, self.pem.as_bytes(), true).unwrap()
    }
}

#[test]
fn the_names_of_a_certificate_are_read() {
    let names = [HOST, "*.example.com", "10.0.0.5", "::1", "fd00:0:0:1::5", "2001:db8::1:0:0:1"];
    let Identity([pem, _]) = Authority::new().sign(&names, 2999);
    assert_eq!(names_of("server.crt", pem.as_bytes()).unwrap(), names);
    let error = names_of("server.crt", b"nonsense").unwrap_err();
    assert!(error.detail().contains("server.crt"), "{error}");
}

#[test]
fn the_certificate_of_an_open_connection_is_checked_with_the_newest_authority() {
    let authority = Authority::new();
    let other = Authority::new();
    let chain_of = |identity: &Identity| certificates("client", identity.0[0].as_bytes()).unwrap();
    let port = authority.port();
    let mut valid = TlsPeer::new(chain_of(&authority.sign(&["client"], 2999)), port.clone());
    let mut expired = TlsPeer::new(chain_of(&authority.sign(&["client"], 2002)), port.clone());
    assert_eq!(valid.recheck(Some(port)), CertificateVerdict::Valid);
    // The server gets a new certificate of the same authority.
    assert_eq!(valid.recheck(Some(authority.port())), CertificateVerdict::Valid);
    assert!(matches!(expired.recheck(Some(authority.port())), CertificateVerdict::Refused(_)));
    assert!(matches!(valid.recheck(Some(other.port())), CertificateVerdict::Refused(_)));
    let mut without_certificate = TlsPeer::new(Vec::new(), other.port());
    assert!(matches!(
        without_certificate.recheck(Some(other.port())),
        CertificateVerdict::Refused(_)
    ));
}

#[test]
fn a_client_that_connects_again_shows_its_certificate_again() {
    let authority = Authority::new();
    let port = authority.port();
    let Identity([certificate, key]) = authority.sign(&["client"], 2999);
    let config = ClientConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&TLS13])
        .unwrap()
        .with_root_certificates(roots("ca", authority.pem.as_bytes()).unwrap())
        .with_client_auth_cert(
            certificates("client", certificate.as_bytes()).unwrap(),
            super::key("client", key.as_bytes()).unwrap(),
        );
    let config = Arc::new(config.unwrap());
    for _ in 0..2 {
        let name = ServerName::try_from(HOST).unwrap();
        let mut client = ClientConnection::new(config.clone(), name).unwrap();
        let mut server = ServerConnection::new(port.config.clone()).unwrap();
        // Exchange messages until neither side has any, so that the client would also get tickets.
        while client.wants_write() || server.wants_write() {
            let mut sent = Vec::new();
            client.write_tls(&mut sent).unwrap();
            server.read_tls(&mut &sent[..]).unwrap();
            server.process_new_packets().unwrap();
            sent.clear();
            server.write_tls(&mut sent).unwrap();
            client.read_tls(&mut &sent[..]).unwrap();
            client.process_new_packets().unwrap();
        }
        assert!(!client.is_handshaking() && !server.is_handshaking());
        assert_eq!(server.handshake_kind(), Some(HandshakeKind::Full));
    }
}
