//! The content of frames before compression. A leaf frame contains the fields of leaves that cannot
//! be recomputed, and some commitments (`tree/leaf_hashes.rs`). A body frame contains salts and documents,
//! or the commitments that remain after an erasure. Both end with a table of offsets, so that a single
//! entry can be read directly. Every offset is checked before it is used. `docs/internals/format/ledger.md`
//! describes the byte layouts.
//!
//! Leaf frames never change after they are written. An erasure may rewrite body frames, so the state of a
//! slot is stored there. A slot is the entry of one leaf in a body frame.

use std::ops::Range;

use bytes::Bytes;

use super::leaf::{BorrowedBody, BorrowedLeaf, LedgerBodySlot, StoredLeaf, is_encodable};
use crate::disk::varint;
use crate::ledger::format::block::BodySlotRef;
use crate::proof::{Hash, LeafKind, LeafRef};

const HAS_KEY: u8 = 1 << 3;
const HAS_REVISION: u8 = 1 << 4;
const HAS_PREV_SEQ: u8 = 1 << 5;
const HAS_SCHEMA_VERSION: u8 = 1 << 6;
const HAS_EXTRA_FLAGS: u8 = 1 << 7;
const KIND_MASK: u8 = 7;
const HAS_TXN: u8 = 1;
const HAS_ACTOR: u8 = 1 << 1;
/// The entry ends with the commitment. Bit 2 is reserved for other commitment algorithms.
const HAS_COMMITMENT: u8 = 1 << 3;

/// Length of the base time at the start of a leaf frame.
const BASE_TIME_BYTES: usize = 8;
/// Raw frames up to this size have 16-bit offsets, larger ones 32-bit offsets.
const U16_OFFSET_FRAME_BYTES_MAX: usize = u16::MAX as usize;
const SALT_BYTES: usize = 16;
const HASH_BYTES: usize = 32;

/// Builds one leaf frame.
#[derive(Debug, Default)]
pub(in crate::ledger) struct LeafFrameBuilder {
    raw: Vec<u8>,
    offsets: Vec<u16>,
    base_time_us: i64,
}

impl LeafFrameBuilder {
    /// The number of leaves added.
    pub fn count(&self) -> usize {
        self.offsets.len()
    }

    /// The length of the frame when it is finished.
    pub fn raw_bytes(&self) -> usize {
        self.raw.len() + 2 * self.offsets.len()
    }

    /// Adds a leaf, with or without its commitment. The caller must close the frame before an entry
    /// would start after 64 KiB.
    pub fn push(&mut self, leaf: &LeafRef<'_>, with_commitment: bool) {
        if self.offsets.is_empty() {
            self.base_time_us = leaf.time_us;
            self.raw.extend_from_slice(&leaf.time_us.to_le_bytes());
        }
        self.offsets.push(self.raw.len() as u16);
        let out = &mut self.raw;
        let extra_flags = flag_if(leaf.txn.is_some(), HAS_TXN)
            | flag_if(leaf.actor.is_some(), HAS_ACTOR)
            | flag_if(with_commitment, HAS_COMMITMENT);
        out.push(
            leaf.kind as u8
                | flag_if(leaf.key.is_some(), HAS_KEY)
                | flag_if(leaf.revision.is_some(), HAS_REVISION)
                | flag_if(leaf.prev_seq.is_some(), HAS_PREV_SEQ)
                | flag_if(leaf.schema.is_some(), HAS_SCHEMA_VERSION)
                | flag_if(extra_flags != 0, HAS_EXTRA_FLAGS),
        );
        if extra_flags != 0 {
            out.push(extra_flags);
        }
        varint::encode(out, varint::zigzag(leaf.time_us.wrapping_sub(self.base_time_us)));
        varint::encode(out, leaf.body_len);
        if let Some(revision) = leaf.revision {
            varint::encode(out, revision);
        }
        if let Some(prev_seq) = leaf.prev_seq {
            varint::encode(out, leaf.seq.wrapping_sub(prev_seq));
        }
        if let Some(schema_version) = leaf.schema {
            varint::encode(out, schema_version);
        }
        let texts = [leaf.key, leaf.txn, leaf.actor.map(str::as_bytes)];
        for text in texts.into_iter().flatten() {
            varint::encode(out, text.len() as u64);
            out.extend_from_slice(text);
        }
        if with_commitment {
            out.extend_from_slice(&leaf.commitment);
        }
    }

    /// Returns the finished frame. Call `clear` before the next one.
    pub fn finish(&mut self) -> &[u8] {
        for offset in self.offsets.drain(..) {
            self.raw.extend_from_slice(&offset.to_le_bytes());
        }
        &self.raw
    }

    /// Discards the finished frame.
    pub fn clear(&mut self) {
        self.raw.clear();
        self.offsets.clear();
    }
}

fn flag_if(is_set: bool, bit: u8) -> u8 {
    if is_set { bit } else { 0 }
}

/// Reads leaf `index` of `count` from a raw leaf frame, without its body. Returns `None` if the
/// bytes are invalid. The key and the transaction are slices of the frame.
#[inline]
pub(in crate::ledger) fn read_leaf(
    raw: &Bytes,
    count: usize,
    index: usize,
    seq: u64,
) -> Option<StoredLeaf> {
    let leaf = borrow_leaf(raw, count, index, seq)?;
    Some(leaf.into_stored(|text| raw.slice_ref(text)))
}

/// Like [`read_leaf`], but borrows all texts from the frame. This function and those that it calls
/// are inlined, because a leaf is larger than what functions return in registers.
#[inline(always)]
pub(in crate::ledger) fn borrow_leaf(
    raw: &[u8],
    count: usize,
    index: usize,
    seq: u64,
) -> Option<BorrowedLeaf<'_>> {
    let mut rest = find_entry(raw, count, index)?;
    let base_time_us = i64::from_le_bytes(raw.get(..BASE_TIME_BYTES)?.try_into().ok()?);
    let flags = take_byte(&mut rest)?;
    let extra_flags = if flags & HAS_EXTRA_FLAGS != 0 { take_byte(&mut rest)? } else { 0 };
    let time_delta_us = varint::unzigzag(varint::decode_from(&mut rest)?);
    let body_len = varint::decode_from(&mut rest)?;
    let take_optional_varint = |rest: &mut &[u8], bit: u8| match flags & bit {
        0 => Some(None),
        _ => varint::decode_from(rest).map(Some),
    };
    let revision = take_optional_varint(&mut rest, HAS_REVISION)?;
    let prev_seq_delta = take_optional_varint(&mut rest, HAS_PREV_SEQ)?;
    let schema_version = take_optional_varint(&mut rest, HAS_SCHEMA_VERSION)?;
    let key = take_text(&mut rest, flags & HAS_KEY != 0)?;
    let txn = take_text(&mut rest, extra_flags & HAS_TXN != 0)?;
    let actor = take_text(&mut rest, extra_flags & HAS_ACTOR != 0)?;
    let text_lengths = [key, txn, actor].map(|text| text.map(<[u8]>::len));
    let commitment_bytes = if extra_flags & HAS_COMMITMENT != 0 { HASH_BYTES } else { 0 };
    if rest.len() != commitment_bytes || extra_flags & !(HAS_TXN | HAS_ACTOR | HAS_COMMITMENT) != 0
    {
        return None;
    }
    let leaf = BorrowedLeaf {
        seq,
        kind: LeafKind::from_number(flags & KIND_MASK)?,
        key,
        revision,
        prev_seq: if let Some(delta) = prev_seq_delta {
            Some(seq.checked_sub(delta)?)
        } else {
            None
        },
        time_us: base_time_us.checked_add(time_delta_us)?,
        schema_version,
        txn,
        actor: if let Some(text) = actor { Some(std::str::from_utf8(text).ok()?) } else { None },
        body_len,
        body: BorrowedBody::Missing,
    };
    if is_encodable(leaf.kind, leaf.revision, leaf.schema_version, text_lengths) {
        Some(leaf)
    } else {
        None
    }
}

/// The commitment in entry `index` of `count` of a raw leaf frame, if the entry has one. The caller
/// must have read the leaf, which validates the entry.
pub(in crate::ledger) fn read_commitment(raw: &[u8], count: usize, index: usize) -> Option<Hash> {
    let entry = find_entry(raw, count, index)?;
    let flags = *entry.first()?;
    let extra_flags = *entry.get(1)?;
    if flags & HAS_EXTRA_FLAGS != 0 && extra_flags & HAS_COMMITMENT != 0 {
        entry.last_chunk().copied()
    } else {
        None
    }
}

/// The bytes of entry `index` of `count` in a raw leaf frame.
#[inline(always)]
fn find_entry(raw: &[u8], count: usize, index: usize) -> Option<&[u8]> {
    let table_offset = raw.len().checked_sub(count.checked_mul(2)?)?;
    let start = offset_at(raw, table_offset, index, 2)?;
    let end =
        if index + 1 < count { offset_at(raw, table_offset, index + 1, 2)? } else { table_offset };
    if start < BASE_TIME_BYTES || end > table_offset {
        return None;
    }
    raw.get(start..end)
}

#[inline(always)]
fn take_byte(input: &mut &[u8]) -> Option<u8> {
    let (first, rest) = input.split_first()?;
    *input = rest;
    Some(*first)
}

/// Reads a length-prefixed text if `is_present` is true.
#[inline(always)]
fn take_text<'a>(input: &mut &'a [u8], is_present: bool) -> Option<Option<&'a [u8]>> {
    if !is_present {
        return Some(None);
    }
    let size = usize::try_from(varint::decode_from(input)?).ok()?;
    let (text, rest) = input.split_at_checked(size)?;
    *input = rest;
    Some(Some(text))
}

#[inline(always)]
fn offset_at(raw: &[u8], table_offset: usize, index: usize, width: usize) -> Option<usize> {
    let position = table_offset.checked_add(index.checked_mul(width)?)?;
    let bytes = raw.get(position..position.checked_add(width)?)?;
    Some(match width {
        2 => usize::from(u16::from_le_bytes(bytes.try_into().ok()?)),
        _ => u32::from_le_bytes(bytes.try_into().ok()?) as usize,
    })
}

/// Builds one body frame.
#[derive(Debug, Default)]
pub(in crate::ledger) struct BodyFrameBuilder {
    /// The salts until the frame is finished, and then the whole frame.
    raw: Vec<u8>,
    /// The bodies, and the commitments of erased ones.
    payload: Vec<u8>,
    erased_bitmap: Vec<u8>,
    offsets: Vec<u32>,
}

impl BodyFrameBuilder {
    /// The number of slots added.
    pub fn count(&self) -> usize {
        self.offsets.len()
    }

    /// The length of salts and payload, which determines when a frame is closed.
    pub fn raw_bytes(&self) -> usize {
        self.raw.len() + self.payload.len()
    }

    /// Appends a body with its salt, or the commitment of an erased one.
    pub fn push(&mut self, slot: BodySlotRef<'_>) {
        let (salt, payload, is_erased) = match slot {
            BodySlotRef::Live(salt, body) => (salt, body, false),
            BodySlotRef::Erased(commitment) => (&[0; SALT_BYTES], &commitment[..], true),
        };
        let index = self.offsets.len();
        if index.is_multiple_of(8) {
            self.erased_bitmap.push(0);
        }
        self.erased_bitmap[index / 8] |= u8::from(is_erased) << (index % 8);
        self.offsets.push(self.payload.len() as u32);
        self.raw.extend_from_slice(salt);
        self.payload.extend_from_slice(payload);
    }

    /// Returns the finished frame. Call `clear` before the next one.
    pub fn finish(&mut self) -> &[u8] {
        self.raw.extend_from_slice(&self.payload);
        self.raw.extend_from_slice(&self.erased_bitmap);
        let has_u16_offsets = self.raw.len() + 2 * self.offsets.len() <= U16_OFFSET_FRAME_BYTES_MAX;
        for offset in self.offsets.drain(..) {
            if has_u16_offsets {
                self.raw.extend_from_slice(&(offset as u16).to_le_bytes())
            } else {
                self.raw.extend_from_slice(&offset.to_le_bytes())
            }
        }
        &self.raw
    }

    /// Discards the finished frame, and frees memory that one large document needed.
    pub fn clear(&mut self) {
        self.raw.clear();
        self.payload.clear();
        self.erased_bitmap.clear();
        self.offsets.clear();
        self.raw.shrink_to(U16_OFFSET_FRAME_BYTES_MAX);
        self.payload.shrink_to(U16_OFFSET_FRAME_BYTES_MAX);
    }
}

/// Reads slot `index` of `count` from a raw body frame. Returns `None` if the bytes are invalid. The
/// body is a slice of the frame.
#[inline]
pub(in crate::ledger) fn read_slot(
    raw: &Bytes,
    count: usize,
    index: usize,
) -> Option<LedgerBodySlot> {
    decode_slot(raw, count, index, |body| raw.slice(body))
}

/// Like [`read_slot`], but copies the body, so that the frame's memory can be reused.
pub(in crate::ledger) fn copy_slot(
    raw: &[u8],
    count: usize,
    index: usize,
) -> Option<LedgerBodySlot> {
    decode_slot(raw, count, index, |body| Bytes::copy_from_slice(&raw[body]))
}

/// Borrows the body of slot `index` of `count` from a raw body frame. Returns `None` if the bytes are
/// invalid.
#[inline(always)]
pub(in crate::ledger) fn borrow_body(
    raw: &Bytes,
    count: usize,
    index: usize,
) -> Option<BorrowedBody<'_>> {
    let (range, is_live) = find_slot(raw, count, index)?;
    if is_live {
        Some(BorrowedBody::Live { backing_bytes: raw, body: raw.get(range)? })
    } else {
        read_slot(raw, count, index).map(|_| BorrowedBody::Erased)
    }
}

fn decode_slot(
    raw: &[u8],
    count: usize,
    index: usize,
    take_body: impl FnOnce(Range<usize>) -> Bytes,
) -> Option<LedgerBodySlot> {
    let (range, is_live) = find_slot(raw, count, index)?;
    let salt = raw.get(index * SALT_BYTES..(index + 1) * SALT_BYTES)?.try_into().ok()?;
    if is_live {
        return Some(LedgerBodySlot::Live { salt, body: take_body(range) });
    }
    if range.len() != HASH_BYTES || salt != [0; SALT_BYTES] {
        return None;
    }
    Some(LedgerBodySlot::Erased(raw[range].try_into().ok()?))
}

/// The position of the body or commitment in slot `index` of `count`, and whether it is a body.
#[inline(always)]
fn find_slot(raw: &[u8], count: usize, index: usize) -> Option<(Range<usize>, bool)> {
    let width = if raw.len() <= U16_OFFSET_FRAME_BYTES_MAX { 2 } else { 4 };
    let table_offset = raw.len().checked_sub(count.checked_mul(width)?)?;
    let bitmap_offset = table_offset.checked_sub(count.div_ceil(8))?;
    let payload_offset = count.checked_mul(SALT_BYTES)?;
    let start = payload_offset.checked_add(offset_at(raw, table_offset, index, width)?)?;
    let end = if index + 1 < count {
        payload_offset.checked_add(offset_at(raw, table_offset, index + 1, width)?)?
    } else {
        bitmap_offset
    };
    if start > end || end > bitmap_offset {
        return None;
    }
    let is_live = raw.get(bitmap_offset + index / 8)? >> (index % 8) & 1 == 0;
    Some((start..end, is_live))
}
