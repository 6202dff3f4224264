//! Time stamps of RFC 3161: the request, and the verification of the answer against the certificate of an authority.
//!
//! A token is a signed message (RFC 5652) that contains the hash of the stamped text and the time. Its signer also signs
//! the hash of its own certificate (RFC 5816).

use std::time::Duration;

use blockdb::proof::timestamp::{EarlierStamp, is_timestamp};
use blockdb::proof::{Checkpoint, Note, NoteSignature, TlogProof};
use blockdb::{Code, Error, Result, Timestamp};
use cms::cert::CertificateChoices;
use cms::cert::x509::Certificate;
use cms::cert::x509::attr::Attributes;
use cms::cert::x509::ext::Extensions;
use cms::cert::x509::ext::pkix::ExtendedKeyUsage;
use cms::cert::x509::spki::AlgorithmIdentifierOwned;
use cms::content_info::ContentInfo;
use cms::signed_data::{SignedData, SignerInfo};
use der::asn1::{Any, GeneralizedTime, Int, ObjectIdentifier, OctetString};
use der::{Decode, Encode, Sequence, Tagged};
use ring::digest::{self, SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA384, SHA512};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use webpki::ring as signatures;
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use x509_tsp::{Accuracy, MessageImprint, TimeStampReq, TimeStampResp, TspVersion};

const ID_SHA1: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.14.3.2.26");
const ID_SHA256: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.1");
const ID_SHA384: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.2");
const ID_SHA512: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.3");
const ID_SIGNED_DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.2");
const ID_TST_INFO: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.16.1.4");
const ID_CONTENT_TYPE: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.3");
const ID_MESSAGE_DIGEST: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.4");
const ID_SIGNING_CERTIFICATE: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.16.2.12");
const ID_SIGNING_CERTIFICATE_V2: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.16.2.47");
const ID_TIME_STAMPING: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.8");
/// [`ID_TIME_STAMPING`] in DER without its head.
const TIME_STAMPING: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x08];

const NOT_VALID_THEN: &str = "the certificate of its signer was not valid at that time";

/// The certificates of an authority, which the user trusts.
#[derive(Clone, Debug)]
pub struct Authority {
    certificates: Vec<CertificateDer<'static>>,
}

/// A request for a time stamp.
#[derive(Clone, Debug)]
pub struct Request {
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
struct Info {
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

impl Request {
    /// A request for `text`, whose hash is sent. `random` makes the answer unique.
    pub fn new(text: &str, mut random: [u8; 8]) -> Result<Self> {
        // A positive number without leading zeros.
        random[0] = (random[0] & 0x7f) | 0x40;
        let nonce = Int::new(&random).map_err(internal)?;
        Ok(Request { text: text.as_bytes().to_vec(), nonce })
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
                hashed_message: OctetString::new(hash.as_ref()).map_err(internal)?,
            },
            req_policy: None,
            nonce: Some(self.nonce.clone()),
            cert_req: true,
            extensions: None,
        };
        request.to_der().map_err(internal)
    }

    /// Reads the answer. Returns the verified token.
    pub fn read(&self, answer: &[u8], authority: &Authority) -> Result<Vec<u8>> {
        let answer = TimeStampResp::from_der(answer).map_err(|error| malformed(&error))?;
        let refused = || {
            let detail = format!("the authority refuses the request: {:?}", answer.status);
            Error::new(Code::Unsupported, detail)
        };
        let token = answer.time_stamp_token.as_ref().ok_or_else(refused)?;
        let token = token.to_der().map_err(internal)?;
        let (_, info) = authority.open(&token, &self.text)?;
        match info.nonce.as_ref() == Some(&self.nonce) {
            true => Ok(token),
            false => Err(invalid("it is the answer to another request")),
        }
    }
}

impl Authority {
    /// Reads a PEM file with the certificate of the authority, or of the one that has issued it.
    pub fn from_pem(pem: &[u8]) -> Result<Self> {
        let certificates = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
        let certificates = certificates.ok().filter(|all| !all.is_empty());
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
        Ok(Authority { certificates })
    }

    /// Verifies a token for `text`. The text existed before the returned time.
    ///
    /// Returns `integrity_violation` with the cause if the token is invalid.
    pub fn verify(&self, token: &[u8], text: &str) -> Result<Timestamp> {
        self.open(token, text.as_bytes()).map(|(time, _)| time)
    }

    /// Returns the earliest time before which the leaf of `proof` existed, and the name of the authority. The caller must have
    /// verified the proof. Returns `None` if it has no time stamp, and the error of the first one if none is valid.
    pub fn existed_before(&self, proof: &TlogProof) -> Result<Option<(Timestamp, String)>> {
        let note = Note::parse(&proof.checkpoint)?;
        let shown = Checkpoint::parse_text(note.text())?;
        let time_of = |line: &NoteSignature| {
            if is_timestamp(line) {
                return self.verify(&line.signature, note.text()).map(Some);
            }
            let Some(earlier) = EarlierStamp::of_line(line)? else { return Ok(None) };
            earlier.check_contains(&shown, proof.index)?;
            self.verify(&earlier.token, &earlier.text).map(Some)
        };
        let (mut times, mut refusal) = (Vec::new(), None);
        for line in note.signatures() {
            match time_of(line) {
                Ok(time) => times.extend(time.map(|time| (time, line.name.clone()))),
                Err(error) => refusal = refusal.or(Some(error)),
            }
        }
        match (times.into_iter().min_by_key(|(time, _)| time.micros()), refusal) {
            (None, Some(error)) => Err(error),
            (earliest, _) => Ok(earliest),
        }
    }

    fn open(&self, token: &[u8], text: &[u8]) -> Result<(Timestamp, Info)> {
        let malformed = |error: der::Error| malformed(&error);
        let content = ContentInfo::from_der(token).map_err(malformed)?;
        if content.content_type != ID_SIGNED_DATA {
            return Err(invalid("it is not a signed message"));
        }
        let content = content.content.to_der().map_err(malformed)?;
        let data = SignedData::from_der(&content).map_err(malformed)?;
        let signed = data.encap_content_info.econtent.as_ref();
        let signed = signed.filter(|_| data.encap_content_info.econtent_type == ID_TST_INFO);
        let signed = signed.ok_or_else(|| invalid("the message has no time"))?.value();
        let info = Info::from_der(signed).map_err(malformed)?;

        let imprint = &info.message_imprint;
        let hash = digest_of(&imprint.hash_algorithm.oid)?;
        if imprint.hashed_message.as_bytes() != digest::digest(hash, text).as_ref() {
            return Err(invalid("it belongs to another checkpoint"));
        }
        let [signer] = data.signer_infos.0.as_slice() else {
            return Err(invalid("it must have one signature"));
        };
        let certificates = data.certificates.iter().flat_map(|all| all.0.iter());
        let certificates = certificates.filter_map(|choice| match choice {
            CertificateChoices::Certificate(certificate) => Some(certificate.to_der()),
            CertificateChoices::Other(_) => None,
        });
        let certificates = certificates.map(|der| der.map(CertificateDer::from));
        let mut certificates = certificates.collect::<Result<Vec<_>, _>>().map_err(malformed)?;
        certificates.extend(self.certificates.iter().cloned());
        let certificate = check_signature(signer, signed, &certificates)?;

        let time = time_of(&info.time).ok_or_else(|| invalid("its time is malformed"))?;
        self.check_certificate(certificate, &certificates, time)?;
        Ok((latest(time, &info), info))
    }

    /// Checks that the signer's certificate is for time stamps, that it was valid then, and that it is trusted or that a
    /// trusted authority has issued it.
    fn check_certificate(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        time: Duration,
    ) -> Result<()> {
        let parsed = Certificate::from_der(certificate).map_err(|error| malformed(&error))?;
        // RFC 3161 section 2.3: the only purpose, and critical.
        let purposes = parsed.tbs_certificate.get::<ExtendedKeyUsage>();
        let purposes = purposes.map_err(|error| malformed(&error))?;
        let is_for_time_stamps =
            purposes.is_some_and(|(is_critical, all)| is_critical && all.0 == [ID_TIME_STAMPING]);
        if !is_for_time_stamps {
            return Err(invalid("the certificate of its signer is not for time stamps"));
        }
        if self.certificates.contains(certificate) {
            let validity = &parsed.tbs_certificate.validity;
            let begin = validity.not_before.to_unix_duration();
            return match (begin..=validity.not_after.to_unix_duration()).contains(&time) {
                true => Ok(()),
                false => Err(invalid(NOT_VALID_THEN)),
            };
        }
        let anchors = self.certificates.iter().map(anchor_from_trusted_cert);
        let anchors = anchors.collect::<Result<Vec<_>, _>>().map_err(|error| refused(&error))?;
        let signer = EndEntityCert::try_from(certificate).map_err(|error| refused(&error))?;
        let time = UnixTime::since_unix_epoch(time);
        // The certificates between the signer and the authority need not name a purpose.
        let usage = KeyUsage::required_if_present(TIME_STAMPING);
        let path = signer.verify_for_usage(
            ALL_VERIFICATION_ALGS,
            &anchors,
            others,
            time,
            usage,
            None,
            None,
        );
        path.map(drop).map_err(|error| refused(&error))
    }
}

/// The time since 1970. RFC 3161 section 2.4.2 allows any number of digits after the seconds.
fn time_of(time: &Any) -> Option<Duration> {
    let text = std::str::from_utf8(time.value()).ok()?.strip_suffix('Z')?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, "0"));
    if fraction.is_empty() || !fraction.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let whole = Any::new(time.tag(), format!("{seconds}Z").into_bytes()).ok()?;
    let whole: GeneralizedTime = whole.decode_as().ok()?;
    let nanos: u64 = format!("{fraction:0<9}").get(..9)?.parse().ok()?;
    Some(whole.to_unix_duration() + Duration::from_nanos(nanos))
}

/// The latest time that the token allows: its time and the stated inaccuracy.
fn latest(time: Duration, info: &Info) -> Timestamp {
    let inexact = info.accuracy.as_ref().map_or(Duration::ZERO, |accuracy| {
        let part = |part: Option<i16>| u64::from(part.unwrap_or(0).unsigned_abs());
        let parts = Duration::from_millis(part(accuracy.millis))
            + Duration::from_micros(part(accuracy.micros));
        parts.saturating_add(Duration::from_secs(accuracy.seconds.unwrap_or(0)))
    });
    let latest = time.saturating_add(inexact).as_nanos().div_ceil(1000);
    Timestamp::from_micros(i64::try_from(latest).unwrap_or(i64::MAX))
}

/// Verifies the signature of the message `signed`. Returns the certificate of the signer.
fn check_signature<'c>(
    signer: &SignerInfo,
    signed: &[u8],
    certificates: &'c [CertificateDer<'static>],
) -> Result<&'c CertificateDer<'static>> {
    let hash = digest_of(&signer.digest_alg.oid)?;
    let attributes = signer.signed_attrs.as_ref();
    let attributes = attributes.ok_or_else(|| invalid("it has no signed attributes"))?;
    let digest = OctetString::from_der(&attribute(attributes, ID_MESSAGE_DIGEST)?);
    let content_type = ObjectIdentifier::from_der(&attribute(attributes, ID_CONTENT_TYPE)?);
    let is_its = digest.is_ok_and(|it| it.as_bytes() == digest::digest(hash, signed).as_ref());
    if !is_its || content_type != Ok(ID_TST_INFO) {
        return Err(invalid("its signature is for another message"));
    }
    let certificate = signer_of(attributes, certificates)?;
    let message = attributes.to_der().map_err(|error| malformed(&error))?;
    let key = EndEntityCert::try_from(certificate).map_err(|error| refused(&error))?;
    let algorithms: &[&dyn SignatureVerificationAlgorithm] = match signer.digest_alg.oid {
        ID_SHA256 => &[
            signatures::RSA_PKCS1_2048_8192_SHA256,
            signatures::ECDSA_P256_SHA256,
            signatures::ECDSA_P384_SHA256,
        ],
        ID_SHA384 => &[
            signatures::RSA_PKCS1_2048_8192_SHA384,
            signatures::ECDSA_P256_SHA384,
            signatures::ECDSA_P384_SHA384,
        ],
        ID_SHA512 => &[signatures::RSA_PKCS1_2048_8192_SHA512, signatures::ED25519],
        _ => return Err(unsupported(&signer.digest_alg.oid)),
    };
    let holds = |algorithm: &&dyn SignatureVerificationAlgorithm| {
        key.verify_signature(*algorithm, &message, signer.signature.as_bytes()).is_ok()
    };
    match algorithms.iter().any(holds) {
        true => Ok(certificate),
        false => Err(invalid("its signature is wrong")),
    }
}

/// The certificate whose hash the signer has signed.
fn signer_of<'c>(
    attributes: &Attributes,
    certificates: &'c [CertificateDer<'static>],
) -> Result<&'c CertificateDer<'static>> {
    let (attribute, default) = match attribute(attributes, ID_SIGNING_CERTIFICATE_V2) {
        Ok(attribute) => (attribute, ID_SHA256),
        Err(_) => (attribute(attributes, ID_SIGNING_CERTIFICATE)?, ID_SHA1),
    };
    let ids = SigningCertificate::from_der(&attribute).map_err(|error| malformed(&error))?;
    let id = ids.certificates.first().ok_or_else(|| invalid("it does not name its signer"))?;
    let algorithm = id.algorithm.as_ref().map_or(default, |algorithm| algorithm.oid);
    let hash = match algorithm {
        ID_SHA1 => &SHA1_FOR_LEGACY_USE_ONLY,
        other => digest_of(&other)?,
    };
    let is_it = |certificate: &&CertificateDer<'_>| {
        digest::digest(hash, certificate.as_ref()).as_ref() == id.hash.as_bytes()
    };
    let found = certificates.iter().find(is_it);
    found.ok_or_else(|| invalid("the certificate of its signer is missing"))
}

/// The only value of a signed attribute, in DER.
fn attribute(attributes: &Attributes, oid: ObjectIdentifier) -> Result<Vec<u8>> {
    let mut found = attributes.iter().filter(|attribute| attribute.oid == oid);
    match (found.next().map(|attribute| attribute.values.as_slice()), found.next()) {
        (Some([value]), None) => value.to_der().map_err(|error| malformed(&error)),
        _ => Err(invalid(&format!("it needs one signed attribute {oid}"))),
    }
}

fn digest_of(oid: &ObjectIdentifier) -> Result<&'static digest::Algorithm> {
    match *oid {
        ID_SHA256 => Ok(&SHA256),
        ID_SHA384 => Ok(&SHA384),
        ID_SHA512 => Ok(&SHA512),
        _ => Err(unsupported(oid)),
    }
}

fn unsupported(oid: &ObjectIdentifier) -> Error {
    let detail = format!("the time stamp uses the algorithm {oid}, which is not supported");
    Error::new(Code::Unsupported, detail)
}

fn invalid(why: &str) -> Error {
    Error::new(Code::IntegrityViolation, format!("invalid time stamp: {why}"))
}

fn malformed(error: &der::Error) -> Error {
    invalid(&format!("it is malformed: {error}"))
}

/// The certificate of the signer is not accepted.
fn refused(error: &webpki::Error) -> Error {
    match error {
        webpki::Error::CertExpired { .. } | webpki::Error::CertNotValidYet { .. } => {
            invalid(NOT_VALID_THEN)
        }
        webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey => {
            invalid("another authority has signed it")
        }
        _ => invalid(&format!("the certificate of its signer is refused: {error}")),
    }
}

fn internal(error: der::Error) -> Error {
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
            time_of(&time).map(|time| time.as_nanos())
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
