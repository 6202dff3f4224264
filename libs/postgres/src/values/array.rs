//! Reads the text of an array, such as `{{1,NULL},{"a \"b\"",c}}`. The format:
//! <https://www.postgresql.org/docs/current/arrays.html#ARRAYS-IO>.

use blockdb::Value;

use super::Kind;

/// PostgreSQL's `MAXDIM`.
const DIMENSIONS_MAX: usize = 6;

/// `None` if the text is malformed.
pub(super) fn read(text: &str, element: &Kind, delimiter: u8) -> Option<Value> {
    let mut reader = Reader { rest: text, element, delimiter: char::from(delimiter) };
    reader.array(1).filter(|_| reader.rest.is_empty())
}

struct Reader<'a> {
    rest: &'a str,
    element: &'a Kind,
    delimiter: char,
}

impl Reader<'_> {
    fn take(&mut self, expected: char) -> bool {
        self.rest.strip_prefix(expected).map(|rest| self.rest = rest).is_some()
    }

    fn array(&mut self, dimension: usize) -> Option<Value> {
        if dimension > DIMENSIONS_MAX || !self.take('{') {
            return None;
        }
        let mut items = Vec::new();
        while !self.take('}') {
            if !items.is_empty() && !self.take(self.delimiter) {
                return None;
            }
            items.push(match self.rest.chars().next()? {
                '{' => self.array(dimension + 1)?,
                '"' => self.quoted()?,
                _ => self.bare()?,
            });
        }
        Some(Value::Array(items))
    }

    fn quoted(&mut self) -> Option<Value> {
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
        self.element.read(&text)
    }

    fn bare(&mut self) -> Option<Value> {
        let (text, rest) = self.rest.split_at(self.rest.find([self.delimiter, '}'])?);
        self.rest = rest;
        if text == "NULL" { Some(Value::Null) } else { self.element.read(text) }
    }
}
