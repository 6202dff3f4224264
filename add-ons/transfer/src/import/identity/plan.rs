//! Chooses the records with which the rows of an import are compared. Nothing is written.
//!
//! | the keys of the rows | compared with |
//! |---|---|
//! | are generated | the records of the unfinished import that this one continues |
//! | are hashes of values | the records with other keys, and all records after a change of options |
//! | come from a field that is not the key field of the collection | the records with generated keys |

use std::collections::BTreeSet;
use std::path::PathBuf;

use blockdb::unstable::collections::FieldPath;
use blockdb::{Code, Collection, CollectionInfo, Error, LogBound, Result};

use super::erased_rows::ErasedRowHashes;
use super::fingerprint::Fingerprinter;
use super::input_rows::InputRows;
use super::journal::{FileStatus, ImportJournal};
use super::key_slots::KeySlots;
use super::stored_rows::{RecordSource, StoredRows};
use super::values::ValueEquivalence;
use super::{ContentKeyGenerator, KeySource, KeyedHasher, ReadingChanges, RowDeduplicator};
use crate::import::OnExisting;
use crate::import::decision::ImportDecision;
use crate::import::keys::KeyExtractor;
use crate::import::parse::ImportBatch;
use crate::import::run::{ImportRequest, PreparedInput};
use crate::import::state_file::generated_keys::number_in_key;

/// Number of files that notes name.
const NAMED_FILES_MAX: usize = 5;

/// What is known about an import before it writes.
pub(super) struct Planner<'r> {
    pub request: &'r ImportRequest,
    decision: &'r ImportDecision,
    pub first_batch: &'r ImportBatch,
    pub fingerprinter: Fingerprinter,
    /// The numbers of records and of leaves in the collection.
    pub record_count: u64,
    pub end_seq: u64,
}

impl ImportRequest {
    /// Prepares the comparisons. `info` describes the collection if it exists. `is_resumed` is true if an earlier import has
    /// used the state file. Returns an ambiguity error if the user wants to be asked about known rows.
    pub(in crate::import) fn plan_deduplication(
        &self,
        collection: &Collection,
        info: Option<&CollectionInfo>,
        prepared: &PreparedInput,
        is_resumed: bool,
    ) -> Result<RowDeduplicator> {
        let decision = &prepared.decision;
        let conversions = decision.conversions.clone();
        let mut deduplicator = RowDeduplicator {
            collection: collection.clone(),
            key_source: KeySource::Given,
            on_existing: self.options.on_existing,
            has_state_file: self.options.state.is_some(),
            rows: prepared.lookahead.clone().map(|lookahead| InputRows { lookahead, conversions }),
            journal: None,
            stored: None,
            erased_keys: BTreeSet::new(),
            erased_hashes: None,
            erased_places: Default::default(),
            key_slots: None,
            current_file: None,
        };
        let Some(first_batch) = &prepared.first_batch else { return Ok(deduplicator) };
        let mut profile = self.stored_import_profile.profile.clone();
        decision.update_profile(&self.options, &mut profile);
        let planner = Planner {
            request: self,
            decision,
            first_batch,
            fingerprinter: Fingerprinter {
                changes: profile.reading_changes,
                equivalence: ValueEquivalence::Row,
                event_time: info.map(|it| it.settings.event_time()).transpose()?.flatten(),
                date_field: decision.date_field.clone(),
            },
            record_count: info.map_or(0, |it| it.records),
            end_seq: info.map_or(0, |it| it.size),
        };
        deduplicator.key_source = planner.key_source(info);
        match deduplicator.key_source {
            KeySource::Given => {}
            KeySource::Place => {
                planner.plan_continuation(&mut deduplicator)?;
                if !is_resumed {
                    planner.report_known_rows(&deduplicator)?;
                }
            }
            KeySource::OneField => match planner.plan_comparison(&mut deduplicator) {
                Err(error) if planner.note_if_unreadable(&error) => {
                    deduplicator.journal = None;
                    deduplicator.stored = None;
                }
                planned => planned?,
            },
            KeySource::WholeRow | KeySource::SeveralFields => {
                planner.plan_comparison(&mut deduplicator)?;
                deduplicator.key_slots = planner.key_slots(&deduplicator);
                if deduplicator.key_source == KeySource::WholeRow && self.options.adds_fields() {
                    planner.report_known_rows(&deduplicator)?;
                }
            }
        }
        Ok(deduplicator)
    }
}

impl Planner<'_> {
    fn key_source(&self, info: Option<&CollectionInfo>) -> KeySource {
        let ImportBatch { has_content_keys, key_field, items, .. } = self.first_batch;
        let options = &self.request.options;
        let may_have_other_keys =
            info.is_some_and(|it| it.size > 0 && it.settings.key_field.is_none());
        match key_field {
            _ if *has_content_keys && options.key_field.is_none() => KeySource::WholeRow,
            _ if *has_content_keys => KeySource::SeveralFields,
            None if items.iter().all(|item| item.key.is_none()) => KeySource::Place,
            // `mark_missing` ends the records with other keys, so their rows have to be stored again.
            Some(_) if may_have_other_keys && !options.mark_missing => {
                let is_export = items.iter().any(|it| it.has_revision_number);
                if is_export { KeySource::Given } else { KeySource::OneField }
            }
            _ => KeySource::Given,
        }
    }

    /// Returns `None` unless the key of a whole row can exist.
    fn key_slots(&self, deduplicator: &RowDeduplicator) -> Option<KeySlots> {
        let has_several_files = deduplicator.rows.as_ref().is_some_and(|it| it.file_count() > 1);
        let is_needed = deduplicator.key_source == KeySource::WholeRow
            && deduplicator.on_existing == OnExisting::Skip
            && (self.record_count > 0 || has_several_files);
        is_needed.then(|| {
            KeySlots::new(
                KeyedHasher::new(&self.request.stored_import_profile.secret),
                self.fingerprinter.clone(),
                !self.decision.conversions.amounts.is_empty(),
            )
        })
    }

    /// Whether the rows of a known file can have other values than their records.
    fn can_values_differ(&self, rows: &InputRows) -> bool {
        let options = &self.request.options;
        // Version 0.2 has not filled the merged cells of workbooks.
        let is_workbook = |path: &PathBuf| {
            let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
            extension == "ods" || extension.as_encoded_bytes().starts_with(b"xls")
        };
        self.fingerprinter.changes != ReadingChanges::default()
            || !options.columns.is_empty()
            || options.separator.is_some()
            || options.format.is_some()
            || options.no_quotes
            || options.adds_fields()
            || rows.lookahead.paths.iter().any(is_workbook)
    }

    /// Reports that the records cannot be read, and returns true, if that is the cause of an error.
    pub fn note_if_unreadable(&self, error: &Error) -> bool {
        let is_denied = error.code() == Code::PermissionDenied;
        if is_denied {
            let note =
                "without the permission to read, the input is not compared with earlier imports";
            self.request.messages.note(note);
        }
        is_denied
    }

    fn read_erased_keys(&self, collection: &Collection) -> Result<BTreeSet<String>> {
        match self.end_seq {
            0 => Ok(BTreeSet::new()),
            _ => collection.erased_keys(LogBound::Open).collect(),
        }
    }

    /// For rows with generated keys: finds the earlier imports of their files.
    fn plan_continuation(&self, deduplicator: &mut RowDeduplicator) -> Result<()> {
        let RowDeduplicator { collection, rows: Some(rows), .. } = &*deduplicator else {
            return Ok(());
        };
        let profile = &self.request.stored_import_profile.profile;
        if deduplicator.has_state_file && profile.files.is_empty() {
            return Ok(());
        }
        let fingerprinter = Fingerprinter {
            equivalence: ValueEquivalence::EditedRow,
            ..self.fingerprinter.clone()
        };
        let journal = ImportJournal::new(collection, self.request, self.decision, rows);
        let mut plan = journal.plan(Some(&fingerprinter), &|it| self.note_if_unreadable(it))?;
        let erased_keys = match plan.has_known_files().then(|| self.read_erased_keys(collection)) {
            Some(Err(error)) if self.note_if_unreadable(&error) => BTreeSet::new(),
            keys => keys.transpose()?.unwrap_or_default(),
        };
        let continued =
            plan.files.iter().enumerate().filter(|it| it.1.status != FileStatus::Unrelated);
        let continued: Vec<_> = continued.collect();
        if continued.len() > NAMED_FILES_MAX {
            self.request
                .messages
                .note("the unfinished import of these files is continued, so its stored rows are left out");
        } else {
            for (file_index, file) in continued {
                let name = rows.file_name(file_index);
                self.request.messages.note(&if file.was_complete && !file.is_resumed {
                    format!("{name} was imported before, so only the rows that were left out are added")
                } else {
                    format!("the unfinished import of {name} is continued, so its stored rows are left out")
                });
            }
        }
        let earlier_keys = plan.earlier_version_keys();
        if !earlier_keys.is_empty() {
            let source = RecordSource::OfFiles(earlier_keys);
            let mut stored = StoredRows::new(collection, source, fingerprinter, self.end_seq);
            stored.erased_keys.clone_from(&erased_keys);
            deduplicator.stored = Some(stored);
        }
        // A state file has its own record of the files that are new.
        if deduplicator.has_state_file {
            plan.remove_new_entries(profile);
        }
        deduplicator.journal = Some(plan);
        deduplicator.erased_keys = erased_keys;
        Ok(())
    }

    /// For rows with keys: reads the records that have other ones.
    fn plan_comparison(&self, deduplicator: &mut RowDeduplicator) -> Result<()> {
        let ImportRequest { options, stored_import_profile, messages, .. } = self.request;
        let RowDeduplicator { collection, key_source, .. } = deduplicator;
        let hasher = KeyedHasher::new(&stored_import_profile.secret);
        let own_keys = ContentKeyGenerator::new(hasher.clone(), options.key_field.as_deref());
        let skips = options.on_existing == OnExisting::Skip;
        let mut fingerprinter = self.fingerprinter.clone();

        // The journal also lists the files whose keys are hashes, because a repeat can have other values.
        let is_listed = skips && *key_source != KeySource::OneField && options.state.is_none();
        let rows = deduplicator.rows.as_ref();
        if let Some(rows) =
            rows.filter(|_| is_listed || !stored_import_profile.profile.files.is_empty())
        {
            let journal = ImportJournal::new(collection, self.request, self.decision, rows);
            let mut plan = journal.plan(None, &|_| false)?;
            plan.leave_out_known_files(
                is_listed && !options.may_select_other_rows() && self.can_values_differ(rows),
            );
            plan.remove_known_entries(&stored_import_profile.profile);
            plan.entries.retain(|_| is_listed);
            if options.as_is && plan.files.iter().all(|it| it.was_complete) {
                fingerprinter.changes.log_size_at_last_change = self.end_seq;
                fingerprinter.changes.has_number_change = true;
                fingerprinter.changes.has_nesting_change = true;
            }
            deduplicator.journal = Some(plan);
        }

        let changes = fingerprinter.changes;
        let has_changed_values = changes.has_nesting_change
            || (changes.log_size_at_last_change > 0 && self.decision.table.is_some());
        let (source, key_fields) = match key_source {
            KeySource::OneField => {
                let field = &self.first_batch.key_field;
                (
                    RecordSource::NotKeyedBy(KeyExtractor::new(field.clone())),
                    Vec::from_iter(field.clone()),
                )
            }
            KeySource::WholeRow if skips && has_changed_values => (RecordSource::All, Vec::new()),
            _ => (
                RecordSource::WithoutPrefix(own_keys.prefix.clone()),
                options.key_field.as_deref().map(FieldPath::split_list).unwrap_or_default(),
            ),
        };
        let new_changes = self.decision.reading_changes;
        if matches!(source, RecordSource::All)
            && (new_changes.has_nesting_change
                || new_changes.has_number_change
                || new_changes.has_encoding_change)
        {
            messages.note(
                "rows that were stored with other options are left out, and their records keep their values",
            );
        }
        let mut erased_keys = self.read_erased_keys(collection)?;
        deduplicator.erased_hashes = ErasedRowHashes::new(hasher, &erased_keys);
        erased_keys.retain(|key| number_in_key(key).is_some());
        let mut stored = StoredRows::new(collection, source, fingerprinter, self.end_seq);
        stored.key_fields = key_fields;
        stored.erased_keys.clone_from(&erased_keys);
        stored.load(
            &self.first_batch.items.first().map(|it| it.comparison.clone()).unwrap_or_default(),
        )?;
        if !erased_keys.is_empty()
            && (*key_source != KeySource::OneField || stored.record_count > 0)
        {
            messages.note("some erased records were imported without comparing rows, so their rows are only recognised next to their neighbours");
        }
        if options.on_existing == OnExisting::Revise
            && *key_source == KeySource::SeveralFields
            && stored.record_count > 0
        {
            return Err(Error::invalid(
                "the collection has records with other keys, which these fields cannot revise; import into a new collection",
            ));
        }
        deduplicator.stored = Some(stored);
        deduplicator.erased_keys = erased_keys;
        Ok(())
    }
}
