//! Outcomes of recent interactive transactions, for clients that got no response to a commit. A client that repeated a
//! committed transaction would write everything twice.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, PoisonError};

use blockdb::TransactionState;
use blockdb::api::transaction::WriteOrder;

/// Number of outcomes that are kept. The oldest are removed first.
const OUTCOMES_MAX: usize = 100_000;
/// Number of writes whose order is kept, in all outcomes together. Each takes eight bytes.
const WRITES_MAX: usize = 2_000_000;

/// How a transaction has ended.
#[derive(Clone, Debug)]
pub struct RecentOutcome {
    /// `None` if its commit has an unknown outcome. Then only the log knows.
    pub state: Option<TransactionState>,
    /// The order of its writes, which the stored result of its commit lacks.
    pub write_order: WriteOrder,
}

/// Outcomes by transaction.
#[derive(Debug, Default)]
pub struct RecentOutcomes {
    /// `record` adds an outcome and evicts the oldest ones under this lock.
    table: Mutex<OutcomeTable>,
}

/// The remembered outcomes, guarded by `RecentOutcomes::table`.
#[derive(Debug, Default)]
struct OutcomeTable {
    /// The outcomes. A later one of the same transaction replaces the earlier one.
    by_id: HashMap<String, RecentOutcome>,
    /// The keys of `by_id`, in the order in which they are evicted.
    oldest_first: VecDeque<String>,
    /// The number of writes in the orders of `by_id`.
    write_count: usize,
}

impl RecentOutcomes {
    /// Remembers how the transaction `id` has ended.
    pub fn record(&self, id: &str, mut outcome: RecentOutcome) {
        if outcome.write_order.interleaved_write_count() == 0 {
            outcome.write_order = WriteOrder::default();
        }
        let mut table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        table.write_count += outcome.write_order.interleaved_write_count();
        match table.by_id.insert(id.to_owned(), outcome) {
            Some(earlier) => table.write_count -= earlier.write_order.interleaved_write_count(),
            None => table.oldest_first.push_back(id.to_owned()),
        }
        while (table.oldest_first.len() > OUTCOMES_MAX || table.write_count > WRITES_MAX)
            && let Some(oldest) = table.oldest_first.pop_front()
        {
            table.write_count -= table
                .by_id
                .remove(&oldest)
                .map_or(0, |it| it.write_order.interleaved_write_count());
        }
    }

    /// How the transaction `id` has ended, if this is still known.
    pub fn get(&self, id: &str) -> Option<RecentOutcome> {
        let table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        table.by_id.get(id).cloned()
    }
}
