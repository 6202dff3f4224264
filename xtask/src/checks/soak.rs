//! Runs suites with large counts: `cargo xtask soak crash --seconds 3600`. BLOCKDB_FULL selects the counts. The suites
//! also read BLOCKDB_SOAK_SECONDS (duration) and BLOCKDB_SEED (first seed), and print the seed of each failure. `bugs`
//! tests the test suites themselves, and `processes` whether tests depend on the speed of the machine.

use std::num::NonZeroUsize;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::under_load::RunLength;
use super::{bugs, suites, under_load};

/// Arguments of `soak`.
#[derive(clap::Args)]
pub struct SoakArgs {
    /// A suite of tests/ or cli/tests/ (crash, kill, model, …), `unit`, `schedules`, `tenants`, `bugs`, or `processes`
    suite: String,
    /// Duration; without it, `bugs` uses the default counts of the suites
    #[arg(long)]
    seconds: Option<u64>,
    /// The number of rounds of `processes`; three by default
    #[arg(long, conflicts_with = "seconds")]
    rounds: Option<NonZeroUsize>,
    /// First seed; by default it is derived from the clock and printed
    #[arg(long)]
    seed: Option<u64>,
    /// Only these defects of `bugs`
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
}

const SECONDS_DEFAULT: u64 = 600;
const ROUNDS_DEFAULT: usize = 3;

/// Runs the suite, or all defects.
pub fn run(arguments: &SoakArgs) -> anyhow::Result<()> {
    anyhow::ensure!(
        arguments.rounds.is_none() || arguments.suite == "processes",
        "--rounds can only be used with `processes`"
    );
    if arguments.suite == "bugs" {
        return bugs::run(&arguments.only, arguments.seconds, arguments.seed);
    }
    anyhow::ensure!(arguments.only.is_empty(), "--only can only be used with `bugs`");
    if arguments.suite == "processes" {
        anyhow::ensure!(arguments.seed.is_none(), "`processes` has no --seed; set BLOCKDB_SEED");
        let length = match arguments.seconds {
            Some(seconds) => RunLength::Time(Duration::from_secs(seconds)),
            None => RunLength::Rounds(arguments.rounds.map_or(ROUNDS_DEFAULT, NonZeroUsize::get)),
        };
        return under_load::run(length);
    }
    suites::suite_step(&arguments.suite)?
        .env("BLOCKDB_SOAK_SECONDS", arguments.seconds.unwrap_or(SECONDS_DEFAULT).to_string())
        .env("BLOCKDB_SEED", arguments.seed.unwrap_or_else(seed_from_clock).to_string())
        .run()
}

/// A new seed for each run, short enough to be typed.
fn seed_from_clock() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |time| time.as_micros() as u64)
        % 1_000_000_000
}
