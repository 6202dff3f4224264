//! Takes the name and the key identifier of an issuer from its certificate. Clients find the authority of a
//! certificate by these two, so they must be equal to the byte.

use blockdb::{Result, Timestamp};
use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, Issuer, KeyIdMethod, KeyPair};
use x509_cert::TbsCertificate;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{Tag, Tagged};
use x509_cert::ext::pkix::{BasicConstraints, KeyUsage, SubjectKeyIdentifier};

use crate::transport::tls::unusable_file_error;

/// Returns the issuer with this certificate and key, if it may sign at `now`. `path` is the file of the certificate,
/// for errors.
pub fn issuer_from_certificate(
    path: &str,
    certificate: &TbsCertificate,
    key: KeyPair,
    now: Timestamp,
) -> Result<Issuer<'static, KeyPair>> {
    check_may_sign(path, certificate, now)?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    for attribute in certificate.subject.0.iter().flat_map(|set| set.0.iter()) {
        let kind = DnType::from_oid(&attribute.oid.arcs().map(u64::from).collect::<Vec<_>>());
        // rcgen writes each kind of attribute once.
        let is_first = params.distinguished_name.get(&kind).is_none();
        let Some(value) = value_of(attribute).filter(|_| is_first) else {
            let cause = format!(
                "BlockDB cannot write the part {attribute} of its name; create the certificates with the tools of this CA, \
                 and name them in the settings [tls]"
            );
            return Err(unusable_file_error(path, cause));
        };
        params.distinguished_name.push(kind, value);
    }
    let identifier = certificate.get::<SubjectKeyIdentifier>();
    if let Some((_is_critical, identifier)) =
        identifier.map_err(|error| unusable_file_error(path, error))?
    {
        params.key_identifier_method = KeyIdMethod::PreSpecified(identifier.0.into_bytes());
    }
    Ok(Issuer::new(params, key))
}

/// rustls accepts any certificate as an authority. OpenSSL, Go and browsers also check these conditions.
fn check_may_sign(path: &str, certificate: &TbsCertificate, now: Timestamp) -> Result<()> {
    let decode_error = |error: x509_cert::der::Error| unusable_file_error(path, error);
    let is_authority = match certificate.get::<BasicConstraints>().map_err(decode_error)? {
        Some((_is_critical, constraints)) => constraints.ca,
        // Certificates of version 1 have no extensions.
        None => certificate.extensions.is_none(),
    };
    let usage = certificate.get::<KeyUsage>().map_err(decode_error)?;
    if !is_authority || usage.is_some_and(|(_is_critical, usage)| !usage.key_cert_sign()) {
        return Err(unusable_file_error(path, "it is not the certificate of a CA"));
    }
    let not_after = certificate.validity.not_after;
    if not_after.to_unix_duration() < super::since_epoch(now) {
        let cause = format!("it has expired at {not_after}; create a new CA in another folder");
        return Err(unusable_file_error(path, cause));
    }
    Ok(())
}

/// The text of an attribute in its own encoding. Returns `None` for the obsolete encodings.
fn value_of(attribute: &AttributeTypeAndValue) -> Option<DnValue> {
    let text = std::str::from_utf8(attribute.value.value()).ok()?;
    match attribute.value.tag() {
        Tag::Utf8String => Some(DnValue::Utf8String(text.to_owned())),
        Tag::PrintableString => text.try_into().ok().map(DnValue::PrintableString),
        Tag::Ia5String => text.try_into().ok().map(DnValue::Ia5String),
        _ => None,
    }
}
