//! Copies whole blocks from one ledger to another, for backup and restore. Each block is hashed and
//! checked against its header before it is appended, so damaged blocks are not copied.
//! [`Ledger::recompute_root`] reads and hashes the written blocks again.
//!
//! Blocks do not depend on their position in a file, so the copy has different segments and tiles.
//! If only one of the ledgers stores leaf hashes (`tree/stored_levels.rs`), the copied blocks get the leaf frames
//! that the target would have written. During the copy, the source may grow, and a purge may erase
//! its bodies: an erased block has the same hashes. *Hidden records* are erased records whose documents are
//! still in the files. These documents are not copied.

use super::seal::{SealedBlock, load_frontier};
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::erasure::block::BlockEraser;
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::footer::BlockTarget;
use crate::ledger::format::leaf::StoredLeaf;
use crate::ledger::inspect::inspect_block;
use crate::ledger::position::LedgerPosition;
use crate::ledger::read::buffered_file::{FileWindow, STREAM_READ_BYTES};
use crate::ledger::read::iter::LedgerIter;
use crate::ledger::tree::hashing::{READ_BATCH_LEAVES, compute_commitments, hash_leaves};
use crate::ledger::tree::leaf_hashes::stores_commitment;
use crate::ledger::tree::tiles::{LevelHashes, extend_frontier};
use crate::ledger::view::LedgerView;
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
        let target = &self.files;
        let source = &source.files;
        let end = self.position();
        check_source_extends(source, &end)?;
        if end.end_seq >= end_seq {
            return Ok(0);
        }
        let frontier = load_frontier(target, &end)?;
        let target_stores_leaf_hashes = target.tree().stores_leaf_hashes()?;
        let mut copier =
            BlockCopier { source, target_stores_leaf_hashes, frontier, open_segment: None };
        let mut copied_bytes = 0;
        while copier.frontier.size() < end_seq {
            // Fails if the caller has lost its access rights since the copy began.
            supervision::check_caller_rights()?;
            let block = copier.read_with_retry(self.position().block_count)?;
            self.append_borrowed(&block)?;
            copied_bytes += block.stored_bytes() as u64;
        }
        Ok(copied_bytes)
    }

    /// The hash of the block that ends with `end_seq`. The chain of headers from this block to the
    /// last one is verified; tiles are not used. Returns `corrupt` if the chain is broken.
    pub fn verified_head_hash(&self, end_seq: u64) -> Result<Hash> {
        let end = self.position();
        let collection = self.collection_id();
        let broken_chain_error = |id| {
            let detail = format!("block {id} does not follow the one before");
            Error::corrupt(self.files.dir(), 0, detail)
        };
        let (first_header, requested_hash) = self
            .block_header_containing(end_seq - 1)?
            .ok_or_else(|| broken_chain_error(end.block_count))?;
        // A stub, the local file of an archived segment, has the hashes of its blocks. The chain continues after
        // them.
        let last_archived_trailer =
            self.files.archived_segments().last_trailer()?.filter(|it| end_seq <= it.end_seq);
        let (next_block, mut last_hash) = last_archived_trailer
            .map_or((first_header.id + 1, requested_hash), |it| {
                (it.first_block + it.block_count, it.head_hash)
            });
        for id in next_block..end.block_count {
            let (header, hash) = self.header(id)?.ok_or_else(|| broken_chain_error(id))?;
            let computed = header.hash(collection, header.first_seq + header.count);
            if header.previous_hash != last_hash || hash != computed {
                return Err(broken_chain_error(id));
            }
            last_hash = hash;
        }
        if last_hash == end.head_hash {
            Ok(requested_hash)
        } else {
            Err(broken_chain_error(end.block_count))
        }
    }

    /// The root of all leaves, computed from the tiles and compared with the last header.
    pub fn root(&self) -> Result<Hash> {
        Ok(load_frontier(&self.files, &self.position())?.root())
    }

    /// The root of all leaves. Leaves from `from_seq` on are read and hashed again.
    pub fn recompute_root(&self, from_seq: u64) -> Result<Hash> {
        let mut frontier = self.files.tree().frontier(from_seq)?;
        let mut leaves =
            LedgerIter::new(self.files.clone(), from_seq, true).leaving_keys_in_bodies();
        loop {
            supervision::check_caller_rights()?;
            let batch = leaves.next_batch(READ_BATCH_LEAVES)?;
            if batch.is_empty() {
                return Ok(frontier.root());
            }
            frontier.extend(&hash_leaves(self.collection_id(), &batch)?);
        }
    }
}

/// Returns `integrity_violation` if the source does not contain the blocks that end at `end`.
fn check_source_extends(source: &LedgerFiles, end: &LedgerPosition) -> Result<()> {
    let Some(last_block) = end.block_count.checked_sub(1) else { return Ok(()) };
    if source.archived_segments().head_hash_at(end.end_seq)? == Some(end.head_hash) {
        return Ok(());
    }
    let source_head = source.find_block_head(BlockTarget::Block(last_block))?;
    if source_head.is_some_and(|head| head.hash() == end.head_hash) {
        return Ok(());
    }
    let source_block_count = source.current_view().end.block_count;
    Err(Error::new(
        Code::IntegrityViolation,
        match source_block_count > last_block {
            true => format!("block {last_block} differs there: history was rewritten since"),
            false => {
                format!(
                    "it has {} blocks there, and {source_block_count} here: it was rolled back",
                    last_block + 1
                )
            }
        },
    ))
}

/// Reads consecutive blocks of one ledger, and prepares them for another one.
struct BlockCopier<'a> {
    source: &'a LedgerFiles,
    /// Whether the target stores its leaf level.
    target_stores_leaf_hashes: bool,
    /// The tree before the next block.
    frontier: Frontier,
    /// The file that was read last, with its cache id. The id is needed because a purge replaces a file under the
    /// same name.
    open_segment: Option<(u64, FileWindow)>,
}

impl BlockCopier<'_> {
    /// Reads block `id`, and advances the frontier to its end.
    fn read_with_retry(&mut self, id: u64) -> Result<SealedBlock> {
        loop {
            let view = self.source.indexed_view()?;
            match self.read_block(&view, id) {
                Err(error) if self.source.should_retry(&error, view.file_replacement_count) => {
                    self.open_segment = None
                }
                result => return result,
            }
        }
    }

    fn read_block(&mut self, view: &LedgerView, id: u64) -> Result<SealedBlock> {
        let BlockCopier {
            source,
            target_stores_leaf_hashes: has_leaf_level,
            ref mut frontier,
            ref mut open_segment,
        } = *self;
        // Read the block, and hash its leaves. Its head has the header fields and the directory of its frames.
        let (head, address) = source.find_block(view, BlockTarget::Block(id))?;
        let offset = address.offset;
        if open_segment.as_ref().is_none_or(|(file_id, _)| *file_id != address.file_id) {
            *open_segment = Some((
                address.file_id,
                source.open_window(address.segment_number, STREAM_READ_BYTES)?,
            ));
        }
        let (_, window) = open_segment.as_mut().expect("filled above");
        window.fetch_block(offset, &head)?;
        let inspection = inspect_block(window, offset, &head, source.collection_id());
        if let Some(fault) = inspection.faults.first() {
            return Err(Error::corrupt(window.path(), fault.offset, fault.detail.clone()));
        }
        let corrupt_error = |detail: &str| Error::corrupt(window.path(), offset, detail);
        let header = head.header();
        let hash = head.hash();
        let hashes = inspection.all_hashes();
        let mut hashes = hashes.ok_or_else(|| corrupt_error("leaves of the block are lost"))?;
        // Extend a copy of the tree, and check it against the header of the block.
        let mut tile_hashes = LevelHashes::default();
        let mut new_frontier = frontier.clone();
        extend_frontier(&mut new_frontier, &hashes, &mut tile_hashes);
        if new_frontier.root() != header.merkle_root
            || new_frontier.size() != header.first_seq + header.count
        {
            return Err(corrupt_error("the root of the block's leaves differs from its header"));
        }
        if hash != header.hash(source.collection_id(), new_frontier.size()) {
            return Err(corrupt_error("the block's hash differs from that of its header"));
        }
        extend_frontier(&mut new_frontier, &[hash], &mut tile_hashes);
        if has_leaf_level {
            hashes.push(hash);
            tile_hashes[0] = hashes;
        }
        // Make the bytes for the target, without the documents of hidden records.
        let end_seq = header.first_seq + header.count;
        source.archived_segments().check_no_document_lost(header.first_seq, end_seq)?;
        let is_hidden = |seq| source.hidden_records.contains(seq);
        let mut eraser = BlockEraser::new(source.options(), &is_hidden);
        let bytes = match has_leaf_level == source.tree().stores_leaf_hashes()? {
            true if source.hidden_records.overlaps(header.first_seq, end_seq) => {
                eraser.rebuild_block(window, offset, &head, &inspection.leaves)?
            }
            true => {
                let path = source.segment_path(address.segment_number);
                let truncated_error =
                    || Error::corrupt(&path, offset, "the file ends inside a block");
                let bytes = window.get(offset, head.block_bytes() as usize)?;
                bytes.ok_or_else(truncated_error)?.to_vec()
            }
            false => {
                // The target needs other commitments in its leaf frames.
                let LedgerOptions { frame_bytes, compression, .. } = eraser.options;
                let block_seqs = header.first_seq..end_seq;
                for (leaf, commitment) in
                    inspection.leaves.iter().zip(compute_commitments(&inspection.leaves))
                {
                    let commitment = commitment.ok_or_else(StoredLeaf::missing_body_error)?;
                    let with_commitment =
                        !has_leaf_level && stores_commitment(leaf.seq, &block_seqs, leaf.body_len);
                    let leaf = leaf.leaf_ref(source.collection_id(), commitment);
                    eraser.builder.push_leaf(&leaf, with_commitment, frame_bytes, compression);
                }
                eraser.rebuild_bodies(window, offset, &head, &inspection.leaves)?
            }
        };
        if source.file_replacement_count() > view.file_replacement_count {
            // The block may be from the old file, and contain documents that are not hidden any more.
            return Err(source.file_replaced_error());
        }
        // The tree advances only now, so that a failed read can be repeated.
        *frontier = new_frontier;
        let first_seq = header.first_seq;
        let count = header.count;
        let totals = inspection.totals;
        Ok(SealedBlock { header, hash, first_seq, leaf_count: count, bytes, tile_hashes, totals })
    }
}
