//! Encodes many documents that have the same field names, such as the rows of a table. The names are sorted and
//! encoded once.

use super::encode::{encode_value, encoded_head_len, put_map_head, put_text};
use super::{Document, Value, check_field_name, compare_names};

/// The value of a field for a [`FlatDocumentEncoder`].
#[derive(Debug)]
pub enum FlatValue<'a> {
    /// The document lacks the field.
    Missing,
    /// A text in borrowed memory.
    Text(&'a str),
    /// Any other value.
    Owned(Value),
}

/// Encodes documents with some of the same field names.
#[derive(Clone, Debug)]
pub struct FlatDocumentEncoder {
    /// In canonical order.
    names: Vec<EncodedName>,
    /// The encoded fields of the current document.
    encoded_fields: Vec<u8>,
}

#[derive(Clone, Debug)]
struct EncodedName {
    /// The caller's number for the field.
    index: usize,
    bytes: Vec<u8>,
}

impl FlatDocumentEncoder {
    /// A field is identified by its index in `names`. Entries without a name are skipped. Returns `None` if a name is
    /// reserved or repeated.
    pub fn new(names: &[Option<&str>]) -> Option<Self> {
        let mut indexes: Vec<usize> =
            (0..names.len()).filter(|position| names[*position].is_some()).collect();
        let name = |index: usize| names[index].unwrap_or_default();
        indexes.sort_unstable_by(|a, b| compare_names(name(*a), name(*b)));
        let is_repeated = indexes.windows(2).any(|pair| name(pair[0]) == name(pair[1]));
        if is_repeated || indexes.iter().any(|index| check_field_name(name(*index)).is_err()) {
            return None;
        }
        let encode = |index: usize| {
            let mut bytes = Vec::new();
            put_text(&mut bytes, name(index));
            EncodedName { index, bytes }
        };
        Some(FlatDocumentEncoder {
            names: indexes.into_iter().map(encode).collect(),
            encoded_fields: Vec::new(),
        })
    }

    /// Encodes the values that `value_at` returns for the indexes. Returns `None` if `value_at` does, or if
    /// [`Document::from_value`] would refuse the values.
    pub fn write<'a>(
        &mut self,
        mut value_at: impl FnMut(usize) -> Option<FlatValue<'a>>,
    ) -> Option<Document> {
        self.encoded_fields.clear();
        let mut count = 0;
        for name in &self.names {
            match value_at(name.index)? {
                FlatValue::Missing => continue,
                FlatValue::Text(text) => {
                    self.encoded_fields.extend_from_slice(&name.bytes);
                    put_text(&mut self.encoded_fields, text);
                }
                FlatValue::Owned(value) => {
                    self.encoded_fields.extend_from_slice(&name.bytes);
                    encode_value(&value, &mut self.encoded_fields, 1).ok()?;
                }
            }
            count += 1;
        }
        self.finish(count)
    }

    fn finish(&self, count: usize) -> Option<Document> {
        // With the exact capacity, the vector becomes the document as it is.
        let mut out =
            Vec::with_capacity(encoded_head_len(count as u64) + self.encoded_fields.len());
        put_map_head(&mut out, count);
        out.extend_from_slice(&self.encoded_fields);
        Document::from_encoded(out).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doc;

    #[test]
    fn fields_are_written_in_canonical_order() {
        let mut writer =
            FlatDocumentEncoder::new(&[Some("long"), None, Some("b"), Some("a")]).unwrap();
        for length in [0, 23, 24, 255, 256] {
            let text = "x".repeat(length);
            let document = writer.write(|index| match index {
                0 => Some(FlatValue::Text(&text)),
                2 => Some(FlatValue::Missing),
                3 => Some(FlatValue::Owned(Value::Float(0.5))),
                _ => None,
            });
            let document = document.unwrap();
            assert_eq!(document, doc! { "long": text, "a": 0.5 });
            crate::document::check_canonical(document.as_bytes()).unwrap();
        }
    }

    #[test]
    fn names_and_values_that_a_document_cannot_have_are_refused() {
        assert!(FlatDocumentEncoder::new(&[Some("a"), Some("a")]).is_none());
        assert!(FlatDocumentEncoder::new(&[Some("$binary")]).is_none());
        let mut writer = FlatDocumentEncoder::new(&[Some("a")]).unwrap();
        assert_eq!(writer.write(|_| Some(FlatValue::Owned(Value::Float(f64::NAN)))), None);
    }
}
