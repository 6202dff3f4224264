//! Checks the types of the code that the build of the workspace leaves out: `sql/`, and the code for Windows and ARM.
//!
//! Both checks need other dependencies than the workspace, so each has its own build folder.

use super::sql;
use super::summary::skipped::CheckSkipped;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{tools, workspace};

/// Windows on ARM64. No code is specific to a pair of system and processor, so this one target covers both.
const TARGET_TRIPLE: &str = "aarch64-pc-windows-msvc";

/// The `links` values of the dependencies with C code. Cargo omits the build script of a dependency if its configuration has a
/// result for this value. So the check needs no C compiler for the target.
const C_LIBRARIES: [&str; 3] = ["mimalloc", "ring_core_0_17_14_", "zstd"];

/// Checks the program `blockdb-sql`.
pub fn check_sql() -> anyhow::Result<()> {
    cargo_check_step("sql").args(["--manifest-path", sql::MANIFEST].map(str::to_owned)).run()
}

/// Installs the standard library for [`TARGET_TRIPLE`], unless it is installed.
pub fn install_cross_target_std() -> anyhow::Result<()> {
    tools::install_std(TARGET_TRIPLE)
}

/// Checks the command, the server and the engine for [`TARGET_TRIPLE`].
pub fn check_windows_and_arm() -> anyhow::Result<()> {
    install_cross_target_std().map_err(|error| CheckSkipped(format!("{error:#}")))?;
    // Parquet has no code for a platform, and its dependencies are large.
    let cli_package_args = ["-p", "blockdb-cli", "--no-default-features", "--features", "server"];
    let link_overrides =
        C_LIBRARIES.map(|name| format!("--config=target.{TARGET_TRIPLE}.{name}.rustc-link-lib=[]"));
    cargo_check_step("cross")
        .args(cli_package_args.map(str::to_owned))
        .arg("--target")
        .arg(TARGET_TRIPLE)
        .args(link_overrides)
        .run()
}

fn cargo_check_step(name: &str) -> TaskStep {
    let folder = workspace::target_dir().join("types").join(name);
    TaskStep::new(name, ["check", "--locked", "--quiet", "--target-dir"])
        .arg(path_arg(&folder))
        .counted_as_compile_time()
}
