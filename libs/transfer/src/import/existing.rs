//! Imports documents whose keys may exist already: existing ones are left alone, or changed ones become revisions. This
//! uses only operations that a server has, too.

use std::collections::HashSet;

use blockdb::{Code, Collection, CollectionInfo, Document, Error, OnError, Record, Result};

use super::equality::Equality;
use super::erased::Erased;
use super::parse::Item;
use super::rejected::{InputLine, Rejection, is_about_item};
use super::repeats::{self, Repeats, Verdict};
use super::store::{LeftOut, Store, Write, is_about_others, of_lines, without_earlier};
use crate::advice::{MARK_MISSING, NEWEST, ON_EXISTING};

/// Number of keys that are looked up together.
const LOOKUP_KEYS: usize = 1000;
/// Size of the documents that are written together after they have waited.
const SETTLED_BYTES: usize = 8 << 20;

/// What to do with a document whose key exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnExisting {
    /// Leaves the stored document alone. The document of an erased record is left out.
    Skip,
    /// Appends the document as the next revision, unless it is equal. A new collection then keeps revisions.
    /// The document of an erased record is left out.
    Revise,
    /// Rejects the document with `duplicate_key`.
    #[default]
    Reject,
}

/// The treatment of existing keys in an import.
pub struct Existing {
    on_existing: OnExisting,
    pub equality: Equality,
    repeats: Repeats,
    /// `None` if the collection had no erased records when the import began.
    pub erased: Option<Erased>,
    /// Whether documents may wait for the end of the input. They may not if each batch is acknowledged or remembered.
    pub may_wait: bool,
    /// Whether the documents that have waited are being written.
    is_settling: bool,
    /// Number of documents that became a later revision.
    pub revised: u64,
    /// Number of documents that changed nothing.
    pub unchanged: u64,
}

/// What happens to an item.
enum Step {
    Unchanged,
    /// This document is appended to this revision, or is the first one.
    Write(Document, Option<u64>),
    /// The item waits, see `repeats.rs`.
    Wait,
    /// The item is a revision that was erased.
    Erased,
}

impl Existing {
    /// `info` describes the collection, unless it was just created.
    pub fn new(
        on_existing: OnExisting,
        collection: Collection,
        info: Option<&CollectionInfo>,
    ) -> Result<Self> {
        Ok(Existing {
            on_existing,
            equality: Equality::new(collection, info)?,
            repeats: Repeats::default(),
            erased: None,
            may_wait: false,
            is_settling: false,
            revised: 0,
            unchanged: 0,
        })
    }

    /// Writes items whose keys may exist.
    pub fn merge(
        &mut self,
        store: &mut Store,
        items: Vec<Item>,
        left_out: &mut LeftOut,
    ) -> Result<()> {
        self.merge_all(store, items, left_out)?;
        if self.repeats.is_full() {
            store.rejected.note(&format!(
                "too many documents equal earlier revisions to keep them in memory, so some can become revisions \
                 again; an export with {NEWEST} avoids this"
            ));
        } else if self.may_wait {
            return Ok(());
        }
        self.settle(store, left_out)
    }

    /// Decides about the items that wait, and writes those that are new.
    pub fn settle(&mut self, store: &mut Store, left_out: &mut LeftOut) -> Result<()> {
        let mut new = Vec::new();
        for (key, items) in self.repeats.take() {
            let history = store.collection.history(&key)?;
            let verdicts = repeats::decide(&self.equality, &history, &items);
            for (item, verdict) in items.into_iter().zip(verdicts) {
                match verdict {
                    Verdict::Stored => self.unchanged += 1,
                    Verdict::New => new.push(item),
                    Verdict::Rejected(error) => reject(store, item.line, error, left_out)?,
                }
            }
        }
        // The sort is stable, because a line can have several documents.
        new.sort_by(|one, next| one.line.cmp(&next.line));
        self.is_settling = true;
        let mut batch = Vec::new();
        let mut bytes = 0;
        for item in new {
            bytes += item.document.len_bytes();
            batch.push(item);
            if batch.len() == LOOKUP_KEYS || bytes >= SETTLED_BYTES {
                self.merge_all(store, std::mem::take(&mut batch), left_out)?;
                bytes = 0;
            }
        }
        self.merge_all(store, batch, left_out)?;
        self.is_settling = false;
        Ok(())
    }

    fn merge_all(
        &mut self,
        store: &mut Store,
        mut items: Vec<Item>,
        left_out: &mut LeftOut,
    ) -> Result<()> {
        while !items.is_empty() {
            // A key can occur several times. Each occurrence is compared with the one before it.
            let mut keys = HashSet::new();
            let (round, later) = items.into_iter().partition(|item: &Item| {
                let key = item.key.clone();
                keys.len() < LOOKUP_KEYS && key.is_none_or(|key| keys.insert(key))
            });
            self.merge_round(store, round, left_out)?;
            items = later;
        }
        Ok(())
    }

    /// Writes items with different keys.
    fn merge_round(
        &mut self,
        store: &mut Store,
        items: Vec<Item>,
        left_out: &mut LeftOut,
    ) -> Result<()> {
        // The engine rejects invalid keys, each with its line.
        let keys: Vec<&str> = items.iter().filter_map(Item::valid_key).collect();
        let mut stored = store.collection.get_many(&keys)?.into_iter();
        let mut writes: Vec<Write> = Vec::new();
        for item in items {
            let newest = item.valid_key().and_then(|_| stored.next().flatten());
            match self.step(store, &item, newest.as_ref()) {
                Ok(Step::Unchanged) => self.unchanged += 1,
                Ok(Step::Write(document, before)) => {
                    writes.push((Item { document, ..item }, before))
                }
                Ok(Step::Wait) => self.repeats.add(item.key.clone().unwrap_or_default(), item),
                Ok(Step::Erased) => self.leave_out_erased(store, &item),
                Err(error) => reject(store, item.line, error, left_out)?,
            }
        }
        if self.erased.is_some() {
            // Erased keys look like new ones. They are searched only after a failure, because each key needs a call.
            match self.write_together(store, &writes) {
                Err(error) if is_about_item(error.code()) || is_about_others(error.code()) => {
                    writes = self.without_erased(store, writes)?;
                }
                written => return written,
            }
        }
        match store.on_error {
            OnError::Stop => self.write_all(store, &writes),
            OnError::Skip => self.write_each(store, writes, left_out),
        }
    }

    /// Leaves out the writes that erased records prevent.
    fn without_erased(&mut self, store: &mut Store, writes: Vec<Write>) -> Result<Vec<Write>> {
        let mut others = Vec::with_capacity(writes.len());
        for write in writes {
            match &self.erased {
                Some(erased) if erased.prevents(&write)? => self.leave_out_erased(store, &write.0),
                _ => others.push(write),
            }
        }
        Ok(others)
    }

    fn leave_out_erased(&mut self, store: &mut Store, item: &Item) {
        self.unchanged += 1;
        if let Some(erased) = &mut self.erased {
            erased.note(item, &mut store.rejected);
        }
    }

    /// Decides about an item, given the newest record of its key.
    fn step(&mut self, store: &mut Store, item: &Item, newest: Option<&Record>) -> Result<Step> {
        let is_watched =
            self.on_existing == OnExisting::Revise && !item.is_numbered && !self.is_settling;
        let key = item.key.as_deref().filter(|_| is_watched);
        let is_repeated = key.is_some_and(|key| self.repeats.see(key, item, &mut store.rejected));
        let is_whole = item.is_whole();
        let Some(newest) = newest else {
            // An export can have later revisions without the first one.
            let before = item.revision.checked_sub(1).filter(|before| is_whole && *before > 0);
            return Ok(Step::Write(self.equality.first(item)?, before));
        };
        // The revisions of a key in an export follow each other, also if this import has stored the first one.
        let is_own = newest.seq >= store.begin_seq;
        if item.is_numbered && item.revision > newest.revision {
            if is_whole {
                return Ok(Step::Write(item.document.clone(), Some(item.revision - 1)));
            }
            if is_own {
                return Ok(Step::Write(self.appended(item, newest)?, Some(newest.revision)));
            }
        }
        match self.on_existing {
            OnExisting::Skip => Ok(Step::Unchanged),
            OnExisting::Reject => Err(Error::new(
                Code::DuplicateKey,
                format!(
                    "key {:?} already exists; to change records, add {advice}",
                    newest.key,
                    advice = ON_EXISTING.with("revise")
                ),
            )),
            OnExisting::Revise
                if is_whole || (item.is_numbered && item.revision < newest.revision) =>
            {
                self.check_stored(store, item, newest)
            }
            OnExisting::Revise => {
                if is_watched && self.repeats.has(&newest.key) {
                    return Ok(Step::Wait);
                }
                self.note_limits(store, item, newest);
                let change = self.equality.change(&newest.document, item).transpose();
                let Some(change) = change else { return Ok(Step::Unchanged) };
                if is_watched && !is_own && self.must_wait(store, item, newest, is_repeated)? {
                    return Ok(Step::Wait);
                }
                Ok(Step::Write(change?, Some(newest.revision)))
            }
        }
    }

    /// The next revision after `newest`, even if it is equal.
    fn appended(&self, item: &Item, newest: &Record) -> Result<Document> {
        let change = self.equality.change(&newest.document, item)?;
        Ok(change.unwrap_or_else(|| newest.document.clone()))
    }

    /// Whether an item that differs from the newest record may be an earlier revision.
    fn must_wait(
        &self,
        store: &Store,
        item: &Item,
        newest: &Record,
        is_repeated: bool,
    ) -> Result<bool> {
        Ok(match () {
            () if newest.revision == 1 => false,
            () if item.is_exported_row() => true,
            () if !self.may_wait => false,
            () => {
                is_repeated || repeats::is_earlier(&store.collection, &self.equality, newest, item)?
            }
        })
    }

    /// Reports what the columns of a table cannot express.
    fn note_limits(&self, store: &mut Store, item: &Item, newest: &Record) {
        if item.is_exported_row() && !item.is_numbered && newest.revision > 1 {
            store.rejected.note(
                "rows without $revision are compared with the newest revisions, so an edited row can take back \
                 changes that were made after the export",
            );
        }
        if !self.equality.continues
            && let Some(field) = self.equality.kept_mark(&newest.document, item)
        {
            store.rejected.note(&format!(
                "some rows belong to soft-deleted records, which stay deleted; to continue them, add an empty column \
                 {field}, or {MARK_MISSING} if the input is complete"));
        }
    }

    /// Returns an error unless the item equals the revision that it names, this revision was erased, or the edits are stored
    /// already.
    fn check_stored(&self, store: &Store, item: &Item, newest: &Record) -> Result<Step> {
        let is_revision = |number: u64| -> Result<bool> {
            let record = match number == newest.revision {
                true => Some(newest.clone()),
                false => repeats::revision(&store.collection, &newest.key, number)?,
            };
            Ok(record.is_some_and(|record| self.equality.is_equal(&record.document, item)))
        };
        let key = &newest.key;
        let named = item.revision;
        if is_revision(named)? {
            return Ok(Step::Unchanged);
        }
        if let Some(erased) = &self.erased
            && erased.has_revision(item)?
        {
            return Ok(Step::Erased);
        }
        if !item.is_partial {
            let detail = format!("key {key:?} has another document as revision {named}");
            return Err(Error::new(Code::DuplicateKey, detail));
        }
        if is_revision(newest.revision)? || is_revision(named + 1)? {
            return Ok(Step::Unchanged);
        }
        Err(Error::new(
            Code::PreconditionFailed,
            format!(
                "this is an edit of revision {named} of key {key:?}, but the newest revision is {}; export \
                 the record again with {NEWEST}, and repeat the edit",
                newest.revision
            ),
        ))
    }

    /// Writes all documents or none.
    fn write_all(&mut self, store: &mut Store, writes: &[Write]) -> Result<()> {
        let (Some(first), Some(last)) = (writes.first(), writes.last()) else { return Ok(()) };
        let written = self.write_together(store, writes);
        let has_later = writes.iter().any(|(item, before)| item.is_whole() && before.is_some());
        written.map_err(|error| {
            let error = of_lines(error, &first.0.line, &last.0.line);
            if has_later { without_earlier(error) } else { error }
        })
    }

    /// Writes the documents, and leaves out those that are rejected.
    fn write_each(
        &mut self,
        store: &mut Store,
        writes: Vec<Write>,
        left_out: &mut LeftOut,
    ) -> Result<()> {
        let (mut new, mut changed) = (Vec::new(), Vec::new());
        for (item, before) in writes {
            match before {
                None => new.push(item),
                before => changed.push((item, before)),
            }
        }
        store.insert(new, &mut || None, left_out)?;
        match self.write_together(store, &changed) {
            // One of them was rejected, or another client has changed a record. The others can still be written.
            Err(error) if is_about_item(error.code()) || is_about_others(error.code()) => {
                for (item, before) in changed {
                    let before = before.unwrap_or_default();
                    self.revised += u64::from(store.put(item, before, left_out)?);
                }
                Ok(())
            }
            written => written,
        }
    }

    /// Writes all documents in one transaction.
    fn write_together(&mut self, store: &mut Store, writes: &[Write]) -> Result<()> {
        if writes.is_empty() {
            return Ok(());
        }
        store.commit(writes)?;
        let revised = writes.iter().filter(|(_, before)| before.is_some()).count() as u64;
        self.revised += revised;
        store.inserted += writes.len() as u64 - revised;
        Ok(())
    }
}

/// Leaves out the item in `line`. Returns an error if the import ends.
fn reject(store: &Store, line: InputLine, error: Error, left_out: &mut LeftOut) -> Result<()> {
    if !is_about_item(error.code()) {
        return Err(error);
    }
    if store.on_error == OnError::Stop {
        return Err(error.within(line));
    }
    left_out.add(Rejection::new(line, &error));
    Ok(())
}
