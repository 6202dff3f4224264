//! Terminal output of the steps: titles, results, and the final table. It is written to stderr, so that stdout
//! contains only the output of the commands. Colours are used only if the terminal supports them.
//!
//! If several parts (checks of a CI run) run at the same time, each collects its output in a file, so that
//! the terminal shows one after the other.

use anstream::eprintln;
use anstyle::{AnsiColor, Style};
use std::cell::RefCell;
use std::fmt::Arguments;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

const TITLE: Style = AnsiColor::Cyan.on_default().bold();
const SUCCESS_STYLE: Style = AnsiColor::Green.on_default();
const FAILURE_STYLE: Style = AnsiColor::Red.on_default().bold();
const SKIPPED: Style = AnsiColor::Yellow.on_default();
const FAINT: Style = Style::new().dimmed();

thread_local! {
    /// Collects the output of this thread. `None` for the terminal.
    static CAPTURE_FILE: RefCell<Option<File>> = const { RefCell::new(None) };
}

/// Runs `work`, and collects the output of this thread and its steps in `file`. Prints it after `work` has ended.
pub fn with_captured_output<T>(file: &Path, work: impl FnOnce() -> T) -> io::Result<T> {
    CAPTURE_FILE.set(Some(File::create(file)?));
    let result = work();
    CAPTURE_FILE.set(None);
    // The lock keeps out the output of other threads.
    io::copy(&mut File::open(file)?, &mut anstream::stderr().lock())?;
    Ok(result)
}

/// The file that collects the output of this thread, for its child processes. `None` for the terminal.
pub fn capture_file() -> io::Result<Option<File>> {
    CAPTURE_FILE.with_borrow(|file| file.as_ref().map(File::try_clone).transpose())
}

fn print_line(text: Arguments<'_>) {
    let is_captured = CAPTURE_FILE
        .with_borrow(|file| file.as_ref().is_some_and(|mut file| writeln!(file, "{text}").is_ok()));
    if !is_captured {
        eprintln!("{text}");
    }
}

/// Prints text as it is.
pub fn print_text(print_text: &str) {
    print_line(format_args!("{print_text}"));
}

/// Prints the name of a step and the command that repeats it.
pub fn print_step_start(name: &str, command: &str) {
    print_line(format_args!("{TITLE}== {name}{TITLE:#}  {FAINT}{command}{FAINT:#}"));
}

/// Reports a successful step.
pub fn print_step_done(name: &str, elapsed: Duration) {
    print_line(format_args!(
        "{SUCCESS_STYLE}ok{SUCCESS_STYLE:#} {name}  {}\n",
        format_duration(elapsed)
    ));
}

/// Reports a failure. This is the last output, so that it stays visible.
pub fn print_failure(reason: &str) {
    print_line(format_args!("{FAILURE_STYLE}failed{FAILURE_STYLE:#} {reason}"));
}

/// Prints a row of the final table.
pub fn print_result_row(is_ok: bool, cells: &str) {
    let (style, word) = if is_ok { (SUCCESS_STYLE, "ok     ") } else { (FAILURE_STYLE, "failed ") };
    print_line(format_args!("{style}{word}{style:#} {cells}"));
}

/// Prints a row for a check that did not run.
pub fn print_skipped(cells: &str) {
    print_line(format_args!("{SKIPPED}skipped{SKIPPED:#} {cells}"));
}

/// Formats a duration in minutes and seconds.
pub fn format_duration(elapsed: Duration) -> String {
    let tenths = elapsed.as_millis() / 100;
    let minutes = tenths / 600;
    let remaining_tenths = tenths % 600;
    if minutes > 0 {
        format!("{minutes} min {} s", remaining_tenths / 10)
    } else {
        format!("{}.{} s", remaining_tenths / 10, remaining_tenths % 10)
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
        let step = TaskStep::new("greeting", ["hello"]).override_program("echo");
        with_captured_output(&file, || step.run()).unwrap().unwrap();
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
