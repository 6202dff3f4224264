//! The fields of an X.509 certificate (RFC 5280, section 4.1).
//!
//! webpki refuses version 1 and ignores common names. The commands in PostgreSQL's manual create
//! such certificates, and `psql` accepts them.
//! `x509_cert::Certificate` also refuses some that `psql` accepts: a long serial number, a UUID as an
//! identifier, a `UniversalString`, or `TRUE` as 1. So such parts are decoded only as far as needed.

use std::net::IpAddr;

use blockdb::{Code, Error, Result};
use der::asn1::{AnyRef, BitStringRef};
use der::oid::db::{rfc4519, rfc5280, rfc5912 as oid};
use der::{Decode, Encode, Sequence, Tag, Tagged};
use ring::digest;
use x509_cert::name::RelativeDistinguishedName;
use x509_cert::spki::AlgorithmIdentifierRef;
use x509_cert::time::Validity;

// The tags of alternative names.
const DNS_NAME_TAG: u8 = 0x82;
const IP_ADDRESS_TAG: u8 = 0x87;

#[derive(Sequence)]
struct TbsCertificate<'a> {
    #[asn1(context_specific = "0", optional = "true")]
    version: Option<u8>,
    serial: AnyRef<'a>,
    algorithm: AnyRef<'a>,
    issuer: AnyRef<'a>,
    validity: Validity,
    subject: AnyRef<'a>,
    key: AnyRef<'a>,
    #[asn1(context_specific = "3", optional = "true")]
    extensions: Option<Vec<Vec<AnyRef<'a>>>>,
}

#[derive(Default)]
pub(super) struct Certificate<'a> {
    pub encoded: &'a [u8],
    /// The part that the issuer has signed.
    pub signed_part_der: Vec<u8>,
    /// The content of the signature's `AlgorithmIdentifier`.
    pub signature_algorithm: &'a [u8],
    pub signature: &'a [u8],
    pub issuer: &'a [u8],
    pub subject: &'a [u8],
    /// The `SubjectPublicKeyInfo`.
    pub public_key_info: Vec<u8>,
    /// The first and the last second of validity, since 1970.
    pub validity_unix_seconds: [u64; 2],
    pub is_version_1: bool,
    pub is_ca: bool,
    /// How many authorities may follow this one.
    pub path_len_max: Option<u8>,
    /// The first eight bits of the key usage.
    pub key_usage: Option<u8>,
    pub excludes_server_auth: bool,
    pub has_name_constraints: bool,
    pub has_unknown_critical_extension: bool,
    alternative_names: Vec<AnyRef<'a>>,
    common_name: Option<String>,
}

fn decode_sequence(encoded: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    Vec::from_der(encoded).ok()
}

impl<'a> Certificate<'a> {
    /// `None` if the certificate is malformed.
    pub fn parse(encoded: &'a [u8]) -> Option<Certificate<'a>> {
        let [tbs, algorithm, signature] = decode_sequence(encoded)?[..] else { return None };
        let fields: TbsCertificate<'a> = tbs.decode_as().ok()?;
        let Validity { not_before, not_after } = fields.validity;
        // A value in a rare encoding, which `der` cannot read, matches no host.
        let name_parts = fields.subject.decode_as::<Vec<AnyRef<'a>>>().ok()?.into_iter();
        let name_parts =
            name_parts.filter_map(|it| it.decode_as::<RelativeDistinguishedName>().ok());
        let common_name =
            name_parts.flat_map(|it| it.0.into_vec()).find(|it| it.oid == rfc4519::CN);
        let mut certificate = Certificate {
            encoded,
            signed_part_der: tbs.to_der().ok()?,
            signature_algorithm: algorithm.value(),
            signature: signature.decode_as::<BitStringRef<'a>>().ok()?.as_bytes()?,
            issuer: fields.issuer.value(),
            subject: fields.subject.value(),
            public_key_info: fields.key.to_der().ok()?,
            validity_unix_seconds: [not_before, not_after]
                .map(|it| it.to_unix_duration().as_secs()),
            is_version_1: fields.version.is_none(),
            common_name: common_name
                .map(|it| String::from_utf8_lossy(it.value.value()).into_owned()),
            ..Certificate::default()
        };
        fields.extensions.iter().flatten().try_for_each(|it| certificate.apply_extension(it))?;
        (fields.algorithm == algorithm).then_some(certificate)
    }

    fn apply_extension(&mut self, extension: &[AnyRef<'a>]) -> Option<()> {
        let is_true = |it: &AnyRef| it.tag() == Tag::Boolean && it.value() != [0];
        let value = extension.last()?.value();
        match extension.first()?.decode_as() {
            Ok(rfc5280::ID_CE_BASIC_CONSTRAINTS) => {
                let fields = decode_sequence(value)?;
                self.is_ca = fields.first().is_some_and(is_true);
                self.path_len_max = fields.get(1).map(|it| it.decode_as()).transpose().ok()?;
            }
            Ok(rfc5280::ID_CE_KEY_USAGE) => {
                self.key_usage = Some(*BitStringRef::from_der(value).ok()?.raw_bytes().first()?);
            }
            Ok(rfc5280::ID_CE_EXT_KEY_USAGE) => {
                let is_server_auth = |it: &AnyRef| it.decode_as() == Ok(rfc5280::ID_KP_SERVER_AUTH);
                self.excludes_server_auth = !decode_sequence(value)?.iter().any(is_server_auth);
            }
            Ok(rfc5280::ID_CE_SUBJECT_ALT_NAME) => self.alternative_names = decode_sequence(value)?,
            Ok(rfc5280::ID_CE_NAME_CONSTRAINTS) => self.has_name_constraints = true,
            // libpq accepts every policy.
            Ok(rfc5280::ID_CE_CERTIFICATE_POLICIES) => {}
            _ => self.has_unknown_critical_extension |= extension.iter().any(is_true),
        }
        Some(())
    }

    /// The names that count for `host`, by the rules of libpq: the alternative names, and the common
    /// name if none of them is of the host's kind.
    pub fn host_names(&self, host: &str) -> Vec<String> {
        let name = |it: &AnyRef| match (it.tag().octet(), it.value().len()) {
            (DNS_NAME_TAG, _) => Some(String::from_utf8_lossy(it.value()).into_owned()),
            (IP_ADDRESS_TAG, 4) => Some(IpAddr::from(*it.value().first_chunk::<4>()?).to_string()),
            (IP_ADDRESS_TAG, 16) => {
                Some(IpAddr::from(*it.value().first_chunk::<16>()?).to_string())
            }
            _ => None,
        };
        let mut names: Vec<String> = self.alternative_names.iter().filter_map(name).collect();
        let host_tag = if host.parse::<IpAddr>().is_ok() { IP_ADDRESS_TAG } else { DNS_NAME_TAG };
        if self.alternative_names.iter().all(|it| it.tag().octet() != host_tag) {
            names.extend(self.common_name.clone());
        }
        names
    }
}

/// The hash that binds a login to the server's certificate (RFC 5929, section 4.1).
pub(super) fn channel_binding_hash(encoded: &[u8]) -> Result<Vec<u8>> {
    let algorithm = || decode_sequence(encoded)?.get(1)?.decode_as::<AlgorithmIdentifierRef>().ok();
    let digest_algorithm = || match algorithm()?.oid {
        // SHA-256 also replaces MD5 and SHA-1.
        oid::MD_5_WITH_RSA_ENCRYPTION | oid::SHA_1_WITH_RSA_ENCRYPTION => Some(&digest::SHA256),
        oid::SHA_256_WITH_RSA_ENCRYPTION | oid::ECDSA_WITH_SHA_256 => Some(&digest::SHA256),
        oid::SHA_384_WITH_RSA_ENCRYPTION | oid::ECDSA_WITH_SHA_384 => Some(&digest::SHA384),
        oid::SHA_512_WITH_RSA_ENCRYPTION | oid::ECDSA_WITH_SHA_512 => Some(&digest::SHA512),
        _ => None,
    };
    let detail = "channel binding does not support the signature of PostgreSQL's certificate; use \
                  sslmode=verify-full with channel_binding=disable";
    let digest_algorithm =
        digest_algorithm().ok_or_else(|| Error::new(Code::Unsupported, detail))?;
    Ok(digest::digest(digest_algorithm, encoded).as_ref().to_vec())
}
