//! Log entries of two-phase commit and their encoding (`docs/internals/format/shard.md`). All integers are
//! little-endian.
//!
//! - Prepare: `3, txn 16, attempt u32, primary u32, local_shard u32, time_us i64, participants u16 + u32
//!   each, locks u32 + u64 each, has_request u8`, the request id (36 bytes, if there is one), and then a
//!   batch entry whose time and sequence numbers are zero.
//! - Decide: `4, txn 16, verdict u8, attempt u32, time_us i64, votes u16`, then per vote `shard u32,
//!   has_digest u8`, and `digest 32` if `has_digest` is 1.
//! - Resolve: `5, txn 16, verdict u8, time_us i64, parts u16`, then per part `first_seq u64`.
//! - Acknowledge: `6, txn 16, time_us i64`.

use std::sync::Arc;

use bytes::Bytes;

use crate::collection::CollectionId;
use crate::disk::fields::{BinaryField, U16PrefixedVec};
use crate::error::Result;
use crate::proof::Hash;
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::entry::{
    BatchPart, EntryReader, Proposal, WriteBatch, decode_batch, malformed_entry_error,
};
use crate::shard::prepared::types::{
    PrepareParams, PreparedInfo, TxnDecision, TxnId, TxnVerdict, prepared_batch_digest,
};

const TAG_PREPARE: u8 = 3;
const TAG_DECIDE: u8 = 4;
const TAG_RESOLVE: u8 = 5;
const TAG_ACKNOWLEDGE: u8 = 6;
/// Offset of the time in a Prepare.
const PREPARE_TIME_OFFSET: usize = 29;

/// Whether `tag` is the kind of one of these entries.
pub fn is_two_phase_tag(tag: u8) -> bool {
    (TAG_PREPARE..=TAG_ACKNOWLEDGE).contains(&tag)
}

/// A step of a transaction in this shard's log.
#[derive(Clone, Debug, PartialEq)]
pub enum TwoPhaseStep {
    /// The records are prepared and wait for the decision.
    Prepare(Arc<PreparedTxn>),
    /// The decision. Logged only by the primary shard.
    Decide(TxnId, Arc<TxnDecision>),
    /// The records become visible or are dropped.
    Resolve(ResolveStep),
    /// Every participant has resolved the transaction. The decision is replaced by a tombstone.
    AcknowledgeResolved {
        /// The transaction.
        txn: TxnId,
        /// When this was logged, in microseconds since the epoch.
        time_us: i64,
    },
}

/// The end of a transaction in one participant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolveStep {
    /// The transaction.
    pub txn: TxnId,
    /// The decision of the primary shard.
    pub verdict: TxnVerdict,
    /// Commit time of the records, in microseconds since the epoch.
    pub time_us: i64,
    /// First sequence number of each part. Empty if the transaction is aborted.
    pub first_seqs: Vec<u64>,
}

/// A prepared transaction: the records it will write and the locks it holds. It refers to the bytes of its log entry.
#[derive(Debug)]
pub struct PreparedTxn {
    /// The transaction and its participants.
    pub params: PrepareParams,
    /// When it was prepared, in microseconds since the epoch.
    pub time_us: i64,
    /// Its exclusive locks.
    pub lock_ids: Vec<u64>,
    /// Id of the client's request. Each participant stores its own part of the result.
    pub idempotency_key: Option<IdempotencyKey>,
    /// Digest of its records, see [`prepared_batch_digest`].
    pub digest: Hash,
    /// The complete log entry.
    pub payload: Bytes,
    parts: Vec<BatchPart>,
    /// Offset of the batch in the log entry.
    batch_offset: usize,
}

impl PartialEq for PreparedTxn {
    fn eq(&self, other: &Self) -> bool {
        self.payload == other.payload
    }
}

impl PreparedTxn {
    /// Encodes the log entry. Its time is filled in later.
    pub(in crate::shard) fn encode_draft(
        params: PrepareParams,
        lock_ids: Vec<u64>,
        proposal: Proposal,
    ) -> PrepareDraft {
        let idempotency_key = proposal.idempotency_key();
        let (batch_payload, parts) = proposal.into_prepared_batch();
        let digest = prepared_batch_digest(params.txn, &batch_payload);
        let header_bytes = 128 + params.participants.len() * 4 + lock_ids.len() * 8;
        let mut payload = Vec::with_capacity(header_bytes + batch_payload.len());
        let time_us = 0i64;
        (
            TAG_PREPARE,
            params.txn,
            params.attempt,
            params.primary_shard,
            params.local_shard,
            time_us,
        )
            .encode_to(&mut payload);
        U16PrefixedVec(params.participants.clone()).encode_to(&mut payload);
        lock_ids.encode_to(&mut payload);
        idempotency_key.encode_to(&mut payload);
        let batch_offset = payload.len();
        payload.extend_from_slice(&batch_payload);
        PrepareDraft { params, lock_ids, idempotency_key, digest, payload, parts, batch_offset }
    }

    /// Returns the collections written to, with the number of records in each.
    pub fn record_counts_by_collection(&self) -> impl Iterator<Item = (CollectionId, usize)> + '_ {
        self.parts.iter().map(|part| (part.collection, part.record_slots.len()))
    }

    /// Returns the written keys with their collections.
    pub fn keys(&self) -> impl Iterator<Item = (CollectionId, Bytes)> + '_ {
        self.parts.iter().flat_map(move |part| {
            // The offsets in a slot are relative to the start of the batch.
            let keys =
                part.record_slots.iter().filter_map(move |slot| slot.key(self.batch_payload()));
            keys.map(move |key| (part.collection, self.payload.slice_ref(key)))
        })
    }

    fn batch_payload(&self) -> &[u8] {
        &self.payload[self.batch_offset..]
    }

    /// Returns the encoded size of the records, in bytes.
    pub fn batch_size_bytes(&self) -> usize {
        self.payload.len() - self.batch_offset
    }

    /// Returns the records as a batch with this time and these sequence numbers.
    pub fn to_batch(&self, time_us: i64, first_seqs: &[u64]) -> WriteBatch {
        let txn = self.params.txn.0;
        Proposal::from_prepared_batch(self.batch_payload(), &self.parts, txn)
            .assign_seqs(time_us, first_seqs)
    }

    /// Returns what is needed to find out the decision and to end the transaction.
    pub fn info(&self) -> PreparedInfo {
        PreparedInfo {
            params: self.params.clone(),
            prepared_at_us: self.time_us,
            digest: self.digest,
        }
    }

    pub(in crate::shard) fn decode(payload: Bytes) -> Result<Self> {
        let mut reader = EntryReader { bytes: &payload, offset: 1 };
        let (txn, attempt, primary_shard, local_shard, time_us): (TxnId, _, _, _, _) =
            reader.read_field()?;
        let (U16PrefixedVec(participants), lock_ids, idempotency_key) = reader.read_field()?;
        let batch_offset = reader.offset;
        let batch = decode_batch(payload.slice(batch_offset..), Some(txn.0))?;
        let params = PrepareParams { txn, attempt, primary_shard, local_shard, participants };
        let digest = prepared_batch_digest(txn, &batch.payload);
        let parts = batch.parts;
        Ok(PreparedTxn {
            params,
            time_us,
            lock_ids,
            idempotency_key,
            digest,
            parts,
            batch_offset,
            payload,
        })
    }
}

/// A Prepare without its time.
#[derive(Debug)]
pub(in crate::shard) struct PrepareDraft {
    pub params: PrepareParams,
    pub lock_ids: Vec<u64>,
    pub idempotency_key: Option<IdempotencyKey>,
    pub digest: Hash,
    pub payload: Vec<u8>,
    pub parts: Vec<BatchPart>,
    pub batch_offset: usize,
}

impl PrepareDraft {
    /// Sets the time and completes the entry.
    pub fn with_time(self, time_us: i64) -> PreparedTxn {
        let PrepareDraft {
            params,
            lock_ids,
            idempotency_key,
            digest,
            mut payload,
            parts,
            batch_offset,
        } = self;
        let time_field = PREPARE_TIME_OFFSET..PREPARE_TIME_OFFSET + 8;
        payload[time_field].copy_from_slice(&time_us.to_le_bytes());
        let payload = Bytes::from(payload);
        PreparedTxn {
            params,
            time_us,
            lock_ids,
            idempotency_key,
            digest,
            payload,
            parts,
            batch_offset,
        }
    }
}

impl TwoPhaseStep {
    /// The transaction.
    pub fn txn(&self) -> TxnId {
        match self {
            TwoPhaseStep::Prepare(prepared) => prepared.params.txn,
            TwoPhaseStep::Decide(txn, _) | TwoPhaseStep::AcknowledgeResolved { txn, .. } => *txn,
            TwoPhaseStep::Resolve(resolve) => resolve.txn,
        }
    }

    /// Returns when the step was logged, or for a Resolve the commit time of the records. In microseconds since the
    /// epoch.
    pub fn time_us(&self) -> i64 {
        match self {
            TwoPhaseStep::Prepare(prepared) => prepared.time_us,
            TwoPhaseStep::Decide(_, decision) => decision.time_us,
            TwoPhaseStep::Resolve(resolve) => resolve.time_us,
            TwoPhaseStep::AcknowledgeResolved { time_us, .. } => *time_us,
        }
    }

    /// Encodes the log entry.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(64);
        match self {
            TwoPhaseStep::Prepare(prepared) => return prepared.payload.clone(),
            TwoPhaseStep::Decide(txn, decision) => {
                let TxnDecision { verdict, attempt, time_us, votes } = TxnDecision::clone(decision);
                (TAG_DECIDE, *txn, verdict, attempt, time_us, U16PrefixedVec(votes))
                    .encode_to(&mut out);
            }
            TwoPhaseStep::Resolve(ResolveStep { txn, verdict, time_us, first_seqs }) => {
                let first_seqs = U16PrefixedVec(first_seqs.clone());
                (TAG_RESOLVE, *txn, *verdict, *time_us, first_seqs).encode_to(&mut out);
            }
            TwoPhaseStep::AcknowledgeResolved { txn, time_us } => {
                (TAG_ACKNOWLEDGE, *txn, *time_us).encode_to(&mut out)
            }
        }
        out.into()
    }

    /// Decodes a log entry.
    pub fn decode(payload: Bytes) -> Result<Self> {
        let mut reader = EntryReader { bytes: &payload, offset: 0 };
        let tag: u8 = reader.read_field()?;
        if tag == TAG_PREPARE {
            return Ok(TwoPhaseStep::Prepare(Arc::new(PreparedTxn::decode(payload)?)));
        }
        let txn = reader.read_field()?;
        let step = match tag {
            TAG_DECIDE => {
                let (verdict, attempt, time_us, U16PrefixedVec(votes)) = reader.read_field()?;
                TwoPhaseStep::Decide(
                    txn,
                    Arc::new(TxnDecision { verdict, attempt, time_us, votes }),
                )
            }
            TAG_RESOLVE => {
                let (verdict, time_us, U16PrefixedVec(first_seqs)) = reader.read_field()?;
                TwoPhaseStep::Resolve(ResolveStep { txn, verdict, time_us, first_seqs })
            }
            TAG_ACKNOWLEDGE => {
                TwoPhaseStep::AcknowledgeResolved { txn, time_us: reader.read_field()? }
            }
            tag => return Err(malformed_entry_error(&format!("unknown two-phase step {tag}"))),
        };
        reader.expect_end()?;
        Ok(step)
    }
}
