//! Verification of a whole ledger. Every byte of all segment and tile files is read, every body,
//! leaf and node is hashed again, and every number is compared with its expected value. Each fault
//! is reported with its position, and verification continues where possible: after a damaged head
//! with the next block, after lost leaves with hashes from the tiles. Writes nothing.
//!
//! A walker (`walk.rs`) finds the blocks and checks the data around them. Workers hash blocks in parallel. `chain.rs`
//! processes their results in order and checks chain and counts. `tree.rs` checks roots and tiles. The blocks in memory
//! are limited by their size. The *head* of a block has its header fields and the directory of its frames.
//!
//! Verification may begin at any block. The tree of earlier leaves is then computed from the tiles and
//! the last of these leaves, and the previous block's header must confirm its root.

mod chain;
mod tree;
mod tree_edge;
mod walk;

use std::collections::VecDeque;
use std::path::PathBuf;

use super::files::LedgerFiles;
use super::inspect::{BlockInspection, inspect_block};
use super::read::buffered_file::{FileWindow, STREAM_READ_BYTES};
use super::{Ledger, StoredLeaf};
use crate::error::Result;
use crate::host::cancel::Cancellation;
use crate::host::memory::MemoryReservation;
use crate::host::parallel::Workers;
use crate::proof::{Frontier, Hash};
use chain::{ChainChecker, VerifyStart};
use walk::{BlockJob, BlockWalker};

/// No further block is read while those in memory have this size. It holds eight full blocks of the default size.
const IN_FLIGHT_BYTES_MAX: u64 = 32 << 20;
/// Each thread keeps memory of its own, and one thread has to process the results of all.
pub(crate) const VERIFY_WORKERS_MAX: usize = 16;

/// The kind of a [`LedgerFault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LedgerFaultKind {
    /// Bytes differ from their expected value.
    Damaged,
    /// A file, a block or leaves are missing.
    Missing,
    /// A file that does not belong to a ledger.
    ForeignFile,
    /// Bytes after the ledger's end. They were left by a crash, or written by a running writer that
    /// this reader does not follow yet. The writer's next open removes them.
    BeyondEnd,
}

/// A fault and its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedgerFault {
    /// The kind of the fault.
    pub kind: LedgerFaultKind,
    /// The file.
    pub path: PathBuf,
    /// The offset of the fault, or of the smallest checksummed piece around it.
    pub offset: u64,
    /// The affected block, if any.
    pub block: Option<u64>,
    /// The affected leaf, or the first of several, if any.
    pub seq: Option<u64>,
    /// A readable description.
    pub detail: String,
}

/// The part of a ledger to verify.
#[derive(Clone, Copy)]
pub struct VerifyScope<'a> {
    /// The threads that read and hash the blocks.
    pub workers: &'a Workers,
    /// The first block to read. If damage hides its position, all blocks are read.
    pub from_block: u64,
    /// Sizes for which the roots are needed, ascending.
    pub root_sizes: &'a [u64],
    /// Checked before each block. The summary of a cancelled run says where to continue.
    pub cancel: &'a dyn Cancellation,
}

impl<'a> VerifyScope<'a> {
    /// The whole ledger.
    pub fn all_blocks(workers: &'a Workers) -> Self {
        VerifyScope { workers, from_block: 0, root_sizes: &[], cancel: &|| Ok(()) }
    }
}

/// The result of a verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifySummary {
    /// The number of readable blocks.
    pub block_count: u64,
    /// The first leaf that was read.
    pub from_seq: u64,
    /// The end of the verified part: the number of leaves including block headers, if the run was
    /// not stopped.
    pub end_seq: u64,
    /// The number of readable records.
    pub record_count: u64,
    /// The length of their bodies.
    pub body_bytes: u64,
    /// The root of all leaves; zeros if it cannot be computed because leaves are lost.
    pub root: Hash,
    /// The frontier of the tree of all leaves; `None` if leaves are lost.
    pub frontier: Option<Frontier>,
    /// The requested roots from `from_seq` on, if they could be computed.
    pub roots: Vec<(u64, Hash)>,
    /// The block at which to continue, if the run was stopped.
    pub resume_block: Option<u64>,
}

/// Receives the faults.
type FaultSink<'a> = &'a mut dyn FnMut(LedgerFault);
/// Receives the readable leaves of a block, including its header leaf.
type BlockSink<'a> = &'a mut dyn FnMut(&[StoredLeaf]) -> Result<()>;

/// Verifies `ledger` up to its current end. `on_block` is called with all readable leaves in order
/// (with [`super::LedgerBodySlot::Skipped`] if only the body is lost), `on_fault` with every fault, and
/// `progress` with the number of processed leaves.
///
/// An error means that the disk failed or that `from_block` does not exist; faults of the ledger
/// are not errors. The ledger may grow meanwhile, but must not be purged.
pub fn verify(
    ledger: &Ledger,
    scope: &VerifyScope<'_>,
    on_block: BlockSink<'_>,
    on_fault: &mut dyn FnMut(LedgerFault),
    progress: &dyn Fn(u64),
) -> Result<VerifySummary> {
    let files: &LedgerFiles = &ledger.files;
    if scope.from_block == 0 {
        ledger.clear_archive_chunk_cache();
    }
    let end = walk::check_files(files, on_fault)?;
    let start = VerifyStart::find(files, scope.from_block, on_fault)?;
    let mut walker = BlockWalker::new(files, end, start.segment, start.block);
    let mut checker = ChainChecker::new(files, end, start, scope.root_sizes, on_fault)?;
    let collection_id = files.collection_id();
    let is_complete = scope.workers.at_most(VERIFY_WORKERS_MAX).pipeline(
        |job: BlockJob| read_block(job, collection_id),
        |mut pipeline| -> Result<bool> {
            // The memory of each block in the pipeline, oldest first.
            let mut in_flight_bytes = VecDeque::new();
            let mut memory = MemoryReservation::default();
            loop {
                // A verification takes long, so it returns scarce memory after the blocks that it has begun.
                if memory.is_scarce() && pipeline.is_empty() {
                    memory = MemoryReservation::default();
                }
                while pipeline.has_capacity()
                    && !memory.is_scarce()
                    && in_flight_bytes.iter().sum::<u64>() < IN_FLIGHT_BYTES_MAX
                    && let Some(job) = walker.next(on_fault)?
                {
                    in_flight_bytes.push_back(memory_bytes(&job));
                    memory.grow_to(in_flight_bytes.iter().sum())?;
                    pipeline.push(job);
                }
                if !pipeline.is_empty() && scope.cancel.check().is_err() {
                    return Ok(false);
                }
                let Some(block) = pipeline.pop().transpose()? else { return Ok(true) };
                checker.check_block(&block.job, block.inspection, on_block, on_fault)?;
                in_flight_bytes.pop_front();
                progress(checker.processed_leaf_count());
            }
        },
    )?;
    if is_complete {
        checker.finish(walker.into_lost_blocks_location(), on_fault)
    } else {
        Ok(checker.finish_cancelled())
    }
}

/// A block that was read and hashed.
struct HashedBlock {
    job: BlockJob,
    inspection: BlockInspection,
}

/// The approximate memory of a block after it was read.
fn memory_bytes(job: &BlockJob) -> u64 {
    let leaf_bytes = (size_of::<StoredLeaf>() + size_of::<Option<Hash>>()) as u64;
    let bytes = job.head.raw_bytes().saturating_add(job.head.leaf_count() * leaf_bytes);
    // The head may be forged. No block needs a higher figure to be read alone.
    bytes.min(IN_FLIGHT_BYTES_MAX)
}

fn read_block(job: BlockJob, collection_id: [u8; 16]) -> Result<HashedBlock> {
    let mut window = FileWindow::new(job.file.clone(), job.path.clone(), STREAM_READ_BYTES)?;
    // An archived block is fetched as a whole, so that an outage cannot look like damage to a frame.
    walk::none_if_damaged(window.fetch_block(job.offset, &job.head))?;
    let inspection = inspect_block(&mut window, job.offset, &job.head, collection_id);
    Ok(HashedBlock { job, inspection })
}
