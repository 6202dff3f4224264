//! Patterns of collection names: one name, a prefix such as `acme.*`, or `*` for all.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::collection::name::{is_reserved, validate_name};
use crate::error::{Error, Result};

/// Selects the collections of a right. `*` does not include the database's own collections, whose names begin with
/// `_`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Pattern(String);

impl Pattern {
    /// Parses a pattern.
    pub fn parse(text: &str) -> Result<Pattern> {
        let name = text.strip_suffix('*').unwrap_or(text);
        if text != "*" {
            validate_name(name).map_err(|error| {
                Error::invalid(format!(
                    "invalid pattern {text:?}: {}; use a collection name, a prefix like acme.*, or *",
                    error.detail()
                ))
            })?;
        }
        Ok(Pattern(text.to_owned()))
    }

    /// All collections.
    pub fn all() -> Pattern {
        Pattern("*".to_owned())
    }

    /// All collections whose names begin with `prefix`.
    pub fn with_prefix(prefix: &str) -> Result<Pattern> {
        Pattern::parse(&format!("{prefix}*"))
    }

    /// Whether this is `*`.
    pub fn is_all(&self) -> bool {
        self.0 == "*"
    }

    /// The prefix, if this is not a single name.
    pub fn prefix(&self) -> Option<&str> {
        self.0.strip_suffix('*')
    }

    /// Whether the collection `name` matches.
    pub fn covers(&self, name: &str) -> bool {
        match self.prefix() {
            Some(prefix) => name.starts_with(prefix) && !is_reserved(name),
            None => self.0 == name,
        }
    }

    /// Returns the pattern of all names that match both patterns, or `None` if there are none.
    pub fn and(&self, other: &Pattern) -> Option<Pattern> {
        let contains = |outer: &Pattern, inner: &Pattern| match outer.prefix() {
            Some(prefix) => inner.0.trim_end_matches('*').starts_with(prefix),
            None => outer == inner,
        };
        match () {
            () if contains(self, other) => Some(other.clone()),
            () if contains(other, self) => Some(self.clone()),
            () => None,
        }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<String> for Pattern {
    type Error = String;

    fn try_from(text: String) -> Result<Pattern, String> {
        Pattern::parse(&text).map_err(|error| error.detail().to_owned())
    }
}

impl From<Pattern> for String {
    fn from(pattern: Pattern) -> String {
        pattern.0
    }
}
