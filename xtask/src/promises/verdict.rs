//! Compares the results of a suite with the failures that the list expects.

use std::collections::BTreeSet;

use super::results::{TestOutcome, TestResult};
use super::suite::Suite;

/// A reason for the task to fail.
#[derive(Debug, PartialEq)]
pub enum SuiteFault {
    UnlistedFailure(TestResult),
    /// The list expects this test to fail, but it has passed.
    ListedTestPassed(String),
    /// The list expects this test to fail, but the suite has no such test.
    ListedTestMissing(String),
    /// No test has passed, so the suite shows nothing.
    NoTestPassed,
}

#[derive(Debug)]
pub struct Verdict {
    pub suite: Suite,
    pub passed_count: usize,
    /// The number of tests that have failed as the list expects.
    pub explained_count: usize,
    pub skipped: Vec<TestResult>,
    pub faults: Vec<SuiteFault>,
}

impl Verdict {
    pub fn of(suite: Suite, results: &[TestResult], expected_failures: &BTreeSet<&str>) -> Verdict {
        let mut verdict = Verdict {
            suite,
            passed_count: 0,
            explained_count: 0,
            skipped: Vec::new(),
            faults: Vec::new(),
        };
        for result in results {
            let is_listed = expected_failures.contains(result.name.as_str());
            match (result.outcome, is_listed) {
                (TestOutcome::Skipped, _) => verdict.skipped.push(result.clone()),
                (TestOutcome::Passed, false) => verdict.passed_count += 1,
                (TestOutcome::Failed, true) => verdict.explained_count += 1,
                (TestOutcome::Passed, true) => {
                    verdict.faults.push(SuiteFault::ListedTestPassed(result.name.clone()));
                }
                (TestOutcome::Failed, false) => {
                    verdict.faults.push(SuiteFault::UnlistedFailure(result.clone()));
                }
            }
        }
        for name in expected_failures {
            if !results.iter().any(|result| result.name == *name) {
                verdict.faults.push(SuiteFault::ListedTestMissing((*name).to_owned()));
            }
        }
        if !results.iter().any(|result| result.outcome == TestOutcome::Passed) {
            verdict.faults.push(SuiteFault::NoTestPassed);
        }
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::TestOutcome::{Failed, Passed, Skipped};
    use super::*;
    use crate::promises::suite::SuiteKind;

    fn result(name: &str, outcome: TestOutcome) -> TestResult {
        TestResult { name: name.to_owned(), outcome, message: String::new() }
    }

    fn verdict(results: &[TestResult], listed: &[&str]) -> Verdict {
        let suite = Suite { commit: "afe84c7", kind: SuiteKind::Python };
        Verdict::of(suite, results, &listed.iter().copied().collect())
    }

    #[test]
    fn a_listed_failure_is_explained_and_any_other_is_a_fault() {
        let results = [result("a", Passed), result("b", Failed), result("c", Failed)];
        let verdict = verdict(&results, &["b"]);
        assert_eq!((verdict.passed_count, verdict.explained_count), (1, 1));
        assert_eq!(verdict.faults, [SuiteFault::UnlistedFailure(result("c", Failed))]);
    }

    #[test]
    fn a_listed_test_that_passes_or_is_missing_is_a_fault() {
        let verdict = verdict(&[result("a", Passed)], &["a", "b"]);
        let expected = [
            SuiteFault::ListedTestPassed("a".to_owned()),
            SuiteFault::ListedTestMissing("b".to_owned()),
        ];
        assert_eq!(verdict.faults, expected);
    }

    #[test]
    fn a_skipped_test_is_neither_passed_nor_explained() {
        let results = [result("a", Passed), result("b", Skipped), result("c", Skipped)];
        let verdict = verdict(&results, &["c"]);
        assert_eq!((verdict.passed_count, verdict.explained_count), (1, 0));
        assert_eq!(verdict.skipped.len(), 2);
        assert_eq!(verdict.faults, []);
    }

    #[test]
    fn a_suite_without_a_passed_test_is_a_fault() {
        assert_eq!(verdict(&[], &[]).faults, [SuiteFault::NoTestPassed]);
        let results = [result("a", Skipped), result("b", Failed)];
        assert_eq!(verdict(&results, &["b"]).faults, [SuiteFault::NoTestPassed]);
    }
}
