//! Keys that occur several times in an input without revision numbers. Each occurrence becomes a revision. So in a second
//! import of the same input, the first occurrence looks like a return to an earlier revision. Such a document waits, with
//! the later ones of its key, until the end of the input shows whether all of them are stored already.

use std::collections::{HashMap, HashSet};

use blockdb::{Code, Collection, Error, Record, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::document_comparison::DocumentComparer;
use super::parse::ImportItem;
use super::rejected::RejectionReporter;
use crate::option_names::{NEWEST_OPTION, dry_run_option_name};

/// Memory for waiting documents. Beyond it, they are decided with what is known.
const DEFERRED_BYTES_MAX: usize = 256 << 20;
/// Number of keys that are remembered. It bounds the memory of an import that never ends.
const TRACKED_KEYS_MAX: usize = 25_000_000;
/// Number of repeated keys that notes name.
const NAMED_KEYS_MAX: usize = 5;
/// Up to this number of revisions, a changed document is compared with all of them.
const FULLY_COMPARED_REVISIONS_MAX: u64 = 32;
/// In a longer history, it is compared with the first revision and this many recent ones.
const RECENT_REVISIONS: u64 = 8;

/// The keys that have occurred, and the documents that wait.
#[derive(Default)]
pub struct RepeatedKeyTracker {
    /// Hashes of the keys. A collision only causes a wrong note, and lets a document wait.
    seen: HashSet<u64>,
    reported_keys: HashSet<String>,
    deferred: HashMap<String, Vec<ImportItem>>,
    deferred_bytes: usize,
}

/// The decision about an item that has waited.
pub enum DeferredVerdict {
    /// It is stored already.
    AlreadyStored,
    /// It is compared with the newest revision, and written if it differs.
    New,
    Rejected(Error),
}

impl RepeatedKeyTracker {
    /// Notes the key of an item, and reports it if it is repeated. Returns whether it is.
    pub fn record_occurrence(
        &mut self,
        key: &str,
        item: &ImportItem,
        reporter: &mut RejectionReporter,
    ) -> bool {
        if self.seen.len() == TRACKED_KEYS_MAX {
            self.seen.clear();
        }
        let is_repeated = !self.seen.insert(xxh3_64(key.as_bytes()));
        // An export has a row for each revision.
        if is_repeated && !item.is_exported_row() && !self.reported_keys.contains(key) {
            if self.reported_keys.len() < NAMED_KEYS_MAX {
                self.reported_keys.insert(key.to_owned());
                reporter.note(&format!(
                    "the key {key:?} occurs again in {}; its last document in the input becomes the newest \
                     revision",
                    item.line
                ));
            } else {
                reporter.note(&format!(
                    "more keys occur several times; {} counts them",
                    dry_run_option_name()
                ));
            }
        }
        is_repeated
    }

    /// Whether documents of this key wait.
    pub fn has_deferred(&self, key: &str) -> bool {
        self.deferred.contains_key(key)
    }

    /// Lets an item wait.
    pub fn defer(&mut self, key: String, item: ImportItem) {
        let row_bytes = item.row.as_ref().map_or(0, |table_row| table_row.len_bytes());
        self.deferred_bytes +=
            size_of::<ImportItem>() + 2 * key.len() + item.document.len_bytes() + row_bytes;
        self.deferred.entry(key).or_default().push(item);
    }

    /// Whether the waiting documents must be decided now.
    pub fn is_full(&self) -> bool {
        self.deferred_bytes > DEFERRED_BYTES_MAX
    }

    /// Takes the waiting documents of each key.
    pub fn take_deferred(&mut self) -> HashMap<String, Vec<ImportItem>> {
        self.deferred_bytes = 0;
        std::mem::take(&mut self.deferred)
    }
}

/// A revision of a key. Returns `None` if it is missing or erased.
pub fn get_unerased_revision(
    collection: &Collection,
    key: &str,
    number: u64,
) -> Result<Option<Record>> {
    match collection.get_revision(key, number) {
        Err(error) if error.code() == Code::Erased => Ok(None),
        found => found,
    }
}

/// Whether the first occurrence of a key equals a revision before `newest`. An export of documents begins with the first
/// revision, and a nightly file with a recent one.
pub fn equals_earlier_revision(
    collection: &Collection,
    comparer: &DocumentComparer,
    newest: &Record,
    item: &ImportItem,
) -> Result<bool> {
    let is_equal = |record: &Record| comparer.is_equal(&record.document, item);
    if newest.revision <= FULLY_COMPARED_REVISIONS_MAX {
        return Ok(collection.history(&newest.key)?.iter().any(is_equal));
    }
    for number in (newest.revision - RECENT_REVISIONS..newest.revision).rev().chain([1]) {
        if get_unerased_revision(collection, &newest.key, number)?.as_ref().is_some_and(is_equal) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Decides about the waiting items of a key, given its revisions.
pub fn classify_deferred(
    comparer: &DocumentComparer,
    history: &[Record],
    items: &[ImportItem],
) -> Vec<DeferredVerdict> {
    if items.iter().all(ImportItem::is_exported_row) {
        return classify_deferred_rows(comparer, history, items);
    }
    let is_equal = |record: &Record, item: &ImportItem| comparer.is_equal(&record.document, item);
    let Some((newest, earlier)) = history.split_last() else {
        return items.iter().map(|_| DeferredVerdict::New).collect();
    };
    // An earlier import has stored the items up to the one that is the newest revision, if they are revisions in this order.
    let end = items.iter().rposition(|item| is_equal(newest, item)).map_or(0, |last| last + 1);
    let mut rest = history;
    let is_stored = items[..end].iter().all(|item| {
        let found = rest.iter().position(|record| is_equal(record, item));
        found.map(|index| rest = &rest[index..]).is_some()
    });
    // An export of all revisions, in which the newest one was edited.
    let has_only_newest_edited = items.len() == history.len()
        && earlier.iter().zip(items).all(|(record, item)| is_equal(record, item));
    let stored_count = match () {
        () if is_stored && end == items.len() => end,
        () if has_only_newest_edited => earlier.len(),
        () if is_stored => end,
        () => 0,
    };
    let verdict = |index: usize| {
        if index < stored_count { DeferredVerdict::AlreadyStored } else { DeferredVerdict::New }
    };
    (0..items.len()).map(verdict).collect()
}

/// Decides about rows of an export that has `$key`, but not `$revision`. Only the last row of a key can change it.
fn classify_deferred_rows(
    comparer: &DocumentComparer,
    history: &[Record],
    items: &[ImportItem],
) -> Vec<DeferredVerdict> {
    let reject = |detail: String| {
        let advice = format!(
            "export the table with {NEWEST_OPTION} and the column $revision, and edit this one"
        );
        DeferredVerdict::Rejected(Error::new(
            Code::PreconditionFailed,
            format!("{detail}; {advice}"),
        ))
    };
    let has_erased = history.last().is_some_and(|newest| newest.revision > history.len() as u64);
    let mut verdicts = Vec::new();
    // Rows are in the order of their revisions, so the search continues at the last match.
    let mut start = 0;
    for (index, item) in items.iter().enumerate() {
        let key = item.key.as_deref().unwrap_or_default();
        let is_equal =
            |revision_index: &usize| comparer.is_equal(&history[*revision_index].document, item);
        if index + 1 < items.len() {
            let found = (start..history.len()).chain(0..start).find(is_equal);
            start = found.unwrap_or(start);
            verdicts.push(match found {
                Some(_) => DeferredVerdict::AlreadyStored,
                None => {
                    reject(format!("the row was edited, but a later row also has the key {key:?}"))
                }
            });
            continue;
        }
        verdicts.push(match (0..history.len()).rev().find(is_equal) {
            Some(revision_index) if revision_index + 1 < history.len() => reject(format!(
                "the row equals revision {} of key {key:?}, so it would take back a later change",
                history[revision_index].revision
            )),
            None if has_erased => reject(format!(
                "key {key:?} has erased revisions, so the row could bring back erased values"
            )),
            _ => DeferredVerdict::New,
        });
    }
    verdicts
}
