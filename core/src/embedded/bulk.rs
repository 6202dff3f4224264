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

mod stages;

use std::collections::VecDeque;
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, mpsc};
use std::thread::Builder;
use std::time::Duration;

use self::stages::Stages;
use crate::api::engine::Committed;
use crate::api::incoming::{BulkRules, Incoming};
use crate::api::results::{BulkCause, BulkError, BulkResult};
use crate::embedded::target::Target;
use crate::error::{BulkStop, Code, Error, Reason, Result};
use crate::host::Background;
use crate::host::supervision::{self, LargeMemory};
use crate::host::threads::not_started;
use crate::limits::BATCH_BYTES_MAX;
use crate::shard::operations::Counted;
use crate::shard::state::View;
use crate::sorting::ColdSort;
use crate::transaction::locks::Running;
use crate::transaction::{self, BatchResult, Draft, OnError, PreparedBatch, Rejected, Skipping};

/// Number of errors that a bulk insert reports in detail. Further errors are only counted.
const BULK_ERRORS_MAX: usize = 100;
/// Number of batches that may be in flight when the next one is begun. While some of them are committed
/// together, the caller's thread prepares as many others.
const BATCHES_AHEAD_MAX: usize = 16;
/// Memory of the batches that may be in flight when the next one is begun. One batch is always allowed.
const AHEAD_BYTES_MAX: usize = 4 << 20;
/// How long the caller keeps its permit (`host/supervision.rs`) while it waits for a commit, which needs a processor
/// too. Most commits take less.
const COMMIT_MAX: Duration = Duration::from_millis(20);
/// Approximate memory of a record that is not committed yet, without its key and document.
const RECORD_BYTES: usize = 128;

/// Inserts items in batches. Each batch is committed atomically.
pub fn insert_many(
    target: Target<'_>,
    items: &mut dyn Iterator<Item = Incoming>,
    options: BulkRules,
    committed: Committed<'_>,
) -> Result<BulkResult> {
    let view = target.writable()?;
    // Some iterators return further items after their end. These do not belong to the call.
    let items = &mut items.fuse();
    let mut bulk = Bulk::new(target, view, options);
    let has_threads = target.database.shard.env.host.background == Background::Threads;
    while let Some(first) = bulk.read(items) {
        // Threads are only worth their start if the second batch follows at once.
        if has_threads
            && !first.1.end_in_pause
            && let Some(second) = bulk.read(items)
        {
            let mut begun = [first, second].into_iter();
            bulk.insert_side_by_side(&mut begun, items, committed)?;
            return Ok(bulk.result);
        }
        let (batch, places) = first;
        if places.count > 0 {
            supervision::check_rights().map_err(|error| error.note(bulk.before()))?;
            let outcome = bulk.commit(batch);
            bulk.settle(places, outcome)?;
            committed(bulk.done, &bulk.result);
        }
    }
    Ok(bulk.result)
}

/// The result of a batch.
type Outcome = Result<BatchResult>;

/// The indexes of a batch's items within the call, and the items that were rejected during preparation.
struct Places {
    indexes: Vec<u64>,
    refused: Vec<(u64, Error)>,
    count: u64,
    /// Size of the documents.
    bytes: usize,
    /// Approximate memory of the batch.
    memory_bytes: usize,
    memory: LargeMemory,
    /// Whether the source paused after these items.
    end_in_pause: bool,
}

impl Places {
    /// True if an item that was rejected during preparation ends the call.
    fn end_the_call(&self, skipping: Skipping) -> bool {
        self.refused.iter().any(|(_, error)| skipping.stops_at(error))
    }
}

/// A bulk insert in progress.
struct Bulk<'a> {
    target: Target<'a>,
    view: View,
    options: BulkRules,
    taken: u64,
    /// The result so far.
    result: BulkResult,
    /// Number of items processed.
    done: u64,
}

impl<'a> Bulk<'a> {
    /// Starts with an empty result.
    fn new(target: Target<'a>, view: View, options: BulkRules) -> Self {
        Bulk { target, view, options, taken: 0, result: BulkResult::default(), done: 0 }
    }

    /// Reads the next batch, determines its keys, and does all work that needs no lock. A batch ends after
    /// the chosen number of items, at half of the maximum size in bytes, or when the source pauses. It is
    /// empty if the source pauses after a full batch. Returns `None` after the last item.
    fn read(
        &mut self,
        items: &mut dyn Iterator<Item = Incoming>,
    ) -> Option<(PreparedBatch, Places)> {
        let target = self.target;
        let collection = self.view.collection.clone();
        let size = self.options.batch.max(1);
        let expected = items.size_hint().1.unwrap_or(usize::MAX).min(size).min(4096);
        let indexes = Vec::with_capacity(expected);
        let refused = Vec::new();
        let mut places = Places {
            indexes,
            refused,
            count: 0,
            bytes: 0,
            memory_bytes: 0,
            memory: LargeMemory::default(),
            end_in_pause: false,
        };
        let mut draft =
            Draft::new(&target.database.shard, &collection, target.actor.clone(), expected);
        while places.count < size as u64
            && places.bytes < BATCH_BYTES_MAX / 2
            && let Some(next) = items.next()
        {
            let Incoming::Item(item) = next else {
                places.end_in_pause = true;
                break;
            };
            let index = self.taken + places.count;
            places.count += 1;
            places.bytes += item.document.len_bytes();
            match target.item(&self.view, item) {
                Ok(item) => {
                    places.memory_bytes += item.bytes() + RECORD_BYTES;
                    draft.add(item);
                    places.indexes.push(index);
                    if let Err(error) = places.memory.grow_to(places.memory_bytes as u64) {
                        places.refused.push((index, error));
                    }
                }
                Err(error) => places.refused.push((index, error)),
            }
        }
        self.taken += places.count;
        if self.options.skipping.on_error == OnError::Stop && !places.refused.is_empty() {
            // Nothing of this batch will be written.
            draft.clear();
            places.indexes.clear();
        }
        (places.count > 0 || places.end_in_pause).then(|| (draft.finish(), places))
    }

    /// Commits a prepared batch.
    fn commit(&self, batch: PreparedBatch) -> Outcome {
        commit(self.target, &self.view, batch, self.options.skipping)
    }

    /// Adds the result of a batch to the total. Returns an error if it ends the call.
    fn settle(&mut self, places: Places, outcome: Outcome) -> Result<()> {
        let BatchResult { first_seq, count, rejected } =
            outcome.map_err(|error| error.ending_bulk(self.before()))?;
        if count > 0 {
            self.result.inserted += count;
            self.result.first_seq.get_or_insert(first_seq);
            self.result.last_seq = Some(first_seq + count - 1);
        }
        let at = |rejected: &Rejected| places.indexes[rejected.index as usize];
        let rejected = rejected.into_iter().map(|rejected| (at(&rejected), rejected.error));
        let mut refused: Vec<(u64, Error)> = rejected.chain(places.refused).collect();
        refused.cold_sort_by_key(|(index, _)| *index);
        for (index, error) in refused {
            self.refuse(index, error)?;
        }
        self.done += places.count;
        Ok(())
    }

    /// Inserts batches on three threads, see the description of this module.
    fn insert_side_by_side(
        &mut self,
        begun: &mut dyn Iterator<Item = (PreparedBatch, Places)>,
        items: &mut dyn Iterator<Item = Incoming>,
        committed: &mut dyn FnMut(u64, &BulkResult),
    ) -> Result<()> {
        let target = self.target;
        let view = self.view.clone();
        let skipping = self.options.skipping;
        std::thread::scope(|scope| {
            // Start the two threads that check and commit.
            let (give, take) = mpsc::channel::<PreparedBatch>();
            let (answer, outcomes) = mpsc::channel::<Outcome>();
            let stages = Arc::new(Stages::new(&target.database.shard, take, answer));
            for _ in 0..2 {
                let name = "blockdb-bulk";
                let running = Running::here();
                let stages = stages.clone();
                let view = &view;
                let work = move || running.within(|| stages.run(target, view, skipping));
                let started = Builder::new().name(name.to_owned()).spawn_scoped(scope, work);
                started.map_err(|cause| not_started(name, &cause))?;
            }
            // Only the threads keep the other ends of the channels, so the channels close with them.
            drop(stages);
            // Prepare batches on this thread, and collect their results in order.
            let mut under_way = VecDeque::new();
            while let Some((batch, places)) = begun.next().or_else(|| self.read(items)) {
                if under_way.back().is_some_and(|last: &Places| last.end_the_call(skipping)) {
                    break;
                }
                if places.count == 0 {
                    self.read_results(&mut under_way, 0, &outcomes, committed)?;
                    continue;
                }
                // The caller may have lost its rights since the beginning, for example because its token was revoked.
                if let Err(error) = supervision::check_rights() {
                    self.read_results(&mut under_way, 0, &outcomes, committed)?;
                    return Err(error.ending_bulk(self.before()));
                }
                let is_paused = places.end_in_pause;
                if give.send(batch).is_err() {
                    // A batch has ended the call. Its error is among the results that are read here.
                    self.read_results(&mut under_way, 0, &outcomes, committed)?;
                    return Err(lost());
                }
                under_way.push_back(places);
                // The next items may come from a client that waits for these results before it sends more.
                let may_block = items.size_hint().0 < self.options.batch.max(1);
                let ahead = match (is_paused, may_block) {
                    (true, _) => 0,
                    (false, true) => 1,
                    (false, false) => ahead_max(&under_way),
                };
                self.read_results(&mut under_way, ahead, &outcomes, committed)?;
            }
            self.read_results(&mut under_way, 0, &outcomes, committed)
        })
    }

    /// Reads the available results. Waits for more until at most `ahead` batches are in flight.
    fn read_results(
        &mut self,
        under_way: &mut VecDeque<Places>,
        ahead: usize,
        outcomes: &mpsc::Receiver<Outcome>,
        committed: &mut dyn FnMut(u64, &BulkResult),
    ) -> Result<()> {
        loop {
            let outcome = match under_way.len() > ahead {
                true => match outcomes.recv_timeout(COMMIT_MAX) {
                    Err(RecvTimeoutError::Timeout) => {
                        // The commit may wait for the locks of an operation that waits for a permit.
                        supervision::rest();
                        outcomes.recv().map_err(|_| lost())?
                    }
                    outcome => outcome.map_err(|_| lost())?,
                },
                false => match outcomes.try_recv() {
                    Ok(outcome) => outcome,
                    Err(_) => return Ok(()),
                },
            };
            let places = under_way.pop_front().expect("each result belongs to a batch");
            self.settle(places, outcome)?;
            committed(self.done, &self.result);
        }
    }

    fn refuse(&mut self, index: u64, error: Error) -> Result<()> {
        if self.options.skipping.stops_at(&error) {
            return Err(error.ending_bulk(BulkStop { item: Some(index), ..self.before() }));
        }
        let is_identical = error.reason() == Some(Reason::IdenticalDocument);
        let cause = if is_identical { BulkCause::IDENTICAL } else { error.code().as_str() };
        self.result.add_rejected(cause, 1);
        if self.result.errors.len() < BULK_ERRORS_MAX && !self.options.skipping.passes(&error) {
            self.result.errors.push(BulkError::new(index, &error));
        }
        Ok(())
    }

    fn before(&self) -> BulkStop {
        BulkStop { item: None, inserted: self.result.inserted }
    }
}

/// The number of batches that may stay in flight while the next one is read: as many of the newest ones as
/// the limits allow.
fn ahead_max(under_way: &VecDeque<Places>) -> usize {
    let mut bytes = 0;
    let newest = under_way.iter().rev().take_while(|places| {
        bytes += places.memory_bytes;
        bytes <= AHEAD_BYTES_MAX
    });
    newest.count().clamp(1, BATCHES_AHEAD_MAX)
}

fn commit(target: Target<'_>, view: &View, batch: PreparedBatch, skipping: Skipping) -> Outcome {
    let shard = &target.database.shard;
    let locks = &target.database.locks;
    target.counted(view, Counted::Insert, || {
        let checked = transaction::check_batch(shard, locks, view, batch, skipping)?;
        Ok(checked.commit(shard)?.swap_remove(0))
    })
}

/// The threads that insert batches ended without a result, because one of them panicked.
fn lost() -> Error {
    Error::new(Code::Internal, "the thread that commits batches ended early")
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests;
