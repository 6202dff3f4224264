//! Reports an error on stderr, and chooses the exit status by its code.

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use blockdb::{Code, Error, Reason, Violation};
use clap::error::ErrorKind as UsageKind;
use serde_json::{Map, Value, json};

use crate::options::GlobalOptions;
use crate::output::{OutputFormat, escape_control_chars};

/// Reports an error in the command line, or prints the requested help. `tip` is advice that the parser cannot give.
pub fn report_usage(error: &clap::Error, tip: Option<&str>) -> ExitCode {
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
        if let Some(tip) = tip {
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

/// Looks for `--output json` in a command line that could not be parsed, so that the error has the requested format.
fn asks_for_json(words: impl Iterator<Item = String>) -> bool {
    let words: Vec<String> = words.collect();
    words.iter().any(|word| word == "--output=json")
        || words.windows(2).any(|pair| pair[0] == "--output" && pair[1] == "json")
}

/// Prints `error` with the `advice`, and returns its exit status.
pub fn report_error(error: &Error, advice: Option<&str>, format: OutputFormat) -> ExitCode {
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
        // `shows` tells whether the message of the error already contains a text.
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
pub fn general_advice(error: &Error, global: &GlobalOptions) -> Option<String> {
    let command_prefix = &global.program;
    let text = match error.code() {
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
        Code::DuplicateKey if error.reason() == Some(Reason::AlreadyCommitted) => {
            "a repetition needs nothing more; a new write needs another --request-id".to_owned()
        }
        Code::DuplicateKey => format!(
            "records are never overwritten; {command_prefix} put appends a revision if the collection has revisions"
        ),
        Code::Locked => {
            "wait for that process or stop it; commands that only read still work".to_owned()
        }
        Code::Corrupt | Code::IntegrityViolation => {
            format!("{command_prefix} verify lists all faults, and says what helps")
        }
        Code::NotLeader if global.url().is_none() => {
            "this is the folder of a node; connect to a running one with --db http://NODE"
                .to_owned()
        }
        Code::StorageFull if error.reason() == Some(Reason::TenantFull) => {
            "erase records of the tenant, or let an administrator raise its limit with `blockdb tenant set`"
                .to_owned()
        }
        Code::StorageFull => "free some disk space; acknowledged writes are safe".to_owned(),
        Code::StorageFailed if is_permission_denied(error) => {
            "a new database is only for the user who has created it; run the command as that user, or ask for access to the folder".to_owned()
        }
        Code::StorageFailed => {
            "check the disk and its permissions, then run the command again".to_owned()
        }
        Code::InvalidArgument => {
            format!(
                "{} help COMMAND shows the options of a command, and examples",
                global.program_name
            )
        }
        Code::Internal => "please report this with the command that led to it".to_owned(),
        _ => return None,
    };
    Some(text)
}

fn is_permission_denied(error: &Error) -> bool {
    let source =
        std::error::Error::source(error).and_then(|it| it.downcast_ref::<std::io::Error>());
    source.is_some_and(|it| it.kind() == std::io::ErrorKind::PermissionDenied)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn an_unknown_outcome_is_marked_in_json() {
        let error = Error::new(Code::StorageFailed, "sync failed").with_unknown_outcome();
        assert_eq!(to_json(&error)["outcome_unknown"], true);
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
