//! `cargo xtask promises`: runs the tests of earlier versions against the packages of this version.
//!
//! A *suite* is the tests of one kind in one commit. For each commit, this task extracts the sources (`old_sources`), and
//! adapts the tests to the listed `differences`. Then it runs the suites (`runners`), and compares their results with the
//! list (`verdict`). docs/internals/promises.md explains what is run.

mod differences;
mod installation;
mod old_sources;
mod report;
mod results;
mod runners;
mod suite;
mod verdict;

use std::path::PathBuf;

use anyhow::ensure;
use clap::ValueEnum;
use clap::builder::PossibleValuesParser;

use self::differences::Difference;
use self::installation::Installation;
use self::results::{Selection, TestResult};
use self::runners::Runners;
use self::suite::{Suite, SuiteKind};
use self::verdict::Verdict;
use crate::checks::{leaked_processes, tmpfs};
use crate::parallel::parallel_map;
use crate::{terminal, workspace};

/// The commits whose programs must keep working, oldest first. The last one is version 0.2, and the others are builds of 0.1.
const PROMISED_COMMITS: [&str; 6] =
    ["afe84c7", "1852cce0", "02196c40", "85918c81", "3c9939c7", "3aac20f7"];

#[derive(clap::Args, Default)]
pub struct PromisesArgs {
    /// Run only the tests of these commits
    #[arg(value_name = "COMMIT", value_parser = PossibleValuesParser::new(PROMISED_COMMITS))]
    commits: Vec<String>,
    /// Test the wheel and the npm packages in this folder instead of building them
    #[arg(long, value_name = "FOLDER")]
    packages: Option<PathBuf>,
    /// Run only these kinds of tests
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<SuiteKind>,
    /// Repeat only the tests that have failed in the last run, and keep its other results
    #[arg(long)]
    failed: bool,
}

impl PromisesArgs {
    fn commits(&self) -> Vec<&'static str> {
        let is_selected =
            |commit: &&str| self.commits.is_empty() || self.commits.iter().any(|it| it == commit);
        PROMISED_COMMITS.into_iter().filter(is_selected).collect()
    }

    fn kinds(&self) -> Vec<SuiteKind> {
        let is_selected = |kind: &SuiteKind| self.only.is_empty() || self.only.contains(kind);
        SuiteKind::value_variants().iter().copied().filter(is_selected).collect()
    }
}

/// The folder for the installed packages, the old sources and the results.
fn build_folder() -> PathBuf {
    workspace::target_dir().join("promises")
}

/// Runs the selected suites. Fails if a result differs from the list.
pub fn run(arguments: &PromisesArgs) -> anyhow::Result<()> {
    ensure!(cfg!(target_os = "linux"), "the tests of the earlier versions need Linux");
    let commits = arguments.commits();
    let kinds = arguments.kinds();

    // A fault in the list must be found before the long builds.
    let differences = differences::read()?;
    for commit in &commits {
        old_sources::extract(commit)?;
    }
    let left_out = differences::adapt_sources(&differences, &commits)?;

    let installation = Installation::create(arguments.packages.as_deref())?;
    let runners = Runners::prepare(installation, &kinds)?;
    // The newest suites take longest. If they came last, one thread would be idle for minutes.
    let suites = commits
        .iter()
        .flat_map(|&commit| kinds.iter().map(move |&kind| Suite { commit, kind }))
        .rev()
        .collect::<Vec<_>>();
    let mut verdicts = tmpfs::with_tmpfs_folder(|| {
        parallel_map(&suites, |&suite| judge_suite(suite, &runners, &differences, arguments.failed))
    })??;
    verdicts.reverse();

    report::print(&verdicts, &left_out, arguments.failed);
    let fault_count: usize = verdicts.iter().map(|verdict| verdict.faults.len()).sum();
    ensure!(
        fault_count == 0,
        "{fault_count} results differ from the list; restore the old behaviour, or explain the difference in tests/promises"
    );
    Ok(())
}

/// Runs a suite, stores its results, and compares them with the list.
fn judge_suite(
    suite: Suite,
    runners: &Runners,
    differences: &[Difference],
    repeats_only_failures: bool,
) -> anyhow::Result<Verdict> {
    let earlier = if repeats_only_failures { results::load(suite)? } else { Vec::new() };
    let selection =
        if repeats_only_failures { Selection::failures_of(&earlier) } else { Selection::All };
    let new = run_suite(suite, runners, &selection)?;
    let results = results::merge(earlier, new);
    results::store(suite, &results)?;
    Ok(Verdict::of(suite, &results, &differences::expected_failures(differences, suite)))
}

/// Runs the selected tests, and ends the processes that they leave behind. An old test that fails often leaves its server running.
fn run_suite(
    suite: Suite,
    runners: &Runners,
    selection: &Selection,
) -> anyhow::Result<Vec<TestResult>> {
    let grace = leaked_processes::GRACE_PERIOD;
    let (results, leaked) =
        leaked_processes::run_and_kill_leaked("promises", grace, || runners.run(suite, selection));
    for process in leaked {
        terminal::print_text(&format!("{suite} has left {process}"));
    }
    results
}
