//! Values by field name, in the order in which the names were added.

use std::collections::HashMap;
use std::sync::Arc;

/// Values by name. Looking up the names of a document is fast if documents have the same fields in the same order.
#[derive(Clone, Debug)]
pub(crate) struct FieldMap<T> {
    entries: Vec<(Arc<str>, T)>,
    index_by_name: HashMap<Arc<str>, usize>,
    /// The index after the last one that was looked up. The next lookup tries it first.
    lookup_hint: usize,
}

impl<T> Default for FieldMap<T> {
    fn default() -> Self {
        FieldMap { entries: Vec::new(), index_by_name: HashMap::new(), lookup_hint: 0 }
    }
}

impl<T> FieldMap<T> {
    /// Returns the index of a name.
    pub fn index_of(&mut self, name: &str) -> Option<usize> {
        let next = if self.lookup_hint < self.entries.len() { self.lookup_hint } else { 0 };
        let is_next = self.entries.get(next).is_some_and(|(entry_name, _)| **entry_name == *name);
        let index = if is_next { next } else { *self.index_by_name.get(name)? };
        self.lookup_hint = index + 1;
        Some(index)
    }

    /// Adds a new name. Returns its index.
    pub fn add(&mut self, name: &str, value: T) -> usize {
        let name = Arc::<str>::from(name);
        let index = self.entries.len();
        self.index_by_name.insert(name.clone(), index);
        self.entries.push((name, value));
        index
    }

    /// The value at an index that [`FieldMap::index_of`] or [`FieldMap::add`] has returned.
    pub fn value_mut(&mut self, index: usize) -> &mut T {
        &mut self.entries[index].1
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &T)> {
        self.entries.iter().map(|(name, value)| (&**name, value))
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.entries.iter_mut().map(|(_, value)| value)
    }

    /// Converts the values, and keeps their names and order.
    pub fn map<U>(&self, convert: impl Fn(&T) -> U) -> FieldMap<U> {
        let entries = self.entries.iter().map(|(name, value)| (name.clone(), convert(value)));
        FieldMap {
            entries: entries.collect(),
            index_by_name: self.index_by_name.clone(),
            lookup_hint: 0,
        }
    }

    /// Sorts by name, so that the order does not depend on the first documents.
    pub fn sort(&mut self) {
        self.entries.sort_by(|(a, _), (b, _)| a.cmp(b));
        let names = self.entries.iter().enumerate();
        self.index_by_name = names.map(|(index, (name, _))| (name.clone(), index)).collect();
        self.lookup_hint = 0;
    }
}

impl<T> IntoIterator for FieldMap<T> {
    type Item = (Arc<str>, T);
    type IntoIter = std::vec::IntoIter<(Arc<str>, T)>;

    fn into_iter(self) -> Self::IntoIter {
        self.entries.into_iter()
    }
}
