//! Checks that a run has left out, each with its reason. The summary table lists them, so that `ok` never
//! stands for a check that did not run. A part is a group of checks that has one row in this table.

use std::fmt;
use std::sync::{Mutex, PoisonError};

use crate::terminal;

/// The error of a part that cannot run on this machine. It contains the reason, and does not make the run fail.
#[derive(Debug)]
pub struct CheckSkipped(pub String);

impl fmt::Display for CheckSkipped {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for CheckSkipped {}

/// The checks that no full run includes, and the commands that run them.
pub const MANUAL_CHECKS: [(&str, &str); 3] = [
    ("swift", "it needs a separate Debian of 3 GB; run `cargo xtask test --swift`"),
    ("platforms", "tests of other systems need emulators; run `cargo xtask platforms`"),
    ("under load", "its rounds take an hour or more; run `cargo xtask soak processes`"),
];

/// The checks that were left out of parts that ran.
static SKIPPED_CHECKS: Mutex<Vec<(String, String)>> = Mutex::new(Vec::new());

/// Reports that a part runs without `check`, now and again in the last table.
pub fn record_skipped_check(check: &str, reason: &str) {
    let mut checks = SKIPPED_CHECKS.lock().unwrap_or_else(PoisonError::into_inner);
    let entry = (check.to_owned(), reason.to_owned());
    if !checks.contains(&entry) {
        terminal::print_skipped(&format!("{check}: {reason}"));
        checks.push(entry);
    }
}

/// Returns the checks that were recorded since the last call, with their reasons.
pub fn take() -> Vec<(String, String)> {
    std::mem::take(&mut SKIPPED_CHECKS.lock().unwrap_or_else(PoisonError::into_inner))
}

/// The skipped tests in the output of `pytest -rs`, each as its source location and its reason.
pub fn parse_pytest_skips(output: &str) -> impl Iterator<Item = &str> {
    output.lines().filter_map(|line| Some(line.strip_prefix("SKIPPED [")?.split_once("] ")?.1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reasons_of_pytest_are_found() {
        let output = ".s..\nSKIPPED [1] test_events.py:24: there is no Chromium in PATH\n3 passed, 1 skipped\n";
        let found: Vec<&str> = parse_pytest_skips(output).collect();
        assert_eq!(found, ["test_events.py:24: there is no Chromium in PATH"]);
    }
}
