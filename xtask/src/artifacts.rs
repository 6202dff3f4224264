//! Build results used by steps other than cargo: the command `blockdb`, and the native libraries of the Node and
//! Kotlin packages.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use crate::step::TaskStep;
use crate::workspace::{self, path_arg};

/// Whether [`build_cli_and_libraries`] has succeeded.
static IS_BUILT: Mutex<bool> = Mutex::new(false);

/// Builds all of them without optimisation. After the tests were built, this takes no time. Later calls do nothing, so
/// that no part changes a program that another part runs.
pub fn build_cli_and_libraries() -> anyhow::Result<()> {
    let mut is_built = IS_BUILT.lock().unwrap_or_else(PoisonError::into_inner);
    if !*is_built {
        TaskStep::cargo_workspace("products", ["build"], ["--lib", "--bins", "--test", "modules"])
            .counted_as_compile_time()
            .run()?;
        *is_built = true;
    }
    Ok(())
}

/// Builds the command and the libraries for Python and Node as a plain `cargo test` would: incrementally, and without lints.
pub fn build_incrementally() -> anyhow::Result<()> {
    TaskStep::new("products", ["build"])
        .args(workspace::BINDING_TEST_ARGS.map(str::to_owned))
        .counted_as_compile_time()
        .run()
}

/// The path of the command after the build.
pub fn cli_path() -> PathBuf {
    workspace::target_dir().join("debug").join(format!("blockdb{}", std::env::consts::EXE_SUFFIX))
}

/// The path of `blockdb-server` after the build.
pub fn small_server_path() -> PathBuf {
    cli_path().with_file_name(format!("blockdb-server{}", std::env::consts::EXE_SUFFIX))
}

/// Builds the command and the library of a package for this machine. Returns the paths of both. The engine and the server are
/// those of `cargo build --release -p blockdb-cli`, so they are compiled once for the command, Python and Node.
pub fn build_release(package: &str) -> anyhow::Result<(PathBuf, PathBuf)> {
    TaskStep::new(
        "release",
        ["build", "--release", "--locked", "-p", "blockdb-cli", "-p", package],
    )
    .run()?;
    let name = format!("blockdb{}", std::env::consts::EXE_SUFFIX);
    Ok((workspace::target_dir().join("release").join(name), library_path("release", package)))
}

/// The path of the native library of a package, in the folder of a profile.
pub fn library_path(profile: &str, package: &str) -> PathBuf {
    let prefix = std::env::consts::DLL_PREFIX;
    let suffix = std::env::consts::DLL_SUFFIX;
    let name = format!("{prefix}{}{suffix}", package.replace('-', "_"));
    workspace::target_dir().join(profile).join(name)
}

/// Copies a program or a library without the symbols that only debuggers need.
pub fn copy_stripped(built: &Path, destination: &Path) -> anyhow::Result<()> {
    let options = if cfg!(target_os = "linux") { "-s" } else { "-x" };
    let strip = TaskStep::new("strip", [options, "-o"]).override_program("strip");
    strip.args([path_arg(destination), path_arg(built)]).run_without_status_lines()
}
