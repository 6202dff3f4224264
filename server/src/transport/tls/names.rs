//! The names for which a certificate is valid.

use std::net::IpAddr;

use blockdb::Result;
use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error};

use super::{certificates, unusable};

/// No certificate is valid for this name (RFC 6761 section 6.4).
const INVALID: &str = "names.invalid";

/// Returns the host names and IP addresses of the first certificate in `pem`. `path` is its file, for errors. The
/// verifier lists them in its error if the certificate is checked for another name.
pub fn names_of(path: &str, pem: &[u8]) -> Result<Vec<String>> {
    let all = certificates(path, pem)?;
    let judged = ParsedCertificate::try_from(&all[0]).and_then(|certificate| {
        let name = ServerName::try_from(INVALID).map_err(|_| Error::General(INVALID.to_owned()))?;
        verify_server_name(&certificate, &name)
    });
    match judged {
        Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext {
            presented,
            ..
        })) => Ok(presented.iter().filter_map(|name| read(name)).collect()),
        Err(error) => Err(unusable(path, error)),
        Ok(()) => Err(unusable(path, "it is valid for all names")),
    }
}

/// Reads `DnsName("localhost")` or `IpAddress(127.0.0.1)`.
fn read(presented: &str) -> Option<String> {
    let (kind, rest) = presented.split_once('(')?;
    let name = rest.strip_suffix(')')?;
    match kind {
        "DnsName" => Some(name.trim_matches('"').to_owned()),
        "IpAddress" => name.parse::<IpAddr>().ok().map(|address| address.to_string()),
        _ => None,
    }
}
