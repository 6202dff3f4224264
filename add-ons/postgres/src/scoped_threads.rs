//! Threads that end before the function that has started them.

use std::thread::{Builder, Scope, ScopedJoinHandle};

use blockdb::Result;
use blockdb::unstable::system::spawn_error;

pub(crate) fn spawn<'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    name: &str,
    body: impl FnOnce() -> T + Send + 'scope,
) -> Result<ScopedJoinHandle<'scope, T>> {
    let builder = Builder::new().name(name.to_owned());
    builder.spawn_scoped(scope, body).map_err(|error| spawn_error(name, &error))
}

/// Waits for the thread's result, and continues its panic.
pub(crate) fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[allow(clippy::disallowed_methods, reason = "a wait for another server is never replayed")]
pub(crate) fn sleep_ms(duration_ms: u64) {
    std::thread::sleep(std::time::Duration::from_millis(duration_ms));
}
