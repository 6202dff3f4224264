//! The slowest Rust tests of a run, which it prints before its last table. Work on a shorter CI begins with them.

use std::sync::{Mutex, PoisonError};

use crate::checks::nextest;
use crate::terminal;

/// Number of tests that are shown.
const SHOWN_TESTS_MAX: usize = 30;

/// A test and its duration.
#[derive(Debug, PartialEq)]
struct TestDuration {
    title: String,
    seconds: f64,
}

static DURATIONS: Mutex<Vec<TestDuration>> = Mutex::new(Vec::new());

/// Records the durations of the tests in a JUnit report of nextest.
pub fn record(report: &str) {
    DURATIONS.lock().unwrap_or_else(PoisonError::into_inner).extend(parse_durations(report));
}

/// Prints the slowest of the recorded tests, if there are any.
pub fn print() {
    let tests =
        slowest(std::mem::take(&mut DURATIONS.lock().unwrap_or_else(PoisonError::into_inner)));
    if tests.is_empty() {
        return;
    }
    terminal::print_step_start("slowest", "the Rust tests that took longest, next to other tests");
    for TestDuration { title, seconds } in tests {
        terminal::print_text(&format!("{seconds:>7.1} s  {title}"));
    }
    terminal::print_text("");
}

fn parse_durations(report: &str) -> Vec<TestDuration> {
    let parse_case = |case| {
        let seconds = nextest::case_attribute(case, "time")?.parse().ok()?;
        Some(TestDuration { title: nextest::case_full_name(case)?, seconds })
    };
    nextest::junit_cases(report).filter_map(parse_case).collect()
}

fn slowest(mut tests: Vec<TestDuration>) -> Vec<TestDuration> {
    tests.sort_by(|one, other| other.seconds.total_cmp(&one.seconds));
    tests.truncate(SHOWN_TESTS_MAX);
    tests
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_tests_come_first() {
        let case = |n| format!(r#"<testcase name="t{n}" classname="a::b" time="{n}.5"/>"#);
        let cases: String = (0..40).map(case).collect();
        let tests =
            slowest(parse_durations(&format!(r#"<testsuite time="999">{cases}</testsuite>"#)));
        assert_eq!(tests.len(), SHOWN_TESTS_MAX);
        assert_eq!(tests[0], TestDuration { title: "a::b t39".to_owned(), seconds: 39.5 });
        assert_eq!(tests[SHOWN_TESTS_MAX - 1].title, "a::b t10");
    }
}
