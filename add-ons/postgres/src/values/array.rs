//! Reads the text of an array, such as `{{1,NULL},{"a \"b\"",c}}`. The format:
//! <https://www.postgresql.org/docs/current/arrays.html#ARRAYS-IO>.

use blockdb::Value;

use super::ValueKind;

/// PostgreSQL's `MAXDIM`.
const DIMENSIONS_MAX: usize = 6;

/// `None` if the text is malformed.
pub(super) fn parse(text: &str, element: &ValueKind, delimiter: u8) -> Option<Value> {
    let mut parser =
        ArrayParser { rest: text, element_kind: element, delimiter: char::from(delimiter) };
    parser.parse_array(1).filter(|_| parser.rest.is_empty())
}

struct ArrayParser<'a> {
    rest: &'a str,
    element_kind: &'a ValueKind,
    delimiter: char,
}

impl ArrayParser<'_> {
    fn consume(&mut self, expected: char) -> bool {
        self.rest.strip_prefix(expected).map(|rest| self.rest = rest).is_some()
    }

    fn parse_array(&mut self, dimension: usize) -> Option<Value> {
        if dimension > DIMENSIONS_MAX || !self.consume('{') {
            return None;
        }
        let mut items = Vec::new();
        while !self.consume('}') {
            if !items.is_empty() && !self.consume(self.delimiter) {
                return None;
            }
            items.push(match self.rest.chars().next()? {
                '{' => self.parse_array(dimension + 1)?,
                '"' => self.parse_quoted()?,
                _ => self.parse_unquoted()?,
            });
        }
        Some(Value::Array(items))
    }

    fn parse_quoted(&mut self) -> Option<Value> {
        let mut characters = self.rest[1..].chars();
        let mut text = String::new();
        loop {
            match characters.next()? {
                '"' => break,
                '\\' => text.push(characters.next()?),
                other => text.push(other),
            }
        }
        self.rest = characters.as_str();
        self.element_kind.parse_text(&text)
    }

    fn parse_unquoted(&mut self) -> Option<Value> {
        let (text, rest) = self.rest.split_at(self.rest.find([self.delimiter, '}'])?);
        self.rest = rest;
        if text == "NULL" { Some(Value::Null) } else { self.element_kind.parse_text(text) }
    }
}
