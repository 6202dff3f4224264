//! Asks the user on a terminal before an import creates a collection whose name may be misspelt, or reads a file
//! that has several meanings.

use std::io::{IsTerminal, Write};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use blockdb::{Code, Db, Error};
use blockdb_transfer::steps::{Choice, Doubt, NOTHING_STORED};
use blockdb_transfer::{Observer, similar};

use super::console::Console;
use crate::args::shell_quote;
use crate::exit::{CommandFailure, Outcome};
use crate::output::printable;

/// Interval at which a question looks for Ctrl-C.
const POLL: Duration = Duration::from_millis(50);

/// Whether there is a user who can answer. Scripts are never asked.
pub fn can_ask() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Asks whether to create the collection `name`, if it does not exist, but others do. Returns
/// `collection_not_found` if the answer is not yes.
pub fn confirm_collection(db: &Db, name: &str) -> Outcome {
    match db.collection(name).describe() {
        Err(error) if error.code() == Code::CollectionNotFound => {}
        Err(error) => return Err(error.into()),
        Ok(_) => return Ok(()),
    }
    let Some(other) = similar::other_collections(db, name)? else { return Ok(()) };
    let mut stderr = std::io::stderr();
    write!(stderr, "There is no collection {name:?}, but {other}. Create {name:?}? [y/N] ")?;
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
pub fn choose<'d>(doubt: &'d Doubt, console: &Console) -> Outcome<&'d Choice> {
    if can_ask() {
        let mut stderr = std::io::stderr();
        writeln!(stderr, "{}:", printable(&doubt.cause))?;
        for (number, choice) in (1..).zip(&doubt.choices) {
            writeln!(
                stderr,
                "  {number}  {}",
                printable(&format!("{} ({choice})", choice.meaning))
            )?;
        }
        write!(stderr, "Which one is right? [1-{}] ", doubt.choices.len())?;
        stderr.flush()?;
        let number = answer(console)?.trim().parse::<usize>().ok();
        if let Some(choice) = number.and_then(|it| doubt.choices.get(it.checked_sub(1)?)) {
            return Ok(choice);
        }
    }
    let words: Vec<String> =
        std::env::args_os().map(|it| shell_quote(&it.to_string_lossy())).collect();
    // Options cannot follow `--`.
    let (before, after) =
        words.split_at(words.iter().position(|it| it == "--").unwrap_or(words.len()));
    let lines = doubt.choices.iter().map(|choice| {
        let command = [before, &[choice.to_string()], after].concat().join(" ");
        format!("{}:\n    {}", printable(&choice.meaning), printable(&command))
    });
    Err(CommandFailure::AmbiguousInput(
        Error::invalid(&doubt.cause).note(NOTHING_STORED),
        lines.collect::<Vec<_>>().join("\n  "),
    ))
}

/// Reads a line. It is empty after Ctrl-C, which the import has taken over and which therefore does not end the read.
fn answer(console: &Console) -> std::io::Result<String> {
    let (sender, receiver) = channel();
    std::thread::Builder::new().spawn(move || sender.send(std::io::stdin().lines().next()))?;
    loop {
        match receiver.recv_timeout(POLL) {
            Ok(Some(line)) => return line,
            Err(RecvTimeoutError::Timeout) if !console.is_cancelled() => {}
            _ => return Ok(String::new()),
        }
    }
}
