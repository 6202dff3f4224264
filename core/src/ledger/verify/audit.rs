//! Checks the inspected blocks in order: positions, chain and counts. `tree.rs` checks their hashes.

use super::tree::{Tree, block_fault};
use super::walk::{Job, Lost, missing_is_none, report};
use super::{EachBlock, Fault, FaultKind, Report, VerifySummary};
use crate::error::{Error, Result};
use crate::ledger::format::footer::Wanted;
use crate::ledger::format::leaf::{Slot, StoredLeaf, Tally};
use crate::ledger::inspect::Inspection;
use crate::ledger::position::LedgerPosition;
use crate::ledger::store::Store;
use crate::proof::{BlockHeader, Frontier, Hash};

/// The start of a run, and the state of the leaves before it.
pub(super) struct Start {
    pub segment: u32,
    pub block: u64,
    seq: u64,
    head: Hash,
    /// `None` if the tiles do not match the previous block's header, or cannot be read.
    frontier: Option<Frontier>,
}

impl Start {
    /// The start of the ledger.
    fn first() -> Start {
        let frontier = Some(Frontier::new());
        Start { segment: 1, block: 0, seq: 0, head: [0; 32], frontier }
    }

    /// The start of block `block`. If damage hides its position, the start of the ledger: the run
    /// then reads all blocks and reports the damage. Returns `invalid_argument` if the block does
    /// not exist.
    pub fn find(store: &Store, block: u64, fault: Report<'_>) -> Result<Start> {
        let Some(before) = block.checked_sub(1) else { return Ok(Start::first()) };
        let blocks = store.current().end.blocks;
        if block >= blocks {
            let detail = format!("from block {block}: the ledger has {blocks} blocks");
            return Err(Error::invalid(detail));
        }
        let locate = || -> Result<_> {
            let view = store.loaded()?;
            let (head, _) = store.find(&view, Wanted::Block(before))?;
            let (_, place) = store.find(&view, Wanted::Block(block))?;
            Ok((head, place))
        };
        let located = locate();
        let hidden = located.as_ref().err().map(|error| {
            let (path, offset) = error.place().unwrap_or((store.dir(), None));
            let what = format!("the position of block {block} is unknown: {}", error.detail());
            let kind = FaultKind::Damaged;
            let path = path.to_owned();
            let offset = offset.unwrap_or(0);
            Fault { kind, path, offset, block: Some(block), seq: None, what }
        });
        let Some((head, place)) = missing_is_none(located)? else {
            // A run that is stopped early may not reach the damage.
            hidden.into_iter().for_each(fault);
            return Ok(Start::first());
        };
        let header_seq = head.end_seq() - 1;
        let frontier = match store.tree().frontier(header_seq) {
            Ok(mut frontier) if frontier.root() == head.header().merkle_root => {
                frontier.push(head.hash());
                Some(frontier)
            }
            Ok(_) => {
                let path = store.tree().lowest_tiles(header_seq)?;
                let what =
                    format!("the tiles do not give the root in the header of block {before}");
                let kind = FaultKind::Damaged;
                let block = Some(before);
                let seq = None;
                fault(Fault { kind, path, offset: 0, block, seq, what });
                None
            }
            Err(error) => {
                let path = error.place().map_or(store.dir(), |(path, _)| path);
                report(&error, path, fault)?;
                None
            }
        };
        let segment = place.number;
        let seq = head.end_seq();
        let head = head.hash();
        Ok(Start { segment, block, seq, head, frontier })
    }
}

/// Checks that each block continues the previous one, and that the totals match the ledger's position.
pub(super) struct Auditor<'a> {
    store: &'a Store,
    end: LedgerPosition,
    /// The first leaf to read.
    from_seq: u64,
    tree: Tree<'a>,
    seq: u64,
    blocks: u64,
    head: Hash,
    tally: Tally,
    blocks_read: u64,
    /// Whether all leaves were read, so that the counts can be compared.
    whole: bool,
}

impl<'a> Auditor<'a> {
    pub fn new(
        store: &'a Store,
        end: LedgerPosition,
        start: Start,
        sizes: &'a [u64],
        fault: Report<'_>,
    ) -> Result<Self> {
        Ok(Auditor {
            store,
            end,
            from_seq: start.seq,
            tree: Tree::new(store, end.end_seq, (start.seq, start.frontier), sizes, fault)?,
            seq: start.seq,
            blocks: start.block,
            head: start.head,
            tally: Tally { last_time_us: i64::MIN, ..Tally::default() },
            blocks_read: 0,
            whole: start.block == 0,
        })
    }

    /// The number of leaves processed so far.
    pub fn leaves(&self) -> u64 {
        self.seq
    }

    /// Checks the next block.
    pub fn take(
        &mut self,
        job: &Job,
        mut found: Inspection,
        each: EachBlock<'_>,
        fault: Report<'_>,
    ) -> Result<()> {
        // Check the position of the block in the chain, and its hash.
        let header = job.head.header();
        if header.first_seq < self.seq || job.head.end_seq() > self.end.end_seq {
            fault(block_fault(job, 40, "the block's leaves are not the next ones"));
            self.whole = false;
            return Ok(());
        }
        if header.first_seq > self.seq {
            let place = job.lost.clone().unwrap_or((job.path.clone(), job.offset));
            self.skip_to(header.first_seq, place, fault)?;
        } else {
            self.check_chain(job, &header, fault);
        }
        let collection = self.store.collection();
        let seq = header.first_seq + header.count;
        if header.hash(collection, seq) != job.head.hash() {
            fault(block_fault(job, 128, "the block's hash differs from that of its header"));
        }
        // Report the faults inside the block.
        self.whole &= found.faults.is_empty();
        for inner in &found.faults {
            let mut outer = block_fault(job, 0, &inner.what);
            outer.offset = inner.offset;
            outer.seq = inner.seq;
            fault(outer);
        }
        for leaf in found.leaves.iter().filter(|_| job.purged) {
            if matches!(leaf.slot, Slot::Live { .. }) {
                let what = "a segment marked as purged contains a body";
                fault(Fault { seq: Some(leaf.seq), ..block_fault(job, 0, what) });
            }
        }
        self.tree.add_block(job, &found.hashes, fault)?;
        self.count(job, &found.tally);
        // Pass the leaves to the caller as a reader would see them.
        let has_hidden = self.store.hidden.meets(header.first_seq, seq);
        for leaf in &mut found.leaves {
            if has_hidden && self.store.hidden.contains(leaf.seq) {
                leaf.erase();
            }
            if !leaf.take_key() {
                let what = "the body does not contain key and document";
                fault(Fault { seq: Some(leaf.seq), ..block_fault(job, 0, what) });
            }
        }
        found.leaves.push(StoredLeaf::of_header(header));
        each(&found.leaves)
    }

    fn check_chain(&self, job: &Job, header: &BlockHeader, fault: Report<'_>) {
        if header.id != self.blocks {
            fault(block_fault(job, 32, "the block's number is not the next one"));
        }
        if header.previous_hash != self.head {
            fault(block_fault(job, 64, "the block does not name the hash of the block before"));
        }
    }

    fn count(&mut self, job: &Job, tally: &Tally) {
        self.seq = job.head.end_seq();
        self.blocks = job.head.id().saturating_add(1);
        self.head = job.head.hash();
        self.blocks_read += 1;
        self.tally.records += tally.records;
        self.tally.keys += tally.keys;
        self.tally.body_bytes = self.tally.body_bytes.saturating_add(tally.body_bytes);
        self.tally.last_time_us = self.tally.last_time_us.max(tally.last_time_us);
    }

    /// Skips leaves that are in no readable block.
    fn skip_to(&mut self, seq: u64, (path, offset): Lost, fault: Report<'_>) -> Result<()> {
        let what = format!("leaves {} to {} are lost", self.seq, seq - 1);
        let kind = FaultKind::Missing;
        let first = Some(self.seq);
        fault(Fault { kind, path, offset, block: None, seq: first, what });
        self.whole = false;
        self.tree.add_lost(self.seq..seq, fault)?;
        self.seq = seq;
        Ok(())
    }

    /// Checks that the ledger ends where the restart point says, with the same counts.
    pub fn finish(mut self, lost: Option<Lost>, fault: Report<'_>) -> Result<VerifySummary> {
        let end = self.end;
        let path = match end.segment {
            0 => self.store.dir().to_owned(),
            number => self.store.segment_path(number),
        };
        if self.seq < end.end_seq {
            self.skip_to(end.end_seq, lost.unwrap_or((path, end.offset)), fault)?;
        } else {
            let last_time_us = if end.blocks == 0 { 0 } else { self.tally.last_time_us };
            let facts = [
                ("head", self.head == end.head),
                ("number of blocks", self.blocks == end.blocks),
                ("number of records", self.tally.records == end.records || !self.whole),
                ("number of keys", self.tally.keys == end.keys || !self.whole),
                ("size of bodies", self.tally.body_bytes == end.body_bytes || !self.whole),
                ("last time", last_time_us == end.last_time_us || !self.whole),
            ];
            for (name, _) in facts.into_iter().filter(|(_, agrees)| !agrees) {
                let what = format!("the ledger's {name} differs from the restart point");
                let kind = FaultKind::Damaged;
                let path = path.clone();
                let offset = end.offset;
                fault(Fault { kind, path, offset, block: None, seq: None, what });
            }
        }
        Ok(self.summary(None))
    }

    /// Ends a stopped run. The rest of the ledger is not checked.
    pub fn stop(self) -> VerifySummary {
        let next_block = Some(self.blocks);
        self.summary(next_block)
    }

    fn summary(self, next_block: Option<u64>) -> VerifySummary {
        let (edge, roots) = self.tree.finish();
        VerifySummary {
            blocks: self.blocks_read,
            from_seq: self.from_seq,
            leaves: self.seq,
            records: self.tally.records,
            body_bytes: self.tally.body_bytes,
            root: edge.as_ref().map_or([0; 32], Frontier::root),
            edge,
            roots,
            next_block,
        }
    }
}
