//! The records that clients write, and clients that run in the background.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Result, anyhow};
use blockdb::{Db, Document, doc};

use crate::VALUE_BYTES;

pub static RECORD_VALUE: LazyLock<String> = LazyLock::new(|| "x".repeat(VALUE_BYTES));

/// Returns a key that this program has not used yet.
pub fn new_key() -> String {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    format!("w-{:010}", NEXT.fetch_add(1, Ordering::Relaxed))
}

pub fn document() -> Document {
    doc! { "v": RECORD_VALUE.as_str() }
}

/// Inserts a new record.
pub fn insert(db: &Db, collection: &str) -> Result<()> {
    Ok(db.collection(collection).insert((new_key(), document())).map(drop)?)
}

pub fn elapsed_ms(started: Instant) -> f64 {
    started.elapsed().as_secs_f64() * 1e3
}

/// Lets `clients` threads repeat `call` while `work` runs. Returns the result of `work`, and the milliseconds of the longest call.
pub fn run_under_load<T>(
    clients: usize,
    call: impl Fn(usize) -> Result<()> + Sync,
    work: impl FnOnce() -> Result<T>,
) -> Result<(T, f64)> {
    /// Stops the threads even if `work` panics.
    struct StopOnDrop<'a>(&'a AtomicBool);
    impl Drop for StopOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    let should_stop = AtomicBool::new(false);
    let repeat = |client: usize| {
        let mut longest_ms = 0.0_f64;
        while !should_stop.load(Ordering::Relaxed) {
            let started = Instant::now();
            call(client)?;
            longest_ms = longest_ms.max(elapsed_ms(started));
        }
        anyhow::Ok(longest_ms)
    };
    std::thread::scope(|scope| {
        let stop = StopOnDrop(&should_stop);
        let threads: Vec<_> =
            (0..clients).map(|client| scope.spawn(move || repeat(client))).collect();
        let result = work();
        drop(stop);
        let (result, mut longest_ms) = (result?, 0.0_f64);
        for thread in threads {
            longest_ms = longest_ms.max(thread.join().map_err(|_| anyhow!("a client panicked"))??);
        }
        Ok((result, longest_ms))
    })
}
