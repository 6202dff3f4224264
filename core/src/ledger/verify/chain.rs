//! Checks the inspected blocks in order: positions, chain and counts. `tree.rs` checks their hashes.
//!
//! The *head* of a block has its header fields and the directory of its frames. *Hidden records* are erased
//! records whose documents are still in the files.

use super::tree::{TreeChecker, block_fault};
use super::walk::{BlockJob, LossLocation, none_if_damaged, report_damage};
use super::{BlockSink, FaultSink, LedgerFault, LedgerFaultKind, VerifySummary};
use crate::error::{Error, Result};
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::footer::BlockTarget;
use crate::ledger::format::leaf::{LeafTotals, LedgerBodySlot, StoredLeaf};
use crate::ledger::inspect::BlockInspection;
use crate::ledger::position::LedgerPosition;
use crate::proof::{BlockHeader, Frontier, Hash};

/// The start of a run, and the state of the leaves before it.
pub(super) struct VerifyStart {
    pub segment: u32,
    pub block: u64,
    seq: u64,
    previous_hash: Hash,
    /// `None` if the tiles do not match the previous block's header, or cannot be read.
    frontier: Option<Frontier>,
}

impl VerifyStart {
    /// The start of the ledger.
    fn at_beginning() -> VerifyStart {
        let frontier = Some(Frontier::new());
        VerifyStart { segment: 1, block: 0, seq: 0, previous_hash: [0; 32], frontier }
    }

    /// The start of block `block`. If damage hides its position, the start of the ledger: the run
    /// then reads all blocks and reports the damage. Returns `invalid_argument` if the block does
    /// not exist.
    pub fn find(files: &LedgerFiles, block: u64, on_fault: FaultSink<'_>) -> Result<VerifyStart> {
        let Some(previous_block) = block.checked_sub(1) else {
            return Ok(VerifyStart::at_beginning());
        };
        let block_count = files.current_view().end.block_count;
        if block >= block_count {
            let detail = format!("from block {block}: the ledger has {block_count} blocks");
            return Err(Error::invalid(detail));
        }
        let locate = || -> Result<_> {
            let view = files.indexed_view()?;
            let (previous_head, _) = files.find_block(&view, BlockTarget::Block(previous_block))?;
            let (_, address) = files.find_block(&view, BlockTarget::Block(block))?;
            Ok((previous_head, address))
        };
        let locate_result = locate();
        let locate_fault = locate_result.as_ref().err().map(|error| {
            let (path, offset) = error.file_and_offset().unwrap_or((files.dir(), None));
            let detail = format!("the position of block {block} is unknown: {}", error.detail());
            let kind = LedgerFaultKind::Damaged;
            let path = path.to_owned();
            let offset = offset.unwrap_or(0);
            LedgerFault { kind, path, offset, block: Some(block), seq: None, detail }
        });
        let Some((previous_head, address)) = none_if_damaged(locate_result)? else {
            // A run that is stopped early may not reach the damage.
            locate_fault.into_iter().for_each(on_fault);
            return Ok(VerifyStart::at_beginning());
        };
        let header_seq = previous_head.end_seq() - 1;
        let frontier = match files.tree().frontier(header_seq) {
            Ok(mut frontier) if frontier.root() == previous_head.header().merkle_root => {
                frontier.push(previous_head.hash());
                Some(frontier)
            }
            Ok(_) => {
                let path = files.tree().lowest_tile_path(header_seq)?;
                let detail = format!(
                    "the tiles do not give the root in the header of block {previous_block}"
                );
                let kind = LedgerFaultKind::Damaged;
                let block = Some(previous_block);
                let seq = None;
                on_fault(LedgerFault { kind, path, offset: 0, block, seq, detail });
                None
            }
            Err(error) => {
                let path = error.file_and_offset().map_or(files.dir(), |(path, _)| path);
                report_damage(&error, path, on_fault)?;
                None
            }
        };
        let segment = address.segment_number;
        let seq = previous_head.end_seq();
        let previous_hash = previous_head.hash();
        Ok(VerifyStart { segment, block, seq, previous_hash, frontier })
    }
}

/// Checks that each block continues the previous one, and that the totals match the ledger's position.
pub(super) struct ChainChecker<'a> {
    files: &'a LedgerFiles,
    end: LedgerPosition,
    /// The first leaf to read.
    from_seq: u64,
    tree: TreeChecker<'a>,
    next_seq: u64,
    next_block: u64,
    previous_hash: Hash,
    totals: LeafTotals,
    blocks_read: u64,
    /// Whether all leaves were read, so that the counts can be compared.
    has_read_all: bool,
}

impl<'a> ChainChecker<'a> {
    pub fn new(
        files: &'a LedgerFiles,
        end: LedgerPosition,
        start: VerifyStart,
        // The tree sizes for which the caller needs the roots, in ascending order.
        root_sizes: &'a [u64],
        on_fault: FaultSink<'_>,
    ) -> Result<Self> {
        Ok(ChainChecker {
            files,
            end,
            from_seq: start.seq,
            tree: TreeChecker::new(
                files,
                end.end_seq,
                (start.seq, start.frontier),
                root_sizes,
                on_fault,
            )?,
            next_seq: start.seq,
            next_block: start.block,
            previous_hash: start.previous_hash,
            totals: LeafTotals { last_time_us: i64::MIN, ..LeafTotals::default() },
            blocks_read: 0,
            has_read_all: start.block == 0,
        })
    }

    /// The number of leaves processed so far.
    pub fn processed_leaf_count(&self) -> u64 {
        self.next_seq
    }

    /// Checks the next block.
    pub fn check_block(
        &mut self,
        job: &BlockJob,
        mut inspection: BlockInspection,
        on_block: BlockSink<'_>,
        on_fault: FaultSink<'_>,
    ) -> Result<()> {
        // Check the position of the block in the chain, and its hash. The numbers given to `block_fault` are the
        // offsets of the faulty fields in the head.
        let header = job.head.header();
        if header.first_seq < self.next_seq || job.head.end_seq() > self.end.end_seq {
            on_fault(block_fault(job, 40, "the block's leaves are not the next ones"));
            self.has_read_all = false;
            return Ok(());
        }
        if header.first_seq > self.next_seq {
            let location = job.loss_location.clone().unwrap_or((job.path.clone(), job.offset));
            self.skip_to(header.first_seq, location, on_fault)?;
        } else {
            self.check_chain(job, &header, on_fault);
        }
        let collection = self.files.collection_id();
        let header_seq = header.first_seq + header.count;
        if header.hash(collection, header_seq) != job.head.hash() {
            on_fault(block_fault(job, 128, "the block's hash differs from that of its header"));
        }
        // Report the faults inside the block.
        self.has_read_all &= inspection.faults.is_empty();
        for inspection_fault in &inspection.faults {
            let mut ledger_fault = block_fault(job, 0, &inspection_fault.detail);
            ledger_fault.offset = inspection_fault.offset;
            ledger_fault.seq = inspection_fault.seq;
            on_fault(ledger_fault);
        }
        for leaf in inspection.leaves.iter().filter(|_| job.is_purged) {
            if matches!(leaf.body_slot, LedgerBodySlot::Live { .. }) {
                let detail = "a segment marked as purged contains a body";
                on_fault(LedgerFault { seq: Some(leaf.seq), ..block_fault(job, 0, detail) });
            }
        }
        self.tree.add_block(job, &inspection.hashes, on_fault)?;
        self.advance(job, &inspection.totals);
        // Pass the leaves to the caller as a reader would see them.
        let has_hidden_records = self.files.hidden_records.overlaps(header.first_seq, header_seq);
        for leaf in &mut inspection.leaves {
            if has_hidden_records && self.files.hidden_records.contains(leaf.seq) {
                leaf.erase();
            }
            if !leaf.move_key_out_of_body() {
                let detail = "the body does not contain key and document";
                on_fault(LedgerFault { seq: Some(leaf.seq), ..block_fault(job, 0, detail) });
            }
        }
        inspection.leaves.push(StoredLeaf::from_header(header));
        on_block(&inspection.leaves)
    }

    fn check_chain(&self, job: &BlockJob, header: &BlockHeader, on_fault: FaultSink<'_>) {
        if header.id != self.next_block {
            on_fault(block_fault(job, 32, "the block's number is not the next one"));
        }
        if header.previous_hash != self.previous_hash {
            on_fault(block_fault(job, 64, "the block does not name the hash of the block before"));
        }
    }

    fn advance(&mut self, job: &BlockJob, totals: &LeafTotals) {
        self.next_seq = job.head.end_seq();
        self.next_block = job.head.id().saturating_add(1);
        self.previous_hash = job.head.hash();
        self.blocks_read += 1;
        self.totals.record_count += totals.record_count;
        self.totals.key_count += totals.key_count;
        self.totals.body_bytes = self.totals.body_bytes.saturating_add(totals.body_bytes);
        self.totals.last_time_us = self.totals.last_time_us.max(totals.last_time_us);
    }

    /// Skips leaves that are in no readable block.
    fn skip_to(
        &mut self,
        seq: u64,
        (path, offset): LossLocation,
        on_fault: FaultSink<'_>,
    ) -> Result<()> {
        let detail = format!("leaves {} to {} are lost", self.next_seq, seq - 1);
        let kind = LedgerFaultKind::Missing;
        let first_lost_seq = Some(self.next_seq);
        on_fault(LedgerFault { kind, path, offset, block: None, seq: first_lost_seq, detail });
        self.has_read_all = false;
        self.tree.add_lost_leaves(self.next_seq..seq, on_fault)?;
        self.next_seq = seq;
        Ok(())
    }

    /// Checks that the ledger ends where the restart point says, with the same counts.
    pub fn finish(
        mut self,
        loss_location: Option<LossLocation>,
        on_fault: FaultSink<'_>,
    ) -> Result<VerifySummary> {
        let end = self.end;
        let path = match end.segment_number {
            0 => self.files.dir().to_owned(),
            number => self.files.segment_path(number),
        };
        if self.next_seq < end.end_seq {
            self.skip_to(end.end_seq, loss_location.unwrap_or((path, end.offset)), on_fault)?;
        } else {
            let last_time_us = if end.block_count == 0 { 0 } else { self.totals.last_time_us };
            let checks = [
                ("head", self.previous_hash == end.head_hash),
                ("number of blocks", self.next_block == end.block_count),
                (
                    "number of records",
                    self.totals.record_count == end.record_count || !self.has_read_all,
                ),
                ("number of keys", self.totals.key_count == end.key_count || !self.has_read_all),
                ("size of bodies", self.totals.body_bytes == end.body_bytes || !self.has_read_all),
                ("last time", last_time_us == end.last_time_us || !self.has_read_all),
            ];
            for (name, _) in checks.into_iter().filter(|(_, is_equal)| !is_equal) {
                let detail = format!("the ledger's {name} differs from the restart point");
                let kind = LedgerFaultKind::Damaged;
                let path = path.clone();
                let offset = end.offset;
                on_fault(LedgerFault { kind, path, offset, block: None, seq: None, detail });
            }
        }
        Ok(self.summary(None))
    }

    /// Ends a stopped run. The rest of the ledger is not checked.
    pub fn finish_cancelled(self) -> VerifySummary {
        let next_block = Some(self.next_block);
        self.summary(next_block)
    }

    fn summary(self, next_block: Option<u64>) -> VerifySummary {
        let (frontier, roots) = self.tree.finish();
        VerifySummary {
            block_count: self.blocks_read,
            from_seq: self.from_seq,
            end_seq: self.next_seq,
            record_count: self.totals.record_count,
            body_bytes: self.totals.body_bytes,
            root: frontier.as_ref().map_or([0; 32], Frontier::root),
            frontier,
            roots,
            resume_block: next_block,
        }
    }
}
