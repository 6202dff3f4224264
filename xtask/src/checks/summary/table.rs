//! Measures the parts of a run, and prints its last table.

use std::time::{Duration, Instant};

use anyhow::anyhow;

use super::skipped::Skipped;
use crate::checks::{Part, leftovers};
use crate::{step, terminal};

/// How a part has ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    Passed,
    /// The part cannot run on this machine, for this reason.
    Skipped(String),
    Failed,
}

/// The outcome, compile time and remaining run time of a part.
pub struct Spent {
    pub part: Part,
    pub outcome: Outcome,
    compiling: Duration,
    running: Duration,
}

/// Runs a part with `work`, and measures it. The part fails if it leaves a process behind.
pub fn spend(part: Part, work: impl Fn(Part) -> anyhow::Result<()>) -> Spent {
    let started = Instant::now();
    let compiled = step::compiling();
    let (result, left) = leftovers::after(&part.name(), leftovers::GRACE, || work(part));
    let compiling = step::compiling() - compiled;
    let running = started.elapsed().saturating_sub(compiling);
    let mut outcome = judge(part, result);
    if !left.is_empty() {
        let error =
            anyhow!("a test must end its processes, but left these:\n  {}", left.join("\n  "));
        outcome = judge(part, Err(error));
    }
    Spent { part, outcome, compiling, running }
}

/// Returns the outcome for the result of a part, and prints its error.
fn judge(part: Part, result: anyhow::Result<()>) -> Outcome {
    match result.map_err(anyhow::Error::downcast::<Skipped>) {
        Ok(()) => Outcome::Passed,
        // The reason must fit in one row.
        Err(Ok(Skipped(reason))) => Outcome::Skipped(reason.replace("\n ", "")),
        Err(Err(error)) => {
            terminal::row(false, &format!("{}: {error:#}", part.name()));
            Outcome::Failed
        }
    }
}

/// Prints the times of all parts, each skipped check with its reason, the sums, and the duration of the run. The sums are larger
/// if parts ran at the same time.
pub fn print(spent: &[Spent], skipped: &[(String, String)], elapsed: Duration) {
    let row = |is_ok: bool, name: &str, compiling: Duration, running: Duration| {
        let compiling = terminal::seconds(compiling);
        let running = terminal::seconds(running);
        terminal::row(is_ok, &format!("{name:<14} {compiling:>14} {running:>14}"));
    };
    let skip = |name: &str, reason: &str| terminal::skipped(&format!("{name:<14} {reason}"));
    terminal::row(true, &format!("{:<14} {:>14} {:>14}", "part", "compiling", "running"));
    for Spent { part, outcome, compiling, running } in spent {
        match outcome {
            Outcome::Skipped(reason) => skip(&part.name(), reason),
            _ => row(*outcome == Outcome::Passed, &part.name(), *compiling, *running),
        }
    }
    skipped.iter().for_each(|(check, reason)| skip(check, reason));
    let sum = |of: fn(&Spent) -> Duration| spent.iter().map(of).sum();
    let is_ok = spent.iter().all(|part| part.outcome != Outcome::Failed);
    row(is_ok, "sum", sum(|part| part.compiling), sum(|part| part.running));
    terminal::row(is_ok, &format!("{:<14} {:>29}", "duration", terminal::seconds(elapsed)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_shows_a_skipped_part_with_its_reason() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("table.txt");
        let run = || {
            let spent = [
                spend(Part::Fmt, |_| Ok(())),
                spend(Part::Network, |_| Err(Skipped("it needs root".to_owned()).into())),
                spend(Part::Deny, |_| Err(anyhow!("a licence is unknown"))),
            ];
            print(&spent, &[("browser".to_owned(), "it is missing".to_owned())], Duration::ZERO);
        };
        terminal::collect(&file, run).unwrap();
        let text =
            anstream::adapter::strip_str(&std::fs::read_to_string(file).unwrap()).to_string();
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for row in [
            "ok fmt",
            "skipped network it needs root",
            "failed deny: a licence is unknown",
            "skipped browser it is missing",
            "failed sum",
        ] {
            assert!(text.contains(row), "{row}: {text}");
        }
    }
}
