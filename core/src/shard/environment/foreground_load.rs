//! Estimates whether clients keep the databases of a process busy, so that optional work can use idle time. Each
//! write and each query adds some busy time. So a few records in a second leave most of the time idle, and a steady
//! stream leaves none.

use crate::host::locks::Mutex;

/// The busy time for each written leaf. 500 leaves in a second leave no idle time.
const LEAF_BUSY_US: u64 = 2_000;
/// The busy time after a query that reads a range of the ledger.
const QUERY_BUSY_US: u64 = 250_000;
/// Busy time ends at most this long after the last activity. It bridges the default interval between two blocks.
const BUSY_US_MAX: u64 = 1_500_000;

/// The load of a shard, or of all shards that share their workers.
#[derive(Debug, Default)]
pub struct ForegroundLoad(Mutex<Deadlines>);

/// In monotonic microseconds.
#[derive(Debug, Default)]
struct Deadlines {
    busy_until_us: u64,
    /// The end of the last pause that a shard has reserved.
    paused_until_us: u64,
}

impl ForegroundLoad {
    /// Records a new block.
    pub fn record_leaves(&self, now_us: u64, leaf_count: u64) {
        self.add_busy_time(now_us, leaf_count * LEAF_BUSY_US);
    }

    /// Records the end of a query.
    pub fn record_query(&self, now_us: u64) {
        self.add_busy_time(now_us, QUERY_BUSY_US);
    }

    fn add_busy_time(&self, now_us: u64, busy_us: u64) {
        let mut deadlines = self.0.lock();
        let until_us = deadlines.busy_until_us.max(now_us) + busy_us;
        deadlines.busy_until_us = until_us.min(now_us + BUSY_US_MAX);
    }

    /// When the idle time begins if nothing else happens.
    pub fn busy_until_us(&self) -> u64 {
        self.0.lock().busy_until_us
    }

    /// Returns the end of a pause of `pause_us`. Under load it begins after the pauses of the other shards, so that
    /// many shards together work no more than one.
    pub fn reserve_pause(&self, now_us: u64, pause_us: u64) -> u64 {
        let mut deadlines = self.0.lock();
        let is_busy = now_us < deadlines.busy_until_us;
        let start_us = if is_busy { deadlines.paused_until_us.max(now_us) } else { now_us };
        deadlines.paused_until_us = start_us + pause_us;
        deadlines.paused_until_us
    }
}
