//! The checks of `cargo xtask test --rest`, `--nightly` and `lint`. [`quick_tests`] has the tests that come before them.
//!
//! [`parts`] lists the checks, and [`plan`] says which command runs which of them. A run first compiles everything, and
//! installs packages meanwhile. Then two workers take the other parts from one queue, longest first, so that the processors
//! are busy while a part waits for a timer or a server. If a part fails, the others still run, except after a failed build.

pub mod bugs;
pub mod clients;
pub mod compiler;
pub mod foreign;
pub mod leaked_processes;
pub mod network;
mod nextest;
pub mod openapi;
pub mod otlp;
mod parts;
pub mod plan;
pub mod prerequisites;
pub mod quick_tests;
pub mod reduced_builds;
pub mod schema;
pub mod soak;
pub mod sql;
pub mod storage;
pub mod suites;
pub mod summary;
pub mod tmpfs;
mod type_checks;
mod under_load;
pub mod upgrade;

use std::process::Command;
use std::time::Instant;

pub use self::parts::CiPart;
use self::plan::CiPlan;
use self::summary::table::{self, PartOutcome, PartResult, measure_part};
use self::summary::{failures, skipped, slowest_tests};
use crate::parallel::parallel_map;
use crate::{artifacts, terminal, workspace};

/// Runs the chosen parts one at a time, and prints a table. Returns an error if a part failed.
pub fn run_only(only: &[CiPart]) -> anyhow::Result<()> {
    let started = Instant::now();
    let parts: Vec<CiPart> = only.iter().flat_map(|part| part.selected_parts()).collect();
    let results = tmpfs::with_tmpfs_folder(|| run_sequentially(&parts, CiPart::run))?;
    print_summary(&results, skipped::take(), started)
}

/// Runs all parts of `plan`, and prints a table that also names the checks that did not run. Returns an error if a part failed.
pub fn run(plan: &CiPlan) -> anyhow::Result<()> {
    let started = Instant::now();
    prerequisites::check(&plan.parts())?;
    let results = tmpfs::with_tmpfs_folder(|| run_parts(plan))??;
    let mut not_run = skipped::take();
    let unreached =
        plan.parts().into_iter().filter(|part| results.iter().all(|it| it.part != *part));
    not_run.extend(unreached.map(|part| (part.name(), "the build has failed".to_owned())));
    not_run.extend(plan.omitted_checks());
    slowest_tests::print();
    print_summary(&results, not_run, started)
}

fn run_parts(plan: &CiPlan) -> anyhow::Result<Vec<PartResult>> {
    std::thread::scope(|scope| {
        let background = scope.spawn(|| {
            let parts = plan.background_parts.iter().copied();
            parts.map(run_with_captured_output).collect::<anyhow::Result<Vec<_>>>()
        });
        let mut results = run_foreground_parts(plan)?;
        results.extend(background.join().map_err(|_| anyhow::anyhow!("a part has panicked"))??);
        Ok(results)
    })
}

fn run_foreground_parts(plan: &CiPlan) -> anyhow::Result<Vec<PartResult>> {
    let mut results = run_sequentially(plan.initial_parts, |part| match part {
        CiPart::Build => build_and_install(plan),
        part => part.run(),
    });
    if !results.iter().any(is_failed_build) {
        results.extend(run_in_parallel(plan.parallel_parts)?);
        results.extend(run_sequentially(plan.final_parts, CiPart::run));
    }
    Ok(results)
}

/// Prints the last table and the failed tests. Returns an error if a part failed.
fn print_summary(
    results: &[PartResult],
    not_run: Vec<(String, String)>,
    started: Instant,
) -> anyhow::Result<()> {
    table::print(results, &not_run, started.elapsed());
    let is_ok = false;
    failures::take().iter().for_each(|test| terminal::print_result_row(is_ok, test));
    let failed = results.iter().filter(|result| result.outcome == PartOutcome::Failed);
    let failed: Vec<String> = failed.map(|result| result.part.name()).collect();
    anyhow::ensure!(failed.is_empty(), "{} failed; see the errors above", failed.join(", "));
    Ok(())
}

/// Whether later parts would fail too.
fn is_failed_build(result: &PartResult) -> bool {
    result.part == CiPart::Build && result.outcome == PartOutcome::Failed
}

/// Runs parts one at a time, until a build fails.
fn run_sequentially(
    parts: &[CiPart],
    work: impl Fn(CiPart) -> anyhow::Result<()>,
) -> Vec<PartResult> {
    let mut results = Vec::new();
    for part in parts {
        results.push(measure_part(*part, &work));
        if results.last().is_some_and(is_failed_build) {
            break;
        }
    }
    results
}

/// Runs parts two at a time.
fn run_in_parallel(parts: &[CiPart]) -> anyhow::Result<Vec<PartResult>> {
    parallel_map(parts, |part| run_with_captured_output(*part))
}

/// Runs a part next to others. Its output is printed at its end.
fn run_with_captured_output(part: CiPart) -> anyhow::Result<PartResult> {
    let folder = workspace::target_dir().join("output");
    std::fs::create_dir_all(&folder)?;
    let file = folder.join(part.name()).with_extension("txt");
    let note = format!("(its output follows at its end; until then see {})", file.display());
    terminal::print_step_start(&part.name(), &note);
    let result = terminal::with_captured_output(&file, || measure_part(part, CiPart::run))?;
    let output = String::from_utf8_lossy(&std::fs::read(&file)?).into_owned();
    for test in skipped::parse_pytest_skips(&output) {
        skipped::record_skipped_check(&format!("in {}", part.name()), test);
    }
    if result.outcome == PartOutcome::Failed {
        failures::record_part(&part.name(), &output);
    }
    Ok(result)
}

/// Runs the part `build`. Downloads wait for the network, so the packages of later parts are installed at the same time.
fn build_and_install(plan: &CiPlan) -> anyhow::Result<()> {
    let parts = plan.parts();
    let install_thread =
        std::thread::spawn(move || parts.into_iter().try_for_each(CiPart::install_dependencies));
    // Parts that run at the same time then do not wait for each other's compiler.
    let built = CiPart::Build.run().and_then(|()| artifacts::build_cli_and_libraries());
    let installed = install_thread.join().map_err(|_| anyhow::anyhow!("the installation panicked"));
    if let Err(error) = installed.flatten() {
        terminal::print_result_row(
            false,
            &format!("{error:#}\nThe parts that need these packages try again."),
        );
    }
    built
}

/// Whether this is a run of CI. There, a check fails if a program is missing that a package manager could install.
fn is_ci() -> bool {
    std::env::var_os("CI").is_some_and(|value| !value.is_empty())
}

/// The seed for random cases and thread schedules. It is derived from the git hash of the engine's sources: each version
/// of the engine tests other cases, and the same sources repeat the same cases.
fn test_seed() -> u64 {
    let from_env = std::env::var("BLOCKDB_SEED").ok().and_then(|seed| seed.parse().ok());
    let from_engine_hash = || {
        let output = Command::new("git")
            .args(["rev-parse", "HEAD:core"])
            .current_dir(workspace::root())
            .output();
        let hash = String::from_utf8(output.ok()?.stdout).ok()?;
        u64::from_str_radix(hash.get(..6)?, 16).ok()
    };
    from_env.or_else(from_engine_hash).unwrap_or(1)
}
