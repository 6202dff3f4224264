//! Names in filters, sorts, projections and indexes: a dotted path into the document, or one of the
//! record's own values, such as `$key` and `$time`. `reached.rs` finds the values at a path.

use std::fmt;

use crate::error::{Error, Result, check_limit};
use crate::limits::{DOCUMENT_DEPTH_MAX, FIELD_PATH_BYTES_MAX};

/// A dotted path to a field of a document, such as `size` or `address.city`.
///
/// A path cannot name a field whose name is empty, contains a dot, or starts with `$` at the top
/// level of the document.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct FieldPath(String);

impl FieldPath {
    /// Parses a path. Returns `invalid_argument` if it is malformed.
    pub fn parse(text: &str) -> Result<Self> {
        check_limit("the length of a field path in bytes", text.len(), FIELD_PATH_BYTES_MAX)?;
        if text.starts_with('$') {
            return Err(Error::invalid(format!(
                "{text:?} is not a field of a document: names that begin with $ are operators, or \
                 the record's own values $key, $seq, $time, $actor, $revision and $transaction"
            )));
        }
        if text.split('.').any(str::is_empty) {
            return Err(Error::invalid(format!(
                "invalid field path {text:?}: use field names separated by dots"
            )));
        }
        if text.split('.').nth(DOCUMENT_DEPTH_MAX).is_some() {
            let found = text.split('.').count() as u64;
            let limit = "the length of a field path in names";
            return Err(Error::too_large(limit, found, DOCUMENT_DEPTH_MAX as u64));
        }
        Ok(FieldPath(text.to_owned()))
    }

    /// Whether the path has several names. Only such a path can lead through an array.
    pub fn is_nested(&self) -> bool {
        self.0.contains('.')
    }

    /// The field names, outermost first.
    pub fn names(&self) -> impl Iterator<Item = &str> + Clone {
        self.0.split('.')
    }

    /// The path as written.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether this path equals `other` or leads through it. If `other` is missing, so is this
    /// path.
    pub(crate) fn is_or_passes(&self, other: &FieldPath) -> bool {
        let rest = self.0.strip_prefix(other.as_str());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    }
}

impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The value that a condition or a sort uses.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Target {
    /// `$key`: the record's key, a string.
    Key,
    /// `$seq`: the record's sequence number, an integer.
    Seq,
    /// `$time`: the record's commit time, a timestamp.
    Time,
    /// `$actor`: the principal that wrote the record, a string. Null without authentication.
    Actor,
    /// `$revision`: the record's revision, an integer from 1.
    Revision,
    /// `$transaction`: the id of the transaction that wrote the record, a string. Null for other writes.
    Transaction,
    /// A field of the document.
    Field(FieldPath),
}

impl Target {
    /// Parses a name. Returns `invalid_argument` if it is malformed.
    pub fn parse(text: &str) -> Result<Self> {
        match text {
            "$key" => Ok(Target::Key),
            "$seq" => Ok(Target::Seq),
            "$time" => Ok(Target::Time),
            "$actor" => Ok(Target::Actor),
            "$revision" => Ok(Target::Revision),
            "$transaction" => Ok(Target::Transaction),
            _ => FieldPath::parse(text).map(Target::Field),
        }
    }

    /// The name as written.
    pub fn as_str(&self) -> &str {
        match self {
            Target::Key => "$key",
            Target::Seq => "$seq",
            Target::Time => "$time",
            Target::Actor => "$actor",
            Target::Revision => "$revision",
            Target::Transaction => "$transaction",
            Target::Field(path) => path.as_str(),
        }
    }

    /// Whether every record has a value other than null.
    pub fn is_always_there(&self) -> bool {
        matches!(self, Target::Key | Target::Seq | Target::Time | Target::Revision)
    }

    /// The path; `None` if it is not a field of the document.
    pub fn field(&self) -> Option<&FieldPath> {
        if let Target::Field(path) = self { Some(path) } else { None }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_path_is_refused_with_its_text() {
        for path in ["", ".", "a.", ".a", "a..b", "$", "$id", "$key.x", "$gt"] {
            let error = Target::parse(path).unwrap_err();
            assert!(error.detail().contains(&format!("{path:?}")), "{error}");
        }
        assert!(FieldPath::parse("$key").is_err(), "an index has no field $key");
        assert!(FieldPath::parse(&vec!["a"; 101].join(".")).is_err());
        assert!(FieldPath::parse(&"a".repeat(1025)).is_err());
        assert!(FieldPath::parse("a.$b").is_ok());
    }

    #[test]
    fn a_path_matches_itself_and_its_parent_paths() {
        let path = |text: &str| FieldPath::parse(text).unwrap();
        assert!(path("a.b").is_or_passes(&path("a")));
        assert!(path("a.b").is_or_passes(&path("a.b")));
        assert!(!path("ab").is_or_passes(&path("a")));
        assert!(!path("a").is_or_passes(&path("a.b")));
    }
}
