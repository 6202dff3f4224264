//! The fields of an object in canonical order: shorter names first, then bytewise. They are stored
//! in one sorted vector, because objects are small, are usually built in order, and are encoded
//! sequentially.

use std::cmp::Ordering;

use super::{InvalidValueError, Value};

/// A map from field names to values. It is always in canonical order and has no duplicate names.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Object(Vec<(String, Value)>);

impl Object {
    /// An object without fields.
    pub fn new() -> Self {
        Object::default()
    }

    /// An empty object with capacity for `fields` fields.
    pub fn with_capacity(fields: usize) -> Self {
        Object(Vec::with_capacity(fields))
    }

    /// Sets a field. Returns its previous value.
    pub fn insert(&mut self, name: impl Into<String>, value: impl Into<Value>) -> Option<Value> {
        let name = name.into();
        let value = value.into();
        match self.search(&name) {
            Ok(index) => Some(std::mem::replace(&mut self.0[index].1, value)),
            Err(index) => {
                self.0.insert(index, (name, value));
                None
            }
        }
    }

    /// The value of a field.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.search(name).ok().map(|index| &self.0[index].1)
    }

    /// The value of a field, for changes.
    pub fn get_mut(&mut self, name: &str) -> Option<&mut Value> {
        self.search(name).ok().map(|index| &mut self.0[index].1)
    }

    /// Removes a field. Returns its value.
    pub fn remove(&mut self, name: &str) -> Option<Value> {
        self.search(name).ok().map(|index| self.0.remove(index).1)
    }

    /// Whether the field exists, even if it is null.
    pub fn contains(&self, name: &str) -> bool {
        self.search(name).is_ok()
    }

    /// The number of fields.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no fields.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The fields in canonical order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&str, &Value)> + ExactSizeIterator {
        self.0.iter().map(|(name, value)| (name.as_str(), value))
    }

    /// The fields in canonical order, with mutable values.
    pub fn iter_mut(&mut self) -> impl DoubleEndedIterator<Item = (&str, &mut Value)> {
        self.0.iter_mut().map(|(name, value)| (name.as_str(), value))
    }

    /// Creates an object from unordered `fields`. Refuses duplicate fields.
    pub(super) fn from_fields(mut fields: Vec<(String, Value)>) -> Result<Self, InvalidValueError> {
        fields.sort_by(|(a, _), (b, _)| compare_names(a, b));
        match fields.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            Some(pair) => {
                Err(InvalidValueError::new("the field is given twice")
                    .prepend_path_segment(&pair[0].0))
            }
            None => Ok(Object(fields)),
        }
    }

    /// Appends a field. Returns false without a change if it would not be in canonical order.
    pub(super) fn push(&mut self, name: &str, value: Value) -> bool {
        let is_in_order =
            self.0.last().is_none_or(|(last_name, _)| compare_names(last_name, name).is_lt());
        if is_in_order {
            self.0.push((name.to_owned(), value));
        }
        is_in_order
    }

    /// The position of the field, or the position at which to insert it. The end is checked first,
    /// because fields are usually added in order.
    fn search(&self, name: &str) -> Result<usize, usize> {
        match self.0.last() {
            Some((last, _)) if compare_names(last, name).is_lt() => Err(self.0.len()),
            _ => self.0.binary_search_by(|(other, _)| compare_names(other, name)),
        }
    }
}

/// The order of RFC 8949 section 4.2.1 for text keys, which compares the encodings bytewise. An
/// encoding starts with the length, so shorter keys come first.
#[doc(hidden)]
pub fn compare_names(a: &str, b: &str) -> Ordering {
    a.len().cmp(&b.len()).then_with(|| a.as_bytes().cmp(b.as_bytes()))
}

impl IntoIterator for Object {
    type Item = (String, Value);
    type IntoIter = std::vec::IntoIter<(String, Value)>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

/// If a name occurs twice, the later value is used.
impl<K: Into<String>, V: Into<Value>> FromIterator<(K, V)> for Object {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(fields: I) -> Self {
        let mut fields: Vec<(String, Value)> =
            fields.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        fields.reverse();
        fields.sort_by(|(a, _), (b, _)| compare_names(a, b));
        fields.dedup_by(|later, earlier| later.0 == earlier.0);
        Object(fields)
    }
}

impl<K: Into<String>, V: Into<Value>> Extend<(K, V)> for Object {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, fields: I) {
        for (name, value) in fields {
            self.insert(name, value);
        }
    }
}
