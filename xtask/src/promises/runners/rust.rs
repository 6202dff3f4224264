//! Compiles and runs the old test programs of the command and of HTTP.
//!
//! The tests of the command start the packaged command. Those of HTTP run the server in their own process, because they also
//! call its database directly. So they test the sources of this version, and not a package.

use std::path::{Path, PathBuf};

use anyhow::Context;

use super::Runners;
use super::test_process::TestProcess;
use crate::promises::old_sources::sorted_entries;
use crate::promises::results::{Selection, TestOutcome, TestResult};
use crate::promises::suite::Suite;
use crate::step::TaskStep;
use crate::workspace::path_arg;

/// This limit only ends a test that hangs.
const TEST_SECONDS_MAX: u32 = 900;

/// An ignored test runs if its reason begins with one of these texts.
const AVAILABLE_PREREQUISITES: [&str; 2] = ["needs PostgreSQL", "needs moto"];

/// A test program in the old sources.
struct OldProgram {
    /// The path of its file or folder in the commit, without an extension.
    name: String,
    main_file: PathBuf,
    /// The folder of its Cargo package.
    package: PathBuf,
}

/// Runs the programs that Cargo would find in cli/tests.
pub fn run_command_tests(
    runners: &Runners,
    suite: Suite,
    selection: &Selection,
) -> anyhow::Result<Vec<TestResult>> {
    let package = suite.sources().join("cli");
    let mut results = Vec::new();
    for path in sorted_entries(&package.join("tests"))? {
        let name = path_arg(&path.strip_prefix(suite.sources())?.with_extension(""));
        let main_file = if path.is_dir() { path.join("main.rs") } else { path };
        // The file of a program that is left out is empty.
        if main_file.exists() && main_file.metadata()?.len() > 0 {
            let program = OldProgram { name, main_file, package: package.clone() };
            results.extend(run_program(runners, &program, selection)?);
        }
    }
    Ok(results)
}

pub fn run_http_tests(
    runners: &Runners,
    suite: Suite,
    selection: &Selection,
) -> anyhow::Result<Vec<TestResult>> {
    let name = "server/tests/http".to_owned();
    let main_file = suite.sources().join(&name).join("main.rs");
    let program = OldProgram { name, main_file, package: suite.sources().join("server") };
    run_program(runners, &program, selection)
}

/// Runs each selected test in a process of its own. A program that does not compile is one failure.
fn run_program(
    runners: &Runners,
    program: &OldProgram,
    selection: &Selection,
) -> anyhow::Result<Vec<TestResult>> {
    if !selection.includes_part_of(&program.name) {
        return Ok(Vec::new());
    }
    // Simulations run fewer cases in an unoptimised build, which they recognise by this folder.
    let folder = program.package.join("debug/deps");
    std::fs::create_dir_all(&folder)?;
    let executable = folder.join("old_tests");
    let compiler = TestProcess::run(&compile_step(runners, program, &executable))?;
    if !compiler.status.success() {
        let name = program.name.clone();
        let message = compiler.failure_message();
        return Ok(vec![TestResult { name, outcome: TestOutcome::Failed, message }]);
    }

    let step = runners
        .test_step(&executable, TEST_SECONDS_MAX)
        .env("CARGO_BIN_EXE_blockdb", path_arg(&runners.installation.command))
        .current_dir(&program.package);
    let listed = step.clone().arg("--list").output()?;
    let mut results = Vec::new();
    for test in listed.lines().filter_map(|line| line.strip_suffix(": test")) {
        let name = format!("{}::{test}", program.name);
        if selection.includes_test(&name) {
            results.push(run_test(step.clone().arg("--exact").arg(test), name)?);
        }
    }
    std::fs::remove_file(&executable).with_context(|| path_arg(&executable))?;
    Ok(results)
}

/// The variables and features are those that Cargo would set.
fn compile_step(runners: &Runners, program: &OldProgram, executable: &Path) -> TaskStep {
    let libraries = runners.rust_libraries.as_ref().expect("the kinds in Rust were prepared");
    let options = ["--test", "--edition=2024", "--cap-lints=allow", "--error-format=short"];
    let features = ["parquet", "server"].map(|name| format!("--cfg=feature=\"{name}\""));
    TaskStep::new("compile the old tests", options)
        .override_program("rustc")
        .args(features)
        .args(libraries.rustc_arguments())
        .args([path_arg(&program.main_file), "-o".to_owned(), path_arg(executable)])
        .env("CARGO_BIN_EXE_blockdb", path_arg(&runners.installation.command))
        .env("CARGO_MANIFEST_DIR", path_arg(&program.package))
        .env("CARGO_PKG_RUST_VERSION", env!("CARGO_PKG_RUST_VERSION"))
}

fn run_test(step: TaskStep, name: String) -> anyhow::Result<TestResult> {
    let mut process = TestProcess::run(&step)?;
    if let Some(reason) = reason_for_ignoring(&process.output) {
        if !AVAILABLE_PREREQUISITES.iter().any(|text| reason.starts_with(text)) {
            return Ok(TestResult {
                name,
                outcome: TestOutcome::Skipped,
                message: reason.to_owned(),
            });
        }
        process = TestProcess::run(&step.arg("--ignored"))?;
    }
    Ok(match process.status.success() && process.output.contains("ok. 1 passed;") {
        true => TestResult { name, outcome: TestOutcome::Passed, message: String::new() },
        false => {
            TestResult { name, outcome: TestOutcome::Failed, message: process.failure_message() }
        }
    })
}

/// Returns `None` if the test in this output has run.
fn reason_for_ignoring(output: &str) -> Option<&str> {
    let (_, rest) = output.lines().find_map(|line| line.split_once(" ... ignored"))?;
    Some(rest.trim_start_matches(", "))
}
