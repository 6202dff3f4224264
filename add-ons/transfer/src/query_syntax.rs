//! The syntax that people type into the console and into the commands. It is translated to a filter.
//!
//! ```text
//!   any   = all { "OR" all }
//!   all   = part { [ "AND" ] part }
//!   part  = ( "-" | "NOT" ) part | "(" any ")" | FIELD operator value | word | "phrase"
//! ```

mod collection_context;
#[cfg(test)]
mod tests;
mod value;

use blockdb::unstable::collections::{Filter, Phrase, QUOTES, Target, WORDS_OPERATOR};
use blockdb::{Error, Object, Result, Value};

pub use self::value::word_hint;
use self::value::{hour_digit_count, is_iso_date, starts_with_digit};

/// The length of a typed query.
const QUERY_BYTES_MAX: usize = 4096;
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
pub trait QueryContext {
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
    fn needs_key_lookup(&self, key: &str, words: &Object) -> Result<bool>;
}

/// The meaning of a typed query.
#[derive(Clone, Debug, PartialEq)]
pub struct ParsedQuery {
    /// The records that were asked for.
    pub filter: Object,
    /// Sentences that may explain an empty result.
    pub hints: Vec<String>,
    /// Sentences to show with every result. A misspelt field in a negation or an alternative does not make it empty.
    pub warnings: Vec<String>,
}

/// Translates `text`. Returns `invalid_argument` if it is malformed, and `too_large` beyond a limit.
pub fn parse(text: &str, context: &dyn QueryContext) -> Result<ParsedQuery> {
    check_limit("the length of a query in bytes", text.len(), QUERY_BYTES_MAX)?;
    let hints = Vec::new();
    let unknown_field_hints = Vec::new();
    let warnings = Vec::new();
    let mut parser = Parser {
        rest: text,
        context,
        term_count: 0,
        open_parens: 0,
        last_term_had_field: false,
        hints,
        unknown_field_hints,
        warnings,
    };
    let filter = parser.parse_or(0)?;
    if !parser.rest.is_empty() {
        return Err(Error::invalid("the query has a ) without a (; put it into quotes to find it"));
    }
    Filter::parse(&filter)?;
    Ok(ParsedQuery {
        filter,
        hints: [parser.unknown_field_hints, parser.hints].concat(),
        warnings: parser.warnings,
    })
}

/// The filter for a word or a phrase in all texts. It also finds the record with this key, and the number that an
/// import makes of such an amount.
pub fn search_all_fields_filter(operand: &str, context: &dyn QueryContext) -> Result<Object> {
    let words = value::filter_for_spellings(operand, |it| single_field_object(WORDS_OPERATOR, it));
    let key = operand.trim_matches(QUOTES);
    let mut alternatives = vec![words];
    let mut numbers = value::possible_amounts(key);
    if let Some(digits) = value::strip_thousands_separators(key)
        && context.has_decimal_comma()?
    {
        numbers.extend(digits.parse().ok().map(Value::Int));
    }
    for number in numbers.iter().filter_map(Value::as_f64) {
        let digits = number.to_string();
        if number.fract() != 0.0 {
            alternatives
                .extend((digits != key).then(|| single_field_object(WORDS_OPERATOR, digits)));
            continue;
        }
        // The word 20 is also in dates and texts, which 20.00 must not find.
        let either_sign_condition =
            single_field_object("$in", Value::Array(vec![number.into(), (-number.abs()).into()]));
        let number_field_filters: Vec<Object> = context
            .number_fields()?
            .iter()
            .take(TERMS_MAX)
            .map(|field| single_field_object(field, either_sign_condition.clone()))
            .collect();
        if !number_field_filters.is_empty() {
            alternatives.push(join_filters(
                "$and",
                vec![
                    single_field_object(WORDS_OPERATOR, digits),
                    join_filters("$or", number_field_filters),
                ],
            ));
        }
    }
    let words = join_filters("$or", alternatives);
    Ok(match context.needs_key_lookup(key, &words)? {
        true => join_filters("$or", vec![words, single_field_object("$key", key)]),
        false => words,
    })
}

/// Whether a text begins with a field of the collection and an operator, as `customer:ada` does.
pub fn is_condition(text: &str, context: &dyn QueryContext) -> Result<bool> {
    let Some((field, value)) = text.split_once([':', '=', '<', '>']) else { return Ok(false) };
    Ok(is_possible_field_name(field)
        && !value.is_empty()
        && !text.contains(' ')
        && context.has_field(field)?)
}

/// Joins filters with `$and` or `$or`.
pub fn join_filters(operator: &str, filters: Vec<Object>) -> Object {
    match <[Object; 1]>::try_from(filters) {
        Ok([only]) => only,
        Err(filters) => single_field_object(
            operator,
            Value::Array(filters.into_iter().map(Value::Object).collect()),
        ),
    }
}

fn single_field_object(name: &str, value: impl Into<Value>) -> Object {
    Object::from_iter([(name, value.into())])
}

fn check_limit(what: &str, found: usize, limit: usize) -> Result<()> {
    if found > limit { Err(Error::too_large(what, found as u64, limit as u64)) } else { Ok(()) }
}

struct Parser<'t> {
    rest: &'t str,
    context: &'t dyn QueryContext,
    term_count: usize,
    open_parens: usize,
    /// Whether the last term has named a field. Then `or` and `and` are not meant as words.
    last_term_had_field: bool,
    hints: Vec<String>,
    /// The hints about names that are not fields. In a negation or an alternative, they move to `warnings`.
    unknown_field_hints: Vec<String>,
    warnings: Vec<String>,
}

impl<'t> Parser<'t> {
    fn parse_or(&mut self, depth: usize) -> Result<Object> {
        let hints_before = self.unknown_field_hints.len();
        let mut filters = vec![self.parse_and(depth)?];
        while self.take_keyword("OR") {
            filters.push(self.parse_and(depth)?);
            self.warnings.extend(self.unknown_field_hints.drain(hints_before..));
        }
        Ok(join_filters("$or", filters))
    }

    fn parse_and(&mut self, depth: usize) -> Result<Object> {
        let mut filters = vec![self.parse_unary(depth)?];
        while self.take_keyword("AND") || !self.is_at_conjunction_end() {
            filters.push(self.parse_unary(depth)?);
        }
        Ok(join_filters("$and", filters))
    }

    fn parse_unary(&mut self, depth: usize) -> Result<Object> {
        check_limit("the nesting of a query", depth, DEPTH_MAX)?;
        if self.is_at_conjunction_end() || self.is_at_keyword("AND") {
            return Err(Error::invalid(
                "the query is incomplete: a word is missing next to OR, AND, NOT or a parenthesis",
            ));
        }
        // `--force` is a word.
        let prevents_negation = |it: char| it == '-' || it.is_whitespace();
        let after_negation =
            self.rest.strip_prefix('-').filter(|rest| !rest.starts_with(prevents_negation));
        if let Some(amount) = after_negation
            .and_then(|it| it.split(' ').next())
            .filter(|it| !value::possible_amounts(it).is_empty())
        {
            self.warnings.push(format!(
                "-{amount} leaves out records with {amount}; to find the amount, omit the minus"
            ));
        }
        let after_negation = after_negation.or(self.condition_after_not()?);
        if after_negation.is_some() || self.take_keyword("NOT") {
            self.rest = after_negation.unwrap_or(self.rest);
            let hints_before = self.unknown_field_hints.len();
            let filter = self.parse_unary(depth + 1)?;
            self.warnings.extend(self.unknown_field_hints.drain(hints_before..));
            return Ok(single_field_object("$not", filter));
        }
        let Some(inner) = self.rest.strip_prefix('(') else { return self.parse_term() };
        (self.rest, self.open_parens) = (inner, self.open_parens + 1);
        let filter = self.parse_or(depth + 1)?;
        let unclosed_error = || Error::invalid("the query has a ( without a )");
        (self.rest, self.open_parens) =
            (self.rest.strip_prefix(')').ok_or_else(unclosed_error)?, self.open_parens - 1);
        Ok(filter)
    }

    /// The text after a `not` in lower case, if it begins with a condition on a field.
    fn condition_after_not(&self) -> Result<Option<&'t str>> {
        let Some(rest) = self.rest.strip_prefix("not ") else { return Ok(None) };
        let (name, _) = rest.split_once([':', '=', '!', '<', '>']).unwrap_or_default();
        let field = name.trim_matches([' ', '(']);
        Ok((is_possible_field_name(field) && self.context.has_field(field)?).then_some(rest))
    }

    fn is_at_conjunction_end(&mut self) -> bool {
        self.is_at_keyword("OR") || self.rest.is_empty() || self.rest.starts_with(')')
    }

    /// Also skips the spaces before the next part.
    fn is_at_keyword(&mut self, keyword: &str) -> bool {
        self.rest = self.rest.trim_start();
        let Some((word, after)) = self.rest.split_at_checked(keyword.len()) else { return false };
        // In `level:error not found`, it is a word.
        let ignores_case = self.last_term_had_field && keyword != "NOT";
        (word == keyword || ignores_case && word.eq_ignore_ascii_case(keyword))
            && after.chars().next().is_none_or(|it| it.is_whitespace() || it == '(')
    }

    fn take_keyword(&mut self, keyword: &str) -> bool {
        let is_present = self.is_at_keyword(keyword);
        self.rest = if is_present { &self.rest[keyword.len()..] } else { self.rest };
        is_present
    }

    /// The length of the next word. It ends at a space, a closing parenthesis or where `ends_word`, but not between quotes.
    fn word_len(&self, ends_word: impl Fn(&str) -> bool) -> usize {
        let mut is_quoted = false;
        let mut inner_parens = 0_usize;
        for (offset, character) in self.rest.char_indices() {
            is_quoted ^= QUOTES.contains(&character);
            match character {
                _ if is_quoted => {}
                '(' => inner_parens += 1,
                ')' if inner_parens > 0 => inner_parens -= 1,
                ')' if self.open_parens > 0 => return offset,
                _ if character.is_whitespace() || ends_word(&self.rest[offset..]) => return offset,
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
        (word, self.rest) = self.rest.split_at(self.word_len(|_| false));
        word.to_owned()
    }

    /// The length of the next word before an operator, or that of a column with spaces in its name.
    fn name_length(&self) -> Result<usize> {
        let word_len = self.word_len(|rest| operator_at(rest).is_some());
        let text_before_operator =
            self.rest.split_once([':', '=', '!', '<', '>']).unwrap_or_default().0.trim_end();
        let is_column = text_before_operator.len() > word_len
            && self.context.columns()?.iter().any(|it| it == text_before_operator);
        Ok(if is_column { text_before_operator.len() } else { word_len })
    }

    fn parse_term(&mut self) -> Result<Object> {
        self.term_count += 1;
        check_limit("the number of terms of a query", self.term_count, TERMS_MAX)?;
        let (name, after) = self.rest.split_at(self.name_length()?);
        let field = name.trim_matches(QUOTES);
        let has_space_before_operator = after.starts_with(char::is_whitespace);
        // In `user ::1`, the colon belongs to the next word.
        let operator =
            operator_at(after.trim_start()).filter(|it| !has_space_before_operator || it.0 != ":");
        if let Some((operator_symbol, operator)) =
            operator.filter(|_| is_possible_field_name(field))
        {
            let value = &after.trim_start()[operator_symbol.len()..];
            let is_record_attribute = Target::parse(field).is_ok_and(|it| it.field().is_none());
            if is_record_attribute || self.context.has_field(field)? {
                self.rest = value.trim_start();
                self.last_term_had_field = true;
                return self.parse_condition(field, operator_symbol, operator);
            }
            let unknown_field_message = format!("no record has a field {field:?}");
            if has_space_before_operator && value.starts_with(char::is_whitespace) {
                return Err(Error::invalid(format!(
                    "{unknown_field_message}; to find a text, put it into quotes"
                )));
            }
            self.unknown_field_hints.push(format!(
                "{unknown_field_message}, so \"{field}{operator_symbol}\" was searched as a text"
            ));
        }
        let word = self.take_word();
        if Phrase::parse_all(&word).is_empty() {
            return Err(Error::invalid(format!("{word:?} has no letters or digits to search for")));
        }
        let separate_term_hint =
            || format!("{word} was searched in all fields, as a term of its own");
        self.hints
            .extend(word_hint(&word).or_else(|| self.last_term_had_field.then(separate_term_hint)));
        self.last_term_had_field = false;
        search_all_fields_filter(&word, self.context)
    }

    fn parse_condition(
        &mut self,
        field: &str,
        operator_symbol: &str,
        mut operator: &'static str,
    ) -> Result<Object> {
        // `status:>=400`, but not `tag:<b>`.
        let is_range = |(operator_symbol, _): &(&str, &str)| {
            operator_symbol.starts_with(['<', '>'])
                && starts_with_digit(self.rest[operator_symbol.len()..].trim_start_matches('-'))
        };
        if let Some(range) =
            operator_at(self.rest).filter(|it| operator_symbol == ":" && is_range(it))
        {
            (self.rest, operator) = (&self.rest[range.0.len()..], range.1);
        }
        let mut word = self.take_word();
        let after = self.rest.trim_start();
        if let Some(hour_digits) = hour_digit_count(after).filter(|_| is_iso_date(&word)) {
            self.rest = after;
            word = format!("{word}T{}{}", "0".repeat(2 - hour_digits), self.take_word());
        }
        if word.is_empty() || word.starts_with('(') {
            return Err(Error::invalid(format!(
                "{field}{operator_symbol} needs one value; for several, write ({field}{operator_symbol}a OR {field}{operator_symbol}b)"
            )));
        }
        if word.starts_with(['[', '{']) && after.starts_with("TO ") {
            return Err(Error::invalid(format!("write a range as {field}>=a {field}<=b")));
        }
        if operator != "$regex" && operator != "$not" && value::starts_with_operator(&word) {
            return Err(Error::invalid(format!(
                "{field}{operator_symbol}{word} has an unknown operator; use : = != > >= < <= =~ or !~, or put the value into quotes"
            )));
        }
        if let Some(period) = value::period_filter(field, operator, &word)
            && self.context.is_event_time(field)?
        {
            return Ok(period);
        }
        if let Some(digits) = value::strip_thousands_separators(&word)
            && self.context.has_decimal_comma()?
            && self.context.number_fields()?.iter().any(|it| it == field)
        {
            self.warnings.push(format!(
                "{word} was read as {digits}, because the files have decimal commas"
            ));
            word = digits;
        }
        self.hints.extend(value::condition_hint(field, operator, &word));
        value::condition_filter(field, operator, &word)
    }
}

fn operator_at(text: &str) -> Option<(&'static str, &'static str)> {
    OPERATORS.into_iter().find(|it| text.starts_with(it.0))
}

/// Whether a text can be meant as a field. Times and addresses are not worth a search for one.
fn is_possible_field_name(text: &str) -> bool {
    text.contains(char::is_alphabetic) && Target::parse(text).is_ok()
}
