//! The threads that check and commit the prepared batches of a bulk insert.

use std::collections::VecDeque;
use std::sync::mpsc;

use super::BatchOutcome;
use crate::embedded::collection::CollectionRef;
use crate::host::sync::Mutex;
use crate::shard::Shard;
use crate::shard::metrics::CountedOp;
use crate::shard::state::CollectionView;
use crate::transaction::{self, PreparedBatch, SkipPolicy};

/// Number of batches that are checked one by one after some could not be checked together. Their neighbours
/// often have the same reason, such as keys that exist already.
const UNGROUPED_BATCHES_AFTER_FAILURE: usize = 32;

/// The two stages in which prepared batches are inserted. A thread locks a stage while its batches are in it,
/// and enters the second stage before it leaves the first. So batches cannot overtake each other.
///
/// A batch is checked before the previous one is visible. This is correct, because the locks of the previous
/// batch are held until it is visible. A batch with one of its keys or unique values waits for them. The
/// previous batch itself waits for no lock any more, so the two cannot block each other.
pub(super) struct BulkPipeline {
    /// The batches to check. `None` after the last one, or if a thread has panicked.
    check_stage: Mutex<Option<BatchQueue>>,
    /// Takes the results of commits. `None` after a batch that ended the call, or if a thread has panicked.
    commit_stage: Mutex<Option<mpsc::Sender<BatchOutcome>>>,
}

impl BulkPipeline {
    /// Takes batches from `batch_receiver` and sends their results to `outcome_sender`, both in call order.
    pub fn new(
        shard: &Shard,
        batch_receiver: mpsc::Receiver<PreparedBatch>,
        outcome_sender: mpsc::Sender<BatchOutcome>,
    ) -> Self {
        let queue = BatchQueue {
            batch_receiver,
            retries: VecDeque::new(),
            ungrouped_remaining: 0,
            group_bytes_max: shard.env.tuning.log_segment_bytes as usize / 8,
        };
        BulkPipeline {
            check_stage: Mutex::new(Some(queue)),
            commit_stage: Mutex::new(Some(outcome_sender)),
        }
    }

    /// Inserts batches until there are no more, or until one ends the call.
    pub fn run(&self, target: CollectionRef<'_>, view: &CollectionView, skip_policy: SkipPolicy) {
        let database = target.database;
        let shard = &database.shard;
        let clock = &*database.shard.env.host.clock;
        let operation_counters = &view.collection.operation_counters;
        loop {
            // Lock and check the next group of batches.
            let mut check_stage = self.check_stage.lock();
            let Some(mut queue) = check_stage.take() else { return };
            let group = queue.next_group(|| operation_counters.begin(CountedOp::Insert, clock));
            if group.is_empty() {
                return;
            }
            let (batches, start_times_us): (Vec<_>, Vec<_>) = group.into_iter().unzip();
            let check_result =
                transaction::check_batches(shard, &database.locks, view, batches, skip_policy);
            // The inner error returns the batches unchecked, because each has to be checked alone.
            let check_result = match check_result {
                Ok(Ok(checked_batches)) => Ok(checked_batches),
                Ok(Err(ungrouped_batches)) => {
                    queue.requeue_ungrouped(ungrouped_batches.into_iter().zip(start_times_us));
                    *check_stage = Some(queue);
                    continue;
                }
                Err(error) => Err(error),
            };
            // Enter the commit stage before leaving the check stage, so that the order is kept.
            let mut commit_stage = self.commit_stage.lock();
            *check_stage = Some(queue);
            drop(check_stage);
            let Some(outcome_sender) = commit_stage.take() else { return };
            let commit_result = check_result.and_then(|check_result| check_result.commit(shard));
            for started_us in start_times_us {
                operation_counters.end(CountedOp::Insert, started_us, clock);
            }
            let outcomes: Vec<BatchOutcome> = match commit_result {
                Ok(results) => results.into_iter().map(Ok).collect(),
                // None of the batches was inserted. The first one ends the call.
                Err(error) => vec![Err(error)],
            };
            for outcome in outcomes {
                let is_last = ends_call(&outcome, skip_policy);
                if outcome_sender.send(outcome).is_err() || is_last {
                    return;
                }
            }
            *commit_stage = Some(outcome_sender);
        }
    }
}

/// True if a batch with this result ends the call.
fn ends_call(outcome: &BatchOutcome, skip_policy: SkipPolicy) -> bool {
    match outcome {
        Ok(result) => {
            result.rejected.iter().any(|rejected| skip_policy.should_stop_at(&rejected.error))
        }
        Err(_) => true,
    }
}

/// A prepared batch, and when its insert began, if it is timed.
type QueuedBatch = (PreparedBatch, Option<u64>);

/// The batches that are not checked yet, in the order of the call.
struct BatchQueue {
    /// Batches from the caller's thread.
    batch_receiver: mpsc::Receiver<PreparedBatch>,
    /// Older batches that could not be checked together.
    retries: VecDeque<QueuedBatch>,
    /// Number of prepared batches that are checked alone before others are checked together again.
    ungrouped_remaining: usize,
    /// Size from which no further batch is added to those that are checked together. The limits of log and
    /// memory are checked before a commit, so one commit must not exceed them by much.
    group_bytes_max: usize,
}

impl BatchQueue {
    /// Returns the batches that are checked next. Waits for the first one, and adds those that are already
    /// prepared. Returns an empty list after the last batch.
    fn next_group(&mut self, start_timer: impl Fn() -> Option<u64>) -> Vec<QueuedBatch> {
        if let Some(retry) = self.retries.pop_front() {
            return vec![retry];
        }
        let Ok(first) = self.batch_receiver.recv() else { return Vec::new() };
        let mut bytes = first.encoded_bytes();
        let mut group = vec![(first, start_timer())];
        if self.ungrouped_remaining > 0 {
            self.ungrouped_remaining -= 1;
            return group;
        }
        while bytes < self.group_bytes_max
            && let Ok(batch) = self.batch_receiver.try_recv()
        {
            bytes += batch.encoded_bytes();
            group.push((batch, start_timer()));
        }
        group
    }

    /// Takes back batches that have to be checked one by one.
    fn requeue_ungrouped(&mut self, batches: impl Iterator<Item = QueuedBatch>) {
        self.retries.extend(batches);
        self.ungrouped_remaining = UNGROUPED_BATCHES_AFTER_FAILURE;
    }
}
