//! Prepares large blocks on several threads, while the sealer appends the earlier ones.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::collection::CollectionId;
use crate::error::Result;
use crate::host::parallel::{Pipeline, Workers};
use crate::ledger::PreparedBlock;
use crate::shard::context::Context;
use crate::shard::open_collection::{OpenCollection, SealJob};
use crate::shard::pending::{self, PendingPart};

/// A smaller block is prepared in less time than a few threads need to start.
const SHARED_BYTES_MIN: u64 = 128 << 10;
/// The sealer's own part is a fifth of the work, so more workers would only wait for it.
const WORKERS_MAX: usize = 5;

/// The records of a sealed block.
pub(super) struct Draft {
    collection: Arc<OpenCollection>,
    job: SealJob,
    parts: Vec<Arc<PendingPart>>,
}

impl Draft {
    fn new(collection: Arc<OpenCollection>, job: SealJob) -> Draft {
        let parts = collection.pending.block(job.first_seq, job.count);
        Draft { collection, job, parts }
    }

    fn is_large(&self) -> bool {
        self.parts.iter().map(|part| part.bytes()).sum::<u64>() >= SHARED_BYTES_MIN
    }

    fn prepare(self) -> Result<PreparedBlock> {
        let mut leaves = pending::leaves(&self.parts);
        self.collection.ledger.prepare(self.job.first_seq, &mut leaves, self.job.count)
    }
}

/// Names a block that is in the pipeline.
struct Begun {
    collection: Arc<OpenCollection>,
    first_seq: u64,
}

/// The blocks that one call of the sealer writes.
pub(super) struct Ahead<'p> {
    pipeline: Pipeline<'p, Draft, Result<PreparedBlock>>,
    /// The large blocks that are not in the pipeline yet, in the order in which they are written.
    waiting: VecDeque<Draft>,
    /// The blocks in the pipeline, oldest first.
    begun: VecDeque<Begun>,
}

impl Ahead<'_> {
    /// Calls `write`, which writes one block for each of `queued`, in this order.
    pub fn run<T>(
        cx: Context<'_>,
        queued: &[CollectionId],
        write: impl FnOnce(&mut Ahead<'_>) -> T,
    ) -> T {
        // The writer keeps a processor for itself, unless the sealer is so far behind that the writer would soon have
        // to wait.
        let is_behind = cx.env.pending.is_over(cx.env.tuning.pending_bytes_max() / 2);
        let all = Workers::of(&cx.env.host);
        let available = if is_behind { all.count() } else { all.count() - 1 };
        let workers = all.at_most(available.min(WORKERS_MAX).min(queued.len()));
        let waiting = if workers.count() > 1 { large_drafts(cx, queued) } else { VecDeque::new() };
        workers.at_most(waiting.len()).pipeline(Draft::prepare, |pipeline| {
            write(&mut Ahead { pipeline, waiting, begun: VecDeque::new() })
        })
    }

    /// Returns the prepared block of `job`, which is the next one to write.
    pub fn take(
        &mut self,
        collection: &Arc<OpenCollection>,
        job: &SealJob,
    ) -> Result<PreparedBlock> {
        while self.pipeline.has_room()
            && let Some(draft) = self.waiting.pop_front()
        {
            let first_seq = draft.job.first_seq;
            self.begun.push_back(Begun { collection: draft.collection.clone(), first_seq });
            self.pipeline.push(draft);
        }
        let is_wanted = |begun: &Begun| {
            Arc::ptr_eq(&begun.collection, collection) && begun.first_seq == job.first_seq
        };
        let Some(place) = self.begun.iter().position(is_wanted) else {
            return Draft::new(collection.clone(), job.clone()).prepare();
        };
        // Earlier blocks are discarded, because their collections have left the shard.
        self.begun.drain(..=place);
        let mut results = std::iter::from_fn(|| self.pipeline.pop());
        results.nth(place).expect("each block that was begun is in the pipeline")
    }
}

/// The large ones among the blocks of `queued`. A collection is named once for each of its blocks.
fn large_drafts(cx: Context<'_>, queued: &[CollectionId]) -> VecDeque<Draft> {
    let state = cx.current();
    let mut earlier = BTreeMap::<CollectionId, usize>::new();
    let draft = |id: &CollectionId| {
        let collection = &state.collections.get(id)?.collection;
        let place = earlier.entry(*id).or_default();
        let job = collection.sealing.lock().get(*place).cloned()?;
        *place += 1;
        Some(Draft::new(collection.clone(), job))
    };
    queued.iter().filter_map(draft).filter(Draft::is_large).collect()
}
