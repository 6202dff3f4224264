//! The lists of fields in the body of a query. Their limits apply while the body is parsed.

use std::fmt;

use blockdb::unstable::BoundedList;
use blockdb::unstable::collections::FieldPath;
use blockdb::unstable::limits::{FIELD_PATH_BYTES_MAX, PROJECTION_FIELDS_MAX, SORT_FIELDS_MAX};
use blockdb::{Error, Result};
use serde::Deserialize;
use serde::de::value::SeqAccessDeserializer;
use serde::de::{Deserializer, SeqAccess, Visitor};

const SORT_LIMIT_NAME: &str = "the number of fields of a sort";
/// No valid sort has more commas, even if its names consist of commas.
const SORT_COMMAS_MAX: usize = SORT_FIELDS_MAX * (FIELD_PATH_BYTES_MAX + 1);

/// The fields that a query returns.
pub type ShownFields = BoundedList<String, PROJECTION_FIELDS_MAX>;

/// Returns the names in `fields`, or none if the query has no such list.
pub fn shown_field_names(fields: Option<ShownFields>) -> Result<Vec<String>> {
    fields.map_or(Ok(Vec::new()), |fields| fields.into_items("the number of fields to show"))
}

/// The fields of a sort as a list, or in one string separated by commas.
pub enum SortFields {
    /// `["user", "-$seq"]`
    List(BoundedList<String, SORT_FIELDS_MAX>),
    /// `"user,-$seq"`
    Text(String),
}

/// Returns the names in `sort`, or none if the query has no sort.
pub fn sort_field_names(sort: Option<SortFields>) -> Result<Vec<String>> {
    match sort {
        None => Ok(Vec::new()),
        Some(SortFields::List(fields)) => fields.into_items(SORT_LIMIT_NAME),
        Some(SortFields::Text(text)) => match text.matches(',').count() {
            ..=SORT_COMMAS_MAX => Ok(FieldPath::split_list(&text)),
            commas => {
                Err(Error::too_large(SORT_LIMIT_NAME, commas as u64 + 1, SORT_FIELDS_MAX as u64))
            }
        },
    }
}

// An untagged enum of serde would copy the whole list before it tries the variants.
impl<'de> Deserialize<'de> for SortFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(SortVisitor)
    }
}

struct SortVisitor;

impl<'de> Visitor<'de> for SortVisitor {
    type Value = SortFields;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of fields, or a string with commas between them")
    }

    fn visit_str<E>(self, text: &str) -> Result<SortFields, E> {
        Ok(SortFields::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<SortFields, A::Error> {
        BoundedList::deserialize(SeqAccessDeserializer::new(list)).map(SortFields::List)
    }
}

#[cfg(test)]
mod tests {
    use blockdb::Code;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_sort_is_refused_before_its_names_are_stored() {
        let names = |sort: serde_json::Value| {
            sort_field_names(serde_json::from_str(&sort.to_string()).unwrap())
        };
        assert_eq!(names(json!("a, -b")).unwrap(), ["a", "-b"]);
        assert_eq!(names(json!(vec!["a"; SORT_FIELDS_MAX])).unwrap().len(), SORT_FIELDS_MAX);
        for sort in [json!(vec!["a"; SORT_FIELDS_MAX + 1]), json!("a,".repeat(20_000))] {
            assert_eq!(names(sort).unwrap_err().code(), Code::TooLarge);
        }
    }
}
