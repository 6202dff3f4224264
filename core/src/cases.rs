//! How many cases the unit tests try.
//!
//! Unoptimised tests try a part of them, because `cargo xtask test` runs them on every change. Random cases differ
//! from run to run; of steps and bytes that are tried in turn, `BLOCKDB_SEED` selects some, and `cargo xtask test`
//! derives it from the sources. So many runs still see many cases. `cargo xtask soak unit` tries them all in an
//! optimised build.

/// Whether this run tries a part of the cases only.
fn is_sampling() -> bool {
    cfg!(debug_assertions) && std::env::var_os("BLOCKDB_FULL").is_none()
}

/// The number of cases for a test that tries `full_count` of them in a soak.
pub fn case_count(full_count: u32) -> u32 {
    reduced_case_count(10, full_count)
}

/// The number of cases for a slow test: `full_count` in a soak, one in `stride` of them otherwise.
pub fn reduced_case_count(stride: u32, full_count: u32) -> u32 {
    if is_sampling() { full_count.div_ceil(stride) } else { full_count }
}

/// `BLOCKDB_SEED`, or 0 if it is not set.
fn seed() -> u64 {
    let seed = std::env::var("BLOCKDB_SEED").ok();
    seed.and_then(|seed| seed.parse().ok()).unwrap_or(0)
}

/// Whether this run tries case `number`: every one in a soak, one in `stride` otherwise.
pub fn should_run_case(stride: u64, number: u64) -> bool {
    !is_sampling() || number % stride == seed() % stride
}

/// The elements of `all` that this run tries: every one in a soak, one in `stride` otherwise.
pub fn sample_of_cases<T>(
    stride: usize,
    all: impl IntoIterator<Item = T>,
) -> impl Iterator<Item = T> {
    let stride = if is_sampling() { stride } else { 1 };
    all.into_iter().skip(seed() as usize % stride).step_by(stride)
}
