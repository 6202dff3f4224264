//! Reads the names in certificates. A peer's certificate is never verified here: rustls does that.

use std::net::IpAddr;

use blockdb::Result;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use super::{parse_certificates, unusable_file_error};

/// Parses a certificate. `path` is its file, for errors.
pub(super) fn parse(path: &str, der: &[u8]) -> Result<Certificate> {
    Certificate::from_der(der).map_err(|error| unusable_file_error(path, error))
}

/// Returns the host names and IP addresses of the first certificate in `pem`. `path` is its file, for errors.
pub fn subject_alt_names(path: &str, pem: &[u8]) -> Result<Vec<String>> {
    let certificate = parse(path, &parse_certificates(path, pem)?[0])?;
    let extension = certificate.tbs_certificate.get::<SubjectAltName>();
    match extension.map_err(|error| unusable_file_error(path, error))? {
        Some((_is_critical, names)) => {
            Ok(names.0.iter().filter_map(host_from_general_name).collect())
        }
        None => Ok(Vec::new()),
    }
}

/// Whether the first certificate in `pem` names one of those in `authority_pem` as its issuer. No signature is checked.
pub fn has_issuer_in(pem: &[u8], authority_pem: &[u8]) -> Result<bool> {
    let certificate = parse("server.crt", &parse_certificates("server.crt", pem)?[0])?;
    for authority in parse_certificates("ca.crt", authority_pem)? {
        if parse("ca.crt", &authority)?.tbs_certificate.subject
            == certificate.tbs_certificate.issuer
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns `None` for other kinds of names, such as mail addresses.
fn host_from_general_name(name: &GeneralName) -> Option<String> {
    match name {
        GeneralName::DnsName(name) => Some(name.as_str().to_owned()),
        GeneralName::IpAddress(bytes) => {
            let version_4 = <[u8; 4]>::try_from(bytes.as_bytes()).map(IpAddr::from);
            let version_6 = <[u8; 16]>::try_from(bytes.as_bytes()).map(IpAddr::from);
            version_4.or(version_6).ok().map(|address| address.to_string())
        }
        _ => None,
    }
}
