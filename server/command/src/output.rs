//! The formats of output, and text that is safe to print.

use std::fmt::Write as _;
use std::io::Write;

/// Output format of results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum OutputFormat {
    /// Aligned on a terminal, tab-separated in a pipe
    Table,
    /// One JSON object per line
    Json,
}

/// Escapes control characters, so that text cannot move the cursor or break lines and columns.
pub fn escape_control_chars(text: &str) -> String {
    // The second kind changes the direction of the text that follows.
    let is_control = |char: char| {
        char.is_control() || matches!(char, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    if !text.chars().any(is_control) {
        return text.to_owned();
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for char in text.chars() {
        if is_control(char) {
            write!(escaped, "{}", char.escape_default()).expect("a String takes all")
        } else {
            escaped.push(char)
        }
    }
    escaped
}

/// Prints a note to the user on stderr, as text or as a JSON object.
pub fn print_note(format: OutputFormat, message: &str) {
    // A note that cannot be printed must not stop the command.
    let _ = match format {
        OutputFormat::Json => {
            writeln!(std::io::stderr(), "{}", serde_json::json!({ "note": message }))
        }
        OutputFormat::Table => {
            writeln!(std::io::stderr(), "note: {}", escape_control_chars(message))
        }
    };
}
