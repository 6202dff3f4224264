//! Checks the types of the code that the build of the workspace leaves out: `sql/`, and the code for Windows and ARM.
//!
//! Both checks need other dependencies than the workspace, so each has its own build folder. They run with a low priority,
//! and so a full run gives them mostly the processor time that its other parts leave unused.

use super::skipped::Skipped;
use super::sql;
use crate::step::Step;
use crate::workspace::word;
use crate::{tools, workspace};

/// Windows on ARM64. No code is specific to a pair of system and processor, so this one target covers both.
const TARGET: &str = "aarch64-pc-windows-msvc";

/// The `links` values of the dependencies with C code. Cargo omits the build script of a dependency if its configuration has a
/// result for this value. So the check needs no C compiler for the target.
const C_LIBRARIES: [&str; 3] = ["mimalloc", "ring_core_0_17_14_", "zstd"];

/// With the lowest priority, the checks would end after all tests, and leave one processor idle meanwhile.
const NICENESS: &str = "12";

/// Downloads the dependencies of both checks. With their low priority, they would hold Cargo's lock on downloads for long.
pub fn packages() -> anyhow::Result<()> {
    ["Cargo.toml", sql::MANIFEST].into_iter().try_for_each(|manifest| {
        Step::cargo("crates", ["fetch", "--locked", "--quiet", "--manifest-path", manifest]).run()
    })
}

/// Checks the program `blockdb-sql`.
pub fn sql() -> anyhow::Result<()> {
    check("sql").args(["--manifest-path", sql::MANIFEST].map(str::to_owned)).run()
}

/// Installs the standard library for [`TARGET`], unless it is installed.
pub fn library() -> anyhow::Result<()> {
    tools::add_library(TARGET)
}

/// Checks the command, the server and the engine for [`TARGET`].
pub fn windows_and_arm() -> anyhow::Result<()> {
    library().map_err(|error| Skipped(format!("{error:#}")))?;
    // Parquet has no code for a platform, and its dependencies are large.
    let command = ["-p", "blockdb-cli", "--no-default-features", "--features", "server"];
    let results =
        C_LIBRARIES.map(|name| format!("--config=target.{TARGET}.{name}.rustc-link-lib=[]"));
    check("cross").args(command.map(str::to_owned)).arg("--target").arg(TARGET).args(results).run()
}

fn check(name: &str) -> Step {
    let step = match cfg!(unix) {
        true => Step::cargo(name, ["-n", NICENESS, "cargo", "check"]).program("nice"),
        false => Step::cargo(name, ["check"]),
    };
    let folder = workspace::target().join("types").join(name);
    step.args(["--locked", "--quiet", "--target-dir"].map(str::to_owned))
        .arg(word(&folder))
        .compiles()
}
