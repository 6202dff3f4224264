//! Predicates of scans and filters. They select registers by key and by the value that identifies the version.

use std::fmt;
use std::sync::Arc;

type Test = dyn Fn(&str, i64) -> bool + Send + Sync;

/// A selection of registers by a range of keys and a test of key and value. It never selects an absent key. The
/// description is its identity: predicates with equal descriptions are treated as equal, and their selections are
/// computed once.
#[derive(Clone)]
pub struct Predicate {
    description: String,
    from: String,
    to: Option<String>,
    test: Arc<Test>,
}

impl Predicate {
    /// Selects keys from `from` to before `to` (`None`: no upper limit) that pass `test`.
    pub fn new(
        description: impl Into<String>,
        from: impl Into<String>,
        to: Option<String>,
        test: impl Fn(&str, i64) -> bool + Send + Sync + 'static,
    ) -> Self {
        let description = description.into();
        let from = from.into();
        Predicate { description, from, to, test: Arc::new(test) }
    }

    /// Selects keys from `from` to before `to` with values from `least` to `greatest`.
    pub fn values(from: &str, to: &str, least: i64, greatest: i64) -> Self {
        let description = format!("{from}..{to} {least}..{greatest}");
        let test = move |_: &str, value: i64| (least..=greatest).contains(&value);
        Predicate::new(description, from, Some(to.to_owned()), test)
    }

    /// Its name in reports.
    pub fn description(&self) -> &str {
        &self.description
    }

    /// The first key, and the exclusive end.
    pub(super) fn range(&self) -> (&str, Option<&str>) {
        (&self.from, self.to.as_deref())
    }

    /// Returns true if `key` is in range.
    pub fn looks_at(&self, key: &str) -> bool {
        *self.from <= *key && self.to.as_deref().is_none_or(|to| key < to)
    }

    /// Returns true if a key in range passes the test with `value`.
    pub(super) fn passes(&self, key: &str, value: i64) -> bool {
        (self.test)(key, value)
    }

    /// Returns true if `key` is selected when it has `value`.
    pub fn selects(&self, key: &str, value: i64) -> bool {
        self.looks_at(key) && self.passes(key, value)
    }
}

impl PartialEq for Predicate {
    fn eq(&self, other: &Self) -> bool {
        self.description == other.description
    }
}

impl Eq for Predicate {}

impl fmt::Debug for Predicate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Predicate({:?})", self.description)
    }
}
