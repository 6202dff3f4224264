//! Reads one block completely: checks every frame and hashes every body and leaf. It is used by
//! `verify`, by a reader that follows a writer, and by a purge, which must check the data before it
//! destroys it. All faults are collected instead of only the first.

use bytes::Bytes;

use super::format::block::{BlockHead, FrameKind, FrameRef};
use super::format::frame::{commitment_in, read_leaf, read_slot};
use super::format::leaf::{StoredLeaf, Tally};
use super::read::window::Window;
use super::store::slot_fits;
use super::tree::hashing::{LEAVES_AT_ONCE, commitments};
use super::write::seal::add_header;
use crate::error::{Code, Error};
use crate::proof::Hash;
use crate::proof::batch::LeafBatch;

/// A fault inside a block.
#[derive(Debug)]
pub(super) struct BlockFault {
    pub offset: u64,
    pub seq: Option<u64>,
    pub what: String,
}

/// The position of a readable leaf in its block, and the commitment in its leaf frame, if there is one.
struct Entry {
    place: usize,
    commitment: Option<Hash>,
}

/// The result of reading a block.
#[derive(Debug)]
pub(super) struct Inspection {
    /// The readable leaves, without the header leaf. A leaf with an unreadable body has
    /// [`super::Slot::Skipped`].
    pub leaves: Vec<StoredLeaf>,
    /// Leaf hashes by position in the block; `None` for unreadable leaves.
    pub hashes: Vec<Option<Hash>>,
    pub tally: Tally,
    pub faults: Vec<BlockFault>,
}

impl Inspection {
    /// All leaf hashes; `None` if one is missing.
    pub fn whole_hashes(&self) -> Option<Vec<Hash>> {
        self.hashes.iter().copied().collect()
    }

    /// Hashes the leaves, each with its element of `entries`. Returns the indexes of the leaves whose document does
    /// not match the commitment in the leaf frame. Such a leaf is hashed with the stored commitment.
    fn hash_leaves(&mut self, entries: &[Entry], collection: [u8; 16]) -> Vec<usize> {
        let mut encoded = LeafBatch::default();
        let mut hashes = Vec::with_capacity(LEAVES_AT_ONCE);
        let mut differing = Vec::new();
        for (leaves, entries) in
            self.leaves.chunks(LEAVES_AT_ONCE).zip(entries.chunks(LEAVES_AT_ONCE))
        {
            let mut commitments = commitments(leaves);
            for (entry, commitment) in entries.iter().zip(&mut commitments) {
                if let Some(own) = entry.commitment {
                    let differs = commitment.replace(own).is_some_and(|computed| computed != own);
                    differing.extend(differs.then_some(entry.place));
                }
            }
            for (leaf, commitment) in leaves.iter().zip(&commitments) {
                let leaf_ref = leaf.leaf_ref(collection, commitment.unwrap_or_default());
                self.tally.raw_bytes += encoded.push(&leaf_ref) as u64 + leaf.body_len;
            }
            encoded.hash_into(&mut hashes);
            for ((entry, commitment), hash) in entries.iter().zip(commitments).zip(hashes.drain(..))
            {
                self.hashes[entry.place] = commitment.map(|_| hash);
            }
        }
        differing
    }

    fn fault(&mut self, offset: u64, seq: Option<u64>, error: &Error) {
        let offset = error.place().and_then(|(_, offset)| offset).unwrap_or(offset);
        let what = match error.code() {
            Code::Corrupt => error.detail().to_owned(),
            _ => error.to_string(),
        };
        self.faults.push(BlockFault { offset, seq, what });
    }
}

/// Reads the whole block at `offset` and hashes its content.
pub(super) fn inspect(
    window: &mut Window,
    offset: u64,
    head: &BlockHead,
    collection: [u8; 16],
) -> Inspection {
    let mut found = Inspection {
        leaves: Vec::new(),
        hashes: Vec::new(),
        tally: Tally { last_time_us: i64::MIN, ..Tally::default() },
        faults: Vec::new(),
    };
    let leaves = read_leaves(window, offset, head, &mut found);
    found.hashes = vec![None; leaves.len()];
    // A verification adds the header leaf.
    found.leaves.reserve(leaves.len() + 1);
    let mut bodies = Bodies { window, offset, head, next: 0, held: None };
    let mut entries = Vec::with_capacity(leaves.len());
    for (place, leaf) in leaves.into_iter().enumerate() {
        let Some((mut leaf, commitment)) = leaf else { continue };
        found.tally.add(leaf.kind, leaf.revision, leaf.time_us, leaf.body_len);
        bodies.fill(&mut leaf, place, &mut found);
        found.leaves.push(leaf);
        entries.push(Entry { place, commitment });
    }
    bodies.check_rest(&mut found);
    for place in found.hash_leaves(&entries, collection) {
        let frame = head.frame_of(FrameKind::Bodies, place as u64);
        let error =
            Error::new(Code::Corrupt, "the document does not match the commitment in its leaf");
        found.fault(offset + frame.offset, Some(head.first_seq() + place as u64), &error);
    }
    add_header(&mut found.tally, &head.header(), collection);
    if found.faults.is_empty() && found.tally.raw_bytes != head.raw_bytes() {
        let error =
            Error::new(Code::Corrupt, "the block's uncompressed size differs from its head");
        found.fault(offset + 24, None, &error);
    }
    found
}

/// Reads the leaves by position, with the commitments in their frames; `None` where a frame is
/// damaged.
fn read_leaves(
    window: &mut Window,
    offset: u64,
    head: &BlockHead,
    found: &mut Inspection,
) -> Vec<Option<(StoredLeaf, Option<Hash>)>> {
    let mut leaves = Vec::new();
    for index in 0..head.frame_count(FrameKind::Leaves) {
        let frame = head.frame(FrameKind::Leaves, index);
        let first_seq = head.first_seq() + frame.first_leaf;
        let at = offset + frame.offset;
        let raw = match window.frame(offset, &frame) {
            Ok(raw) => Some(raw),
            Err(error) => {
                found.fault(at, Some(first_seq), &error);
                None
            }
        };
        for place in 0..frame.count {
            let seq = first_seq + place as u64;
            let leaf = raw.as_ref().and_then(|raw| {
                let leaf = read_leaf(raw, frame.count, place, seq)?;
                Some((leaf, commitment_in(raw, frame.count, place)))
            });
            if raw.is_some() && leaf.is_none() {
                found.fault(at, Some(seq), &malformed());
            }
            leaves.push(leaf);
        }
    }
    leaves
}

fn malformed() -> Error {
    Error::new(Code::Corrupt, "the frame's content is malformed")
}

/// Reads the body frames of a block one after the other.
struct Bodies<'a> {
    window: &'a mut Window,
    offset: u64,
    head: &'a BlockHead,
    next: usize,
    /// The frame that was read last, and its content. The content is `None` if the frame is damaged.
    held: Option<(FrameRef, Option<Bytes>)>,
}

impl Bodies<'_> {
    /// Reads the slot at `leaf_index` of the block into `leaf`.
    fn fill(&mut self, leaf: &mut StoredLeaf, place: usize, found: &mut Inspection) {
        let place = place as u64;
        while self
            .held
            .as_ref()
            .is_none_or(|(frame, _)| place >= frame.first_leaf + frame.count as u64)
        {
            if !self.advance(found) {
                return;
            }
        }
        let Some((frame, Some(raw))) = &self.held else { return };
        let slot = read_slot(raw, frame.count, (place - frame.first_leaf) as usize);
        match slot.filter(|slot| slot_fits(slot, leaf.body_len)) {
            Some(slot) => leaf.slot = slot,
            None => found.fault(self.offset + frame.offset, Some(leaf.seq), &malformed()),
        }
    }

    fn advance(&mut self, found: &mut Inspection) -> bool {
        if self.next >= self.head.frame_count(FrameKind::Bodies) {
            return false;
        }
        let frame = self.head.frame(FrameKind::Bodies, self.next);
        self.next += 1;
        let raw = match self.window.frame(self.offset, &frame) {
            Ok(raw) => Some(raw),
            Err(error) => {
                let seq = self.head.first_seq() + frame.first_leaf;
                found.fault(self.offset + frame.offset, Some(seq), &error);
                None
            }
        };
        self.held = Some((frame, raw));
        true
    }

    /// Checks the remaining frames, which no readable leaf needed.
    fn check_rest(&mut self, found: &mut Inspection) {
        while self.advance(found) {}
    }
}
