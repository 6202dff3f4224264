//! JSON as PostgreSQL's type `jsonb` sees it: numbers are exact, and the order of fields and the spaces have no meaning.

use std::collections::HashMap;
use std::fmt;

use serde_json::value::RawValue;

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::limits::JSON_DEPTH_MAX;
use crate::values::Numeric;

pub enum JsonNode {
    Null,
    Text(String),
    Number(Numeric),
    Boolean(bool),
    Array(Vec<JsonNode>),
    /// Shorter names are first.
    Object(Vec<(String, JsonNode)>),
}

fn map_json_error<T>(outcome: serde_json::Result<T>) -> SqlResult<T> {
    outcome.map_err(|error| {
        let message = format!("a text is not JSON: {error}; a string in JSON needs double quotes");
        SqlError::new(sqlstate::INVALID_TEXT, message)
    })
}

/// The texts of the fields, if `json` is an object. They are not parsed, so one field of a large document is read quickly.
pub fn raw_fields(json: &str) -> SqlResult<Option<HashMap<String, &RawValue>>> {
    match json.trim_ascii_start().starts_with('{') {
        true => map_json_error(serde_json::from_str(json)),
        false => map_json_error(serde_json::from_str::<&RawValue>(json)).map(|_| None),
    }
}

/// The texts of the elements, if `json` is an array.
pub fn raw_elements(json: &str) -> SqlResult<Option<Vec<&RawValue>>> {
    match json.trim_ascii_start().starts_with('[') {
        true => map_json_error(serde_json::from_str(json)),
        false => map_json_error(serde_json::from_str::<&RawValue>(json)).map(|_| None),
    }
}

impl JsonNode {
    pub fn parse(json: &str) -> SqlResult<JsonNode> {
        JsonNode::parse_at_depth(map_json_error(serde_json::from_str(json))?, 0)
    }

    fn parse_at_depth(json: &RawValue, level: usize) -> SqlResult<JsonNode> {
        if level > JSON_DEPTH_MAX {
            let message = format!("JSON is limited to {JSON_DEPTH_MAX} levels");
            return Err(SqlError::new(sqlstate::TOO_COMPLEX, message));
        }
        let (json, parse_child) =
            (json.get(), |json: &RawValue| JsonNode::parse_at_depth(json, level + 1));
        Ok(match json.as_bytes().first() {
            Some(b'n') => JsonNode::Null,
            Some(b't' | b'f') => JsonNode::Boolean(json == "true"),
            Some(b'"') => JsonNode::Text(map_json_error(serde_json::from_str(json))?),
            Some(b'[') => JsonNode::Array(
                raw_elements(json)?
                    .into_iter()
                    .flatten()
                    .map(parse_child)
                    .collect::<SqlResult<_>>()?,
            ),
            Some(b'{') => {
                let members = raw_fields(json)?
                    .into_iter()
                    .flatten()
                    .map(|(name, it)| Ok((name, parse_child(it)?)));
                let mut members: Vec<(String, JsonNode)> = members.collect::<SqlResult<_>>()?;
                members.sort_by(|(a, _), (b, _)| (a.len(), a).cmp(&(b.len(), b)));
                JsonNode::Object(members)
            }
            _ => JsonNode::Number(Numeric::parse(json)?),
        })
    }

    /// The result of `jsonb_typeof`.
    pub fn type_name(&self) -> &'static str {
        match self {
            JsonNode::Null => "null",
            JsonNode::Text(_) => "string",
            JsonNode::Number(_) => "number",
            JsonNode::Boolean(_) => "boolean",
            JsonNode::Array(_) => "array",
            JsonNode::Object(_) => "object",
        }
    }

    /// The operator `@>`. Only at the top, an array contains a value that is not in an array itself.
    pub fn contains(&self, other: &JsonNode) -> bool {
        match (self, other) {
            (JsonNode::Array(_), JsonNode::Array(_) | JsonNode::Object(_)) => {
                self.contains_nested(other)
            }
            (JsonNode::Array(members), _) => members.iter().any(|it| it.contains_nested(other)),
            _ => self.contains_nested(other),
        }
    }

    fn contains_nested(&self, other: &JsonNode) -> bool {
        match (self, other) {
            (JsonNode::Null, JsonNode::Null) => true,
            (JsonNode::Text(a), JsonNode::Text(b)) => a == b,
            (JsonNode::Number(a), JsonNode::Number(b)) => a.minus(b).signum() == 0,
            (JsonNode::Boolean(a), JsonNode::Boolean(b)) => a == b,
            (JsonNode::Array(members), JsonNode::Array(needle)) => {
                needle.iter().all(|needle| members.iter().any(|it| it.contains_nested(needle)))
            }
            (JsonNode::Object(members), JsonNode::Object(needle)) => {
                needle.iter().all(|(name, needle)| {
                    members
                        .iter()
                        .any(|(field_name, it)| field_name == name && it.contains_nested(needle))
                })
            }
            _ => false,
        }
    }

    /// The operator `?`: whether this is the name of a field, an element, or the string itself.
    pub fn has_key(&self, name: &str) -> bool {
        match self {
            JsonNode::Object(members) => members.iter().any(|(field_name, _)| field_name == name),
            _ => self.contains(&JsonNode::Text(name.to_owned())),
        }
    }
}

impl fmt::Display for JsonNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |text: &str| serde_json::Value::from(text);
        match self {
            JsonNode::Null => f.write_str("null"),
            JsonNode::Text(text) => write!(f, "{}", quoted(text)),
            JsonNode::Number(number) => write!(f, "{number}"),
            JsonNode::Boolean(flag) => write!(f, "{flag}"),
            JsonNode::Array(members) => {
                write!(
                    f,
                    "[{}]",
                    members.iter().map(JsonNode::to_string).collect::<Vec<_>>().join(", ")
                )
            }
            JsonNode::Object(members) => {
                let members =
                    members.iter().map(|(name, value)| format!("{}: {value}", quoted(name)));
                write!(f, "{{{}}}", members.collect::<Vec<_>>().join(", "))
            }
        }
    }
}
