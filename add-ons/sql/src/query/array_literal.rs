//! Lists as text, such as `{ada,"b c",NULL}` (PostgreSQL manual, "Array Input and Output Syntax").

use crate::failure::{SqlError, SqlResult, sqlstate};

/// The elements of a list with one dimension. `None` is null.
pub fn parse(text: &str) -> SqlResult<Vec<Option<String>>> {
    parse_elements(text).ok_or_else(|| {
        let start: String = text.chars().take(100).collect();
        let message = format!("invalid list {start:?}; use one dimension, such as {{ada,\"b c\"}}");
        SqlError::new(sqlstate::INVALID_TEXT, message)
    })
}

fn parse_elements(text: &str) -> Option<Vec<Option<String>>> {
    let mut rest = text.trim_ascii().strip_prefix('{')?.trim_ascii_start();
    let mut elements = Vec::new();
    if rest == "}" {
        return Some(elements);
    }
    loop {
        let is_quoted = rest.starts_with('"');
        let mut chars = rest[usize::from(is_quoted)..].chars();
        // Spaces at the end only count if they are quoted or escaped.
        let (mut element, mut trimmed_len, mut is_unquoted_and_unescaped) =
            (String::new(), 0, !is_quoted);
        loop {
            rest = chars.as_str();
            match chars.next()? {
                '"' if is_quoted => {
                    rest = chars.as_str().trim_ascii_start();
                    break;
                }
                ',' | '}' if !is_quoted => break,
                '"' | '{' if !is_quoted => return None,
                ' ' | '\t' | '\n' | '\r' | '\x0c' if !is_quoted => {
                    element.push_str(&rest[..1]);
                    continue;
                }
                '\\' => {
                    element.push(chars.next()?);
                    is_unquoted_and_unescaped = false;
                }
                other => element.push(other),
            }
            trimmed_len = element.len();
        }
        element.truncate(trimmed_len);
        if is_unquoted_and_unescaped && element.is_empty() {
            return None;
        }
        elements.push(
            Some(element)
                .filter(|it| !(is_unquoted_and_unescaped && it.eq_ignore_ascii_case("null"))),
        );
        if rest == "}" {
            return Some(elements);
        }
        rest = rest.strip_prefix(',')?.trim_ascii_start();
    }
}
