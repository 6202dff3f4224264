//! `console`: lints the sources in `add-ons/console/web/`, compares the committed pages with them, and tests the pages of the command in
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
    workspace::root().join("add-ons/console/web")
}

/// Installs the libraries and tools, unless the versions of the lock file are already installed.
pub fn install_packages() -> anyhow::Result<()> {
    let lock_file = std::fs::read_to_string(source_folder().join("package-lock.json"))?;
    let installed_marker = source_folder().join("node_modules").join("installed");
    if std::fs::read_to_string(&installed_marker)
        .is_ok_and(|installed_lock_file| installed_lock_file == lock_file)
    {
        return Ok(());
    }
    npm_step("console packages")
        .args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"].map(str::to_owned))
        .run()?;
    Ok(std::fs::write(installed_marker, lock_file)?)
}

/// Runs all checks. A machine without Chromium skips the tests.
pub fn run() -> anyhow::Result<()> {
    install_packages()?;
    npm_step("console lint").args(["run", "--silent", "lint"].map(str::to_owned)).run()?;
    let build = TaskStep::new("console pages", []).override_program("node");
    build.arg(path_arg(&source_folder().join("build.mjs"))).arg("--check").run()?;
    let Some(chromium) = verifier::find_chromium() else {
        return Prerequisite::Chromium.report_missing();
    };
    artifacts::build_cli_and_libraries()?;
    let test = verifier::node_tests_step("console tests", &source_folder())?
        .env("CHROMIUM", path_arg(&chromium));
    test.env("BLOCKDB_COMMAND", path_arg(&artifacts::cli_path())).run()
}

/// Builds the pages and the command incrementally, and runs Node's test runner with `arguments`.
pub fn run_tests(arguments: Vec<String>) -> anyhow::Result<()> {
    let chromium = verifier::find_chromium();
    let chromium =
        chromium.context("Chromium is missing; install it, or set CHROMIUM to its path")?;
    install_packages()?;
    npm_step("console pages").args(["run", "--silent", "build"].map(str::to_owned)).run()?;
    artifacts::build_incrementally()?;
    node::test_runner_step("console tests", &source_folder(), arguments)?
        .env("CHROMIUM", path_arg(&chromium))
        .run()
}

fn npm_step(name: &str) -> TaskStep {
    TaskStep::new(name, ["--prefix"])
        .override_program(npm_program("npm"))
        .arg(path_arg(&source_folder()))
}
