//! The threads that check and commit the prepared batches of a bulk insert.

use std::collections::VecDeque;
use std::sync::mpsc;

use super::Outcome;
use crate::embedded::target::Target;
use crate::host::sync::Mutex;
use crate::shard::Shard;
use crate::shard::operations::Counted;
use crate::shard::state::View;
use crate::transaction::{self, PreparedBatch, Skipping};

/// Number of batches that are checked one by one after some could not be checked together. Their neighbours
/// often have the same reason, such as keys that exist already.
const ALONE_AFTER_REFUSAL: usize = 32;

/// The two stages in which prepared batches are inserted. A thread locks a stage while its batches are in it,
/// and enters the second stage before it leaves the first. So batches cannot overtake each other.
///
/// A batch is checked before the previous one is visible. This is correct, because the locks of the previous
/// batch are held until it is visible. A batch with one of its keys or unique values waits for them. The
/// previous batch itself waits for no lock any more, so the two cannot block each other.
pub(super) struct Stages {
    /// The batches to check. `None` after the last one, or if a thread has panicked.
    checking: Mutex<Option<Arrivals>>,
    /// Takes the results of commits. `None` after a batch that ended the call, or if a thread has panicked.
    committing: Mutex<Option<mpsc::Sender<Outcome>>>,
}

impl Stages {
    /// Takes batches from `prepared` and sends their results to `outcome_sender`, both in the order of the call.
    pub fn new(
        shard: &Shard,
        prepared: mpsc::Receiver<PreparedBatch>,
        answer: mpsc::Sender<Outcome>,
    ) -> Self {
        let arrivals = Arrivals {
            prepared,
            refused: VecDeque::new(),
            alone: 0,
            together_bytes_max: shard.env.tuning.log_segment_bytes as usize / 8,
        };
        Stages { checking: Mutex::new(Some(arrivals)), committing: Mutex::new(Some(answer)) }
    }

    /// Inserts batches until there are no more, or until one ends the call.
    pub fn run(&self, target: Target<'_>, view: &View, skipping: Skipping) {
        let database = target.database;
        let shard = &database.shard;
        let clock = &*database.shard.env.host.clock;
        let operations = &view.collection.operations;
        loop {
            // Lock and check the next group of batches.
            let mut checking = self.checking.lock();
            let Some(mut arrivals) = checking.take() else { return };
            let next = arrivals.next(|| operations.begin(Counted::Insert, clock));
            if next.is_empty() {
                return;
            }
            let (batches, begun_us): (Vec<_>, Vec<_>) = next.into_iter().unzip();
            let checked =
                transaction::check_batches(shard, &database.locks, view, batches, skipping);
            let checked = match checked {
                Ok(Ok(checked)) => Ok(checked),
                Ok(Err(refused)) => {
                    arrivals.refuse(refused.into_iter().zip(begun_us));
                    *checking = Some(arrivals);
                    continue;
                }
                Err(error) => Err(error),
            };
            // Enter the commit stage before leaving the check stage, so that the order is kept.
            let mut committing = self.committing.lock();
            *checking = Some(arrivals);
            drop(checking);
            let Some(answer) = committing.take() else { return };
            let committed = checked.and_then(|checked| checked.commit(shard));
            for begun_us in begun_us {
                operations.end(Counted::Insert, begun_us, clock);
            }
            let outcomes: Vec<Outcome> = match committed {
                Ok(results) => results.into_iter().map(Ok).collect(),
                // None of the batches was inserted. The first one ends the call.
                Err(error) => vec![Err(error)],
            };
            for outcome in outcomes {
                let is_last = is_last(&outcome, skipping);
                if answer.send(outcome).is_err() || is_last {
                    return;
                }
            }
            *committing = Some(answer);
        }
    }
}

/// True if a batch with this result ends the call.
fn is_last(outcome: &Outcome, skipping: Skipping) -> bool {
    match outcome {
        Ok(result) => result.rejected.iter().any(|rejected| skipping.stops_at(&rejected.error)),
        Err(_) => true,
    }
}

/// A prepared batch, and when its insert began, if it is timed.
type Arrival = (PreparedBatch, Option<u64>);

/// The batches that are not checked yet, in the order of the call.
struct Arrivals {
    /// Batches from the caller's thread.
    prepared: mpsc::Receiver<PreparedBatch>,
    /// Older batches that could not be checked together.
    refused: VecDeque<Arrival>,
    /// Number of prepared batches that are checked alone before others are checked together again.
    alone: usize,
    /// Size from which no further batch is added to those that are checked together. The limits of log and
    /// memory are checked before a commit, so one commit must not exceed them by much.
    together_bytes_max: usize,
}

impl Arrivals {
    /// Returns the batches that are checked next. Waits for the first one, and adds those that are already
    /// prepared. Returns an empty list after the last batch.
    fn next(&mut self, begin: impl Fn() -> Option<u64>) -> Vec<Arrival> {
        if let Some(refused) = self.refused.pop_front() {
            return vec![refused];
        }
        let Ok(first) = self.prepared.recv() else { return Vec::new() };
        let mut bytes = first.encoded_bytes();
        let mut next = vec![(first, begin())];
        if self.alone > 0 {
            self.alone -= 1;
            return next;
        }
        while bytes < self.together_bytes_max
            && let Ok(batch) = self.prepared.try_recv()
        {
            bytes += batch.encoded_bytes();
            next.push((batch, begin()));
        }
        next
    }

    /// Takes back batches that have to be checked one by one.
    fn refuse(&mut self, batches: impl Iterator<Item = Arrival>) {
        self.refused.extend(batches);
        self.alone = ALONE_AFTER_REFUSAL;
    }
}
