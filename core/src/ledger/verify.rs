//! Verification of a whole ledger. Every byte of all segment and tile files is read, every body,
//! leaf and node is hashed again, and every number is compared with its expected value. Each fault
//! is reported with its position, and verification continues where possible: after a damaged head
//! with the next block, after lost leaves with hashes from the tiles. Writes nothing.
//!
//! A walker (`walk.rs`) finds the blocks and checks the data around them. Workers hash blocks in parallel. `chain.rs`
//! processes their results in order and checks chain and counts. `tree.rs` checks roots and tiles. At most a few
//! blocks are in memory.
//!
//! Verification may begin at any block. The tree of earlier leaves is then computed from the tiles and
//! the last of these leaves, and the previous block's header must confirm its root.

mod audit;
mod edge;
mod tree;
mod walk;

use std::path::PathBuf;

use super::inspect::{Inspection, inspect};
use super::read::window::{STREAM_BYTES, Window};
use super::store::Store;
use super::{Ledger, StoredLeaf};
use crate::error::Result;
use crate::host::cancel::Cancel;
use crate::host::parallel::Workers;
use crate::proof::{Frontier, Hash};
use audit::{Auditor, Start};
use walk::{Job, Walker};

/// The kind of a [`Fault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// Bytes differ from their expected value.
    Damaged,
    /// A file, a block or leaves are missing.
    Missing,
    /// A file that does not belong to a ledger.
    Unknown,
    /// Bytes after the ledger's end. They were left by a crash, or written by a running writer that
    /// this reader does not follow yet. The writer's next open removes them.
    Trailing,
}

/// A fault and its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The kind of the fault.
    pub kind: FaultKind,
    /// The file.
    pub path: PathBuf,
    /// The offset of the fault, or of the smallest checksummed piece around it.
    pub offset: u64,
    /// The affected block, if any.
    pub block: Option<u64>,
    /// The affected leaf, or the first of several, if any.
    pub seq: Option<u64>,
    /// A readable description.
    pub what: String,
}

/// The part of a ledger to verify.
#[derive(Clone, Copy)]
pub struct VerifyScope<'a> {
    /// The threads that read and hash the blocks.
    pub workers: &'a Workers,
    /// The first block to read. If damage hides its position, all blocks are read.
    pub from_block: u64,
    /// Sizes for which the roots are needed, ascending.
    pub sizes: &'a [u64],
    /// Checked before each block. The summary of a cancelled run says where to continue.
    pub cancel: &'a dyn Cancel,
}

impl<'a> VerifyScope<'a> {
    /// The whole ledger.
    pub fn whole(workers: &'a Workers) -> Self {
        VerifyScope { workers, from_block: 0, sizes: &[], cancel: &|| Ok(()) }
    }
}

/// The result of a verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifySummary {
    /// The number of readable blocks.
    pub blocks: u64,
    /// The first leaf that was read.
    pub from_seq: u64,
    /// The end of the verified part: the number of leaves including block headers, if the run was
    /// not stopped.
    pub leaves: u64,
    /// The number of readable records.
    pub records: u64,
    /// The length of their bodies.
    pub body_bytes: u64,
    /// The root of all leaves; zeros if it cannot be computed because leaves are lost.
    pub root: Hash,
    /// The frontier of the tree of all leaves; `None` if leaves are lost.
    pub edge: Option<Frontier>,
    /// The requested roots from `from_seq` on, if they could be computed.
    pub roots: Vec<(u64, Hash)>,
    /// The block at which to continue, if the run was stopped.
    pub next_block: Option<u64>,
}

/// Receives the faults.
type Report<'a> = &'a mut dyn FnMut(Fault);
/// Receives the readable leaves of a block, including its header leaf.
type EachBlock<'a> = &'a mut dyn FnMut(&[StoredLeaf]) -> Result<()>;

/// Verifies `ledger` up to its current end. `on_block` is called with all readable leaves in order
/// (with [`super::Slot::Skipped`] if only the body is lost), `on_fault` with every fault, and
/// `progress` with the number of processed leaves.
///
/// An error means that the disk failed or that `from_block` does not exist; faults of the ledger
/// are not errors. The ledger may grow meanwhile, but must not be purged.
pub fn verify(
    ledger: &Ledger,
    scope: &VerifyScope<'_>,
    each: EachBlock<'_>,
    fault: &mut dyn FnMut(Fault),
    progress: &dyn Fn(u64),
) -> Result<VerifySummary> {
    let store: &Store = &ledger.store;
    if scope.from_block == 0 {
        ledger.forget_chunks();
    }
    let end = walk::check_files(store, fault)?;
    let start = Start::find(store, scope.from_block, fault)?;
    let mut walker = Walker::new(store, end, start.segment, start.block);
    let mut auditor = Auditor::new(store, end, start, scope.sizes, fault)?;
    let collection = store.collection();
    let is_whole = scope.workers.pipeline(
        |job: Job| read_block(job, collection),
        |mut blocks| -> Result<bool> {
            loop {
                while blocks.has_room()
                    && let Some(job) = walker.next(fault)?
                {
                    blocks.push(job);
                }
                if !blocks.is_empty() && scope.cancel.check().is_err() {
                    return Ok(false);
                }
                let Some(block) = blocks.pop().transpose()? else { return Ok(true) };
                auditor.take(&block.job, block.found, each, fault)?;
                progress(auditor.leaves());
            }
        },
    )?;
    if is_whole { auditor.finish(walker.lost(), fault) } else { Ok(auditor.stop()) }
}

/// A block that was read and hashed.
struct HashedBlock {
    job: Job,
    found: Inspection,
}

fn read_block(job: Job, collection: [u8; 16]) -> Result<HashedBlock> {
    let mut window = Window::new(job.file.clone(), job.path.clone(), STREAM_BYTES)?;
    walk::missing_is_none(window.fetch_block(job.offset, &job.head))?;
    let found = inspect(&mut window, job.offset, &job.head, collection);
    Ok(HashedBlock { job, found })
}
