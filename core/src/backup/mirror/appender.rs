//! Turns the received leaves of one log into blocks, and appends them to its copy.

use bytes::Bytes;

use crate::backup::restore::rehearsal::ErasureBalance;
use crate::collection::CollectionId;
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::ledger::{ChainEnd, Ledger, LedgerBodySlot, StoredLeaf};
use crate::proof::answer::MapCommitment;
use crate::proof::{Erasure, Hash, Leaf, LeafKind};

/// The copy of one log.
#[derive(Debug)]
pub(super) struct LogAppender {
    pub ledger: Ledger,
    pub next_seq: u64,
    /// The leaves after the last whole block.
    pending_leaves: Vec<StoredLeaf>,
    pub first_erasure_seq: Option<u64>,
    /// The balance of the new leaves. Its missing records await their erasure leaves.
    pub erasures: ErasureBalance,
    /// Whether one of the new leaves is a map commitment, or can be one.
    pub has_map_commitment: bool,
    /// Bytes of the blocks that were added.
    pub appended_bytes: u64,
    /// Whether it stores only the next block.
    pub discards_blocks: bool,
    /// The end of the checked blocks, once it has begun to discard them.
    checked_end: Option<ChainEnd>,
}

impl LogAppender {
    pub fn new(ledger: Ledger) -> LogAppender {
        LogAppender {
            next_seq: ledger.position().end_seq,
            ledger,
            pending_leaves: Vec::new(),
            first_erasure_seq: None,
            erasures: ErasureBalance::default(),
            has_map_commitment: false,
            appended_bytes: 0,
            discards_blocks: false,
            checked_end: None,
        }
    }

    /// Returns `integrity_violation` if the leaf does not continue the log.
    pub fn append_leaf(
        &mut self,
        leaf: &Leaf,
        salted_body: Option<([u8; 16], Bytes)>,
    ) -> Result<()> {
        if leaf.seq != self.next_seq {
            let id = CollectionId(leaf.collection);
            let detail = format!("leaf {} of collection {id} is missing", self.next_seq);
            return Err(Error::new(Code::IntegrityViolation, detail));
        }
        match leaf.kind {
            LeafKind::BlockHeader => self.end_block(leaf)?,
            kind => {
                if kind == LeafKind::Erasure {
                    self.first_erasure_seq.get_or_insert(leaf.seq);
                }
                self.has_map_commitment |= kind == LeafKind::Settings
                    && salted_body
                        .as_ref()
                        .is_none_or(|(_, body)| MapCommitment::is_marked_in_leaf(kind, body));
                match &salted_body {
                    None => self.erasures.missing.push_last(leaf.seq),
                    Some((_, body)) if kind == LeafKind::Erasure => {
                        let body = Document::from_canonical(body.clone())?;
                        let positions = Erasure::from_document(&body, leaf.seq)?.positions;
                        self.erasures.missing.remove(&positions);
                        if self.discards_blocks {
                            self.erasures.erased.add(&positions);
                        }
                    }
                    Some(_) => {}
                }
                self.pending_leaves.push(to_stored_leaf(leaf, salted_body));
            }
        }
        self.next_seq += 1;
        Ok(())
    }

    fn end_block(&mut self, header_leaf: &Leaf) -> Result<()> {
        if let Some(end) = &mut self.checked_end {
            self.ledger.check_received(end, &self.pending_leaves, header_leaf)?;
        } else {
            self.appended_bytes +=
                self.ledger.append_received(&self.pending_leaves, header_leaf)?;
            self.checked_end = self.discards_blocks.then(|| self.ledger.chain_end()).transpose()?;
        }
        self.pending_leaves.clear();
        Ok(())
    }

    /// The number of checked leaves and the hash of their last block, if it discards blocks.
    pub fn discarded_end(&self) -> Option<(u64, Hash)> {
        self.checked_end.as_ref().map(|end| (end.frontier.size(), end.head_hash))
    }
}

/// A verified leaf as a ledger stores it.
pub(crate) fn to_stored_leaf(leaf: &Leaf, salted_body: Option<([u8; 16], Bytes)>) -> StoredLeaf {
    StoredLeaf {
        seq: leaf.seq,
        kind: leaf.kind,
        key: leaf.key.clone().map(Bytes::from),
        is_key_in_body: false,
        revision: leaf.revision,
        prev_seq: leaf.prev_seq,
        time_us: leaf.time_us,
        schema_version: leaf.schema,
        txn: leaf.txn.clone().map(Bytes::from),
        actor: leaf.actor.clone(),
        commitment_algorithm: leaf.commit_alg,
        body_len: leaf.body_len,
        body_slot: match salted_body {
            Some((salt, body)) => LedgerBodySlot::Live { salt, body },
            None => LedgerBodySlot::Erased(leaf.commitment),
        },
    }
}
