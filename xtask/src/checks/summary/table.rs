//! Measures the parts of a run, and prints its summary table. A part is a check that can run alone.

use std::time::{Duration, Instant};

use anyhow::anyhow;

use super::skipped::CheckSkipped;
use crate::checks::{CiPart, leaked_processes};
use crate::{step, terminal};

/// How a part has ended.
#[derive(Debug, PartialEq, Eq)]
pub enum PartOutcome {
    Passed,
    /// The part cannot run on this machine, for this reason.
    Skipped(String),
    Failed,
}

/// The outcome, compile time and remaining run time of a part.
pub struct PartResult {
    pub part: CiPart,
    pub outcome: PartOutcome,
    compile_time: Duration,
    run_time: Duration,
}

/// Runs a part with `work`, and measures it. The part fails if it leaves a process behind.
pub fn measure_part(part: CiPart, work: impl Fn(CiPart) -> anyhow::Result<()>) -> PartResult {
    let started = Instant::now();
    let compile_time_before = step::total_compile_time();
    let (result, leaked) =
        leaked_processes::run_and_kill_leaked(&part.name(), leaked_processes::GRACE_PERIOD, || {
            work(part)
        });
    let compile_time = step::total_compile_time() - compile_time_before;
    let run_time = started.elapsed().saturating_sub(compile_time);
    let mut outcome = to_outcome(part, result);
    if !leaked.is_empty() {
        let error =
            anyhow!("a test must end its processes, but left these:\n  {}", leaked.join("\n  "));
        outcome = to_outcome(part, Err(error));
    }
    PartResult { part, outcome, compile_time, run_time }
}

/// Returns the outcome for the result of a part, and prints its error.
fn to_outcome(part: CiPart, result: anyhow::Result<()>) -> PartOutcome {
    match result.map_err(anyhow::Error::downcast::<CheckSkipped>) {
        Ok(()) => PartOutcome::Passed,
        // The reason must fit in one row.
        Err(Ok(CheckSkipped(reason))) => PartOutcome::Skipped(reason.replace("\n ", "")),
        Err(Err(error)) => {
            terminal::print_result_row(false, &format!("{}: {error:#}", part.name()));
            PartOutcome::Failed
        }
    }
}

/// Prints the times of all parts, each skipped check with its reason, the sums, and the duration of the run. The sums are larger
/// if parts ran at the same time.
pub fn print(results: &[PartResult], skipped: &[(String, String)], elapsed: Duration) {
    let print_times_row = |is_ok: bool, name: &str, compile_time: Duration, run_time: Duration| {
        let compile_time = terminal::format_duration(compile_time);
        let run_time = terminal::format_duration(run_time);
        terminal::print_result_row(is_ok, &format!("{name:<14} {compile_time:>14} {run_time:>14}"));
    };
    let print_skipped_row =
        |name: &str, reason: &str| terminal::print_skipped(&format!("{name:<14} {reason}"));
    terminal::print_result_row(
        true,
        &format!("{:<14} {:>14} {:>14}", "part", "compiling", "running"),
    );
    for PartResult { part, outcome, compile_time, run_time } in results {
        match outcome {
            PartOutcome::Skipped(reason) => print_skipped_row(&part.name(), reason),
            _ => print_times_row(
                *outcome == PartOutcome::Passed,
                &part.name(),
                *compile_time,
                *run_time,
            ),
        }
    }
    skipped.iter().for_each(|(check, reason)| print_skipped_row(check, reason));
    let sum = |field: fn(&PartResult) -> Duration| results.iter().map(field).sum();
    let is_ok = results.iter().all(|part| part.outcome != PartOutcome::Failed);
    print_times_row(is_ok, "sum", sum(|part| part.compile_time), sum(|part| part.run_time));
    terminal::print_result_row(
        is_ok,
        &format!("{:<14} {:>29}", "duration", terminal::format_duration(elapsed)),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_shows_a_skipped_part_with_its_reason() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("table.txt");
        let run = || {
            let results = [
                measure_part(CiPart::Fmt, |_| Ok(())),
                measure_part(CiPart::Network, |_| {
                    Err(CheckSkipped("it needs root".to_owned()).into())
                }),
                measure_part(CiPart::Deny, |_| Err(anyhow!("a licence is unknown"))),
            ];
            print(&results, &[("browser".to_owned(), "it is missing".to_owned())], Duration::ZERO);
        };
        terminal::with_captured_output(&file, run).unwrap();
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
