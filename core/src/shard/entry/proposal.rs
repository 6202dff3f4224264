//! An evaluated batch that is not logged yet. The committer checks its permit and its request id, and sets
//! the time and the sequence numbers. A *part* of a batch has its records for one collection.

use bytes::Bytes;

use super::batch::{BatchPart, WriteBatch};
use crate::collection::CollectionId;
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::epoch::EpochWritePermit;

/// Offset of the batch's time in the payload.
const TIME_OFFSET: usize = 1;
/// Offset of the number of parts.
const PART_COUNT_OFFSET: usize = 9;

/// An evaluated batch without sequence numbers and time. The committer fills them in.
#[derive(Debug)]
pub struct Proposal {
    permit: EpochWritePermit,
    payload: Vec<u8>,
    parts: Vec<BatchPart>,
    txn: Option<[u8; 16]>,
    idempotency_key: Option<IdempotencyKey>,
    /// Batches that are committed directly after this one.
    successors: Vec<Proposal>,
}

impl Proposal {
    /// Creates a proposal without a request id and without successors.
    pub(super) fn new(
        permit: EpochWritePermit,
        payload: Vec<u8>,
        parts: Vec<BatchPart>,
        txn: Option<[u8; 16]>,
    ) -> Self {
        Proposal { permit, payload, parts, txn, idempotency_key: None, successors: Vec::new() }
    }

    /// Returns the permit under which the batch was evaluated.
    pub fn permit(&self) -> EpochWritePermit {
        self.permit
    }

    /// Returns the collections written to, with the number of records in each.
    pub fn parts(&self) -> impl Iterator<Item = (CollectionId, usize)> + '_ {
        self.parts.iter().map(|part| (part.collection, part.record_slots.len()))
    }

    /// Returns the numbers of records of this batch and its successors, in the order of
    /// [`CommitOutcome::first_seqs`](crate::shard::commit::committer::CommitOutcome::first_seqs).
    pub fn record_counts(&self) -> Vec<u64> {
        let all_parts = std::iter::once(self).chain(&self.successors).flat_map(Proposal::parts);
        all_parts.map(|(_, record_count)| record_count as u64).collect()
    }

    /// Returns the number of encoded bytes, including those of the successors.
    pub fn size_bytes(&self) -> usize {
        self.payload.len() + self.successors.iter().map(Proposal::size_bytes).sum::<usize>()
    }

    /// Adds a batch that is committed directly after this one and its other successors. Each of them is a log entry of
    /// its own, but they are written and synced together. So if the commit fails, none of them is committed.
    ///
    /// Only the permit and the request id of the first batch are checked. All must have the same permit, and the
    /// successors must have no request id.
    pub fn with_successor(mut self, next: Proposal) -> Self {
        assert_eq!(self.permit, next.permit, "batches of different epochs are committed together");
        assert!(
            next.idempotency_key.is_none(),
            "the request id of a successor would not be checked"
        );
        self.successors.push(next);
        self
    }

    /// Takes the batches that follow this one.
    pub fn take_successors(&mut self) -> Vec<Proposal> {
        std::mem::take(&mut self.successors)
    }

    /// Returns the transaction id.
    pub fn txn(&self) -> Option<[u8; 16]> {
        self.txn
    }

    /// Attaches the request id, so that a repeated request gets this result.
    pub fn with_idempotency_key(self, idempotency_key: Option<IdempotencyKey>) -> Self {
        Proposal { idempotency_key, ..self }
    }

    /// Returns the request id.
    pub fn idempotency_key(&self) -> Option<IdempotencyKey> {
        self.idempotency_key
    }

    /// Fills in the time and the first sequence number of each part. `first_seqs` has the order of the parts.
    pub fn assign_seqs(mut self, time_us: i64, first_seqs: &[u64]) -> WriteBatch {
        let payload = &mut self.payload;
        payload[TIME_OFFSET..TIME_OFFSET + 8].copy_from_slice(&time_us.to_le_bytes());
        let count = (self.parts.len() as u16).to_le_bytes();
        payload[PART_COUNT_OFFSET..PART_COUNT_OFFSET + 2].copy_from_slice(&count);
        for (part, first_seq) in self.parts.iter_mut().zip(first_seqs) {
            part.first_seq = *first_seq;
            for slot in &part.record_slots {
                slot.resolve_relative_seq(payload, *first_seq);
            }
            let first_seq_offset = part.header_offset + 16;
            payload[first_seq_offset..first_seq_offset + 8]
                .copy_from_slice(&first_seq.to_le_bytes());
            payload[first_seq_offset + 8..first_seq_offset + 12]
                .copy_from_slice(&(part.record_slots.len() as u32).to_le_bytes());
        }
        WriteBatch { time_us, txn: self.txn, parts: self.parts, payload: Bytes::from(self.payload) }
    }

    /// Returns the batch for a Prepare. The record counts are filled in. Time and sequence numbers stay empty until
    /// the transaction commits (see [`Proposal::from_prepared_batch`]).
    pub fn into_prepared_batch(mut self) -> (Vec<u8>, Vec<BatchPart>) {
        let count = (self.parts.len() as u16).to_le_bytes();
        self.payload[PART_COUNT_OFFSET..PART_COUNT_OFFSET + 2].copy_from_slice(&count);
        for part in &self.parts {
            let count_offset = part.header_offset + 16 + 8;
            let count = (part.record_slots.len() as u32).to_le_bytes();
            self.payload[count_offset..count_offset + 4].copy_from_slice(&count);
        }
        (self.payload, self.parts)
    }

    /// Creates a proposal from the records of a Prepare when their transaction commits.
    pub fn from_prepared_batch(batch_payload: &[u8], parts: &[BatchPart], txn: [u8; 16]) -> Self {
        // The write permit was checked when the records were prepared.
        Proposal::new(
            EpochWritePermit::read_only(),
            batch_payload.to_vec(),
            parts.to_vec(),
            Some(txn),
        )
    }
}
