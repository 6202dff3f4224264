//! Finds keys whose earlier revisions are missing in an export, because they were erased or have expired. An import keeps the
//! numbers of revisions, so it rejects the later ones.

use std::collections::HashMap;

use blockdb::{LogBound, Record, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::selection::RecordSelection;
use crate::option_names::NEWEST_OPTION;

/// Number of keys that are remembered. It bounds the memory. For further keys, no gap is found.
const KEYS_MAX: usize = 10_000_000;

/// The revisions that an export has written.
pub(super) struct RevisionGapDetector {
    /// The last revision of each key, by the hash of the key. A collision can only cause a wrong note.
    revisions: HashMap<u64, u64>,
    /// Whether the export begins with the log, so that each key must begin with revision 1.
    is_from_start: bool,
    /// The key and the number of the first revision that follows a gap.
    first_gap: Option<(String, u64)>,
}

impl RevisionGapDetector {
    /// Returns `None` if nothing was erased, so that other exports need no memory for their keys.
    pub fn for_selection(selection: &RecordSelection) -> Result<Option<RevisionGapDetector>> {
        let erasures = selection.collection.erasures(selection.after, LogBound::Open)?;
        let is_from_start = selection.after == LogBound::Open;
        let gaps =
            RevisionGapDetector { revisions: HashMap::new(), is_from_start, first_gap: None };
        Ok((!erasures.is_empty()).then_some(gaps))
    }

    /// Adds the next record of the export.
    pub fn add(&mut self, record: &Record) {
        if self.first_gap.is_some() {
            return;
        }
        let hash = xxh3_64(record.key.as_bytes());
        let is_full = self.revisions.len() == KEYS_MAX;
        let previous_revision = match self.revisions.get_mut(&hash) {
            Some(last) => Some(std::mem::replace(last, record.revision)),
            None if is_full => None,
            None => {
                self.revisions.insert(hash, record.revision);
                self.is_from_start.then_some(0)
            }
        };
        if previous_revision
            .is_some_and(|previous_revision| record.revision > previous_revision + 1)
        {
            self.first_gap = Some((record.key.clone(), record.revision));
        }
    }

    /// The note about the first gap, if there is one.
    pub fn note(self) -> Option<String> {
        let (key, revision) = self.first_gap?;
        Some(format!(
            "revision {} of key {key:?} was erased or has expired, and an import rejects all revisions after such \
             a gap; for a copy with all current records, export with {NEWEST_OPTION}",
            revision - 1
        ))
    }
}
