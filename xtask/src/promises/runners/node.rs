//! Runs the old tests of the npm package.

use std::path::Path;

use super::test_process::TestProcess;
use super::{Runners, reporters_folder};
use crate::folders;
use crate::promises::old_sources::sorted_entries;
use crate::promises::results::{self, Selection, TestOutcome, TestResult};
use crate::promises::suite::Suite;
use crate::step::TaskStep;
use crate::workspace::path_arg;

/// This limit only ends a test that hangs.
const FILE_SECONDS_MAX: u32 = 600;

/// Runs each file that has a selected test.
pub fn run(
    runners: &Runners,
    suite: Suite,
    selection: &Selection,
) -> anyhow::Result<Vec<TestResult>> {
    let package = suite.sources().join("node");
    replace_package(runners, &package)?;
    let mut results = Vec::new();
    for path in sorted_entries(&package.join("test"))? {
        let file = path_arg(path.strip_prefix(suite.sources())?);
        if file.ends_with(".test.mjs") && selection.includes_part_of(&file) {
            results.extend(run_file(runners, suite, &file)?);
        }
    }
    Ok(results)
}

/// Copies the installed package over the old one. The tests import `blockdb` from the folder that contains them, and look for
/// their libraries there.
fn replace_package(runners: &Runners, package: &Path) -> anyhow::Result<()> {
    folders::copy(&runners.installation.node_package.join("dist"), &package.join("dist"))?;
    let manifest = runners.installation.node_package.join("package.json");
    std::fs::copy(manifest, package.join("package.json"))?;
    let tools = runners.node_tools.as_ref().expect("the kind `node` was prepared");
    TaskStep::new("link the libraries", ["-s"])
        .override_program("ln")
        .args([path_arg(&tools.join("node_modules")), path_arg(package)])
        .run_without_status_lines()
}

fn run_file(runners: &Runners, suite: Suite, file: &str) -> anyhow::Result<Vec<TestResult>> {
    let report = tempfile::NamedTempFile::new()?;
    let reporter = reporters_folder().join("node_reporter.mjs");
    let step = runners
        .test_step(Path::new("node"), FILE_SECONDS_MAX)
        .args(["--test".to_owned(), format!("--test-reporter={}", path_arg(&reporter))])
        .arg(format!("--test-reporter-destination={}", path_arg(report.path())))
        .arg(file)
        .current_dir(&suite.sources());
    let process = TestProcess::run(&step)?;

    let mut results = results::read(report.path())?;
    let has_failed_test = results.iter().any(|result| result.outcome == TestOutcome::Failed);
    let expected_status = if has_failed_test { 1 } else { 0 };
    if process.status.code() != Some(expected_status) {
        let message = process.failure_message();
        results.push(TestResult { name: file.to_owned(), outcome: TestOutcome::Failed, message });
    }
    Ok(results)
}
