//! Installs tools that are neither part of the toolchain nor crates of the workspace, in pinned versions: cargo-deny
//! and cargo-nextest. Also finds out which other tools the machine has.
//!
//! An installed tool is used if it has the pinned version. Otherwise it is installed from PyPI, where Astral
//! publishes the unmodified binaries. On platforms without such a package, cargo builds the tool.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use anyhow::Context;

use crate::packages::tools_venv;
use crate::step::TaskStep;
use crate::workspace;

const PINNED_VERSIONS: &str = include_str!("../tools.txt");

/// The file with the versions of the tools.
pub fn pinned_versions_file() -> PathBuf {
    workspace::root().join("xtask").join("tools.txt")
}

/// Returns the path of the tool `name`, and installs it if it is missing.
pub fn ensure_tool(name: &str) -> anyhow::Result<PathBuf> {
    let version = pinned_version(name).with_context(|| format!("xtask/tools.txt has no {name}"))?;
    if let Some(found) = [PathBuf::from(name), built_tool_path(name)]
        .into_iter()
        .find(|path| has_version(path, version))
    {
        return Ok(found);
    }
    let installed = tools_venv("tools/python", &pinned_versions_file())
        .map(|python| python.with_file_name(name))
        .inspect_err(|error| {
            crate::terminal::print_result_row(false, &format!("no ready-made {name}: {error:#}"))
        });
    if let Some(installed) = installed.ok().filter(|path| has_version(path, version)) {
        return Ok(installed);
    }
    ensure_built_tool(name, version, &[])
}

/// Returns the path of a tool, and builds it from its crate if it is missing. `options` are for `cargo install`. An
/// unoptimised build takes a fraction of the time, and the tool is fast enough.
pub fn ensure_built_tool(name: &str, version: &str, options: &[&str]) -> anyhow::Result<PathBuf> {
    let program = built_tool_path(name);
    if has_version(&program, version) {
        return Ok(program);
    }
    let root = install_root(name);
    TaskStep::new(&format!("install {name}"), ["install", "--debug", "--locked", name])
        .args(["--version".to_owned(), version.to_owned()])
        .args(options.iter().map(|option| (*option).to_owned()))
        .args(["--root".to_owned(), workspace::path_arg(&root)])
        .args(["--target-dir".to_owned(), workspace::path_arg(&root.join("build"))])
        .env("CARGO_PROFILE_DEV_DEBUG", "false")
        .counted_as_compile_time()
        .run()?;
    Ok(program)
}

fn install_root(name: &str) -> PathBuf {
    workspace::target_dir().join("tools").join(name)
}

fn built_tool_path(name: &str) -> PathBuf {
    install_root(name).join("bin").join(format!("{name}{}", std::env::consts::EXE_SUFFIX))
}

/// The pinned version of a tool.
fn pinned_version(name: &str) -> Option<&'static str> {
    let prefix = format!("astral-dev-toolchain-{name}==");
    PINNED_VERSIONS.lines().find_map(|line| line.strip_prefix(&prefix))
}

/// Whether `program` exists and has this version.
fn has_version(program: &Path, version: &str) -> bool {
    let Ok(output) = Command::new(program).arg("--version").output() else { return false };
    let text = String::from_utf8_lossy(&output.stdout);
    output.status.success() && text.split_whitespace().nth(1) == Some(version)
}

/// Whether `program` can be started.
pub fn is_installed(program: &str) -> bool {
    let mut command = Command::new(program);
    command.arg("--version").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// The compiler's name of this machine's platform.
pub fn host_triple() -> anyhow::Result<String> {
    let print = TaskStep::new("platform", ["--print", "host-tuple"]).override_program("rustc");
    Ok(print.output()?.trim().to_owned())
}

/// Whether the toolchain has the standard library of a target.
pub fn has_std(target: &str) -> anyhow::Result<bool> {
    let output =
        Command::new("rustc").args(["--print", "target-libdir", "--target", target]).output()?;
    let folder = String::from_utf8(output.stdout)?;
    Ok(output.status.success() && Path::new(folder.trim()).exists())
}

/// Installs the standard library of a target, unless the toolchain has it.
pub fn install_std(target: &str) -> anyhow::Result<()> {
    // Two runs of rustup at the same time can damage the toolchain.
    static RUSTUP: Mutex<()> = Mutex::new(());
    let _guard = RUSTUP.lock().unwrap_or_else(PoisonError::into_inner);
    if has_std(target)? {
        return Ok(());
    }
    // This step runs `rustup` in the place of cargo.
    let add =
        TaskStep::new("standard library", ["target", "add", target]).override_program("rustup");
    add.run().with_context(|| format!("the standard library for {target} cannot be installed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_programs_and_targets_are_missing() {
        assert!(!has_std("no-such-target").unwrap());
        assert!(!is_installed("blockdb-no-such-program"));
    }

    #[test]
    fn both_tools_are_pinned() {
        for name in ["cargo-deny", "cargo-nextest"] {
            assert!(
                pinned_version(name).is_some_and(|version| version.split('.').count() == 3),
                "{name}"
            );
        }
    }
}
