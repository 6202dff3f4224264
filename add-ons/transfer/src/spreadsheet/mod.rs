//! The cells of the tables that `export` writes and `import` reads. Texts must not become formulas: a spreadsheet
//! evaluates a cell that begins with `=`, `+`, `-` or `@`,
//! also if the text came from a stranger (CWE-1236, OWASP ASVS 1.2.10).
//!
//! `export` writes an apostrophe before such a text, unless it is a negative amount, and `import` removes it. A text that already begins with apostrophes
//! before such a character gets one more. So every text is restored exactly.

pub mod cell;
pub(crate) mod headings;

use std::borrow::Cow;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use blockdb::Value;

const FORMULA_GUARD: char = '\'';

/// The characters that begin a formula, also in their wide forms, and control characters that a spreadsheet skips before
/// a formula.
const FORMULA_START_CHARS: [char; 12] =
    ['=', '+', '-', '@', '\t', '\r', '\n', '\0', '＝', '＋', '－', '＠'];

/// A value as text, without protection. Arrays and objects become JSON. Null is empty, like a missing field.
pub fn value_to_text(value: &Value) -> Cow<'_, str> {
    Cow::Owned(match value {
        Value::Null => String::new(),
        Value::String(text) => return Cow::Borrowed(text.as_str()),
        Value::Binary(bytes) => BASE64_STANDARD.encode(bytes),
        Value::Timestamp(time) => time.to_string(),
        Value::Bool(_) | Value::Int(_) | Value::Float(_) | Value::Array(_) | Value::Object(_) => {
            serde_json::to_string(value).expect("each value of a document has a JSON form")
        }
    })
}

/// The cell for a text. Do not use it for numbers, because `-5` is not a formula.
pub fn escape_formula(text: &str) -> Cow<'_, str> {
    match needs_escaping(text) && !is_negative_amount(text) {
        true => Cow::Owned(format!("{FORMULA_GUARD}{text}")),
        false => Cow::Borrowed(text),
    }
}

/// The text of a cell that [`escape_formula`] has changed. Returns `None` for any other cell. A protected cell is always a text:
/// `'-5` is the text `-5` and not a number.
pub fn restore(cell: &str) -> Option<&str> {
    cell.strip_prefix(FORMULA_GUARD).filter(|text| needs_escaping(text))
}

/// Whether a text is such as `-20.50`. A spreadsheet reads it as the number that it is.
fn is_negative_amount(text: &str) -> bool {
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|it| it.is_ascii_digit());
    text.strip_prefix('-').is_some_and(|amount| amount.splitn(2, '.').all(is_digits))
}

/// Whether a cell would be read as a formula, or as the missing value of PostgreSQL and MySQL.
fn needs_escaping(text: &str) -> bool {
    let text = text.trim_start_matches(FORMULA_GUARD);
    text.starts_with(FORMULA_START_CHARS) || text == "\\N"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_that_looks_like_a_formula_gets_an_apostrophe_and_is_restored() {
        for (text, cell) in [
            ("=1+1", "'=1+1"),
            ("+49 30 1234", "'+49 30 1234"),
            ("-", "'-"),
            ("-1+2", "'-1+2"),
            ("'-5", "''-5"),
            ("@home", "'@home"),
            ("\t=1", "'\t=1"),
            ("＝1", "'＝1"),
            ("\\N", "'\\N"),
            ("'=1", "''=1"),
            ("''=1", "'''=1"),
        ] {
            assert_eq!(escape_formula(text), cell);
            assert_eq!(restore(cell), Some(text));
        }
    }

    #[test]
    fn all_other_texts_are_unchanged() {
        for text in ["", "'", "'tis", "a=1", "1-2", "''", "Zürich", " =1", "-20.50", "-7"] {
            assert_eq!(escape_formula(text), text);
            assert_eq!(restore(text), None, "{text}");
        }
    }
}
