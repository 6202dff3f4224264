//! The receipt `blockdb/receipt@1`: one record with its complete proof, in one file.
//!
//! A receipt is a CBOR map in the deterministic encoding of RFC 8949 section 4.2.1. A readable JSON
//! form has the same fields. Decoding checks only the form, but strictly: unknown fields, other
//! encodings and trailing bytes are refused. The proofs are verified by
//! [`check`](super::check::check).

use minicbor::decode::Error as Malformed;
use minicbor::encode::Write;
use minicbor::{Decoder, Encoder};
use serde::{Deserialize, Deserializer, Serialize};

use super::checkpoint::ConsistencyProof;
use super::cose::read_hash_path;
use super::leaf::{DecodeResult, to_byte_array};
use super::note::Note;
use super::text_encoding::{from_base64, hash_from_base64, to_base64};
use super::tlog_proof::TlogProof;
use super::{Hash, integrity_error};
use crate::error::{Code, Error, Result};
use crate::limits::{
    BODY_BYTES_MAX, COSE_RECEIPT_BYTES_MAX, LEAF_BYTES_MAX, RECEIPT_BYTES_MAX, TLOG_PROOF_BYTES_MAX,
};

/// The media type of a receipt.
pub const RECEIPT_MEDIA_TYPE: &str = "application/vnd.blockdb.receipt+cbor";
/// The version of this layout, field `v`.
const RECEIPT_VERSION: u64 = 1;

const VEC_WRITE_CANNOT_FAIL: &str = "writing to a vector cannot fail";

/// One record and its proof.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The encoded leaf of the record.
    pub leaf: Vec<u8>,
    /// A tlog-proof of the leaf, with the signed checkpoint, as text.
    pub proof: String,
    /// Salt and document, which open the leaf's commitment. Absent if they were erased or withheld.
    pub opening: Option<Opening>,
    /// A COSE receipt of the same leaf and root.
    pub cose: Option<Vec<u8>>,
    /// The header of the record's block, with its proof.
    pub block: Option<BlockProof>,
    /// The consistency proof from a checkpoint that the client held.
    pub since: Option<ConsistencyProof>,
}

/// The data that opens a commitment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Opening {
    /// The salt.
    pub salt: [u8; 16],
    /// The bytes of the record's document. In a collection with personal keys, they contain the key too, and
    /// [`LeafRef::key_and_document`](super::LeafRef::key_and_document) returns both.
    pub body: Vec<u8>,
}

/// A block header and the proof that it is in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockProof {
    /// The encoded leaf of the header.
    pub leaf: Vec<u8>,
    /// A tlog-proof of that leaf, with the checkpoint of the receipt.
    pub proof: String,
    /// The encoded header, to which its leaf commits.
    pub body: Vec<u8>,
}

impl Receipt {
    /// A receipt with only the two mandatory parts.
    pub fn new(leaf: Vec<u8>, proof: &TlogProof) -> Self {
        let proof = proof.to_string();
        Receipt { leaf, proof, opening: None, cose: None, block: None, since: None }
    }

    /// The encoded receipt. The caller must not exceed the limits that [`Receipt::decode`] checks.
    pub fn encode(&self) -> Vec<u8> {
        let body_len = self.opening.as_ref().map_or(0, |opening| opening.body.len());
        let mut out = Vec::with_capacity(256 + self.leaf.len() + self.proof.len() + body_len);
        self.write(&mut Encoder::new(&mut out)).expect(VEC_WRITE_CANNOT_FAIL);
        debug_assert!(out.len() <= RECEIPT_BYTES_MAX, "a receipt of {} bytes", out.len());
        out
    }

    /// Writes the fields in the order of their encoded names, shorter ones first.
    fn write<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        let field_count = 3
            + 2 * u64::from(self.opening.is_some())
            + u64::from(self.cose.is_some())
            + u64::from(self.block.is_some())
            + u64::from(self.since.is_some());
        encoder.map(field_count)?.str("v")?.u64(RECEIPT_VERSION)?;
        if let Some(opening) = &self.opening {
            encoder.str("body")?.bytes(&opening.body)?;
        }
        if let Some(cose) = &self.cose {
            encoder.str("cose")?.bytes(cose)?;
        }
        encoder.str("leaf")?.bytes(&self.leaf)?;
        if let Some(opening) = &self.opening {
            encoder.str("salt")?.bytes(&opening.salt)?;
        }
        if let Some(block) = &self.block {
            encoder.str("block")?.array(3)?;
            encoder.bytes(&block.leaf)?.str(&block.proof)?.bytes(&block.body)?;
        }
        encoder.str("proof")?.str(&self.proof)?;
        if let Some(since) = &self.since {
            encoder.str("since")?.array(2)?.u64(since.held_size)?;
            encoder.array(since.path.len() as u64)?;
            for hash in &since.path {
                encoder.bytes(hash)?;
            }
        }
        Ok(())
    }

    /// Decodes a receipt. Accepts only the exact bytes of [`Receipt::encode`]. Returns
    /// `unsupported` for a newer version and `integrity_violation` for anything else.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        if bytes.len() > RECEIPT_BYTES_MAX {
            return Err(too_long_error(bytes.len(), RECEIPT_BYTES_MAX));
        }
        let mut fields = ReceiptFields::default();
        fields
            .read(&mut Decoder::new(bytes))
            .map_err(|error| integrity_error(format!("not a receipt: {error}")))?;
        let receipt = fields.into_receipt()?;
        let mut expected = ComparingWriter(bytes);
        let result = receipt.write(&mut Encoder::new(&mut expected));
        if result.is_err() || !expected.0.is_empty() {
            return Err(integrity_error("not the canonical encoding of a receipt"));
        }
        Ok(receipt)
    }

    /// Decodes a receipt in either form. JSON starts with a brace, which no CBOR map does. JSON may
    /// have a byte-order mark and may be UTF-16.
    pub fn read(bytes: &[u8]) -> Result<Self> {
        // A receipt is a CBOR map, and no CBOR map starts with one of these bytes.
        if let [0xEF | 0xFE | 0xFF, ..] | [b'{', 0, ..] = bytes {
            let text =
                crate::text::decode_text(bytes).map_err(|error| integrity_error(error.detail()))?;
            return Receipt::from_json(text.as_bytes());
        }
        match bytes.trim_ascii_start().first() {
            Some(b'{') => Receipt::from_json(bytes),
            _ => Receipt::decode(bytes),
        }
    }

    /// Refuses a checkpoint with a helpful error. Users confuse the two, because both are small
    /// files about a log.
    pub(super) fn check_is_not_checkpoint(bytes: &[u8]) -> Result<()> {
        let is_checkpoint = std::str::from_utf8(bytes).is_ok_and(|text| Note::parse(text).is_ok());
        if is_checkpoint {
            Err(Error::invalid(
                "this is a checkpoint of a log, and not a receipt of a record: `prove` makes receipts, and `check --since` \
                 compares one with this checkpoint",
            ))
        } else {
            Ok(())
        }
    }

    /// The JSON form: the same field names, with bytes in base64.
    pub fn to_json(&self) -> String {
        serde_json::to_string(&JsonReceipt::from_receipt(self))
            .expect("texts and numbers can always be written")
    }

    /// Parses the JSON form. Spacing and order of fields are free; everything else is as strict as
    /// in CBOR.
    pub fn from_json(text: &[u8]) -> Result<Self> {
        // Base64 adds a third; the other characters fit into the rest.
        if text.len() > 2 * RECEIPT_BYTES_MAX {
            return Err(too_long_error(text.len(), 2 * RECEIPT_BYTES_MAX));
        }
        let parse_error = |error| integrity_error(format!("not a receipt in JSON: {error}"));
        let json: JsonReceipt = match serde_json::from_slice(text) {
            Ok(json) => json,
            // A newer version may have unknown fields.
            Err(error) => match serde_json::from_slice(text) {
                Ok(VersionOnly { v }) if v > RECEIPT_VERSION => return Err(newer_version_error(v)),
                _ => return Err(parse_error(error)),
            },
        };
        json.into_fields()?.into_receipt()
    }

    /// The receipt as separate files for third-party tools: the leaf, its proof, the document, and
    /// all optional parts. `proof.tlog-proof` proves `leaf.bin` with the log's verifier key.
    pub fn files(&self) -> Vec<(&'static str, &[u8])> {
        let mut files =
            vec![("leaf.bin", &self.leaf[..]), ("proof.tlog-proof", self.proof.as_bytes())];
        if let Some(opening) = &self.opening {
            files.extend([("body.bin", &opening.body[..]), ("salt.bin", &opening.salt[..])]);
        }
        if let Some(cose) = &self.cose {
            files.push(("receipt.cose", cose));
        }
        if let Some(block) = &self.block {
            files.push(("block.bin", &block.leaf));
            files.push(("block.tlog-proof", block.proof.as_bytes()));
            files.push(("block-body.bin", &block.body));
        }
        files
    }
}

/// A writer that compares the encoder's output with expected bytes instead of storing it.
struct ComparingWriter<'a>(&'a [u8]);

/// The encoder's output differs from the expected bytes.
struct BytesDiffer;

impl Write for ComparingWriter<'_> {
    type Error = BytesDiffer;

    fn write_all(&mut self, bytes: &[u8]) -> Result<(), BytesDiffer> {
        self.0 = self.0.strip_prefix(bytes).ok_or(BytesDiffer)?;
        Ok(())
    }
}

fn too_long_error(actual_bytes: usize, max: usize) -> Error {
    integrity_error(format!("the receipt has {actual_bytes} bytes, the limit is {max}"))
}

fn newer_version_error(version: u64) -> Error {
    Error::new(
        Code::Unsupported,
        format!("receipt version {version} is newer than this software supports"),
    )
}

/// The fields of either form, before the mandatory ones are checked.
#[derive(Default)]
struct ReceiptFields {
    version: u64,
    leaf: Option<Vec<u8>>,
    proof: Option<String>,
    body: Option<Vec<u8>>,
    salt: Option<Vec<u8>>,
    cose: Option<Vec<u8>>,
    block: Option<BlockProof>,
    since: Option<ConsistencyProof>,
}

impl ReceiptFields {
    /// Reads the map. For a newer version, only the version is read. Duplicate fields are detected
    /// later, when the result is encoded again.
    fn read(&mut self, decoder: &mut Decoder<'_>) -> DecodeResult<()> {
        let count = decoder.map()?.filter(|count| *count <= 8);
        let count = count.ok_or_else(|| Malformed::message("expected at most eight fields"))?;
        for field_index in 0..count {
            match (field_index, decoder.str()?) {
                (0, "v") => {
                    self.version = decoder.u64()?;
                    if self.version > RECEIPT_VERSION {
                        return Ok(());
                    }
                }
                (0, _) => return Err(Malformed::message("the first field is not v")),
                (_, "leaf") => self.leaf = Some(decoder.bytes()?.to_vec()),
                (_, "proof") => self.proof = Some(decoder.str()?.to_owned()),
                (_, "body") => self.body = Some(decoder.bytes()?.to_vec()),
                (_, "salt") => self.salt = Some(decoder.bytes()?.to_vec()),
                (_, "cose") => self.cose = Some(decoder.bytes()?.to_vec()),
                (_, "block") => self.block = Some(read_block(decoder)?),
                (_, "since") => self.since = Some(read_since(decoder)?),
                _ => return Err(Malformed::message("an unknown field")),
            }
        }
        Ok(())
    }

    fn into_receipt(self) -> Result<Receipt> {
        if self.version > RECEIPT_VERSION {
            return Err(newer_version_error(self.version));
        }
        if self.version != RECEIPT_VERSION {
            return Err(integrity_error("invalid receipt version; it must be 1"));
        }
        let (Some(leaf), Some(proof)) = (self.leaf, self.proof) else {
            return Err(integrity_error("invalid receipt: leaf or proof is missing"));
        };
        let opening = match (self.salt, self.body) {
            (None, None) => None,
            (Some(salt), Some(body)) => {
                let salt = to_byte_array(&salt)
                    .map_err(|_| integrity_error("invalid salt: it must have 16 bytes"))?;
                Some(Opening { salt, body })
            }
            _ => {
                return Err(integrity_error(
                    "invalid receipt: it must have both salt and body, or neither",
                ));
            }
        };
        let receipt =
            Receipt { leaf, proof, opening, cose: self.cose, block: self.block, since: self.since };
        receipt.check_lengths()?;
        Ok(receipt)
    }
}

impl Receipt {
    fn check_lengths(&self) -> Result<()> {
        let body_len = self.opening.as_ref().map_or(0, |opening| opening.body.len());
        let cose_len = self.cose.as_ref().map_or(0, Vec::len);
        let (block_leaf_len, block_proof_len) =
            self.block.as_ref().map_or((0, 0), |block| (block.leaf.len(), block.proof.len()));
        for (part_name, actual_len, max) in [
            ("leaf", self.leaf.len().max(block_leaf_len), LEAF_BYTES_MAX),
            ("proof", self.proof.len().max(block_proof_len), TLOG_PROOF_BYTES_MAX),
            ("body", body_len, BODY_BYTES_MAX),
            ("COSE receipt", cose_len, COSE_RECEIPT_BYTES_MAX),
        ] {
            if actual_len > max {
                let detail = format!("the {part_name} has {actual_len} bytes, the limit is {max}");
                return Err(integrity_error(detail));
            }
        }
        Ok(())
    }
}

fn read_block(decoder: &mut Decoder<'_>) -> DecodeResult<BlockProof> {
    if decoder.array()? != Some(3) {
        return Err(Malformed::message("expected an array of three items for block"));
    }
    Ok(BlockProof {
        leaf: decoder.bytes()?.to_vec(),
        proof: decoder.str()?.to_owned(),
        body: decoder.bytes()?.to_vec(),
    })
}

fn read_since(decoder: &mut Decoder<'_>) -> DecodeResult<ConsistencyProof> {
    if decoder.array()? != Some(2) {
        return Err(Malformed::message("expected an array of two items for since"));
    }
    Ok(ConsistencyProof { held_size: decoder.u64()?, path: read_hash_path(decoder)? })
}

/// The JSON form. Absent parts are omitted.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonReceipt {
    v: u64,
    leaf: String,
    proof: String,
    #[serde(
        skip_serializing_if = "Option::is_none",
        default,
        deserialize_with = "deserialize_non_null"
    )]
    body: Option<String>,
    #[serde(
        skip_serializing_if = "Option::is_none",
        default,
        deserialize_with = "deserialize_non_null"
    )]
    salt: Option<String>,
    #[serde(
        skip_serializing_if = "Option::is_none",
        default,
        deserialize_with = "deserialize_non_null"
    )]
    cose: Option<String>,
    #[serde(
        skip_serializing_if = "Option::is_none",
        default,
        deserialize_with = "deserialize_non_null"
    )]
    block: Option<(String, String, String)>,
    #[serde(
        skip_serializing_if = "Option::is_none",
        default,
        deserialize_with = "deserialize_non_null"
    )]
    since: Option<(u64, Vec<String>)>,
}

/// Refuses `null`, which would be a second way to omit a part.
fn deserialize_non_null<'de, T, D>(deserializer: D) -> Result<Option<T>, D::Error>
where
    T: Deserialize<'de>,
    D: Deserializer<'de>,
{
    T::deserialize(deserializer).map(Some)
}

#[derive(Deserialize)]
struct VersionOnly {
    v: u64,
}

impl JsonReceipt {
    fn from_receipt(receipt: &Receipt) -> Self {
        let opening = receipt.opening.as_ref();
        JsonReceipt {
            v: RECEIPT_VERSION,
            leaf: to_base64(&receipt.leaf),
            proof: receipt.proof.clone(),
            body: opening.map(|opening| to_base64(&opening.body)),
            salt: opening.map(|opening| to_base64(&opening.salt)),
            cose: receipt.cose.as_ref().map(|cose| to_base64(cose)),
            block: receipt
                .block
                .as_ref()
                .map(|block| (to_base64(&block.leaf), block.proof.clone(), to_base64(&block.body))),
            since: receipt.since.as_ref().map(|since| {
                (since.held_size, since.path.iter().map(|hash| to_base64(hash)).collect())
            }),
        }
    }

    fn into_fields(self) -> Result<ReceiptFields> {
        let bytes = |text: Option<String>, field_name: &str| {
            text.map(|text| from_base64(&text, field_name)).transpose()
        };
        let block = self.block.map(|(leaf, proof, body)| -> Result<BlockProof> {
            let leaf = from_base64(&leaf, "the leaf of block")?;
            Ok(BlockProof { leaf, proof, body: from_base64(&body, "the body of block")? })
        });
        let since = self.since.map(|(held_size, path)| -> Result<ConsistencyProof> {
            let hashes = path.iter().map(|text| hash_from_base64(text, "a hash of since"));
            let path: Vec<Hash> = hashes.collect::<Result<_>>()?;
            Ok(ConsistencyProof { held_size, path })
        });
        Ok(ReceiptFields {
            version: self.v,
            leaf: Some(from_base64(&self.leaf, "leaf")?),
            proof: Some(self.proof),
            body: bytes(self.body, "body")?,
            salt: bytes(self.salt, "salt")?,
            cose: bytes(self.cose, "cose")?,
            block: block.transpose()?,
            since: since.transpose()?,
        })
    }
}
