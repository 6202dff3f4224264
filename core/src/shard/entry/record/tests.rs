//! The fields of a record are read from the payload of its batch. The payload is the same on the node that wrote the
//! batch and after it was read from the log.

use super::*;
use crate::collection::CollectionId;
use crate::proof::split_keyed_body;
use crate::shard::entry::{BatchBuilder, LogEntry, WriteBatch, decode};
use crate::shard::epoch::EpochWritePermit;

/// Encodes records of one collection and gives them the sequence numbers from `first_seq` on.
fn build_batch(records: &[NewRecord<'_>], first_seq: u64) -> WriteBatch {
    let mut batch = BatchBuilder::new(EpochWritePermit::read_only(), None);
    batch.begin_collection_part(CollectionId([1; 16]));
    records.iter().for_each(|record| batch.add_record(record));
    batch.finish().assign_seqs(5, &[first_seq])
}

fn record<'a>(key: &'a [u8], prev_seq: Option<u64>) -> NewRecord<'a> {
    NewRecord {
        kind: LeafKind::Record,
        key: Some(key),
        revision: 1,
        prev_seq,
        schema_version: 0,
        actor: None,
        body: b"body",
        salt: [9; 16],
    }
}

#[test]
fn a_record_has_the_fields_with_which_it_was_logged() {
    // All combinations of the optional fields.
    let records: Vec<NewRecord<'_>> = (0..16_u8)
        .map(|flags| NewRecord {
            revision: if flags & FLAG_REVISION != 0 { 7 } else { 1 },
            schema_version: if flags & FLAG_SCHEMA != 0 { 3 } else { 0 },
            actor: (flags & FLAG_ACTOR != 0).then_some("ada"),
            ..record(b"key", (flags & FLAG_PREV_SEQ != 0).then_some(11))
        })
        .collect();
    let written = build_batch(&records, 40);
    let Ok(LogEntry::Batch(decoded)) = decode(written.payload.clone(), None) else {
        panic!("the log contains a batch");
    };
    for batch in [written, decoded] {
        assert_eq!(batch.parts[0].record_slots.len(), records.len());
        for (slot, record) in batch.parts[0].record_slots.iter().zip(&records) {
            let leaf = slot.pending_leaf(&batch.payload, batch.time_us, None, Hash::default());
            assert_eq!((leaf.key, leaf.body, leaf.salt), (record.key, record.body, record.salt));
            assert_eq!((leaf.revision, leaf.prev_seq), (Some(record.revision), record.prev_seq));
            assert_eq!(
                (leaf.schema_version, leaf.actor),
                (Some(record.schema_version.into()), record.actor)
            );
        }
    }
}

#[test]
fn a_body_with_its_key_is_in_one_piece() {
    for key_len in [3, 200, 1000] {
        let key = vec![b'k'; key_len];
        let record = NewRecord { actor: Some("ada"), ..record(&key, Some(11)) };
        let mut payload = Vec::new();
        // The flag puts the key into the body, so that the leaf has none.
        let written = record.encode(None, true, &mut payload);
        let decoded =
            decode_record_location(&mut EntryReader { bytes: &payload, offset: 0 }).unwrap();
        for slot in [written, decoded] {
            assert_eq!(
                (slot.key(&payload), slot.document(&payload)),
                (Some(&key[..]), record.body)
            );
            let leaf = slot.pending_leaf(&payload, 5, None, Hash::default());
            assert_eq!((leaf.key, leaf.actor), (None, Some("ada")));
            assert_eq!(split_keyed_body(leaf.body), Some((&key[..], record.body)));
            assert_eq!(leaf.body.len(), slot.body_len());
        }
        let key_prefix_offset = payload.len() - record.body.len() - key_len - 1;
        payload[key_prefix_offset] ^= 1;
        assert!(decode_record_location(&mut EntryReader { bytes: &payload, offset: 0 }).is_err());
    }
}

#[test]
fn a_previous_revision_in_the_same_batch_gets_its_number() {
    let batch =
        build_batch(&[record(b"a", None), record(b"a", Some(relative_seq_placeholder(0)))], 40);
    let slots = &batch.parts[0].record_slots;
    assert_eq!(slots[1].prev_seq(&batch.payload), Some(40));
}

#[test]
fn a_pending_record_needs_sixteen_bytes_besides_its_payload() {
    assert_eq!(size_of::<RecordLocation>(), 16);
}
