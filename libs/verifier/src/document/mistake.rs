//! Explains why a text is not JSON. The parser only reports a position. This module finds the mistakes that programs
//! often make, such as `NaN` for a missing number or the notation of Python, and the end of such a document.

use serde::de::IgnoredAny;

/// A common mistake in a text that is otherwise JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
struct SyntaxMistake {
    /// Offset in the text.
    offset: usize,
    /// The text found.
    found_text: String,
    /// The cause, and how to correct it.
    advice: &'static str,
}

/// The end of the first value of a text, if common mistakes are tolerated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The value, or a comment before it, has this length.
    At(usize),
    /// The text ends within the value.
    Missing,
    /// The text has an unknown mistake, so the end cannot be found.
    Unknown,
}

const NUMBER_ADVICE: &str = "JSON has no such number: write null, or leave the field out";
const PYTHON_ADVICE: &str = "this is the notation of Python: write the document with json.dumps";
const JAVASCRIPT_ADVICE: &str = "JSON has no such value: write null, or leave the field out";
const COMMENT_ADVICE: &str = "JSON has no comments: remove it";
const QUOTES_ADVICE: &str =
    "JSON needs double quotes: write the document with json.dumps or JSON.stringify";
const COMMA_ADVICE: &str = "JSON allows no comma before a closing bracket: remove it";

/// Describes why the parser refused `text`, with the cause if it is a common mistake.
pub fn explain_json_error(text: &[u8], error: &serde_json::Error) -> String {
    let (mistake, end) = find_mistake_and_end(text);
    let mistake = mistake.or_else(|| comment_after(text, end));
    let located_mistake = mistake.map(|mistake| (line_and_column(text, mistake.offset), mistake));
    match located_mistake {
        // A mistake after the refused position is not the reason.
        Some((position, mistake)) if position <= (error.line(), error.column()) => {
            let (line, column) = position;
            let position = match line {
                1 => format!("column {column}"),
                _ => format!("line {line} column {column}"),
            };
            format!("found {} at {position}; {}", mistake.found_text, mistake.advice)
        }
        _ => error.to_string(),
    }
}

/// Finds the end of the first value of `text`, which the parser has refused. Returns [`End::Unknown`] if it has no
/// common mistake.
pub fn find_end(text: &[u8]) -> End {
    match find_mistake_and_end(text) {
        (None, End::At(_)) => End::Unknown,
        (_, end) => end,
    }
}

/// Line and column of an offset, both from 1.
fn line_and_column(text: &[u8], offset: usize) -> (usize, usize) {
    let before = &text[..offset];
    let start = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    (1 + before.iter().filter(|byte| **byte == b'\n').count(), 1 + offset - start)
}

/// Finds the first mistake and the end of the first value.
fn find_mistake_and_end(text: &[u8]) -> (Option<SyntaxMistake>, End) {
    let mut first_mistake = None;
    let mut offset = 0;
    let mut depth = 0_usize;
    let mut is_after_comma = false;
    while let Some(byte) = text.get(offset).copied() {
        let start = offset;
        let length = match byte {
            b'"' | b'\'' => string_length(&text[offset..]),
            b'/' | b'#' => comment_length(&text[offset..]),
            _ if is_word_byte(byte) => {
                Ok(text[offset..].iter().take_while(|byte| is_word_byte(**byte)).count())
            }
            _ => Ok(1),
        };
        match length {
            Ok(length) => offset += length,
            Err(end) => return (first_mistake, end),
        }
        let advice = match byte {
            _ if byte.is_ascii_whitespace() => continue,
            b'{' | b'[' => {
                depth += 1;
                None
            }
            b'}' | b']' if depth > 0 => {
                depth -= 1;
                is_after_comma.then_some(COMMA_ADVICE)
            }
            b'"' | b':' | b',' => None,
            b'\'' => Some(QUOTES_ADVICE),
            b'/' | b'#' => Some(COMMENT_ADVICE),
            _ if is_word_byte(byte) => match word_advice(&text[start..offset]) {
                Ok(advice) => advice,
                Err(()) => return (first_mistake, End::Unknown),
            },
            _ => return (first_mistake, End::Unknown),
        };
        is_after_comma = byte == b',';
        if let Some(advice) = advice
            && first_mistake.is_none()
        {
            let found = String::from_utf8_lossy(&text[start..offset]);
            let found = match byte {
                b'/' | b'#' => "a comment".to_owned(),
                b'\'' => "a string in single quotes".to_owned(),
                _ => format!("\"{found}\""),
            };
            first_mistake = Some(SyntaxMistake { offset: start, found_text: found, advice });
        }
        if depth == 0 {
            return (first_mistake, End::At(offset));
        }
    }
    (first_mistake, End::Missing)
}

/// A comment after the end of a complete document.
fn comment_after(text: &[u8], end: End) -> Option<SyntaxMistake> {
    let End::At(end) = end else { return None };
    let gap_len =
        text[end..].iter().position(|byte| !byte.is_ascii_whitespace() && *byte != b',')?;
    let offset = end + gap_len;
    let is_comment = text[offset] == b'#'
        || text[offset..].starts_with(b"//")
        || text[offset..].starts_with(b"/*");
    is_comment.then(|| SyntaxMistake {
        offset,
        found_text: "a comment".to_owned(),
        advice: COMMENT_ADVICE,
    })
}

/// Length of the string at the beginning of `text`, with its quotes.
fn string_length(text: &[u8]) -> Result<usize, End> {
    let mut offset = 1;
    loop {
        match text.get(offset).ok_or(End::Missing)? {
            b'\\' => offset += 2,
            // The closing quote is missing. The next one may belong to another document.
            b'\n' => return Err(End::Unknown),
            byte if *byte == text[0] => return Ok(offset + 1),
            _ => offset += 1,
        }
    }
}

/// Length of the comment at the beginning of `text`, without the line end. A single slash counts as a comment, too,
/// because it is a mistake in any case.
fn comment_length(text: &[u8]) -> Result<usize, End> {
    match text.starts_with(b"/*") {
        true => memchr::memmem::find(text, b"*/").map(|end| end + 2).ok_or(End::Missing),
        false => Ok(memchr::memchr(b'\n', text).unwrap_or(text.len())),
    }
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'+' | b'-' | b'.' | b'$')
}

/// The advice for a number or a name without quotes. `Ok(None)` if it is valid, and `Err` if it is not a common
/// mistake.
fn word_advice(word: &[u8]) -> Result<Option<&'static str>, ()> {
    if serde_json::from_slice::<IgnoredAny>(word).is_ok() {
        return Ok(None);
    }
    let text = String::from_utf8_lossy(word);
    let unsigned_lowercase = text.trim_start_matches(['+', '-']).to_ascii_lowercase();
    match (&*text, &*unsigned_lowercase) {
        (_, "nan" | "inf" | "infinity") => Ok(Some(NUMBER_ADVICE)),
        ("None" | "True" | "False", _) => Ok(Some(PYTHON_ADVICE)),
        ("undefined", _) => Ok(Some(JAVASCRIPT_ADVICE)),
        _ => Err(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn explain_parse_error(text: &str) -> String {
        explain_json_error(text.as_bytes(), &serde_json::from_str::<IgnoredAny>(text).unwrap_err())
    }

    #[test]
    fn a_common_mistake_is_named_with_its_place() {
        for (text, expected) in [
            (r#"{"sensor": "s1", "celsius": NaN}"#, "found \"NaN\" at column 29; "),
            (r#"{"a": [1, -Infinity]}"#, "found \"-Infinity\" at column 11; "),
            (r#"{"a": nan}"#, "found \"nan\" at column 7; "),
            (
                r#"{"a": None, "b": True}"#,
                "found \"None\" at column 7; this is the notation of Python",
            ),
            ("{'a': 1}", "found a string in single quotes at column 2; "),
            ("{\"a\": 1, // one\n\"b\": 2}", "found a comment at column 10; "),
            ("{\"a\": 1,\n /* two */ \"b\": 2}", "found a comment at line 2 column 2; "),
            ("{\"a\": 1} # three", "found a comment at column 10; "),
            (r#"{"a": [1, 2,], "b": 2}"#, "found \"]\" at column 13; JSON allows no comma"),
            (r#"{"a": undefined}"#, "found \"undefined\" at column 7; "),
        ] {
            assert!(
                explain_parse_error(text).starts_with(expected),
                "{text}: {}",
                explain_parse_error(text)
            );
        }
    }

    #[test]
    fn other_mistakes_are_explained_by_the_parser() {
        for text in [r#"{"a" 1, "b": NaN}"#, r#"{"a": 1 "b": NaN}"#, "{a: 1}", r#"{"a": 01}"#, "{"]
        {
            assert!(
                explain_parse_error(text).contains(" at line 1 column "),
                "{text}: {}",
                explain_parse_error(text)
            );
        }
    }

    #[test]
    fn the_end_of_a_document_is_found_despite_its_mistakes() {
        for text in [
            r#"{"a": {"b": [NaN, "}\"]"]}}"#,
            "{'a': '}', \"b\": None}",
            "{\"a\": 1, // }\n\"b\": /* } */ 2}",
            "# a comment",
        ] {
            assert_eq!(find_end(format!("{text}\n}}").as_bytes()), End::At(text.len()), "{text}");
        }
        assert_eq!(find_end(b"{\"a\": NaN, \"b"), End::Missing);
        assert_eq!(find_end(b"{\"a\" 1}"), End::Unknown);
        assert_eq!(find_end(b"{\"a\": 1 ]}"), End::Unknown);
    }
}
