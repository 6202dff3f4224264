//! The structure of a response (RFC 3161 section 2.4.2) and of its token (RFC 5652 section 5).
//!
//! Only the parts that a verification needs are decoded. Authorities send sets that are not sorted, certificates that appear
//! twice, and attribute certificates. The types of the crate `cms` refuse or reorder these.

use blockdb::{Code, Error, Result};
use cms::cert::x509::spki::AlgorithmIdentifierOwned;
use cms::signed_data::EncapsulatedContentInfo;
use der::asn1::{AnyRef, BitStringRef, ObjectIdentifier, OctetStringRef};
use der::{Decode, Encode, Reader, SliceReader, Tag, TagNumber, Tagged};

use super::{invalid, malformed};

const ID_SIGNED_DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.2");
/// The tag of the content of a message, of its certificates, and of the signed attributes.
const CONTEXT_TAG_0: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber::N0 };

/// The bits of `PKIFailureInfo`.
const FAILURES: [(usize, &str); 8] = [
    (0, "it does not accept the algorithm"),
    (2, "it does not permit the request"),
    (5, "the request has a wrong format"),
    (14, "its source of time is not available"),
    (15, "it does not accept the policy"),
    (16, "it does not accept an extension"),
    (17, "additional information is not available"),
    (25, "its system has failed"),
];

/// A signed message with one signer.
#[derive(Debug)]
pub struct SignedMessage<'a> {
    pub content: EncapsulatedContentInfo,
    /// The X.509 certificates in DER.
    pub certificates: Vec<Vec<u8>>,
    pub digest: AlgorithmIdentifierOwned,
    /// The signed attributes, in the order in which they were received.
    attributes: Vec<AnyRef<'a>>,
    pub algorithm: AlgorithmIdentifierOwned,
    pub signature: &'a [u8],
}

/// The members of a sequence or a set.
pub fn members(outer: AnyRef<'_>) -> Result<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(outer.value()).map_err(malformed)?;
    let mut all = Vec::new();
    while !reader.is_finished() {
        all.push(reader.decode().map_err(malformed)?);
    }
    Ok(all)
}

/// The members of the sequence in `der`.
pub fn sequence(der: &[u8]) -> Result<Vec<AnyRef<'_>>> {
    let outer = AnyRef::from_der(der).map_err(malformed)?;
    outer.tag().assert_eq(Tag::Sequence).map_err(malformed)?;
    members(outer)
}

fn missing_part() -> Error {
    invalid("it is malformed: a part is missing")
}

/// Returns the token of a response. Fails unless the status is 0 (granted) or 1 (granted with modifications).
pub fn token_from_response(response: &[u8]) -> Result<Vec<u8>> {
    let response = sequence(response)?;
    let info = members(*response.first().ok_or_else(missing_part)?)?;
    let (status, details) = info.split_first().ok_or_else(missing_part)?;
    let status: u8 = status.decode_as().map_err(malformed)?;
    if status <= 1 {
        return response.get(1).ok_or_else(missing_part)?.to_der().map_err(malformed);
    }
    let mut why = format!("the authority refuses the request with the status {status}");
    for detail in details {
        if detail.tag() == Tag::BitString {
            let bits: BitStringRef<'_> = detail.decode_as().map_err(malformed)?;
            let set = FAILURES.iter().filter(|(bit, _)| bits.bits().nth(*bit) == Some(true));
            set.for_each(|(_, failure)| why += &format!(": {failure}"));
        } else {
            for text in members(*detail)? {
                why += &format!(": {:?}", String::from_utf8_lossy(text.value()));
            }
        }
    }
    Err(Error::new(Code::Unsupported, why))
}

impl<'a> SignedMessage<'a> {
    pub fn parse(token: &'a [u8]) -> Result<Self> {
        let [kind, content] = sequence(token)?[..] else { return Err(missing_part()) };
        if kind.decode_as::<ObjectIdentifier>() != Ok(ID_SIGNED_DATA)
            || content.tag() != CONTEXT_TAG_0
        {
            return Err(invalid("it is not a signed message"));
        }
        let data = sequence(content.value())?;
        let [_version, _digests, content, ref options @ .., signers] = data[..] else {
            return Err(missing_part());
        };
        let mut certificates = Vec::new();
        for set in options.iter().filter(|option| option.tag() == CONTEXT_TAG_0) {
            // Other kinds of certificates have other tags.
            for certificate in members(*set)?.iter().filter(|it| it.tag() == Tag::Sequence) {
                certificates.push(certificate.to_der().map_err(malformed)?);
            }
        }
        let [signer] = members(signers)?[..] else {
            return Err(invalid("it must have one signature"));
        };
        let signer = members(signer)?;
        let [_version, _id, digest, attributes, algorithm, signature, ..] = signer[..] else {
            return Err(invalid("it has no signed attributes"));
        };
        attributes.tag().assert_eq(CONTEXT_TAG_0).map_err(malformed)?;
        Ok(SignedMessage {
            content: content.decode_as().map_err(malformed)?,
            certificates,
            digest: digest.decode_as().map_err(malformed)?,
            attributes: members(attributes)?,
            algorithm: algorithm.decode_as().map_err(malformed)?,
            signature: signature.decode_as::<OctetStringRef<'a>>().map_err(malformed)?.as_bytes(),
        })
    }

    /// The only value of a signed attribute, in DER.
    pub fn attribute(&self, oid: ObjectIdentifier) -> Result<Vec<u8>> {
        let mut values = Vec::new();
        for attribute in &self.attributes {
            let [kind, set] = members(*attribute)?[..] else { return Err(missing_part()) };
            if kind.decode_as::<ObjectIdentifier>() == Ok(oid) {
                values.extend(members(set)?);
            }
        }
        match values[..] {
            [value] => value.to_der().map_err(malformed),
            _ => Err(invalid(&format!("it needs one signed attribute {oid}"))),
        }
    }

    /// The bytes that the signer may have signed: the attributes as they were received, and sorted as DER requires.
    pub fn attribute_encodings(&self) -> Result<Vec<Vec<u8>>> {
        let encoded = self.attributes.iter().map(Encode::to_der);
        let mut encoded = encoded.collect::<der::Result<Vec<_>>>().map_err(malformed)?;
        let set = |encoded: &[Vec<u8>]| AnyRef::new(Tag::Set, &encoded.concat())?.to_der();
        let mut forms = vec![set(&encoded).map_err(malformed)?];
        if !encoded.is_sorted() {
            encoded.sort();
            forms.push(set(&encoded).map_err(malformed)?);
        }
        Ok(forms)
    }
}
