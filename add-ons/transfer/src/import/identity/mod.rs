//! Recognises the rows that are stored already, although the key of a row does not lead to its record.
//!
//! | the record | is found by | file |
//! |---|---|---|
//! | has a hash of the same values or key fields as its key | this key | `content.rs`, `key_slots.rs` |
//! | comes from a file with the same bytes | the place of its row | `journal.rs` |
//! | is any other one | its values | `stored_rows.rs` |
//! | was erased | its key | `erased_rows.rs` |
//!
//! `plan.rs` chooses the records that an import is compared with. If an import would store known rows again, `known_rows.rs`
//! reports them.

pub mod added_fields;
mod columns;
mod content;
mod erased_rows;
mod fingerprint;
mod input_rows;
mod journal;
mod key_slots;
mod known_rows;
mod plan;
mod stored_rows;
#[cfg(test)]
mod tests;
mod unfinished;
mod values;

use std::collections::BTreeSet;

use blockdb::{Code, Collection, Error, Result};
use ring::hmac;

use super::OnExisting;
use super::parse::{ImportBatch, ImportItem};
use super::rejected::Rejection;
use super::run::{ImportRequest, PreparedInput};

pub use columns::{ColumnSelector, RowComparison, common_columns};
pub use content::{ContentKeyGenerator, RowHash};
use erased_rows::{ErasedPlaces, ErasedRowHashes, mark_rows_between_neighbours};
pub use fingerprint::ReadingChanges;
use input_rows::InputRows;
pub use journal::JournalFileEntry;
use journal::JournalPlan;
use key_slots::KeySlots;
use stored_rows::{RecordMatch, StoredRows};

/// Number of keys that are looked up together.
const LOOKUP_BATCH_KEYS: usize = 1000;

/// What an import does with a row.
enum RowStatus {
    New,
    Stored,
    Erased,
    Rejected(Error),
}

/// Where the rows of an import get their keys.
#[derive(Clone, Copy, PartialEq)]
enum KeySource {
    /// They are generated, and follow the places in the files.
    Place,
    WholeRow,
    SeveralFields,
    OneField,
    /// The input has keys besides its documents, or the collection has a key field. No record then needs a comparison.
    Given,
}

/// The numbers of rows that are left out of a batch.
#[derive(Default)]
pub struct RemovedRows {
    pub stored: u64,
    pub erased: u64,
}

/// Recognises the stored rows of one import.
pub struct RowDeduplicator {
    collection: Collection,
    key_source: KeySource,
    on_existing: OnExisting,
    has_state_file: bool,
    /// `None` for a pipe.
    rows: Option<InputRows>,
    journal: Option<JournalPlan>,
    stored: Option<StoredRows>,
    erased_keys: BTreeSet<String>,
    erased_hashes: Option<ErasedRowHashes>,
    erased_places: ErasedPlaces,
    /// `None` unless keys are hashes of whole rows.
    key_slots: Option<KeySlots>,
    /// The file of the last row, and whether a record was found for one of its rows.
    current_file: Option<(usize, bool)>,
}

impl RowDeduplicator {
    /// Whether rows can be stored already. Otherwise each batch keeps its size.
    pub fn may_have_stored_rows(&self) -> bool {
        self.stored.as_ref().is_some_and(|it| it.record_count > 0)
            || self.erased_hashes.is_some()
            || self.journal.as_ref().is_some_and(JournalPlan::has_known_files)
    }

    /// Removes the items that are stored already, or whose records were erased.
    pub fn remove_stored(&mut self, batch: &mut ImportBatch) -> Result<RemovedRows> {
        let mut removed = RemovedRows::default();
        if self.key_source != KeySource::WholeRow && !self.may_have_stored_rows() {
            return Ok(removed);
        }
        let statuses = self.statuses(&batch.items)?;
        for (item, status) in std::mem::take(&mut batch.items).into_iter().zip(statuses) {
            match status {
                RowStatus::New => batch.items.push(item),
                RowStatus::Stored => removed.stored += 1,
                RowStatus::Erased => removed.erased += 1,
                RowStatus::Rejected(error) => {
                    batch.rejected.push(Rejection::new(item.line, &error))
                }
            }
        }
        if let Some(slots) = &mut self.key_slots {
            slots.resolve_conflicts(&self.collection, &mut batch.items)?;
        }
        if removed.erased > 0 {
            batch.add_note("rows whose records were erased are left out".to_owned());
        }
        Ok(removed)
    }

    /// Gives keys to the rows of files that have none.
    pub fn assign_keys(&self, batch: &mut ImportBatch) {
        self.journal.iter().for_each(|journal| journal.assign_keys(batch));
    }

    fn statuses(&mut self, items: &[ImportItem]) -> Result<Vec<RowStatus>> {
        let mut statuses = match &self.journal {
            Some(journal) => journal.statuses(&self.collection, items, &self.erased_keys)?,
            None => items.iter().map(|_| RowStatus::New).collect(),
        };
        let mut records = Vec::with_capacity(items.len());
        for (item, status) in items.iter().zip(&mut statuses) {
            if self.current_file.is_none_or(|(file_index, _)| file_index != item.line.file_index) {
                self.begin_file(item)?;
            }
            records.push(self.compare(item, status)?);
        }
        if self.key_source == KeySource::Place {
            for (item, status) in items.iter().zip(&mut statuses) {
                if matches!(status, RowStatus::New) && self.erased_places.contains(item) {
                    *status = RowStatus::Erased;
                }
            }
        } else {
            mark_rows_between_neighbours(&records, &mut statuses);
        }
        Ok(statuses)
    }

    /// Compares the rows before `first`, which a state file has skipped. Their records must not answer for later rows.
    fn begin_file(&mut self, first: &ImportItem) -> Result<()> {
        self.current_file = Some((first.line.file_index, false));
        let has_skipped_rows =
            self.has_state_file && first.document_number > 1 && self.may_have_stored_rows();
        let Some(rows) = self.rows.clone().filter(|_| has_skipped_rows) else { return Ok(()) };
        for item in rows.of_file(first.line.file_index) {
            if item.document_number >= first.document_number {
                break;
            }
            self.compare(&item, &mut RowStatus::New)?;
        }
        Ok(())
    }

    /// Looks for the record of the next row by its values, and corrects the `status` that its place has shown.
    fn compare(
        &mut self,
        item: &ImportItem,
        status: &mut RowStatus,
    ) -> Result<Option<RecordMatch>> {
        let is_new = matches!(status, RowStatus::New);
        if self.key_source == KeySource::Place {
            return match is_new {
                true => self.compare_with_unfinished_import(item, status),
                false => Ok(None),
            };
        }
        let has_row_key = self.key_source == KeySource::WholeRow;
        let may_have_other_key = !has_row_key || item.comparison.may_have_row_number();
        if let Some(hashes) = self.erased_hashes.as_mut().filter(|_| may_have_other_key)
            && hashes.has_next(item)?
        {
            *status = RowStatus::Erased;
            return Ok(None);
        }
        let Some(stored) = &mut self.stored else { return Ok(None) };
        let Some(record) = stored.take(item)? else {
            if has_row_key && may_have_other_key && is_new {
                stored.add(item)?;
            }
            return Ok(None);
        };
        if is_new {
            *status = self.status_for(item, &record)?;
        }
        Ok(Some(record))
    }

    fn status_for(&self, item: &ImportItem, record: &RecordMatch) -> Result<RowStatus> {
        if self.key_source != KeySource::OneField || self.on_existing == OnExisting::Skip {
            return Ok(RowStatus::Stored);
        }
        let Some(key) = item.valid_key() else { return Ok(RowStatus::New) };
        // If the key has a record too, the usual rules for existing keys apply.
        if self.collection.get_many(&[key])?.iter().any(Option::is_some) {
            return Ok(RowStatus::New);
        }
        if record.is_equal {
            return Ok(RowStatus::Stored);
        }
        Ok(RowStatus::Rejected(Error::new(
            Code::DuplicateKey,
            format!(
                "a record with {key:?} in the key field has other values, and cannot be revised, because it was stored without this key; import all files into a new collection"
            ),
        )))
    }

    fn compare_with_unfinished_import(
        &mut self,
        item: &ImportItem,
        status: &mut RowStatus,
    ) -> Result<Option<RecordMatch>> {
        let file_index = item.line.file_index;
        let journal = self.journal.as_ref().filter(|it| it.files[file_index].has_earlier_versions);
        let Some((journal, stored)) = journal.zip(self.stored.as_mut()) else { return Ok(None) };
        let record = stored.take(item)?;
        if let Some(record) = &record {
            *status = RowStatus::Stored;
            self.erased_places.add_neighbours_of(item, record);
            self.current_file = Some((file_index, true));
        } else if self.current_file == Some((file_index, false))
            && journal.was_place_erased(item, &self.erased_keys)
        {
            // Before the first record, nothing shows that lines have moved.
            *status = RowStatus::Erased;
        }
        Ok(record)
    }
}

impl ImportRequest {
    /// Stores the decisions and the files in the profile, before the first row.
    pub(super) fn remember_import(
        &mut self,
        prepared: &PreparedInput,
        deduplicator: &mut RowDeduplicator,
    ) -> Result<()> {
        if prepared.first_batch.is_none() {
            return Ok(());
        }
        let has_hashed_keys = prepared.decision.has_hashed_content_keys;
        let assigns_keys =
            deduplicator.key_source == KeySource::Place && !deduplicator.has_state_file;
        let journal = deduplicator.journal.as_ref().filter(|_| assigns_keys);
        let secret = self.stored_import_profile.secret.clone();
        let updated = self.stored_import_profile.update(&deduplicator.collection, |profile| {
            prepared.decision.update_profile(&self.options, profile);
            journal.iter().for_each(|journal| journal.update_profile(profile, false));
        });
        match updated {
            Ok(()) if has_hashed_keys && self.stored_import_profile.secret != secret => {
                Err(Error::new(
                    Code::Conflict,
                    "another first import has begun at the same time; repeat this one",
                ))
            }
            // The records can be stored although the profile has no room for this import.
            Err(error) if !has_hashed_keys && error.code() == Code::TooLarge => {
                self.messages.note(&format!("the collection cannot remember this import, so a repeat does not continue it: {}", error.detail()));
                deduplicator.journal.take_if(|it| !it.has_known_files());
                Ok(())
            }
            updated => updated,
        }
    }

    /// Notes that all files were read. They are complete unless something was rejected.
    pub(super) fn finish_journal(
        &mut self,
        deduplicator: &RowDeduplicator,
        is_complete: bool,
    ) -> Result<()> {
        let Some(journal) = deduplicator.journal.as_ref().filter(|it| !it.entries.is_empty())
        else {
            return Ok(());
        };
        let has_places = deduplicator.key_source == KeySource::Place;
        // A state file does not read rejected lines again.
        let is_complete = is_complete || deduplicator.has_state_file;
        if let Some(stored) = &deduplicator.stored
            && has_places
            && !deduplicator.has_state_file
            && let count @ 1.. = stored.record_count.saturating_sub(stored.matched_count)
        {
            self.messages.note(&format!(
                "the input has changed or removed {count} of the rows that the unfinished import has stored; their records remain"
            ));
        }
        if !is_complete {
            self.messages.note("correct the file or the options, and import it again; its stored rows are not stored twice");
        }
        if !is_complete && !has_places {
            return Ok(());
        }
        self.stored_import_profile.update(&deduplicator.collection, |profile| {
            journal.update_profile(profile, is_complete)
        })
    }
}

/// HMAC-SHA-256 with the secret of a collection. Without the secret, nobody can test a guess of what was hashed.
#[derive(Clone, Debug)]
pub struct KeyedHasher(hmac::Key);

impl KeyedHasher {
    pub fn new(secret: &str) -> Self {
        KeyedHasher(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()))
    }

    /// The first 128 bits of the hash.
    fn hash(&self, bytes: &[u8]) -> u128 {
        let tag = hmac::sign(&self.0, bytes);
        u128::from_be_bytes(*tag.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
    }

    /// 64 bits of the hash as text. They are enough to tell the files of one collection apart.
    pub fn short_hash(&self, bytes: &[u8]) -> String {
        format!("{:016x}", self.hash(bytes) >> 64)
    }
}
