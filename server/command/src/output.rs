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

/// Quotes a path, a name or a key as one word of a shell command.
pub fn shell_quote(text: &str) -> String {
    let is_plain =
        |c: char| c.is_alphanumeric() || std::path::is_separator(c) || ".,:_-@%+=[]".contains(c);
    // cmd knows only double quotes. Other characters, or a final backslash, have a meaning in them there or in PowerShell.
    let fits_double_quotes = text.chars().all(|c| (is_plain(c) && c != '%') || " '()~".contains(c))
        && !text.ends_with('\\');
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false if cfg!(windows) && fits_double_quotes => format!("\"{text}\""),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_in_an_advised_command_is_one_word() {
        let words = ["./data", "http://[::1]:7420,b", "$a", r"a b\"];
        assert_eq!(words.map(shell_quote), ["./data", "http://[::1]:7420,b", "'$a'", r"'a b\'"]);
        let expected = if cfg!(windows) {
            [r#""C:\my data""#, r#""it's""#]
        } else {
            [r"'C:\my data'", r"'it'\''s'"]
        };
        assert_eq!([r"C:\my data", "it's"].map(shell_quote), expected);
    }
}
