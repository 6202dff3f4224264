//! The structure of a response (RFC 3161 section 2.4.2) and of its token (RFC 5652 section 5).
//!
//! Only the parts that a verification needs are decoded. Authorities send sets that are not sorted, certificates that appear
//! twice, and attribute certificates. The types of the crate `cms` refuse or reorder these.

use blockdb::{Code, Error, Result};
use cms::cert::x509::spki::AlgorithmIdentifierOwned;
use cms::signed_data::EncapsulatedContentInfo;
use der::asn1::{AnyRef, BitStringRef, ObjectIdentifier, OctetStringRef};
use der::{Decode, Encode, Reader, SliceReader, Tag, TagNumber, Tagged};

use super::{invalid_timestamp_error, malformed_error};

const ID_SIGNED_DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.2");
/// The tag of the content of a message, of its certificates, and of the signed attributes.
const CONTEXT_TAG_0: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber::N0 };

/// The bits of `PKIFailureInfo`.
const FAILURE_REASONS: [(usize, &str); 8] = [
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
    pub digest_algorithm: AlgorithmIdentifierOwned,
    /// The signed attributes, in the order in which they were received.
    attributes: Vec<AnyRef<'a>>,
    pub signature_algorithm: AlgorithmIdentifierOwned,
    pub signature: &'a [u8],
}

/// The members of a sequence or a set.
pub fn decode_members(outer: AnyRef<'_>) -> Result<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(outer.value()).map_err(malformed_error)?;
    let mut elements = Vec::new();
    while !reader.is_finished() {
        elements.push(reader.decode().map_err(malformed_error)?);
    }
    Ok(elements)
}

/// The members of the sequence in `der`.
pub fn sequence_members(der: &[u8]) -> Result<Vec<AnyRef<'_>>> {
    let outer = AnyRef::from_der(der).map_err(malformed_error)?;
    outer.tag().assert_eq(Tag::Sequence).map_err(malformed_error)?;
    decode_members(outer)
}

fn missing_part_error() -> Error {
    invalid_timestamp_error("it is malformed: a part is missing")
}

/// Returns the token of a response. Fails unless the status is 0 (granted) or 1 (granted with modifications).
pub fn token_from_response(response: &[u8]) -> Result<Vec<u8>> {
    let response = sequence_members(response)?;
    let status_info = decode_members(*response.first().ok_or_else(missing_part_error)?)?;
    let (status, details) = status_info.split_first().ok_or_else(missing_part_error)?;
    let status: u8 = status.decode_as().map_err(malformed_error)?;
    if status <= 1 {
        return response.get(1).ok_or_else(missing_part_error)?.to_der().map_err(malformed_error);
    }
    let mut message = format!("the authority refuses the request with the status {status}");
    for detail in details {
        if detail.tag() == Tag::BitString {
            let bits: BitStringRef<'_> = detail.decode_as().map_err(malformed_error)?;
            let failures =
                FAILURE_REASONS.iter().filter(|(bit, _)| bits.bits().nth(*bit) == Some(true));
            failures.for_each(|(_, failure)| message += &format!(": {failure}"));
        } else {
            for text in decode_members(*detail)? {
                message += &format!(": {:?}", String::from_utf8_lossy(text.value()));
            }
        }
    }
    Err(Error::new(Code::Unsupported, message))
}

impl<'a> SignedMessage<'a> {
    pub fn parse(token: &'a [u8]) -> Result<Self> {
        let [kind, content] = sequence_members(token)?[..] else {
            return Err(missing_part_error());
        };
        if kind.decode_as::<ObjectIdentifier>() != Ok(ID_SIGNED_DATA)
            || content.tag() != CONTEXT_TAG_0
        {
            return Err(invalid_timestamp_error("it is not a signed message"));
        }
        let data = sequence_members(content.value())?;
        let [_version, _digests, content, ref optional_fields @ .., signers] = data[..] else {
            return Err(missing_part_error());
        };
        let mut certificates = Vec::new();
        for set in optional_fields.iter().filter(|field| field.tag() == CONTEXT_TAG_0) {
            // Other kinds of certificates have other tags.
            for certificate in decode_members(*set)?.iter().filter(|it| it.tag() == Tag::Sequence) {
                certificates.push(certificate.to_der().map_err(malformed_error)?);
            }
        }
        let [signer] = decode_members(signers)?[..] else {
            return Err(invalid_timestamp_error("it must have one signature"));
        };
        let signer = decode_members(signer)?;
        let [_version, _id, digest_algorithm, attributes, signature_algorithm, signature, ..] =
            signer[..]
        else {
            return Err(invalid_timestamp_error("it has no signed attributes"));
        };
        attributes.tag().assert_eq(CONTEXT_TAG_0).map_err(malformed_error)?;
        Ok(SignedMessage {
            content: content.decode_as().map_err(malformed_error)?,
            certificates,
            digest_algorithm: digest_algorithm.decode_as().map_err(malformed_error)?,
            attributes: decode_members(attributes)?,
            signature_algorithm: signature_algorithm.decode_as().map_err(malformed_error)?,
            signature: signature
                .decode_as::<OctetStringRef<'a>>()
                .map_err(malformed_error)?
                .as_bytes(),
        })
    }

    /// The only value of a signed attribute, in DER.
    pub fn attribute(&self, oid: ObjectIdentifier) -> Result<Vec<u8>> {
        let mut values = Vec::new();
        for attribute in &self.attributes {
            let [kind, set] = decode_members(*attribute)?[..] else {
                return Err(missing_part_error());
            };
            if kind.decode_as::<ObjectIdentifier>() == Ok(oid) {
                values.extend(decode_members(set)?);
            }
        }
        match values[..] {
            [value] => value.to_der().map_err(malformed_error),
            _ => Err(invalid_timestamp_error(&format!("it needs one signed attribute {oid}"))),
        }
    }

    /// The bytes that the signer may have signed: the attributes as they were received, and sorted as DER requires.
    pub fn attribute_encodings(&self) -> Result<Vec<Vec<u8>>> {
        let encoded = self.attributes.iter().map(Encode::to_der);
        let mut encoded = encoded.collect::<der::Result<Vec<_>>>().map_err(malformed_error)?;
        let encode_set = |encoded: &[Vec<u8>]| AnyRef::new(Tag::Set, &encoded.concat())?.to_der();
        let mut encodings = vec![encode_set(&encoded).map_err(malformed_error)?];
        if !encoded.is_sorted() {
            encoded.sort();
            encodings.push(encode_set(&encoded).map_err(malformed_error)?);
        }
        Ok(encodings)
    }
}
