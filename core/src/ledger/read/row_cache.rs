//! The cache format of the newest record of a key. A reader that finds such a row needs nothing else:
//! one cache lookup replaces those of filter, index and block of a table, and those of head, leaf frame
//! and body frame of a ledger block. Rows are never written to disk.
//!
//! Layout, little-endian: sequence number, end of the search, commit time, revision, sequence number
//! of the previous revision, schema (8 bytes each), salt (16), lengths of key, transaction and actor
//! (2 each, one more than the length, 0 if missing), then these texts, then the document. The highest bit of
//! the sequence number is set if the body of the leaf contains the key.

use bytes::{Buf, Bytes};

use crate::ledger::format::leaf::{LedgerBodySlot, StoredLeaf};
use crate::proof::{COMMITMENT_SHA256, LeafKind, keyed_body_prefix};

/// Larger bodies have a frame of their own, so a copy in the cache would gain nothing.
const ROW_BODY_BYTES_MAX: usize = 4096;
/// Offset of the salt, after six numbers.
const SALT_OFFSET: usize = 48;
/// Offset of the lengths of the texts.
const LENGTHS_OFFSET: usize = 64;
/// Length of a row without texts and document.
const FIXED_PART_BYTES: usize = 70;
/// The stored number of a missing sequence number.
const NO_SEQ: u64 = u64::MAX;
/// Added to the sequence number if the body of the leaf contains the key. Sequence numbers are smaller.
const KEY_IN_BODY: u64 = 1 << 63;

/// The newest record of a key, from the cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachedRecord {
    /// The record.
    pub leaf: StoredLeaf,
    /// No leaf below this sequence number is a newer revision of the key.
    pub end_seq: u64,
}

/// The row of a record. Returns `None` for other leaves, and if the body is too large or erased.
pub(in crate::ledger) fn encode(leaf: &StoredLeaf, end_seq: u64) -> Option<Bytes> {
    let (LeafKind::Record, LedgerBodySlot::Live { salt, body }) = (leaf.kind, &leaf.body_slot)
    else {
        return None;
    };
    if body.len() > ROW_BODY_BYTES_MAX {
        return None;
    }
    let numbers = [
        leaf.seq | if leaf.is_key_in_body { KEY_IN_BODY } else { 0 },
        end_seq,
        leaf.time_us as u64,
        leaf.revision?,
        leaf.prev_seq.unwrap_or(NO_SEQ),
        leaf.schema_version?,
    ];
    let actor = leaf.actor.as_deref().map(str::as_bytes);
    let texts = [leaf.key.as_deref(), leaf.txn.as_deref(), actor];
    let mut fixed_part = [0; FIXED_PART_BYTES];
    for (index, number) in numbers.into_iter().enumerate() {
        fixed_part[index * 8..index * 8 + 8].copy_from_slice(&number.to_le_bytes());
    }
    fixed_part[SALT_OFFSET..LENGTHS_OFFSET].copy_from_slice(salt);
    for (index, text) in texts.into_iter().enumerate() {
        let size = text.map_or(0, |text| text.len() as u16 + 1);
        let offset = LENGTHS_OFFSET + 2 * index;
        fixed_part[offset..offset + 2].copy_from_slice(&size.to_le_bytes());
    }
    let [key, txn, actor] = texts.map(Option::unwrap_or_default);
    Some(concat_in_one_allocation([&fixed_part, key, txn, actor, body]))
}

/// Copies the parts of a row into one allocation with its reference count. `Bytes::from` would put the
/// count elsewhere, and a reader of a row that is not in the processor's cache would wait for memory
/// twice.
fn concat_in_one_allocation(parts: [&[u8]; 5]) -> Bytes {
    fn concat_in_array<const BYTES: usize>(parts: [&[u8]; 5]) -> Bytes {
        let mut owner = [0; BYTES];
        let mut end = 0;
        for part in parts {
            owner[end..end + part.len()].copy_from_slice(part);
            end += part.len();
        }
        let mut bytes = Bytes::from_owner(owner);
        bytes.truncate(end);
        bytes
    }
    let row_bytes: usize = parts.into_iter().map(<[u8]>::len).sum();
    // With the count of eight bytes, these are size classes of common allocators.
    match row_bytes {
        0..=152 => concat_in_array::<152>(parts),
        153..=184 => concat_in_array::<184>(parts),
        185..=248 => concat_in_array::<248>(parts),
        249..=312 => concat_in_array::<312>(parts),
        313..=376 => concat_in_array::<376>(parts),
        377..=440 => concat_in_array::<440>(parts),
        441..=504 => concat_in_array::<504>(parts),
        505..=760 => concat_in_array::<760>(parts),
        761..=1016 => concat_in_array::<1016>(parts),
        _ => Bytes::from(parts.concat()),
    }
}

/// Decodes a row created by [`encode`]. Returns `None` if it is of another key, which can have the
/// same hash.
#[inline(always)]
pub(in crate::ledger) fn decode(row: Bytes, key: &[u8]) -> Option<CachedRecord> {
    let fixed_part: [u8; FIXED_PART_BYTES] = *row.first_chunk()?;
    let read_u64_field = |field: usize| {
        let bytes = &fixed_part[field * 8..field * 8 + 8];
        u64::from_le_bytes(bytes.try_into().expect("eight bytes"))
    };
    let mut end = FIXED_PART_BYTES;
    let mut next_text_range = |field: usize| {
        let offset = LENGTHS_OFFSET + 2 * field;
        let size = usize::from(u16::from_le_bytes([fixed_part[offset], fixed_part[offset + 1]]))
            .checked_sub(1)?;
        let start = end;
        end += size;
        Some(start..end)
    };
    let row_key = next_text_range(0)?;
    let txn = next_text_range(1);
    let actor = next_text_range(2);
    if row.get(row_key.clone())? != key {
        return None;
    }
    let actor = match actor {
        None => None,
        Some(range) => Some(std::str::from_utf8(row.get(range)?).ok()?.to_owned()),
    };
    let is_key_in_body = read_u64_field(0) & KEY_IN_BODY != 0;
    let prefix_bytes =
        if is_key_in_body { keyed_body_prefix(key.len() as u16).1 + key.len() } else { 0 };
    let row_key = row.slice(row_key);
    let txn = txn.map(|range| row.slice(range));
    // The document takes over the reference to the row.
    let mut body = row;
    body.advance(end);
    let leaf = StoredLeaf {
        seq: read_u64_field(0) & !KEY_IN_BODY,
        kind: LeafKind::Record,
        key: Some(row_key),
        is_key_in_body,
        revision: Some(read_u64_field(3)),
        prev_seq: Some(read_u64_field(4)).filter(|seq| *seq != NO_SEQ),
        time_us: read_u64_field(2) as i64,
        schema_version: Some(read_u64_field(5)),
        txn,
        actor,
        commitment_algorithm: COMMITMENT_SHA256,
        body_len: (prefix_bytes + body.len()) as u64,
        body_slot: LedgerBodySlot::Live { salt: *fixed_part[SALT_OFFSET..].first_chunk()?, body },
    };
    Some(CachedRecord { leaf, end_seq: read_u64_field(1) })
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    fn record(body_bytes: usize) -> StoredLeaf {
        StoredLeaf {
            seq: 900,
            kind: LeafKind::Record,
            key: Some(Bytes::from_static(b"k-1")),
            is_key_in_body: false,
            revision: Some(3),
            prev_seq: Some(17),
            time_us: -1_700_000_000_000_000,
            schema_version: Some(2),
            txn: Some(Bytes::from_static(&[9; 16])),
            actor: Some("Käthe".to_owned()),
            commitment_algorithm: COMMITMENT_SHA256,
            body_len: body_bytes as u64,
            body_slot: LedgerBodySlot::Live { salt: [7; 16], body: vec![5u8; body_bytes].into() },
        }
    }

    #[test]
    fn a_row_gives_back_its_record() {
        let without_optional_fields =
            StoredLeaf { prev_seq: None, txn: None, actor: None, ..record(1) };
        let empty = StoredLeaf { txn: Some(Bytes::new()), actor: Some(String::new()), ..record(1) };
        let with_key_in_body = StoredLeaf { is_key_in_body: true, body_len: 6, ..record(1) };
        // The sizes cover each size of an allocation, and the largest row.
        let records_of_all_sizes = (0..1100).step_by(29).chain([ROW_BODY_BYTES_MAX]).map(record);
        for leaf in records_of_all_sizes.chain([without_optional_fields, empty, with_key_in_body]) {
            let row = encode(&leaf, 1000).expect("small and live");
            assert_eq!(decode(row.clone(), b"k-2"), None, "another key with this hash");
            assert_eq!(decode(row, b"k-1"), Some(CachedRecord { leaf, end_seq: 1000 }));
        }
    }

    #[test]
    fn only_small_records_with_a_body_have_a_row() {
        let erased = StoredLeaf { body_slot: LedgerBodySlot::Erased([1; 32]), ..record(1) };
        let settings_leaf = StoredLeaf { kind: LeafKind::Settings, ..record(1) };
        for leaf in [record(ROW_BODY_BYTES_MAX + 1), erased, settings_leaf] {
            assert_eq!(encode(&leaf, 1000), None);
        }
    }
}
