//! The results of tests, and their files. A file has one JSON object per line, with `name`, `outcome` and `message`.
//! The reporters in tests/promises write the same format.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use serde_json::{Value, json};

use super::suite::Suite;
use crate::workspace::path_arg;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum TestOutcome {
    Passed,
    Skipped,
    Failed,
}

#[derive(Clone, Debug, PartialEq)]
pub struct TestResult {
    /// `FILE::TEST`, where `FILE` is the path of a test file or a Rust program. It is only `FILE` if the file fails as a whole.
    pub name: String,
    pub outcome: TestOutcome,
    /// The reason for a failed or skipped test.
    pub message: String,
}

impl TestResult {
    fn from_json(line: &str) -> anyhow::Result<TestResult> {
        let object: Value = serde_json::from_str(line)?;
        let text = |field: &str| object[field].as_str().with_context(|| format!("no {field}"));
        let outcome = match text("outcome")? {
            "passed" => TestOutcome::Passed,
            "skipped" => TestOutcome::Skipped,
            "failed" => TestOutcome::Failed,
            other => bail!("unknown outcome {other:?}"),
        };
        let name = text("name")?.to_owned();
        Ok(TestResult { name, outcome, message: text("message")?.to_owned() })
    }

    fn to_json(&self) -> Value {
        let outcome = match self.outcome {
            TestOutcome::Passed => "passed",
            TestOutcome::Skipped => "skipped",
            TestOutcome::Failed => "failed",
        };
        json!({ "name": self.name, "outcome": outcome, "message": self.message })
    }
}

/// The tests of a suite that a run includes.
pub enum Selection {
    All,
    /// Names of tests, or of whole files.
    Named(BTreeSet<String>),
}

impl Selection {
    pub fn failures_of(results: &[TestResult]) -> Selection {
        let failures = results.iter().filter(|result| result.outcome == TestOutcome::Failed);
        Selection::Named(failures.map(|result| result.name.clone()).collect())
    }

    /// Whether it includes any test of a file or a Rust program.
    pub fn includes_part_of(&self, file: &str) -> bool {
        match self {
            Selection::All => true,
            Selection::Named(names) => names.iter().any(|name| file_of(name) == file),
        }
    }

    pub fn includes_test(&self, name: &str) -> bool {
        match self {
            Selection::All => true,
            Selection::Named(names) => names.contains(name) || names.contains(file_of(name)),
        }
    }
}

fn file_of(name: &str) -> &str {
    name.split_once("::").map_or(name, |(file, _)| file)
}

/// Combines the results of a run with those that come from repeating its failures.
pub fn merge(mut earlier: Vec<TestResult>, repeated: Vec<TestResult>) -> Vec<TestResult> {
    let repeated_names: BTreeSet<&str> = repeated.iter().map(|it| it.name.as_str()).collect();
    earlier.retain(|result| {
        result.outcome != TestOutcome::Failed && !repeated_names.contains(result.name.as_str())
    });
    earlier.extend(repeated);
    earlier
}

/// Reads a file of results.
pub fn read(file: &Path) -> anyhow::Result<Vec<TestResult>> {
    let text = std::fs::read_to_string(file).with_context(|| path_arg(file))?;
    let results: anyhow::Result<_> = text.lines().map(TestResult::from_json).collect();
    results.with_context(|| path_arg(file))
}

/// The file with the last results of a suite.
pub fn file_of_suite(suite: Suite) -> PathBuf {
    folder().join(format!("{}-{}.jsonl", suite.commit, suite.kind.name()))
}

fn folder() -> PathBuf {
    super::build_folder().join("results")
}

pub fn load(suite: Suite) -> anyhow::Result<Vec<TestResult>> {
    read(&file_of_suite(suite))
        .with_context(|| format!("{suite} has no results to repeat; run it without --failed"))
}

pub fn store(suite: Suite, results: &[TestResult]) -> anyhow::Result<()> {
    std::fs::create_dir_all(folder())?;
    let lines: String = results.iter().map(|result| format!("{}\n", result.to_json())).collect();
    Ok(std::fs::write(file_of_suite(suite), lines)?)
}

#[cfg(test)]
mod tests {
    use super::TestOutcome::{Failed, Passed, Skipped};
    use super::*;

    fn result(name: &str, outcome: TestOutcome) -> TestResult {
        TestResult { name: name.to_owned(), outcome, message: "a\nb".to_owned() }
    }

    #[test]
    fn a_stored_result_is_read_unchanged() {
        for outcome in [Passed, Skipped, Failed] {
            let stored = result("a::b", outcome);
            assert_eq!(TestResult::from_json(&stored.to_json().to_string()).unwrap(), stored);
        }
        assert!(TestResult::from_json(r#"{"name":"a","outcome":"ok","message":""}"#).is_err());
    }

    #[test]
    fn a_file_that_has_failed_as_a_whole_is_repeated_with_all_its_tests() {
        let results = [result("a", Failed), result("b::one", Failed), result("c::one", Passed)];
        let selection = Selection::failures_of(&results);
        assert!(selection.includes_test("a::any") && selection.includes_test("b::one"));
        assert!(!selection.includes_test("b::two"));
        assert!(selection.includes_part_of("b") && !selection.includes_part_of("c"));
    }

    #[test]
    fn repeated_results_replace_the_earlier_ones() {
        let earlier = vec![result("a", Failed), result("b::one", Passed), result("b::two", Passed)];
        let repeated = vec![result("a::one", Passed), result("b::two", Failed)];
        let expected =
            [result("b::one", Passed), result("a::one", Passed), result("b::two", Failed)];
        assert_eq!(merge(earlier, repeated), expected);
    }
}
