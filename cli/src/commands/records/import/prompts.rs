//! Asks the user on a terminal before an import creates a collection whose name may be misspelt, or reads a file
//! that has several meanings.

use std::io::{IsTerminal, Write};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use blockdb::{Code, Db, Error};
use blockdb_transfer::steps::{Ambiguity, AmbiguityChoice, NOTHING_STORED_NOTE};
use blockdb_transfer::{Observer, suggestions};

use super::console::ImportConsole;
use crate::args::shell_quote;
use crate::exit::{CommandFailure, CommandResult};
use crate::output::escape_control_chars;

/// Interval at which a question looks for Ctrl-C.
const INTERRUPT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Whether there is a user who can answer. Scripts are never asked.
pub fn is_interactive() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Asks whether to create the collection `name`, if it does not exist, but others do. Fails with
/// `Code::CollectionNotFound` if the answer is not yes.
pub fn confirm_collection(db: &Db, name: &str) -> CommandResult {
    match db.collection(name).describe() {
        Err(error) if error.code() == Code::CollectionNotFound => {}
        Err(error) => return Err(error.into()),
        Ok(_) => return Ok(()),
    }
    // The result is a text that names similar collections, or else the first ones.
    let Some(other_collections) = suggestions::describe_other_collections(db, name)? else {
        return Ok(());
    };
    let mut stderr = std::io::stderr();
    write!(
        stderr,
        "There is no collection {name:?}, but {other_collections}. Create {name:?}? [y/N] "
    )?;
    stderr.flush()?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => {
            let detail = format!("there is no collection {name:?}; nothing was stored");
            Err(Error::new(Code::CollectionNotFound, detail).into())
        }
    }
}

/// Lets the user choose how the input is read. Without an answer, the failure has the whole command for each choice.
pub fn prompt_for_choice<'d>(
    ambiguity: &'d Ambiguity,
    console: &ImportConsole,
) -> CommandResult<&'d AmbiguityChoice> {
    if is_interactive() {
        let mut stderr = std::io::stderr();
        writeln!(stderr, "{}:", escape_control_chars(&ambiguity.cause))?;
        for (number, choice) in (1..).zip(&ambiguity.choices) {
            let text = match choice.to_string() {
                options if options.is_empty() => choice.meaning.clone(),
                options => format!("{} ({options})", choice.meaning),
            };
            writeln!(stderr, "  {number}  {}", escape_control_chars(&text))?;
        }
        write!(stderr, "Which one is right? [1-{}] ", ambiguity.choices.len())?;
        stderr.flush()?;
        let number = read_answer(console)?.trim().parse::<usize>().ok();
        if let Some(choice) = number.and_then(|it| ambiguity.choices.get(it.checked_sub(1)?)) {
            return Ok(choice);
        }
    }
    let arguments: Vec<String> =
        std::env::args_os().map(|it| shell_quote(&it.to_string_lossy())).collect();
    // Options cannot follow `--`.
    let (args_before_separator, args_from_separator) =
        arguments.split_at(arguments.iter().position(|it| it == "--").unwrap_or(arguments.len()));
    let lines = ambiguity.choices.iter().map(|choice| {
        let command =
            [args_before_separator, &[choice.to_string()], args_from_separator].concat().join(" ");
        format!(
            "{}:\n    {}",
            escape_control_chars(&choice.meaning),
            escape_control_chars(&command)
        )
    });
    Err(CommandFailure::AmbiguousInput(
        Error::invalid(&ambiguity.cause).note(NOTHING_STORED_NOTE),
        lines.collect::<Vec<_>>().join("\n  "),
    ))
}

/// Reads a line. It is empty after Ctrl-C, which the import has taken over and which therefore does not end the read.
fn read_answer(console: &ImportConsole) -> std::io::Result<String> {
    let (sender, receiver) = channel();
    std::thread::Builder::new().spawn(move || sender.send(std::io::stdin().lines().next()))?;
    loop {
        match receiver.recv_timeout(INTERRUPT_POLL_INTERVAL) {
            Ok(Some(line)) => return line,
            Err(RecvTimeoutError::Timeout) if !console.is_cancelled() => {}
            _ => return Ok(String::new()),
        }
    }
}
