//! Copies whole blocks from one ledger to another, for backup and restore. Each block is hashed and
//! checked against its header before it is appended, so damaged blocks are not copied.
//! [`Ledger::root_read_back`] reads and hashes the written blocks again.
//!
//! Blocks do not depend on their position in a file, so the copy has different segments and tiles.
//! If only one of the ledgers stores leaf hashes (`tree/levels.rs`), the copied blocks get the leaf frames
//! that the target would have written. During the copy, the source may grow, and a purge may erase
//! its bodies: an erased block has the same hashes. Documents of hidden records are not copied.

use super::seal::{SealedBlock, load_frontier};
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::erasure::block::BlockEraser;
use crate::ledger::format::footer::Wanted;
use crate::ledger::format::leaf::StoredLeaf;
use crate::ledger::inspect::inspect;
use crate::ledger::position::LedgerPosition;
use crate::ledger::read::iter::LedgerIter;
use crate::ledger::read::window::{STREAM_BYTES, Window};
use crate::ledger::store::Store;
use crate::ledger::tree::hashing::{LEAVES_READ_AT_ONCE, commitments, hash_leaves};
use crate::ledger::tree::leaf_hashes::has_own_commitment;
use crate::ledger::tree::tiles::{Levels, extend};
use crate::ledger::view::View;
use crate::ledger::{Ledger, LedgerOptions};
use crate::proof::{Frontier, Hash};

impl Ledger {
    /// Appends the blocks of `source` that follow this ledger's end, up to the one with the leaf before `end_seq`,
    /// which must exist. Does not sync. Returns the length of the copied
    /// blocks.
    ///
    /// Errors: `integrity_violation` if `source` does not contain the blocks that are already here;
    /// `corrupt` if one of its blocks is damaged.
    pub fn copy_blocks(&self, source: &Ledger, end_seq: u64) -> Result<u64> {
        let target = &self.store;
        let source = &source.store;
        let end = self.position();
        check_follows(source, &end)?;
        if end.end_seq >= end_seq {
            return Ok(0);
        }
        let edge = load_frontier(target, &end)?;
        let has_leaf_level = target.tree().has_leaf_level()?;
        let mut copier = BlockCopier { source, has_leaf_level, edge, held: None };
        let mut bytes = 0;
        while copier.edge.size() < end_seq {
            supervision::check_rights()?;
            let block = copier.whole_block(self.position().blocks)?;
            self.append_ref(&block)?;
            bytes += block.stored_bytes() as u64;
        }
        Ok(bytes)
    }

    /// The hash of the block that ends with `end_seq`. The chain of headers from this block to the
    /// last one is verified; tiles are not used. Returns `corrupt` if the chain is broken.
    pub fn chained_head(&self, end_seq: u64) -> Result<Hash> {
        let end = self.position();
        let collection = self.collection();
        let broken = |id| {
            let what = format!("block {id} does not follow the one before");
            Error::corrupt(self.store.dir(), 0, what)
        };
        let (first, head) = self.header_of_seq(end_seq - 1)?.ok_or_else(|| broken(end.blocks))?;
        // The stubs have the hashes of archived blocks, so the chain continues after them.
        let archived = self.store.archived().last_trailer()?.filter(|it| end_seq <= it.end_seq);
        let (next, mut last) =
            archived.map_or((first.id + 1, head), |it| (it.first_block + it.blocks, it.head));
        for id in next..end.blocks {
            let (header, hash) = self.header(id)?.ok_or_else(|| broken(id))?;
            let own = header.hash(collection, header.first_seq + header.count);
            if header.previous_hash != last || hash != own {
                return Err(broken(id));
            }
            last = hash;
        }
        if last == end.head { Ok(head) } else { Err(broken(end.blocks)) }
    }

    /// The root of all leaves, computed from the tiles and compared with the last header.
    pub fn root(&self) -> Result<Hash> {
        Ok(load_frontier(&self.store, &self.position())?.root())
    }

    /// The root of all leaves. Leaves from `from_seq` on are read and hashed again.
    pub fn root_read_back(&self, from_seq: u64) -> Result<Hash> {
        let mut edge = self.store.tree().frontier(from_seq)?;
        let mut leaves = LedgerIter::new(self.store.clone(), from_seq, true).for_hashing();
        loop {
            supervision::check_rights()?;
            let batch = leaves.next_batch(LEAVES_READ_AT_ONCE)?;
            if batch.is_empty() {
                return Ok(edge.root());
            }
            edge.extend(&hash_leaves(self.collection(), &batch)?);
        }
    }
}

/// Returns `integrity_violation` if the source does not contain the blocks that end at `end`.
fn check_follows(source: &Store, end: &LedgerPosition) -> Result<()> {
    let Some(last) = end.blocks.checked_sub(1) else { return Ok(()) };
    if source.archived().head_at(end.end_seq)? == Some(end.head) {
        return Ok(());
    }
    let found = source.block(Wanted::Block(last))?;
    if found.is_some_and(|head| head.hash() == end.head) {
        return Ok(());
    }
    let found = source.current().end.blocks;
    Err(Error::new(
        Code::IntegrityViolation,
        match found > last {
            true => format!("block {last} differs there: history was rewritten since"),
            false => {
                format!("it has {} blocks there, and {found} here: it was rolled back", last + 1)
            }
        },
    ))
}

/// Reads consecutive blocks of one ledger, and prepares them for another one.
struct BlockCopier<'a> {
    source: &'a Store,
    /// Whether the target stores its leaf level.
    has_leaf_level: bool,
    /// The tree before the next block.
    edge: Frontier,
    /// The file that was read last, with its cache id. The id is needed because a purge replaces a file under the
    /// same name.
    held: Option<(u64, Window)>,
}

impl BlockCopier<'_> {
    /// Reads block `id`, and advances the frontier to its end.
    fn whole_block(&mut self, id: u64) -> Result<SealedBlock> {
        loop {
            let view = self.source.loaded()?;
            match self.read_block(&view, id) {
                Err(error) if self.source.is_outdated(&error, view.epoch) => self.held = None,
                result => return result,
            }
        }
    }

    fn read_block(&mut self, view: &View, id: u64) -> Result<SealedBlock> {
        let BlockCopier { source, has_leaf_level, ref mut edge, ref mut held } = *self;
        // Read the block, and hash its leaves.
        let (head, place) = source.find(view, Wanted::Block(id))?;
        let offset = place.offset;
        if held.as_ref().is_none_or(|(file_id, _)| *file_id != place.file_id) {
            *held = Some((place.file_id, source.window(place.number, STREAM_BYTES)?));
        }
        let (_, window) = held.as_mut().expect("filled above");
        window.fetch_block(offset, &head)?;
        let found = inspect(window, offset, &head, source.collection());
        if let Some(fault) = found.faults.first() {
            return Err(Error::corrupt(window.path(), fault.offset, fault.what.clone()));
        }
        let wrong = |what: &str| Error::corrupt(window.path(), offset, what);
        let header = head.header();
        let hash = head.hash();
        let hashes = found.whole_hashes();
        let mut hashes = hashes.ok_or_else(|| wrong("leaves of the block are lost"))?;
        // Extend a copy of the tree, and check it against the header of the block.
        let mut tiles = Levels::default();
        let mut grown = edge.clone();
        extend(&mut grown, &hashes, &mut tiles);
        if grown.root() != header.merkle_root || grown.size() != header.first_seq + header.count {
            return Err(wrong("the root of the block's leaves differs from its header"));
        }
        if hash != header.hash(source.collection(), grown.size()) {
            return Err(wrong("the block's hash differs from that of its header"));
        }
        extend(&mut grown, &[hash], &mut tiles);
        if has_leaf_level {
            hashes.push(hash);
            tiles[0] = hashes;
        }
        // Make the bytes for the target, without the documents of hidden records.
        let end_seq = header.first_seq + header.count;
        source.archived().check_not_lost(header.first_seq, end_seq)?;
        let is_hidden = |seq| source.hidden.contains(seq);
        let mut eraser = BlockEraser::new(source.options(), &is_hidden);
        let bytes = match has_leaf_level == source.tree().has_leaf_level()? {
            true if source.hidden.meets(header.first_seq, end_seq) => {
                eraser.erased(window, offset, &head, &found.leaves)?
            }
            true => {
                let path = source.segment_path(place.number);
                let cut_short = || Error::corrupt(&path, offset, "the file ends inside a block");
                let bytes = window.get(offset, head.block_bytes() as usize)?;
                bytes.ok_or_else(cut_short)?.to_vec()
            }
            false => {
                // The target needs other commitments in its leaf frames.
                let LedgerOptions { frame_bytes, compression, .. } = eraser.options;
                let block = header.first_seq..end_seq;
                for (leaf, commitment) in found.leaves.iter().zip(commitments(&found.leaves)) {
                    let commitment = commitment.ok_or_else(StoredLeaf::lacks_body)?;
                    let with_commitment =
                        !has_leaf_level && has_own_commitment(leaf.seq, &block, leaf.body_len);
                    let leaf = leaf.leaf_ref(source.collection(), commitment);
                    eraser.builder.push_leaf(&leaf, with_commitment, frame_bytes, compression);
                }
                eraser.with_bodies(window, offset, &head, &found.leaves)?
            }
        };
        if source.epoch() > view.epoch {
            // The block may be from the old file, and contain documents that are not hidden any more.
            return Err(source.replaced());
        }
        // The tree advances only now, so that a failed read can be repeated.
        *edge = grown;
        let first_seq = header.first_seq;
        let count = header.count;
        let tally = found.tally;
        Ok(SealedBlock { header, hash, first_seq, count, bytes, tiles, tally })
    }
}
