//! The collection that an import writes to: whether its settings fit the options, and the setup of an export.

use blockdb::{Code, Collection, CollectionInfo, CollectionOptions, Db, Error, Result};

use super::erased_records::ErasedRecordFilter;
use super::existing_keys::{ExistingKeyMerger, OnExisting};
use super::missing_records::SOFT_DELETE_FIELD;
use super::run::{ImportRequest, PreparedInput, SETUP_NOT_APPLIED_NOTE};
use super::store::BatchWriter;
use crate::collection_setup::CollectionSetup;
use crate::option_names::{KEY_FIELD_OPTION, format_configure_call};
use crate::suggestions;

impl ImportRequest {
    /// Creates the collection for an import.
    pub(super) fn create_collection(&self, db: &Db, prepared: &PreparedInput) -> Result<()> {
        let mut options =
            CollectionOptions::new().revisions(self.options.on_existing == OnExisting::Revise);
        let key_field = prepared.first_batch.as_ref().and_then(|batch| batch.key_field.as_ref());
        if let Some(field) =
            key_field.or(self.options.key_field.as_ref().filter(|it| !it.contains(',')))
        {
            options = options.key_field(field);
        }
        let name = &self.collection_name;
        if !self.is_new_collection_confirmed
            && let Some(other) = suggestions::find_similar_collection(db, name)?
        {
            self.messages.note(&format!("the collection {name:?} is new; there is also {other:?}"));
        }
        for (key, value) in &prepared.decision.time_settings {
            options = options.set(key, value.clone());
        }
        db.create_collection(name, options).map(drop)
    }

    /// Sets the event time of an existing collection. A time that was only recognised does not stop a writer who cannot set it.
    pub(super) fn configure_time(
        &self,
        collection: &Collection,
        prepared: &PreparedInput,
    ) -> Result<()> {
        let refusals = [Code::PermissionDenied, Code::InvalidArgument, Code::PreconditionFailed];
        match collection.configure(&prepared.decision.time_settings) {
            Err(error) if !self.options.has_time_options() && refusals.contains(&error.code()) => {
                self.messages.note(&format!("the event time was not set: {}", error.detail()));
                Ok(())
            }
            configured => configured.map(drop),
        }
    }

    /// The treatment of existing keys. `None` if their documents are rejected.
    pub(super) fn existing_key_merger(
        &self,
        db: &Db,
        info: Option<&CollectionInfo>,
    ) -> Result<Option<ExistingKeyMerger>> {
        if self.options.on_existing == OnExisting::Reject {
            return Ok(None);
        }
        let mut merger = ExistingKeyMerger::new(
            self.options.on_existing,
            db.collection(&self.collection_name),
            info,
        )?;
        if info.is_some() {
            merger.erased_filter =
                ErasedRecordFilter::for_collection(&db.collection(&self.collection_name))?;
        }
        merger.added_fields.clone_from(&self.options.add_fields);
        merger.comparer.revives_soft_deleted = self.options.mark_missing;
        // With a chosen batch size, the pauses of a pipe are not noticed.
        let has_custom_pipe_batch_size =
            self.options.batch != blockdb::InsertMany::default().batch && self.is_piped;
        // With `acks` each batch is acknowledged, and with `state` a file remembers the progress after each batch.
        merger.can_defer_to_end_of_input =
            !self.options.acks && self.options.state.is_none() && !has_custom_pipe_batch_size;
        Ok(Some(merger))
    }

    /// Applies the setup of the exported collection to the new one.
    pub(super) fn apply_setup(
        &self,
        setup: &CollectionSetup,
        writer: &mut BatchWriter,
    ) -> Result<()> {
        match setup.apply(&writer.collection) {
            Ok(()) => {}
            // The user can import records without the right to change settings.
            Err(error) if error.code() == Code::PermissionDenied => {
                writer.reporter.note(&format!("{SETUP_NOT_APPLIED_NOTE}: {error}"));
            }
            Err(error) => {
                let error = writer.add_progress_note(error);
                return Err(error
                    .note("the settings, the schema or the indexes of the export were refused"));
            }
        }
        let retention = setup.retention();
        if !retention.is_empty() {
            writer.reporter.note(&format!(
                "retention periods are not copied, because a minimum can never be lowered; to set them: {}",
                format_configure_call(&self.collection_name, &retention)
            ));
        }
        Ok(())
    }

    /// Reports that the marks of soft-deleted records have no effect, unless the collection has an `ended_field`.
    pub(super) fn note_ineffective_soft_delete_marks(
        &self,
        writer: &mut BatchWriter,
    ) -> Result<()> {
        if writer.collection.describe()?.settings.ended_field.is_none() {
            writer.reporter.note(&format!(
                "some documents have the field {SOFT_DELETE_FIELD}, but are not soft-deleted in this collection; to soft-delete \
                 them: {}",
                format_configure_call(&self.collection_name, &[("ended_field", SOFT_DELETE_FIELD.into())])
            ));
        }
        Ok(())
    }

    /// Describes the collection if it exists. Returns an error if its settings do not fit the options.
    pub(super) fn existing_collection(&self, db: &Db) -> Result<Option<CollectionInfo>> {
        let info = match db.collection(&self.collection_name).describe() {
            Ok(info) => info,
            Err(error) if error.code() == Code::CollectionNotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let name = &self.collection_name;
        if let (Some(field), Some(stored_key_field)) =
            (&self.options.key_field, &info.settings.key_field)
            && stored_key_field != field
        {
            return Err(Error::invalid(format!(
                "{name:?} takes its keys from the field {stored_key_field:?}, not {field:?}; leave {KEY_FIELD_OPTION} out \
                 or import into another collection"
            )));
        }
        if self.options.on_existing == OnExisting::Revise && !info.settings.revisions {
            return Err(Error::invalid(format!(
                "{name:?} keeps one revision per key, so changed documents cannot be stored; allow more \
                 with {}",
                format_configure_call(name, &[("revisions", true.into())])
            )));
        }
        Ok(Some(info))
    }
}
