//! The collection that an import writes to: whether its settings fit the options, and the setup of an export.

use std::path::Path;

use blockdb::{Code, CollectionInfo, Db, Error, Result};

use super::existing::{Existing, OnExisting};
use super::missing::ENDED_FIELD;
use super::store::Store;
use super::{Import, SETUP_LEFT_OUT};
use crate::commands::setup::Setup;

impl Import {
    /// The treatment of existing keys. `None` if their documents are rejected.
    pub(super) fn existing(
        &self,
        db: &Db,
        info: Option<&CollectionInfo>,
    ) -> Result<Option<Existing>> {
        if self.on_existing == OnExisting::Reject {
            return Ok(None);
        }
        let mut existing = Existing::new(self.on_existing, db.collection(&self.name), info)?;
        existing.equality.continues = self.mark_missing;
        // With a chosen batch size, the pauses of a pipe are not noticed.
        let is_paced = self.batch as usize != blockdb::InsertMany::default().batch
            && self.files.iter().any(|file| file == Path::new("-"));
        existing.may_wait = !self.acks && self.state.is_none() && !is_paced;
        Ok(Some(existing))
    }

    /// Applies the setup of the exported collection to the new one.
    pub(super) fn apply(&self, setup: &Setup, store: &mut Store) -> Result<()> {
        match setup.apply(&store.collection) {
            Ok(()) => {}
            // The user can import records without the right to change settings.
            Err(error) if error.code() == Code::PermissionDenied => {
                store.rejected.note(&format!("{SETUP_LEFT_OUT}: {error}"));
            }
            Err(error) => {
                let error = store.ended(error);
                return Err(error
                    .note("the settings, the schema or the indexes of the export were refused"));
            }
        }
        if let Some(retention) = setup.retention() {
            store.rejected.note(&format!(
                "retention periods are not copied, because a minimum can never be lowered; to set them: \
                 blockdb configure {} {retention}",
                self.name
            ));
        }
        Ok(())
    }

    /// Reports that the marks of ended records have no effect, unless the collection has an `ended_field`.
    pub(super) fn note_marks(&self, store: &mut Store) -> Result<()> {
        if store.collection.describe()?.settings.ended_field.is_none() {
            store.rejected.note(&format!(
                "some documents have the field {ENDED_FIELD}, but are not ended records in this collection; to end \
                 them: blockdb configure {} ended_field={ENDED_FIELD}",
                self.name
            ));
        }
        Ok(())
    }

    /// Describes the collection if it exists. Returns an error if its settings do not fit the options.
    pub(super) fn existing_collection(&self, db: &Db) -> Result<Option<CollectionInfo>> {
        let info = match db.collection(&self.name).describe() {
            Ok(info) => info,
            Err(error) if error.code() == Code::CollectionNotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let name = &self.name;
        if let (Some(field), Some(own)) = (&self.key_field, &info.settings.key_field)
            && own != field
        {
            return Err(Error::invalid(format!(
                "{name:?} takes its keys from the field {own:?}, not {field:?}; leave --key-field out \
                 or import into another collection"
            )));
        }
        if self.on_existing == OnExisting::Revise && !info.settings.revisions {
            return Err(Error::invalid(format!(
                "{name:?} keeps one revision per key, so changed documents cannot be stored; allow more \
                 with blockdb configure {name} revisions=true"
            )));
        }
        Ok(Some(info))
    }
}
