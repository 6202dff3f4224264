//! Verification of a whole ledger. Every byte of all segment and tile files is read, every body,
//! leaf and node is hashed again, and every number is compared with its expected value. Each fault
//! is reported with its position, and verification continues where possible: after a damaged head
//! with the next block, after lost leaves with hashes from the tiles. Writes nothing.
//!
//! A walker (`walk.rs`) finds the blocks and checks the data around them. Workers hash blocks in
//! parallel. The auditor (`audit.rs`) processes their results in order and checks chain and counts. The
//! tree (`tree.rs`) checks roots and tiles. At most a few blocks are in memory.
//!
//! Verification may begin at any block. The tree of earlier leaves is then computed from the tiles and
//! the last of these leaves, and the previous block's header must confirm its root.

mod audit;
mod edge;
mod tree;
mod walk;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::mpsc;
use std::thread;

use parking_lot::Mutex;

use super::inspect::{Inspection, inspect};
use super::read::window::{STREAM_BYTES, Window};
use super::store::Store;
use super::{Ledger, StoredLeaf};
use crate::error::{Code, Error, Result};
use crate::host::cancel::Cancel;
use crate::host::threads::not_started;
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
    /// The number of worker threads.
    pub threads: usize,
    /// The first block to read. If damage hides its position, all blocks are read.
    pub from_block: u64,
    /// Sizes for which the roots are needed, ascending.
    pub sizes: &'a [u64],
    /// Checked before each block. The summary of a cancelled run says where to continue.
    pub cancel: &'a dyn Cancel,
}

impl VerifyScope<'_> {
    /// The whole ledger, with `threads` worker threads.
    pub fn whole(threads: usize) -> Self {
        VerifyScope { threads, from_block: 0, sizes: &[], cancel: &|| Ok(()) }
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

/// Verifies `ledger` up to its current end. `each` is called with every readable leaf in order
/// (with [`super::Slot::Skipped`] if only the body is lost), `fault` with every fault, and
/// `progress` with the number of processed leaves.
///
/// An error means that the disk failed or that `from_block` does not exist; faults of the ledger
/// are not errors. The ledger may grow meanwhile, but must not be purged.
pub fn verify(
    ledger: &Ledger,
    scope: &VerifyScope<'_>,
    each: &mut dyn FnMut(&StoredLeaf),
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
    let mut take = |job: Job, found: Inspection, fault: Report<'_>| -> Result<()> {
        auditor.take(&job, found, each, fault)?;
        progress(auditor.leaves());
        Ok(())
    };
    let whole = match scope.threads {
        0 | 1 => run_alone(scope, store.collection(), &mut walker, fault, &mut take)?,
        _ => run_parallel(scope, store.collection(), &mut walker, fault, &mut take)?,
    };
    if whole { auditor.finish(walker.lost(), fault) } else { Ok(auditor.stop()) }
}

/// Processes the blocks on this thread. Returns false if the run was stopped.
fn run_alone(
    scope: &VerifyScope<'_>,
    collection: [u8; 16],
    walker: &mut Walker<'_>,
    fault: Report<'_>,
    take: &mut dyn FnMut(Job, Inspection, Report<'_>) -> Result<()>,
) -> Result<bool> {
    while let Some(job) = walker.next(fault)? {
        if scope.cancel.check().is_err() {
            return Ok(false);
        }
        let found = run(&job, collection)?;
        take(job, found, fault)?;
    }
    Ok(true)
}

/// Reads and hashes the block of a job.
fn run(job: &Job, collection: [u8; 16]) -> Result<Inspection> {
    let mut window = Window::new(job.file.clone(), job.path.clone(), STREAM_BYTES)?;
    walk::missing_is_none(window.fetch_block(job.offset, &job.head))?;
    Ok(inspect(&mut window, job.offset, &job.head, collection))
}

type Reply = mpsc::SyncSender<Result<Inspection>>;

/// Distributes blocks to worker threads and processes their results in order. Returns false if the
/// run was stopped.
fn run_parallel(
    scope: &VerifyScope<'_>,
    collection: [u8; 16],
    walker: &mut Walker<'_>,
    fault: Report<'_>,
    take: &mut dyn FnMut(Job, Inspection, Report<'_>) -> Result<()>,
) -> Result<bool> {
    let threads = scope.threads;
    let (sender, receiver) = mpsc::channel::<(Job, Reply)>();
    let receiver = Mutex::new(receiver);
    thread::scope(|workers| {
        // Moved into this closure so that it is dropped on every exit, which ends the workers.
        let sender = sender;
        for _ in 0..threads {
            let name = "blockdb-verify";
            let started =
                thread::Builder::new().name(name.to_owned()).spawn_scoped(workers, || {
                    loop {
                        let next = receiver.lock().recv();
                        let Ok((job, reply)) = next else { return };
                        // The receiver is gone only if the verification has already failed.
                        let _ = reply.send(run(&job, collection));
                    }
                });
            started.map_err(|cause| not_started(name, &cause))?;
        }
        let mut waiting = VecDeque::new();
        loop {
            while waiting.len() < 2 * threads {
                let Some(job) = walker.next(fault)? else { break };
                let (reply, result) = mpsc::sync_channel(1);
                let lost = |_| Error::new(Code::Internal, "no verification worker is left");
                sender.send((job.clone(), reply)).map_err(lost)?;
                waiting.push_back((job, result));
            }
            let Some((job, result)) = waiting.pop_front() else { return Ok(true) };
            if scope.cancel.check().is_err() {
                return Ok(false);
            }
            let lost = |_| Error::new(Code::Internal, "a verification worker failed");
            take(job, result.recv().map_err(lost)??, fault)?;
        }
    })
}
