//! The predicate of scans and queries: a range of keys and a filter. If it cannot decide whether it
//! covers a document, it returns true, so that the writer waits.

use std::ops::Bound;

use super::predicates::Predicate;
use crate::document::Document;
use crate::query::{EncodedRecord, Filter};
use crate::shard::read::KeyRange;

/// The part of a collection that a scan or query has read: the keys from `start` (inclusive) to
/// `end` (exclusive) whose documents match the filter.
#[derive(Clone, Debug, PartialEq)]
pub struct ScanPredicate {
    start: Vec<u8>,
    end: Option<Vec<u8>>,
    filter: Option<Filter>,
}

impl ScanPredicate {
    /// The whole collection.
    pub fn whole_collection() -> Self {
        ScanPredicate { start: Vec::new(), end: None, filter: None }
    }

    /// Keys from `start` (inclusive) to `end` (exclusive). Without `end`, all keys from `start` on.
    pub fn from_bounds(start: Vec<u8>, end: Option<Vec<u8>>) -> Self {
        ScanPredicate { start, end, filter: None }
    }

    /// The keys of a range.
    pub fn from_range(range: &KeyRange) -> Self {
        let successor = |key: &[u8]| [key, &[0]].concat();
        let start = match &range.lower {
            Bound::Included(key) => key.clone(),
            Bound::Excluded(key) => successor(key),
            Bound::Unbounded => Vec::new(),
        };
        let end = match &range.upper {
            Bound::Included(key) => Some(successor(key)),
            Bound::Excluded(key) => Some(key.clone()),
            Bound::Unbounded => None,
        };
        ScanPredicate::from_bounds(start, end)
    }

    /// Whether it covers the whole collection.
    pub fn is_whole_collection(&self) -> bool {
        self.start.is_empty() && self.end.is_none() && self.filter.is_none()
    }

    /// Restricts the range to documents that match `filter`. Of a future record only key and
    /// document are known, so a filter that uses its other values is ignored here.
    pub fn with_filter(self, filter: Filter) -> Self {
        let is_usable = !filter.matches_everything() && !filter.needs_log_metadata();
        ScanPredicate { filter: is_usable.then_some(filter), ..self }
    }
}

impl Predicate for ScanPredicate {
    fn covers(&self, key: &[u8], document: &Document) -> bool {
        let is_before_end = self.end.as_ref().is_none_or(|end| key < end.as_slice());
        if key < self.start.as_slice() || !is_before_end {
            return false;
        }
        let Some(filter) = &self.filter else { return true };
        let Ok(key) = std::str::from_utf8(key) else { return true };
        // The filter uses only key and document (see `with_filter`).
        let candidate =
            EncodedRecord { key, seq: 0, time_us: 0, provenance: Default::default(), document };
        filter.accepts_record(&candidate).unwrap_or(true)
    }
}
