//! The rules for collection names: 1 to 128 characters of `A-Z a-z 0-9 . _ -`, starting with a
//! letter or digit. Such names need no quoting in URLs, checkpoint origins and shell commands.

use crate::error::{Error, Result};
use crate::limits::COLLECTION_NAME_BYTES_MAX;

/// The collection with the names of writes.
pub const NAMES_COLLECTION: &str = "_requests";

/// Returns `invalid_argument` for an invalid name. Names that start with `_` are reserved for the
/// engine.
pub fn validate_collection_name(name: &str) -> Result<()> {
    validate_object_name("collection", name)
}

/// [`validate_collection_name`] for another `kind` of object, which the error names.
pub(crate) fn validate_object_name(kind: &str, name: &str) -> Result<()> {
    let problem = if name.is_empty() {
        "is empty".to_owned()
    } else if name.len() > COLLECTION_NAME_BYTES_MAX {
        format!("has {} bytes, the limit is {COLLECTION_NAME_BYTES_MAX}", name.len())
    } else if !name.as_bytes()[0].is_ascii_alphanumeric() {
        "must begin with a letter or digit".to_owned()
    } else if let Some(invalid_char) =
        name.chars().find(|c| !(c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-')))
    {
        format!("contains {invalid_char:?}; allowed are A-Z a-z 0-9 . _ -")
    } else {
        return Ok(());
    };
    Err(Error::invalid(format!("{kind} name {name:?} {problem}")))
}

/// Whether a name is reserved for the engine. Users can read such collections, but only the engine
/// writes to them.
pub fn is_reserved_name(name: &str) -> bool {
    name.starts_with('_')
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn names_are_refused_with_the_reason() {
        for good in ["a", "9", "acme.events", "A_b-c.0", &"x".repeat(128)] {
            validate_collection_name(good).unwrap();
        }
        for (bad, reason) in
            [("", "empty"), ("_system", "begin"), (".a", "begin"), ("a/b", "'/'"), ("ä", "begin")]
        {
            let error = validate_collection_name(bad).unwrap_err();
            assert!(error.detail().contains(reason), "{bad}: {error}");
        }
        assert!(validate_collection_name(&"x".repeat(129)).is_err());
    }
}
