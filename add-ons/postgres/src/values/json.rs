//! Reads JSON that PostgreSQL has validated. `serde_json` would round numbers and drop repeated names.
//!
//! A number that no integer or float holds exactly becomes decimal text. The caller keeps the whole
//! value as text if it has a repeated name, a name that documents reserve, half a surrogate pair or
//! too many levels. It also does so for a sole `null`, which differs from the NULL of SQL.

use blockdb::{Object, Value};

/// Documents have up to 100 levels. The rest is for the row, and for arrays of JSON.
const DEPTH_MAX: usize = 64;
const RESERVED_NAMES: [&str; 2] = ["$binary", "$timestamp"];

/// `None` if a document cannot hold the value.
pub(super) fn parse(text: &str) -> Option<Value> {
    let mut parser = JsonParser { rest: text };
    parser.parse_value(0).filter(|value| !value.is_null() && parser.rest.trim_ascii().is_empty())
}

struct JsonParser<'a> {
    rest: &'a str,
}

impl JsonParser<'_> {
    fn consume(&mut self, expected: char) -> bool {
        self.rest = self.rest.trim_ascii_start();
        self.rest.strip_prefix(expected).map(|rest| self.rest = rest).is_some()
    }

    /// `depth` is the number of arrays and objects around the value.
    fn parse_value(&mut self, depth: usize) -> Option<Value> {
        if self.consume('[') {
            return self
                .parse_items(']', depth, |parser| parser.parse_value(depth + 1))
                .map(Value::Array);
        }
        if self.consume('{') {
            let fields = self.parse_items('}', depth, |parser| parser.parse_field(depth + 1))?;
            let count = fields.len();
            let object: Object = fields.into_iter().collect();
            return (object.len() == count).then_some(Value::Object(object));
        }
        if self.rest.starts_with('"') {
            return self.parse_string().map(Value::String);
        }
        let end = self.rest.find([',', ']', '}']).unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(end);
        self.rest = rest;
        match word.trim_ascii_end() {
            "null" => Some(Value::Null),
            "true" => Some(Value::Bool(true)),
            "false" => Some(Value::Bool(false)),
            digits => parse_number(digits),
        }
    }

    fn parse_items<T>(
        &mut self,
        end: char,
        depth: usize,
        item: impl Fn(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        if depth == DEPTH_MAX {
            return None;
        }
        let mut items = Vec::new();
        while !self.consume(end) {
            if !items.is_empty() && !self.consume(',') {
                return None;
            }
            items.push(item(self)?);
        }
        Some(items)
    }

    fn parse_field(&mut self, depth: usize) -> Option<(String, Value)> {
        let name = self.parse_string()?;
        if RESERVED_NAMES.contains(&name.as_str()) || !self.consume(':') {
            return None;
        }
        Some((name, self.parse_value(depth)?))
    }

    fn parse_string(&mut self) -> Option<String> {
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter();
        let string = strings.next()?.ok()?;
        self.rest = &self.rest[strings.byte_offset()..];
        Some(string)
    }
}

fn parse_number(text: &str) -> Option<Value> {
    if let Ok(integer) = text.parse() {
        return Some(Value::Int(integer));
    }
    // A float counts as the shortest decimal that it prints as.
    let float: f64 = text.parse().ok()?;
    let is_exact = text.contains(['.', 'e', 'E'])
        && float.is_finite()
        && significant_digits(text) == significant_digits(&format!("{float:e}"));
    Some(if is_exact { Value::Float(float) } else { Value::String(text.to_owned()) })
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split_once(['e', 'E']).map_or(number, |(mantissa, _)| mantissa);
    mantissa.trim_matches(['-', '0', '.']).replace('.', "")
}
