//! The `blockdb` command.
//!
//! ```text
//!   arguments ──args──▶ Cli ──commands──▶ the engine's API ──▶ Output (stdout: only data)
//!                                                └─ Failure ──▶ exit (stderr, and the exit status)
//! ```
//!
//! The command contains no database logic: programs can do everything it does with the crate `blockdb`.

mod args;
mod commands;
mod exit;
#[cfg_attr(
    not(feature = "server"),
    allow(dead_code, reason = "only commands for servers write files")
)]
mod files;
mod help;
mod input;
mod interrupt;
mod open;
mod output;
mod period;
mod stopwatch;

use std::process::ExitCode;

/// The server makes many small allocations that are freed by other threads. With the allocator of the C library, its
/// throughput is a fifth lower.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let cli = match args::Cli::from_arguments() {
        Ok(cli) => cli,
        Err(error) => return exit::usage(&error),
    };
    let mut output = output::Output::new(cli.output);
    let outcome = commands::run(&cli, &mut output).and_then(|()| Ok(output.flush()?));
    exit::finish(outcome, &cli)
}
