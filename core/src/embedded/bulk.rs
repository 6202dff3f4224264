//! Bulk inserts. While a batch is written to the disk, the next ones are read, prepared and checked:
//!
//! ```text
//!   caller's thread          two more threads in turn
//!   read, prepare  ───────►  lock, check  ───────►  log, sync, apply  ───►  results
//! ```
//!
//! The caller's thread stays a few batches ahead of the commits, or one batch if the iterator does not know
//! whether it has another whole batch. So all threads have work while the disk is slow for some milliseconds.
//! The batches that were prepared during a commit are checked and committed together. Each of them is atomic,
//! but they share one sync.
//!
//! Batches are committed in order. After a batch that ends the call, no later one is committed.
//!
//! If the items arrive slowly, their source pauses ([`BulkInput::Pause`]). The batch then ends, and the caller's
//! thread waits for all results.

mod pipeline;

use std::collections::VecDeque;
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, mpsc};
use std::thread::Builder;
use std::time::Duration;

use self::pipeline::BulkPipeline;
use crate::api::bulk_input::{BulkInput, BulkInsertOptions};
use crate::api::engine::OnBatchCommitted;
use crate::api::results::{BulkCause, BulkError, BulkResult};
use crate::embedded::collection::CollectionRef;
use crate::error::{BulkStop, Code, Error, Reason, Result};
use crate::host::BackgroundMode;
use crate::host::memory::MemoryReservation;
use crate::host::supervision;
use crate::host::threads::spawn_error;
use crate::limits::BATCH_BYTES_MAX;
use crate::shard::metrics::CountedOp;
use crate::shard::state::CollectionView;
use crate::sorting::SizeOptimizedSort;
use crate::transaction::locks::EnclosingTransactions;
use crate::transaction::{
    self, BatchResult, BulkEncoder, OnError, PreparedBatch, RejectedItem, SkipPolicy,
};

/// Number of errors that a bulk insert reports in detail. Further errors are only counted.
const BULK_ERRORS_MAX: usize = 100;
/// Number of batches that may be in flight when the next one is begun. While some of them are committed
/// together, the caller's thread prepares as many others.
const IN_FLIGHT_BATCHES_MAX: usize = 16;
/// Memory of the batches that may be in flight when the next one is begun. One batch is always allowed.
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;
/// How long the caller keeps its permit (`host/supervision.rs`) while it waits for a commit, which needs a processor
/// too. Most commits take less.
const CPU_PERMIT_HOLD_MAX: Duration = Duration::from_millis(20);
/// Approximate memory of a record that is not committed yet, without its key and document.
const RECORD_OVERHEAD_BYTES: usize = 128;

/// Inserts items in batches. Each batch is committed atomically.
pub fn insert_many(
    target: CollectionRef<'_>,
    items: &mut dyn Iterator<Item = BulkInput>,
    options: BulkInsertOptions,
    on_commit: OnBatchCommitted<'_>,
) -> Result<BulkResult> {
    let view = target.writable_view()?;
    // Some iterators return further items after their end. These do not belong to the call.
    let items = &mut items.fuse();
    let mut bulk = BulkInsert::new(target, view, options);
    match bulk.insert_all(items, on_commit) {
        Ok(()) => Ok(bulk.result),
        Err(error) => {
            let is_in_doubt = error.outcome_unknown() || bulk.has_partial_batch;
            let first_unstored = if is_in_doubt { bulk.items_read } else { bulk.items_done };
            Err(error.with_unknown_items(bulk.items_done..first_unstored))
        }
    }
}

/// The result of a batch.
type BatchOutcome = Result<BatchResult>;

/// The indexes of a batch's items within the call, and the items that were rejected during preparation.
struct BatchMeta {
    item_indexes: Vec<u64>,
    rejections: Vec<(u64, Error)>,
    item_count: u64,
    /// Size of the documents.
    document_bytes: usize,
    /// Approximate memory of the batch.
    memory_bytes: usize,
    reservation: MemoryReservation,
    /// Whether the source paused after these items.
    ends_in_pause: bool,
    /// Whether its last item has got no memory, which ends the call.
    is_refused_memory: bool,
}

impl BatchMeta {
    /// Whether the batch has to be committed before the next one is read: its source has paused, or memory is
    /// short.
    fn must_finish_first(&self) -> bool {
        self.ends_in_pause || self.is_refused_memory || self.reservation.is_scarce()
    }

    /// True if an item that was rejected during preparation ends the call.
    fn has_fatal_rejection(&self, skip_policy: SkipPolicy) -> bool {
        self.rejections.iter().any(|(_, error)| skip_policy.should_stop_at(error))
    }
}

/// A bulk insert in progress.
struct BulkInsert<'a> {
    target: CollectionRef<'a>,
    view: CollectionView,
    options: BulkInsertOptions,
    items_read: u64,
    /// The result so far.
    result: BulkResult,
    /// Number of items processed.
    items_done: u64,
    /// Whether the batch that has ended the call has stored some of its items.
    has_partial_batch: bool,
}

impl<'a> BulkInsert<'a> {
    /// Starts with an empty result.
    fn new(target: CollectionRef<'a>, view: CollectionView, options: BulkInsertOptions) -> Self {
        BulkInsert {
            target,
            view,
            options,
            items_read: 0,
            result: BulkResult::default(),
            items_done: 0,
            has_partial_batch: false,
        }
    }

    /// Inserts all `items`, or those before the batch that fails.
    fn insert_all(
        &mut self,
        items: &mut dyn Iterator<Item = BulkInput>,
        on_commit: OnBatchCommitted<'_>,
    ) -> Result<()> {
        let host = &self.target.database.shard.env.host;
        let can_use_threads = host.background_mode == BackgroundMode::Threads;
        while let Some(first) = self.read_batch(items) {
            // Threads are only worth their start if the second batch follows at once.
            if can_use_threads
                && !first.1.must_finish_first()
                && let Some(second) = self.read_batch(items)
            {
                return self.insert_pipelined(&mut [first, second].into_iter(), items, on_commit);
            }
            let (batch, meta) = first;
            if meta.item_count > 0 {
                supervision::check_caller_rights()
                    .map_err(|error| error.with_bulk_stop_and_remark(self.progress_so_far()))?;
                let outcome = self.commit(batch);
                self.record_outcome(meta, outcome)?;
                on_commit(self.items_done, &self.result);
            }
        }
        Ok(())
    }

    /// Reads the next batch, determines its keys, and does all work that needs no lock. A batch ends after
    /// the chosen number of items, at half of the maximum size in bytes, or when the source pauses. It is
    /// empty if the source pauses after a full batch. Returns `None` after the last item.
    fn read_batch(
        &mut self,
        items: &mut dyn Iterator<Item = BulkInput>,
    ) -> Option<(PreparedBatch, BatchMeta)> {
        let target = self.target;
        let collection = self.view.collection.clone();
        let batch_size = self.options.batch.max(1);
        let capacity = items.size_hint().1.unwrap_or(usize::MAX).min(batch_size).min(4096);
        let item_indexes = Vec::with_capacity(capacity);
        let rejections = Vec::new();
        let mut meta = BatchMeta {
            item_indexes,
            rejections,
            item_count: 0,
            document_bytes: 0,
            memory_bytes: 0,
            reservation: MemoryReservation::default(),
            ends_in_pause: false,
            is_refused_memory: false,
        };
        let mut encoder =
            BulkEncoder::new(&target.database.shard, &collection, target.actor.clone(), capacity);
        while meta.item_count < batch_size as u64
            && meta.document_bytes < BATCH_BYTES_MAX / 2
            && let Some(next) = items.next()
        {
            let BulkInput::Item(item) = next else {
                meta.ends_in_pause = true;
                break;
            };
            let index = self.items_read + meta.item_count;
            meta.item_count += 1;
            meta.document_bytes += item.document.len_bytes();
            match target.assign_key(&self.view, item) {
                Ok(item) => {
                    meta.memory_bytes += item.size_bytes() + RECORD_OVERHEAD_BYTES;
                    if let Err(error) = meta.reservation.grow_to(meta.memory_bytes as u64) {
                        meta.rejections.push((index, error));
                        meta.is_refused_memory = true;
                        break;
                    }
                    encoder.add(item);
                    meta.item_indexes.push(index);
                }
                Err(error) => meta.rejections.push((index, error)),
            }
        }
        self.items_read += meta.item_count;
        if self.options.skip_policy.on_error == OnError::Stop && !meta.rejections.is_empty() {
            // Nothing of this batch will be written.
            encoder.clear();
            meta.item_indexes.clear();
        }
        (meta.item_count > 0 || meta.ends_in_pause).then(|| (encoder.finish(), meta))
    }

    /// Commits a prepared batch.
    fn commit(&self, batch: PreparedBatch) -> BatchOutcome {
        commit(self.target, &self.view, batch, self.options.skip_policy)
    }

    /// Adds the result of a batch to the total. Returns an error if it ends the call.
    fn record_outcome(&mut self, meta: BatchMeta, outcome: BatchOutcome) -> Result<()> {
        let BatchResult { first_seq, count, rejected } =
            outcome.map_err(|error| error.with_bulk_stop_and_remark(self.progress_so_far()))?;
        if count > 0 {
            self.result.inserted += count;
            self.result.first_seq.get_or_insert(first_seq);
            self.result.last_seq = Some(first_seq + count - 1);
        }
        let item_index = |rejected: &RejectedItem| meta.item_indexes[rejected.index as usize];
        let rejected = rejected.into_iter().map(|rejected| (item_index(&rejected), rejected.error));
        let mut rejections: Vec<(u64, Error)> = rejected.chain(meta.rejections).collect();
        rejections.size_optimized_sort_by_key(|(index, _)| *index);
        for (index, error) in rejections {
            self.record_rejection(index, error)
                .inspect_err(|_| self.has_partial_batch = count > 0)?;
        }
        self.items_done += meta.item_count;
        Ok(())
    }

    /// Inserts batches on three threads, see the description of this module.
    fn insert_pipelined(
        &mut self,
        first_batches: &mut dyn Iterator<Item = (PreparedBatch, BatchMeta)>,
        items: &mut dyn Iterator<Item = BulkInput>,
        on_commit: &mut dyn FnMut(u64, &BulkResult),
    ) -> Result<()> {
        let target = self.target;
        let view = self.view.clone();
        let skip_policy = self.options.skip_policy;
        std::thread::scope(|scope| {
            // Start the two threads that check and commit.
            let (batch_sender, batch_receiver) = mpsc::channel::<PreparedBatch>();
            let (outcome_sender, outcomes) = mpsc::channel::<BatchOutcome>();
            let pipeline =
                Arc::new(BulkPipeline::new(&target.database.shard, batch_receiver, outcome_sender));
            for _ in 0..2 {
                let name = "blockdb-bulk";
                let enclosing_transactions = EnclosingTransactions::current();
                let pipeline = pipeline.clone();
                let view = &view;
                let work = move || {
                    enclosing_transactions.run_within(|| pipeline.run(target, view, skip_policy))
                };
                let spawn_result = Builder::new().name(name.to_owned()).spawn_scoped(scope, work);
                spawn_result.map_err(|cause| spawn_error(name, &cause))?;
            }
            // Only the threads keep the other ends of the channels, so the channels close with them.
            drop(pipeline);
            // Prepare batches on this thread, and collect their results in order.
            let mut in_flight = VecDeque::new();
            while let Some((batch, meta)) = first_batches.next().or_else(|| self.read_batch(items))
            {
                if in_flight
                    .back()
                    .is_some_and(|last: &BatchMeta| last.has_fatal_rejection(skip_policy))
                {
                    break;
                }
                if meta.item_count == 0 {
                    self.read_results(&mut in_flight, 0, &outcomes, on_commit)?;
                    continue;
                }
                // The caller may have lost its rights since the beginning, for example because its token was revoked.
                if let Err(error) = supervision::check_caller_rights() {
                    self.read_results(&mut in_flight, 0, &outcomes, on_commit)?;
                    return Err(error.with_bulk_stop_and_remark(self.progress_so_far()));
                }
                let must_finish_first = meta.must_finish_first();
                if batch_sender.send(batch).is_err() {
                    // A batch has ended the call. Its error is among the results that are read here.
                    self.read_results(&mut in_flight, 0, &outcomes, on_commit)?;
                    return Err(worker_lost_error());
                }
                in_flight.push_back(meta);
                // The next items may come from a client that waits for these results before it sends more.
                let may_input_block = items.size_hint().0 < self.options.batch.max(1);
                let in_flight_limit = match (must_finish_first, may_input_block) {
                    (true, _) => 0,
                    (false, true) => 1,
                    (false, false) => in_flight_max(&in_flight),
                };
                self.read_results(&mut in_flight, in_flight_limit, &outcomes, on_commit)?;
            }
            self.read_results(&mut in_flight, 0, &outcomes, on_commit)
        })
    }

    /// Reads the available results. Waits for more until at most `in_flight_limit` batches are in flight.
    fn read_results(
        &mut self,
        in_flight: &mut VecDeque<BatchMeta>,
        in_flight_limit: usize,
        outcomes: &mpsc::Receiver<BatchOutcome>,
        on_commit: &mut dyn FnMut(u64, &BulkResult),
    ) -> Result<()> {
        loop {
            let outcome = match in_flight.len() > in_flight_limit {
                true => match outcomes.recv_timeout(CPU_PERMIT_HOLD_MAX) {
                    Err(RecvTimeoutError::Timeout) => {
                        // The commit may wait for the locks of an operation that waits for a permit.
                        supervision::release_cpu_permit();
                        outcomes.recv().map_err(|_| worker_lost_error())?
                    }
                    outcome => outcome.map_err(|_| worker_lost_error())?,
                },
                false => match outcomes.try_recv() {
                    Ok(outcome) => outcome,
                    Err(_) => return Ok(()),
                },
            };
            let meta = in_flight.pop_front().expect("each result belongs to a batch");
            self.record_outcome(meta, outcome)?;
            on_commit(self.items_done, &self.result);
        }
    }

    fn record_rejection(&mut self, index: u64, error: Error) -> Result<()> {
        if self.options.skip_policy.should_stop_at(&error) {
            return Err(error.with_bulk_stop_and_remark(BulkStop {
                item: Some(index),
                ..self.progress_so_far()
            }));
        }
        let is_identical = error.reason() == Some(Reason::IdenticalDocument);
        let cause = if is_identical { BulkCause::IDENTICAL } else { error.code().as_str() };
        self.result.add_rejected(cause, 1);
        if self.result.errors.len() < BULK_ERRORS_MAX
            && !self.options.skip_policy.is_already_stored(&error)
        {
            self.result.errors.push(BulkError::new(index, &error));
        }
        Ok(())
    }

    fn progress_so_far(&self) -> BulkStop {
        BulkStop { item: None, inserted: self.result.inserted }
    }
}

/// The number of batches that may stay in flight while the next one is read: as many of the newest ones as
/// the limits allow.
fn in_flight_max(in_flight: &VecDeque<BatchMeta>) -> usize {
    let mut bytes = 0;
    let newest = in_flight.iter().rev().take_while(|meta| {
        bytes += meta.memory_bytes;
        bytes <= IN_FLIGHT_BYTES_MAX
    });
    newest.count().clamp(1, IN_FLIGHT_BATCHES_MAX)
}

fn commit(
    target: CollectionRef<'_>,
    view: &CollectionView,
    batch: PreparedBatch,
    skip_policy: SkipPolicy,
) -> BatchOutcome {
    let shard = &target.database.shard;
    let locks = &target.database.locks;
    target.with_stats(view, CountedOp::Insert, || {
        let checked = transaction::check_batch(shard, locks, view, batch, skip_policy)?;
        Ok(checked.commit(shard)?.swap_remove(0))
    })
}

/// The threads that insert batches ended without a result, because one of them panicked.
fn worker_lost_error() -> Error {
    Error::new(Code::Internal, "the thread that commits batches ended early")
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
