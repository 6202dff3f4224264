//! A private certificate authority, and the certificates that it signs for servers, nodes and clients. Each
//! certificate is read back and verified before it is returned. The caller stores the files.

mod issuer;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use blockdb::unstable::node::peers::NODE_DNS_NAME;
use blockdb::{Error, Result, Timestamp};
use jiff::tz::Offset;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, DnsName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};

use super::{crypto_provider, parse_certificates, unusable_file_error, x509};

/// Validity of the CA certificate: ten years.
pub const CA_VALIDITY_DAYS: u32 = 3650;
/// The default validity of other certificates. They also begin a day early, and Apple's systems accept 825 days in
/// all.
pub const CERTIFICATE_VALIDITY_DAYS: u32 = 824;
/// The names of the machine itself.
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const DAY_US: i64 = 24 * 3600 * 1_000_000;

/// Signs certificates.
pub struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
    /// The certificates of an intermediate CA, in PEM. They follow each new one, for clients that trust only the root.
    chain: String,
}

/// A certificate and its private key.
pub struct CertificateAndKey {
    /// The certificate, in PEM.
    pub certificate: String,
    /// The private key, in PEM.
    pub key: String,
}

/// The owner of a certificate.
#[derive(Clone, Copy, Debug)]
pub enum CertificateSubject<'a> {
    /// A server that clients reach under these host names or IP addresses.
    Server(&'a [String]),
    /// A node of a cluster, for its connections from and to other nodes.
    Node,
    /// A client of a server that requires certificates.
    Client,
}

impl CertificateAuthority {
    /// Creates an authority that is valid for [`CA_VALIDITY_DAYS`] from `now`. Returns it with its certificate and key.
    pub fn generate(now: Timestamp) -> Result<(CertificateAuthority, CertificateAndKey)> {
        let mut params = certificate_params("BlockDB private authority", Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        set_validity(&mut params, now, CA_VALIDITY_DAYS)?;
        let key = KeyPair::generate().map_err(creation_error)?;
        let certificate = params.self_signed(&key).map_err(creation_error)?.pem();
        let identity = CertificateAndKey { certificate, key: key.serialize_pem() };
        Ok((CertificateAuthority::load("the new CA", &identity, now)?, identity))
    }

    /// An existing authority, which another program may have created. Among several certificates, the last one for the
    /// key is its own. `path` is their file, for errors.
    pub fn load(
        path: &str,
        identity: &CertificateAndKey,
        now: Timestamp,
    ) -> Result<CertificateAuthority> {
        let key = KeyPair::from_pem(&identity.key).map_err(|error| {
            let advice = "it must be RSA, P-256, P-384 or Ed25519, without a password, as `openssl pkey -in FILE` prints it";
            unusable_file_error(&format!("the key of {path}"), format!("{error}; {advice}"))
        })?;
        for certificate in
            parse_certificates(path, identity.certificate.as_bytes())?.into_iter().rev()
        {
            let fields = x509::parse(path, &certificate)?.tbs_certificate;
            if fields.subject_public_key_info.subject_public_key.raw_bytes() == key.public_key_raw()
            {
                let issuer = issuer::issuer_from_certificate(path, &fields, key, now)?;
                let is_root = fields.subject == fields.issuer;
                let chain = if is_root { String::new() } else { identity.certificate.clone() };
                return Ok(CertificateAuthority { issuer, certificate, chain });
            }
        }
        Err(unusable_file_error(path, "the key next to it belongs to another CA"))
    }

    /// Whether a client that trusts the certificates in `pem` trusts this authority. `path` is their file, for errors.
    pub fn is_trusted_by(&self, path: &str, pem: &str) -> Result<bool> {
        Ok(parse_certificates(path, pem.as_bytes())?.contains(&self.certificate))
    }

    /// Creates a key, and signs a certificate for it that is valid for `days` from `now`.
    pub fn sign(
        &self,
        subject: CertificateSubject<'_>,
        now: Timestamp,
        days: u32,
    ) -> Result<CertificateAndKey> {
        let (kind, hosts, usages) = match subject {
            CertificateSubject::Server(hosts) => ("server", hosts.to_vec(), vec![ServerAuth]),
            CertificateSubject::Node => {
                ("node", vec![NODE_DNS_NAME.to_owned()], vec![ServerAuth, ClientAuth])
            }
            CertificateSubject::Client => {
                ("client", vec!["client.blockdb".to_owned()], vec![ClientAuth])
            }
        };
        check_hosts(&hosts)?;
        let mut params = certificate_params(&format!("BlockDB {kind}"), hosts)?;
        set_validity(&mut params, now, days)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(creation_error)?;
        let certificate =
            params.signed_by(&key, &self.issuer).map_err(creation_error)?.pem() + &self.chain;
        self.verify(&certificate, subject, now)?;
        Ok(CertificateAndKey { certificate, key: key.serialize_pem() })
    }

    /// Checks a new certificate as the other side of a connection will. The authority may be limited to certain names,
    /// for example.
    fn verify(&self, pem: &str, subject: CertificateSubject<'_>, now: Timestamp) -> Result<()> {
        let rejection_error = |error: rustls::Error| {
            creation_error(format!("clients that trust the CA would refuse it: {error}"))
.note(format!("a CA with name constraints must also permit localhost, client.blockdb and {NODE_DNS_NAME}"))
        };
        let certificate = parse_certificates("the new certificate", pem.as_bytes())?.remove(0);
        let now = UnixTime::since_unix_epoch(since_epoch(now));
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.clone()).map_err(creation_error)?;
        if matches!(subject, CertificateSubject::Server(_) | CertificateSubject::Node) {
            let parsed = ParsedCertificate::try_from(&certificate).map_err(rejection_error)?;
            let algorithms = crypto_provider().signature_verification_algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, algorithms)
                .map_err(rejection_error)?;
        }
        if matches!(subject, CertificateSubject::Client | CertificateSubject::Node) {
            let builder =
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots), crypto_provider());
            let verifier = builder.build().map_err(creation_error)?;
            verifier.verify_client_cert(&certificate, &[], now).map_err(rejection_error)?;
        }
        Ok(())
    }
}

/// Refuses a text that a certificate cannot have as a name (RFC 5280 section 4.2.1.6). A name can begin with `*.`.
pub fn check_hosts(hosts: &[String]) -> Result<()> {
    for host in hosts {
        let name = host.strip_prefix("*.").unwrap_or(host);
        let is_name = DnsName::try_from(name).is_ok() && !name.ends_with('.');
        if !is_name && host.parse::<IpAddr>().is_err() {
            let advice =
                "give --host one name or IP address without a port, such as db.example.com";
            return Err(Error::invalid(format!("invalid host {host:?}; {advice}")));
        }
    }
    Ok(())
}

/// The names for a server's certificate: `hosts`, and those of the machine itself.
pub fn with_localhost_names(hosts: &[String]) -> Vec<String> {
    let missing = LOCAL_NAMES.into_iter().filter(|name| !hosts.iter().any(|host| host == name));
    hosts.iter().cloned().chain(missing.map(str::to_owned)).collect()
}

fn creation_error(error: impl std::fmt::Display) -> Error {
    Error::invalid(format!("the certificate cannot be created: {error}"))
}

fn certificate_params(name: &str, hosts: Vec<String>) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts).map_err(creation_error)?;
    params.distinguished_name.push(DnType::OrganizationName, "BlockDB");
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

fn since_epoch(time: Timestamp) -> Duration {
    Duration::from_micros(time.micros().max(0).unsigned_abs())
}

/// The validity begins on the day before `now`, because the clocks of other machines may be slow.
fn set_validity(params: &mut CertificateParams, now: Timestamp, days: u32) -> Result<()> {
    let midnight_after_days = |days: i64| {
        let time_us = now.micros().saturating_add(days.saturating_mul(DAY_US));
        let time = jiff::Timestamp::from_microsecond(time_us).map_err(creation_error)?;
        let date = Offset::UTC.to_datetime(time).date();
        let month = date.month().unsigned_abs();
        let day = date.day().unsigned_abs();
        Ok::<_, Error>(date_time_ymd(date.year().into(), month, day))
    };
    params.not_before = midnight_after_days(-1)?;
    params.not_after = midnight_after_days(days.into())?;
    Ok(())
}
