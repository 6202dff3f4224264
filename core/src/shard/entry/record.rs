//! A record in the payload of its batch: the encoding, and access to the fields without decoding all of them.
//!
//! Encoding: `kind u8, flags u8, key_len u16, body_len u32, salt 16`, then the fields selected by the flags: `revision
//! u64 (1), prev_seq u64 (2), schema u32 (4), actor_len u16 + actor (8)`, then key and document.
//!
//! In a collection with personal keys, the body of a leaf contains the key (`proof/leaf/keyed_body.rs`). Then the flag 16
//! is set, and the bytes that precede the key in such a body precede it here too. So the body is in one piece.
//!
//! The commitment of a record is not logged. It is computed from salt and body when the record's block is written. The
//! exception is an erased record that arrives from another group. It has the flag 32, zeros as salt and document, and
//! its commitment (32 bytes) after the document.

use std::ops::Range;

use bytes::Bytes;

use super::reader::{EntryReader, malformed_entry_error};
use crate::document::Document;
use crate::error::Result;
use crate::ledger::PendingLeaf;
use crate::proof::{Hash, LeafKind, keyed_body_prefix};

const FLAG_REVISION: u8 = 1;
const FLAG_PREV_SEQ: u8 = 2;
const FLAG_SCHEMA: u8 = 4;
const FLAG_ACTOR: u8 = 8;
const FLAG_KEY_IN_BODY: u8 = 16;
const FLAG_ERASED: u8 = 32;
/// Flags and sizes of the optional fields that have a fixed size, in the order in which they are stored. The actor
/// follows them.
const OPTIONAL_FIELDS: [(u8, usize); 3] =
    [(FLAG_REVISION, 8), (FLAG_PREV_SEQ, 8), (FLAG_SCHEMA, 4)];
const SALT_BYTES: usize = 16;
/// Bytes before key and body, for a first revision with a schema.
pub(super) const RECORD_HEADER_BYTES: usize = 12 + SALT_BYTES;

/// A record to be logged.
#[derive(Clone, Copy, Debug)]
pub struct NewRecord<'a> {
    /// Kind of leaf.
    pub kind: LeafKind,
    /// The key, or `None` for a kind of leaf that has no key.
    pub key: Option<&'a [u8]>,
    /// Revision number. A new key has revision 1.
    pub revision: u64,
    /// Sequence number of the previous revision, or the result of [`relative_seq_placeholder`] if that revision is not committed yet.
    pub prev_seq: Option<u64>,
    /// Version of the schema that the record was checked against, or 0.
    pub schema_version: u32,
    /// The authenticated principal. If `None`, the principal of the batch is used.
    pub actor: Option<&'a str>,
    /// The document in canonical encoding.
    pub body: &'a [u8],
    /// Sixteen random bytes. They prevent guessing the body from its commitment.
    pub salt: [u8; 16],
}

impl<'a> NewRecord<'a> {
    /// Creates a leaf without a key.
    pub fn unkeyed(kind: LeafKind, body: &'a Document, salt: [u8; 16]) -> Self {
        NewRecord {
            kind,
            key: None,
            revision: 1,
            prev_seq: None,
            schema_version: 0,
            actor: None,
            body: body.as_bytes(),
            salt,
        }
    }

    /// Appends the record to `out`, the payload of its batch. `actor` is the principal of the batch. With
    /// `is_key_in_body`, the leaf gets no key, and its body contains the key.
    pub(super) fn encode(
        &self,
        actor: Option<&str>,
        is_key_in_body: bool,
        out: &mut Vec<u8>,
    ) -> RecordLocation {
        let key = self.key.unwrap_or_default();
        let actor = self.actor.or(actor);
        let flags = if self.revision > 1 { FLAG_REVISION } else { 0 }
            | if self.prev_seq.is_some() { FLAG_PREV_SEQ } else { 0 }
            | if self.schema_version > 0 { FLAG_SCHEMA } else { 0 }
            | if actor.is_some() { FLAG_ACTOR } else { 0 }
            | if is_key_in_body && !key.is_empty() { FLAG_KEY_IN_BODY } else { 0 };
        out.push(self.kind as u8);
        out.push(flags);
        out.extend_from_slice(&(key.len() as u16).to_le_bytes());
        out.extend_from_slice(&(self.body.len() as u32).to_le_bytes());
        let salt_offset = out.len() as u32;
        out.extend_from_slice(&self.salt);
        if self.revision > 1 {
            out.extend_from_slice(&self.revision.to_le_bytes());
        }
        if let Some(prev_seq) = self.prev_seq {
            out.extend_from_slice(&prev_seq.to_le_bytes());
        }
        if self.schema_version > 0 {
            out.extend_from_slice(&self.schema_version.to_le_bytes());
        }
        if let Some(actor) = actor {
            out.extend_from_slice(&(actor.len() as u16).to_le_bytes());
            out.extend_from_slice(actor.as_bytes());
        }
        let key_len = key.len() as u16;
        let document_len = self.body.len() as u32;
        if flags & FLAG_KEY_IN_BODY != 0 {
            let (key_prefix, key_prefix_len) = keyed_body_prefix(key_len);
            out.extend_from_slice(&key_prefix[..key_prefix_len]);
        }
        let slot = RecordLocation {
            kind: self.kind,
            flags,
            key_len,
            document_len,
            salt_offset,
            key_offset: out.len() as u32,
        };
        out.extend_from_slice(key);
        out.extend_from_slice(self.body);
        slot
    }
}

impl NewRecord<'_> {
    /// Like [`NewRecord::encode`], for a record of which only the commitment is left.
    pub(super) fn encode_erased(&self, commitment: &Hash, out: &mut Vec<u8>) -> RecordLocation {
        let flags_offset = out.len() + 1;
        let slot = self.encode(None, false, out);
        out[flags_offset] |= FLAG_ERASED;
        out.extend_from_slice(commitment);
        RecordLocation { flags: slot.flags | FLAG_ERASED, ..slot }
    }
}

/// Flag for `prev_seq`: the previous revision is not committed yet. Real sequence numbers are smaller.
const RELATIVE_SEQ_FLAG: u64 = 1 << 63;

/// Returns a placeholder for a sequence number that is not assigned yet. `offset` counts from the first record of the same part.
/// It is negative for a record in an earlier batch of a series.
pub fn relative_seq_placeholder(offset: i32) -> u64 {
    RELATIVE_SEQ_FLAG | u64::from(offset.cast_unsigned())
}

/// The position of a record in the payload of its batch. Each pending record needs one, so it contains only what is
/// needed to find the fields.
#[derive(Clone, Copy, Debug)]
pub struct RecordLocation {
    /// Kind of leaf.
    pub kind: LeafKind,
    /// The optional fields that the record has.
    flags: u8,
    key_len: u16,
    document_len: u32,
    /// Offset of the salt. The optional fields follow it.
    salt_offset: u32,
    /// Offset of the key. The body follows it.
    key_offset: u32,
}

impl RecordLocation {
    /// Returns the key, or `None` for a kind of leaf that has no key.
    pub fn key<'a>(&self, payload: &'a [u8]) -> Option<&'a [u8]> {
        (self.key_len > 0).then(|| &payload[self.key_range()])
    }

    /// Returns the key. It shares the memory of the payload.
    pub fn key_bytes(&self, payload: &Bytes) -> Option<Bytes> {
        (self.key_len > 0).then(|| payload.slice(self.key_range()))
    }

    fn key_range(&self) -> Range<usize> {
        let start = self.key_offset as usize;
        start..start + usize::from(self.key_len)
    }

    /// Returns the document.
    pub(super) fn document<'a>(&self, payload: &'a [u8]) -> &'a [u8] {
        &payload[self.document_range()]
    }

    /// Returns the document. It shares the memory of the payload.
    pub fn document_bytes(&self, payload: &Bytes) -> Bytes {
        payload.slice(self.document_range())
    }

    fn document_range(&self) -> Range<usize> {
        let start = self.key_range().end;
        start..start + self.document_len as usize
    }

    /// Whether the body of the leaf contains the key.
    #[inline]
    pub fn is_key_in_body(&self) -> bool {
        self.flags & FLAG_KEY_IN_BODY != 0
    }

    /// Whether the record was erased before it was logged here.
    #[inline]
    pub fn is_erased(&self) -> bool {
        self.flags & FLAG_ERASED != 0
    }

    /// Returns the commitment of an erased record.
    #[inline]
    pub fn commitment_if_erased(&self, payload: &[u8]) -> Option<Hash> {
        if self.is_erased() {
            payload[self.document_range().end..].first_chunk().copied()
        } else {
            None
        }
    }

    /// Returns the number of bytes between the optional fields and the key.
    #[inline]
    fn key_prefix_len(&self) -> usize {
        if self.is_key_in_body() { keyed_body_prefix(self.key_len).1 } else { 0 }
    }

    /// Returns the byte range of the leaf's body: the document, or the key and the document.
    fn body_range(&self) -> Range<usize> {
        let document = self.document_range();
        match self.is_key_in_body() {
            true => self.key_offset as usize - self.key_prefix_len()..document.end,
            false => document,
        }
    }

    /// Returns the length of the leaf's body, in bytes.
    pub fn body_len(&self) -> usize {
        self.body_range().len()
    }

    /// Returns the offset of the optional field that `flag` selects, if the record has it.
    fn offset_of(&self, flag: u8) -> Option<usize> {
        if self.flags & flag == 0 {
            return None;
        }
        let preceding_fields =
            OPTIONAL_FIELDS.iter().filter(|(other, _)| *other < flag && self.flags & other != 0);
        let preceding_bytes: usize = preceding_fields.map(|(_, bytes)| bytes).sum();
        Some(self.salt_offset as usize + SALT_BYTES + preceding_bytes)
    }

    /// Returns the revision number. A new key has revision 1.
    pub fn revision(&self, payload: &[u8]) -> u64 {
        self.offset_of(FLAG_REVISION).map_or(1, |offset| u64_at(payload, offset))
    }

    /// Returns the sequence number of the previous revision.
    pub(in crate::shard) fn prev_seq(&self, payload: &[u8]) -> Option<u64> {
        self.offset_of(FLAG_PREV_SEQ).map(|offset| u64_at(payload, offset))
    }

    /// Replaces the placeholder of [`relative_seq_placeholder`], if the record has one. `first_seq` is the sequence number of the first
    /// record of the part.
    pub(super) fn resolve_relative_seq(&self, payload: &mut [u8], first_seq: u64) {
        let Some(offset) = self.offset_of(FLAG_PREV_SEQ) else { return };
        let prev_seq = u64_at(payload, offset);
        if prev_seq & RELATIVE_SEQ_FLAG != 0 {
            let prev_seq = first_seq.strict_add_signed(i64::from(prev_seq as i32));
            payload[offset..offset + 8].copy_from_slice(&prev_seq.to_le_bytes());
        }
    }

    /// Returns the version of the schema that the record was checked against, or 0.
    fn schema_version(&self, payload: &[u8]) -> u32 {
        let field = self.offset_of(FLAG_SCHEMA).map(|offset| &payload[offset..]);
        field.map_or(0, |field| u32::from_le_bytes(*field.first_chunk().expect("four bytes")))
    }

    /// Returns the salt.
    fn salt<'a>(&self, payload: &'a [u8]) -> &'a [u8; SALT_BYTES] {
        payload[self.salt_offset as usize..].first_chunk().expect("sixteen bytes")
    }

    /// Returns the salt and the leaf's body, the input of the commitment.
    pub(in crate::shard) fn salted_body<'a>(
        &self,
        payload: &'a [u8],
    ) -> (&'a [u8; SALT_BYTES], &'a [u8]) {
        (self.salt(payload), &payload[self.body_range()])
    }

    /// Returns the principal that wrote the record. The key, with the bytes before it, follows its name.
    pub fn actor<'a>(&self, payload: &'a [u8]) -> Option<&'a str> {
        let start = self.offset_of(FLAG_ACTOR)? + 2;
        std::str::from_utf8(&payload[start..self.key_offset as usize - self.key_prefix_len()]).ok()
    }

    /// Returns the record in the form in which the ledger seals it. `commitment` is the hash of salt and body.
    pub fn pending_leaf<'a>(
        &self,
        payload: &'a [u8],
        time_us: i64,
        txn: Option<&'a [u8]>,
        commitment: Hash,
    ) -> PendingLeaf<'a> {
        let is_record = self.kind == LeafKind::Record;
        PendingLeaf {
            kind: self.kind,
            key: self.key(payload).filter(|_| !self.is_key_in_body()),
            revision: is_record.then(|| self.revision(payload)),
            prev_seq: self.prev_seq(payload),
            time_us,
            schema_version: is_record.then(|| u64::from(self.schema_version(payload))),
            txn,
            actor: self.actor(payload),
            salt: *self.salt(payload),
            body: &payload[self.body_range()],
            commitment,
        }
    }
}

fn u64_at(payload: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(*payload[offset..].first_chunk().expect("eight bytes"))
}

/// Checks the encoding of a record and returns its position in the payload.
pub(super) fn decode_record_location(reader: &mut EntryReader<'_>) -> Result<RecordLocation> {
    let kind = LeafKind::from_number(reader.read_field()?)
        .ok_or_else(|| malformed_entry_error("unknown leaf kind"))?;
    let (flags, key_len, document_len): (u8, u16, u32) = reader.read_field()?;
    let salt_offset = reader.offset as u32;
    reader.read_bytes(SALT_BYTES)?;
    for (_, bytes) in OPTIONAL_FIELDS.iter().filter(|(flag, _)| flags & flag != 0) {
        reader.read_bytes(*bytes)?;
    }
    if flags & FLAG_ACTOR != 0 {
        let len: u16 = reader.read_field()?;
        let actor = reader.read_bytes(len as usize)?;
        std::str::from_utf8(actor).map_err(|_| malformed_entry_error("the actor is not UTF-8"))?;
    }
    if flags & FLAG_KEY_IN_BODY != 0 {
        let (key_prefix, key_prefix_len) = keyed_body_prefix(key_len);
        if reader.read_bytes(key_prefix_len)? != &key_prefix[..key_prefix_len] {
            return Err(malformed_entry_error("the bytes before a key in a body are wrong"));
        }
    }
    let key_offset = reader.offset as u32;
    reader.read_bytes(key_len as usize)?;
    reader.read_bytes(document_len as usize)?;
    if flags & FLAG_ERASED != 0 {
        reader.read_bytes(size_of::<Hash>())?;
    }
    Ok(RecordLocation { kind, flags, key_len, document_len, salt_offset, key_offset })
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests;
