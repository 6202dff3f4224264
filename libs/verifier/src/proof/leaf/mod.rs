//! The leaf: an array of fourteen fields in fixed order that describes one log entry. Its bytes are
//! hashed into the tree, so they must have exactly one valid encoding. The decoder encodes the
//! result again and refuses other bytes.

pub(super) mod keyed_body;

use minicbor::Decoder;
use minicbor::data::Type;

use super::{Hash, commitment, integrity_error};
use crate::error::{Code, Error, Result};
use crate::limits::LEAF_BYTES_MAX;

/// The version of this layout, which is the first field of every leaf.
const LEAF_VERSION: u8 = 1;
/// The version of a record whose key is in its body. It is the same layout, but programs that do not know such records
/// must refuse it.
const KEYED_BODY_VERSION: u8 = 2;
/// The number of fields.
const LEAF_FIELD_COUNT: u8 = 14;
/// `commit_alg` of [`commitment`]. Number 2 is reserved for documents that are encrypted before
/// hashing.
pub const COMMITMENT_SHA256: u8 = 1;

/// CBOR major types, in the upper three bits of an item's first byte.
const MAJOR_UNSIGNED: u8 = 0 << 5;
const MAJOR_NEGATIVE: u8 = 1 << 5;
const MAJOR_BYTES: u8 = 2 << 5;
const MAJOR_TEXT: u8 = 3 << 5;
const MAJOR_ARRAY: u8 = 4 << 5;
const CBOR_NULL: u8 = 0xf6;

/// The kind of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum LeafKind {
    /// Leaf 0: ids of collection and database, settings, key policy.
    Genesis = 0,
    /// A record, or a revision of one.
    Record = 1,
    /// The header that closes a block.
    BlockHeader = 2,
    /// The erasure of a record's document and salt.
    Erasure = 3,
    /// A change of schema or settings.
    Settings = 4,
    /// The collection continues from an earlier state, under a new origin with a higher log generation.
    Incarnation = 5,
}

impl LeafKind {
    /// The kind with this number in a leaf.
    pub fn from_number(number: u8) -> Option<Self> {
        match number {
            0 => Some(LeafKind::Genesis),
            1 => Some(LeafKind::Record),
            2 => Some(LeafKind::BlockHeader),
            3 => Some(LeafKind::Erasure),
            4 => Some(LeafKind::Settings),
            5 => Some(LeafKind::Incarnation),
            _ => None,
        }
    }
}

/// A leaf with borrowed data, for encoding and decoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeafRef<'a> {
    /// The kind of the entry.
    pub kind: LeafKind,
    /// Its position in the collection's log, and in the tree.
    pub seq: u64,
    /// The collection's id.
    pub collection: [u8; 16],
    /// The record's key; null for kinds without one, and if the body contains the key.
    pub key: Option<&'a [u8]>,
    /// The record's revision, from 1; null for kinds without one.
    pub revision: Option<u64>,
    /// The sequence number of the previous revision; null for the first one.
    pub prev_seq: Option<u64>,
    /// Commit time in microseconds since 1970, UTC.
    pub time_us: i64,
    /// The schema version with which a record was checked, 0 for none; null for kinds without one.
    pub schema: Option<u64>,
    /// The transaction that wrote the entry.
    pub txn: Option<&'a [u8]>,
    /// The authenticated principal.
    pub actor: Option<&'a str>,
    /// How the commitment is made; see [`COMMITMENT_SHA256`].
    pub commit_alg: u8,
    /// The commitment to salt and document.
    pub commitment: Hash,
    /// The length of the document in bytes.
    pub body_len: u64,
}

/// A leaf with owned data.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields are those of LeafRef")]
pub struct Leaf {
    pub kind: LeafKind,
    pub seq: u64,
    pub collection: [u8; 16],
    pub key: Option<Vec<u8>>,
    pub revision: Option<u64>,
    pub prev_seq: Option<u64>,
    pub time_us: i64,
    pub schema: Option<u64>,
    pub txn: Option<Vec<u8>>,
    pub actor: Option<String>,
    pub commit_alg: u8,
    pub commitment: Hash,
    pub body_len: u64,
}

impl Leaf {
    /// The leaf with borrowed data.
    pub fn as_ref(&self) -> LeafRef<'_> {
        LeafRef {
            kind: self.kind,
            seq: self.seq,
            collection: self.collection,
            key: self.key.as_deref(),
            revision: self.revision,
            prev_seq: self.prev_seq,
            time_us: self.time_us,
            schema: self.schema,
            txn: self.txn.as_deref(),
            actor: self.actor.as_deref(),
            commit_alg: self.commit_alg,
            commitment: self.commitment,
            body_len: self.body_len,
        }
    }

    /// The encoded leaf.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        encode_leaf(&self.as_ref(), &mut out);
        out
    }

    /// Decodes a leaf as strictly as [`decode_leaf`].
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        decode_leaf(bytes).map(|leaf| leaf.to_owned())
    }
}

impl LeafRef<'_> {
    /// The leaf with owned data.
    pub fn to_owned(&self) -> Leaf {
        Leaf {
            kind: self.kind,
            seq: self.seq,
            collection: self.collection,
            key: self.key.map(<[u8]>::to_vec),
            revision: self.revision,
            prev_seq: self.prev_seq,
            time_us: self.time_us,
            schema: self.schema,
            txn: self.txn.map(<[u8]>::to_vec),
            actor: self.actor.map(str::to_owned),
            commit_alg: self.commit_alg,
            commitment: self.commitment,
            body_len: self.body_len,
        }
    }

    /// Checks that the leaf commits to `salt` and `body`. Returns `unsupported` if this version
    /// does not know the commitment algorithm.
    pub fn check_body(&self, salt: &[u8; 16], body: &[u8]) -> Result<()> {
        self.check_commitment(&commitment(salt, body), body)
    }

    /// Like [`LeafRef::check_body`], with the commitment to salt and `body` already computed.
    #[doc(hidden)]
    pub fn check_commitment(&self, actual_commitment: &Hash, body: &[u8]) -> Result<()> {
        if self.commit_alg != COMMITMENT_SHA256 {
            let detail = format!(
                "commitment algorithm {} is newer than this software supports",
                self.commit_alg
            );
            return Err(Error::new(Code::Unsupported, detail));
        }
        if body.len() as u64 != self.body_len || *actual_commitment != self.commitment {
            let detail = format!("the body does not match the commitment of leaf {}", self.seq);
            return Err(Error::new(Code::IntegrityViolation, detail));
        }
        Ok(())
    }

    /// The first field.
    fn version(&self) -> u8 {
        match (self.kind, self.key) {
            (LeafKind::Record, None) => KEYED_BODY_VERSION,
            _ => LEAF_VERSION,
        }
    }

    /// Whether the fields that the kind requires are set, and those that it forbids are null.
    fn has_fields_of_kind(&self) -> bool {
        match self.kind {
            LeafKind::Record => self.revision.is_some() && self.schema.is_some(),
            LeafKind::BlockHeader => {
                self.key.is_none()
                    && self.revision.is_none()
                    && self.prev_seq.is_none()
                    && self.schema.is_none()
                    && self.txn.is_none()
                    && self.actor.is_none()
            }
            _ => true,
        }
    }
}

/// Appends the encoded `leaf`. This is the hot path of every write. The caller must not pass a leaf
/// that [`decode_leaf`] would refuse (wrong fields for its kind, longer than 65,535 bytes).
pub fn encode_leaf(leaf: &LeafRef<'_>, out: &mut Vec<u8>) {
    debug_assert!(leaf.has_fields_of_kind(), "fields of another kind: {leaf:?}");
    let start = out.len();
    let text_bytes = leaf.key.map_or(0, <[u8]>::len)
        + leaf.txn.map_or(0, <[u8]>::len)
        + leaf.actor.map_or(0, str::len);
    out.reserve(160 + text_bytes);
    let mut fields = FieldBuffer { bytes: [0; FIELD_BUFFER_BYTES], len: 0 };
    fields.put([MAJOR_ARRAY | LEAF_FIELD_COUNT, leaf.version(), leaf.kind as u8]);
    fields.put_head(MAJOR_UNSIGNED, leaf.seq);
    fields.put([MAJOR_BYTES | 16]);
    fields.put(leaf.collection);
    fields.put_text(MAJOR_BYTES, leaf.key, out);
    fields.put_optional_number(leaf.revision);
    fields.put_optional_number(leaf.prev_seq);
    match leaf.time_us {
        time_us if time_us < 0 => fields.put_head(MAJOR_NEGATIVE, !time_us as u64),
        time_us => fields.put_head(MAJOR_UNSIGNED, time_us as u64),
    }
    fields.put_optional_number(leaf.schema);
    fields.put_text(MAJOR_BYTES, leaf.txn, out);
    fields.put_text(MAJOR_TEXT, leaf.actor.map(str::as_bytes), out);
    fields.put_head(MAJOR_UNSIGNED, u64::from(leaf.commit_alg));
    fields.put([MAJOR_BYTES | 24, 32]);
    fields.put(leaf.commitment);
    fields.put_head(MAJOR_UNSIGNED, leaf.body_len);
    fields.append_to(out);
    debug_assert!(out.len() - start <= LEAF_BYTES_MAX, "a leaf of {} bytes", out.len() - start);
}

/// More than the length of all fields without the texts.
const FIELD_BUFFER_BYTES: usize = 160;

/// Fields between two texts. They are collected on the stack, where adding a field takes a few
/// instructions. Appending to a vector is a call of `memcpy` for most of them.
struct FieldBuffer {
    bytes: [u8; FIELD_BUFFER_BYTES],
    len: usize,
}

impl FieldBuffer {
    #[inline]
    fn put<const N: usize>(&mut self, bytes: [u8; N]) {
        self.bytes[self.len..self.len + N].copy_from_slice(&bytes);
        self.len += N;
    }

    /// Adds the shortest head, RFC 8949 section 3. Written by hand, because a library call would
    /// take most of the time for a leaf.
    #[inline]
    fn put_head(&mut self, major: u8, number: u64) {
        match number {
            0..=0x17 => self.put([major | number as u8]),
            0x18..=0xff => self.put([major | 24, number as u8]),
            0x100..=0xffff => {
                self.put([major | 25]);
                self.put((number as u16).to_be_bytes());
            }
            0x1_0000..=0xffff_ffff => {
                self.put([major | 26]);
                self.put((number as u32).to_be_bytes());
            }
            _ => {
                self.put([major | 27]);
                self.put(number.to_be_bytes());
            }
        }
    }

    #[inline]
    fn put_optional_number(&mut self, number: Option<u64>) {
        match number {
            Some(number) => self.put_head(MAJOR_UNSIGNED, number),
            None => self.put([CBOR_NULL]),
        }
    }

    /// Adds a text. The fields before it are appended to `out`, and then the text.
    #[inline]
    fn put_text(&mut self, major: u8, text: Option<&[u8]>, out: &mut Vec<u8>) {
        let Some(text) = text else { return self.put([CBOR_NULL]) };
        self.put_head(major, text.len() as u64);
        self.append_to(out);
        out.extend_from_slice(text);
    }

    /// Moves the fields to `out`.
    fn append_to(&mut self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.bytes[..self.len]);
        self.len = 0;
    }
}

/// Decodes a leaf. Accepts only the exact bytes that [`encode_leaf`] writes. Returns `unsupported`
/// for a newer layout and `integrity_violation` for anything else.
pub fn decode_leaf(bytes: &[u8]) -> Result<LeafRef<'_>> {
    if bytes.len() > LEAF_BYTES_MAX {
        return Err(Error::too_large("the length of a leaf", bytes.len() as u64, 65_535));
    }
    let leaf = read_leaf(&mut Decoder::new(bytes)).map_err(|decode_error| match decode_error {
        DecodeError::NewerVersion(version) => Error::new(
            Code::Unsupported,
            format!("leaf version {version} is newer than this software supports"),
        ),
        DecodeError::Malformed(error) => integrity_error(format!("not a leaf: {error}")),
    })?;
    if !leaf.has_fields_of_kind() {
        return Err(integrity_error(format!(
            "the fields of a {:?} leaf do not match its kind",
            leaf.kind
        )));
    }
    let mut reencoded = Vec::with_capacity(bytes.len());
    encode_leaf(&leaf, &mut reencoded);
    if reencoded != bytes {
        return Err(integrity_error("not the canonical encoding of a leaf"));
    }
    Ok(leaf)
}

enum DecodeError {
    NewerVersion(u64),
    Malformed(minicbor::decode::Error),
}

impl From<minicbor::decode::Error> for DecodeError {
    fn from(error: minicbor::decode::Error) -> Self {
        DecodeError::Malformed(error)
    }
}

fn read_leaf<'b>(decoder: &mut Decoder<'b>) -> Result<LeafRef<'b>, DecodeError> {
    let field_count = decoder.array()?;
    let version = decoder.u64()?;
    if version > u64::from(KEYED_BODY_VERSION) {
        return Err(DecodeError::NewerVersion(version));
    }
    // The caller encodes the leaf again, so it finds the wrong one of both versions.
    if version < u64::from(LEAF_VERSION) || field_count != Some(u64::from(LEAF_FIELD_COUNT)) {
        return Err(minicbor::decode::Error::message("the fields of another version").into());
    }
    let kind = LeafKind::from_number(decoder.u8()?)
        .ok_or_else(|| minicbor::decode::Error::message("an unknown kind"))?;
    Ok(LeafRef {
        kind,
        seq: decoder.u64()?,
        collection: to_byte_array(decoder.bytes()?)?,
        key: read_optional(decoder, Decoder::bytes)?,
        revision: read_optional(decoder, Decoder::u64)?,
        prev_seq: read_optional(decoder, Decoder::u64)?,
        time_us: decoder.i64()?,
        schema: read_optional(decoder, Decoder::u64)?,
        txn: read_optional(decoder, Decoder::bytes)?,
        actor: read_optional(decoder, Decoder::str)?,
        commit_alg: decoder.u8()?,
        commitment: to_byte_array(decoder.bytes()?)?,
        body_len: decoder.u64()?,
    })
}

pub(super) type DecodeResult<T> = Result<T, minicbor::decode::Error>;

fn read_optional<'b, T>(
    decoder: &mut Decoder<'b>,
    read: impl FnOnce(&mut Decoder<'b>) -> DecodeResult<T>,
) -> DecodeResult<Option<T>> {
    if decoder.datatype()? == Type::Null {
        decoder.null()?;
        return Ok(None);
    }
    read(decoder).map(Some)
}

pub(super) fn to_byte_array<const N: usize>(bytes: &[u8]) -> DecodeResult<[u8; N]> {
    bytes.try_into().map_err(|_| minicbor::decode::Error::message("a byte string of another size"))
}
