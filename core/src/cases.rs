//! How many cases the unit tests try.
//!
//! Unoptimised tests try a part of them, because `cargo xtask test` runs them on every change. Random cases differ
//! from run to run; of steps and bytes that are tried in turn, `BLOCKDB_SEED` selects some, and `cargo xtask test`
//! derives it from the sources. So many runs still see many cases. `cargo xtask soak unit` tries them all in an
//! optimised build.

/// Whether this run tries a part of the cases only.
fn is_short() -> bool {
    cfg!(debug_assertions) && std::env::var_os("BLOCKDB_FULL").is_none()
}

/// The number of cases for a test that tries `full` of them in a soak.
pub fn cases(full: u32) -> u32 {
    one_in(10, full)
}

/// The number of cases for a slow test: `full` in a soak, one in `stride` of them otherwise.
pub fn one_in(every: u32, full: u32) -> u32 {
    if is_short() { full.div_ceil(every) } else { full }
}

/// `BLOCKDB_SEED`, or 0 if it is not set.
fn seed() -> u64 {
    let seed = std::env::var("BLOCKDB_SEED").ok();
    seed.and_then(|seed| seed.parse().ok()).unwrap_or(0)
}

/// Whether this run tries case `number`: every one in a soak, one in `stride` otherwise.
pub fn is_sampled(every: u64, number: u64) -> bool {
    !is_short() || number % every == seed() % every
}

/// The elements of `all` that this run tries: every one in a soak, one in `stride` otherwise.
pub fn sample<T>(every: usize, all: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    let every = if is_short() { every } else { 1 };
    all.into_iter().skip(seed() as usize % every).step_by(every)
}
