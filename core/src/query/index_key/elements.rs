//! The keys of a document in which a path of the index leads through an array.
//!
//! Each condition of a filter may be satisfied by another element. So the document has a key for every combination of
//! the values of the fields. If the keys would exceed a limit, the document has only [`OVERSIZED_VALUES_KEY`], and every query
//! that uses the index checks the document itself.

use std::collections::BTreeSet;

use super::{IndexField, IndexFields, IndexKeys, encode_field};
use crate::document::{Object, Value};
use crate::error::{Error, Result, check_limit};
use crate::limits::{INDEX_ELEMENTS_MAX, INDEX_KEYS_BYTES_MAX};

/// The key of documents whose values do not fit into the index. No encoded value begins with this byte.
pub const OVERSIZED_VALUES_KEY: &[u8] = &[0xfe];

/// The different encoded values of one field.
type EncodedValueSet = BTreeSet<Vec<u8>>;

impl IndexFields {
    /// The keys of a document with values in the objects of an array.
    pub(super) fn keys_with_array_objects(&self, document: &Object, actor: &Value) -> IndexKeys {
        let keys = match self.encode_all_fields(document, actor) {
            Ok(fields) => combinations(&fields),
            Err(_) => vec![OVERSIZED_VALUES_KEY.to_vec()],
        };
        IndexKeys {
            keys,
            is_from_array: true,
            has_array_element_values: true,
            are_all_fields_missing: false,
        }
    }

    /// Removes the keys that a sparse index omits: that of a document without any of the fields, and that of an
    /// element without any. Otherwise two records with such elements would collide in a unique index.
    pub fn remove_keys_of_missing_fields(&self, keys: &mut IndexKeys) {
        if keys.are_all_fields_missing {
            keys.keys.clear();
        } else if keys.has_array_element_values {
            let all_null_key = self.encode_key(&vec![&Value::Null; self.value_fields.len()]);
            keys.keys
                .retain(|key| !all_null_key.as_ref().is_ok_and(|all_null_key| key == all_null_key));
        }
    }

    /// Refuses a document with values in the objects of an array if its keys do not show whether it is unique. That is
    /// the case for the overflow key, and for combinations of values that no single element has.
    pub fn check_uniqueness_decidable(&self, document: &Object) -> Result<()> {
        // An actor is one short value, so it does not matter here.
        let fields = self.encode_all_fields(document, &Value::Null)?;
        let mut multi_valued =
            self.value_fields.iter().zip(&fields).filter(|(_, values)| values.len() > 1);
        match (multi_valued.next(), multi_valued.next()) {
            (Some((first, _)), Some((second, _))) => Err(Error::invalid(format!(
                "the fields {} and {} both have several values; a unique index takes several values in only one \
                 field of a document",
                first.target, second.target
            ))),
            _ => Ok(()),
        }
    }

    /// The values of each field. Returns `too_large` if a value or the combinations exceed their limit.
    fn encode_all_fields(&self, document: &Object, actor: &Value) -> Result<Vec<EncodedValueSet>> {
        let mut fields = Vec::new();
        let mut key_count = 1;
        let mut total_key_bytes = 0;
        for field in &self.value_fields {
            let values = encode_field_values(field, document, actor)?;
            total_key_bytes = total_key_bytes * values.len()
                + key_count * values.iter().map(Vec::len).sum::<usize>();
            key_count *= values.len();
            if key_count > INDEX_ELEMENTS_MAX || total_key_bytes > INDEX_KEYS_BYTES_MAX {
                let limit_name = format!("the index keys that the values of {} give", field.target);
                check_limit(&format!("the number of {limit_name}"), key_count, INDEX_ELEMENTS_MAX)?;
                check_limit(
                    &format!("the size in bytes of {limit_name}"),
                    total_key_bytes,
                    INDEX_KEYS_BYTES_MAX,
                )?;
            }
            fields.push(values);
        }
        Ok(fields)
    }
}

/// The values of one field, each also with its elements if it is an array. Stops after one more than an index can
/// take.
fn encode_field_values(
    field: &IndexField,
    document: &Object,
    actor: &Value,
) -> Result<EncodedValueSet> {
    let mut encodings = EncodedValueSet::new();
    for field_value in field.values_in(document, actor).values() {
        for value in field_value.as_array().unwrap_or(&[]).iter().chain([field_value.as_ref()]) {
            let mut encoded = Vec::new();
            encode_field(field, value, &mut encoded)?;
            encodings.insert(encoded);
            if encodings.len() > INDEX_ELEMENTS_MAX {
                return Ok(encodings);
            }
        }
    }
    Ok(encodings)
}

/// One key for each combination. The keys are sorted and unique, because no encoding is a prefix of another.
fn combinations(fields: &[EncodedValueSet]) -> Vec<Vec<u8>> {
    fields.iter().fold(vec![Vec::new()], |prefixes: Vec<Vec<u8>>, values| {
        let mut keys = Vec::with_capacity(prefixes.len() * values.len());
        for prefix in &prefixes {
            keys.extend(values.iter().map(|value| [&prefix[..], value].concat()));
        }
        keys
    })
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::error::Code;
    use crate::limits::INDEX_VALUE_BYTES_MAX;
    use crate::{Document, doc};

    fn document_with_elements(count: usize) -> Document {
        let score = |n: usize| Value::Object(doc! { "n": n as i64, "m": n as i64 }.to_object());
        doc! { "s": Value::Array((0..count).map(score).collect()) }
    }

    #[test]
    fn each_combination_of_values_is_a_key() {
        let fields = IndexFields::parse(&["s.t", "-s.n"]).unwrap();
        let document = doc! { "s": [{ "t": "b", "n": 1 }, { "t": "b" }, { "n": 1.0 }, 5] };
        let mut keys = fields.keys(&document.to_object()).unwrap();
        let decode_keys = |keys: &IndexKeys| {
            let values = keys.keys.iter().map(|key| Value::Array(fields.decode(key).unwrap()));
            doc! { "keys": Value::Array(values.collect()) }
        };
        assert_eq!(
            decode_keys(&keys),
            doc! { "keys": [[null, 1], [null, null], ["b", 1], ["b", null]] }
        );
        fields.remove_keys_of_missing_fields(&mut keys);
        assert_eq!(decode_keys(&keys), doc! { "keys": [[null, 1], ["b", 1], ["b", null]] });
    }

    #[test]
    fn an_array_without_the_field_is_indexed_as_missing() {
        let fields = IndexFields::parse(&["s.t"]).unwrap();
        let missing = fields.keys(&Object::new()).unwrap();
        assert_eq!(fields.keys(&document_with_elements(3).to_object()).unwrap(), missing);
    }

    #[test]
    fn a_document_beyond_a_limit_has_the_overflow_key_and_cannot_be_unique() {
        let long = doc! { "s": [{ "n": "x".repeat(INDEX_VALUE_BYTES_MAX) }] };
        let many = document_with_elements(INDEX_ELEMENTS_MAX + 1);
        for (fields, document) in
            [(&["s.n"][..], long), (&["s.n"], many), (&["s.n", "s.m"], document_with_elements(32))]
        {
            let fields = IndexFields::parse(fields).unwrap();
            let object = document.to_object();
            assert_eq!(fields.keys(&object).unwrap().keys, [OVERSIZED_VALUES_KEY]);
            assert_eq!(
                fields.check_uniqueness_decidable(&object).unwrap_err().code(),
                Code::TooLarge
            );
        }
        let fields = IndexFields::parse(&["s.n"]).unwrap();
        let largest_document = document_with_elements(INDEX_ELEMENTS_MAX);
        assert_eq!(
            fields.keys(&largest_document.to_object()).unwrap().keys.len(),
            INDEX_ELEMENTS_MAX
        );
    }

    #[test]
    fn a_unique_index_takes_several_values_in_one_field() {
        let fields = IndexFields::parse(&["s.n", "s.m"]).unwrap();
        assert!(fields.check_uniqueness_decidable(&document_with_elements(1).to_object()).is_ok());
        let error =
            fields.check_uniqueness_decidable(&document_with_elements(2).to_object()).unwrap_err();
        assert!(error.detail().contains("s.n and s.m"), "{error}");
    }
}
