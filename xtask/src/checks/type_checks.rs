//! Checks the types of the code that the build of the workspace leaves out: `sql/`, and the code for Windows and ARM.
//!
//! Both checks need other dependencies than the workspace, so each has its own build folder.

use super::sql;
use super::summary::skipped::PartSkipped;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{tools, workspace};

/// Windows on ARM64. No code is specific to a pair of system and processor, so this one target covers both.
const TARGET: &str = "aarch64-pc-windows-msvc";

/// The `links` values of the dependencies with C code. Cargo omits the build script of a dependency if its configuration has a
/// result for this value. So the check needs no C compiler for the target.
const C_LIBRARIES: [&str; 3] = ["mimalloc", "ring_core_0_17_14_", "zstd"];

/// Checks the program `blockdb-sql`.
pub fn sql() -> anyhow::Result<()> {
    check("sql").args(["--manifest-path", sql::MANIFEST].map(str::to_owned)).run()
}

/// Installs the standard library for [`TARGET`], unless it is installed.
pub fn install_std() -> anyhow::Result<()> {
    tools::install_std(TARGET)
}

/// Checks the command, the server and the engine for [`TARGET`].
pub fn windows_and_arm() -> anyhow::Result<()> {
    install_std().map_err(|error| PartSkipped(format!("{error:#}")))?;
    // Parquet has no code for a platform, and its dependencies are large.
    let command = ["-p", "blockdb-cli", "--no-default-features", "--features", "server"];
    let results =
        C_LIBRARIES.map(|name| format!("--config=target.{TARGET}.{name}.rustc-link-lib=[]"));
    check("cross").args(command.map(str::to_owned)).arg("--target").arg(TARGET).args(results).run()
}

fn check(name: &str) -> TaskStep {
    let folder = workspace::target().join("types").join(name);
    TaskStep::cargo(name, ["check", "--locked", "--quiet", "--target-dir"])
        .arg(path_arg(&folder))
        .compiles()
}
