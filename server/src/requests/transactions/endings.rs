//! Outcomes of recent interactive transactions, for clients that got no answer to a commit. A client that repeated a
//! committed transaction would write everything twice.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, PoisonError};

/// Number of outcomes that are kept. The oldest are removed first.
const ENDINGS_MAX: usize = 100_000;

/// Outcomes by transaction.
#[derive(Debug, Default)]
pub struct Endings {
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    by_id: HashMap<String, &'static str>,
    oldest_first: VecDeque<String>,
}

impl Endings {
    /// Remembers that the transaction `id` ended in `state`.
    pub fn note(&self, id: &str, state: &'static str) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if known.by_id.insert(id.to_owned(), state).is_some() {
            return;
        }
        known.oldest_first.push_back(id.to_owned());
        if known.oldest_first.len() > ENDINGS_MAX
            && let Some(oldest) = known.oldest_first.pop_front()
        {
            known.by_id.remove(&oldest);
        }
    }

    /// The outcome of the transaction `id`, if it is still known.
    pub fn of(&self, id: &str) -> Option<&'static str> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.by_id.get(id).copied()
    }
}
