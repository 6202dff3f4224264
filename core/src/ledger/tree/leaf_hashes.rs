//! Computes the hashes of leaves from the blocks, for ledgers that do not store them (`levels.rs`).
//!
//! Hashing a leaf needs its fields and the commitment to its document. The fields are in a leaf frame.
//! The commitment follows from salt and document in a body frame, but this is expensive if the document
//! is long. So some leaves have their commitment in the leaf frame too ([`has_own_commitment`]).

use std::ops::Range;

use bytes::Bytes;

use super::hashing::hash_leaves;
use super::tiles::{HALF_WIDTH, MerkleTree};
use crate::error::{Error, Result};
use crate::ledger::format::block::{BlockHead, FrameKind, FrameRef};
use crate::ledger::format::footer::Wanted;
use crate::ledger::format::frame::commitment_in;
use crate::ledger::format::leaf::{Slot, StoredLeaf};
use crate::ledger::read::locate::BlockAddress;
use crate::ledger::view::View;
use crate::proof::Hash;

/// Documents of this length and longer ones have their commitments in leaf frames. A commitment adds
/// at most 3 % to such a document. Without it, a proof of one record would read and hash up to fifteen
/// long neighbours. With this limit, they have less than 15 KiB, in at most six frames of 4 KiB.
const LONG_BODY_BYTES: u64 = 1 << 10;

/// Whether the leaf frame of a ledger without a leaf level contains the commitment of leaf `seq`.
/// `block` is the range of the leaves in its block, without the header leaf.
///
/// If a half tile is not entirely in one block, all its leaves have it. So no document has to be read
/// to continue the tree after a block, or to prove that the tree at the end of a block contains an
/// earlier one. A damaged document prevents neither new blocks nor signatures.
pub(in crate::ledger) fn has_own_commitment(seq: u64, block: &Range<u64>, body_bytes: u64) -> bool {
    let first = seq - seq % HALF_WIDTH;
    let is_in_block = first >= block.start && first + HALF_WIDTH <= block.end;
    body_bytes >= LONG_BODY_BYTES || !is_in_block
}

impl MerkleTree<'_> {
    /// The hashes of `count` leaves from `first` on. All must be before the end of the ledger.
    pub fn leaf_hashes(&self, first: u64, count: u64) -> Result<Vec<Hash>> {
        self.store.retrying(|view| self.hash_range(view, first..first + count))
    }

    /// Compares hashes that were computed from the documents with [`Self::leaf_hashes`] from `first`
    /// on. Returns `corrupt` for the first leaf whose document does not match its stored commitment.
    pub fn check_leaf_hashes(&self, first: u64, hashes: &[Hash]) -> Result<()> {
        let own = self.leaf_hashes(first, hashes.len() as u64)?;
        let Some(at) = own.iter().zip(hashes).position(|(own, hash)| own != hash) else {
            return Ok(());
        };
        let seq = first + at as u64;
        let view = self.store.loaded()?;
        let (_, place) = self.store.find(&view, Wanted::Seq(seq))?;
        let what = format!("the document of leaf {seq} does not match the commitment in its leaf");
        Err(Error::corrupt(&self.store.segment_path(place.number), place.offset, what))
    }

    fn hash_range(&self, view: &View, range: Range<u64>) -> Result<Vec<Hash>> {
        let mut leaves = Vec::with_capacity((range.end - range.start) as usize);
        // The stored hashes, each with its index in the result.
        let mut stored = Vec::new();
        let mut seq = range.start;
        while seq < range.end {
            if let Some(hashes) = self.store.archived().stubbed_hashes(view, seq)? {
                for hash in hashes.into_iter().take((range.end - seq) as usize) {
                    stored.push((leaves.len() + stored.len(), hash));
                    seq += 1;
                }
                continue;
            }
            let (head, place) = self.store.find(view, Wanted::Seq(seq))?;
            let first_seq = head.first_seq();
            let header_seq = head.end_seq() - 1;
            let end = range.end.min(header_seq);
            self.read_for_hash(&head, place, seq - first_seq..end - first_seq, &mut leaves)?;
            if range.end > header_seq {
                stored.push((leaves.len() + stored.len(), head.hash()));
            }
            seq = header_seq + 1;
        }
        // All leaves are hashed together, also if they are in many small blocks.
        let mut hashes = hash_leaves(self.store.collection(), &leaves)?;
        for (place, hash) in stored {
            hashes.insert(place, hash);
        }
        Ok(hashes)
    }

    /// Reads the leaves `indexes` of a block, counted from its first one. Leaves with a commitment in
    /// the leaf frame get no document.
    fn read_for_hash(
        &self,
        head: &BlockHead,
        place: BlockAddress,
        wanted: Range<u64>,
        leaves: &mut Vec<StoredLeaf>,
    ) -> Result<()> {
        let mut leaf_frame = None;
        let mut body_frame = None;
        for leaf in wanted {
            let (frame, raw) = hold(&mut leaf_frame, head, FrameKind::Leaves, leaf, |frame| {
                self.store.frame(place, frame)
            })?;
            let seq = head.first_seq() + leaf;
            let mut stored = self.store.leaf_in(raw, frame, place, seq, leaf)?;
            let own = commitment_in(raw, frame.count, (leaf - frame.first_leaf) as usize);
            stored.slot = match own {
                // Treat the leaf as erased, because hashing then uses the commitment directly.
                Some(commitment) => Slot::Erased(commitment),
                None => {
                    let (frame, raw) =
                        hold(&mut body_frame, head, FrameKind::Bodies, leaf, |frame| {
                            self.body_frame_once(place, frame)
                        })?;
                    self.store.slot_in(raw, frame, place, stored.body_len, leaf)?
                }
            };
            leaves.push(stored);
        }
        Ok(())
    }

    /// A body frame for hashing. A full cache does not get it, because the hashes are cached.
    fn body_frame_once(&self, place: BlockAddress, frame: &FrameRef) -> Result<Bytes> {
        match self.store.cache().has_room() {
            true => self.store.frame(place, frame),
            false => match self.store.cache().find((place.file_id, place.offset + frame.offset)) {
                Some(raw) => Ok(raw),
                None => self.store.read_frame(place, frame),
            },
        }
    }
}

/// The frame that contains leaf `leaf_index` of a block. `read` is called unless `current` is this frame.
fn hold<'h>(
    held: &'h mut Option<(FrameRef, Bytes)>,
    head: &BlockHead,
    kind: FrameKind,
    leaf: u64,
    read: impl FnOnce(&FrameRef) -> Result<Bytes>,
) -> Result<&'h (FrameRef, Bytes)> {
    if held.as_ref().is_none_or(|(frame, _)| !frame.holds(leaf)) {
        let frame = head.frame_of(kind, leaf);
        *held = Some((frame, read(&frame)?));
    }
    Ok(held.as_ref().expect("filled above"))
}
