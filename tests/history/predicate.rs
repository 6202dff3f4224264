//! Predicates of scans and filters. They select registers by key and by the value that identifies the version.

use std::fmt;
use std::sync::Arc;

type MatchFn = dyn Fn(&str, i64) -> bool + Send + Sync;

/// A selection of registers by a range of keys and a test of key and value. It never selects an absent key. The
/// description is its identity: predicates with equal descriptions are treated as equal, and their selections are
/// computed once.
#[derive(Clone)]
pub struct ReadPredicate {
    description: String,
    from: String,
    to: Option<String>,
    test: Arc<MatchFn>,
}

impl ReadPredicate {
    /// Selects keys from `from` to before `to` (`None`: no upper limit) that pass `test`.
    pub fn new(
        description: impl Into<String>,
        from: impl Into<String>,
        to: Option<String>,
        test: impl Fn(&str, i64) -> bool + Send + Sync + 'static,
    ) -> Self {
        let description = description.into();
        let from = from.into();
        ReadPredicate { description, from, to, test: Arc::new(test) }
    }

    /// Selects keys from `from` to before `to` with values from `min` to `max`.
    pub fn from_value_range(from: &str, to: &str, min: i64, max: i64) -> Self {
        let description = format!("{from}..{to} {min}..{max}");
        let test = move |_: &str, value: i64| (min..=max).contains(&value);
        ReadPredicate::new(description, from, Some(to.to_owned()), test)
    }

    /// Its name in reports.
    pub fn description(&self) -> &str {
        &self.description
    }

    /// The first key, and the exclusive end.
    pub(super) fn key_range(&self) -> (&str, Option<&str>) {
        (&self.from, self.to.as_deref())
    }

    /// Returns true if `key` is in range.
    pub fn is_in_range(&self, key: &str) -> bool {
        *self.from <= *key && self.to.as_deref().is_none_or(|to| key < to)
    }

    /// Returns true if a key in range passes the test with `value`.
    pub(super) fn passes_test(&self, key: &str, value: i64) -> bool {
        (self.test)(key, value)
    }

    /// Returns true if `key` is selected when it has `value`.
    pub fn selects(&self, key: &str, value: i64) -> bool {
        self.is_in_range(key) && self.passes_test(key, value)
    }
}

impl PartialEq for ReadPredicate {
    fn eq(&self, other: &Self) -> bool {
        self.description == other.description
    }
}

impl Eq for ReadPredicate {}

impl fmt::Debug for ReadPredicate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Predicate({:?})", self.description)
    }
}
