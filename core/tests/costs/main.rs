//! Measures what a database costs its process.

mod idle;
mod written;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Waits until no other test runs, because each test measures the whole process.
fn alone() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}
