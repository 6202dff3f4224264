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

struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

/// A certificate and its key in PEM.
struct PemCertificateAndKey([String; 2]);

impl CertificateAuthority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        CertificateAuthority { issuer: Issuer::new(params, key), pem }
    }

    /// Signs a certificate that is valid until the first day of `expiry_year`.
    fn sign(&self, names: &[&str], expiry_year: i32) -> PemCertificateAndKey {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        let key = KeyPair::generate().unwrap();
        (params.not_before, params.not_after) =
            (date_time_ymd(2001, 1, 1), date_time_ymd(expiry_year, 1, 1));
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        PemCertificateAndKey([certificate.pem(), key.serialize_pem()])
    }

    /// A port for clients with certificates of this authority.
    fn listener_config(&self) -> Arc<TlsListenerConfig> {
        let PemCertificateAndKey([certificate, key]) = self.sign(&[HOST], 2999);
        let identity = [certificate.as_bytes(), key.as_bytes()];
        build_listener_config(["tls.certificate", "tls.key"], identity, self.pem.as_bytes(), true)
            .unwrap()
    }
}

#[test]
fn the_names_of_a_certificate_are_read() {
    let names = [HOST, "*.example.com", "10.0.0.5", "::1", "fd00:0:0:1::5", "2001:db8::1:0:0:1"];
    let PemCertificateAndKey([pem, _]) = CertificateAuthority::new().sign(&names, 2999);
    assert_eq!(subject_alt_names("server.crt", pem.as_bytes()).unwrap(), names);
    let error = subject_alt_names("server.crt", b"nonsense").unwrap_err();
    assert!(error.detail().contains("server.crt"), "{error}");
}

#[test]
fn the_certificate_of_an_open_connection_is_checked_with_the_newest_authority() {
    let authority = CertificateAuthority::new();
    let other_authority = CertificateAuthority::new();
    let chain_of = |identity: &PemCertificateAndKey| {
        parse_certificates("client", identity.0[0].as_bytes()).unwrap()
    };
    let listener_config = authority.listener_config();
    let mut valid =
        TlsPeer::new(chain_of(&authority.sign(&["client"], 2999)), listener_config.clone());
    let mut expired =
        TlsPeer::new(chain_of(&authority.sign(&["client"], 2002)), listener_config.clone());
    assert_eq!(valid.recheck(Some(listener_config)), CertificateCheckResult::Valid);
    // The server gets a new certificate of the same authority.
    assert_eq!(valid.recheck(Some(authority.listener_config())), CertificateCheckResult::Valid);
    assert!(matches!(
        expired.recheck(Some(authority.listener_config())),
        CertificateCheckResult::Refused(_)
    ));
    assert!(matches!(
        valid.recheck(Some(other_authority.listener_config())),
        CertificateCheckResult::Refused(_)
    ));
    let mut without_certificate = TlsPeer::new(Vec::new(), other_authority.listener_config());
    assert!(matches!(
        without_certificate.recheck(Some(other_authority.listener_config())),
        CertificateCheckResult::Refused(_)
    ));
}

#[test]
fn a_client_that_connects_again_shows_its_certificate_again() {
    let authority = CertificateAuthority::new();
    let listener_config = authority.listener_config();
    let PemCertificateAndKey([certificate, key]) = authority.sign(&["client"], 2999);
    let config = ClientConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&TLS13])
        .unwrap()
        .with_root_certificates(parse_root_store("ca", authority.pem.as_bytes()).unwrap())
        .with_client_auth_cert(
            parse_certificates("client", certificate.as_bytes()).unwrap(),
            super::parse_private_key("client", key.as_bytes()).unwrap(),
        );
    let config = Arc::new(config.unwrap());
    for _ in 0..2 {
        let name = ServerName::try_from(HOST).unwrap();
        let mut client = ClientConnection::new(config.clone(), name).unwrap();
        let mut server = ServerConnection::new(listener_config.config.clone()).unwrap();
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
