//! The identity of rows without a key field, so that none is stored twice.
//!
//! | rows | identity | file |
//! |---|---|---|
//! | with a key of several fields, or compared as a whole | a keyed hash of the values | `content.rs` |
//! | others | a keyed hash of the file, and the place in it | `journal.rs` |
//! | compared as a whole, after options or notations have changed | their event time, and the lasting parts of their values | `reinterpreted.rs` |
//! | compared as a whole, after `unpack`, `expand_dots` or the rounding has changed | their values, with all of these applied | `nesting.rs` |
//! | others, after the file was edited | their values, among the records of the unfinished import | `corrected.rs` |

mod content;
mod corrected;
mod differently_keyed;
mod journal;
mod nesting;
mod reinterpreted;
#[cfg(test)]
mod tests;
mod values;

use std::collections::BTreeSet;

use blockdb::{Code, Collection, Error, LogBound, Result};
use ring::hmac;

use super::OnExisting;
use super::parse::ImportBatch;
use super::run::{ImportRequest, PreparedInput};

pub use content::{ContentKeyGenerator, common_columns, compared_columns};
use differently_keyed::DifferentlyKeyedRecords;
use journal::ImportJournal;
pub use journal::JournalFileEntry;
use nesting::RenestedRows;
pub use reinterpreted::ReadingChanges;
use reinterpreted::ReinterpretedRows;

const OTHER_OPTIONS_NOTE: &str =
    "rows that were stored with other options are left out, and their records keep their values";

/// Recognises the stored rows of one import.
#[derive(Default)]
pub struct RowDeduplicator {
    /// The imported files without keys, as the collection's profile lists them.
    journal: Option<ImportJournal>,
    differently_keyed: DifferentlyKeyedRecords,
    reinterpreted: Option<ReinterpretedRows>,
    renested: Option<RenestedRows>,
    /// Whether rows can be stored already. Otherwise each batch keeps its size.
    pub may_have_stored_rows: bool,
}

impl RowDeduplicator {
    /// Removes the items that are stored already, and returns their number.
    pub fn remove_stored(&mut self, batch: &mut ImportBatch) -> Result<u64> {
        let count = batch.len();
        if let Some(journal) = self.journal.as_mut().filter(|_| self.may_have_stored_rows) {
            journal.remove_stored(batch)?;
        }
        // The comparisons count equal rows, so each has to see all items.
        let reinterpreted =
            self.reinterpreted.as_mut().map(|it| it.find_stored_keys(&batch.items)).transpose()?;
        let renested_keys =
            self.renested.as_mut().map(|it| it.find_stored_keys(&batch.items)).transpose()?;
        self.differently_keyed.remove_from(batch);
        for stored in reinterpreted.into_iter().chain(renested_keys) {
            batch.items.retain(|item| item.key.as_ref().is_none_or(|key| !stored.contains(key)));
        }
        Ok((count - batch.len()) as u64)
    }

    /// Gives keys to the rows of files that have none.
    pub fn assign_keys(&self, batch: &mut ImportBatch) {
        self.journal.iter().for_each(|journal| journal.assign_keys(batch));
    }
}

impl ImportRequest {
    /// Stores the decisions and the files in the profile, before the first row.
    pub(super) fn prepare_deduplication(
        &mut self,
        collection: &Collection,
        prepared: &PreparedInput,
    ) -> Result<RowDeduplicator> {
        let Some(first) = &prepared.first_batch else { return Ok(RowDeduplicator::default()) };
        // `decision` says how this import reads its input and gives keys to the rows.
        let by_content = prepared.decision.has_hashed_content_keys;
        let by_position = !by_content
            && first.key_field.is_none()
            && first.items.iter().all(|item| item.key.is_none());
        // A state file (`state`) tracks the stored rows itself.
        let has_journal = self.options.state.is_none()
            && (by_position || (by_content && self.options.on_existing == OnExisting::Skip));
        let open = |lookahead| {
            ImportJournal::open(collection, self, &prepared.decision, lookahead, by_position)
        };
        let mut journal =
            prepared.lookahead.as_ref().filter(|_| has_journal).map(open).transpose()?;
        let differently_keyed = if by_content {
            self.load_differently_keyed_records(collection, prepared)?
        } else {
            DifferentlyKeyedRecords::default()
        };

        let secret = self.stored_import_profile.secret.clone();
        let updated = self.stored_import_profile.update(collection, |profile| {
            prepared.decision.update_profile(&self.options, profile);
            journal.iter().for_each(|journal| journal.update_profile(profile, false));
        });
        match updated {
            Ok(()) if by_content && self.stored_import_profile.secret != secret => {
                return Err(Error::new(
                    Code::Conflict,
                    "another first import has begun at the same time; repeat this one",
                ));
            }
            // An earlier server or node cannot store a profile, but can store the records.
            Err(error)
                if !by_content
                    && matches!(
                        error.code(),
                        Code::Unsupported | Code::PreconditionFailed | Code::TooLarge
                    ) =>
            {
                self.messages.note(&format!("the collection cannot remember this import, so a repeat does not continue it: {}", error.detail()));
                journal = journal.filter(ImportJournal::may_have_stored_rows);
            }
            updated => updated?,
        }
        let reinterpreted = self.load_reinterpreted_rows(collection, prepared)?;
        let renested = self.load_renested_rows(collection, prepared)?;
        let may_have_stored_rows = reinterpreted.is_some()
            || renested.is_some()
            || !differently_keyed.is_empty()
            || journal.as_ref().is_some_and(ImportJournal::may_have_stored_rows);
        Ok(RowDeduplicator {
            journal,
            differently_keyed,
            reinterpreted,
            renested,
            may_have_stored_rows,
        })
    }

    /// Whether rows are compared with the stored ones as a whole.
    fn derives_keys_from_rows(&self, prepared: &PreparedInput) -> bool {
        prepared.decision.has_hashed_content_keys
            && self.options.key_field.is_none()
            && self.options.on_existing == OnExisting::Skip
    }

    /// Reads the records if imports have nested their fields in different ways, and rows are compared as a whole.
    fn load_renested_rows(
        &self,
        collection: &Collection,
        prepared: &PreparedInput,
    ) -> Result<Option<RenestedRows>> {
        let profile = &self.stored_import_profile.profile;
        if !profile.reading_changes.nesting || !self.derives_keys_from_rows(prepared) {
            return Ok(None);
        }
        if prepared.decision.reading_changes.nesting {
            self.messages.note(OTHER_OPTIONS_NOTE);
        }
        let mut ignored_columns =
            prepared.decision.table.as_ref().map(|it| it.column_names()).unwrap_or_default();
        let compared_column_sets = compared_columns(&profile.compared, &ignored_columns);
        ignored_columns.retain(|name| !compared_column_sets.contains(name));
        RenestedRows::read(collection, ignored_columns).map(Some)
    }

    /// Reads the records that were stored with other options or notations, if the rows of a table are compared as a whole.
    fn load_reinterpreted_rows(
        &self,
        collection: &Collection,
        prepared: &PreparedInput,
    ) -> Result<Option<ReinterpretedRows>> {
        let ImportRequest { options, stored_import_profile: stored_profile, .. } = self;
        let decision = &prepared.decision;
        let changes = stored_profile.profile.reading_changes;
        // `before_seq` is the size of the log when options or notations last changed, and 0 if they never did.
        let is_needed =
            self.derives_keys_from_rows(prepared) && changes.before_seq > 0 && !options.expand_dots;
        let Some(table) = decision.table.as_ref().filter(|_| is_needed) else { return Ok(None) };
        if decision.reading_changes.numbers || decision.reading_changes.letters {
            self.messages.note(OTHER_OPTIONS_NOTE);
        }
        ReinterpretedRows::read(
            collection,
            &stored_profile.profile,
            table.column_names(),
            decision.date_field.as_deref(),
        )
        .map(Some)
    }

    /// Reads the records that were stored before rows got keys from their values.
    fn load_differently_keyed_records(
        &self,
        collection: &Collection,
        prepared: &PreparedInput,
    ) -> Result<DifferentlyKeyedRecords> {
        let columns =
            prepared.decision.table.as_ref().filter(|_| !self.options.expand_dots).map(|it| {
                compared_columns(&self.stored_import_profile.profile.compared, &it.column_names())
            });
        let key_generator = ContentKeyGenerator::new(
            KeyedHasher::new(&self.stored_import_profile.secret),
            self.options.key_field.as_deref(),
        )
        .with_columns(columns);
        let has_other_prefix = |key: &Result<String>| {
            !key.as_ref().is_ok_and(|it| it.starts_with(&key_generator.prefix))
        };
        // `LogBound::Open` means no bound, so all erased keys are returned.
        let erased: BTreeSet<String> = collection
            .erased_keys(LogBound::Open)
            .filter(has_other_prefix)
            .collect::<Result<_>>()?;
        if !erased.is_empty() {
            self.messages.note("some erased records were imported without comparing rows, so their rows are only recognised next to their neighbours");
        }
        let differently_keyed = DifferentlyKeyedRecords::read(collection, key_generator, &erased)?;
        if self.options.on_existing == OnExisting::Revise && !differently_keyed.is_empty() {
            return Err(Error::invalid(
                "the collection has records with other keys, which these fields cannot revise; import into a new collection",
            ));
        }
        Ok(differently_keyed)
    }

    /// Notes that all files were read. They are complete unless something was rejected.
    pub(super) fn finish_journal(
        &mut self,
        collection: &Collection,
        deduplicator: &RowDeduplicator,
        is_complete: bool,
    ) -> Result<()> {
        let Some(journal) = &deduplicator.journal else { return Ok(()) };
        journal.report_unmatched_records();
        if !is_complete {
            self.messages.note("correct the file or the options, and import it again; its stored rows are not stored twice");
        }
        self.stored_import_profile
            .update(collection, |profile| journal.update_profile(profile, is_complete))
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
