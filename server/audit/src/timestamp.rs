//! Time stamps of RFC 3161: the request, and the verification of the response against the certificate of an authority.
//!
//! A token is a signed message (RFC 5652) that contains the hash of the stamped text and the time. Its signer also signs
//! the hash of its own certificate (RFC 5816).

mod algorithms;
mod message;
mod receipt;

use std::path::Path;
use std::time::Duration;

use blockdb::{Code, Error, Result, Timestamp};
use cms::cert::x509::Certificate;
use cms::cert::x509::ext::Extensions;
use cms::cert::x509::ext::pkix::ExtendedKeyUsage;
use cms::cert::x509::spki::AlgorithmIdentifierOwned;
use der::asn1::{Any, AnyRef, GeneralizedTime, Int, ObjectIdentifier, OctetString};
use der::{Decode, Encode, Sequence, Tagged};
use ring::digest::{self, SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA384, SHA512};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime, alg_id};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use x509_tsp::{Accuracy, MessageImprint, TimeStampReq, TspVersion};

use algorithms::{PatchedTbs, supported_algorithms};
use message::SignedMessage;
pub use receipt::{Stamped, check};

const ID_SHA1: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.14.3.2.26");
const ID_SHA256: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.1");
const ID_SHA384: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.2");
const ID_SHA512: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.3");
const ID_RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const ID_RSA_PSS: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.10");
const ID_POLICIES: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.32");
const ID_TST_INFO: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.16.1.4");
const ID_CONTENT_TYPE: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.3");
const ID_MESSAGE_DIGEST: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.4");
const ID_SIGNING_CERTIFICATE: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.16.2.12");
const ID_SIGNING_CERTIFICATE_V2: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.16.2.47");
const ID_TIME_STAMPING: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.8");
/// [`ID_TIME_STAMPING`] in DER without its tag and length.
const TIME_STAMPING_OID_BYTES: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x08];

/// The beginning of a critical extension [`ID_POLICIES`] in DER. The last byte is the flag.
const CRITICAL_POLICIES_DER: &[u8] = &[0x06, 0x03, 0x55, 0x1d, 0x20, 0x01, 0x01, 0xff];
/// The length of an RSA key of 2,048 bits without its encoding.
const RSA_KEY_BYTES_MIN: usize = 256;

const OUTSIDE_VALIDITY_MESSAGE: &str = "the certificate of its signer was not valid at that time";

/// The certificates of an authority, which the user trusts.
#[derive(Clone, Debug)]
pub struct TimestampAuthority {
    certificates: Vec<CertificateDer<'static>>,
}

/// A request for a time stamp.
#[derive(Clone, Debug)]
pub struct TimestampRequest {
    text: Vec<u8>,
    nonce: Int,
}

/// ESSCertID of RFC 2634, or ESSCertIDv2 of RFC 5816. The first one has no algorithm.
#[derive(Clone, Debug, Sequence)]
struct CertificateId {
    #[asn1(optional = "true")]
    algorithm: Option<AlgorithmIdentifierOwned>,
    hash: OctetString,
    #[asn1(optional = "true")]
    issuer_serial: Option<Any>,
}

/// The attribute `signingCertificate` or `signingCertificateV2`. The first certificate is that of the signer.
#[derive(Clone, Debug, Sequence)]
struct SigningCertificate {
    certificates: Vec<CertificateId>,
    #[asn1(optional = "true")]
    policies: Option<Any>,
}

/// `TSTInfo`, the signed content of a token. The type of `x509_tsp` refuses times with fractions of a second.
#[derive(Clone, Debug, Sequence)]
struct TstInfo {
    version: TspVersion,
    policy: ObjectIdentifier,
    message_imprint: MessageImprint,
    serial_number: Int,
    time: Any,
    #[asn1(optional = "true")]
    accuracy: Option<Accuracy>,
    #[asn1(default = "Default::default")]
    ordering: bool,
    #[asn1(optional = "true")]
    nonce: Option<Int>,
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT", optional = "true")]
    authority: Option<Any>,
    #[asn1(context_specific = "1", tag_mode = "IMPLICIT", optional = "true")]
    extensions: Option<Extensions>,
}

/// A token that was verified.
struct VerifiedToken {
    /// The text existed before this time.
    time: Timestamp,
    /// The subject of the signer's certificate, in the form of RFC 4514.
    signer: String,
    info: TstInfo,
}

impl TimestampRequest {
    /// A request for `text`, whose hash is sent. `random` becomes the nonce.
    pub fn new(text: &str, mut random: [u8; 8]) -> Result<Self> {
        // A positive number without leading zeros.
        random[0] = (random[0] & 0x7f) | 0x40;
        let nonce = Int::new(&random).map_err(encoding_error)?;
        Ok(TimestampRequest { text: text.as_bytes().to_vec(), nonce })
    }

    /// The body of the request, of the type `application/timestamp-query`.
    pub fn encode(&self) -> Result<Vec<u8>> {
        let hash = digest::digest(&SHA256, &self.text);
        let request = TimeStampReq {
            version: TspVersion::V1,
            message_imprint: MessageImprint {
                hash_algorithm: AlgorithmIdentifierOwned {
                    oid: ID_SHA256,
                    parameters: Some(Any::null()),
                },
                hashed_message: OctetString::new(hash.as_ref()).map_err(encoding_error)?,
            },
            req_policy: None,
            nonce: Some(self.nonce.clone()),
            cert_req: true,
            extensions: None,
        };
        request.to_der().map_err(encoding_error)
    }

    /// Verifies the response of the authority, and returns its token.
    pub fn verify_response(
        &self,
        response: &[u8],
        authority: &TimestampAuthority,
    ) -> Result<Vec<u8>> {
        let token = message::token_from_response(response)?;
        let VerifiedToken { info, .. } = authority.verify_token(&token, &self.text)?;
        match info.nonce.as_ref() == Some(&self.nonce) {
            true => Ok(token),
            false => Err(invalid_timestamp_error("it is the response to another request")),
        }
    }
}

impl TimestampAuthority {
    /// Reads a PEM file with the certificate of the authority, or of the one that has issued it.
    #[allow(clippy::disallowed_methods, reason = "a file of the auditor's, not of a database")]
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self> {
        let path = path.as_ref();
        if path.to_string_lossy().contains("-----BEGIN") {
            return Err(Error::invalid(
                "the time-stamping authority is given as the text of a certificate; pass the path of its PEM file",
            ));
        }
        let pem = std::fs::read(path).map_err(|error| {
            Error::invalid(format!("the file {} cannot be read: {error}", path.display()))
        })?;
        TimestampAuthority::from_pem(&pem)
    }

    /// [`TimestampAuthority::from_file`] for the content of the file.
    pub fn from_pem(pem: &[u8]) -> Result<Self> {
        let pem = &blockdb::unstable::text::decode_pem(pem);
        let certificates = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
        let certificates = certificates.ok().filter(|parsed| !parsed.is_empty());
        let certificates = certificates.ok_or_else(|| {
            Error::invalid(
                "the certificate of the time-stamping authority is not in the PEM format",
            )
        })?;
        for certificate in &certificates {
            anchor_from_trusted_cert(certificate).map_err(|error| {
                let detail = format!("the certificate of the authority cannot be used: {error}");
                Error::invalid(detail)
            })?;
        }
        Ok(TimestampAuthority { certificates })
    }

    /// Verifies a token for `text`. The text existed before the returned time.
    ///
    /// Returns `integrity_violation` with the cause if the token is invalid.
    pub fn verify(&self, token: &[u8], text: &str) -> Result<Timestamp> {
        self.verify_token(token, text.as_bytes()).map(|verified| verified.time)
    }

    fn verify_token(&self, token: &[u8], text: &[u8]) -> Result<VerifiedToken> {
        let message = SignedMessage::parse(token)?;
        let content = message.content.econtent.as_ref();
        let content = content.filter(|_| message.content.econtent_type == ID_TST_INFO);
        let content =
            content.ok_or_else(|| invalid_timestamp_error("the message has no time"))?.value();
        let info = TstInfo::from_der(content).map_err(malformed_error)?;

        let imprint = &info.message_imprint;
        let hash_algorithm = digest_algorithm(&imprint.hash_algorithm.oid)?;
        if imprint.hashed_message.as_bytes() != digest::digest(hash_algorithm, text).as_ref() {
            return Err(invalid_timestamp_error("it belongs to another checkpoint"));
        }
        let mut certificates: Vec<_> =
            message.certificates.iter().cloned().map(CertificateDer::from).collect();
        certificates.extend(self.certificates.iter().cloned());
        let certificate = check_signature(&message, content, &certificates)?;

        let time = parse_generalized_time(&info.time)
            .ok_or_else(|| invalid_timestamp_error("its time is malformed"))?;
        self.check_certificate(certificate, &certificates, time)?;
        let signer =
            Certificate::from_der(certificate).map_err(malformed_error)?.tbs_certificate.subject;
        Ok(VerifiedToken {
            time: latest_possible_time(time, &info),
            signer: signer.to_string(),
            info,
        })
    }

    /// Checks that the signer's certificate is for time stamps, that it was valid then, and that it is trusted or that a
    /// trusted authority has issued it.
    fn check_certificate(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        time: Duration,
    ) -> Result<()> {
        let parsed = Certificate::from_der(certificate).map_err(malformed_error)?;
        // RFC 3161 section 2.3: the only purpose, and critical.
        let purposes = parsed.tbs_certificate.get::<ExtendedKeyUsage>();
        let purposes = purposes.map_err(malformed_error)?;
        let is_for_time_stamps = purposes
            .is_some_and(|(is_critical, usages)| is_critical && usages.0 == [ID_TIME_STAMPING]);
        if !is_for_time_stamps {
            return Err(invalid_timestamp_error(
                "the certificate of its signer is not for time stamps",
            ));
        }
        if self.certificates.contains(certificate) {
            let validity = &parsed.tbs_certificate.validity;
            let not_before = validity.not_before.to_unix_duration();
            return match (not_before..=validity.not_after.to_unix_duration()).contains(&time) {
                true => Ok(()),
                false => Err(invalid_timestamp_error(OUTSIDE_VALIDITY_MESSAGE)),
            };
        }
        let anchors = self.certificates.iter().map(anchor_from_trusted_cert);
        let anchors =
            anchors.collect::<Result<Vec<_>, _>>().map_err(|error| certificate_error(&error))?;
        let mut patches = Vec::new();
        let certificate = with_any_policy(certificate, &mut patches)?;
        let intermediates = intermediates.iter().map(|other| with_any_policy(other, &mut patches));
        let intermediates = intermediates.collect::<Result<Vec<_>>>()?;
        let algorithms = supported_algorithms(&patches);
        let algorithms: Vec<_> =
            algorithms.iter().map(|it| it as &dyn SignatureVerificationAlgorithm).collect();
        let signer =
            EndEntityCert::try_from(&certificate).map_err(|error| certificate_error(&error))?;
        let time = UnixTime::since_unix_epoch(time);
        // The certificates between the signer and the authority need not name a purpose.
        let usage = KeyUsage::required_if_present(TIME_STAMPING_OID_BYTES);
        let path =
            signer.verify_for_usage(&algorithms, &anchors, &intermediates, time, usage, None, None);
        path.map(drop).map_err(|error| certificate_error(&error))
    }
}

/// Returns the certificate with its policies marked as not critical. Records the bytes that its issuer has signed in
/// `patches`.
///
/// webpki refuses this extension if it is critical. The user accepts any policy of the authority, and then the extension
/// restricts nothing (RFC 5280 section 6.1). Critical constraints on policies are still refused.
fn with_any_policy(
    der: &CertificateDer<'_>,
    patches: &mut Vec<PatchedTbs>,
) -> Result<CertificateDer<'static>> {
    let mut patched = der.to_vec();
    let windows = der.windows(CRITICAL_POLICIES_DER.len()).enumerate();
    let offsets: Vec<usize> =
        windows.filter(|(_, it)| *it == CRITICAL_POLICIES_DER).map(|(offset, _)| offset).collect();
    let has_extension = || {
        let parsed = Certificate::from_der(der).ok().and_then(|it| it.tbs_certificate.extensions);
        parsed.is_some_and(|extensions| {
            extensions.iter().any(|it| it.extn_id == ID_POLICIES && it.critical)
        })
    };
    // If these bytes appear once, they are that extension and not a part of a key or a name.
    if let [offset] = offsets[..]
        && has_extension()
    {
        patched[offset + CRITICAL_POLICIES_DER.len() - 1] = 0;
        let tbs_bytes = |der: &[u8]| -> Result<Vec<u8>> {
            let first = message::sequence_members(der)?.first().copied().unwrap_or(AnyRef::NULL);
            first.to_der().map_err(malformed_error)
        };
        patches.push(PatchedTbs { patched: tbs_bytes(&patched)?, signed: tbs_bytes(der)? });
    }
    Ok(patched.into())
}

/// The time since 1970. RFC 3161 section 2.4.2 allows any number of digits after the seconds.
fn parse_generalized_time(time: &Any) -> Option<Duration> {
    let text = std::str::from_utf8(time.value()).ok()?.strip_suffix('Z')?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, "0"));
    if fraction.is_empty() || !fraction.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let whole_seconds = Any::new(time.tag(), format!("{seconds}Z").into_bytes()).ok()?;
    let whole_seconds: GeneralizedTime = whole_seconds.decode_as().ok()?;
    let nanos: u64 = format!("{fraction:0<9}").get(..9)?.parse().ok()?;
    Some(whole_seconds.to_unix_duration() + Duration::from_nanos(nanos))
}

/// The latest time that the token allows: its time and the stated inaccuracy.
fn latest_possible_time(time: Duration, info: &TstInfo) -> Timestamp {
    let inaccuracy = info.accuracy.as_ref().map_or(Duration::ZERO, |accuracy| {
        let part = |part: Option<i16>| u64::from(part.unwrap_or(0).unsigned_abs());
        let subsecond_inaccuracy = Duration::from_millis(part(accuracy.millis))
            + Duration::from_micros(part(accuracy.micros));
        subsecond_inaccuracy.saturating_add(Duration::from_secs(accuracy.seconds.unwrap_or(0)))
    });
    let latest = time.saturating_add(inaccuracy).as_nanos().div_ceil(1000);
    Timestamp::from_micros(i64::try_from(latest).unwrap_or(i64::MAX))
}

/// Verifies the signature of `content`. Returns the certificate of the signer.
fn check_signature<'c>(
    message: &SignedMessage<'_>,
    content: &[u8],
    certificates: &'c [CertificateDer<'static>],
) -> Result<&'c CertificateDer<'static>> {
    let hash_algorithm = digest_algorithm(&message.digest_algorithm.oid)?;
    let digest = OctetString::from_der(&message.attribute(ID_MESSAGE_DIGEST)?);
    let content_type = ObjectIdentifier::from_der(&message.attribute(ID_CONTENT_TYPE)?);
    let digest_matches =
        digest.is_ok_and(|it| it.as_bytes() == digest::digest(hash_algorithm, content).as_ref());
    if !digest_matches || content_type != Ok(ID_TST_INFO) {
        return Err(invalid_timestamp_error("its signature is for another message"));
    }
    let certificate = signer_certificate(message, certificates)?;
    let key = Certificate::from_der(certificate)
        .map_err(malformed_error)?
        .tbs_certificate
        .subject_public_key_info;
    let key_algorithm = algorithm_id_bytes(&key.algorithm)?;
    let public_key_bytes = key.subject_public_key.raw_bytes();
    if [ID_RSA, ID_RSA_PSS].contains(&key.algorithm.oid)
        && public_key_bytes.len() < RSA_KEY_BYTES_MIN
    {
        return Err(unsupported_error("an RSA key of less than 2,048 bits"));
    }

    // A token can name only the kind of its key as the algorithm. So the key and the hash decide.
    let (pss, non_pss) = match message.digest_algorithm.oid {
        ID_SHA256 => (alg_id::RSA_PSS_SHA256, vec![alg_id::RSA_PKCS1_SHA256, alg_id::ECDSA_SHA256]),
        ID_SHA384 => (alg_id::RSA_PSS_SHA384, vec![alg_id::RSA_PKCS1_SHA384, alg_id::ECDSA_SHA384]),
        _ => (
            alg_id::RSA_PSS_SHA512,
            vec![alg_id::RSA_PKCS1_SHA512, alg_id::ECDSA_SHA512, alg_id::ED25519],
        ),
    };
    let is_pss = message.signature_algorithm.oid == ID_RSA_PSS || key.algorithm.oid == ID_RSA_PSS;
    let signature_algorithm_ids = if is_pss { vec![pss] } else { non_pss };
    let algorithms = supported_algorithms(&[]);
    let matching = algorithms.iter().find(|it| {
        *it.public_key_alg_id() == key_algorithm[..]
            && signature_algorithm_ids.contains(&it.signature_alg_id())
    });
    let Some(algorithm) = matching else {
        let curve = key
            .algorithm
            .parameters
            .as_ref()
            .and_then(|it| it.decode_as::<ObjectIdentifier>().ok());
        let key = curve.unwrap_or(key.algorithm.oid);
        let hash = message.digest_algorithm.oid;
        return Err(unsupported_error(&format!("a key of the type {key} with the hash {hash}")));
    };
    let is_signed = |encoding: &Vec<u8>| {
        algorithm.verify_signature(public_key_bytes, encoding, message.signature).is_ok()
    };
    if message.attribute_encodings()?.iter().any(is_signed) {
        return Ok(certificate);
    }
    if message.signature_algorithm.oid == ID_RSA_PSS
        && algorithm_id_bytes(&message.signature_algorithm)? != *pss
    {
        return Err(unsupported_error(
            "RSA-PSS with a salt or a mask that does not match its hash",
        ));
    }
    Err(invalid_timestamp_error("its signature is wrong"))
}

/// An algorithm identifier in DER without the tag and length of its sequence, as webpki compares it.
fn algorithm_id_bytes(algorithm: &AlgorithmIdentifierOwned) -> Result<Vec<u8>> {
    Ok(Any::encode_from(algorithm).map_err(malformed_error)?.value().to_vec())
}

/// The certificate whose hash the signer has signed.
fn signer_certificate<'c>(
    message: &SignedMessage<'_>,
    certificates: &'c [CertificateDer<'static>],
) -> Result<&'c CertificateDer<'static>> {
    let (attribute, default_hash_oid) = match message.attribute(ID_SIGNING_CERTIFICATE_V2) {
        Ok(attribute) => (attribute, ID_SHA256),
        Err(_) => (message.attribute(ID_SIGNING_CERTIFICATE)?, ID_SHA1),
    };
    let ids = SigningCertificate::from_der(&attribute).map_err(malformed_error)?;
    let id = ids
        .certificates
        .first()
        .ok_or_else(|| invalid_timestamp_error("it does not name its signer"))?;
    let algorithm = id.algorithm.as_ref().map_or(default_hash_oid, |algorithm| algorithm.oid);
    let hash_algorithm = match algorithm {
        ID_SHA1 => &SHA1_FOR_LEGACY_USE_ONLY,
        other => digest_algorithm(&other)?,
    };
    let is_signer = |certificate: &&CertificateDer<'_>| {
        digest::digest(hash_algorithm, certificate.as_ref()).as_ref() == id.hash.as_bytes()
    };
    let found = certificates.iter().find(is_signer);
    found.ok_or_else(|| invalid_timestamp_error("the certificate of its signer is missing"))
}

fn digest_algorithm(oid: &ObjectIdentifier) -> Result<&'static digest::Algorithm> {
    match *oid {
        ID_SHA256 => Ok(&SHA256),
        ID_SHA384 => Ok(&SHA384),
        ID_SHA512 => Ok(&SHA512),
        _ => Err(unsupported_error(&format!("the hash {oid}"))),
    }
}

fn unsupported_error(feature: &str) -> Error {
    let detail =
        format!("the time stamp uses {feature}, which is not supported; use another authority");
    Error::new(Code::Unsupported, detail)
}

fn invalid_timestamp_error(reason: &str) -> Error {
    Error::new(Code::IntegrityViolation, format!("invalid time stamp: {reason}"))
}

fn malformed_error(error: der::Error) -> Error {
    invalid_timestamp_error(&format!("it is malformed: {error}"))
}

/// The certificate of the signer is not accepted.
fn certificate_error(error: &webpki::Error) -> Error {
    match error {
        webpki::Error::CertExpired { .. } | webpki::Error::CertNotValidYet { .. } => {
            invalid_timestamp_error(OUTSIDE_VALIDITY_MESSAGE)
        }
        webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey => {
            invalid_timestamp_error("another authority has signed it")
        }
        // A trusted certificate has the name of the issuer, but another kind of key.
        webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(found)
            if supported_algorithms(&[])
                .iter()
                .any(|it| *it.public_key_alg_id() == found.public_key_algorithm_id[..]) =>
        {
            invalid_timestamp_error("another authority has signed it")
        }
        webpki::Error::UnsupportedSignatureAlgorithmContext(_)
        | webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            unsupported_error("a certificate with an unknown signature algorithm")
        }
        webpki::Error::UnsupportedCriticalExtension => {
            unsupported_error("a certificate with an unknown critical extension")
        }
        _ => invalid_timestamp_error(&format!("the certificate of its signer is refused: {error}")),
    }
}

fn encoding_error(error: der::Error) -> Error {
    Error::new(Code::Internal, format!("a request for a time stamp cannot be encoded: {error}"))
}

#[cfg(test)]
mod tests {
    use der::Tag;

    use super::*;

    #[test]
    fn a_time_can_have_fractions_of_a_second() {
        let read = |text: &str| {
            let time = Any::new(Tag::GeneralizedTime, text.as_bytes()).unwrap();
            parse_generalized_time(&time).map(|time| time.as_nanos())
        };
        for (text, nanos) in [
            ("19700101000001Z", 1_000_000_000),
            ("19700101000001.5Z", 1_500_000_000),
            ("19700101000001.000000001999Z", 1_000_000_001),
        ] {
            assert_eq!(read(text), Some(nanos), "{text}");
        }
        for text in ["19700101000001", "19700101000001.Z", "19700101000001.-1Z", "197001010000Z"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
