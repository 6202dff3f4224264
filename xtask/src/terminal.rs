//! Terminal output of the steps: titles, results, and the final table. It is written to stderr, so that stdout
//! contains only the output of the commands. Colours are used only if the terminal supports them.
//!
//! If several parts run at the same time, each collects its output in a file, so that the terminal shows one after the
//! other.

use anstream::eprintln;
use anstyle::{AnsiColor, Style};
use std::cell::RefCell;
use std::fmt::Arguments;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

const TITLE: Style = AnsiColor::Cyan.on_default().bold();
const GOOD: Style = AnsiColor::Green.on_default();
const BAD: Style = AnsiColor::Red.on_default().bold();
const SKIPPED: Style = AnsiColor::Yellow.on_default();
const FAINT: Style = Style::new().dimmed();

thread_local! {
    /// Collects the output of this thread. `None` for the terminal.
    static COLLECTED: RefCell<Option<File>> = const { RefCell::new(None) };
}

/// Runs `work`, and collects the output of this thread and its steps in `file`. Prints it after `work` has ended.
pub fn capture<T>(file: &Path, work: impl FnOnce() -> T) -> io::Result<T> {
    COLLECTED.set(Some(File::create(file)?));
    let result = work();
    COLLECTED.set(None);
    // The lock keeps out the output of other threads.
    io::copy(&mut File::open(file)?, &mut anstream::stderr().lock())?;
    Ok(result)
}

/// The file that collects the output of this thread, for its child processes. `None` for the terminal.
pub fn capture_file() -> io::Result<Option<File>> {
    COLLECTED.with_borrow(|file| file.as_ref().map(File::try_clone).transpose())
}

fn line(text: Arguments<'_>) {
    let is_captured = COLLECTED
        .with_borrow(|file| file.as_ref().is_some_and(|mut file| writeln!(file, "{text}").is_ok()));
    if !is_captured {
        eprintln!("{text}");
    }
}

/// Prints text as it is.
pub fn text(text: &str) {
    line(format_args!("{text}"));
}

/// Prints the name of a step and the command that repeats it.
pub fn begin(name: &str, command: &str) {
    line(format_args!("{TITLE}== {name}{TITLE:#}  {FAINT}{command}{FAINT:#}"));
}

/// Reports a successful step.
pub fn done(name: &str, elapsed: Duration) {
    line(format_args!("{GOOD}ok{GOOD:#} {name}  {}\n", format_duration(elapsed)));
}

/// Reports a failure. This is the last output, so that it stays visible.
pub fn failed(reason: &str) {
    line(format_args!("{BAD}failed{BAD:#} {reason}"));
}

/// Prints a row of the final table.
pub fn row(is_ok: bool, cells: &str) {
    let (style, word) = if is_ok { (GOOD, "ok     ") } else { (BAD, "failed ") };
    line(format_args!("{style}{word}{style:#} {cells}"));
}

/// Prints a row for a check that did not run.
pub fn skipped(cells: &str) {
    line(format_args!("{SKIPPED}skipped{SKIPPED:#} {cells}"));
}

/// Formats a duration in minutes and seconds.
pub fn format_duration(elapsed: Duration) -> String {
    let tenths = elapsed.as_millis() / 100;
    let minutes = tenths / 600;
    let rest = tenths % 600;
    if minutes > 0 {
        format!("{minutes} min {} s", rest / 10)
    } else {
        format!("{}.{} s", rest / 10, rest % 10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::step::TaskStep;

    #[test]
    fn the_output_of_a_part_is_collected_in_order() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("part.txt");
        let step = TaskStep::cargo("greeting", ["hello"]).program("echo");
        capture(&file, || step.run()).unwrap().unwrap();
        let text = std::fs::read_to_string(&file).unwrap();
        let positions = ["== greeting", "\nhello\n", "ok"].map(|part| text.find(part));
        assert!(positions[0].is_some() && positions.is_sorted(), "{text}");
    }

    #[test]
    fn times_are_short_and_exact_enough() {
        assert_eq!(format_duration(Duration::from_millis(1_240)), "1.2 s");
        assert_eq!(format_duration(Duration::from_secs(125)), "2 min 5 s");
    }
}
