//! `LIKE`, `SIMILAR TO` and regular expressions (PostgreSQL manual, section 9.7). Each pattern is translated for the crate
//! `regex`. A construct that has another meaning there is refused.

use std::iter::Peekable;
use std::str::Chars;

use regex::{Captures, Regex};

use crate::failure::{Failure, Outcome, state};
use crate::query::builtin::texts::{lower, lowercase, upper};
use crate::query::builtin::{Arguments, Builtin, builtin, invalid};
use crate::values::Type::{Boolean, Text};
use crate::values::Value;

/// The third argument of `like`, `ilike` and `similar to` is the escape character.
pub const ALL: &[Builtin] = &[
    builtin("like", &[Text, Text, Text], Boolean, |a| {
        is_match(a, a.text(0), &like(a.text(1), escape(a)?)?)
    }),
    builtin("ilike", &[Text, Text, Text], Boolean, |a| {
        is_match(a, &lowercase(a.text(0)), &like(&lowercase(a.text(1)), escape(a)?)?)
    }),
    builtin("similar to", &[Text, Text, Text], Boolean, |a| {
        is_match(a, a.text(0), &translate(&similar(a.text(1), escape(a)?)?, false, Case::Kept)?)
    }),
    builtin("~", &[Text, Text], Boolean, |a| {
        is_match(a, a.text(0), &translate(a.text(1), false, Case::Kept)?)
    }),
    builtin("~*", &[Text, Text], Boolean, |a| {
        is_match(a, a.text(0), &translate(a.text(1), false, Case::Ignored)?)
    }),
    builtin("substring", &[Text, Text], Text, |a| {
        with_regex(a, &translate(a.text(1), true, Case::Kept)?, |regex| {
            let found =
                regex.captures(a.text(0)).and_then(|all| all.get(usize::from(all.len() > 1)));
            Ok(found.map_or(Value::Null, |it| Value::Text(it.as_str().into())))
        })
    }),
    builtin("regexp_replace", &[Text, Text, Text], Text, |a| replace(a, "")),
    builtin("regexp_replace", &[Text, Text, Text, Text], Text, |a| replace(a, a.text(3))),
];

fn with_regex(
    a: &Arguments,
    pattern: &str,
    apply: impl FnOnce(&Regex) -> Outcome<Value>,
) -> Outcome<Value> {
    let mut last = a.regex.borrow_mut();
    let compiled = match last.take() {
        Some(same) if same.0 == pattern => same,
        _ => match Regex::new(&format!("(?s){pattern}")) {
            Ok(regex) => (pattern.to_owned(), regex),
            Err(error) => {
                return Err(invalid(format!("the pattern {:?} is invalid: {error}", a.text(1))));
            }
        },
    };
    apply(&last.insert(compiled).1)
}

fn is_match(a: &Arguments, text: &str, pattern: &str) -> Outcome<Value> {
    with_regex(a, pattern, |regex| Ok(Value::Boolean(regex.is_match(text))))
}

fn unsupported(pattern: &str, what: &str) -> Failure {
    let message =
        format!("the pattern {pattern:?} has {what}, which is not supported; simplify it");
    Failure::new(state::NOT_SUPPORTED, message)
}

fn escape(a: &Arguments) -> Outcome<Option<char>> {
    let mut all = a.text(2).chars();
    match (all.next(), all.next()) {
        (first, None) if !first.is_some_and(char::is_alphabetic) => Ok(first),
        _ => Err(invalid(format!("ESCAPE {:?} is not supported; use one symbol", a.text(2)))),
    }
}

fn quoted(c: char) -> String {
    regex::escape(c.encode_utf8(&mut [0; 4]))
}

fn like(pattern: &str, escape: Option<char>) -> Outcome<String> {
    let (mut regex, mut rest) = ("^".to_owned(), pattern.chars());
    while let Some(c) = rest.next() {
        match c {
            _ if Some(c) == escape => {
                regex += &quoted(
                    rest.next().ok_or_else(|| unsupported(pattern, "an escape at its end"))?,
                );
            }
            '%' => regex += ".*",
            '_' => regex += ".",
            _ => regex += &quoted(c),
        }
    }
    Ok(regex + "$")
}

/// The regular expression of PostgreSQL for a pattern of `SIMILAR TO`.
fn similar(pattern: &str, escape: Option<char>) -> Outcome<String> {
    let (mut regex, mut rest, mut is_in_class) = ("^(?:".to_owned(), pattern.chars(), false);
    while let Some(c) = rest.next() {
        match c {
            _ if Some(c) == escape => match rest.next() {
                None | Some('"') => {
                    return Err(unsupported(pattern, "this use of the escape character"));
                }
                Some(next) => regex.extend(['\\', next]),
            },
            '\\' => regex += r"\\",
            '[' if is_in_class => return Err(unsupported(pattern, "[ in brackets")),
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
enum Case {
    Kept,
    Ignored,
}

impl Case {
    /// The members of a class for the characters from `first` to `last`. The crate's own flag would also match letters such
    /// as `ſ` for `s`.
    fn members(self, first: char, last: char) -> String {
        let range = (first..=last).filter(|_| self == Case::Ignored);
        let others =
            range.flat_map(|c| [lower(c), upper(c)]).filter(|c| !(first..=last).contains(c));
        format!("{}-{}{}", quoted(first), quoted(last), others.collect::<String>())
    }
}

/// Translates a regular expression of PostgreSQL.
///
/// Of several matches at one position, PostgreSQL takes the longest, and the crate the first. So if the matched text is
/// used, the constructs that offer such choices are refused.
fn translate(pattern: &str, is_text_used: bool, case: Case) -> Outcome<String> {
    let (mut regex, mut rest) = (String::new(), pattern.chars().peekable());
    let refuse = |what| Err(unsupported(pattern, what));
    while let Some(c) = rest.next() {
        let is_repeated = matches!(rest.peek(), Some('*' | '+' | '?' | '{'));
        match c {
            '|' if is_text_used => return refuse("| in a function that returns text"),
            ')' | '*' | '+' | '?' | '}' if is_text_used && is_repeated => {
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
                regex +=
                    &class(&mut rest, case).ok_or_else(|| unsupported(pattern, "these brackets"))?
            }
            '\\' => match rest.next() {
                Some('y') => regex += r"\b",
                next => match next.and_then(escaped) {
                    Some(class) => regex += &class,
                    None => return refuse("this escape"),
                },
            },
            _ if case == Case::Ignored && c.is_alphabetic() => {
                regex += &format!("[{}]", case.members(c, c))
            }
            _ => regex.push(c),
        }
    }
    Ok(regex)
}

/// The meaning of a character after a backslash, also in brackets.
fn escaped(c: char) -> Option<String> {
    // The C library has no other digits than those of ASCII, and it does not count spaces that do not break.
    let members = match c.to_ascii_lowercase() {
        'd' => "0-9",
        's' => r"\s--[\x{85}\x{a0}\x{2007}\x{202f}]",
        'w' => r"\p{Alphabetic}\d_",
        _ if matches!(c, 'n' | 'r' | 't') => return Some(format!("\\{c}")),
        _ => return (!c.is_alphanumeric()).then(|| quoted(c)),
    };
    Some(format!("[{}{members}]", if c.is_ascii_uppercase() { "^" } else { "" }))
}

/// Translates what follows `[`, up to `]`.
fn class(rest: &mut Peekable<Chars>, case: Case) -> Option<String> {
    let mut class = if rest.next_if_eq(&'^').is_some() { "[^" } else { "[" }.to_owned();
    let start = class.len();
    loop {
        match rest.next()? {
            ']' if class.len() > start => return Some(class + "]"),
            '[' if matches!(rest.peek(), Some(':' | '.' | '=')) => {
                let name: String = rest.by_ref().take_while(|c| *c != ']').collect();
                class += &match name.as_str() {
                    ":digit:" => escaped('d')?,
                    ":space:" => escaped('s')?,
                    ":alpha:" => r"[\p{Alphabetic}[\d--0-9]]".to_owned(),
                    ":alnum:" => r"[\p{Alphabetic}\d]".to_owned(),
                    _ => return None,
                };
            }
            '\\' => {
                class += &escaped(rest.next()?)?;
                if range_end(rest).is_some() {
                    return None;
                }
            }
            first => match range_end(rest) {
                Some('\\' | '[') => return None,
                last => class += &case.members(first, last.unwrap_or(first)),
            },
        }
    }
}

/// Reads `-` and the character after it, unless the class ends there.
fn range_end(rest: &mut Peekable<Chars>) -> Option<char> {
    let mut ahead = rest.clone();
    let last = ahead.next_if_eq(&'-').and_then(|_| ahead.next()).filter(|c| *c != ']')?;
    *rest = ahead;
    Some(last)
}

fn replace(a: &Arguments, flags: &str) -> Outcome<Value> {
    if flags.contains(|flag| !matches!(flag, 'g' | 'i')) {
        return Err(invalid(format!("the flags {flags:?} are not supported; use g and i")));
    }
    let case = if flags.contains('i') { Case::Ignored } else { Case::Kept };
    let pattern = translate(a.text(1), true, case)?;
    with_regex(a, &pattern, |regex| {
        let (text, mut result, mut copied, mut start) = (a.text(0), String::new(), 0, 0);
        // Unlike the crate, PostgreSQL also replaces an empty match directly after another match.
        while let Some(found) = regex.captures_at(text, start) {
            let (whole, length) = (found.get_match(), result.len());
            result += &text[copied..whole.start()];
            expand(a.text(2), &found, &mut result);
            a.reserve(1, result.len() - length)?;
            copied = whole.end();
            start = match text[copied..].chars().next() {
                _ if !flags.contains('g') => break,
                _ if !whole.is_empty() => copied,
                Some(next) => copied + next.len_utf8(),
                None => break,
            };
        }
        Ok(Value::Text(result + &text[copied..]))
    })
}

/// Appends the replacement, in which `\1` is a group and `\&` is the match.
fn expand(replacement: &str, found: &Captures, result: &mut String) {
    let mut rest = replacement.chars().peekable();
    while let Some(c) = rest.next() {
        match rest.next_if(|next| c == '\\' && matches!(next, '1'..='9' | '&' | '\\')) {
            None | Some('\\') => result.push(c),
            Some(name) => {
                let group = found.get(name.to_digit(10).unwrap_or(0) as usize);
                result.push_str(group.map_or("", |it| it.as_str()));
            }
        }
    }
}
