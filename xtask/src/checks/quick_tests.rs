//! `cargo xtask test`: the tests of the engine and of the verifier. They need only what the build needs, so cargo runs
//! them, and nothing is installed. A newcomer waits for them, so the engine has neither Raft nor its client.

use std::time::Instant;

use crate::step::TaskStep;
use crate::{terminal, workspace};

/// The filter of nextest for the same tests. `core/tests/modules.rs` checks that only the named modules have tests that need a
/// further feature.
pub const NEXTEST_FILTER: &str = "(package(=blockdb-verifier) or (package(=blockdb) and not test(/^(client|multi_raft|raft)::/)))";

/// Builds and runs the tests.
pub fn run() -> anyhow::Result<()> {
    let started = Instant::now();
    TaskStep::new("tests", ["test", "--tests", "--no-fail-fast"])
        .args(workspace::QUICK_TEST_ARGS.map(str::to_owned))
        .args(["--", "--format=terse"].map(str::to_owned))
        // Incremental compilation slows down a first build.
        .env("CARGO_INCREMENTAL", "0")
        .env("BLOCKDB_SEED", super::test_seed().to_string())
        .run()?;
    terminal::print_text(&format!(
        "This took {}. The ignored tests are measurements and generators of files.\n\
         Not run: lints, the suites of tests/, the server, the command, clusters and the packages. \
         To run them: cargo xtask test --rest",
        terminal::format_duration(started.elapsed())
    ));
    Ok(())
}
