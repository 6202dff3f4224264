//! Imports documents whose keys may exist already: existing ones are left alone, or changed ones become revisions. This
//! uses only operations that a server has, too.

use std::collections::HashSet;

use blockdb::{Code, Collection, CollectionInfo, Document, Error, OnError, Record, Result};

use super::document_comparison::DocumentComparer;
use super::erased_records::ErasedRecordFilter;
use super::identity::added_fields;
use super::parse::ImportItem;
use super::rejected::{InputLine, Rejection, is_item_error};
use super::repeated_keys::{self, DeferredVerdict, RepeatedKeyTracker};
use super::store::{
    BatchWriter, PendingWrite, RejectedLines, add_line_range, add_missing_revisions_hint,
    can_write_singly_after,
};
use crate::option_names::{MARK_MISSING_OPTION, NEWEST_OPTION, ON_EXISTING_OPTION};

/// Number of keys that are looked up together.
const LOOKUP_BATCH_KEYS: usize = 1000;
/// Size of the documents that are written together after they have waited.
const DEFERRED_BATCH_BYTES: usize = 8 << 20;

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
pub struct ExistingKeyMerger {
    on_existing: OnExisting,
    pub comparer: DocumentComparer,
    repeated_key_tracker: RepeatedKeyTracker,
    /// `None` if the collection had no erased records when the import began.
    pub erased_filter: Option<ErasedRecordFilter>,
    /// The constant fields of the import.
    pub added_fields: Vec<(String, String)>,
    /// Whether documents may wait for the end of the input. They may not if each batch is acknowledged or remembered.
    pub can_defer_to_end_of_input: bool,
    /// Whether the documents that have waited are being written.
    is_flushing_deferred: bool,
    /// Number of documents that became a later revision.
    pub revised_count: u64,
    /// Number of documents that changed nothing.
    pub unchanged_count: u64,
}

/// What happens to an item.
enum MergeAction {
    Unchanged,
    /// This document is appended to this revision, or is the first one.
    Write(Document, Option<u64>),
    /// The item waits until the end of the input shows whether it repeats a stored revision.
    Defer,
    /// The item is a revision that was erased.
    Erased,
}

impl ExistingKeyMerger {
    /// `info` describes the collection, unless it was just created.
    pub fn new(
        on_existing: OnExisting,
        collection: Collection,
        info: Option<&CollectionInfo>,
    ) -> Result<Self> {
        Ok(ExistingKeyMerger {
            on_existing,
            comparer: DocumentComparer::new(collection, info)?,
            repeated_key_tracker: RepeatedKeyTracker::default(),
            erased_filter: None,
            added_fields: Vec::new(),
            can_defer_to_end_of_input: false,
            is_flushing_deferred: false,
            revised_count: 0,
            unchanged_count: 0,
        })
    }

    /// Writes items whose keys may exist.
    pub fn merge(
        &mut self,
        writer: &mut BatchWriter,
        items: Vec<ImportItem>,
        skipped: &mut RejectedLines,
    ) -> Result<()> {
        self.merge_in_rounds(writer, items, skipped)?;
        if self.repeated_key_tracker.is_full() {
            writer.reporter.note(&format!(
                "too many documents equal earlier revisions to keep them in memory, so some can become revisions \
                 again; an export with {NEWEST_OPTION} avoids this"
            ));
        } else if self.can_defer_to_end_of_input {
            return Ok(());
        }
        self.flush_deferred(writer, skipped)
    }

    /// Decides about the items that wait, and writes those that are new.
    pub fn flush_deferred(
        &mut self,
        writer: &mut BatchWriter,
        skipped: &mut RejectedLines,
    ) -> Result<()> {
        let mut new_items = Vec::new();
        for (key, items) in self.repeated_key_tracker.take_deferred() {
            let history = writer.collection.history(&key)?;
            let verdicts = repeated_keys::classify_deferred(&self.comparer, &history, &items);
            for (item, verdict) in items.into_iter().zip(verdicts) {
                match verdict {
                    DeferredVerdict::AlreadyStored => self.unchanged_count += 1,
                    DeferredVerdict::New => new_items.push(item),
                    DeferredVerdict::Rejected(error) => reject(writer, item.line, error, skipped)?,
                }
            }
        }
        // The sort is stable, because a line can have several documents.
        new_items.sort_by(|one, next| one.line.cmp(&next.line));
        self.is_flushing_deferred = true;
        let mut batch = Vec::new();
        let mut bytes = 0;
        for item in new_items {
            bytes += item.document.len_bytes();
            batch.push(item);
            if batch.len() == LOOKUP_BATCH_KEYS || bytes >= DEFERRED_BATCH_BYTES {
                self.merge_in_rounds(writer, std::mem::take(&mut batch), skipped)?;
                bytes = 0;
            }
        }
        self.merge_in_rounds(writer, batch, skipped)?;
        self.is_flushing_deferred = false;
        Ok(())
    }

    fn merge_in_rounds(
        &mut self,
        writer: &mut BatchWriter,
        mut items: Vec<ImportItem>,
        skipped: &mut RejectedLines,
    ) -> Result<()> {
        while !items.is_empty() {
            // A key can occur several times. Each occurrence is compared with the one before it.
            let mut keys = HashSet::new();
            let (round, later) = items.into_iter().partition(|item: &ImportItem| {
                let key = item.key.clone();
                keys.len() < LOOKUP_BATCH_KEYS && key.is_none_or(|key| keys.insert(key))
            });
            self.merge_round(writer, round, skipped)?;
            items = later;
        }
        Ok(())
    }

    /// Writes items with different keys.
    fn merge_round(
        &mut self,
        writer: &mut BatchWriter,
        items: Vec<ImportItem>,
        skipped: &mut RejectedLines,
    ) -> Result<()> {
        // The engine rejects invalid keys, each with its line.
        let keys: Vec<&str> = items.iter().filter_map(ImportItem::valid_key).collect();
        let mut stored = writer.collection.get_many(&keys)?.into_iter();
        let mut writes: Vec<PendingWrite> = Vec::new();
        for item in items {
            let newest = item.valid_key().and_then(|_| stored.next().flatten());
            match self.choose_action(writer, &item, newest.as_ref()) {
                Ok(MergeAction::Unchanged) => self.unchanged_count += 1,
                Ok(MergeAction::Write(document, previous_revision)) => {
                    writes.push((ImportItem { document, ..item }, previous_revision))
                }
                Ok(MergeAction::Defer) => {
                    self.repeated_key_tracker.defer(item.key.clone().unwrap_or_default(), item)
                }
                Ok(MergeAction::Erased) => self.skip_erased(writer, &item),
                Err(error) => reject(writer, item.line, error, skipped)?,
            }
        }
        if self.erased_filter.is_some() {
            // Erased keys look like new ones. They are searched only after a failure, because each key needs a call.
            match self.write_in_transaction(writer, &writes) {
                Err(error) if can_write_singly_after(&error) => {
                    writes = self.without_erased(writer, writes)?;
                }
                written => return written,
            }
        }
        match writer.on_error {
            OnError::Stop => self.write_all_or_none(writer, &writes),
            OnError::Skip => self.write_skipping_rejected(writer, writes, skipped),
        }
    }

    /// Leaves out the writes that erased records prevent.
    fn without_erased(
        &mut self,
        writer: &mut BatchWriter,
        writes: Vec<PendingWrite>,
    ) -> Result<Vec<PendingWrite>> {
        let mut others = Vec::with_capacity(writes.len());
        for write in writes {
            match &self.erased_filter {
                Some(erased) if erased.is_write_blocked_by_erasure(&write)? => {
                    self.skip_erased(writer, &write.0)
                }
                _ => others.push(write),
            }
        }
        Ok(others)
    }

    fn skip_erased(&mut self, writer: &mut BatchWriter, item: &ImportItem) {
        self.unchanged_count += 1;
        if let Some(erased) = &mut self.erased_filter {
            erased.note_skipped(item, &mut writer.reporter);
        }
    }

    /// Decides about an item, given the newest record of its key.
    fn choose_action(
        &mut self,
        writer: &mut BatchWriter,
        item: &ImportItem,
        newest: Option<&Record>,
    ) -> Result<MergeAction> {
        let tracks_repeats = self.on_existing == OnExisting::Revise
            && !item.has_revision_number
            && !self.is_flushing_deferred;
        let key = item.key.as_deref().filter(|_| tracks_repeats);
        let is_repeated = key.is_some_and(|key| {
            self.repeated_key_tracker.record_occurrence(key, item, &mut writer.reporter)
        });
        let is_from_full_export = item.is_from_full_export();
        let Some(newest) = newest else {
            // An export can have later revisions without the first one.
            let previous_revision = item
                .revision
                .checked_sub(1)
                .filter(|previous_revision| is_from_full_export && *previous_revision > 0);
            return Ok(MergeAction::Write(self.comparer.first_revision(item)?, previous_revision));
        };
        added_fields::check_record(newest, &self.added_fields)?;
        // The revisions of a key in an export follow each other, also if this import has stored the first one.
        let is_from_this_import = newest.seq >= writer.import_start_seq;
        if item.has_revision_number && item.revision > newest.revision {
            if is_from_full_export {
                return Ok(MergeAction::Write(item.document.clone(), Some(item.revision - 1)));
            }
            if is_from_this_import {
                return Ok(MergeAction::Write(
                    self.next_revision_document(item, newest)?,
                    Some(newest.revision),
                ));
            }
        }
        match self.on_existing {
            OnExisting::Skip => Ok(MergeAction::Unchanged),
            OnExisting::Reject => Err(Error::new(
                Code::DuplicateKey,
                format!(
                    "key {:?} already exists; to change records, add {advice}",
                    newest.key,
                    advice = ON_EXISTING_OPTION.with_value("revise")
                ),
            )),
            OnExisting::Revise
                if is_from_full_export
                    || (item.has_revision_number && item.revision < newest.revision) =>
            {
                self.check_against_stored_revision(writer, item, newest)
            }
            OnExisting::Revise => {
                if tracks_repeats && self.repeated_key_tracker.has_deferred(&newest.key) {
                    return Ok(MergeAction::Defer);
                }
                self.note_table_limitations(writer, item, newest);
                let change = self.comparer.changed_document(&newest.document, item).transpose();
                let Some(change) = change else { return Ok(MergeAction::Unchanged) };
                if tracks_repeats
                    && !is_from_this_import
                    && self.must_defer(writer, item, newest, is_repeated)?
                {
                    return Ok(MergeAction::Defer);
                }
                Ok(MergeAction::Write(change?, Some(newest.revision)))
            }
        }
    }

    /// The next revision after `newest`, even if it is equal.
    fn next_revision_document(&self, item: &ImportItem, newest: &Record) -> Result<Document> {
        let change = self.comparer.changed_document(&newest.document, item)?;
        Ok(change.unwrap_or_else(|| newest.document.clone()))
    }

    /// Whether an item that differs from the newest record may be an earlier revision.
    fn must_defer(
        &self,
        writer: &BatchWriter,
        item: &ImportItem,
        newest: &Record,
        is_repeated: bool,
    ) -> Result<bool> {
        Ok(match () {
            () if newest.revision == 1 => false,
            () if item.is_exported_row() => true,
            () if !self.can_defer_to_end_of_input => false,
            () => {
                is_repeated
                    || repeated_keys::equals_earlier_revision(
                        &writer.collection,
                        &self.comparer,
                        newest,
                        item,
                    )?
            }
        })
    }

    /// Reports what the columns of a table cannot express.
    fn note_table_limitations(&self, writer: &mut BatchWriter, item: &ImportItem, newest: &Record) {
        if item.is_exported_row() && !item.has_revision_number && newest.revision > 1 {
            writer.reporter.note(
                "rows without $revision are compared with the newest revisions, so an edited row can take back \
                 changes that were made after the export",
            );
        }
        if !self.comparer.revives_soft_deleted
            && let Some(field) = self.comparer.retained_soft_delete_field(&newest.document, item)
        {
            writer.reporter.note(&format!(
                "some rows belong to soft-deleted records, which stay deleted; to continue them, add an empty column \
                 {field}, or {MARK_MISSING_OPTION} if the input is complete"));
        }
    }

    /// Returns an error unless the item equals the revision that it names, this revision was erased, or the edits are stored
    /// already.
    fn check_against_stored_revision(
        &self,
        writer: &BatchWriter,
        item: &ImportItem,
        newest: &Record,
    ) -> Result<MergeAction> {
        let is_revision = |number: u64| -> Result<bool> {
            let record = match number == newest.revision {
                true => Some(newest.clone()),
                false => {
                    repeated_keys::get_unerased_revision(&writer.collection, &newest.key, number)?
                }
            };
            Ok(record.is_some_and(|record| self.comparer.is_equal(&record.document, item)))
        };
        let key = &newest.key;
        let named_revision = item.revision;
        if is_revision(named_revision)? {
            return Ok(MergeAction::Unchanged);
        }
        if let Some(erased) = &self.erased_filter
            && erased.is_revision_erased(item)?
        {
            return Ok(MergeAction::Erased);
        }
        if !item.is_from_partial_export {
            let detail = format!("key {key:?} has another document as revision {named_revision}");
            return Err(Error::new(Code::DuplicateKey, detail));
        }
        if is_revision(newest.revision)? || is_revision(named_revision + 1)? {
            return Ok(MergeAction::Unchanged);
        }
        Err(Error::new(
            Code::PreconditionFailed,
            format!(
                "this is an edit of revision {named_revision} of key {key:?}, but the newest revision is {}; export \
                 the record again with {NEWEST_OPTION}, and repeat the edit",
                newest.revision
            ),
        ))
    }

    /// Writes all documents or none.
    fn write_all_or_none(
        &mut self,
        writer: &mut BatchWriter,
        writes: &[PendingWrite],
    ) -> Result<()> {
        let (Some(first), Some(last)) = (writes.first(), writes.last()) else { return Ok(()) };
        let written = self.write_in_transaction(writer, writes);
        let has_later_revisions = writes.iter().any(|(item, previous_revision)| {
            item.is_from_full_export() && previous_revision.is_some()
        });
        written.map_err(|error| {
            let error = add_line_range(error, &first.0.line, &last.0.line);
            if has_later_revisions { add_missing_revisions_hint(error) } else { error }
        })
    }

    /// Writes the documents, and leaves out those that are rejected.
    fn write_skipping_rejected(
        &mut self,
        writer: &mut BatchWriter,
        writes: Vec<PendingWrite>,
        skipped: &mut RejectedLines,
    ) -> Result<()> {
        let (mut first_revisions, mut later_revisions) = (Vec::new(), Vec::new());
        for (item, previous_revision) in writes {
            match previous_revision {
                None => first_revisions.push(item),
                previous_revision => later_revisions.push((item, previous_revision)),
            }
        }
        writer.insert(first_revisions, &mut || None, skipped)?;
        match self.write_in_transaction(writer, &later_revisions) {
            // One of them was rejected, or another client has changed a record. The others can still be written.
            Err(error) if can_write_singly_after(&error) => {
                for (item, previous_revision) in later_revisions {
                    let previous_revision = previous_revision.unwrap_or_default();
                    self.revised_count +=
                        u64::from(writer.put_revision(item, previous_revision, skipped)?);
                }
                Ok(())
            }
            written => written,
        }
    }

    /// Writes all documents in one transaction.
    fn write_in_transaction(
        &mut self,
        writer: &mut BatchWriter,
        writes: &[PendingWrite],
    ) -> Result<()> {
        if writes.is_empty() {
            return Ok(());
        }
        writer.commit(writes)?;
        let revised =
            writes.iter().filter(|(_, previous_revision)| previous_revision.is_some()).count()
                as u64;
        self.revised_count += revised;
        writer.inserted_count += writes.len() as u64 - revised;
        Ok(())
    }
}

/// Leaves out the item in `line`. Returns an error if the import ends.
fn reject(
    writer: &BatchWriter,
    line: InputLine,
    error: Error,
    skipped: &mut RejectedLines,
) -> Result<()> {
    if !is_item_error(error.code()) {
        return Err(error);
    }
    if writer.on_error == OnError::Stop {
        return Err(error.with_context(line));
    }
    skipped.add(Rejection::new(line, &error));
    Ok(())
}
