//! The key field of an import: extracts the key from each document. If the field is missing in all documents, finds
//! the likely reason.

use blockdb::{Document, Error, Object, Result, Value};

use crate::option_names::RECORDS_AT_OPTION;
use crate::suggestions::{is_similar_field_name, matching_paths, quoted_list};

/// An import stops after this many documents without the key field, if no document had it.
const DOCUMENTS_WITHOUT_KEY_MAX: u64 = 1000;

/// The field that contains the key, and whether any document has it.
#[derive(Debug, Default)]
pub struct KeyExtractor {
    field_name: Option<String>,
    is_found: bool,
    missing_count: u64,
    advice: String,
}

impl KeyExtractor {
    /// Takes keys from the field `name`. With `None`, the engine generates them.
    pub fn new(name: Option<String>) -> Self {
        KeyExtractor { field_name: name, ..KeyExtractor::default() }
    }

    /// The name of the field.
    pub fn field_name(&self) -> Option<&str> {
        self.field_name.as_deref()
    }

    /// The key of `document`. Returns `None` if the field is missing in it, or if there is no key field.
    pub fn key(&self, document: &Document) -> Result<Option<String>> {
        let Some(field) = &self.field_name else { return Ok(None) };
        match document.get(field)? {
            None => Ok(None),
            Some(Value::String(key)) => Ok(Some(key)),
            Some(Value::Int(number)) => Ok(Some(number.to_string())),
            Some(other) => Err(Error::invalid(format!(
                "key field {field:?} contains {}; a key must be a string or an integer",
                other.type_name()
            ))),
        }
    }

    /// Whether no document was read yet.
    pub fn has_seen_no_documents(&self) -> bool {
        !self.is_found && self.missing_count == 0
    }

    /// Records that a document has the field.
    pub fn mark_field_found(&mut self) {
        self.is_found = true;
    }

    /// Records that `document` lacks the field, and returns the error for this document.
    pub fn record_missing(&mut self, document: &Document) -> Error {
        let field = self.field_name.as_deref().unwrap_or_default();
        if self.missing_count == 0 && !self.is_found {
            self.advice = missing_field_advice(field, &document.to_object());
        }
        self.missing_count += 1;
        Error::invalid(format!("the key field {field:?} is missing"))
    }

    /// Whether all documents read so far lack the field, and there was at least one.
    pub fn is_missing_in_all(&self) -> bool {
        self.missing_count > 0 && !self.is_found
    }

    /// The error for an input whose documents all lack the field. It is returned after the first thousand documents,
    /// or at the end of the input.
    pub fn missing_field_error(&self, has_ended: bool) -> Option<Error> {
        if !self.is_missing_in_all()
            || (self.missing_count < DOCUMENTS_WITHOUT_KEY_MAX && !has_ended)
        {
            return None;
        }
        let subject = match (self.missing_count, has_ended) {
            (1, true) => "the only document has no".to_owned(),
            (count, true) => format!("none of the {count} documents has a"),
            (count, false) => format!("none of the first {count} documents has a"),
        };
        let field = self.field_name.as_deref().unwrap_or_default();
        Some(Error::invalid(format!("{subject} field {field:?}; {}", self.advice)))
    }
}

/// Suggests what the user may have meant by `field`, given the fields of `object`.
pub fn missing_field_advice(field: &str, object: &Object) -> String {
    let arrays = object.iter().filter_map(|(name, value)| match value {
        Value::Array(items) => Some((name, items.first()?)),
        _ => None,
    });
    for (name, item) in arrays {
        if let Value::Object(item) = item
            && item.get(field).is_some()
        {
            return format!(
                "the documents are in the array {name:?}: use {advice}",
                advice = RECORDS_AT_OPTION.with_value(name)
            );
        }
    }
    let names = matching_paths(object, &|value| matches!(value, Value::String(_) | Value::Int(_)));
    let similar: Vec<&String> =
        names.iter().filter(|name| is_similar_field_name(field, name)).collect();
    match similar.is_empty() {
        false => format!("did you mean {}?", quoted_list(similar.into_iter().map(String::as_str))),
        true => format!("the fields are {}", quoted_list(object.iter().map(|(name, _)| name))),
    }
}

#[cfg(test)]
mod tests {
    use blockdb::doc;

    use super::*;

    #[test]
    fn the_field_that_was_meant_is_named() {
        let document = doc! {
            "id": 1, "userName": "a", "trace.id": "t", "payer": { "email": "x" }, "Records": [{ "eventID": 1 }],
        };
        let cases = [
            ("Id", "did you mean \"id\", \"trace.id\"?"),
            ("user_name", "did you mean \"userName\"?"),
            ("usrName", "did you mean \"userName\"?"),
            ("email", "did you mean \"payer.email\"?"),
            ("traceId", "did you mean \"trace.id\"?"),
            ("eventID", "in the array \"Records\""),
            ("nonsense", "the fields are \"id\", "),
        ];
        for (field, expected) in cases {
            let found = missing_field_advice(field, &document.to_object());
            assert!(found.contains(expected), "{field}: {found}");
        }
    }
}
