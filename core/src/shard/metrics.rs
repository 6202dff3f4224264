//! Counters of the operations on a collection and of the time they took. They are atomics that any thread may read at
//! any time. They are stored with each restart point and at close. So they survive a restart, but a crash loses what
//! was counted after the last restart point.

use std::sync::OnceLock;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::host::Clock;
use crate::host::striped_counter::StripedCounter;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};

/// Only every 16th call is timed, because reading the clock costs a tenth of a cached read.
const TIMING_SAMPLE_INTERVAL: u64 = 16;

/// Kinds of counted operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CountedOp {
    /// Insert calls. A batch of a bulk insert counts as one.
    Insert,
    /// Calls that append a revision.
    Put,
    /// Reads of a single key.
    Get,
    /// Scans by key.
    Scan,
    /// Queries.
    Find,
}

impl CountedOp {
    /// All kinds, in the order in which they are stored.
    pub const ALL: [CountedOp; 5] =
        [CountedOp::Insert, CountedOp::Put, CountedOp::Get, CountedOp::Scan, CountedOp::Find];

    /// Returns the name used in statistics.
    pub fn as_str(self) -> &'static str {
        match self {
            CountedOp::Insert => "insert",
            CountedOp::Put => "put",
            CountedOp::Get => "get",
            CountedOp::Scan => "scan",
            CountedOp::Find => "find",
        }
    }
}

/// Number of counted values per collection.
const OPERATION_COUNTER_COUNT: usize = 2 * CountedOp::ALL.len() + 2;
/// Number of stored values per collection: the counted ones, and those of [`ScrubProgress`].
pub const STORED_COUNTER_COUNT: usize = OPERATION_COUNTER_COUNT + 4;

/// How far the regular verification of a collection has come. It reads a part of the collection at a time. A pass ends
/// with the blocks that existed when it began, so that it also ends if the collection grows faster than it is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubProgress {
    /// Since when the collection has not been verified completely, in milliseconds since the epoch: the beginning of
    /// the last complete pass. 0 if this is unknown.
    pub last_complete_start_ms: u64,
    /// When the current pass began.
    pub started_ms: u64,
    /// The next block to verify.
    pub next_block: u64,
    /// The first block that does not belong to the current pass. 0 if there is no current pass.
    pub end_block: u64,
}

/// Counters of one collection.
#[derive(Debug, Default)]
pub struct OperationCounters {
    /// For each `CountedOp`, the number of calls and their time in microseconds. The counts of
    /// accepted and rejected documents follow.
    counters: [AtomicU64; OPERATION_COUNTER_COUNT],
    /// The progress of the regular verification. It is stored with the counters, because a restart must not begin the
    /// verification again.
    pub scrub_progress: Mutex<ScrubProgress>,
    /// Reads of single keys since the database was opened. `counters` has the earlier ones. The first read creates
    /// this counter, because a large database has thousands of collections that are not read.
    get_count: OnceLock<Box<StripedCounter>>,
}

/// Counters of one kind of operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct OperationStats {
    /// Number of calls.
    pub count: u64,
    /// Total time in microseconds, estimated from one call in sixteen. Divide by `count` for the mean latency.
    pub total_us: u64,
}

/// Counters of one kind of internal work.
/// Each is updated on its own, so a reader can see them from different moments.
#[derive(Debug, Default)]
pub struct WorkMetric {
    /// How often the work has ended.
    count: AtomicU64,
    /// The sum of its durations.
    total_us: AtomicU64,
    /// The bytes that it has written.
    bytes: AtomicU64,
}

/// Counters of one kind of internal work, since the database was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct EffortStats {
    /// How often it was done.
    pub count: u64,
    /// Total time in microseconds.
    pub total_us: u64,
    /// Bytes written.
    pub bytes: u64,
}

/// Metrics of background work, and of the time callers had to wait for it.
#[derive(Debug, Default)]
pub struct ShardMetrics {
    /// Syncs of the log.
    pub log_syncs: WorkMetric,
    /// Memtables flushed to tables.
    pub flushes: WorkMetric,
    /// Compactions.
    pub compactions: WorkMetric,
    /// Writes that were blocked until background work had caught up.
    pub stalls: WorkMetric,
    /// Writes that were slowed down because compaction was late.
    pub slowdowns: WorkMetric,
    /// Batches that the replicas agreed on.
    pub raft_commits: WorkMetric,
}

impl WorkMetric {
    /// Counts work that began at `started_us` and ends now.
    pub fn record_since(&self, started_us: u64, clock: &dyn Clock) {
        self.count.fetch_add(1, Ordering::Relaxed);
        let elapsed_us = clock.monotonic_us().saturating_sub(started_us);
        self.total_us.fetch_add(elapsed_us, Ordering::Relaxed);
    }

    /// Adds to the number of written bytes.
    pub fn add_bytes(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the current values.
    pub fn stats(&self) -> EffortStats {
        EffortStats {
            count: self.count.load(Ordering::Relaxed),
            total_us: self.total_us.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
        }
    }
}

const ACCEPTED_INDEX: usize = 2 * CountedOp::ALL.len();
const REJECTED_INDEX: usize = ACCEPTED_INDEX + 1;

impl OperationCounters {
    /// Counts a call. Returns the current time if this call is to be timed.
    pub fn begin(&self, operation: CountedOp, clock: &dyn Clock) -> Option<u64> {
        let previous_count = match operation {
            CountedOp::Get => self.get_count.get_or_init(Box::default).increment(),
            _ => self.counters[2 * operation as usize].fetch_add(1, Ordering::Relaxed),
        };
        previous_count.is_multiple_of(TIMING_SAMPLE_INTERVAL).then(|| clock.monotonic_us())
    }

    /// Takes back [`OperationCounters::begin`] on the same thread, because the call runs again on another one.
    pub fn undo_begin(&self, operation: CountedOp) {
        match operation {
            CountedOp::Get => self.get_count.get_or_init(Box::default).decrement(),
            _ => _ = self.counters[2 * operation as usize].fetch_sub(1, Ordering::Relaxed),
        }
    }

    /// Counts a call without timing it, because most of its work is done when the results are read.
    pub fn count_untimed(&self, operation: CountedOp) {
        self.counters[2 * operation as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Adds the duration of a call, if [`OperationCounters::begin`] returned a start time.
    pub fn end(&self, operation: CountedOp, started_us: Option<u64>, clock: &dyn Clock) {
        if let Some(started_us) = started_us {
            let elapsed_us = clock.monotonic_us().saturating_sub(started_us);
            let index = 2 * operation as usize + 1;
            self.counters[index].fetch_add(elapsed_us * TIMING_SAMPLE_INTERVAL, Ordering::Relaxed);
        }
    }

    /// Counts a document that was accepted or rejected by the schema.
    pub fn record_validation(&self, is_valid: bool) {
        let index = if is_valid { ACCEPTED_INDEX } else { REJECTED_INDEX };
        self.counters[index].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the counters of one kind of operation.
    pub fn stats(&self, operation: CountedOp) -> OperationStats {
        let index = 2 * operation as usize;
        OperationStats { count: self.counter(index), total_us: self.counter(index + 1) }
    }

    fn counter(&self, index: usize) -> u64 {
        let get_count = self.get_count.get().filter(|_| index == 2 * CountedOp::Get as usize);
        self.counters[index].load(Ordering::Relaxed)
            + get_count.map_or(0, |get_count| get_count.total())
    }

    /// Returns how many documents the schema accepted, and how many it rejected.
    pub fn validation_counts(&self) -> (u64, u64) {
        let read = |index: usize| self.counters[index].load(Ordering::Relaxed);
        (read(ACCEPTED_INDEX), read(REJECTED_INDEX))
    }

    /// Returns all values, for storing them.
    pub fn to_array(&self) -> [u64; STORED_COUNTER_COUNT] {
        let scrub = *self.scrub_progress.lock();
        let scrub =
            [scrub.last_complete_start_ms, scrub.started_ms, scrub.next_block, scrub.end_block];
        std::array::from_fn(|index| match index.checked_sub(OPERATION_COUNTER_COUNT) {
            None => self.counter(index),
            Some(index) => scrub[index],
        })
    }

    /// Sets all values to stored ones. Must be called before the first operation.
    pub fn restore(&self, values: &[u64; STORED_COUNTER_COUNT]) {
        for (counter, value) in self.counters.iter().zip(values) {
            counter.store(*value, Ordering::Relaxed);
        }
        let [.., last_complete_start_ms, started_ms, next_block, end_block] = *values;
        *self.scrub_progress.lock() =
            ScrubProgress { last_complete_start_ms, started_ms, next_block, end_block };
    }
}
