//! Outcomes of recent interactive transactions, for clients that got no response to a commit. A client that repeated a
//! committed transaction would write everything twice.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, PoisonError};

use blockdb::TransactionState;
use blockdb::api::transaction::WriteOrder;

/// Number of outcomes that are kept. The oldest are removed first.
const ENDINGS_MAX: usize = 100_000;
/// Number of writes whose order is kept, in all outcomes together. Each takes eight bytes.
const WRITES_MAX: usize = 2_000_000;

/// How a transaction has ended.
#[derive(Clone, Debug)]
pub struct Ending {
    /// `None` if its commit has an unknown outcome. Then only the log knows.
    pub state: Option<TransactionState>,
    /// The order of its writes, which the stored result of its commit lacks.
    pub order: WriteOrder,
}

/// Outcomes by transaction.
#[derive(Debug, Default)]
pub struct Endings {
    /// `note` adds an outcome and evicts the oldest ones under this lock.
    known: Mutex<Known>,
}

/// The remembered outcomes, guarded by `Endings::known`.
#[derive(Debug, Default)]
struct Known {
    /// The outcomes. A later one of the same transaction replaces the earlier one.
    by_id: HashMap<String, Ending>,
    /// The keys of `by_id`, in the order in which they are evicted.
    oldest_first: VecDeque<String>,
    /// The number of writes in the orders of `by_id`.
    writes: usize,
}

impl Endings {
    /// Remembers how the transaction `id` has ended.
    pub fn note(&self, id: &str, mut ending: Ending) {
        if ending.order.mixed_writes() == 0 {
            ending.order = WriteOrder::default();
        }
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.writes += ending.order.mixed_writes();
        match known.by_id.insert(id.to_owned(), ending) {
            Some(earlier) => known.writes -= earlier.order.mixed_writes(),
            None => known.oldest_first.push_back(id.to_owned()),
        }
        while (known.oldest_first.len() > ENDINGS_MAX || known.writes > WRITES_MAX)
            && let Some(oldest) = known.oldest_first.pop_front()
        {
            known.writes -= known.by_id.remove(&oldest).map_or(0, |it| it.order.mixed_writes());
        }
    }

    /// How the transaction `id` has ended, if this is still known.
    pub fn of(&self, id: &str) -> Option<Ending> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.by_id.get(id).cloned()
    }
}
