//! `console`: lints the sources in `console/`, compares the committed pages with them, and tests the pages of the command in
//! Chromium.

use std::path::PathBuf;

use anyhow::Context;

use crate::checks::prerequisites::Prerequisite;
use crate::languages::{node, verifier};
use crate::packages::npm_program;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{artifacts, workspace};

fn source_folder() -> PathBuf {
    workspace::root().join("console")
}

/// Installs the libraries and tools, unless the versions of the lock file are already installed.
pub fn install_packages() -> anyhow::Result<()> {
    let lock_file = std::fs::read_to_string(source_folder().join("package-lock.json"))?;
    let stamp = source_folder().join("node_modules").join("installed");
    if std::fs::read_to_string(&stamp).is_ok_and(|found| found == lock_file) {
        return Ok(());
    }
    npm("console packages")
        .args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"].map(str::to_owned))
        .run()?;
    Ok(std::fs::write(stamp, lock_file)?)
}

/// Runs all checks. A machine without Chromium skips the tests.
pub fn run() -> anyhow::Result<()> {
    install_packages()?;
    npm("console lint").args(["run", "--silent", "lint"].map(str::to_owned)).run()?;
    let build = TaskStep::cargo("console pages", []).program("node");
    build.arg(path_arg(&source_folder().join("build.mjs"))).arg("--check").run()?;
    let Some(chromium) = verifier::chromium() else {
        return Prerequisite::Chromium.report_missing();
    };
    artifacts::build()?;
    let test =
        verifier::tests("console tests", &source_folder())?.env("CHROMIUM", path_arg(&chromium));
    test.env("BLOCKDB_COMMAND", path_arg(&artifacts::command_path())).run()
}

/// Builds the pages and the command incrementally, and runs Node's test runner with `arguments`.
pub fn test(arguments: Vec<String>) -> anyhow::Result<()> {
    let chromium = verifier::chromium();
    let chromium =
        chromium.context("Chromium is missing; install it, or set CHROMIUM to its path")?;
    install_packages()?;
    npm("console pages").args(["run", "--silent", "build"].map(str::to_owned)).run()?;
    artifacts::build_incrementally()?;
    node::runner("console tests", &source_folder(), arguments)?
        .env("CHROMIUM", path_arg(&chromium))
        .run()
}

fn npm(name: &str) -> TaskStep {
    TaskStep::cargo(name, ["--prefix"]).program(npm_program("npm")).arg(path_arg(&source_folder()))
}
