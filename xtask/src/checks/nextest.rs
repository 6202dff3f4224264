//! Runs selections of the Rust tests with nextest: each test in a process of its own, and the tests of all crates at once.
//! `.config/nextest.toml` has their order and their time limits.

use std::io::ErrorKind;
use std::path::PathBuf;

use super::summary::{failures, skipped, slowest_tests};
use super::{prerequisites, quick_tests, test_seed};
use crate::step::TaskStep;
use crate::{tools, workspace};

/// The package that compiles the engine's unit tests once more, with other synchronisation primitives (`host::sync`).
/// Only the tests of thread schedules run on them.
const SCHEDULES_PACKAGE: &str = "package(blockdb-schedules)";

/// Selects the tests of thread schedules.
const SCHEDULE_TESTS: &str = "(package(blockdb-schedules) and test(schedules::))";

/// Runs the tests that `cargo xtask test` leaves out.
pub fn run_remaining_tests() -> anyhow::Result<()> {
    let filter =
        format!("not ({SCHEDULES_PACKAGE} or {}) or {SCHEDULE_TESTS}", quick_tests::NEXTEST_FILTER);
    run("tests", "default", &["-E", &filter])
}

/// Runs the tests of all crates except the suites.
pub fn run_unit_tests() -> anyhow::Result<()> {
    run("unit", "default", &["-E", &format!("not (package(blockdb-tests) or {SCHEDULES_PACKAGE})")])
}

/// Runs the suites in `tests/`.
pub fn run_suites() -> anyhow::Result<()> {
    run("suites", "default", &["-E", "package(blockdb-tests)"])
}

/// Runs the tests of thread schedules.
pub fn run_schedule_tests() -> anyhow::Result<()> {
    run("schedules", "default", &["-E", SCHEDULE_TESTS])
}

/// Runs the tests that start the command, or a server on a real port.
pub fn run_process_tests() -> anyhow::Result<()> {
    let filter = "(package(blockdb-cli) and kind(test)) or package(blockdb-server)";
    run("processes", "default", &["-E", filter])
}

/// Runs the ignored tests whose prerequisite this machine meets.
pub fn run_tests_with_prerequisites() -> anyhow::Result<()> {
    let names = prerequisites::runnable_tests()?;
    if names.is_empty() {
        return Err(
            skipped::CheckSkipped("this machine can run none of its tests".to_owned()).into()
        );
    }
    let filter = format!("test(/(^|::)({})$/)", names.join("|"));
    run("machine", "machine", &["--run-ignored=only", "-E", &filter])
}

/// Compiles all tests, runs those of `selection`, and notes the failed and the slow ones for the last table. Parts that run at
/// the same time need different profiles, because each profile has one report.
fn run(name: &str, profile: &str, selection: &[&str]) -> anyhow::Result<()> {
    let targets = ["--lib", "--bins", "--tests", "--keep-going"];
    TaskStep::cargo_workspace(&format!("{name}: compile"), ["build"], targets)
        .counted_as_compile_time()
        .run()?;

    let report = report_path(profile);
    match std::fs::remove_file(&report) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    // `--tests` includes the unit tests of libraries and programs. `--lib` would also build test programs for the native parts
    // of the Python and Node packages, which have no tests.
    let threads = test_threads().to_string();
    let options = ["--tests", "--no-tests=fail", "--profile", profile, "--test-threads", &threads];
    let result = TaskStep::cargo_workspace(name, ["nextest", "run"], options)
        .args(selection.iter().map(|arg| (*arg).to_owned()))
        .override_program(tools::ensure_tool("cargo-nextest")?)
        .env("BLOCKDB_SEED", test_seed().to_string())
        .run();

    // Without a report, no test has run, and `result` has the reason.
    if let Ok(text) = std::fs::read_to_string(report) {
        failures::record_tests(&text);
        slowest_tests::record(&text);
    }
    result
}

/// The JUnit report of a profile. Its path does not depend on the build folder.
fn report_path(profile: &str) -> PathBuf {
    workspace::root().join("target/nextest").join(profile).join("junit.xml")
}

/// Three tests for two processors, because tests of servers and clusters wait for timers most of the time.
fn test_threads() -> usize {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    processors + processors.div_ceil(2)
}

/// The test cases of a JUnit report. Each text begins with the attributes of the case.
pub fn junit_cases(report: &str) -> impl Iterator<Item = &str> {
    report.split("<testcase").skip(1)
}

/// The value of an attribute of a test case.
pub fn case_attribute<'a>(case: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = case.split_once(&format!(" {name}=\""))?;
    Some(rest.split_once('"')?.0)
}

/// The test program and the name of a test case.
pub fn case_full_name(case: &str) -> Option<String> {
    Some(format!("{} {}", case_attribute(case, "classname")?, case_attribute(case, "name")?))
}
