//! Prepares large blocks on several threads, while the sealer appends the earlier ones.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::collection::CollectionId;
use crate::error::Result;
use crate::host::parallel::{Pipeline, Workers};
use crate::ledger::PreparedBlock;
use crate::shard::context::ShardContext;
use crate::shard::open_collection::{OpenCollection, SealJob};
use crate::shard::pending_records::{self, PendingPart};

/// A smaller block is prepared in less time than a few threads need to start.
const PARALLEL_BYTES_MIN: u64 = 128 << 10;
/// The sealer's own part is a fifth of the work, so more workers would only wait for it.
const WORKERS_MAX: usize = 5;

/// The records of a sealed block.
pub(super) struct BlockDraft {
    collection: Arc<OpenCollection>,
    job: SealJob,
    parts: Vec<Arc<PendingPart>>,
}

impl BlockDraft {
    fn new(collection: Arc<OpenCollection>, job: SealJob) -> BlockDraft {
        let parts = collection.pending.block_parts(job.first_seq, job.leaf_count);
        BlockDraft { collection, job, parts }
    }

    fn is_large(&self) -> bool {
        self.parts.iter().map(|part| part.memory_bytes()).sum::<u64>() >= PARALLEL_BYTES_MIN
    }

    fn prepare(self) -> Result<PreparedBlock> {
        let mut leaves = pending_records::pending_leaves(&self.parts);
        self.collection.ledger.prepare_block(self.job.first_seq, &mut leaves, self.job.leaf_count)
    }
}

/// Names a block that is in the pipeline.
struct InFlightBlock {
    collection: Arc<OpenCollection>,
    first_seq: u64,
}

/// The blocks that one call of the sealer writes.
pub(super) struct BlockPipeline<'p> {
    pipeline: Pipeline<'p, BlockDraft, Result<PreparedBlock>>,
    /// The large blocks that are not in the pipeline yet, in the order in which they are written.
    waiting_drafts: VecDeque<BlockDraft>,
    /// The blocks in the pipeline, oldest first.
    in_flight: VecDeque<InFlightBlock>,
}

impl BlockPipeline<'_> {
    /// Calls `write`, which writes one block for each of `queued`, in this order.
    pub fn run<T>(
        cx: ShardContext<'_>,
        queued: &[CollectionId],
        write: impl FnOnce(&mut BlockPipeline<'_>) -> T,
    ) -> T {
        // The writer keeps a processor for itself, unless the sealer is so far behind that the writer would soon have
        // to wait.
        let is_behind =
            cx.env.pending_record_memory.must_stall(cx.env.tuning.pending_bytes_max() / 2);
        let all_workers = Workers::for_host(&cx.env.host);
        let available_count = if is_behind { all_workers.count() } else { all_workers.count() - 1 };
        let workers = all_workers.at_most(available_count.min(WORKERS_MAX).min(queued.len()));
        let waiting = if workers.count() > 1 { large_drafts(cx, queued) } else { VecDeque::new() };
        workers.at_most(waiting.len()).pipeline(BlockDraft::prepare, |pipeline| {
            write(&mut BlockPipeline {
                pipeline,
                waiting_drafts: waiting,
                in_flight: VecDeque::new(),
            })
        })
    }

    /// Returns the prepared block of `job`, which is the next one to write.
    pub fn take_prepared(
        &mut self,
        collection: &Arc<OpenCollection>,
        job: &SealJob,
    ) -> Result<PreparedBlock> {
        while self.pipeline.has_capacity()
            && let Some(draft) = self.waiting_drafts.pop_front()
        {
            let first_seq = draft.job.first_seq;
            self.in_flight
                .push_back(InFlightBlock { collection: draft.collection.clone(), first_seq });
            self.pipeline.push(draft);
        }
        let matches_job = |block: &InFlightBlock| {
            Arc::ptr_eq(&block.collection, collection) && block.first_seq == job.first_seq
        };
        let Some(position) = self.in_flight.iter().position(matches_job) else {
            return BlockDraft::new(collection.clone(), job.clone()).prepare();
        };
        // Earlier blocks are discarded, because their collections have left the shard.
        self.in_flight.drain(..=position);
        let mut results = std::iter::from_fn(|| self.pipeline.pop());
        results.nth(position).expect("each block that was begun is in the pipeline")
    }
}

/// The large ones among the blocks of `queued`. A collection is named once for each of its blocks.
fn large_drafts(cx: ShardContext<'_>, queued: &[CollectionId]) -> VecDeque<BlockDraft> {
    let state = cx.current_state();
    let mut blocks_seen = BTreeMap::<CollectionId, usize>::new();
    let draft = |id: &CollectionId| {
        let collection = &state.collections.get(id)?.collection;
        let position = blocks_seen.entry(*id).or_default();
        let job = collection.seal_queue.lock().get(*position).cloned()?;
        *position += 1;
        Some(BlockDraft::new(collection.clone(), job))
    };
    queued.iter().filter_map(draft).filter(BlockDraft::is_large).collect()
}
