//! Keys that occur several times in an input without revision numbers. Each occurrence becomes a revision. So in a second
//! import of the same input, the first occurrence looks like a return to an earlier revision. Such a document waits, with
//! the later ones of its key, until the end of the input shows whether all of them are stored already.

use std::collections::{HashMap, HashSet};

use blockdb::{Code, Collection, Error, Record, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::equality::Equality;
use super::parse::Item;
use super::rejected::Rejected;
use crate::advice::{NEWEST, preview};

/// Memory for waiting documents. Beyond it, they are decided with what is known.
const WAITING_BYTES_MAX: usize = 256 << 20;
/// Number of keys that are remembered. It bounds the memory of an import that never ends.
const KEYS_MAX: usize = 25_000_000;
/// Number of repeated keys that notes name.
const KEYS_NAMED: usize = 5;
/// Up to this number of revisions, a changed document is compared with all of them.
const HISTORY_MAX: u64 = 32;
/// In a longer history, it is compared with the first revision and this many recent ones.
const RECENT: u64 = 8;

/// The keys that have occurred, and the documents that wait.
#[derive(Default)]
pub struct Repeats {
    /// Hashes of the keys. A collision only causes a wrong note, and lets a document wait.
    seen: HashSet<u64>,
    named: HashSet<String>,
    waiting: HashMap<String, Vec<Item>>,
    waiting_bytes: usize,
}

/// The decision about an item that has waited.
pub enum Verdict {
    /// It is stored already.
    Stored,
    /// It is compared with the newest revision, and written if it differs.
    New,
    Rejected(Error),
}

impl Repeats {
    /// Notes the key of an item, and reports it if it is repeated. Returns whether it is.
    pub fn see(&mut self, key: &str, item: &Item, rejected: &mut Rejected) -> bool {
        if self.seen.len() == KEYS_MAX {
            self.seen.clear();
        }
        let is_repeated = !self.seen.insert(xxh3_64(key.as_bytes()));
        // An export has a row for each revision.
        if is_repeated && !item.is_exported_row() && !self.named.contains(key) {
            if self.named.len() < KEYS_NAMED {
                self.named.insert(key.to_owned());
                rejected.note(&format!(
                    "the key {key:?} occurs again in {}; its last document in the input becomes the newest \
                     revision",
                    item.line
                ));
            } else {
                rejected.note(&format!("more keys occur several times; {} counts them", preview()));
            }
        }
        is_repeated
    }

    /// Whether documents of this key wait.
    pub fn has(&self, key: &str) -> bool {
        self.waiting.contains_key(key)
    }

    /// Lets an item wait.
    pub fn add(&mut self, key: String, item: Item) {
        let row = item.row.as_ref().map_or(0, |row| row.len_bytes());
        self.waiting_bytes += size_of::<Item>() + 2 * key.len() + item.document.len_bytes() + row;
        self.waiting.entry(key).or_default().push(item);
    }

    /// Whether the waiting documents must be decided now.
    pub fn is_full(&self) -> bool {
        self.waiting_bytes > WAITING_BYTES_MAX
    }

    /// Takes the waiting documents of each key.
    pub fn take(&mut self) -> HashMap<String, Vec<Item>> {
        self.waiting_bytes = 0;
        std::mem::take(&mut self.waiting)
    }
}

/// A revision of a key. Returns `None` if it is missing or erased.
pub fn revision(collection: &Collection, key: &str, number: u64) -> Result<Option<Record>> {
    match collection.get_revision(key, number) {
        Err(error) if error.code() == Code::Erased => Ok(None),
        found => found,
    }
}

/// Whether the first occurrence of a key equals a revision before `newest`. An export of documents begins with the first
/// revision, and a nightly file with a recent one.
pub fn is_earlier(
    collection: &Collection,
    equality: &Equality,
    newest: &Record,
    item: &Item,
) -> Result<bool> {
    let is_equal = |record: &Record| equality.is_equal(&record.document, item);
    if newest.revision <= HISTORY_MAX {
        return Ok(collection.history(&newest.key)?.iter().any(is_equal));
    }
    for number in (newest.revision - RECENT..newest.revision).rev().chain([1]) {
        if revision(collection, &newest.key, number)?.as_ref().is_some_and(is_equal) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Decides about the waiting items of a key, given its revisions.
pub fn decide(equality: &Equality, history: &[Record], items: &[Item]) -> Vec<Verdict> {
    if items.iter().all(Item::is_exported_row) {
        return decide_rows(equality, history, items);
    }
    let is_equal = |record: &Record, item: &Item| equality.is_equal(&record.document, item);
    let Some((newest, earlier)) = history.split_last() else {
        return items.iter().map(|_| Verdict::New).collect();
    };
    // An earlier import has stored the items up to the one that is the newest revision, if they are revisions in this order.
    let end = items.iter().rposition(|item| is_equal(newest, item)).map_or(0, |last| last + 1);
    let mut rest = history;
    let is_stored = items[..end].iter().all(|item| {
        let found = rest.iter().position(|record| is_equal(record, item));
        found.map(|place| rest = &rest[place..]).is_some()
    });
    // An export of all revisions, in which the newest one was edited.
    let is_edited = items.len() == history.len()
        && earlier.iter().zip(items).all(|(record, item)| is_equal(record, item));
    let stored = match () {
        () if is_stored && end == items.len() => end,
        () if is_edited => earlier.len(),
        () if is_stored => end,
        () => 0,
    };
    let verdict = |place: usize| if place < stored { Verdict::Stored } else { Verdict::New };
    (0..items.len()).map(verdict).collect()
}

/// Decides about rows of an export that has `$key`, but not `$revision`. Only the last row of a key can change it.
fn decide_rows(equality: &Equality, history: &[Record], items: &[Item]) -> Vec<Verdict> {
    let refused = |detail: String| {
        let advice =
            format!("export the table with {NEWEST} and the column $revision, and edit this one");
        Verdict::Rejected(Error::new(Code::PreconditionFailed, format!("{detail}; {advice}")))
    };
    let has_erased = history.last().is_some_and(|newest| newest.revision > history.len() as u64);
    let mut verdicts = Vec::new();
    // Rows are in the order of their revisions, so the search continues at the last match.
    let mut start = 0;
    for (place, item) in items.iter().enumerate() {
        let key = item.key.as_deref().unwrap_or_default();
        let is_equal = |at: &usize| equality.is_equal(&history[*at].document, item);
        if place + 1 < items.len() {
            let found = (start..history.len()).chain(0..start).find(is_equal);
            start = found.unwrap_or(start);
            verdicts.push(match found {
                Some(_) => Verdict::Stored,
                None => {
                    refused(format!("the row was edited, but a later row also has the key {key:?}"))
                }
            });
            continue;
        }
        verdicts.push(match (0..history.len()).rev().find(is_equal) {
            Some(at) if at + 1 < history.len() => refused(format!(
                "the row equals revision {} of key {key:?}, so it would take back a later change",
                history[at].revision
            )),
            None if has_erased => refused(format!(
                "key {key:?} has erased revisions, so the row could bring back erased values"
            )),
            _ => Verdict::New,
        });
    }
    verdicts
}
