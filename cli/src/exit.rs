//! Ends the command: converts the outcome to a message on stderr and an exit status. 0 done, 1 failed, 2 wrong usage,
//! 3 integrity violation, 4 missing. The exit status of an error is determined by its code.

use std::io::ErrorKind;
use std::path::Path;
use std::process::ExitCode;

use blockdb::{Code, Error};
use blockdb_command::exit::{general_advice, report_error};
use blockdb_transfer::steps;
use clap::error::ErrorKind as UsageKind;

use crate::args::{Cli, Command};

/// The reason why a command failed.
#[derive(Debug)]
pub enum CommandFailure {
    /// An error of the engine or of the command.
    Error(Error),
    /// A receipt is invalid.
    InvalidProof(Error),
    /// A monitor has open alarms, a backup is damaged, or a time stamp or an answer is invalid. The error has its own advice.
    AlarmWithAdvice(Error),
    /// An input can be read in several ways. The text has the command for each.
    AmbiguousInput(Error, String),
    /// Standard output could not be written.
    Output(std::io::Error),
    /// Input lines were rejected. Each was already reported.
    RejectedLines,
}

/// The result of a command.
pub type CommandResult<T = ()> = Result<T, CommandFailure>;

impl From<Error> for CommandFailure {
    fn from(error: Error) -> Self {
        CommandFailure::Error(error)
    }
}

impl CommandFailure {
    /// Converts an error from reading or checking a receipt. An integrity violation means that the receipt is
    /// invalid.
    pub fn from_receipt_error(error: Error) -> Self {
        match error.code() {
            Code::IntegrityViolation => CommandFailure::InvalidProof(error),
            _ => CommandFailure::Error(error),
        }
    }
}

impl From<steps::TransferError> for CommandFailure {
    fn from(failure: steps::TransferError) -> Self {
        match failure {
            steps::TransferError::Error(error) => CommandFailure::Error(error),
            steps::TransferError::Output(error) => CommandFailure::Output(error),
            steps::TransferError::AllFilesRejected => CommandFailure::RejectedLines,
        }
    }
}

impl From<std::io::Error> for CommandFailure {
    fn from(error: std::io::Error) -> Self {
        CommandFailure::Output(error)
    }
}

/// Reports the outcome of a command and returns its exit status.
pub fn report_outcome(outcome: CommandResult, cli: &Cli) -> ExitCode {
    let format = cli.output;
    let advice = |error: &Error| advice_for_error(error, cli);
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        // The reader has closed the pipe, because it needs no more output.
        Err(CommandFailure::Output(error)) if error.kind() == ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        Err(CommandFailure::Output(error)) => {
            let error = Error::storage("write", Path::new("standard output"), error);
            report_error(&error, advice(&error).as_deref(), format)
        }
        Err(CommandFailure::RejectedLines) => ExitCode::from(1),
        Err(CommandFailure::Error(error)) => {
            report_error(&error, advice(&error).as_deref(), format)
        }
        Err(CommandFailure::AmbiguousInput(error, commands)) => {
            report_error(&error, Some(&commands), format)
        }
        Err(CommandFailure::AlarmWithAdvice(error)) => report_error(&error, None, format),
        Err(CommandFailure::InvalidProof(error)) => {
            report_error(&error, Some(INVALID_PROOF_ADVICE), format)
        }
    }
}

/// Reports an error in the command line, or prints the requested help.
pub fn report_usage(error: &clap::Error) -> ExitCode {
    let arguments = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    blockdb_command::exit::report_usage(error, usage_tip(error.kind(), arguments))
}

/// Advice for mistakes of new users, about which the parser knows nothing: JSON without quotes, which the shell splits
/// at spaces, and the commands of other programs for deleting and listing.
fn usage_tip(kind: UsageKind, words: impl Iterator<Item = String>) -> Option<&'static str> {
    let mut words = words.skip(1);
    match kind {
        UsageKind::UnknownArgument => {
            words.any(|word| word.starts_with('{') && !word.ends_with('}')).then_some(
                "put JSON in single quotes, so that the shell does not change it: '{\"user\": \"u1\"}'",
            )
        }
        UsageKind::InvalidSubcommand => {
            words.find_map(|word| match &*word {
                "delete" | "remove" | "rm" => Some(
                    "records are never deleted; blockdb put appends a revision, blockdb erase erases a document for \
                     ever, and blockdb drop drops a collection",
                ),
                "renew-recovery" => Some(
                    "each backup now has the current keys and settings. Delete this call. For a server of 0.3, run \
                     `blockdb --db FOLDER key recovery RECOVERY` once",
                ),
                "ls" | "list" => Some("blockdb collections lists the collections, and blockdb scan the records of one"),
                _ => None,
            })
        }
        _ => None,
    }
}

/// Advice for an invalid receipt.
const INVALID_PROOF_ADVICE: &str = "this file proves nothing; keep it, and ask its sender. After a key rotation, you need the old \
                       and the new verifier key";

/// [`general_advice`], unless the command has a better one.
fn advice_for_error(error: &Error, cli: &Cli) -> Option<String> {
    let command_prefix = &cli.program;
    let text = match error.code() {
        // The advice for its code could lead the user to store the write twice.
        _ if error.outcome_unknown() => return advice_for_unknown_outcome(cli),
        Code::Corrupt | Code::IntegrityViolation if matches!(cli.command, Command::Verify(_)) => {
            format!(
                "{command_prefix} repair rebuilds damaged tables, indexes and columns, and corrects single wrong bytes in records; if it reports lost records, restore them from a copy that you trust"
            )
        }
        Code::Corrupt | Code::IntegrityViolation if matches!(cli.command, Command::Restore(_)) => {
            "put an intact copy of this file or object back, or restore another backup; an earlier state (--at TIME) or an earlier \
             block of its collection (--block NAME=N) may not need it"
                .to_owned()
        }
        Code::Unauthenticated
            if let Some(path) = cli.token_file.as_ref().filter(|it| it.ends_with("tokens/operator.token")) =>
        {
            format!("put a valid token with the role operator into {}, or name another file with --token-file", path.display())
        }
        _ => return general_advice(error, cli),
    };
    Some(text)
}

/// Advice for a write that may be stored.
fn advice_for_unknown_outcome(cli: &Cli) -> Option<String> {
    let takes_request_id =
        matches!(cli.command, Command::Insert(_) | Command::Put(_) | Command::Txn(_));
    takes_request_id.then(|| {
        "if this command had a --request-id, repeat it with the same one; otherwise first check whether the write is stored"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn a_write_with_an_unknown_outcome_is_not_simply_repeated() {
        let error = Error::new(Code::StorageFailed, "sync failed").with_unknown_outcome();
        let cli = Cli::parse_from(["blockdb", "insert", "payments", "{}"]);
        let advice = advice_for_error(&error, &cli).unwrap();
        assert!(advice.contains("first check whether the write is stored"), "{advice}");
    }
}
