//! Ranges of a log with their proofs, for clients that verify them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::database::proofs::Prover;
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::{LedgerBodySlot, LedgerIter, StoredLeaf, encode_leaves};
use crate::limits::{NOTE_BYTES_MAX, RESPONSE_BYTES_MAX};
use crate::proof::batch::LeafBatch;
use crate::proof::{self, RangeProof};
use crate::shard::Shard;
use crate::shard::state::CollectionView;

/// The limit of the leaves in a batch. Each batch has one range proof.
const BATCH_LEAVES_MAX: u64 = 1024;
/// The size limit of the leaves and documents of a batch, unless a single one is larger. A server sends each
/// batch as one message, and the checkpoint with the first one.
const BATCH_BYTES_MAX: usize = RESPONSE_BYTES_MAX - NOTE_BYTES_MAX;
/// Size of a leaf in a message without its texts and its document: at most 160 bytes of other fields
/// (`ledger/format/leaf.rs`), the salt, and the lengths of all parts.
const LEAF_FIELDS_BYTES: usize = 200;
/// Interval at which a batch that waits for an erasure checks whether the engine has failed.
const HEALTH_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// An encoded leaf with its salt and document, unless these were erased.
#[derive(Clone, Debug)]
pub struct ProvenLeaf {
    /// The encoded leaf.
    pub leaf: Vec<u8>,
    /// Salt and body, as they were hashed. The body of a personal key contains the key.
    pub opening: Option<([u8; 16], Bytes)>,
}

/// Consecutive leaves, and the hashes of the subtrees on both sides.
#[derive(Clone, Debug)]
pub struct ProvenLeafBatch {
    /// Sequence number of the first leaf.
    pub first_seq: u64,
    /// The leaves.
    pub leaves: Vec<ProvenLeaf>,
    /// The proof against the checkpoint.
    pub proof: RangeProof,
}

/// Iterator over the batches of a range.
pub struct ProvenRange {
    shard: Arc<Shard>,
    view: CollectionView,
    leaves: LedgerIter,
    /// The leaf at `next_seq`, if it was read but did not fit into the last batch.
    peeked: Option<StoredLeaf>,
    next_seq: u64,
    end_seq: u64,
    tree_size: u64,
}

impl Prover<'_> {
    /// The leaves from `first_seq` up to `end_seq` (exclusive, by default the current end), with a
    /// signed checkpoint that covers them. Returns `None` if the range is empty. Blocks until the
    /// last leaf is in a signed block. Fails with `precondition_failed` if the leaf before
    /// `first_seq` is beyond the end of the log, because that leaf was in another log.
    pub fn prove_range(
        &self,
        name: &str,
        first_seq: u64,
        end_seq: Option<u64>,
    ) -> Result<Option<(String, ProvenRange)>> {
        self.handle.check_open()?;
        let view = self.shard.current_state().by_name(name)?.clone();
        if first_seq > view.end_seq {
            let detail = format!(
                "the log of collection {name:?} ends at {}, before sequence number {}: the database was \
                 restored from an older backup, or the collection was created again; start again \
                 from the beginning",
                view.end_seq.saturating_sub(1),
                first_seq - 1,
            );
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        let end_seq = end_seq.map_or(view.end_seq, |end_seq| end_seq.min(view.end_seq));
        let Some(last_seq) = end_seq.checked_sub(1).filter(|last_seq| first_seq <= *last_seq)
        else {
            return Ok(None);
        };
        self.erase_expired(&view, first_seq..end_seq)?;
        let (view, note) = self.checkpoint_covering(&view, last_seq)?;
        let leaves = view.collection.ledger.iter(first_seq).leaving_keys_in_bodies();
        let tree_size = note.tree_head.size;
        let shard = self.shard.clone();
        let range = ProvenRange {
            shard,
            view,
            leaves,
            peeked: None,
            next_seq: first_seq,
            end_seq,
            tree_size,
        };
        Ok(Some((note.text.clone(), range)))
    }
}

impl ProvenRange {
    fn next_batch(&mut self) -> Result<ProvenLeafBatch> {
        let first_seq = self.next_seq;
        let count = BATCH_LEAVES_MAX.min(self.end_seq - first_seq);
        let mut stored_leaves = Vec::with_capacity(count as usize);
        let mut total_bytes = 0;
        while stored_leaves.len() < count as usize {
            supervision::check_cancelled()?;
            let next_leaf = match self.peeked.take() {
                Some(peeked) => Some(peeked),
                None => self.leaves.next().transpose()?,
            };
            let next_leaf =
                next_leaf.filter(|leaf| leaf.seq == self.next_seq).ok_or_else(|| {
                    let detail = format!("leaf {} is not in the ledger", self.next_seq);
                    Error::new(Code::Corrupt, detail)
                })?;
            total_bytes += message_bytes_upper_bound(&next_leaf);
            if total_bytes > BATCH_BYTES_MAX && !stored_leaves.is_empty() {
                self.peeked = Some(next_leaf);
                break;
            }
            stored_leaves.push(next_leaf);
            self.next_seq += 1;
        }
        if stored_leaves.iter().any(StoredLeaf::is_erased) {
            self.wait_for_erasures()?;
        }
        let mut encoded_leaves = LeafBatch::default();
        encode_leaves(self.view.collection.id.0, &stored_leaves, &mut encoded_leaves)?;
        let leaves =
            encoded_leaves.leaves().zip(stored_leaves).map(|(leaf, stored_leaf)| ProvenLeaf {
                leaf: leaf.to_vec(),
                opening: match stored_leaf.body_slot {
                    LedgerBodySlot::Live { salt, body } => Some((salt, body)),
                    _ => None,
                },
            });
        let leaves = leaves.collect();
        let tiles = self.view.collection.ledger.tiles();
        let proof =
            proof::range_proof(&tiles.proof_source(), first_seq, self.next_seq, self.tree_size)?;
        Ok(ProvenLeafBatch { first_seq, leaves, proof })
    }

    /// Waits until readers see all erasure leaves. Their documents disappear a moment earlier, and a client that
    /// misses a document expects the leaf in the next checkpoint. Fails if the collection was dropped, because a purge
    /// has no leaf.
    fn wait_for_erasures(&self) -> Result<()> {
        let env = &self.shard.env;
        let collection = &self.view.collection;
        let last_seq =
            collection.erasures_including_pending().leaves.last().map_or(0, |leaf| leaf.seq);
        loop {
            let seen_notifications = env.state_published_signal.count();
            if self.shard.snapshot().live_view_of(collection, &self.view.descriptor.name)?.end_seq
                > last_seq
            {
                return Ok(());
            }
            env.check_healthy()?;
            supervision::check_cancelled()?;
            env.state_published_signal.wait(seen_notifications, Some(HEALTH_POLL_INTERVAL));
        }
    }
}

impl Iterator for ProvenRange {
    type Item = Result<ProvenLeafBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.next_seq >= self.end_seq {
            return None;
        }
        let batch = self.next_batch();
        if batch.is_err() {
            self.next_seq = self.end_seq;
        }
        Some(batch)
    }
}

/// An upper bound for the size of a leaf with its document in a message.
pub(super) fn message_bytes_upper_bound(leaf: &StoredLeaf) -> usize {
    let texts =
        [leaf.key.as_deref(), leaf.txn.as_deref(), leaf.actor.as_deref().map(str::as_bytes)];
    let text_bytes: usize = texts.into_iter().flatten().map(<[u8]>::len).sum();
    let body_bytes =
        if let LedgerBodySlot::Live { body, .. } = &leaf.body_slot { body.len() } else { 0 };
    LEAF_FIELDS_BYTES + text_bytes + body_bytes
}
