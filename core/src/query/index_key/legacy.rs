//! The keys that earlier versions gave a document. Their paths did not reach names with dots, and before that they did
//! not reach the objects of arrays either. The stored records that they accepted must remain valid.

use super::{IndexField, IndexFields, Target};
use crate::document::{Object, Value};

impl IndexFields {
    /// Whether `document` has values under names with dots, or words, that earlier versions did not index.
    pub fn differs_from_legacy(&self, document: &Object) -> bool {
        if let Some(words) = &self.word_fields {
            return words.keys(document) != words.legacy_keys(document);
        }
        let differs = |(current, legacy): (&IndexField, &IndexField)| {
            current.values_in(document, &Value::Null) != legacy.values_in(document, &Value::Null)
        };
        self.value_fields.iter().zip(&self.to_legacy().value_fields).any(differs)
    }

    pub(super) fn to_legacy(&self) -> IndexFields {
        let legacy = |field: &IndexField| match field.target.field() {
            Some(path) => IndexField {
                target: Target::Field(path.with_legacy_semantics()),
                descending: field.descending,
            },
            None => field.clone(),
        };
        IndexFields {
            value_fields: self.value_fields.iter().map(legacy).collect(),
            word_fields: None,
        }
    }
}
