//! `soak processes`: runs the tests that start processes again and again, while busy loops compete for the processors. A test that
//! depends on the speed of the machine fails here long before it fails in CI.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::summary::skipped;
use super::{CiPart, print_summary, run_in_parallel, run_sequentially, tmpfs};
use crate::terminal;

/// The checks of CI (its parts) whose tests start processes, longest first.
const PARTS: [CiPart; 10] = [
    CiPart::Processes,
    CiPart::Python,
    CiPart::Console,
    CiPart::Machine,
    CiPart::Node,
    CiPart::Storage,
    CiPart::Verifier,
    CiPart::Openapi,
    CiPart::Clients,
    CiPart::Otlp,
];

const BUSY_LOOP_COUNT: usize = 2;

/// When a run ends, unless a round fails.
#[derive(Clone, Copy)]
pub enum RunLength {
    /// After this number of rounds.
    Rounds(usize),
    /// No further round begins after this time.
    Time(Duration),
}

/// Runs rounds of all parts, and ends at the first that fails.
pub fn run(length: RunLength) -> anyhow::Result<()> {
    let started = Instant::now();
    print_summary(&run_sequentially(&[CiPart::Build], CiPart::run), Vec::new(), started)?;
    let started = Instant::now();
    let is_last_round = |round: usize| match length {
        RunLength::Rounds(count) => round == count,
        RunLength::Time(duration) => started.elapsed() >= duration,
    };
    let _load = BusyLoops::start();
    for round in 1.. {
        terminal::print_step_start(
            &format!("round {round}"),
            &format!("next to {BUSY_LOOP_COUNT} busy loops"),
        );
        let round_started = Instant::now();
        let results = tmpfs::with_tmpfs_folder(|| run_in_parallel(&PARTS))??;
        print_summary(&results, skipped::take(), round_started)?;
        terminal::print_result_row(true, &format!("rounds that have passed in a row: {round}"));
        if is_last_round(round) {
            break;
        }
    }
    Ok(())
}

/// Whether the busy loops must continue.
static IS_BUSY: AtomicBool = AtomicBool::new(false);

/// Threads that use all the processor time that they get, until this value is dropped.
struct BusyLoops;

impl BusyLoops {
    fn start() -> BusyLoops {
        IS_BUSY.store(true, Ordering::Relaxed);
        for _ in 0..BUSY_LOOP_COUNT {
            std::thread::spawn(|| {
                while IS_BUSY.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        BusyLoops
    }
}

impl Drop for BusyLoops {
    fn drop(&mut self) {
        IS_BUSY.store(false, Ordering::Relaxed);
    }
}
