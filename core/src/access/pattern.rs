//! Patterns of collection names: one name, a prefix such as `acme.*`, or `*` for all.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::collection::name::{is_reserved_name, validate_collection_name};
use crate::error::{Error, Result};

/// Selects the collections of a right. `*` does not include the database's own collections, whose names begin with
/// `_`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct CollectionPattern(String);

impl CollectionPattern {
    /// Parses a pattern.
    pub fn parse(text: &str) -> Result<CollectionPattern> {
        let name = text.strip_suffix('*').unwrap_or(text);
        if text != "*" {
            validate_collection_name(name).map_err(|error| {
                Error::invalid(format!(
                    "invalid pattern {text:?}: {}; use a collection name, a prefix like acme.*, or *",
                    error.detail()
                ))
            })?;
        }
        Ok(CollectionPattern(text.to_owned()))
    }

    /// All collections.
    pub fn all() -> CollectionPattern {
        CollectionPattern("*".to_owned())
    }

    /// All collections whose names begin with `prefix`.
    pub fn with_prefix(prefix: &str) -> Result<CollectionPattern> {
        CollectionPattern::parse(&format!("{prefix}*"))
    }

    /// Whether this is `*`.
    pub fn matches_all_collections(&self) -> bool {
        self.0 == "*"
    }

    /// The prefix, if this is not a single name.
    pub fn prefix(&self) -> Option<&str> {
        self.0.strip_suffix('*')
    }

    /// Whether the collection `name` matches.
    pub fn matches_name(&self, name: &str) -> bool {
        match self.prefix() {
            Some(prefix) => name.starts_with(prefix) && !is_reserved_name(name),
            None => self.0 == name,
        }
    }

    /// Returns the pattern of all names that match both patterns, or `None` if there are none.
    pub fn intersect(&self, other: &CollectionPattern) -> Option<CollectionPattern> {
        let contains = |outer: &CollectionPattern, inner: &CollectionPattern| match outer.prefix() {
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

impl fmt::Display for CollectionPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<String> for CollectionPattern {
    type Error = String;

    fn try_from(text: String) -> Result<CollectionPattern, String> {
        CollectionPattern::parse(&text).map_err(|error| error.detail().to_owned())
    }
}

impl From<CollectionPattern> for String {
    fn from(pattern: CollectionPattern) -> String {
        pattern.0
    }
}

/// Refuses an empty list of collections. A program may have computed it, and must not get all collections instead of none.
pub(crate) fn check_not_empty<T>(patterns: Option<&[T]>) -> Result<()> {
    match patterns {
        Some([]) => Err(Error::invalid(
            "the list of collections in `on` is empty; name at least one, or \"*\" for all",
        )),
        _ => Ok(()),
    }
}

/// Reads a list of collections that is present. It refuses null, which some languages send for an empty list.
pub(crate) fn deserialize_list<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> std::result::Result<Option<Vec<T>>, D::Error> {
    let patterns = Option::<Vec<T>>::deserialize(deserializer)?.unwrap_or_default();
    check_not_empty(Some(&patterns)).map_err(|error| serde::de::Error::custom(error.detail()))?;
    Ok(Some(patterns))
}
