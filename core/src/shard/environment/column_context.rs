//! What the columns of all collections of a shard share: their sizes, their files, and their queue.

use std::sync::Arc;

use crate::disk::pool::FilePool;
use crate::host::parallel::Workers;
use crate::host::{Clock, Host};
use crate::limits::{AGGREGATE_BYTES_MIN, AGGREGATE_MEMORY_DIVISOR};
use crate::lsm::BlockCache;
use crate::query::column::COLUMN_ROWS_MAX;
use crate::shard::environment::foreground_load::ForegroundLoad;
use crate::shard::environment::paced_queue::PacedQueue;
use crate::shard::environment::{EventCount, Tuning};

/// Under load, a pause takes this many times as long as the work before it, on a machine with two processors. Further
/// processors shorten it.
const PAUSE_FACTOR: u64 = 24;
/// The most memory for each row of a column that is being made.
pub(in crate::shard) const ROW_MEMORY_BYTES: u64 = 128;
/// The columns that are being made may use `1 / COLUMN_MEMORY_DIVISOR` of the memory budget.
pub(in crate::shard) const COLUMN_MEMORY_DIVISOR: u64 = 4;
/// A stripe has one row for this many bytes of a ledger segment. Tests make both small.
const SEGMENT_BYTES_PER_ROW: u64 = 128;
const STRIPE_ROWS_MIN: u64 = 16;
/// A worker of a query needs about this much memory, for the columns of a stripe and a batch of keys.
const WORKER_BYTES: u64 = 4 << 20;

/// What the columns of all collections of a shard share.
#[derive(Debug)]
pub struct ColumnContext {
    pub(in crate::shard) file_pool: Arc<FilePool>,
    pub(in crate::shard) cache: Arc<BlockCache>,
    pub(in crate::shard) clock: Arc<dyn Clock>,
    /// The number of leaves in a stripe.
    pub(in crate::shard) stripe_rows: u64,
    /// The threads that share the stripes of a query. The memory budget limits their number.
    pub(in crate::shard) workers: Workers,
    /// The memory for the groups of an aggregation, for all of these threads together.
    pub(in crate::shard) aggregation_bytes_max: u64,
    /// Ends the pauses of `queue` when clients are idle.
    pub(in crate::shard) load: Arc<ForegroundLoad>,
    /// The collections whose columns need a further step of background work.
    pub queue: PacedQueue,
}

impl ColumnContext {
    pub(in crate::shard) fn new(
        pool: Arc<FilePool>,
        cache: Arc<BlockCache>,
        host: &Host,
        tuning: &Tuning,
        load: Arc<ForegroundLoad>,
        work_signal: Option<Arc<EventCount>>,
    ) -> Self {
        let rows_in_budget = tuning.memory_bytes / COLUMN_MEMORY_DIVISOR / ROW_MEMORY_BYTES;
        let stripe_rows = rows_in_budget.min(tuning.ledger_segment_bytes / SEGMENT_BYTES_PER_ROW);
        let stripe_rows = 1 << stripe_rows.clamp(STRIPE_ROWS_MIN, COLUMN_ROWS_MAX).ilog2();
        let aggregation_bytes_max =
            AGGREGATE_BYTES_MIN.max(tuning.memory_bytes / AGGREGATE_MEMORY_DIVISOR);
        let other_processors = Workers::for_host(host).count().saturating_sub(1).max(1);
        let pause_factor = (PAUSE_FACTOR / other_processors as u64).max(1);
        ColumnContext {
            file_pool: pool,
            cache,
            clock: host.clock.clone(),
            stripe_rows,
            workers: Workers::for_host(host)
                .at_most((aggregation_bytes_max / WORKER_BYTES) as usize),
            aggregation_bytes_max,
            queue: PacedQueue::new(
                host.clock.clone(),
                pause_factor,
                Some(load.clone()),
                work_signal,
            ),
            load,
        }
    }
}
