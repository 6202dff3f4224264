//! Runs the tests of a suite with the test runner of their language.

mod node;
mod pytest;
mod rust;
mod rust_libraries;
mod test_process;

use std::path::{Path, PathBuf};
use std::time::Instant;

use self::rust_libraries::RustLibraries;
use super::installation::Installation;
use super::results::{Selection, TestResult};
use super::suite::{Suite, SuiteKind};
use crate::checks::storage;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{packages, terminal, workspace};

/// The installed packages, and the tools that the selected kinds of tests need.
pub struct Runners {
    installation: Installation,
    /// The interpreter that runs the mock of S3.
    moto_python: PathBuf,
    /// The folder whose `node_modules` has the libraries of the Node tests.
    node_tools: Option<PathBuf>,
    /// The interpreter with the third-party clients.
    clients_python: Option<PathBuf>,
    rust_libraries: Option<RustLibraries>,
}

impl Runners {
    /// Installs and compiles what the tests of `kinds` need.
    pub fn prepare(installation: Installation, kinds: &[SuiteKind]) -> anyhow::Result<Runners> {
        let has_node = kinds.contains(&SuiteKind::Node);
        let has_http = kinds.contains(&SuiteKind::Http);
        let has_rust = has_http || kinds.contains(&SuiteKind::Command);
        let node_sources = workspace::root().join("node");
        let install_node_tools = || packages::install_npm_packages("promises/node", &node_sources);
        Ok(Runners {
            installation,
            moto_python: storage::install_moto_s3_mock()?,
            node_tools: has_node.then(install_node_tools).transpose()?,
            clients_python: has_http
                .then(crate::checks::clients::ensure_python_venv)
                .transpose()?,
            rust_libraries: has_rust.then(RustLibraries::build).transpose()?,
        })
    }

    /// Runs the selected tests. The kind of `suite` must be one of those that were prepared.
    pub fn run(&self, suite: Suite, selection: &Selection) -> anyhow::Result<Vec<TestResult>> {
        terminal::print_step_start(&suite.to_string(), &path_arg(&suite.sources()));
        let started = Instant::now();
        let results = match suite.kind {
            SuiteKind::Python => pytest::run_package_tests(self, suite, selection)?,
            SuiteKind::Node => node::run(self, suite, selection)?,
            SuiteKind::Command => rust::run_command_tests(self, suite, selection)?,
            SuiteKind::Http => {
                let mut results = rust::run_http_tests(self, suite, selection)?;
                results.extend(pytest::run_client_tests(self, suite, selection)?);
                results
            }
        };
        let duration = terminal::format_duration(started.elapsed());
        terminal::print_text(&format!("{suite} has run {} tests in {duration}", results.len()));
        Ok(results)
    }

    /// A step that runs tests with `program`, and ends it after `seconds_max`.
    fn test_step(&self, program: &Path, seconds_max: u32) -> TaskStep {
        TaskStep::new("old tests", ["--kill-after=10"])
            .override_program("timeout")
            .args([seconds_max.to_string(), path_arg(program)])
            .env("RUST_BACKTRACE", "0")
            .env("BLOCKDB_COMMAND", path_arg(&self.installation.command))
            .env("BLOCKDB_MOTO_PYTHON", path_arg(&self.moto_python))
    }
}

/// The folder with the reporters for pytest and Node.
fn reporters_folder() -> PathBuf {
    workspace::root().join("tests/promises")
}
