//! `console`: lints the sources in `console/`, compares the committed pages with them, and tests the pages of the command in
//! Chromium.

use std::path::PathBuf;

use anyhow::Context;

use crate::checks::needs::Need;
use crate::languages::{node, verifier};
use crate::packages::npm_program;
use crate::step::Step;
use crate::workspace::word;
use crate::{products, workspace};

fn source() -> PathBuf {
    workspace::root().join("console")
}

/// Installs the libraries and tools, unless the versions of the lock file are already installed.
pub fn packages() -> anyhow::Result<()> {
    let pins = std::fs::read_to_string(source().join("package-lock.json"))?;
    let stamp = source().join("node_modules").join("installed");
    if std::fs::read_to_string(&stamp).is_ok_and(|found| found == pins) {
        return Ok(());
    }
    npm("console packages")
        .args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"].map(str::to_owned))
        .run()?;
    Ok(std::fs::write(stamp, pins)?)
}

/// Runs all checks. A machine without Chromium skips the tests.
pub fn run() -> anyhow::Result<()> {
    packages()?;
    npm("console lint").args(["run", "--silent", "lint"].map(str::to_owned)).run()?;
    let build = Step::cargo("console pages", []).program("node");
    build.arg(word(&source().join("build.mjs"))).arg("--check").run()?;
    let Some(chromium) = verifier::chromium() else {
        return Need::Chromium.lacking();
    };
    products::build()?;
    let test = verifier::tests("console tests", &source())?.env("CHROMIUM", word(&chromium));
    test.env("BLOCKDB_COMMAND", word(&products::command())).run()
}

/// Builds the pages and the command incrementally, and runs Node's test runner with `arguments`.
pub fn test(arguments: Vec<String>) -> anyhow::Result<()> {
    let chromium = verifier::chromium();
    let chromium =
        chromium.context("Chromium is missing; install it, or set CHROMIUM to its path")?;
    packages()?;
    npm("console pages").args(["run", "--silent", "build"].map(str::to_owned)).run()?;
    products::build_for_loop()?;
    node::runner("console tests", &source(), arguments)?.env("CHROMIUM", word(&chromium)).run()
}

fn npm(name: &str) -> Step {
    Step::cargo(name, ["--prefix"]).program(npm_program("npm")).arg(word(&source()))
}
