//! Pending records: they are applied and visible, but not in the ledger yet. They stay in memory until their block is
//! written. There is one element per log entry and collection.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use crate::host::sync::RwLock;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::ledger::{LedgerBodySlot as LedgerSlot, PendingLeaf, StoredLeaf};
use crate::proof::{self, COMMITMENT_SHA256, Hash};
use crate::shard::entry::BatchPart;

/// Estimated memory of a pending record in addition to its encoded bytes. A record that came alone needs more, one of
/// a large batch less.
const RECORD_OVERHEAD_BYTES: u64 = 128;

/// The records that one log entry added to one collection.
#[derive(Debug)]
pub struct PendingPart {
    /// Index of the log entry. The log keeps this entry until the records are in the ledger.
    pub log_index: u64,
    /// Commit time, in microseconds since the epoch.
    pub time_us: i64,
    /// Transaction id, if the records belong to a transaction.
    pub txn: Option<[u8; 16]>,
    /// Encoded batch. The slots contain offsets into it.
    pub payload: Bytes,
    /// The records.
    pub batch_part: BatchPart,
}

impl PendingPart {
    /// Returns the estimated memory, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        self.batch_part.record_slots.len() as u64 * RECORD_OVERHEAD_BYTES
            + self.payload.len() as u64
    }

    fn end_seq(&self) -> u64 {
        self.batch_part.first_seq + self.batch_part.record_slots.len() as u64
    }

    fn leaf(&self, record_index: usize, commitment: Hash) -> PendingLeaf<'_> {
        let txn = self.txn.as_ref().map(|txn| txn.as_slice());
        let slot = &self.batch_part.record_slots[record_index];
        let commitment = slot.commitment_if_erased(&self.payload).unwrap_or(commitment);
        slot.pending_leaf(&self.payload, self.time_us, txn, commitment)
    }

    fn stored_leaf(&self, seq: u64) -> StoredLeaf {
        let slot = &self.batch_part.record_slots[(seq - self.batch_part.first_seq) as usize];
        // A stored leaf computes its commitment itself.
        let leaf = slot.pending_leaf(&self.payload, self.time_us, None, Hash::default());
        StoredLeaf {
            seq,
            kind: leaf.kind,
            key: slot.key_bytes(&self.payload),
            is_key_in_body: slot.is_key_in_body(),
            revision: leaf.revision,
            prev_seq: leaf.prev_seq,
            time_us: leaf.time_us,
            schema_version: leaf.schema_version,
            txn: self.txn.map(|txn| Bytes::copy_from_slice(&txn)),
            actor: leaf.actor.map(str::to_owned),
            commitment_algorithm: COMMITMENT_SHA256,
            body_len: leaf.body.len() as u64,
            body_slot: match slot.commitment_if_erased(&self.payload) {
                None => {
                    LedgerSlot::Live { salt: leaf.salt, body: slot.document_bytes(&self.payload) }
                }
                Some(commitment) => LedgerSlot::Erased(commitment),
            },
        }
    }
}

/// Parts in sequence order, each with its first sequence number.
type Parts = VecDeque<(u64, Arc<PendingPart>)>;

/// The pending records of one collection.
#[derive(Debug)]
pub struct PendingRecords {
    /// Applying an entry adds at the back. The sealer removes from the front after it has appended
    /// a block.
    parts: RwLock<Parts>,
    /// All records below this sequence number are in the ledger. Raised before they are removed from memory.
    ledger_end_seq: AtomicU64,
}

impl PendingRecords {
    /// Creates an empty set for a ledger that ends at `end_seq`.
    pub fn new(end_seq: u64) -> Self {
        PendingRecords { parts: RwLock::default(), ledger_end_seq: AtomicU64::new(end_seq) }
    }

    /// Adds the records of one log entry. They must follow all earlier ones.
    pub fn push(&self, part: PendingPart) -> Arc<PendingPart> {
        let part = Arc::new(part);
        let mut parts = self.parts.write();
        debug_assert!(
            parts.back().is_none_or(|(_, last)| last.end_seq() <= part.batch_part.first_seq)
        );
        parts.push_back((part.batch_part.first_seq, part.clone()));
        part
    }

    /// Whether `seq` is in the ledger. Records for which this is true are removed, or will be soon.
    #[inline]
    pub fn is_in_ledger(&self, seq: u64) -> bool {
        seq < self.ledger_end_seq.load(Ordering::Acquire)
    }

    /// Returns the record at `seq`. Returns `None` if it is in the ledger.
    pub fn get(&self, seq: u64) -> Option<StoredLeaf> {
        // Most reads end here, without taking the lock.
        if self.is_in_ledger(seq) {
            return None;
        }
        let parts = self.parts.read();
        let next_index = parts.partition_point(|(first_seq, _)| *first_seq <= seq);
        let (_, part) = parts.get(next_index.checked_sub(1)?)?;
        (seq < part.end_seq()).then(|| part.stored_leaf(seq))
    }

    /// Returns the parts of the block `first_seq .. first_seq + count`, in order.
    pub fn block_parts(&self, first_seq: u64, count: u64) -> Vec<Arc<PendingPart>> {
        let parts = self.parts.read();
        let [start, end] = [first_seq, first_seq + count].map(|seq| lower_bound(&parts, seq));
        parts.range(start..end).map(|(_, part)| part.clone()).collect()
    }

    /// Removes the records below `end_seq`, which are now in the ledger. Returns the number of bytes freed.
    pub fn remove_below(&self, end_seq: u64) -> u64 {
        self.ledger_end_seq.fetch_max(end_seq, Ordering::Release);
        let mut parts = self.parts.write();
        let end = lower_bound(&parts, end_seq);
        let retained_parts = parts.split_off(end);
        let removed = std::mem::replace(&mut *parts, retained_parts);
        drop(parts);
        assert!(
            removed.back().is_none_or(|(_, last)| last.end_seq() <= end_seq),
            "invariant 7: a block ends only between two entries"
        );
        removed.iter().map(|(_, part)| part.memory_bytes()).sum()
    }

    /// Returns the parts with records at or after `from_seq`, in order.
    pub fn parts_from(&self, from_seq: u64) -> Vec<Arc<PendingPart>> {
        let parts = self.parts.read();
        let parts = parts.iter().map(|(_, part)| part);
        parts.filter(|part| part.end_seq() > from_seq).cloned().collect()
    }

    /// Returns the index of the oldest log entry whose records are not in the ledger yet.
    pub fn first_log_index(&self) -> Option<u64> {
        self.parts.read().front().map(|(_, part)| part.log_index)
    }
}

/// Returns the index of the first part that begins at `seq` or later.
fn lower_bound(parts: &Parts, seq: u64) -> usize {
    parts.partition_point(|(first_seq, _)| *first_seq < seq)
}

/// Returns the leaves of a block's parts, in sequence order. Their commitments are computed here, all together.
pub fn pending_leaves(parts: &[Arc<PendingPart>]) -> impl Iterator<Item = PendingLeaf<'_>> {
    let records = || {
        parts.iter().flat_map(|part| {
            (0..part.batch_part.record_slots.len()).map(move |record_index| (part, record_index))
        })
    };
    let salted_bodies = records().map(|(part, record_index)| {
        part.batch_part.record_slots[record_index].salted_body(&part.payload)
    });
    let commitments = proof::batch::commitments(salted_bodies);
    records()
        .zip(commitments)
        .map(|((part, record_index), commitment)| part.leaf(record_index, commitment))
}

/// Returns the records of one part in the form in which the ledger returns them, in sequence order.
pub fn stored_leaves(part: &PendingPart) -> impl Iterator<Item = StoredLeaf> + '_ {
    (part.batch_part.first_seq..part.end_seq()).map(|seq| part.stored_leaf(seq))
}
