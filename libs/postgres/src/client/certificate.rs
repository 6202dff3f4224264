//! The fields of an X.509 certificate (RFC 5280, section 4.1).
//!
//! webpki refuses version 1 and ignores common names. The commands in PostgreSQL's manual create
//! such certificates, and `psql` accepts them.

use std::net::IpAddr;

use blockdb::{Code, Error, Result};
use der::asn1::{AnyRef, BitStringRef, GeneralizedTime, UtcTime};
use der::{Decode, Reader, SliceReader};
use ring::digest;

// Tags of DER.
const BOOLEAN: u8 = 0x01;
const UTC_TIME: u8 = 0x17;
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;

// Object identifiers.
const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const KEY_USAGE: &[u8] = &[0x55, 29, 15];
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 29, 17];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 29, 19];
const NAME_CONSTRAINTS: &[u8] = &[0x55, 29, 30];
const POLICIES: &[u8] = &[0x55, 29, 32];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 29, 37];
const SERVER_AUTHENTICATION: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
// These are followed by one number, which selects the hash function.
const RSA_WITH: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1];
const ECDSA_WITH: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3];

#[derive(Default)]
pub(super) struct Certificate<'a> {
    pub encoded: &'a [u8],
    /// The part that the issuer has signed.
    pub signed: &'a [u8],
    /// The content of the signature's `AlgorithmIdentifier`.
    pub algorithm: &'a [u8],
    pub signature: &'a [u8],
    pub issuer: &'a [u8],
    pub subject: &'a [u8],
    /// The `SubjectPublicKeyInfo`.
    pub key: &'a [u8],
    /// The first and the last second of validity, since 1970.
    pub validity: [u64; 2],
    pub is_version_1: bool,
    pub is_authority: bool,
    /// How many authorities may follow this one.
    pub authorities_max: Option<u8>,
    /// The first eight bits of the key usage.
    pub usage: Option<u8>,
    pub excludes_servers: bool,
    pub constrains_names: bool,
    pub has_unknown_critical_extension: bool,
    alternative_names: Vec<Item<'a>>,
    common_name: Option<&'a [u8]>,
}

/// An encoded value of DER.
#[derive(Clone, Copy)]
struct Item<'a> {
    tag: u8,
    encoded: &'a [u8],
    content: &'a [u8],
}

fn items(bytes: &[u8]) -> Option<Vec<Item<'_>>> {
    let mut reader = SliceReader::new(bytes).ok()?;
    let mut items = Vec::new();
    while !reader.is_finished() {
        let encoded = reader.tlv_bytes().ok()?;
        let content = AnyRef::from_der(encoded).ok()?.value();
        items.push(Item { tag: *encoded.first()?, encoded, content });
    }
    Some(items)
}

/// The items of the sequence that `bytes` encodes.
fn sequence(bytes: &[u8]) -> Option<Vec<Item<'_>>> {
    items(AnyRef::from_der(bytes).ok()?.value())
}

fn seconds(time: Item) -> Option<u64> {
    let since_1970 = match time.tag {
        UTC_TIME => UtcTime::from_der(time.encoded).ok()?.to_unix_duration(),
        _ => GeneralizedTime::from_der(time.encoded).ok()?.to_unix_duration(),
    };
    Some(since_1970.as_secs())
}

impl<'a> Certificate<'a> {
    /// `None` if the certificate is malformed.
    pub fn read(encoded: &'a [u8]) -> Option<Certificate<'a>> {
        let [signed, algorithm, signature] = sequence(encoded)?[..] else { return None };
        let fields = items(signed.content)?;
        let is_version_1 = fields.first()?.tag != VERSION;
        let fields = &fields[usize::from(!is_version_1)..];
        let [_serial, signed_algorithm, issuer, validity, subject, key, rest @ ..] = fields else {
            return None;
        };
        let [from, until] = items(validity.content)?[..] else { return None };
        let mut certificate = Certificate {
            encoded,
            signed: signed.encoded,
            algorithm: algorithm.content,
            signature: BitStringRef::from_der(signature.encoded).ok()?.as_bytes()?,
            issuer: issuer.content,
            subject: subject.content,
            key: key.encoded,
            validity: [seconds(from)?, seconds(until)?],
            is_version_1,
            ..Certificate::default()
        };
        for set in items(subject.content)? {
            for attribute in items(set.content)? {
                // A value in a rare encoding, which `der` cannot read, matches no host.
                if let Some([kind, value]) = items(attribute.content).as_deref()
                    && kind.content == COMMON_NAME
                {
                    certificate.common_name.get_or_insert(value.content);
                }
            }
        }
        for extensions in rest.iter().filter(|it| it.tag == EXTENSIONS) {
            for extension in sequence(extensions.content)? {
                certificate.extend(&items(extension.content)?)?;
            }
        }
        (signed_algorithm.content == algorithm.content).then_some(certificate)
    }

    fn extend(&mut self, extension: &[Item<'a>]) -> Option<()> {
        let is_true = |item: &Item| item.tag == BOOLEAN && item.content != [0];
        let value = extension.last()?.content;
        match extension.first()?.content {
            BASIC_CONSTRAINTS => {
                let fields = sequence(value)?;
                self.is_authority = fields.first().is_some_and(is_true);
                if let Some(limit) = fields.get(1) {
                    self.authorities_max = Some(u8::from_der(limit.encoded).ok()?);
                }
            }
            KEY_USAGE => {
                self.usage = Some(*BitStringRef::from_der(value).ok()?.raw_bytes().first()?);
            }
            EXTENDED_KEY_USAGE => {
                let purposes = sequence(value)?;
                self.excludes_servers =
                    purposes.iter().all(|it| it.content != SERVER_AUTHENTICATION);
            }
            ALTERNATIVE_NAMES => self.alternative_names = sequence(value)?,
            NAME_CONSTRAINTS => self.constrains_names = true,
            // libpq accepts every policy.
            POLICIES => {}
            _ => self.has_unknown_critical_extension |= extension.iter().any(is_true),
        }
        Some(())
    }

    /// The names that count for `host`, by the rules of libpq: the alternative names, and the common
    /// name if none of them is of the host's kind.
    pub fn names(&self, host: &str) -> Vec<String> {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let name = |item: &Item<'a>| match (item.tag, item.content.len()) {
            (DNS_NAME, _) => Some(text(item.content)),
            (IP_ADDRESS, 4) => Some(IpAddr::from(*item.content.first_chunk::<4>()?).to_string()),
            (IP_ADDRESS, 16) => Some(IpAddr::from(*item.content.first_chunk::<16>()?).to_string()),
            _ => None,
        };
        let mut names: Vec<String> = self.alternative_names.iter().filter_map(name).collect();
        let kind = if host.parse::<IpAddr>().is_ok() { IP_ADDRESS } else { DNS_NAME };
        if self.alternative_names.iter().all(|it| it.tag != kind) {
            names.extend(self.common_name.map(text));
        }
        names
    }
}

/// The hash that binds a login to the server's certificate (RFC 5929, section 4.1).
pub(super) fn binding_hash(encoded: &[u8]) -> Result<Vec<u8>> {
    let function = || {
        let algorithm = items(Certificate::read(encoded)?.algorithm)?;
        match algorithm.first()?.content.split_last()? {
            // SHA-256 also replaces MD5 and SHA-1.
            (4 | 5 | 11, RSA_WITH) | (2, ECDSA_WITH) => Some(&digest::SHA256),
            (12, RSA_WITH) | (3, ECDSA_WITH) => Some(&digest::SHA384),
            (13, RSA_WITH) | (4, ECDSA_WITH) => Some(&digest::SHA512),
            _ => None,
        }
    };
    let detail = "channel binding does not support the signature of PostgreSQL's certificate; use \
                  sslmode=verify-full with channel_binding=disable";
    let function = function().ok_or_else(|| Error::new(Code::Unsupported, detail))?;
    Ok(digest::digest(function, encoded).as_ref().to_vec())
}
