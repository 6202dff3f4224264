//! Ends the command: converts the outcome to a message on stderr and an exit status. 0 done, 1 failed, 2 wrong usage,
//! 3 integrity violation, 4 missing. The exit status of an error is determined by its code.

use std::ffi::OsString;
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::process::ExitCode;

use blockdb::{Code, Error, Reason, Violation};
use blockdb_transfer::steps;
use clap::error::ErrorKind as UsageKind;
use serde_json::{Map, Value, json};

use crate::args::{Cli, Command};
use crate::output::{OutputFormat, escape_control_chars};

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
    let arguments = || std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let is_json = asks_for_json(arguments());
    if error.kind() == UsageKind::InvalidUtf8 {
        let format = if is_json { OutputFormat::Json } else { OutputFormat::Table };
        return report_error(
            &not_utf8_error(std::env::args_os(), std::env::vars_os()),
            None,
            format,
        );
    }
    let is_help = matches!(error.kind(), UsageKind::DisplayHelp | UsageKind::DisplayVersion);
    let rendered = error.render().to_string();
    let text = redact_passwords(&rendered, arguments());
    if is_help || !is_json {
        // Help is written to stdout and errors to stderr. A closed pipe is not reported.
        let _ = if is_help || text == rendered {
            error.print()
        } else {
            write!(std::io::stderr(), "{text}")
        };
        if let Some(tip) = usage_tip(error.kind(), arguments()) {
            let _ = writeln!(std::io::stderr(), "\n  {tip}");
        }
        return ExitCode::from(if is_help { 0 } else { Code::InvalidArgument.exit_status() });
    }
    let detail = text.trim().strip_prefix("error: ").unwrap_or(text.trim()).to_owned();
    report_error(&Error::new(Code::InvalidArgument, detail), None, OutputFormat::Json)
}

/// The parser quotes the arguments that it refuses. Those that can contain a password are replaced.
fn redact_passwords(text: &str, arguments: impl Iterator<Item = String>) -> String {
    let may_have_password = |word: &&str| {
        let userinfo_and_host = word.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@'));
        userinfo_and_host.is_some_and(|(user, _)| user.contains(':')) || word.contains("password=")
    };
    arguments.fold(text.to_owned(), |text, word| {
        let value = word.strip_prefix("--").and_then(|option| option.split_once('='));
        let secret = Some(value.map_or(&*word, |(_, value)| value)).filter(may_have_password);
        secret.map_or_else(
            || text.clone(),
            |secret| text.replace(secret, "<address with a password>"),
        )
    })
}

/// The error for an argument or an environment variable that is not valid UTF-8. Such text usually comes from a file
/// or terminal with another encoding. The parser does not name the argument that it refused. Paths are accepted in any
/// encoding, so all candidates are named.
fn not_utf8_error(
    words: impl Iterator<Item = OsString>,
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> Error {
    let is_not_utf8 = |text: &OsString| text.to_str().is_none();
    let quoted = |text: OsString| format!("{:?}", text.to_string_lossy());
    let words: Vec<String> = words.skip(1).filter(is_not_utf8).map(quoted).collect();
    let problem = match &words[..] {
        [] => {
            let invalid_variables = variables.filter(|(name, value)| {
                name.to_string_lossy().starts_with("BLOCKDB_") && is_not_utf8(value)
            });
            let names: Vec<_> =
                invalid_variables.map(|(name, _)| name.to_string_lossy().into_owned()).collect();
            format!("the environment variable {} is not UTF-8", names.join(" or "))
        }
        [word] => format!("the argument {word} is not UTF-8"),
        words => format!(
            "one of the arguments {} is not UTF-8, and only file names can have another encoding",
            words.join(", ")
        ),
    };
    Error::invalid(format!(
        "{problem}; save its source file as UTF-8, or set the terminal to UTF-8"
    ))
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
                "ls" | "list" => Some("blockdb collections lists the collections, and blockdb scan the records of one"),
                _ => None,
            })
        }
        _ => None,
    }
}

/// Looks for `--output json` in a command line that could not be parsed, so that the error has the requested format.
fn asks_for_json(words: impl Iterator<Item = String>) -> bool {
    let words: Vec<String> = words.collect();
    words.iter().any(|word| word == "--output=json")
        || words.windows(2).any(|pair| pair[0] == "--output" && pair[1] == "json")
}

/// Advice for an invalid receipt.
const INVALID_PROOF_ADVICE: &str = "this file proves nothing; keep it, and ask its sender. After a key rotation, you need the old \
                       and the new verifier key";

fn report_error(error: &Error, advice: Option<&str>, format: OutputFormat) -> ExitCode {
    // An error about a second history has its own advice, and no file is damaged.
    let advice = advice.filter(|_| error.reason() != Some(Reason::OtherHistory));
    let mut stderr = std::io::stderr().lock();
    // If stderr is closed too, only the exit status reports the failure.
    let _ = match format {
        OutputFormat::Json => writeln!(stderr, "{}", to_json(error)),
        OutputFormat::Table => write_text(&mut stderr, error, advice),
    };
    ExitCode::from(error.code().exit_status())
}

fn write_text(stderr: &mut impl Write, error: &Error, advice: Option<&str>) -> std::io::Result<()> {
    writeln!(
        stderr,
        "error: {}: {}",
        error.code().as_str(),
        escape_control_chars(&error.detail_with_place())
    )?;
    for Violation { path, rule, found } in error.errors() {
        let violation_text = format!("{rule}, found {found}");
        // The message of a wrong filter already contains its first faults, and that of a unique value its index.
        if error.detail_contains(&violation_text)
            || (rule == "unique" && error.detail_contains(&format!("index {found:?}")))
        {
            continue;
        }
        let location =
            if path.is_empty() { "at the top level".to_owned() } else { format!("field {path}") };
        writeln!(stderr, "  {}", escape_control_chars(&format!("{location}: {violation_text}")))?;
    }
    if let Some(advice) = advice { writeln!(stderr, "  {advice}") } else { Ok(()) }
}

fn to_json(error: &Error) -> Value {
    let mut object = Map::new();
    object.insert("code".to_owned(), error.code().as_str().into());
    if let Some(reason) = error.reason() {
        object.insert("reason".to_owned(), reason.as_str().into());
    }
    object.insert("detail".to_owned(), error.detail_with_place().into());
    if error.outcome_unknown() {
        object.insert("outcome_unknown".to_owned(), true.into());
    }
    if !error.errors().is_empty() {
        let errors = error
            .errors()
            .iter()
            .map(|violation| json!({ "path": violation.path, "rule": violation.rule, "found": violation.found }));
        object.insert("errors".to_owned(), errors.collect());
    }
    Value::Object(object)
}

/// Advice that names commands, which the engine's own messages cannot do. They begin like the user's own command.
fn advice_for_error(error: &Error, cli: &Cli) -> Option<String> {
    let command_prefix = &cli.program;
    let text = match error.code() {
        // The advice for its code could lead the user to store the write twice.
        _ if error.outcome_unknown() => return advice_for_unknown_outcome(cli),
        Code::InvalidArgument if error.reason() == Some(Reason::RequestIdReused) => {
            "give each write its own --request-id".to_owned()
        }
        Code::CollectionNotFound => {
            format!(
                "{command_prefix} collections lists all collections; {command_prefix} create NAME creates one"
            )
        }
        Code::DuplicateKey if error.reason() == Some(Reason::UniqueValue) => {
            format!("{command_prefix} index list NAME shows the indexes of a collection")
        }
        Code::DuplicateKey => format!(
            "records are never overwritten; {command_prefix} put appends a revision if the collection has revisions"
        ),
        Code::Locked => {
            "wait for that process or stop it; commands that only read still work".to_owned()
        }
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
        Code::Corrupt | Code::IntegrityViolation => {
            format!("{command_prefix} verify lists all faults, and says what helps")
        }
        Code::NotLeader if cli.url().is_none() => {
            "this is the folder of a node; connect to a running one with --db http://NODE"
                .to_owned()
        }
        Code::StorageFull if error.reason() == Some(Reason::TenantFull) => {
            "erase records of the tenant, or let an administrator raise its limit with `tenant set`"
                .to_owned()
        }
        Code::StorageFull => "free some disk space; acknowledged writes are safe".to_owned(),
        Code::StorageFailed => {
            "check the disk and its permissions, then run the command again".to_owned()
        }
        Code::InvalidArgument => {
            "blockdb help COMMAND shows the options of a command, and examples".to_owned()
        }
        Code::Internal => "please report this with the command that led to it".to_owned(),
        _ => return None,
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
    fn a_write_with_an_unknown_outcome_is_marked_and_not_simply_repeated() {
        let error = Error::new(Code::StorageFailed, "sync failed").with_unknown_outcome();
        assert_eq!(to_json(&error)["outcome_unknown"], true);
        let cli = Cli::parse_from(["blockdb", "insert", "payments", "{}"]);
        let advice = advice_for_error(&error, &cli).unwrap();
        assert!(advice.contains("first check whether the write is stored"), "{advice}");
    }

    #[test]
    fn an_error_in_json_has_its_code_and_its_place() {
        let error = Error::corrupt(Path::new("log/wal_1"), 72, "the checksum does not match");
        assert_eq!(
            to_json(&error).to_string(),
            r#"{"code":"corrupt","detail":"the checksum does not match (log/wal_1 at byte 72)"}"#
        );
    }

    #[test]
    fn json_output_is_used_even_if_the_command_line_is_invalid() {
        let wants_json = |words: &str| asks_for_json(words.split(' ').map(str::to_owned));
        assert!(
            wants_json("blockdb --output json nonsense") && wants_json("blockdb x --output=json")
        );
        assert!(!wants_json("blockdb --output table nonsense json"));
    }
}
