//! The writing thread of an import: commits batches to the collection in order. Rejected documents are reported with
//! their line number; any other error ends the import.

use blockdb::{
    BulkResult, BulkStop, Code, Collection, Db, Error, InsertMany, KeyedDocument, OnError,
    OperationList, Result, TransactionOptions, Value,
};

use super::existing_keys::{ExistingKeyMerger, OnExisting};
use super::parse::{ImportBatch, ImportItem};
use super::rejected::{InputLine, Rejection, RejectionReporter, is_item_error};
use crate::option_names::{AFTER, NEWEST_OPTION, SINCE};

/// Number of documents after which a [`BatchSeries`] ends. Their lines are kept in memory, and rejected ones are reported at its end.
const SERIES_ITEMS_MAX: usize = 100_000;

/// Returns the next batch of the input, if it has as many documents, only first revisions, and nothing to report.
type NextBatchFn<'a> = &'a mut dyn FnMut() -> Option<ImportBatch>;

/// The items of several batches of one size, for one bulk insert. The engine then prepares a batch while earlier ones are
/// synced, and batches that wait share a sync.
struct BatchSeries<'a> {
    items: std::vec::IntoIter<ImportItem>,
    /// The lines of all batches so far.
    lines: Vec<InputLine>,
    next_batch: NextBatchFn<'a>,
}

impl Iterator for BatchSeries<'_> {
    type Item = KeyedDocument;

    fn next(&mut self) -> Option<KeyedDocument> {
        let item = self.items.next()?;
        // The engine only works ahead if it knows that a whole batch follows. A small batch size was chosen by the user.
        if self.items.as_slice().is_empty()
            && (InsertMany::default().batch..SERIES_ITEMS_MAX).contains(&self.lines.len())
            && let Some(batch) = (self.next_batch)()
        {
            self.lines.extend(batch.items.iter().map(|item| item.line.clone()));
            self.items = batch.items.into_iter();
        }
        Some(KeyedDocument { key: item.key, document: item.document })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.items.len(), None)
    }
}

/// Rejected lines of one batch. `count` can exceed the length of `rejections`, because the engine returns details only for
/// the first errors.
pub(super) struct RejectedLines {
    rejections: Vec<Rejection>,
    count: u64,
}

impl RejectedLines {
    pub fn add(&mut self, rejection: Rejection) {
        self.rejections.push(rejection);
        self.count += 1;
    }
}

/// A document to write, and the revision after which it is appended. `None` for a first revision.
pub(super) type PendingWrite = (ImportItem, Option<u64>);

/// Writes batches and counts the results.
pub struct BatchWriter {
    db: Db,
    pub(super) collection: Collection,
    pub(super) on_error: OnError,
    /// The treatment of existing keys. `None` if their documents are rejected.
    pub merger: Option<ExistingKeyMerger>,
    /// Number of records written.
    pub inserted_count: u64,
    /// Number of rows without a key field that were stored already.
    pub already_stored_count: u64,
    /// Rejected lines.
    pub reporter: RejectionReporter,
    /// Number of rounded decimals.
    pub rounded_count: u64,
    /// Number of records that were soft-deleted.
    pub soft_deleted_count: u64,
    /// Whether the first revision above 1 may turn revisions on. True if this import created the collection.
    pub may_enable_revisions: bool,
    /// Records from this sequence number on were written by this import, or by others at the same time.
    pub import_start_seq: u64,
}

impl BatchWriter {
    pub fn new(
        db: &Db,
        name: &str,
        on_error: OnError,
        merger: Option<ExistingKeyMerger>,
        reporter: RejectionReporter,
    ) -> Self {
        BatchWriter {
            db: db.clone(),
            collection: db.collection(name),
            on_error,
            merger,
            already_stored_count: 0,
            inserted_count: 0,
            reporter,
            rounded_count: 0,
            soft_deleted_count: 0,
            may_enable_revisions: false,
            import_start_seq: 0,
        }
    }

    /// Commits a batch, and reports its rejected lines in order. If it has only new documents, the batches of `next_batch`
    /// are committed too.
    pub fn write(&mut self, batch: ImportBatch, next_batch: NextBatchFn<'_>) -> Result<()> {
        batch.notes.iter().for_each(|each| self.reporter.note(each));
        if let (OnError::Stop, Some(first)) = (self.on_error, batch.rejected.first()) {
            return Err(first.to_error());
        }
        let has_only_new_documents =
            self.merger.is_none() && batch.items.iter().all(|item| item.revision <= 1);
        let mut skipped =
            RejectedLines { count: batch.rejected.len() as u64, rejections: batch.rejected };
        self.rounded_count += batch.rounded_count;
        let write_result = if has_only_new_documents {
            self.insert(batch.items, next_batch, &mut skipped)
        } else {
            self.write_items(batch.items, &mut skipped)
        };
        self.reporter.report(skipped.rejections, skipped.count);
        write_result
    }

    /// Writes the documents that have waited for the end of the input, or for a pause in it.
    pub fn flush_deferred(&mut self) -> Result<()> {
        let Some(mut merger) = self.merger.take() else { return Ok(()) };
        let mut skipped = RejectedLines { count: 0, rejections: Vec::new() };
        let result = merger.flush_deferred(self, &mut skipped);
        self.merger = Some(merger);
        self.reporter.report(skipped.rejections, skipped.count);
        result
    }

    fn write_items(&mut self, items: Vec<ImportItem>, skipped: &mut RejectedLines) -> Result<()> {
        if let Some(mut merger) = self.merger.take() {
            let merge_result = merger.merge(self, items, skipped);
            self.merger = Some(merger);
            return merge_result;
        }
        if items.iter().any(|item| item.is_from_partial_export && item.revision > 1) {
            // Earlier revisions may be left out, so the stored records determine the numbers.
            let mut merger =
                ExistingKeyMerger::new(OnExisting::Reject, self.collection.clone(), None)?;
            let merge_result = merger.merge(self, items, skipped);
            self.inserted_count += merger.revised_count;
            return merge_result;
        }
        // Later revisions of an export share one transaction, because each single write needs a sync.
        let previous_revision = |item: &ImportItem| {
            item.revision.checked_sub(1).filter(|previous_revision| *previous_revision > 0)
        };
        let writes: Vec<PendingWrite> = items
            .into_iter()
            .map(|item| {
                let previous_revision = previous_revision(&item);
                (item, previous_revision)
            })
            .collect();
        match self.commit(&writes) {
            Ok(()) => {
                self.inserted_count += writes.len() as u64;
                Ok(())
            }
            Err(error) if can_write_singly_after(&error) => self.write_singly(writes, skipped),
            Err(error) => Err(error),
        }
    }

    /// Writes each later revision alone, so that a rejected one does not affect the others.
    fn write_singly(
        &mut self,
        writes: Vec<PendingWrite>,
        skipped: &mut RejectedLines,
    ) -> Result<()> {
        let mut new_items = Vec::with_capacity(writes.len());
        for (item, previous_revision) in writes {
            let Some(previous_revision) = previous_revision else {
                new_items.push(item);
                continue;
            };
            self.insert(std::mem::take(&mut new_items), &mut || None, skipped)?;
            self.inserted_count +=
                u64::from(self.put_revision(item, previous_revision, skipped)?);
        }
        self.insert(new_items, &mut || None, skipped)
    }

    /// Writes all documents in one transaction. The caller counts them.
    pub(super) fn commit(&mut self, writes: &[PendingWrite]) -> Result<()> {
        if writes.iter().any(|(_, previous_revision)| previous_revision.is_some()) {
            self.enable_revisions_if_allowed()?;
        }
        let name = self.collection.name();
        let mut list = OperationList::default();
        for (item, previous_revision) in writes {
            let document = item.document.clone();
            match (&item.key, previous_revision) {
                (Some(key), Some(previous_revision)) => {
                    list.put(name, key, document, Some(*previous_revision))
                }
                (Some(key), None) => list.insert(name, (key.as_str(), document)),
                (None, _) => list.insert(name, document),
            }
        }
        let lines = writes.iter().map(|(item, _)| &item.line);
        self.db
            .run(&list, TransactionOptions::default())
            .map_err(|error| add_unknown_lines(error, lines))?;
        Ok(())
    }

    /// Inserts first revisions as one batch, and then the batches of `next_batch`.
    pub(super) fn insert(
        &mut self,
        items: Vec<ImportItem>,
        next_batch: NextBatchFn<'_>,
        skipped: &mut RejectedLines,
    ) -> Result<()> {
        let batch_size @ (1..) = items.len() else { return Ok(()) };
        let lines = items.iter().map(|item| item.line.clone()).collect();
        let mut series = BatchSeries { items: items.into_iter(), lines, next_batch };
        let options = InsertMany { batch: batch_size, on_error: self.on_error };
        let mut processed_count = 0;
        let mut result = BulkResult::default();
        let outcome =
            self.collection.insert_many_with(&mut series, options, &mut |count, so_far| {
                processed_count = count as usize;
                result = so_far.clone();
            });
        let result = outcome.as_ref().unwrap_or(&result);
        let lines = series.lines;
        self.inserted_count += result.inserted;
        let detailed_rejections = result.errors.iter().filter_map(|error| {
            let line = lines.get(usize::try_from(error.index).ok()?)?.clone();
            Some(Rejection::new(line, &error.to_error()))
        });
        skipped.rejections.extend(detailed_rejections);
        skipped.count += result.rejected;
        let Err(mut error) = outcome else { return Ok(()) };
        if error.outcome_unknown() {
            // The indexes of the error count from the beginning of this call, so the message names lines instead.
            let items = error.unknown_items().unwrap_or(processed_count as u64..lines.len() as u64);
            let unknown_lines = lines.iter().take(items.end as usize).skip(items.start as usize);
            return Err(add_unknown_lines(error.without_bulk_stop(), unknown_lines));
        }

        // The message must count from the beginning of the batch that has failed.
        if let Some(stop) = error.bulk_stop().filter(|_| processed_count > 0) {
            let item = stop.item.map(|item| item % batch_size as u64);
            error =
                error.without_bulk_stop().with_bulk_stop_and_remark(BulkStop { item, inserted: 0 });
        }
        let failed_batch_start = processed_count.min(lines.len() - batch_size);
        Err(add_line_range(
            error,
            &lines[failed_batch_start],
            &lines[failed_batch_start + batch_size - 1],
        ))
    }

    /// Turns revisions on before the first later revision is written, if this import may do so.
    fn enable_revisions_if_allowed(&mut self) -> Result<()> {
        if std::mem::take(&mut self.may_enable_revisions) {
            self.collection.configure(&[("revisions".to_owned(), Value::Bool(true))])?;
        }
        Ok(())
    }

    /// Appends a document to revision `previous_revision`. Returns false if it was rejected.
    pub(super) fn put_revision(
        &mut self,
        item: ImportItem,
        previous_revision: u64,
        skipped: &mut RejectedLines,
    ) -> Result<bool> {
        self.enable_revisions_if_allowed()?;
        let key = item.key.unwrap_or_default();
        match self.collection.put(&key, item.document, Some(previous_revision)) {
            Ok(_) => Ok(true),
            Err(error) if error.outcome_unknown() => {
                Err(add_unknown_lines(error, [&item.line].into_iter()))
            }
            Err(error) if is_item_error(error.code()) => {
                let error = if item.revision > 1 && !item.is_from_partial_export {
                    add_missing_revisions_hint(error)
                } else {
                    error
                };
                if self.on_error == OnError::Stop {
                    return Err(error.with_context(item.line));
                }
                skipped.add(Rejection::new(item.line, &error));
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Adds the number of stored records, including new revisions, to the error that ended the import.
    pub fn add_progress_note(&self, error: Error) -> Error {
        let revised = self.merger.as_ref().map_or(0, |merger| merger.revised_count);
        let stored = match self.inserted_count + revised {
            1 => "1 record was stored".to_owned(),
            count => format!("{count} records were stored"),
        };
        let stored = if error.outcome_unknown() { format!("at least {stored}") } else { stored };
        error.note(match self.reporter.count() {
            0 => stored,
            1 => format!("{stored}, 1 line was rejected"),
            rejected => format!("{stored}, {rejected} lines were rejected"),
        })
    }
}

/// Whether a transaction was refused because of one document or of other clients, so that its documents can still be written.
pub(super) fn can_write_singly_after(error: &Error) -> bool {
    let is_contention = matches!(error.code(), Code::Conflict | Code::Deadlock | Code::LockTimeout);
    !error.outcome_unknown() && (is_item_error(error.code()) || is_contention)
}

/// Names the `lines` of a failed write if they may be stored.
fn add_unknown_lines<'a>(
    error: Error,
    lines: impl Iterator<Item = &'a InputLine> + Clone,
) -> Error {
    match lines.clone().min().zip(lines.max()).filter(|_| error.outcome_unknown()) {
        Some((first, last)) => {
            error.note(format!("{} may or may not be stored", first.describe_range_to(last)))
        }
        None => error,
    }
}

/// Rewords an error of `insert_many`. It removes the number of inserted records, because the engine counts only those of
/// one call. An error about a document gets the lines of the batch.
pub(super) fn add_line_range(error: Error, first: &InputLine, last: &InputLine) -> Error {
    let error = match error.bulk_stop().and_then(|stop| stop.item) {
        Some(_) => error,
        None => error.without_bulk_stop(),
    };
    if is_item_error(error.code()) {
        error.with_context(format!("in {}", first.describe_range_to(last)))
    } else {
        error
    }
}

/// Adds a hint if a later revision was rejected: an export can lack the earlier ones.
pub(super) fn add_missing_revisions_hint(error: Error) -> Error {
    match error.code() {
        Code::PreconditionFailed => error.note(format!(
            "the export lacks earlier revisions: if it was made with {AFTER} or {SINCE}, import the part before it \
             first; if they were erased or have expired, export with {NEWEST_OPTION}, and import that file into a new \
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
    fn lines_are_named_as_unknown_only_if_they_may_be_stored() {
        let lines = [7, 3, 4].map(|number| InputLine { number, ..InputLine::default() });
        let conflict = || Error::new(Code::Conflict, "busy");
        assert_eq!(add_unknown_lines(conflict(), lines.iter()).detail(), "busy");
        assert!(can_write_singly_after(&conflict()));
        let unknown = add_unknown_lines(conflict().with_unknown_outcome(), lines.iter());
        assert!(unknown.detail().ends_with("; lines 3 to 7 may or may not be stored"), "{unknown}");
        assert!(!can_write_singly_after(&unknown));
    }

    #[test]
    fn a_full_disk_is_reported_with_its_file_and_without_the_count_of_one_call() {
        let line = |number| InputLine { number, ..InputLine::default() };
        let full = Error::storage("write", Path::new("log/wal_1"), ErrorKind::StorageFull.into());
        let full = full.with_bulk_stop_and_remark(blockdb::BulkStop { item: None, inserted: 0 });
        let error = add_line_range(full, &line(1), &line(1000));
        assert_eq!(error.code(), Code::StorageFull);
        assert_eq!(error.detail_with_place(), "write failed: no storage space (log/wal_1)");
    }
}
