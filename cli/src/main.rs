//! The `blockdb` command.
//!
//! ```text
//!   arguments ──args──▶ Cli ──commands──▶ the engine's API ──▶ Output (stdout: only data)
//!                                                └─ CommandFailure ──▶ exit (stderr, and the exit status)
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
#[cfg(feature = "server")]
mod server_folder;
mod stopwatch;

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(feature = "server")]
    {
        blockdb_server_add_ons::register();
        blockdb_command::allocator::follow_memory_pressure();
    }
    #[cfg_attr(not(feature = "server"), allow(unused_mut))]
    let mut cli = match args::Cli::from_arguments() {
        Ok(cli) => cli,
        Err(error) => return exit::report_usage(&error),
    };
    #[cfg(feature = "server")]
    if let Err(error) = cli.default_to_audited_database().and_then(|()| cli.find_server_folder()) {
        return exit::report_outcome(Err(error.into()), &cli);
    }
    // A short query can spend half of its time while Linux fills pages of 2 MiB with zeros. If this call fails, the
    // query is only slower.
    #[cfg(target_os = "linux")]
    {
        use args::Command::{Aggregate, Count, Find, Get, History, Search};
        if let Aggregate(_) | Count(_) | Find(_) | Get(_) | History(_) | Search(_) = &cli.command {
            let _ = rustix::thread::disable_transparent_huge_pages(true);
        }
    }
    let mut output = output::Output::new(cli.output);
    let outcome = commands::run(&cli, &mut output).and_then(|()| Ok(output.flush()?));
    exit::report_outcome(outcome, &cli)
}
