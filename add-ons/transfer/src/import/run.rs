//! The steps of an import: find the files, open them, read the first batch, and store all batches.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use blockdb::unstable::collections::validate_collection_name;
use blockdb::{Code, CollectionInfo, Db, Error, OnError, Result};

use super::batches::BatchReceiver;
use super::decision::{FileLookahead, ImportDecision};
use super::existing_keys::OnExisting;
use super::identity::{KeyedHasher, RowDeduplicator};
use super::inputs::ImportInputs;
use super::missing_records::{self, MissingRecordTracker};
use super::parse::{DateRewrite, ImportBatch, ParseOptions};
use super::preview::ImportPreview;
use super::rejected::{RejectionReporter, is_item_error};
use super::sources::{self, InputFile};
use super::state_file::ImportStateFile;
use super::store::BatchWriter;
use super::timestamp_fields::TimestampFields;
use super::{ImportOptions, ImportReport, reader_thread, stored_field_types};
use crate::ambiguity::AmbiguityRecorder;
use crate::failure::{NOTHING_STORED_NOTE, TransferError, TransferResult};
use crate::import_profile::StoredProfile;
use crate::input::{StoredTypesRegistration, TableOptions};
use crate::observer::MessageSink;
use crate::option_names::{self, KEY_FIELD_OPTION, ON_EXISTING_OPTION, STATE};

/// Added to the error that ends an import before the setup of the exported collection is applied.
pub(super) const SETUP_NOT_APPLIED_NOTE: &str =
    "the new collection has not got the settings, the schema and the indexes of the exported one";

/// What the caller has asked for.
pub(super) struct ImportRequest {
    /// The name of the collection.
    pub collection_name: String,
    pub options: ImportOptions,
    /// The options for tables. Its clones share the types that are known.
    pub table_options: TableOptions,
    /// What the collection remembers.
    pub stored_import_profile: StoredProfile,
    /// Whether all inputs can be read twice.
    pub can_reread_inputs: bool,
    /// Whether the input is standard input.
    pub is_piped: bool,
    /// Whether the user has agreed to a new collection, so that a note about similar names is needless.
    pub is_new_collection_confirmed: bool,
    pub messages: MessageSink,
}

/// An import whose files were found. None of them is open yet.
pub struct ImportSources {
    request: ImportRequest,
    sources: Vec<InputFile>,
    /// Whether messages name the file.
    has_multiple_files: bool,
    state: Option<ImportStateFile>,
}

/// An import whose input is open.
pub struct Import {
    request: ImportRequest,
    input: InputStage,
    state: Option<ImportStateFile>,
    reporter: RejectionReporter,
}

enum InputStage {
    Unread(Box<ImportInputs>),
    Prepared(Box<PreparedInput>),
}

/// An input whose first batch has been read.
pub(super) struct PreparedInput {
    pub first_batch: Option<ImportBatch>,
    pub remaining_batches: BatchReceiver,
    /// The names of the inputs.
    pub file_names: Vec<String>,
    pub decision: ImportDecision,
    /// `None` for a pipe.
    pub lookahead: Option<FileLookahead>,
}

impl ImportSources {
    /// Checks the options, finds the files, and locks the state file within `state_lock_timeout`. `database_folder` is the folder of the
    /// database, which can be in a folder that is imported. If it is unknown, all databases are left out.
    pub fn find(
        name: &str,
        files: &[PathBuf],
        options: &ImportOptions,
        database_folder: Option<&Path>,
        state_lock_timeout: Duration,
    ) -> Result<ImportSources> {
        options.caller.run_as_caller(|| {
            let messages = MessageSink::new(options.observer.clone());
            // Check the name first, so that an invalid one leaves no new database behind.
            validate_collection_name(name)?;
            options.check()?;
            let sources = sources::find_input_files(files, database_folder, options.state.as_deref())?;
            if options.acks && sources.len() > 1 {
                return Err(Error::invalid(option_names::cli_or_library_text(
                    "--acks prints line numbers, so it needs a single file",
                    "acks reports line numbers, so it needs a single file",
                )));
            }
            let is_piped = sources.iter().any(|source| source.path == Path::new("-"));
            if options.state.is_some() && is_piped {
                return Err(Error::invalid(format!(
                    "{STATE} needs files, because standard input cannot be read again from its beginning"
                )));
            }
            // A folder or a pattern can have several files next time, so messages name the file.
            let has_multiple_files = !matches!(&sources[..], [source] if source.path == files[0]);
            let state = options.state.as_deref().map(|path| ImportStateFile::open(path, state_lock_timeout));
            let name = name.to_owned();
            let table_options = options.table_options();
            let options = options.clone();
            let request = ImportRequest {
                collection_name: name,
                options,
                table_options,
                stored_import_profile: StoredProfile::default(),
                can_reread_inputs: sources.iter().all(|source| sources::is_on_disk(&source.path)),
                is_piped,
                is_new_collection_confirmed: false,
                messages,
            };
            Ok(ImportSources { request, sources, has_multiple_files, state: state.transpose()? })
        })
    }

    /// Whether an earlier import has used the state file.
    pub fn is_resumed(&self) -> bool {
        self.state.as_ref().is_some_and(ImportStateFile::was_used)
    }

    /// Notes that the user has agreed to create the collection if it does not exist.
    pub fn confirm_new_collection(&mut self) {
        self.request.is_new_collection_confirmed = true;
    }

    /// Receives the question if the import fails because the input can be read in several ways.
    pub fn ambiguities(&self) -> AmbiguityRecorder {
        self.request.table_options.doubts.clone()
    }

    pub(super) fn messages(&self) -> MessageSink {
        self.request.messages.clone()
    }

    /// Leaves out the files that are completely stored. A single input is opened, which can wait for a pipe.
    pub fn open(self) -> Result<Import> {
        let ImportSources { request, mut sources, has_multiple_files, mut state } = self;
        request.options.caller.run_as_caller(|| {
            if let Some(state) = &mut state {
                let count = sources.len();
                sources = state.begin_import(sources)?;
                if sources.len() < count {
                    let stored_file_count = count - sources.len();
                    request
                        .messages
                        .note(&format!("{stored_file_count} of {count} files are stored already"));
                    if request.options.as_is {
                        request.messages.note(&format!(
                            "to add rows that were left out of them, use {} instead of {STATE}",
                            ON_EXISTING_OPTION.with_value("skip")
                        ));
                    }
                }
            }
            let (content_index, earlier_tables) =
                state.as_ref().map(|it| (it.content_index(), it.earlier_tables())).unzip();
            let table_options =
                TableOptions { tables: earlier_tables, ..request.table_options.clone() };
            let observer = request.messages.observer.clone();
            let mut inputs = ImportInputs::new(
                sources,
                has_multiple_files,
                &request.options,
                table_options,
                observer,
            )?;
            inputs.tracked_contents = content_index;
            let reporter = RejectionReporter::new(request.messages.clone());
            Ok(Import { request, input: InputStage::Unread(Box::new(inputs)), state, reporter })
        })
    }
}

impl Import {
    /// Reads the first batch for a database that does not exist yet, so that an unreadable input leaves none behind.
    pub fn read_first_batch(self) -> TransferResult<Import> {
        let Import { mut request, input, state, mut reporter } = self;
        let prepared = request
            .options
            .caller
            .run_as_caller(|| request.prepare_input(input, None, &mut reporter))?;
        Ok(Import { request, input: InputStage::Prepared(Box::new(prepared)), state, reporter })
    }

    /// Stores all documents.
    pub fn store(self, db: &Db) -> TransferResult<ImportReport> {
        let Import { mut request, input, mut state, mut reporter } = self;
        request.options.caller.run_as_caller(|| {
            let info = request.existing_collection(db)?;
            if let Some(state) = &mut state {
                state.check_target(&db.collection(&request.collection_name), info.as_ref())?;
            }
            let _stored_types_guard =
                info.as_ref().map(|_| request.read_profile(db)).transpose()?;
            let prepared = request.prepare_input(input, info.as_ref(), &mut reporter)?;
            let collection = db.collection(&request.collection_name);
            let is_resumed = state.as_ref().is_some_and(ImportStateFile::was_used);
            let deduplicator = request
                .plan_deduplication(&collection, info.as_ref(), &prepared, is_resumed)
                .map_err(|it| it.note("0 records were stored"))?;
            request.table_options.doubts.mark_writing_begun();
            let counts = prepared.remaining_batches.counts.clone();
            let writer =
                request.write(db, info.as_ref(), prepared, deduplicator, reporter, state)?;
            writer.reporter.finish();
            let merger = writer.merger.as_ref();
            Ok(ImportReport {
                read: counts.read(),
                left_out: counts.left_out(),
                inserted: writer.inserted_count,
                revised: merger.map_or(0, |merger| merger.revised_count),
                unchanged: merger.map_or(0, |merger| merger.unchanged_count)
                    + writer.already_stored_count,
                ended: writer.soft_deleted_count,
                rejected: writer.reporter.count(),
                rounded: writer.rounded_count,
                errors: request.messages.rejected_lines(),
                notes: request.messages.notes(),
                seconds: request.messages.elapsed_seconds(),
            })
        })
    }

    /// Reads all documents and describes them. `db` is `None` if the database does not exist.
    pub fn preview(self, db: Option<&Db>) -> TransferResult<ImportPreview> {
        let Import { mut request, input, mut reporter, .. } = self;
        request.options.caller.run_as_caller(|| {
            let info = db.map(|db| request.existing_collection(db)).transpose()?.flatten();
            let db = db.filter(|_| info.is_some());
            let _stored_types_guard = db.map(|db| request.read_profile(db)).transpose()?;
            let prepared = request.prepare_input(input, info.as_ref(), &mut reporter)?;
            if let Some(collection) = db.map(|db| db.collection(&request.collection_name)) {
                // The notes of this step say which rows are known.
                request.plan_deduplication(&collection, info.as_ref(), &prepared, false)?;
            }
            Ok(request.preview(
                db.map(|db| db.collection(&request.collection_name)),
                prepared,
                reporter,
            )?)
        })
    }
}

impl ImportRequest {
    /// Reads what the collection remembers. Until the result is dropped, columns also get the types of stored fields.
    fn read_profile(&mut self, db: &Db) -> Result<StoredTypesRegistration> {
        let collection = db.collection(&self.collection_name);
        self.stored_import_profile = StoredProfile::read(&collection)?;
        let mut types = self.stored_import_profile.profile.read_options.inferred_types.clone();
        Ok(self.table_options.known.set_stored_types_loader(move || {
            types.extend(stored_field_types::stored_types(&collection));
            types
        }))
    }

    /// Starts the reading thread, and waits for the first batch. `info` describes the collection if it exists.
    fn prepare_input(
        &mut self,
        input: InputStage,
        info: Option<&CollectionInfo>,
        reporter: &mut RejectionReporter,
    ) -> TransferResult<PreparedInput> {
        let mut inputs = match input {
            InputStage::Unread(inputs) => *inputs,
            InputStage::Prepared(prepared) => return Ok(*prepared),
        };
        self.apply_remembered_options(&mut inputs);
        let options = &self.options;
        let stored_key_field = || info.and_then(|info| info.settings.key_field.clone());
        let schema = info.and_then(|info| info.schema.as_ref()).filter(|_| !options.as_is);
        let parse_options = ParseOptions {
            key_field: options.key_field.clone().or_else(stored_key_field),
            expects_records: options.records,
            as_is: options.as_is,
            rounds_decimals: options.round_decimals,
            rewrites_unstorable_values: options.keep_all,
            expands_dots: options.expand_dots,
            unpack_field: options.unpack.clone(),
            added_fields: self.all_added_fields(),
            timestamp_fields: schema
                .and_then(|schema| TimestampFields::from_schema(&schema.source))
                .map(Arc::new),
            date_rewrite: DateRewrite::from_options(options, info),
            derived_event_time: Arc::default(),
            earlier_table_columns: self.stored_import_profile.profile.compared_columns.clone(),
            batch_size: options.batch,
            skips_unreadable_inputs: inputs.has_multiple_files && options.on_error == OnError::Skip,
            tracks_position: options.state.is_some(),
            reimports_changed_files: options.on_existing != OnExisting::Reject,
            revises_existing: options.on_existing == OnExisting::Revise,
            key_hasher: stored_key_field()
                .is_none()
                .then(|| KeyedHasher::new(&self.stored_import_profile.secret)),
            derives_keys_from_rows: options.on_existing == OnExisting::Skip
                || (options.on_existing == OnExisting::Reject
                    && self.stored_import_profile.profile.derives_keys_from_rows),
        };
        let add_nothing_stored_note = |error: Error| error.note(NOTHING_STORED_NOTE);
        let is_first_import = info.is_none_or(|info| info.records == 0);
        let field_names = is_first_import.then(|| {
            self.locate_records_and_field_names(&mut inputs, parse_options.key_field.as_deref())
        });
        let field_names =
            field_names.transpose().map_err(add_nothing_stored_note)?.unwrap_or_default();
        let lookahead = self.can_reread_inputs.then(|| FileLookahead {
            paths: inputs.sources.iter().map(|source| source.path.clone()).collect(),
            encoding: options.encoding,
            records_location: inputs.records_location.clone(),
            table_options: inputs.table_options.clone(),
            parse_options: parse_options.clone(),
        });
        let skips_inputs = parse_options.skips_unreadable_inputs;
        let derived_time = parse_options.derived_event_time.clone();
        let file_name = |file: usize| inputs.source(file).path.display().to_string();
        let file_names = (0..inputs.len()).map(file_name).collect();
        let mut remaining_batches =
            reader_thread::spawn(inputs, parse_options, self.messages.observer.clone())?;
        let mut first_batch =
            remaining_batches.next().transpose().map_err(|error| match error.code() {
                Code::Unavailable => add_nothing_stored_note(error),
                _ => error,
            })?;
        // With a state file, one doubtful file must not stop the later imports of its folder.
        let may_ask = is_first_import || options.state.is_none();
        if let Some(ambiguity) = self.table_options.doubts.first().filter(|_| may_ask) {
            return Err(add_nothing_stored_note(ambiguity.to_error()).into());
        }
        if first_batch.is_none() && options.state.is_none() && !options.mark_missing {
            reporter.note("the input has no documents");
        }
        if options.on_existing != OnExisting::Reject && first_batch.as_ref().is_some_and(lacks_keys)
        {
            return Err(Error::invalid(format!(
                "{ON_EXISTING_OPTION} compares keys, but the documents have none; name the field that contains \
                 the key with {KEY_FIELD_OPTION}"
            ))
            .into());
        }
        if let Some(batch) =
            first_batch.as_mut().filter(|batch| skips_inputs && batch.items.is_empty())
            && !batch.rejected.is_empty()
        {
            // None of the files has a document.
            let rejections = std::mem::take(&mut batch.rejected);
            let count = rejections.len() as u64;
            reporter.report(rejections, count);
            reporter.note(NOTHING_STORED_NOTE);
            return Err(TransferError::AllFilesRejected);
        }
        first_batch.iter().flat_map(|batch| &batch.notes).for_each(|each| reporter.note(each));
        let decision = first_batch
            .as_ref()
            .map(|batch| self.decide(batch, field_names, lookahead.as_ref(), info));
        let decision = decision.transpose().map_err(add_nothing_stored_note)?.unwrap_or_default();
        if let Some(time) = &decision.conversions.time {
            derived_time.get_or_init(|| time.clone());
        }
        first_batch.iter_mut().for_each(|batch| decision.conversions.apply(batch));
        remaining_batches.conversions = decision.conversions.clone();
        Ok(PreparedInput { first_batch, remaining_batches, file_names, decision, lookahead })
    }

    /// Creates the collection if `info` is `None`, and writes all batches.
    fn write(
        &mut self,
        db: &Db,
        info: Option<&CollectionInfo>,
        mut prepared: PreparedInput,
        mut deduplicator: RowDeduplicator,
        reporter: RejectionReporter,
        mut state: Option<ImportStateFile>,
    ) -> Result<BatchWriter> {
        let collection = db.collection(&self.collection_name);
        if info.is_none() {
            self.create_collection(db, &prepared)?;
        } else if !prepared.decision.time_settings.is_empty() {
            self.configure_time(&collection, &prepared)?;
        }
        self.remember_import(&prepared, &mut deduplicator)
            .map_err(|it| it.note("0 records were stored"))?;
        let options = &self.options;
        let first_batch = prepared.first_batch.as_ref();
        let merger = self.existing_key_merger(db, info)?;
        let mut writer =
            BatchWriter::new(db, &self.collection_name, options.on_error, merger, reporter);
        // The process may end with the import, so an embedded database must not postpone its columns.
        writer.collection.note_import();
        writer.may_enable_revisions = info.is_none() && options.on_existing != OnExisting::Revise;
        writer.import_start_seq = info.map_or(0, |info| info.size);
        let soft_delete_field = options
            .mark_missing
            .then(|| missing_records::prepare_soft_delete_field(&writer.collection))
            .transpose()?;
        let mut missing_tracker = if options.mark_missing {
            Some(MissingRecordTracker::new(
                &writer.collection,
                prepared.file_names,
                options.missing_max,
            )?)
        } else {
            None
        };
        let setup = first_batch.and_then(|batch| batch.setup.clone()).filter(|_| info.is_none());
        prepared.remaining_batches.yields_empty_batch_on_pause =
            writer.merger.as_ref().is_some_and(|merger| merger.can_defer_to_end_of_input);
        let mut has_soft_delete_marks = false;
        // A state file and acknowledgements need the result of each batch before the next one is written.
        let can_pipeline_batches =
            state.is_none() && !options.acks && !deduplicator.may_have_stored_rows();
        let mut first = prepared.first_batch.map(Ok);
        let mut remaining_batches = prepared.remaining_batches;
        while let Some(batch) = first.take().or_else(|| remaining_batches.next()) {
            let write_result = batch.and_then(|mut batch| {
                if batch.is_empty() {
                    writer.flush_deferred()?;
                }
                has_soft_delete_marks =
                    has_soft_delete_marks || missing_records::has_soft_delete_marks(&batch);
                if let Some(missing) = &mut missing_tracker {
                    missing.add(&batch);
                }
                if let Some(state) = &mut state {
                    state.record_batch(&writer.collection, &mut batch)?;
                }
                let removed = deduplicator.remove_stored(&mut batch)?;
                writer.already_stored_count += removed.stored + removed.erased;
                deduplicator.assign_keys(&mut batch);
                let last_line = batch.last_line;
                let item_count = batch.items.len();
                let can_follow_in_pipeline = |next: &ImportBatch| {
                    next.items.len() == item_count && is_plain_insert_batch(next)
                };
                let mut next_batch = || {
                    let mut next = can_pipeline_batches
                        .then(|| remaining_batches.next_if(can_follow_in_pipeline))??;
                    deduplicator.assign_keys(&mut next);
                    Some(next)
                };
                writer.write(batch, &mut next_batch).map(|()| last_line)
            });
            // The batches before a rejected document are stored completely.
            let write_result = match write_result {
                Err(error) if is_item_error(error.code()) => {
                    writer.flush_deferred().and(Err(error))
                }
                written => written,
            };
            let last_line = write_result.map_err(|error| match setup {
                None => writer.add_progress_note(error),
                Some(_) => writer.add_progress_note(error).note(SETUP_NOT_APPLIED_NOTE),
            })?;
            if options.acks {
                self.messages.observer.committed(last_line)?;
            }
        }

        // The steps that need the whole input.
        writer.flush_deferred().map_err(|error| writer.add_progress_note(error))?;
        if let Some((missing, field)) = missing_tracker.zip(soft_delete_field) {
            let marked =
                missing.soft_delete_missing(db, &writer.collection, &field, &mut writer.reporter);
            writer.soft_deleted_count = marked.map_err(|error| writer.add_progress_note(error))?;
        }
        if let Some(state) = &mut state {
            state.finish()?;
            if writer.reporter.count() > 0 {
                writer.reporter.note(&format!(
                    "{STATE} does not read rejected lines of a stored file again, even with other options; import \
                     them without {STATE} from a new file outside the input, in a table with its header"
                ));
            }
        }
        // The journal in the collection's profile lists the files without keys, and whether each is complete.
        self.finish_journal(&deduplicator, writer.reporter.count() == 0)
            .map_err(|error| writer.add_progress_note(error))?;
        if let Some(setup) = setup {
            self.apply_setup(&setup, &mut writer)?;
        }
        if has_soft_delete_marks {
            self.note_ineffective_soft_delete_marks(&mut writer)?;
        }
        Ok(writer)
    }
}

/// Whether a batch has only first revisions, and nothing to report.
fn is_plain_insert_batch(batch: &ImportBatch) -> bool {
    let is_quiet = batch.rejected.is_empty() && batch.notes.is_empty() && batch.rounded_count == 0;
    is_quiet
        && batch.items.iter().all(|item| item.revision <= 1)
        && !missing_records::has_soft_delete_marks(batch)
}

/// Whether the documents of an import get generated keys.
fn lacks_keys(first_batch: &ImportBatch) -> bool {
    first_batch.key_field.is_none() && first_batch.items.iter().any(|item| item.key.is_none())
}
