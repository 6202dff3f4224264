//! The writing thread of an import: commits batches to the collection in order. Rejected documents are reported with
//! their line number; any other error ends the import.

use blockdb::{
    BulkResult, BulkStop, Code, Collection, Db, Error, InsertMany, Keyed, OnError, OperationList,
    Result, TransactionOptions, Value,
};

use super::existing::{Existing, OnExisting};
use super::parse::{Batch, Item};
use super::rejected::{InputLine, Rejected, Rejection, is_about_item};
use crate::advice::{AFTER, NEWEST, SINCE};

/// Number of documents after which a [`Series`] ends. Their lines are kept in memory, and rejected ones are reported at its end.
const SERIES_ITEMS_MAX: usize = 100_000;

/// Returns the next batch of the input, if it has as many documents, only first revisions, and nothing to report.
type Following<'a> = &'a mut dyn FnMut() -> Option<Batch>;

/// The items of several batches of one size, for one bulk insert. The engine then prepares a batch while earlier ones are
/// synced, and batches that wait share a sync.
struct Series<'a> {
    items: std::vec::IntoIter<Item>,
    /// The lines of all batches so far.
    lines: Vec<InputLine>,
    following: Following<'a>,
}

impl Iterator for Series<'_> {
    type Item = Keyed;

    fn next(&mut self) -> Option<Keyed> {
        let item = self.items.next()?;
        // The engine only works ahead if it knows that a whole batch follows. A small batch size was chosen by the user.
        if self.items.as_slice().is_empty()
            && (InsertMany::default().batch..SERIES_ITEMS_MAX).contains(&self.lines.len())
            && let Some(batch) = (self.following)()
        {
            self.lines.extend(batch.items.iter().map(|item| item.line.clone()));
            self.items = batch.items.into_iter();
        }
        Some(Keyed { key: item.key, document: item.document })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.items.len(), None)
    }
}

/// Rejected lines of one batch. `count` can exceed the length of `known`, because the engine returns details only for
/// the first errors.
pub(super) struct LeftOut {
    known: Vec<Rejection>,
    count: u64,
}

impl LeftOut {
    pub fn add(&mut self, rejection: Rejection) {
        self.known.push(rejection);
        self.count += 1;
    }
}

/// A document to write, and the revision after which it is appended. `None` for a first revision.
pub(super) type Write = (Item, Option<u64>);

/// Writes batches and counts the results.
pub struct Store {
    db: Db,
    pub(super) collection: Collection,
    pub(super) on_error: OnError,
    /// The treatment of existing keys. `None` if their documents are rejected.
    pub existing: Option<Existing>,
    /// Number of records written.
    pub inserted: u64,
    /// Number of rows without a key field that were stored already.
    pub recognised: u64,
    /// Rejected lines.
    pub rejected: Rejected,
    /// Number of rounded decimals.
    pub rounded: u64,
    /// Number of records that were marked as ended.
    pub marked: u64,
    /// Whether the first revision above 1 may turn revisions on. True if this import created the collection.
    pub turns_on_revisions: bool,
    /// Records from this sequence number on were written by this import, or by others at the same time.
    pub begin_seq: u64,
}

impl Store {
    pub fn new(
        db: &Db,
        name: &str,
        on_error: OnError,
        existing: Option<Existing>,
        rejected: Rejected,
    ) -> Self {
        Store {
            db: db.clone(),
            collection: db.collection(name),
            on_error,
            existing,
            recognised: 0,
            inserted: 0,
            rejected,
            rounded: 0,
            marked: 0,
            turns_on_revisions: false,
            begin_seq: 0,
        }
    }

    /// Commits a batch, and reports its rejected lines in order. If it has only new documents, the batches of `following`
    /// are committed too.
    pub fn write(&mut self, batch: Batch, following: Following<'_>) -> Result<()> {
        batch.notes.iter().for_each(|each| self.rejected.note(each));
        if let (OnError::Stop, Some(first)) = (self.on_error, batch.rejected.first()) {
            return Err(first.to_error());
        }
        let is_new = self.existing.is_none() && batch.items.iter().all(|item| item.revision <= 1);
        let mut left_out = LeftOut { count: batch.rejected.len() as u64, known: batch.rejected };
        self.rounded += batch.rounded;
        let written = match is_new {
            true => self.insert(batch.items, following, &mut left_out),
            false => self.write_items(batch.items, &mut left_out),
        };
        self.rejected.tell(left_out.known, left_out.count);
        written
    }

    /// Writes the documents that have waited for the end of the input, or for a pause in it.
    pub fn settle(&mut self) -> Result<()> {
        let Some(mut existing) = self.existing.take() else { return Ok(()) };
        let mut left_out = LeftOut { count: 0, known: Vec::new() };
        let settled = existing.settle(self, &mut left_out);
        self.existing = Some(existing);
        self.rejected.tell(left_out.known, left_out.count);
        settled
    }

    fn write_items(&mut self, items: Vec<Item>, left_out: &mut LeftOut) -> Result<()> {
        if let Some(mut existing) = self.existing.take() {
            let merged = existing.merge(self, items, left_out);
            self.existing = Some(existing);
            return merged;
        }
        if items.iter().any(|item| item.is_partial && item.revision > 1) {
            // Earlier revisions may be left out, so the stored records determine the numbers.
            let mut existing = Existing::new(OnExisting::Reject, self.collection.clone(), None)?;
            let merged = existing.merge(self, items, left_out);
            self.inserted += existing.revised;
            return merged;
        }
        // Later revisions of an export share one transaction, because each single write needs a sync.
        let before = |item: &Item| item.revision.checked_sub(1).filter(|before| *before > 0);
        let writes: Vec<Write> = items
            .into_iter()
            .map(|item| {
                let before = before(&item);
                (item, before)
            })
            .collect();
        match self.commit(&writes) {
            Ok(()) => {
                self.inserted += writes.len() as u64;
                Ok(())
            }
            Err(error) if is_about_item(error.code()) || is_about_others(error.code()) => {
                self.write_singly(writes, left_out)
            }
            Err(error) => Err(error),
        }
    }

    /// Writes each later revision alone, so that a rejected one does not affect the others.
    fn write_singly(&mut self, writes: Vec<Write>, left_out: &mut LeftOut) -> Result<()> {
        let mut run = Vec::with_capacity(writes.len());
        for (item, before) in writes {
            let Some(before) = before else {
                run.push(item);
                continue;
            };
            self.insert(std::mem::take(&mut run), &mut || None, left_out)?;
            self.inserted += u64::from(self.put(item, before, left_out)?);
        }
        self.insert(run, &mut || None, left_out)
    }

    /// Writes all documents in one transaction. The caller counts them.
    pub(super) fn commit(&mut self, writes: &[Write]) -> Result<()> {
        if writes.iter().any(|(_, before)| before.is_some()) {
            self.allow_revisions()?;
        }
        let name = self.collection.name();
        let mut list = OperationList::default();
        for (item, before) in writes {
            let document = item.document.clone();
            match (&item.key, before) {
                (Some(key), Some(before)) => list.put(name, key, document, Some(*before)),
                (Some(key), None) => list.insert(name, (key.as_str(), document)),
                (None, _) => list.insert(name, document),
            }
        }
        self.db.run(&list, TransactionOptions::default())?;
        Ok(())
    }

    /// Inserts first revisions as one batch, and then the batches of `following`.
    pub(super) fn insert(
        &mut self,
        items: Vec<Item>,
        following: Following<'_>,
        left_out: &mut LeftOut,
    ) -> Result<()> {
        let size @ (1..) = items.len() else { return Ok(()) };
        let lines = items.iter().map(|item| item.line.clone()).collect();
        let mut series = Series { items: items.into_iter(), lines, following };
        let options = InsertMany { batch: size, on_error: self.on_error };
        let mut done = 0;
        let mut result = BulkResult::default();
        let ended = self.collection.insert_many_with(&mut series, options, &mut |count, so_far| {
            done = count as usize;
            result = so_far.clone();
        });
        let result = ended.as_ref().unwrap_or(&result);
        let lines = series.lines;
        self.inserted += result.inserted;
        let known = result.errors.iter().filter_map(|error| {
            let line = lines.get(usize::try_from(error.index).ok()?)?.clone();
            Some(Rejection::new(line, &error.to_error()))
        });
        left_out.known.extend(known);
        left_out.count += result.rejected;
        let Err(mut error) = ended else { return Ok(()) };

        // The message counts from the beginning of the batch that has failed.
        if let Some(stop) = error.bulk_stop().filter(|_| done > 0) {
            let item = stop.item.map(|item| item % size as u64);
            error = error.without_bulk_stop().ending_bulk(BulkStop { item, inserted: 0 });
        }
        let first = done.min(lines.len() - size);
        Err(of_lines(error, &lines[first], &lines[first + size - 1]))
    }

    /// Turns revisions on before the first later revision is written, if this import may do so.
    fn allow_revisions(&mut self) -> Result<()> {
        if std::mem::take(&mut self.turns_on_revisions) {
            self.collection.configure(&[("revisions".to_owned(), Value::Bool(true))])?;
        }
        Ok(())
    }

    /// Appends a document to revision `before`. Returns false if it was rejected.
    pub(super) fn put(&mut self, item: Item, before: u64, left_out: &mut LeftOut) -> Result<bool> {
        self.allow_revisions()?;
        let key = item.key.unwrap_or_default();
        match self.collection.put(&key, item.document, Some(before)) {
            Ok(_) => Ok(true),
            Err(error) if is_about_item(error.code()) => {
                let error = if item.revision > 1 && !item.is_partial {
                    without_earlier(error)
                } else {
                    error
                };
                if self.on_error == OnError::Stop {
                    return Err(error.within(item.line));
                }
                left_out.add(Rejection::new(item.line, &error));
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Adds the number of stored records, including new revisions, to the error that ended the import.
    pub fn ended(&self, error: Error) -> Error {
        let revised = self.existing.as_ref().map_or(0, |existing| existing.revised);
        let stored = match self.inserted + revised {
            1 => "1 record was stored".to_owned(),
            count => format!("{count} records were stored"),
        };
        error.note(match self.rejected.count() {
            0 => stored,
            1 => format!("{stored}, 1 line was rejected"),
            rejected => format!("{stored}, {rejected} lines were rejected"),
        })
    }
}

/// Whether an error is caused by other clients.
pub(super) fn is_about_others(code: Code) -> bool {
    matches!(code, Code::Conflict | Code::Deadlock | Code::LockTimeout)
}

/// Rewords an error of `insert_many`. It removes the number of inserted records, because the engine counts only those of
/// one call. An error about a document gets the lines of the batch.
pub(super) fn of_lines(error: Error, first: &InputLine, last: &InputLine) -> Error {
    let error = match error.bulk_stop().and_then(|stop| stop.item) {
        Some(_) => error,
        None => error.without_bulk_stop(),
    };
    match is_about_item(error.code()) {
        true => error.within(format!("in {}", first.to(last))),
        false => error,
    }
}

/// Adds a hint if a later revision was rejected: an export can lack the earlier ones.
pub(super) fn without_earlier(error: Error) -> Error {
    match error.code() {
        Code::PreconditionFailed => error.note(format!(
            "the export lacks earlier revisions: if it was made with {AFTER} or {SINCE}, import the part before it \
             first; if they were erased or have expired, export with {NEWEST}, and import that file into a new \
             collection"
        )),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::path::Path;

    use super::*;

    #[test]
    fn a_full_disk_is_reported_with_its_file_and_without_the_count_of_one_call() {
        let line = |number| InputLine { number, ..InputLine::default() };
        let full = Error::storage("write", Path::new("log/wal_1"), ErrorKind::StorageFull.into());
        let full = full.ending_bulk(blockdb::BulkStop { item: None, inserted: 0 });
        let error = of_lines(full, &line(1), &line(1000));
        assert_eq!(error.code(), Code::StorageFull);
        assert_eq!(error.detail_with_place(), "write failed: no storage space (log/wal_1)");
    }
}
