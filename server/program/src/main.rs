//! The program `blockdb-server`: the commands `serve`, `init` and `health` of `blockdb`. It registers no add-on.

use std::io::{ErrorKind, Write};
use std::path::Path;
use std::process::ExitCode;

use blockdb::{Error, Result};
use blockdb_command::exit::{general_advice, report_error, report_usage};
use blockdb_command::health::HealthCommand;
use blockdb_command::init::InitCommand;
use blockdb_command::options::{GlobalOptions, without_empty_env_vars};
use blockdb_command::serve::ServeCommand;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

const FULL_PROGRAM_NOTE: &str = "The full program, in the archive or image `blockdb`, has all other commands, and the add-ons. Both programs use the same folders.";

/// The server of BlockDB, without add-ons
#[derive(Parser, Debug)]
#[command(name = "blockdb-server", version, max_term_width = 100, after_help = FULL_PROGRAM_NOTE)]
struct Arguments {
    #[command(flatten)]
    global: GlobalOptions,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    Init(InitCommand),
    Serve(ServeCommand),
    Health(HealthCommand),
}

fn main() -> ExitCode {
    blockdb_command::allocator::follow_memory_pressure();
    let Arguments { mut global, command } = match parse_arguments() {
        Ok(arguments) => arguments,
        Err(error) => {
            let is_unknown_command = error.kind() == clap::error::ErrorKind::InvalidSubcommand;
            return report_usage(&error, is_unknown_command.then_some(FULL_PROGRAM_NOTE));
        }
    };
    match run(&command, &mut global).and_then(|text| print(&text)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report_error(&error, general_advice(&error, &global).as_deref(), global.output)
        }
    }
}

fn parse_arguments() -> Result<Arguments, clap::Error> {
    let mut definition =
        without_empty_env_vars(Arguments::command().mut_subcommands(with_own_examples));
    let matches = definition.try_get_matches_from_mut(std::env::args_os())?;
    let mut arguments = Arguments::from_arg_matches(&matches)?;
    arguments.global.complete(&definition, &matches);
    Ok(arguments)
}

/// Puts the name of this program into the examples of `command`.
fn with_own_examples(command: clap::Command) -> clap::Command {
    let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    command.after_help(help.replace("\n  blockdb ", "\n  blockdb-server "))
}

fn run(command: &Command, global: &mut GlobalOptions) -> Result<String> {
    match command {
        Command::Init(init) => init.run(global),
        Command::Serve(serve) => {
            serve.prepare_folder(global)?;
            serve.run(global)
        }
        Command::Health(health) => {
            global.detect_server_folder(None)?;
            health.run(global)
        }
    }
}

fn print(text: &str) -> Result<()> {
    match std::io::stdout().write_all(text.as_bytes()) {
        // A reader that has closed the pipe needs no more output.
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(Error::storage("write", Path::new("standard output"), error))
        }
        _ => Ok(()),
    }
}
