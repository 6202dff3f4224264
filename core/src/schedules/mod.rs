//! Runs the engine under thousands of thread schedules. Writers, readers, the sealer and the table
//! workers run as in production, but the primitives in `host::sync` let a schedule decide which
//! thread continues. After a lost wake-up or in a deadlock, no thread can continue, and the
//! schedule fails.
//!
//! Half of the schedules switch threads at every opportunity. The other half switch rarely
//! (probabilistic concurrency testing: Burckhardt and others, ASPLOS 2010), which finds faults that
//! need one long interruption.
//!
//! All schedules are derived from `BLOCKDB_SEED`. With `BLOCKDB_SOAK_SECONDS`, each test runs for
//! that time with one seed after another. Run the tests with `cargo xtask test --only schedules`,
//! or longer with `cargo xtask soak schedules`.

#![allow(clippy::disallowed_methods)] // The duration of a soak test is real time.

mod collection_changes;
mod commits;
mod failures;
mod harness;

use std::time::{Duration, Instant};

use shuttle::scheduler::{PctScheduler, RandomScheduler};
use shuttle::{Config, Runner};

/// The engine's calls need more stack than shuttle provides by default.
const STACK_BYTES: usize = 512 << 10;
/// Number of thread switches in a rare schedule.
const PCT_DEPTH: usize = 3;

/// Runs `work` under `schedule_count` thread schedules, or a tenth of them (see [`crate::cases`]).
pub fn explore_schedules(schedule_count: u32, work: impl Fn() + Send + Sync + Clone + 'static) {
    let iterations_per_scheduler = crate::cases::case_count(schedule_count).div_ceil(2) as usize;
    let mut config = Config::new();
    // Shuttle treats all atomic operations as sequentially consistent. Further reorderings allowed
    // by relaxed ones are not tested.
    config.silence_warnings = true;
    config.stack_size = STACK_BYTES;
    let deadline = env_u64("BLOCKDB_SOAK_SECONDS").map(|s| Instant::now() + Duration::from_secs(s));
    for seed in env_u64("BLOCKDB_SEED").unwrap_or(1).. {
        println!("repeat with: BLOCKDB_SEED={seed} cargo xtask test --only schedules");
        let random_scheduler = RandomScheduler::new_from_seed(seed, iterations_per_scheduler);
        Runner::new(random_scheduler, config.clone()).run(work.clone());
        let pct_scheduler = PctScheduler::new_from_seed(seed, PCT_DEPTH, iterations_per_scheduler);
        Runner::new(pct_scheduler, config.clone()).run(work.clone());
        if deadline.is_none_or(|deadline| Instant::now() >= deadline) {
            return;
        }
    }
}

/// Reads a number from the environment.
fn env_u64(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}
