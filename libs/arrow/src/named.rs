//! Values by field name, in the order in which the names were added.

use std::collections::HashMap;
use std::sync::Arc;

/// Values by name. Looking up the names of a document is fast if documents have the same fields in the same order.
#[derive(Clone, Debug)]
pub(crate) struct Named<T> {
    entries: Vec<(Arc<str>, T)>,
    places: HashMap<Arc<str>, usize>,
    /// The index after the last one that was looked up. The next lookup tries it first.
    next: usize,
}

impl<T> Default for Named<T> {
    fn default() -> Self {
        Named { entries: Vec::new(), places: HashMap::new(), next: 0 }
    }
}

impl<T> Named<T> {
    /// Returns the index of a name.
    pub fn place(&mut self, name: &str) -> Option<usize> {
        let next = if self.next < self.entries.len() { self.next } else { 0 };
        let is_next = self.entries.get(next).is_some_and(|(known, _)| **known == *name);
        let place = if is_next { next } else { *self.places.get(name)? };
        self.next = place + 1;
        Some(place)
    }

    /// Adds a new name. Returns its index.
    pub fn add(&mut self, name: &str, value: T) -> usize {
        let name = Arc::<str>::from(name);
        let place = self.entries.len();
        self.places.insert(name.clone(), place);
        self.entries.push((name, value));
        place
    }

    /// The value at an index that [`FieldMap::index_of`] or [`FieldMap::add`] has returned.
    pub fn at(&mut self, place: usize) -> &mut T {
        &mut self.entries[place].1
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
    pub fn map<U>(&self, convert: impl Fn(&T) -> U) -> Named<U> {
        let entries = self.entries.iter().map(|(name, value)| (name.clone(), convert(value)));
        Named { entries: entries.collect(), places: self.places.clone(), next: 0 }
    }

    /// Sorts by name, so that the order does not depend on the first documents.
    pub fn sort(&mut self) {
        self.entries.sort_by(|(a, _), (b, _)| a.cmp(b));
        let names = self.entries.iter().enumerate();
        self.places = names.map(|(place, (name, _))| (name.clone(), place)).collect();
        self.next = 0;
    }
}

impl<T> IntoIterator for Named<T> {
    type Item = (Arc<str>, T);
    type IntoIter = std::vec::IntoIter<(Arc<str>, T)>;

    fn into_iter(self) -> Self::IntoIter {
        self.entries.into_iter()
    }
}
