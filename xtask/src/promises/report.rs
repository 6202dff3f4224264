//! Prints what the run has found: the faults, the tests that did not run, and a table of counts.

use std::collections::BTreeMap;

use super::differences::LeftOutTests;
use super::results;
use super::verdict::{SuiteFault, Verdict};
use crate::terminal;

/// The number of lines that are printed of the message of a failure. The file of results has the whole message.
const MESSAGE_LINES_MAX: usize = 30;

pub fn print(verdicts: &[Verdict], left_out: &[LeftOutTests], has_repeated_only_failures: bool) {
    for verdict in verdicts {
        print_faults(verdict);
    }
    print_tests_that_did_not_run(verdicts, left_out);
    print_table(verdicts, left_out);
    if has_repeated_only_failures {
        terminal::print_text("Only the failed tests were repeated. The other results are older.");
    }
}

fn print_faults(verdict: &Verdict) {
    for fault in &verdict.faults {
        let description = match fault {
            SuiteFault::UnlistedFailure(result) => {
                let lines: Vec<&str> = result.message.lines().take(MESSAGE_LINES_MAX).collect();
                format!("{}\n{}\n", result.name, lines.join("\n"))
            }
            SuiteFault::ListedTestPassed(name) => format!("{name} passes; remove it from the list"),
            SuiteFault::ListedTestMissing(name) => format!("{name} is listed, but did not run"),
            SuiteFault::NoTestPassed => "no test has passed".to_owned(),
        };
        terminal::print_failure(&format!("{}: {description}", verdict.suite));
    }
    if !verdict.faults.is_empty() {
        let file = results::file_of_suite(verdict.suite);
        terminal::print_text(&format!("The whole messages are in {}.\n", file.display()));
    }
}

/// Prints each reason once, with the number of its tests in all suites.
fn print_tests_that_did_not_run(verdicts: &[Verdict], left_out: &[LeftOutTests]) {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for verdict in verdicts {
        for result in &verdict.skipped {
            *counts.entry(format!("by the test: {}", result.message)).or_default() += 1;
        }
        for tests in left_out.iter().filter(|tests| tests.suite == verdict.suite) {
            *counts.entry(format!("left out: {}", tests.reason)).or_default() += tests.count;
        }
    }
    for (reason, count) in counts {
        terminal::print_skipped(&format!("{count:>4} {reason}"));
    }
    terminal::print_text(
        "Of server/tests, only the program `http` runs. docs/internals/promises.md gives the reason.\n",
    );
}

fn print_table(verdicts: &[Verdict], left_out: &[LeftOutTests]) {
    terminal::print_text("        commit   kind     passed  explained  skipped  left out  failed");
    for verdict in verdicts {
        let left_out = left_out.iter().filter(|tests| tests.suite == verdict.suite);
        let left_out_count: usize = left_out.map(|tests| tests.count).sum();
        let cells = format!(
            "{:<8} {:<8} {:>6} {:>10} {:>8} {left_out_count:>9} {:>7}",
            verdict.suite.commit,
            verdict.suite.kind.name(),
            verdict.passed_count,
            verdict.explained_count,
            verdict.skipped.len(),
            verdict.faults.len(),
        );
        terminal::print_result_row(verdict.faults.is_empty(), &cells);
    }
    terminal::print_text("A passed test may contain replacements from tests/promises.");
}
