//! The syntax that people type into the console and into the commands. It is translated to a filter.
//!
//! ```text
//!   any   = all { "OR" all }
//!   all   = part { [ "AND" ] part }
//!   part  = ( "-" | "NOT" ) part | "(" any ")" | FIELD operator value | word | "phrase"
//! ```

mod stored;
#[cfg(test)]
mod tests;
mod value;

use blockdb::hosting::collections::{Filter, Phrase, QUOTES, Target, WORDS_OPERATOR};
use blockdb::{Error, Object, Result, Value};

pub use self::value::word_hint;
use self::value::{hour_digits, is_day, starts_with_digit};

/// The length of a typed query.
const BYTES_MAX: usize = 4096;
/// The terms of a query. Each can need a query of its own, to look for its field or its key.
const TERMS_MAX: usize = 64;
/// Parentheses and negations in each other. The filter then stays within its own limit.
const DEPTH_MAX: usize = 8;
/// The operators after a field, and those of filters. Longer ones come first.
const OPERATORS: [(&str, &str); 11] = [
    ("==", "$in"),
    ("=~", "$regex"),
    ("!~", "$not"),
    ("<>", "$nin"),
    (">=", "$gte"),
    ("<=", "$lte"),
    ("!=", "$nin"),
    (">", "$gt"),
    ("<", "$lt"),
    ("=", "$in"),
    (":", WORDS_OPERATOR),
];

/// What the meaning of a query depends on.
pub trait Names {
    /// Whether a record has this field.
    fn has_field(&self, path: &str) -> Result<bool>;
    /// The fields in which the newest records have numbers.
    fn number_fields(&self) -> Result<Vec<String>>;
    /// The columns of the imported files.
    fn columns(&self) -> Result<Vec<String>> {
        Ok(Vec::new())
    }
    /// Whether the imported files have decimal commas.
    fn has_decimal_comma(&self) -> Result<bool> {
        Ok(false)
    }
    /// Whether this field is the event time of the collection.
    fn is_event_time(&self, path: &str) -> Result<bool>;
    /// Whether a record has this key, and a search for `words` would miss the record.
    fn has_hidden_key(&self, key: &str, words: &Object) -> Result<bool>;
}

/// The meaning of a typed query.
#[derive(Clone, Debug, PartialEq)]
pub struct Typed {
    /// The records that were asked for.
    pub filter: Object,
    /// Sentences that may explain an empty result.
    pub hints: Vec<String>,
    /// Sentences to show with every result. A misspelt field in a negation or an alternative does not make it empty.
    pub warnings: Vec<String>,
}

/// Translates `text`. Returns `invalid_argument` if it is malformed, and `too_large` beyond a limit.
pub fn parse(text: &str, names: &dyn Names) -> Result<Typed> {
    check_limit("the length of a query in bytes", text.len(), BYTES_MAX)?;
    let hints = Vec::new();
    let unknown = Vec::new();
    let warnings = Vec::new();
    let mut parser = Parser {
        rest: text,
        names,
        terms: 0,
        open: 0,
        follows_field: false,
        hints,
        unknown,
        warnings,
    };
    let filter = parser.any(0)?;
    if !parser.rest.is_empty() {
        return Err(Error::invalid("the query has a ) without a (; put it into quotes to find it"));
    }
    Filter::parse(&filter)?;
    Ok(Typed { filter, hints: [parser.unknown, parser.hints].concat(), warnings: parser.warnings })
}

/// The filter for a word or a phrase in all texts. It also finds the record with this key, and the number that an
/// import makes of such an amount.
pub fn anywhere(operand: &str, names: &dyn Names) -> Result<Object> {
    let words = value::spellings(operand, |it| one(WORDS_OPERATOR, it));
    let key = operand.trim_matches(QUOTES);
    let mut meanings = vec![words];
    let mut numbers = value::amounts(key);
    if let Some(digits) = value::thousands(key)
        && names.has_decimal_comma()?
    {
        numbers.extend(digits.parse().ok().map(Value::Int));
    }
    for number in numbers.iter().filter_map(Value::as_f64) {
        let digits = number.to_string();
        if number.fract() != 0.0 {
            meanings.extend((digits != key).then(|| one(WORDS_OPERATOR, digits)));
            continue;
        }
        // The word 20 is also in dates and texts, which 20.00 must not find.
        let signed = one("$in", Value::Array(vec![number.into(), (-number.abs()).into()]));
        let equal: Vec<Object> = names
            .number_fields()?
            .iter()
            .take(TERMS_MAX)
            .map(|field| one(field, signed.clone()))
            .collect();
        if !equal.is_empty() {
            meanings.push(joined("$and", vec![one(WORDS_OPERATOR, digits), joined("$or", equal)]));
        }
    }
    let words = joined("$or", meanings);
    Ok(match names.has_hidden_key(key, &words)? {
        true => joined("$or", vec![words, one("$key", key)]),
        false => words,
    })
}

/// Whether a text begins with a field of the collection and an operator, as `customer:ada` does.
pub fn is_condition(text: &str, names: &dyn Names) -> Result<bool> {
    let Some((field, value)) = text.split_once([':', '=', '<', '>']) else { return Ok(false) };
    Ok(is_name(field) && !value.is_empty() && !text.contains(' ') && names.has_field(field)?)
}

/// Joins filters with `$and` or `$or`.
pub fn joined(operator: &str, filters: Vec<Object>) -> Object {
    match <[Object; 1]>::try_from(filters) {
        Ok([only]) => only,
        Err(filters) => {
            one(operator, Value::Array(filters.into_iter().map(Value::Object).collect()))
        }
    }
}

fn one(name: &str, value: impl Into<Value>) -> Object {
    Object::from_iter([(name, value.into())])
}

fn check_limit(what: &str, found: usize, limit: usize) -> Result<()> {
    if found > limit { Err(Error::too_large(what, found as u64, limit as u64)) } else { Ok(()) }
}

struct Parser<'t> {
    rest: &'t str,
    names: &'t dyn Names,
    terms: usize,
    /// The number of open parentheses.
    open: usize,
    /// Whether the last term has named a field. Then `or` and `and` are not meant as words.
    follows_field: bool,
    hints: Vec<String>,
    /// The hints about names that are not fields. In a negation or an alternative, they move to `warnings`.
    unknown: Vec<String>,
    warnings: Vec<String>,
}

impl<'t> Parser<'t> {
    fn any(&mut self, depth: usize) -> Result<Object> {
        let earlier = self.unknown.len();
        let mut filters = vec![self.all(depth)?];
        while self.take_keyword("OR") {
            filters.push(self.all(depth)?);
            self.warnings.extend(self.unknown.drain(earlier..));
        }
        Ok(joined("$or", filters))
    }

    fn all(&mut self, depth: usize) -> Result<Object> {
        let mut filters = vec![self.part(depth)?];
        while self.take_keyword("AND") || !self.is_at_end() {
            filters.push(self.part(depth)?);
        }
        Ok(joined("$and", filters))
    }

    fn part(&mut self, depth: usize) -> Result<Object> {
        check_limit("the nesting of a query", depth, DEPTH_MAX)?;
        if self.is_at_end() || self.is_at_keyword("AND") {
            return Err(Error::invalid(
                "the query is incomplete: a word is missing next to OR, AND, NOT or a parenthesis",
            ));
        }
        // `--force` is a word.
        let is_word = |it: char| it == '-' || it.is_whitespace();
        let negated = self.rest.strip_prefix('-').filter(|rest| !rest.starts_with(is_word));
        if let Some(amount) =
            negated.and_then(|it| it.split(' ').next()).filter(|it| !value::amounts(it).is_empty())
        {
            self.warnings.push(format!(
                "-{amount} leaves out records with {amount}; to find the amount, omit the minus"
            ));
        }
        let negated = negated.or(self.condition_after_not()?);
        if negated.is_some() || self.take_keyword("NOT") {
            self.rest = negated.unwrap_or(self.rest);
            let earlier = self.unknown.len();
            let filter = self.part(depth + 1)?;
            self.warnings.extend(self.unknown.drain(earlier..));
            return Ok(one("$not", filter));
        }
        let Some(inner) = self.rest.strip_prefix('(') else { return self.term() };
        (self.rest, self.open) = (inner, self.open + 1);
        let filter = self.any(depth + 1)?;
        let unclosed = || Error::invalid("the query has a ( without a )");
        (self.rest, self.open) = (self.rest.strip_prefix(')').ok_or_else(unclosed)?, self.open - 1);
        Ok(filter)
    }

    /// The text after a `not` in lower case, if it begins with a condition on a field.
    fn condition_after_not(&self) -> Result<Option<&'t str>> {
        let Some(rest) = self.rest.strip_prefix("not ") else { return Ok(None) };
        let (name, _) = rest.split_once([':', '=', '!', '<', '>']).unwrap_or_default();
        let field = name.trim_matches([' ', '(']);
        Ok((is_name(field) && self.names.has_field(field)?).then_some(rest))
    }

    fn is_at_end(&mut self) -> bool {
        self.is_at_keyword("OR") || self.rest.is_empty() || self.rest.starts_with(')')
    }

    /// Also skips the spaces before the next part.
    fn is_at_keyword(&mut self, keyword: &str) -> bool {
        self.rest = self.rest.trim_start();
        let Some((word, after)) = self.rest.split_at_checked(keyword.len()) else { return false };
        // In `level:error not found`, it is a word.
        let has_any_case = self.follows_field && keyword != "NOT";
        (word == keyword || has_any_case && word.eq_ignore_ascii_case(keyword))
            && after.chars().next().is_none_or(|it| it.is_whitespace() || it == '(')
    }

    fn take_keyword(&mut self, keyword: &str) -> bool {
        let is_there = self.is_at_keyword(keyword);
        self.rest = if is_there { &self.rest[keyword.len()..] } else { self.rest };
        is_there
    }

    /// The length of the next word. It ends at a space, a closing parenthesis or where `ends`, but not between quotes.
    fn length(&self, ends: impl Fn(&str) -> bool) -> usize {
        let mut is_quoted = false;
        let mut own = 0_usize;
        for (at, character) in self.rest.char_indices() {
            is_quoted ^= QUOTES.contains(&character);
            match character {
                _ if is_quoted => {}
                '(' => own += 1,
                ')' if own > 0 => own -= 1,
                ')' if self.open > 0 => return at,
                _ if character.is_whitespace() || ends(&self.rest[at..]) => return at,
                _ => {}
            }
        }
        self.rest.len()
    }

    /// Single quotes around the whole of it become double ones.
    fn take_word(&mut self) -> String {
        let is_end = |rest: &str| rest.chars().next().is_none_or(|it| it == ' ' || it == ')');
        let quoted = self.rest.strip_prefix('\'').and_then(|inner| inner.split_once('\''));
        if let Some((inner, rest)) = quoted.filter(|(_, rest)| is_end(rest)) {
            self.rest = rest;
            return format!("\"{inner}\"");
        }
        let word;
        (word, self.rest) = self.rest.split_at(self.length(|_| false));
        word.to_owned()
    }

    /// The length of the next word before an operator, or that of a column with spaces in its name.
    fn name_length(&self) -> Result<usize> {
        let word = self.length(|rest| operator_at(rest).is_some());
        let before =
            self.rest.split_once([':', '=', '!', '<', '>']).unwrap_or_default().0.trim_end();
        let is_column = before.len() > word && self.names.columns()?.iter().any(|it| it == before);
        Ok(if is_column { before.len() } else { word })
    }

    fn term(&mut self) -> Result<Object> {
        self.terms += 1;
        check_limit("the number of terms of a query", self.terms, TERMS_MAX)?;
        let (name, after) = self.rest.split_at(self.name_length()?);
        let field = name.trim_matches(QUOTES);
        let is_spaced = after.starts_with(char::is_whitespace);
        // In `user ::1`, the colon belongs to the next word.
        let operator = operator_at(after.trim_start()).filter(|it| !is_spaced || it.0 != ":");
        if let Some((sign, operator)) = operator.filter(|_| is_name(field)) {
            let value = &after.trim_start()[sign.len()..];
            let is_own = Target::parse(field).is_ok_and(|it| it.field().is_none());
            if is_own || self.names.has_field(field)? {
                self.rest = value.trim_start();
                self.follows_field = true;
                return self.condition(field, sign, operator);
            }
            let unknown = format!("no record has a field {field:?}");
            if is_spaced && value.starts_with(char::is_whitespace) {
                return Err(Error::invalid(format!(
                    "{unknown}; to find a text, put it into quotes"
                )));
            }
            self.unknown.push(format!("{unknown}, so \"{field}{sign}\" was searched as a text"));
        }
        let word = self.take_word();
        if Phrase::parse_all(&word).is_empty() {
            return Err(Error::invalid(format!("{word:?} has no letters or digits to search for")));
        }
        let apart = || format!("{word} was searched in all fields, as a term of its own");
        self.hints.extend(word_hint(&word).or_else(|| self.follows_field.then(apart)));
        self.follows_field = false;
        anywhere(&word, self.names)
    }

    fn condition(&mut self, field: &str, sign: &str, mut operator: &'static str) -> Result<Object> {
        // `status:>=400`, but not `tag:<b>`.
        let is_range = |(sign, _): &(&str, &str)| {
            sign.starts_with(['<', '>'])
                && starts_with_digit(self.rest[sign.len()..].trim_start_matches('-'))
        };
        if let Some(range) = operator_at(self.rest).filter(|it| sign == ":" && is_range(it)) {
            (self.rest, operator) = (&self.rest[range.0.len()..], range.1);
        }
        let mut word = self.take_word();
        let after = self.rest.trim_start();
        if let Some(digits) = hour_digits(after).filter(|_| is_day(&word)) {
            self.rest = after;
            word = format!("{word}T{}{}", "0".repeat(2 - digits), self.take_word());
        }
        if word.is_empty() || word.starts_with('(') {
            return Err(Error::invalid(format!(
                "{field}{sign} needs one value; for several, write ({field}{sign}a OR {field}{sign}b)"
            )));
        }
        if word.starts_with(['[', '{']) && after.starts_with("TO ") {
            return Err(Error::invalid(format!("write a range as {field}>=a {field}<=b")));
        }
        if operator != "$regex" && operator != "$not" && value::starts_with_operator(&word) {
            return Err(Error::invalid(format!(
                "{field}{sign}{word} has an unknown operator; use : = != > >= < <= =~ or !~, or put the value into quotes"
            )));
        }
        if let Some(period) = value::period(field, operator, &word)
            && self.names.is_event_time(field)?
        {
            return Ok(period);
        }
        if let Some(digits) = value::thousands(&word)
            && self.names.has_decimal_comma()?
            && self.names.number_fields()?.iter().any(|it| it == field)
        {
            self.warnings.push(format!(
                "{word} was read as {digits}, because the files have decimal commas"
            ));
            word = digits;
        }
        self.hints.extend(value::hint(field, operator, &word));
        value::condition(field, operator, &word)
    }
}

fn operator_at(text: &str) -> Option<(&'static str, &'static str)> {
    OPERATORS.into_iter().find(|it| text.starts_with(it.0))
}

/// Whether a text can be meant as a field. Times and addresses are not worth a search for one.
fn is_name(text: &str) -> bool {
    text.contains(char::is_alphabetic) && Target::parse(text).is_ok()
}
