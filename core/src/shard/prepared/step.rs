//! Log entries of two-phase commit and their encoding (`docs/internals/format/shard.md`). All integers are
//! little-endian.
//!
//! - Prepare: `3, txn 16, attempt u32, home u32, own u32, time_us i64, participants u16 + u32 each, locks u32 + u64
//!   each, has_request u8`, the request id (36 bytes, if there is one), and then a batch entry whose time and sequence
//!   numbers are zero.
//! - Decide: `4, txn 16, verdict u8, attempt u32, time_us i64, shares u16`, then per share `shard u32, known u8`, and
//!   `digest 32` if `known` is 1.
//! - Resolve: `5, txn 16, verdict u8, time_us i64, parts u16`, then per part `first_seq u64`.
//! - Acknowledge: `6, txn 16, time_us i64`.

use std::sync::Arc;

use bytes::Bytes;

use crate::collection::CollectionId;
use crate::disk::fields::{Field, Short};
use crate::error::Result;
use crate::proof::Hash;
use crate::shard::entry::requests::Mark;
use crate::shard::entry::{Batch, Part, Proposal, Reader, decode_batch, malformed};
use crate::shard::prepared::terms::{
    Decision, PrepareTerms, PreparedInfo, TxnId, Verdict, staged_digest,
};

const TAG_PREPARE: u8 = 3;
const TAG_DECIDE: u8 = 4;
const TAG_RESOLVE: u8 = 5;
const TAG_ACKNOWLEDGE: u8 = 6;
/// Offset of the time in a Prepare.
const PREPARE_TIME_OFFSET: usize = 29;

/// Whether `tag` is the kind of one of these entries.
pub fn is_tag(tag: u8) -> bool {
    (TAG_PREPARE..=TAG_ACKNOWLEDGE).contains(&tag)
}

/// A step of a transaction in this shard's log.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// The records are prepared and wait for the decision.
    Prepare(Arc<Prepared>),
    /// The decision. Logged only by the primary shard.
    Decide(TxnId, Arc<Decision>),
    /// The records become visible or are dropped.
    Resolve(Resolve),
    /// Every participant has resolved the transaction. The decision is replaced by a tombstone.
    Acknowledge {
        /// The transaction.
        txn: TxnId,
        /// When this was logged, in microseconds since the epoch.
        time_us: i64,
    },
}

/// The end of a transaction in one participant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolve {
    /// The transaction.
    pub txn: TxnId,
    /// The decision of the primary shard.
    pub verdict: Verdict,
    /// Commit time of the records, in microseconds since the epoch.
    pub time_us: i64,
    /// First sequence number of each part. Empty if the transaction is aborted.
    pub first_seqs: Vec<u64>,
}

/// A prepared transaction: the records it will write and the locks it holds. It refers to the bytes of its log entry.
#[derive(Debug)]
pub struct Prepared {
    /// The transaction and its participants.
    pub terms: PrepareTerms,
    /// When it was prepared, in microseconds since the epoch.
    pub time_us: i64,
    /// Its exclusive locks.
    pub locks: Vec<u64>,
    /// Id of the client's request. Each participant stores its own part of the result.
    pub request: Option<Mark>,
    /// Digest of its records, see [`staged_digest`].
    pub digest: Hash,
    /// The complete log entry.
    pub payload: Bytes,
    parts: Vec<Part>,
    /// Offset of the batch in the log entry.
    staged_at: usize,
}

impl PartialEq for Prepared {
    fn eq(&self, other: &Self) -> bool {
        self.payload == other.payload
    }
}

impl Prepared {
    /// Encodes the log entry. Its time is filled in later.
    pub(in crate::shard) fn draft(
        terms: PrepareTerms,
        locks: Vec<u64>,
        proposal: Proposal,
    ) -> Draft {
        let request = proposal.request();
        let (staged, parts) = proposal.stage();
        let digest = staged_digest(terms.txn, &staged);
        let head_bytes = 128 + terms.participants.len() * 4 + locks.len() * 8;
        let mut payload = Vec::with_capacity(head_bytes + staged.len());
        let time_us = 0i64;
        (TAG_PREPARE, terms.txn, terms.attempt, terms.home, terms.own, time_us).put(&mut payload);
        Short(terms.participants.clone()).put(&mut payload);
        locks.put(&mut payload);
        request.put(&mut payload);
        let staged_at = payload.len();
        payload.extend_from_slice(&staged);
        Draft { terms, locks, request, digest, payload, parts, staged_at }
    }

    /// Returns the collections written to, with the number of records in each.
    pub fn parts(&self) -> impl Iterator<Item = (CollectionId, usize)> + '_ {
        self.parts.iter().map(|part| (part.collection, part.slots.len()))
    }

    /// Returns the written keys with their collections.
    pub fn keys(&self) -> impl Iterator<Item = (CollectionId, Bytes)> + '_ {
        self.parts.iter().flat_map(move |part| {
            // The offsets in a slot are relative to the start of the batch.
            let keys = part.slots.iter().filter_map(move |slot| slot.key(self.staged()));
            keys.map(move |key| (part.collection, self.payload.slice_ref(key)))
        })
    }

    fn staged(&self) -> &[u8] {
        &self.payload[self.staged_at..]
    }

    /// Returns the encoded size of the records, in bytes.
    pub fn staged_bytes(&self) -> usize {
        self.payload.len() - self.staged_at
    }

    /// Returns the records as a batch with this time and these sequence numbers.
    pub fn land(&self, time_us: i64, first_seqs: &[u64]) -> Batch {
        let txn = self.terms.txn.0;
        Proposal::of_staged(self.staged(), &self.parts, txn).number(time_us, first_seqs)
    }

    /// Returns what is needed to find out the decision and to end the transaction.
    pub fn info(&self) -> PreparedInfo {
        PreparedInfo { terms: self.terms.clone(), since_us: self.time_us, digest: self.digest }
    }

    pub(in crate::shard) fn decode(payload: Bytes) -> Result<Self> {
        let mut reader = Reader { bytes: &payload, at: 1 };
        let (txn, attempt, home, own, time_us): (TxnId, _, _, _, _) = reader.get()?;
        let (Short(participants), locks, request) = reader.get()?;
        let staged_at = reader.at;
        let batch = decode_batch(payload.slice(staged_at..), Some(txn.0))?;
        let terms = PrepareTerms { txn, attempt, home, own, participants };
        let digest = staged_digest(txn, &batch.payload);
        let parts = batch.parts;
        Ok(Prepared { terms, time_us, locks, request, digest, parts, staged_at, payload })
    }
}

/// A Prepare without its time.
#[derive(Debug)]
pub(in crate::shard) struct Draft {
    pub terms: PrepareTerms,
    pub locks: Vec<u64>,
    pub request: Option<Mark>,
    pub digest: Hash,
    pub payload: Vec<u8>,
    pub parts: Vec<Part>,
    pub staged_at: usize,
}

impl Draft {
    /// Sets the time and completes the entry.
    pub fn at(self, time_us: i64) -> Prepared {
        let Draft { terms, locks, request, digest, mut payload, parts, staged_at } = self;
        let place = PREPARE_TIME_OFFSET..PREPARE_TIME_OFFSET + 8;
        payload[place].copy_from_slice(&time_us.to_le_bytes());
        let payload = Bytes::from(payload);
        Prepared { terms, time_us, locks, request, digest, payload, parts, staged_at }
    }
}

impl Step {
    /// The transaction.
    pub fn txn(&self) -> TxnId {
        match self {
            Step::Prepare(prepared) => prepared.terms.txn,
            Step::Decide(txn, _) | Step::Acknowledge { txn, .. } => *txn,
            Step::Resolve(resolve) => resolve.txn,
        }
    }

    /// Returns when the step was logged, or for a Resolve the commit time of the records. In microseconds since the
    /// epoch.
    pub fn time_us(&self) -> i64 {
        match self {
            Step::Prepare(prepared) => prepared.time_us,
            Step::Decide(_, decision) => decision.time_us,
            Step::Resolve(resolve) => resolve.time_us,
            Step::Acknowledge { time_us, .. } => *time_us,
        }
    }

    /// Encodes the log entry.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(64);
        match self {
            Step::Prepare(prepared) => return prepared.payload.clone(),
            Step::Decide(txn, decision) => {
                let Decision { verdict, attempt, time_us, shares } = Decision::clone(decision);
                (TAG_DECIDE, *txn, verdict, attempt, time_us, Short(shares)).put(&mut out);
            }
            Step::Resolve(Resolve { txn, verdict, time_us, first_seqs }) => {
                let first_seqs = Short(first_seqs.clone());
                (TAG_RESOLVE, *txn, *verdict, *time_us, first_seqs).put(&mut out);
            }
            Step::Acknowledge { txn, time_us } => (TAG_ACKNOWLEDGE, *txn, *time_us).put(&mut out),
        }
        out.into()
    }

    /// Decodes a log entry.
    pub fn decode(payload: Bytes) -> Result<Self> {
        let mut reader = Reader { bytes: &payload, at: 0 };
        let tag: u8 = reader.get()?;
        if tag == TAG_PREPARE {
            return Ok(Step::Prepare(Arc::new(Prepared::decode(payload)?)));
        }
        let txn = reader.get()?;
        let step = match tag {
            TAG_DECIDE => {
                let (verdict, attempt, time_us, Short(shares)) = reader.get()?;
                Step::Decide(txn, Arc::new(Decision { verdict, attempt, time_us, shares }))
            }
            TAG_RESOLVE => {
                let (verdict, time_us, Short(first_seqs)) = reader.get()?;
                Step::Resolve(Resolve { txn, verdict, time_us, first_seqs })
            }
            TAG_ACKNOWLEDGE => Step::Acknowledge { txn, time_us: reader.get()? },
            tag => return Err(malformed(&format!("unknown two-phase step {tag}"))),
        };
        reader.end()?;
        Ok(step)
    }
}
