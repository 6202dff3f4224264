//! `LIKE`, `SIMILAR TO` and regular expressions (PostgreSQL manual, section 9.7). Each pattern is translated for the crate
//! `regex`. A construct that has another meaning there is refused.

use std::iter::Peekable;
use std::str::Chars;

use regex::{Captures, Regex};

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::query::builtin::texts::{lowercase, to_lower_char, to_upper_char};
use crate::query::builtin::{Builtin, BuiltinArgs, builtin, invalid_parameter_error};
use crate::values::Value;
use crate::values::ValueType::{Boolean, Text};

/// The third argument of `like`, `ilike` and `similar to` is the escape character.
pub const FUNCTIONS: &[Builtin] = &[
    builtin("like", &[Text, Text, Text], Boolean, |args| {
        is_match(args, args.text(0), &like_to_regex(args.text(1), escape_argument(args)?)?)
    }),
    builtin("ilike", &[Text, Text, Text], Boolean, |args| {
        is_match(
            args,
            &lowercase(args.text(0)),
            &like_to_regex(&lowercase(args.text(1)), escape_argument(args)?)?,
        )
    }),
    builtin("similar to", &[Text, Text, Text], Boolean, |args| {
        is_match(
            args,
            args.text(0),
            &translate_regex(
                &similar_to_regex(args.text(1), escape_argument(args)?)?,
                false,
                CaseSensitivity::Sensitive,
            )?,
        )
    }),
    builtin("~", &[Text, Text], Boolean, |args| {
        is_match(
            args,
            args.text(0),
            &translate_regex(args.text(1), false, CaseSensitivity::Sensitive)?,
        )
    }),
    builtin("~*", &[Text, Text], Boolean, |args| {
        is_match(
            args,
            args.text(0),
            &translate_regex(args.text(1), false, CaseSensitivity::Insensitive)?,
        )
    }),
    builtin("substring", &[Text, Text], Text, |args| {
        with_regex(
            args,
            &translate_regex(args.text(1), true, CaseSensitivity::Sensitive)?,
            |regex| {
                let found = regex
                    .captures(args.text(0))
                    .and_then(|captures| captures.get(usize::from(captures.len() > 1)));
                Ok(found.map_or(Value::Null, |it| Value::Text(it.as_str().into())))
            },
        )
    }),
    builtin("regexp_replace", &[Text, Text, Text], Text, |args| regexp_replace(args, "")),
    builtin("regexp_replace", &[Text, Text, Text, Text], Text, |args| {
        regexp_replace(args, args.text(3))
    }),
];

fn with_regex(
    args: &BuiltinArgs,
    pattern: &str,
    apply: impl FnOnce(&Regex) -> SqlResult<Value>,
) -> SqlResult<Value> {
    let mut cache = args.cached_regex.borrow_mut();
    let compiled = match cache.take() {
        Some(cached) if cached.0 == pattern => cached,
        _ => match Regex::new(&format!("(?s){pattern}")) {
            Ok(regex) => (pattern.to_owned(), regex),
            Err(error) => {
                return Err(invalid_parameter_error(format!(
                    "the pattern {:?} is invalid: {error}",
                    args.text(1)
                )));
            }
        },
    };
    apply(&cache.insert(compiled).1)
}

fn is_match(args: &BuiltinArgs, text: &str, pattern: &str) -> SqlResult<Value> {
    with_regex(args, pattern, |regex| Ok(Value::Boolean(regex.is_match(text))))
}

fn unsupported_pattern_error(pattern: &str, construct: &str) -> SqlError {
    let message =
        format!("the pattern {pattern:?} has {construct}, which is not supported; simplify it");
    SqlError::new(sqlstate::NOT_SUPPORTED, message)
}

fn escape_argument(args: &BuiltinArgs) -> SqlResult<Option<char>> {
    let mut chars = args.text(2).chars();
    match (chars.next(), chars.next()) {
        (first, None) if !first.is_some_and(char::is_alphabetic) => Ok(first),
        _ => Err(invalid_parameter_error(format!(
            "ESCAPE {:?} is not supported; use one symbol",
            args.text(2)
        ))),
    }
}

fn escape_for_regex(c: char) -> String {
    regex::escape(c.encode_utf8(&mut [0; 4]))
}

fn like_to_regex(pattern: &str, escape: Option<char>) -> SqlResult<String> {
    let (mut regex, mut rest) = ("^".to_owned(), pattern.chars());
    while let Some(c) = rest.next() {
        match c {
            _ if Some(c) == escape => {
                regex +=
                    &escape_for_regex(rest.next().ok_or_else(|| {
                        unsupported_pattern_error(pattern, "an escape at its end")
                    })?);
            }
            '%' => regex += ".*",
            '_' => regex += ".",
            _ => regex += &escape_for_regex(c),
        }
    }
    Ok(regex + "$")
}

/// The regular expression of PostgreSQL for a pattern of `SIMILAR TO`.
fn similar_to_regex(pattern: &str, escape: Option<char>) -> SqlResult<String> {
    let (mut regex, mut rest, mut is_in_class) = ("^(?:".to_owned(), pattern.chars(), false);
    while let Some(c) = rest.next() {
        match c {
            _ if Some(c) == escape => match rest.next() {
                None | Some('"') => {
                    return Err(unsupported_pattern_error(
                        pattern,
                        "this use of the escape character",
                    ));
                }
                Some(next) => regex.extend(['\\', next]),
            },
            '\\' => regex += r"\\",
            '[' if is_in_class => return Err(unsupported_pattern_error(pattern, "[ in brackets")),
            '[' | ']' => {
                is_in_class = c == '[';
                regex.push(c);
            }
            _ if is_in_class => regex.push(c),
            '%' => regex += ".*",
            '_' => regex += ".",
            '(' => regex += "(?:",
            '.' | '^' | '$' => regex.extend(['\\', c]),
            _ => regex.push(c),
        }
    }
    Ok(regex + ")$")
}

#[derive(Clone, Copy, PartialEq)]
enum CaseSensitivity {
    Sensitive,
    Insensitive,
}

impl CaseSensitivity {
    /// The members of a class for the characters from `first` to `last`. The crate's own flag would also match letters such
    /// as `ſ` for `s`.
    fn class_members(self, first: char, last: char) -> String {
        let range = (first..=last).filter(|_| self == CaseSensitivity::Insensitive);
        let other_case_chars = range
            .flat_map(|c| [to_lower_char(c), to_upper_char(c)])
            .filter(|c| !(first..=last).contains(c));
        format!(
            "{}-{}{}",
            escape_for_regex(first),
            escape_for_regex(last),
            other_case_chars.collect::<String>()
        )
    }
}

/// Translates a regular expression of PostgreSQL.
///
/// Of several matches at one position, PostgreSQL takes the longest, and the crate the first. So if the matched text is
/// used, the constructs that offer such choices are refused.
fn translate_regex(
    pattern: &str,
    is_match_text_used: bool,
    case: CaseSensitivity,
) -> SqlResult<String> {
    let (mut regex, mut rest) = (String::new(), pattern.chars().peekable());
    let refuse = |what| Err(unsupported_pattern_error(pattern, what));
    while let Some(c) = rest.next() {
        let is_repeated = matches!(rest.peek(), Some('*' | '+' | '?' | '{'));
        match c {
            '|' if is_match_text_used => return refuse("| in a function that returns text"),
            ')' | '*' | '+' | '?' | '}' if is_match_text_used && is_repeated => {
                return refuse(
                    "a repeated group or a lazy repetition in a function that returns text",
                );
            }
            '(' if rest.next_if_eq(&'?').is_some() => match rest.next() {
                Some(':') => regex += "(?:",
                _ => return refuse("(?"),
            },
            '{' if !rest.peek().is_some_and(char::is_ascii_digit) => regex += r"\{",
            '[' => {
                regex += &translate_bracket_class(&mut rest, case)
                    .ok_or_else(|| unsupported_pattern_error(pattern, "these brackets"))?
            }
            '\\' => match rest.next() {
                Some('y') => regex += r"\b",
                next => match next.and_then(translate_escape) {
                    Some(class) => regex += &class,
                    None => return refuse("this escape"),
                },
            },
            _ if case == CaseSensitivity::Insensitive && c.is_alphabetic() => {
                regex += &format!("[{}]", case.class_members(c, c))
            }
            _ => regex.push(c),
        }
    }
    Ok(regex)
}

/// The meaning of a character after a backslash, also in brackets.
fn translate_escape(c: char) -> Option<String> {
    // The C library has no other digits than those of ASCII, and it does not count spaces that do not break.
    let members = match c.to_ascii_lowercase() {
        'd' => "0-9",
        's' => r"\s--[\x{85}\x{a0}\x{2007}\x{202f}]",
        'w' => r"\p{Alphabetic}\d_",
        _ if matches!(c, 'n' | 'r' | 't') => return Some(format!("\\{c}")),
        _ => return (!c.is_alphanumeric()).then(|| escape_for_regex(c)),
    };
    Some(format!("[{}{members}]", if c.is_ascii_uppercase() { "^" } else { "" }))
}

/// Translates what follows `[`, up to `]`.
fn translate_bracket_class(rest: &mut Peekable<Chars>, case: CaseSensitivity) -> Option<String> {
    let mut class = if rest.next_if_eq(&'^').is_some() { "[^" } else { "[" }.to_owned();
    let start = class.len();
    loop {
        match rest.next()? {
            ']' if class.len() > start => return Some(class + "]"),
            '[' if matches!(rest.peek(), Some(':' | '.' | '=')) => {
                let name: String = rest.by_ref().take_while(|c| *c != ']').collect();
                class += &match name.as_str() {
                    ":digit:" => translate_escape('d')?,
                    ":space:" => translate_escape('s')?,
                    ":alpha:" => r"[\p{Alphabetic}[\d--0-9]]".to_owned(),
                    ":alnum:" => r"[\p{Alphabetic}\d]".to_owned(),
                    _ => return None,
                };
            }
            '\\' => {
                class += &translate_escape(rest.next()?)?;
                if take_range_end(rest).is_some() {
                    return None;
                }
            }
            first => match take_range_end(rest) {
                Some('\\' | '[') => return None,
                last => class += &case.class_members(first, last.unwrap_or(first)),
            },
        }
    }
}

/// Reads `-` and the character after it, unless the class ends there.
fn take_range_end(rest: &mut Peekable<Chars>) -> Option<char> {
    let mut ahead = rest.clone();
    let last = ahead.next_if_eq(&'-').and_then(|_| ahead.next()).filter(|c| *c != ']')?;
    *rest = ahead;
    Some(last)
}

fn regexp_replace(args: &BuiltinArgs, flags: &str) -> SqlResult<Value> {
    if flags.contains(|flag| !matches!(flag, 'g' | 'i')) {
        return Err(invalid_parameter_error(format!(
            "the flags {flags:?} are not supported; use g and i"
        )));
    }
    let case =
        if flags.contains('i') { CaseSensitivity::Insensitive } else { CaseSensitivity::Sensitive };
    let pattern = translate_regex(args.text(1), true, case)?;
    with_regex(args, &pattern, |regex| {
        let (text, mut result, mut copied_until, mut start) = (args.text(0), String::new(), 0, 0);
        // Unlike the crate, PostgreSQL also replaces an empty match directly after another match.
        while let Some(captures) = regex.captures_at(text, start) {
            let (whole_match, previous_result_len) = (captures.get_match(), result.len());
            result += &text[copied_until..whole_match.start()];
            append_replacement(args.text(2), &captures, &mut result);
            args.reserve_memory(1, result.len() - previous_result_len)?;
            copied_until = whole_match.end();
            start = match text[copied_until..].chars().next() {
                _ if !flags.contains('g') => break,
                _ if !whole_match.is_empty() => copied_until,
                Some(next) => copied_until + next.len_utf8(),
                None => break,
            };
        }
        Ok(Value::Text(result + &text[copied_until..]))
    })
}

/// Appends the replacement, in which `\1` is a group and `\&` is the match.
fn append_replacement(replacement: &str, captures: &Captures, result: &mut String) {
    let mut rest = replacement.chars().peekable();
    while let Some(c) = rest.next() {
        match rest.next_if(|next| c == '\\' && matches!(next, '1'..='9' | '&' | '\\')) {
            None | Some('\\') => result.push(c),
            Some(group_ref) => {
                let group = captures.get(group_ref.to_digit(10).unwrap_or(0) as usize);
                result.push_str(group.map_or("", |it| it.as_str()));
            }
        }
    }
}
