//! Runs the old tests in Python: those of the package, and those with third-party clients.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use blockdb_test_support::ports::ANY_PORT_ADDRESS;
use blockdb_test_support::server::ServerProcess;

use super::test_process::TestProcess;
use super::{Runners, reporters_folder};
use crate::promises::results::{self, Selection, TestResult};
use crate::promises::suite::Suite;
use crate::workspace::path_arg;

/// One process runs a whole folder. This limit only ends a test that hangs.
const FOLDER_SECONDS_MAX: u32 = 3600;

pub fn run_package_tests(
    runners: &Runners,
    suite: Suite,
    selection: &Selection,
) -> anyhow::Result<Vec<TestResult>> {
    let tests = test_arguments("python/tests", selection);
    if tests.is_empty() {
        return Ok(Vec::new());
    }
    run_pytest(runners, suite, &runners.installation.python, tests)
}

/// Runs tests/clients against the packaged command. The first commit lacks this folder.
pub fn run_client_tests(
    runners: &Runners,
    suite: Suite,
    selection: &Selection,
) -> anyhow::Result<Vec<TestResult>> {
    let folder = suite.sources().join("tests/clients");
    let mut arguments = test_arguments("tests/clients", selection);
    if arguments.is_empty() || !folder.exists() {
        return Ok(Vec::new());
    }
    let command = &runners.installation.command;
    let data = tempfile::tempdir()?;
    let mut serve = Command::new(command);
    serve.args(["--db", "data", "serve", "--listen", ANY_PORT_ADDRESS]).current_dir(data.path());
    let server = ServerProcess::from_command(serve);

    arguments.push(format!("--url={}", server.url));
    // Only later commits have this option, and they require it.
    if std::fs::read_to_string(folder.join("conftest.py"))?.contains("\"--command\"") {
        arguments.push(format!("--command={}", path_arg(command)));
    }
    let python = runners.clients_python.as_ref().expect("the kind `http` was prepared");
    run_pytest(runners, suite, python, arguments)
}

/// The arguments that select tests in `folder`. Empty if none of them is selected.
fn test_arguments(folder: &str, selection: &Selection) -> Vec<String> {
    let Selection::Named(names) = selection else { return vec![folder.to_owned()] };
    // A test is repeated with all its parameters, because a replacement may have changed them.
    let functions = names.iter().map(|name| name.split_once('[').map_or(&**name, |(name, _)| name));
    let functions: BTreeSet<&str> = functions.filter(|name| name.starts_with(folder)).collect();
    functions.into_iter().map(str::to_owned).collect()
}

fn run_pytest(
    runners: &Runners,
    suite: Suite,
    python: &Path,
    arguments: Vec<String>,
) -> anyhow::Result<Vec<TestResult>> {
    let report = tempfile::NamedTempFile::new()?;
    let options = ["-m", "pytest", "-q", "--tb=short", "--continue-on-collection-errors"];
    let plugins = ["-p", "no:cacheprovider", "-p", "pytest_reporter"];
    let step = runners
        .test_step(python, FOLDER_SECONDS_MAX)
        .args(options.into_iter().chain(plugins).map(str::to_owned))
        .args(["--rootdir=.".to_owned(), format!("--results={}", path_arg(report.path()))])
        .args(arguments)
        .env("PYTHONPATH", path_arg(&reporters_folder()))
        .current_dir(&suite.sources());
    let process = TestProcess::run(&step)?;
    // Status 1 means that tests have failed. After any other failure, some tests did not run.
    ensure!(
        matches!(process.status.code(), Some(0 | 1)),
        "pytest has not finished {suite}:\n{}\nto repeat it:\n  {}",
        process.failure_message(),
        step.shell_line()
    );
    results::read(report.path())
}
