//! Runs jobs on two threads.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;

/// Jobs that run at the same time. Most of them are programs that use two processors, but not all the time.
const THREAD_COUNT: usize = 2;

/// Runs `job` for all items, two at a time. Returns the results in the order of the items.
pub fn parallel_map<T: Sync, R: Send>(
    items: &[T],
    job: impl Fn(&T) -> anyhow::Result<R> + Sync,
) -> anyhow::Result<Vec<R>> {
    let next_index = AtomicUsize::new(0);
    let results = Mutex::new(BTreeMap::new());
    thread::scope(|scope| {
        for _ in 0..THREAD_COUNT {
            scope.spawn(|| {
                loop {
                    let index = next_index.fetch_add(1, Ordering::Relaxed);
                    let Some(item) = items.get(index) else { break };
                    let result = job(item);
                    results.lock().unwrap_or_else(PoisonError::into_inner).insert(index, result);
                }
            });
        }
    });
    results.into_inner().unwrap_or_else(PoisonError::into_inner).into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::bail;
    use blockdb_test_support::wait;

    #[test]
    fn results_have_the_order_of_the_items() {
        let items: Vec<u64> = (0..20).rev().collect();
        let finished_count = AtomicUsize::new(0);
        let results = parallel_map(&items, |item| {
            if *item == items[0] {
                let others = items.len() - 1;
                wait::until("all other jobs have ended", || {
                    finished_count.load(Ordering::SeqCst) == others
                });
            }
            finished_count.fetch_add(1, Ordering::SeqCst);
            Ok(*item)
        });
        assert_eq!(results.unwrap(), items);
        let failed = parallel_map(&items, |item| match item {
            7 => bail!("seven"),
            _ => Ok(()),
        });
        assert!(failed.is_err());
    }
}
