//! Mutation tests of the test suites. The engine is built with all defects of core/bugs.txt. Then each suite runs once
//! for each of its defects, with only this defect active, and must fail. First, each suite must pass without a defect;
//! otherwise its failures would prove nothing.
//!
//! Two test programs run at the same time. A program is stopped after its first failed test.
//!
//! A defect counts as missed if its suite hangs, because only a failed test has detected it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

use super::suites;
use crate::parallel::parallel_map;
use crate::step::TaskStep;
use crate::{terminal, workspace};

const BUGS: &str = include_str!("../../../core/bugs.txt");
/// Selects the defect of a running test program. If it is set for a build, the engine contains all defects.
const BUG_ENV_VAR: &str = "BLOCKDB_BUG";
/// The value of [`BUG_ENV_VAR`] for a build, and for a program without a defect.
const NO_ACTIVE_BUG: &str = "any";
/// The packages in which the suites spend their time, and the settings of their profile.
const OPTIMISED_PACKAGES: [&str; 5] =
    ["blockdb", "blockdb-schedules", "blockdb-verifier", "shuttle-engine", "shuttle-std"];
const PROFILE_SETTINGS: [&str; 2] = ["opt-level=1", "codegen-units=1"];
/// Timeout of a suite. In CI, no suite takes a tenth of this.
const SUITE_TIMEOUT: Duration = Duration::from_secs(900);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One line of core/bugs.txt.
struct Bug {
    name: &'static str,
    suite: &'static str,
    description: &'static str,
}

/// A suite that was built with all defects.
struct BuiltSuite {
    program: PathBuf,
    /// Selects the tests of the suite in its program. Empty if the program has no others.
    filter: Vec<String>,
}

impl BuiltSuite {
    fn filter_args(&self) -> Vec<&str> {
        self.filter.iter().map(String::as_str).collect()
    }

    /// Whether this test of the program belongs to the suite.
    fn has_test(&self, test: &str) -> bool {
        self.filter.first().is_none_or(|pattern| test.contains(pattern))
    }
}

/// The result of running a suite.
enum SuiteOutcome {
    /// The first test that failed.
    Caught(String),
    Passed,
    TimedOut,
}

/// Builds the suites of the chosen defects, or of all, runs them with each defect, and prints a table.
pub fn run(bug_names: &[String], seconds: Option<u64>, seed: Option<u64>) -> anyhow::Result<()> {
    let bugs = select_bugs(bug_names)?;
    let runner = SuiteRunner {
        suites: build(bugs.iter().map(|bug| bug.suite).collect())?,
        log_folder: workspace::target_dir().join("bugs").join("output"),
        env: [("BLOCKDB_SOAK_SECONDS", seconds), ("BLOCKDB_SEED", seed)]
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?.to_string())))
            .collect(),
    };
    fs::create_dir_all(&runner.log_folder)?;

    let names: Vec<&str> = runner.suites.keys().copied().collect();
    for (suite, outcome) in
        names.iter().zip(parallel_map(&names, |suite| runner.run_baseline(suite))?)
    {
        if !matches!(outcome, SuiteOutcome::Passed) {
            let log = runner.baseline_log_path(suite);
            bail!("the suite {suite} fails or hangs without any defect, see {}", log.display());
        }
    }

    let outcomes = parallel_map(&bugs, |bug| {
        let started = Instant::now();
        runner.run_with_bug(bug).map(|verdict| (verdict, started.elapsed()))
    })?;
    let mut missed = Vec::new();
    for (bug, (verdict, elapsed)) in bugs.iter().zip(outcomes) {
        let is_caught = matches!(verdict, SuiteOutcome::Caught(_));
        let verdict = match verdict {
            SuiteOutcome::Caught(test) => format!("caught by {test} in {}", bug.suite),
            SuiteOutcome::Passed => format!("MISSED: {} passes", bug.suite),
            SuiteOutcome::TimedOut => format!("MISSED: {} hangs", bug.suite),
        };
        if !is_caught {
            missed.push(bug.name);
        }
        let elapsed = terminal::format_duration(elapsed);
        let row =
            format!("{:<26} {elapsed:>10}  {verdict}\n{:>10}{}", bug.name, "", bug.description);
        terminal::print_result_row(is_caught, &row);
    }
    if !missed.is_empty() {
        bail!("{} of {} not caught: {}", missed.len(), bugs.len(), missed.join(", "));
    }
    Ok(())
}

fn select_bugs(bug_names: &[String]) -> anyhow::Result<Vec<Bug>> {
    let all = parse(BUGS)?;
    for name in bug_names {
        anyhow::ensure!(all.iter().any(|bug| bug.name == name), "core/bugs.txt has no {name}");
    }
    let is_selected =
        |bug: &Bug| bug_names.is_empty() || bug_names.iter().any(|name| name == bug.name);
    Ok(all.into_iter().filter(is_selected).collect())
}

fn parse(text: &'static str) -> anyhow::Result<Vec<Bug>> {
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let parse_bug = |line: &'static str| {
        let (name, rest) = line.split_once(' ')?;
        let (suite, description) = rest.trim_start().split_once(' ')?;
        Some(Bug { name, suite, description: description.trim_start() })
    };
    lines.map(|line| parse_bug(line).with_context(|| format!("core/bugs.txt: {line}"))).collect()
}

/// Builds the suites with all defects. As in CI, only the engine is optimised, and only a little: the suites run with
/// CI's small counts, so a full optimisation would take longer than it saves.
fn build(names: BTreeSet<&'static str>) -> anyhow::Result<BTreeMap<&'static str, BuiltSuite>> {
    // If several packages have a suite of this name, the first one has the simulation.
    let mut selections = Vec::new();
    for name in names {
        let mut selection = suites::find_suite(name)?;
        selections.push((name, selection.programs.swap_remove(0), selection.filter));
    }
    let program_names: BTreeSet<&str> =
        selections.iter().map(|(_, (_, name), _)| name.as_str()).collect();
    let profile_args =
        |package| PROFILE_SETTINGS.map(|it| format!("--config=profile.dev.package.{package}.{it}"));
    let step = TaskStep::new("suites", ["build", "--message-format", "json-render-diagnostics"])
        .args(workspace::WORKSPACE_ARGS.map(str::to_owned))
        .arg("--features=blockdb-verifier/seeded-defects")
        .args(OPTIMISED_PACKAGES.into_iter().flat_map(profile_args))
        .args(program_names.into_iter().flat_map(|name| ["--test", name]).map(str::to_owned))
        .arg("--target-dir")
        .arg(workspace::path_arg(&workspace::target_dir().join("bugs")));
    let messages = compile(step)?;
    let mut built = BTreeMap::new();
    for (name, (package, program), filter) in selections {
        built.insert(
            name,
            BuiltSuite { program: find_executable(package, &program, &messages)?, filter },
        );
    }
    Ok(built)
}

/// Runs a build with all defects. Returns cargo's messages.
fn compile(step: TaskStep) -> anyhow::Result<Vec<u8>> {
    let step = step.env(BUG_ENV_VAR, NO_ACTIVE_BUG);
    terminal::print_step_start("build with all defects", &step.shell_line());
    let built = step.command()?.stderr(Stdio::inherit()).output()?;
    anyhow::ensure!(built.status.success(), "the engine does not build with its defects");
    Ok(built.stdout)
}

/// Finds the path of a package's test program in cargo's messages (one JSON object per line).
fn find_executable(package: &str, name: &str, messages: &[u8]) -> anyhow::Result<PathBuf> {
    let lines = messages.split(|byte| *byte == b'\n');
    let artifacts = lines.filter_map(|line| serde_json::from_slice::<serde_json::Value>(line).ok());
    let package_marker = format!("#{package}@");
    let mut programs = artifacts.filter(|message| {
        message["target"]["name"] == name
            && message["package_id"].as_str().is_some_and(|id| id.contains(&package_marker))
    });
    let program = programs.find_map(|message| message["executable"].as_str().map(PathBuf::from));
    program.with_context(|| format!("cargo built no test program {name} of {package}"))
}

/// The parts that all runs of test programs share.
struct SuiteRunner {
    suites: BTreeMap<&'static str, BuiltSuite>,
    /// The folder for the output of the programs.
    log_folder: PathBuf,
    env: BTreeMap<&'static str, String>,
}

impl SuiteRunner {
    fn baseline_log_path(&self, suite: &str) -> PathBuf {
        self.log_folder.join(format!("none-{suite}.txt"))
    }

    /// Runs a suite without a defect.
    fn run_baseline(&self, suite: &str) -> anyhow::Result<SuiteOutcome> {
        let filter = self.suites[suite].filter_args();
        self.execute(suite, None, &filter, &self.baseline_log_path(suite))
    }

    /// Runs the suite of a defect with this defect.
    fn run_with_bug(&self, bug: &Bug) -> anyhow::Result<SuiteOutcome> {
        let log = self.log_folder.join(format!("{}.txt", bug.name));
        // The test that detected the defect last time runs first, and alone, because it usually detects it again.
        let last_failure = if log.exists() { first_failure(&log)? } else { None };
        if let Some(test) = last_failure.filter(|test| self.suites[bug.suite].has_test(test)) {
            let verdict = self.execute(bug.suite, Some(bug), &["--exact", &test], &log)?;
            if matches!(verdict, SuiteOutcome::Caught(_)) {
                return Ok(verdict);
            }
        }
        let filter = self.suites[bug.suite].filter_args();
        self.execute(bug.suite, Some(bug), &filter, &log)
    }

    /// Runs the program of a suite. With a defect, the program is stopped after its first failed test.
    fn execute(
        &self,
        suite: &str,
        bug: Option<&Bug>,
        filter: &[&str],
        log: &Path,
    ) -> anyhow::Result<SuiteOutcome> {
        let program = &self.suites[suite].program;
        let name = bug.map_or(NO_ACTIVE_BUG, |bug| bug.name);
        let shell_line = format!("{BUG_ENV_VAR}={name} {} {}", program.display(), filter.join(" "));
        terminal::print_step_start(bug.map_or("no defect", |bug| bug.name), &shell_line);
        let output = File::create(log)?;
        // A program that is stopped does not delete its temporary folders.
        let temporary = tempfile::tempdir()?;
        let mut child = Command::new(program)
            .current_dir(workspace::root().join("tests"))
            .args(filter)
            .envs(&self.env)
            .env(BUG_ENV_VAR, name)
            .env("TMPDIR", temporary.path())
            .envs(bug.map(|_| ("BLOCKDB_FAILURES", "1")))
            .envs((suite == "schedules").then_some(("BLOCKDB_FULL", "1")))
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()?;
        let verdict = await_outcome(&mut child, log, bug.is_some());
        // This has no effect if the program has ended.
        child.kill()?;
        child.wait()?;
        verdict
    }
}

/// Waits until the program ends, or until it can be stopped. If `should_stop_early` is set, one failed test is enough.
fn await_outcome(
    child: &mut Child,
    log: &Path,
    should_stop_early: bool,
) -> anyhow::Result<SuiteOutcome> {
    let started = Instant::now();
    loop {
        if let Some(status) = child.try_wait()? {
            let unknown = || "(unknown test; the process crashed)".to_owned();
            return Ok(match status.success() {
                true => SuiteOutcome::Passed,
                false => SuiteOutcome::Caught(first_failure(log)?.unwrap_or_else(unknown)),
            });
        }
        if should_stop_early && let Some(test) = first_failure(log)? {
            return Ok(SuiteOutcome::Caught(test));
        }
        if started.elapsed() > SUITE_TIMEOUT {
            return Ok(SuiteOutcome::TimedOut);
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the name of the first failed test in the output of libtest. If the process crashed, there may be none.
fn first_failure(log: &Path) -> anyhow::Result<Option<String>> {
    let text = String::from_utf8_lossy(&fs::read(log)?).into_owned();
    let failed_test_name =
        |line: &str| Some(line.strip_prefix("test ")?.strip_suffix(" ... FAILED")?.to_owned());
    Ok(text.lines().find_map(failed_test_name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_defect_has_a_name_a_suite_and_a_sentence() {
        let bugs = parse(BUGS).unwrap();
        assert_eq!(bugs.len(), 81);
        for bug in bugs {
            assert!(bug.name.chars().all(|c| c.is_ascii_lowercase() || c == '_'), "{}", bug.name);
            assert!(
                !bug.suite.is_empty() && bug.description.split(' ').count() > 3,
                "{}",
                bug.name
            );
        }
    }

    #[test]
    fn the_list_has_exactly_the_defects_of_the_engine_and_the_verifier() {
        fn collect(folder: &Path, text: &mut String) {
            for entry in fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                match path.is_dir() {
                    true => collect(&path, text),
                    false => text.push_str(&fs::read_to_string(path).unwrap()),
                }
            }
        }
        let mut source_text = String::new();
        for folder in ["core/src", "libs/verifier/src"] {
            collect(&workspace::root().join(folder), &mut source_text);
        }
        let seeded =
            source_text.split("seeded_bug!(\"").skip(1).filter_map(|rest| rest.split('"').next());
        let listed = parse(BUGS).unwrap().into_iter().map(|bug| bug.name);
        assert_eq!(seeded.collect::<BTreeSet<_>>(), listed.collect());
    }

    #[test]
    fn the_program_of_a_suite_is_found_among_cargos_messages() {
        let messages = br#"{"package_id":"path+file:///core#blockdb@0.1.0","target":{"name":"blockdb"},"executable":null}
{"package_id":"path+file:///cli#blockdb-cli@0.1.0","target":{"name":"cluster"},"executable":"target/cluster-1"}
{"package_id":"path+file:///tests#blockdb-tests@0.1.0","target":{"name":"cluster"},"executable":"target/cluster-2"}
{"reason":"build-finished","success":true}"#;
        let found = find_executable("blockdb-tests", "cluster", messages).unwrap();
        assert_eq!(found, Path::new("target/cluster-2"));
        assert!(find_executable("blockdb-tests", "kill", messages).is_err());
    }
}
