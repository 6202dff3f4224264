//! A private certificate authority, and the certificates that it signs for servers, nodes and clients. The caller stores
//! the files.

use blockdb::hosting::node::peers::NODE_NAME;
use blockdb::{Error, Result, Timestamp};
use jiff::tz::Offset;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};

/// Validity of the CA certificate: ten years.
pub const AUTHORITY_DAYS: u32 = 3650;
/// The default validity of other certificates. Apple's systems accept no longer one.
pub const CERTIFICATE_DAYS: u32 = 825;
/// The names of the machine itself.
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const DAY_US: i64 = 24 * 3600 * 1_000_000;

/// Signs certificates.
pub struct Authority(Issuer<'static, KeyPair>);

/// A certificate and its private key.
pub struct Identity {
    /// The certificate, in PEM.
    pub certificate: String,
    /// The private key, in PEM.
    pub key: String,
}

/// The owner of a certificate.
#[derive(Clone, Copy, Debug)]
pub enum Holder<'a> {
    /// A server that clients reach under these host names or IP addresses.
    Server(&'a [String]),
    /// A node of a cluster, for its connections from and to other nodes.
    Node,
    /// A client of a server that requires certificates.
    Client,
}

impl Authority {
    /// Creates an authority that is valid for [`AUTHORITY_DAYS`] from `now`. Returns it with its certificate and key.
    pub fn generate(now: Timestamp) -> Result<(Authority, Identity)> {
        let (mut params, key) = (authority_params()?, KeyPair::generate().map_err(failed)?);
        set_validity(&mut params, now, AUTHORITY_DAYS)?;
        let certificate = params.self_signed(&key).map_err(failed)?.pem();
        let identity = Identity { certificate, key: key.serialize_pem() };
        Ok((Authority(Issuer::new(params, key)), identity))
    }

    /// The authority for which [`Authority::generate`] has returned this key.
    pub fn from_key(pem: &str) -> Result<Authority> {
        let key = KeyPair::from_pem(pem).map_err(failed)?;
        Ok(Authority(Issuer::new(authority_params()?, key)))
    }

    /// Creates a key, and signs a certificate for it that is valid for `days` from `now`.
    pub fn sign(&self, holder: Holder<'_>, now: Timestamp, days: u32) -> Result<Identity> {
        let (kind, hosts, usages) = match holder {
            Holder::Server(hosts) => ("server", hosts.to_vec(), vec![ServerAuth]),
            Holder::Node => ("node", vec![NODE_NAME.to_owned()], vec![ServerAuth, ClientAuth]),
            Holder::Client => ("client", vec!["client.blockdb".to_owned()], vec![ClientAuth]),
        };
        let mut params = params(&format!("BlockDB {kind}"), hosts)?;
        set_validity(&mut params, now, days)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = params.signed_by(&key, &self.0).map_err(failed)?.pem();
        Ok(Identity { certificate, key: key.serialize_pem() })
    }
}

/// The names for a server's certificate: `hosts`, and those of the machine itself.
pub fn with_local_names(hosts: &[String]) -> Vec<String> {
    let missing = LOCAL.into_iter().filter(|name| !hosts.iter().any(|host| host == name));
    hosts.iter().cloned().chain(missing.map(str::to_owned)).collect()
}

fn failed(error: impl std::fmt::Display) -> Error {
    Error::invalid(format!("the certificate cannot be created: {error}"))
}

fn params(name: &str, hosts: Vec<String>) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts).map_err(failed)?;
    params.distinguished_name.push(DnType::OrganizationName, "BlockDB");
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

/// Parameters of the CA certificate. They are constant, so that the CA key alone is enough to sign again.
fn authority_params() -> Result<CertificateParams> {
    let mut params = params("BlockDB private authority", Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

/// The validity begins on the day before `now`, because the clocks of other machines may be slow.
fn set_validity(params: &mut CertificateParams, now: Timestamp, days: u32) -> Result<()> {
    let midnight = |days: i64| {
        let time_us = now.micros().saturating_add(days.saturating_mul(DAY_US));
        let time = jiff::Timestamp::from_microsecond(time_us).map_err(failed)?;
        let date = Offset::UTC.to_datetime(time).date();
        let (month, day) = (date.month().unsigned_abs(), date.day().unsigned_abs());
        Ok::<_, Error>(date_time_ymd(date.year().into(), month, day))
    };
    params.not_before = midnight(-1)?;
    params.not_after = midnight(days.into())?;
    Ok(())
}
