//! The keys of a document in an index: the concatenated encodings of its field values. The caller adds the
//! sequence number to each entry, which orders the entries with equal keys.
//!
//! A missing field is stored as null. An array has one entry for each element and one for the whole
//! array, so that "contains", equality with the array, and "exists" can be found, even for `[]`.
//! Only one field per index and document may be an array, because the entries of two arrays would
//! multiply.
//!
//! A whole array, and an element that is itself an array, is stored as the SHA-256 of its encoding.
//! This allows arrays that are longer than an index value. It is sufficient because arrays are only
//! searched by equality: an index with arrays provides no order. All other values are stored as
//! [`order::encode`] writes them.
//!
//! `index_key/elements.rs` has the keys for paths that lead through arrays, and `words/` those of a word index.

mod elements;
mod legacy;

use std::borrow::{Borrow, Cow};
use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

pub use self::elements::OVERSIZED_VALUES_KEY;
use super::order::{self, tag};
use super::words::WordFields;
use super::{FieldPath, PathValues, Target};
use crate::document::{Object, Value};
use crate::error::{Error, Result, check_limit};
use crate::limits::{
    INDEX_ELEMENTS_MAX, INDEX_FIELDS_MAX, INDEX_KEYS_BYTES_MAX, INDEX_VALUE_BYTES_MAX,
};

/// One field of an index.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct IndexField {
    /// A field of the document, or `$actor`.
    pub target: Target,
    /// Whether values are in descending order.
    pub descending: bool,
}

impl IndexField {
    /// The values of the field for a document that `actor` wrote.
    fn values_in<'a>(&self, document: &'a Object, actor: &'a Value) -> PathValues<'a> {
        match self.target.field() {
            Some(path) => PathValues::in_object(document, path),
            None => PathValues::One(Cow::Borrowed(actor)),
        }
    }
}

/// The fields of an index, in order.
///
/// ```
/// use blockdb::internals::query::IndexFields;
/// use blockdb::doc;
///
/// let fields = IndexFields::parse(&["section", "-size"])?;
/// let keys = fields.keys(&doc! { "section": ["games", "new"], "size": 12 }.to_object())?;
/// assert_eq!((keys.keys.len(), keys.is_from_array), (3, true));
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct IndexFields {
    /// The fields whose values are in the keys. A word index has none.
    value_fields: Vec<IndexField>,
    word_fields: Option<WordFields>,
}

/// The index entries of one document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexKeys {
    /// The keys without the sequence number, sorted and unique.
    pub keys: Vec<Vec<u8>>,
    /// Whether a field is an array or is in one. The index then contains arrays.
    pub is_from_array: bool,
    /// Whether a path leads through an array to a value, or a value behind a name with a dot exceeds a limit.
    pub has_array_element_values: bool,
    /// Whether all fields are missing or null. A sparse index omits such a document.
    pub are_all_fields_missing: bool,
}

impl IndexFields {
    /// Parses one to sixteen paths; `-path` means descending, and `$words(path)` a word index. Returns
    /// `invalid_argument` with the invalid path.
    pub fn parse<S: AsRef<str>>(fields: &[S]) -> Result<Self> {
        if fields.is_empty() {
            return Err(Error::invalid("the index has no fields; name at least one"));
        }
        check_limit("the number of fields of an index", fields.len(), INDEX_FIELDS_MAX)?;
        let fields: Vec<&str> = fields.iter().map(AsRef::as_ref).collect();
        if fields.iter().any(|field| WordFields::is_word_field(field)) {
            return Ok(IndexFields {
                value_fields: Vec::new(),
                word_fields: Some(WordFields::parse(&fields)?),
            });
        }
        let mut parsed: Vec<IndexField> = Vec::with_capacity(fields.len());
        for text in fields {
            let (path, descending) = split_direction(text);
            let target = Target::parse(path)?;
            if !matches!(target, Target::Field(_) | Target::Actor) {
                return Err(Error::invalid(format!(
                    "an index can contain only fields of the document and $actor; {path} is the \
                     record's own value"
                )));
            }
            if parsed.iter().any(|field| field.target == target) {
                return Err(Error::invalid(format!("the index field {path} is given twice")));
            }
            parsed.push(IndexField { target, descending });
        }
        Ok(IndexFields { value_fields: parsed, word_fields: None })
    }

    /// The texts of a word index; `None` for an index of values.
    pub fn word_fields(&self) -> Option<&WordFields> {
        self.word_fields.as_ref()
    }

    /// The fields in order.
    pub fn fields(&self) -> &[IndexField] {
        &self.value_fields
    }

    /// The fields as users write them; `-path` means descending.
    pub fn to_strings(&self) -> Vec<String> {
        if let Some(words) = &self.word_fields {
            return words.to_strings();
        }
        let sign = |field: &IndexField| if field.descending { "-" } else { "" };
        self.value_fields.iter().map(|field| format!("{}{}", sign(field), field.target)).collect()
    }

    /// The position of a path among the fields.
    pub fn position(&self, path: &FieldPath) -> Option<usize> {
        self.value_fields.iter().position(|field| field.target.field() == Some(path))
    }

    /// The position of `$actor` among the fields.
    pub fn actor_field_index(&self) -> Option<usize> {
        self.value_fields.iter().position(|field| field.target == Target::Actor)
    }

    /// Whether `target` is one of the fields.
    pub fn contains(&self, target: &Target) -> bool {
        self.value_fields.iter().any(|field| field.target == *target)
    }

    /// Whether a path can lead through an array or to a name with a dot ([`FieldPath::is_nested`]).
    pub fn has_nested_paths(&self) -> bool {
        self.value_fields.iter().any(|field| field.target.field().is_some_and(FieldPath::is_nested))
    }

    /// Whether the keys of a document can depend on its top-level field `name`.
    pub(crate) fn depends_on(&self, name: &[u8]) -> bool {
        if let Some(words) = &self.word_fields {
            return words.depends_on(name);
        }
        self.value_fields
            .iter()
            .filter_map(|field| field.target.field())
            .any(|path| path.can_lead_to_top_level_field(name))
    }

    /// The keys of a document. Returns `too_large` if a value or the number of array elements
    /// exceeds its limit, and `invalid_argument` if two fields are arrays. Both errors name the
    /// fields. Values in the objects of an array, and values behind names with dots, are never the reason
    /// for an error, because earlier versions have stored such records.
    pub fn keys(&self, document: &Object) -> Result<IndexKeys> {
        self.keys_with_actor(document, None)
    }

    /// [`IndexFields::keys`] for a document that `actor` wrote.
    pub fn keys_with_actor(&self, document: &Object, actor: Option<&str>) -> Result<IndexKeys> {
        if let Some(words) = &self.word_fields {
            let keys = words.keys(document);
            return Ok(IndexKeys {
                keys,
                is_from_array: false,
                has_array_element_values: false,
                are_all_fields_missing: false,
            });
        }
        let actor = self.actor_value(actor);
        match self.keys_without_array_objects(document, &actor) {
            Ok((keys, false)) => Ok(keys),
            Ok((_, true)) => Ok(self.keys_with_array_objects(document, &actor)),
            Err(error) => match self.to_legacy().keys_without_array_objects(document, &actor) {
                Ok(_) => Ok(self.keys_with_array_objects(document, &actor)),
                Err(_) => Err(error),
            },
        }
    }

    /// The value of `$actor`. The name is copied only if the index needs it.
    fn actor_value(&self, actor: Option<&str>) -> Value {
        actor.filter(|_| self.actor_field_index().is_some()).into()
    }

    /// The keys of a document if values in the objects of arrays count as missing, as in indexes of earlier
    /// versions. Also returns whether there are such values.
    fn keys_without_array_objects(
        &self,
        document: &Object,
        actor: &Value,
    ) -> Result<(IndexKeys, bool)> {
        let mut has_array_object_values = false;
        let direct_value = |field: &IndexField| match field.values_in(document, actor) {
            PathValues::One(value) => value,
            PathValues::Many(_) => {
                has_array_object_values = true;
                Cow::Borrowed(&Value::Null)
            }
        };
        let values: Vec<Cow<'_, Value>> = self.value_fields.iter().map(direct_value).collect();
        let array_field_index = self.array_field_index(&values)?;
        let keys = IndexKeys {
            has_array_element_values: false,
            are_all_fields_missing: values.iter().all(|value| value.is_null()),
            is_from_array: array_field_index.is_some(),
            keys: match array_field_index {
                None => vec![self.encode_key(&values)?],
                Some(array_index) => {
                    self.array_keys(values.iter().map(|value| &**value).collect(), array_index)?
                }
            },
        };
        Ok((keys, has_array_object_values))
    }

    /// Decodes the values of an entry; missing ones are null. Returns `None` if the bytes are not a
    /// key of this index or contain an array.
    pub fn decode(&self, key: &[u8]) -> Option<Vec<Value>> {
        let mut rest = key;
        let values: Option<Vec<Value>> = self
            .value_fields
            .iter()
            .map(|field| order::decode(&mut rest, field.descending))
            .collect();
        values.filter(|_| rest.is_empty())
    }

    /// The length of the first `field_count` values in an entry. Entries with equal prefixes belong to
    /// one run.
    pub fn prefix_len(&self, key: &[u8], field_count: usize) -> Option<usize> {
        let mut offset = 0;
        for field in self.value_fields.get(..field_count)? {
            offset += order::encoded_bytes(key.get(offset..)?, field.descending)?;
        }
        Some(offset)
    }

    /// The position of the field that is an array, if any. Refuses two arrays.
    fn array_field_index(&self, values: &[Cow<'_, Value>]) -> Result<Option<usize>> {
        let mut arrays = values.iter().enumerate().filter(|(_, value)| value.as_array().is_some());
        match (arrays.next(), arrays.next()) {
            (Some((first, _)), Some((second, _))) => {
                let first = &self.value_fields[first].target;
                let second = &self.value_fields[second].target;
                Err(Error::invalid(format!(
                    "the fields {first} and {second} of one index are both arrays; an index takes \
                     one array per document"
                )))
            }
            (first, _) => Ok(first.map(|(index, _)| index)),
        }
    }

    fn encode_key(&self, values: &[impl Borrow<Value>]) -> Result<Vec<u8>> {
        let mut key = Vec::with_capacity(values.len() * 12);
        for (field, value) in self.value_fields.iter().zip(values) {
            encode_field(field, value.borrow(), &mut key)?;
        }
        Ok(key)
    }

    /// One key for each element of the array at field `array_index`, and one for the whole array.
    fn array_keys(&self, mut values: Vec<&Value>, array_index: usize) -> Result<Vec<Vec<u8>>> {
        let array = values[array_index];
        let elements = array.as_array().unwrap_or(&[]);
        if elements.len() > INDEX_ELEMENTS_MAX {
            let limit_name = format!(
                "the number of elements of the indexed array {}",
                self.value_fields[array_index].target
            );
            return Err(Error::too_large(
                &limit_name,
                elements.len() as u64,
                INDEX_ELEMENTS_MAX as u64,
            ));
        }
        let mut keys = BTreeSet::new();
        let mut bytes = 0;
        for value in elements.iter().chain([array]) {
            values[array_index] = value;
            let key = self.encode_key(&values)?;
            bytes += key.len();
            if bytes > INDEX_KEYS_BYTES_MAX {
                let limit_name = format!(
                    "the size in bytes of all index keys that the array {} gives",
                    self.value_fields[array_index].target
                );
                return Err(Error::too_large(
                    &limit_name,
                    bytes as u64,
                    INDEX_KEYS_BYTES_MAX as u64,
                ));
            }
            keys.insert(key);
        }
        Ok(keys.into_iter().collect())
    }
}

/// Splits a leading minus, which means descending order, from the path.
pub(super) fn split_direction(text: &str) -> (&str, bool) {
    if let Some(path) = text.strip_prefix('-') { (path, true) } else { (text, false) }
}

/// Appends the encoding of `value` in an index key, ascending.
pub(super) fn encode_value(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Array(_) => {
            let mut encoded_array = Vec::new();
            order::encode(value, false, &mut encoded_array);
            out.push(tag::ARRAY_DIGEST);
            out.extend_from_slice(&Sha256::digest(&encoded_array));
        }
        value => order::encode(value, false, out),
    }
}

fn encode_field(field: &IndexField, value: &Value, out: &mut Vec<u8>) -> Result<()> {
    let start = out.len();
    encode_value(value, out);
    let bytes = out.len() - start;
    if bytes > INDEX_VALUE_BYTES_MAX {
        let limit_name =
            format!("the encoded value of the indexed field {} in bytes", field.target);
        return Err(Error::too_large(&limit_name, bytes as u64, INDEX_VALUE_BYTES_MAX as u64));
    }
    if field.descending {
        order::complement(&mut out[start..]);
    }
    Ok(())
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::doc;
    use crate::error::Code;

    fn keys(fields: &[&str], document: crate::Document) -> Result<IndexKeys> {
        IndexFields::parse(fields).unwrap().keys(&document.to_object())
    }

    #[test]
    fn the_fields_that_an_index_reads_give_the_keys_of_the_whole_document() {
        let documents = [
            doc! { "": 1, "a": { "b": { "c": 2 }, "b.c": 3 }, "ab": 4, "z": [{ "a": 5 }] },
            doc! { "$a": 1, "a.b": { "c": [2, 3] }, "a\\.b": 4, "b": "5.0" },
            doc! { "a": [{ "b": 1 }, { "b": { "c": 2 } }], "a.b.c": 3 },
            doc! { "a": null, "a.b": 1, "a.b.c": 2 },
        ];
        for path in ["$empty", "a", "a.b", "a.b.c", r"a\.b", r"a\.b.c", r"\$a", "$number(b)", "z.a"]
        {
            let fields = IndexFields::parse(&[path]).unwrap();
            for document in &documents {
                let needed_fields =
                    document.decode_fields_matching(|name| fields.depends_on(name)).unwrap();
                assert!(!needed_fields.contains("ab"));
                let expected = fields.keys(&document.to_object()).unwrap();
                assert_eq!(
                    fields.keys(&needed_fields).unwrap(),
                    expected,
                    "{path} in {document:?}"
                );
            }
        }
    }

    #[test]
    fn an_array_is_indexed_by_each_element_once_and_as_a_whole() {
        let index_keys = keys(&["tags", "n"], doc! { "tags": ["b", "a", "b"], "n": 1 }).unwrap();
        assert_eq!((index_keys.keys.len(), index_keys.is_from_array), (3, true));
        assert!(index_keys.keys.is_sorted());
        let empty = keys(&["tags", "n"], doc! { "tags": [], "n": 1 }).unwrap();
        assert_eq!(
            (empty.keys.len(), empty.is_from_array, empty.are_all_fields_missing),
            (1, true, false)
        );
        let nested = keys(&["tags"], doc! { "tags": [[1]] }).unwrap();
        let flat = keys(&["tags"], doc! { "tags": [1] }).unwrap();
        assert!(nested.keys.iter().any(|key| flat.keys.contains(key)), "[1] is found in both");
    }

    #[test]
    fn missing_and_null_have_one_key_and_an_entry_is_missing_only_if_all_fields_are() {
        let null = keys(&["a", "-b"], doc! { "a": null }).unwrap();
        assert_eq!(null, keys(&["a", "-b"], doc! {}).unwrap());
        assert!(null.are_all_fields_missing);
        assert!(!keys(&["a", "-b"], doc! { "b": 0 }).unwrap().are_all_fields_missing);
        assert!(!keys(&["a"], doc! { "a": [null] }).unwrap().are_all_fields_missing);
    }

    #[test]
    fn equal_numbers_have_equal_keys() {
        let int = keys(&["a"], doc! { "a": 12 }).unwrap();
        assert_eq!(int, keys(&["a"], doc! { "a": 12.0 }).unwrap());
    }

    #[test]
    fn two_arrays_of_one_index_are_refused_by_name() {
        let error = keys(&["a", "b", "c.d"], doc! { "a": [], "c": { "d": [1] } }).unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument);
        assert!(error.detail().contains("fields a and c.d"), "{error}");
    }

    #[test]
    fn values_beyond_the_limits_are_refused_by_name() {
        let long = "x".repeat(INDEX_VALUE_BYTES_MAX);
        for document in [doc! { "a": long.clone() }, doc! { "a": ["x", long.clone()] }] {
            let error = keys(&["b", "a"], document).unwrap_err();
            assert_eq!(error.code(), Code::TooLarge);
            assert!(error.detail().contains("field a "), "{error}");
        }
        let longest_value = "x".repeat(INDEX_VALUE_BYTES_MAX - 2);
        assert!(keys(&["a"], doc! { "a": longest_value.clone() }).is_ok());
        let many: Vec<i64> = (0..=INDEX_ELEMENTS_MAX as i64).collect();
        let error = keys(&["a"], doc! { "a": many.clone() }).unwrap_err();
        assert!(error.detail().contains("array a is limited to 1000, found 1001"), "{error}");
        assert!(keys(&["a"], doc! { "a": &many[1..] }).is_ok(), "however long as a whole");
        let wide = doc! { "a": &many[1..], "b": longest_value.clone(), "c": longest_value };
        let error = keys(&["a", "b", "c"], wide).unwrap_err();
        assert_eq!(error.code(), Code::TooLarge);
    }

    #[test]
    fn faulty_fields_are_refused_by_name() {
        let none: [&str; 0] = [];
        assert!(IndexFields::parse(&none).is_err());
        assert!(IndexFields::parse(&vec!["a"; 17]).is_err());
        for (fields, expected_text) in [
            (["a", "$seq"], "$seq is the record's own value"),
            (["a", "-a"], "field a is given twice"),
            (["a", "-"], "\"\""),
        ] {
            let error = IndexFields::parse(&fields).unwrap_err();
            assert!(error.detail().contains(expected_text), "{error}");
        }
        let fields = IndexFields::parse(&["a.b", "-c"]).unwrap();
        assert_eq!(fields.to_strings(), ["a.b", "-c"]);
    }

    #[test]
    fn an_entry_decodes_to_its_values_and_its_prefixes() {
        let fields = IndexFields::parse(&["-a", "b", "c"]).unwrap();
        let document = doc! { "a": "x", "b": 1.5 }.to_object();
        let key = fields.keys(&document).unwrap().keys.remove(0);
        let values = [Value::from("x"), Value::Float(1.5), Value::Null];
        assert_eq!(fields.decode(&key).unwrap(), values);
        assert_eq!(fields.prefix_len(&key, 0), Some(0));
        assert_eq!(fields.prefix_len(&key, 1), Some(3));
        assert_eq!(fields.prefix_len(&key, 3), Some(key.len()));
        assert_eq!(fields.prefix_len(&key, 4), None);
        assert_eq!(fields.decode(&key[1..]), None);
    }
}
