//! The keys that earlier versions gave a document. Their paths did not reach names with dots, and before that they did
//! not reach the objects of arrays either. Their tables stay until the database is opened for writing, and the records
//! that they accepted must remain valid.

use super::{IndexField, IndexFields, Target};
use crate::document::{Object, Value};
use crate::error::Result;

impl IndexFields {
    /// Whether `document` has values under names with dots, or words, that earlier versions did not index.
    pub fn has_new_values(&self, document: &Object) -> bool {
        if let Some(words) = &self.words {
            return words.keys(document) != words.earlier_keys(document);
        }
        let differs = |(now, then): (&IndexField, &IndexField)| {
            now.reached(document, &Value::Null) != then.reached(document, &Value::Null)
        };
        self.values.iter().zip(&self.as_in_earlier_versions().values).any(differs)
    }

    /// The keys that any earlier version gave the document. Those versions had no index with `$actor`.
    pub fn earlier_keys(&self, document: &Object) -> Result<Vec<Vec<u8>>> {
        if let Some(words) = &self.words {
            return Ok(words.earlier_keys(document));
        }
        let earlier = self.as_in_earlier_versions();
        let (mut direct, has_elements) = earlier.direct_keys(document, &Value::Null)?;
        if has_elements {
            direct.keys.extend(earlier.element_keys(document, &Value::Null).keys);
        }
        Ok(direct.keys)
    }

    pub(super) fn as_in_earlier_versions(&self) -> IndexFields {
        let earlier = |field: &IndexField| match field.target.field() {
            Some(path) => IndexField {
                target: Target::Field(path.as_in_earlier_versions()),
                descending: field.descending,
            },
            None => field.clone(),
        };
        IndexFields { values: self.values.iter().map(earlier).collect(), words: None }
    }
}
