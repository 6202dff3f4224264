//! Checks the types of the code that the build of the workspace leaves out: `add-ons/sql/`, the library for phones, `blockdb-server` with
//! only its own features, and the code for Windows and ARM.
//!
//! These checks need other dependencies than the workspace, so they have their own build folder.

use super::sql;
use super::summary::skipped::CheckSkipped;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{tools, workspace};

/// No code is specific to a pair of system and processor, so this one target covers both Windows and ARM.
const WINDOWS_ON_ARM: &str = "aarch64-pc-windows-msvc";
const ANDROID: &str = "aarch64-linux-android";

/// The `links` values of the dependencies with C code. Cargo omits the build script of a dependency if its configuration has a
/// result for this value. So a check compiles no C code, and needs no C compiler for its target.
const C_LIBRARIES: [&str; 3] = ["mimalloc", "ring_core_0_17_14_", "zstd"];

/// Checks the program `blockdb-sql` and its tests.
pub fn check_sql() -> anyhow::Result<()> {
    let host = tools::host_triple()?;
    // Downloads block other runs of cargo, so they must not have the lowest priority.
    let fetch = ["fetch", "--locked", "--quiet", "--manifest-path", sql::MANIFEST];
    TaskStep::new("sql dependencies", fetch).arg("--target").arg(&host).run()?;
    let check = check_step("sql", &host);
    check.args(["--manifest-path", sql::MANIFEST, "--all-targets"].map(str::to_owned)).run()
}

/// Checks `blockdb-server` without the features that the add-ons enable in its dependencies.
pub fn check_small_server() -> anyhow::Result<()> {
    check_step("small server", &tools::host_triple()?).arg("--package=blockdb-server-program").run()
}

/// Checks the library for Android with the features of its package. Its engine has only the feature `client`.
pub fn check_phones() -> anyhow::Result<()> {
    let library = ["-p", "blockdb-mobile", "--no-default-features", "--features", "client"];
    cross_check_step("phones", ANDROID)?.args(library.map(str::to_owned)).run()
}

/// Checks the command, the server and the engine for [`WINDOWS_ON_ARM`].
pub fn check_windows_and_arm() -> anyhow::Result<()> {
    // Parquet has no code for a platform, and its dependencies are large.
    let command = ["-p", "blockdb-cli", "--no-default-features", "--features", "server"];
    let check = cross_check_step("cross", WINDOWS_ON_ARM)?.args(command.map(str::to_owned));
    check.arg("--package=blockdb-server-program").run()
}

fn cross_check_step(name: &str, triple: &str) -> anyhow::Result<TaskStep> {
    if let Err(error) = tools::install_std(triple) {
        return Err(if super::is_ci() { error } else { CheckSkipped(format!("{error:#}")).into() });
    }
    Ok(check_step(name, triple).arg("--target").arg(triple))
}

fn check_step(name: &str, triple: &str) -> TaskStep {
    let folder = workspace::target_dir().join("types");
    let link_overrides =
        C_LIBRARIES.map(|library| format!("--config=target.{triple}.{library}.rustc-link-lib=[]"));
    TaskStep::new(name, ["check", "--locked", "--quiet", "--target-dir"])
        .arg(path_arg(&folder))
        .args(link_overrides)
        .env("CARGO_INCREMENTAL", "0")
        .with_lowest_priority()
        .counted_as_compile_time()
}
