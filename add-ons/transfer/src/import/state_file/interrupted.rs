//! Finds out which documents of an interrupted import are stored. After a crash, it is unknown whether the last batch was
//! committed, or a part of it. The log of the collection answers this: everything that the batch has written is after the
//! place where it began. The next import repeats its decisions for each key in order, without writing anything twice.

use std::collections::{HashMap, VecDeque};

use blockdb::document::validate_key;
use blockdb::{Collection, Document, Result};

use crate::import::document_comparison::DocumentComparer;
use crate::import::parse::ImportItem;

/// The documents of an interrupted import.
pub struct InterruptedImport {
    comparer: DocumentComparer,
    revisions_by_key: HashMap<String, KeyRevisions>,
}

/// The revisions of one key.
struct KeyRevisions {
    /// The newest one when the interrupted batch began, or the last one after it that was found in the input.
    newest: Option<Document>,
    /// Those that were written since, and not found in the input yet.
    later: VecDeque<Document>,
}

impl InterruptedImport {
    pub fn new(comparer: DocumentComparer) -> Self {
        InterruptedImport { comparer, revisions_by_key: HashMap::new() }
    }

    /// Whether the interrupted import has finished with this document: it has stored it after `after_seq`, or has found an
    /// equal one before. Call this for all documents of a key in order.
    pub fn is_already_stored(
        &mut self,
        collection: &Collection,
        key: &str,
        item: &ImportItem,
        after_seq: u64,
    ) -> Result<bool> {
        if validate_key(key).is_err() {
            return Ok(false);
        }
        if !self.revisions_by_key.contains_key(key) {
            let mut newest = None;
            let mut later = VecDeque::new();
            for record in collection.history(key)? {
                match record.seq < after_seq {
                    true => newest = Some(record.document),
                    false => later.push_back(record.document),
                }
            }
            self.revisions_by_key.insert(key.to_owned(), KeyRevisions { newest, later });
        }
        let Some(revisions) = self.revisions_by_key.get_mut(key) else { return Ok(false) };
        let is_equal = |stored: &Document| self.comparer.is_equal(stored, item);
        if revisions.later.front().is_some_and(is_equal) {
            revisions.newest = revisions.later.pop_front();
            return Ok(true);
        }
        // An equal document changed nothing then. Later ones did, so it must not be compared with them.
        if !revisions.later.is_empty() && revisions.newest.as_ref().is_some_and(is_equal) {
            return Ok(true);
        }
        revisions.later.clear();
        Ok(false)
    }
}
