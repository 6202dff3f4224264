//! JSON as PostgreSQL's type `jsonb` sees it: numbers are exact, and the order of fields and the spaces have no meaning.

use std::collections::HashMap;
use std::fmt;

use serde_json::value::RawValue;

use crate::failure::{Failure, Outcome, state};
use crate::limits::JSON_LEVELS_MAX;
use crate::values::Numeric;

pub enum Node {
    Null,
    Text(String),
    Number(Numeric),
    Boolean(bool),
    Array(Vec<Node>),
    /// Shorter names are first.
    Object(Vec<(String, Node)>),
}

fn parsed<T>(outcome: serde_json::Result<T>) -> Outcome<T> {
    outcome.map_err(|error| {
        let message = format!("a text is not JSON: {error}; a string in JSON needs double quotes");
        Failure::new(state::INVALID_TEXT, message)
    })
}

/// The texts of the fields, if `json` is an object. They are not parsed, so one field of a large document is read quickly.
pub fn fields(json: &str) -> Outcome<Option<HashMap<String, &RawValue>>> {
    match json.trim_ascii_start().starts_with('{') {
        true => parsed(serde_json::from_str(json)),
        false => parsed(serde_json::from_str::<&RawValue>(json)).map(|_| None),
    }
}

/// The texts of the elements, if `json` is an array.
pub fn elements(json: &str) -> Outcome<Option<Vec<&RawValue>>> {
    match json.trim_ascii_start().starts_with('[') {
        true => parsed(serde_json::from_str(json)),
        false => parsed(serde_json::from_str::<&RawValue>(json)).map(|_| None),
    }
}

impl Node {
    pub fn parse(json: &str) -> Outcome<Node> {
        Node::parse_at(parsed(serde_json::from_str(json))?, 0)
    }

    fn parse_at(json: &RawValue, level: usize) -> Outcome<Node> {
        if level > JSON_LEVELS_MAX {
            let message = format!("JSON is limited to {JSON_LEVELS_MAX} levels");
            return Err(Failure::new(state::TOO_COMPLEX, message));
        }
        let (json, inner) = (json.get(), |json: &RawValue| Node::parse_at(json, level + 1));
        Ok(match json.as_bytes().first() {
            Some(b'n') => Node::Null,
            Some(b't' | b'f') => Node::Boolean(json == "true"),
            Some(b'"') => Node::Text(parsed(serde_json::from_str(json))?),
            Some(b'[') => Node::Array(
                elements(json)?.into_iter().flatten().map(inner).collect::<Outcome<_>>()?,
            ),
            Some(b'{') => {
                let all =
                    fields(json)?.into_iter().flatten().map(|(name, it)| Ok((name, inner(it)?)));
                let mut all: Vec<(String, Node)> = all.collect::<Outcome<_>>()?;
                all.sort_by(|(a, _), (b, _)| (a.len(), a).cmp(&(b.len(), b)));
                Node::Object(all)
            }
            _ => Node::Number(Numeric::parse(json)?),
        })
    }

    /// The result of `jsonb_typeof`.
    pub fn type_name(&self) -> &'static str {
        match self {
            Node::Null => "null",
            Node::Text(_) => "string",
            Node::Number(_) => "number",
            Node::Boolean(_) => "boolean",
            Node::Array(_) => "array",
            Node::Object(_) => "object",
        }
    }

    /// The operator `@>`. Only at the top, an array contains a value that is not in an array itself.
    pub fn contains(&self, other: &Node) -> bool {
        match (self, other) {
            (Node::Array(_), Node::Array(_) | Node::Object(_)) => self.includes(other),
            (Node::Array(all), _) => all.iter().any(|it| it.includes(other)),
            _ => self.includes(other),
        }
    }

    fn includes(&self, other: &Node) -> bool {
        match (self, other) {
            (Node::Null, Node::Null) => true,
            (Node::Text(a), Node::Text(b)) => a == b,
            (Node::Number(a), Node::Number(b)) => a.minus(b).signum() == 0,
            (Node::Boolean(a), Node::Boolean(b)) => a == b,
            (Node::Array(all), Node::Array(wanted)) => {
                wanted.iter().all(|wanted| all.iter().any(|it| it.includes(wanted)))
            }
            (Node::Object(all), Node::Object(wanted)) => wanted.iter().all(|(name, wanted)| {
                all.iter().any(|(own, it)| own == name && it.includes(wanted))
            }),
            _ => false,
        }
    }

    /// The operator `?`: whether this is the name of a field, an element, or the string itself.
    pub fn has(&self, name: &str) -> bool {
        match self {
            Node::Object(all) => all.iter().any(|(own, _)| own == name),
            _ => self.contains(&Node::Text(name.to_owned())),
        }
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |text: &str| serde_json::Value::from(text);
        match self {
            Node::Null => f.write_str("null"),
            Node::Text(text) => write!(f, "{}", quoted(text)),
            Node::Number(number) => write!(f, "{number}"),
            Node::Boolean(flag) => write!(f, "{flag}"),
            Node::Array(all) => {
                write!(f, "[{}]", all.iter().map(Node::to_string).collect::<Vec<_>>().join(", "))
            }
            Node::Object(all) => {
                let all = all.iter().map(|(name, value)| format!("{}: {value}", quoted(name)));
                write!(f, "{{{}}}", all.collect::<Vec<_>>().join(", "))
            }
        }
    }
}
