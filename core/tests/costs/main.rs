//! Measures what a database costs its process.

mod idle;
mod write_amplification;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Waits until no other test runs, because each test measures the whole process.
fn run_exclusively() -> MutexGuard<'static, ()> {
    static TEST_MUTEX: Mutex<()> = Mutex::new(());
    TEST_MUTEX.lock().unwrap_or_else(PoisonError::into_inner)
}
