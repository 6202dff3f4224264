//! The collection that an import writes to: whether its settings fit the options, and the setup of an export.

use blockdb::{Code, Collection, CollectionInfo, CollectionOptions, Db, Error, Result};

use super::erased::Erased;
use super::existing::{Existing, OnExisting};
use super::missing::ENDED_FIELD;
use super::run::{Begun, Request, SETUP_LEFT_OUT};
use super::store::Store;
use crate::advice::{KEY_FIELD, configure};
use crate::setup::Setup;
use crate::similar;

impl Request {
    /// Creates the collection for an import.
    pub(super) fn create_collection(&self, db: &Db, begun: &Begun) -> Result<()> {
        let mut options =
            CollectionOptions::new().revisions(self.options.on_existing == OnExisting::Revise);
        let key_field = begun.first.as_ref().and_then(|batch| batch.key_field.as_ref());
        if let Some(field) =
            key_field.or(self.options.key_field.as_ref().filter(|it| !it.contains(',')))
        {
            options = options.key_field(field);
        }
        let name = &self.name;
        if !self.is_confirmed
            && let Some(other) = similar::collection(db, name)?
        {
            self.messages.note(&format!("the collection {name:?} is new; there is also {other:?}"));
        }
        let time = &begun.decision.time;
        let timed =
            time.iter().fold(options.clone(), |all, (key, value)| all.set(key, value.clone()));
        match db.create_collection(name, timed) {
            // Earlier servers and nodes do not have these settings.
            Err(error)
                if !time.is_empty()
                    && matches!(error.code(), Code::InvalidArgument | Code::PreconditionFailed) =>
            {
                db.create_collection(name, options)?;
                self.messages.note(&format!("the event time was not set: {}", error.detail()));
                Ok(())
            }
            created => created.map(drop),
        }
    }

    /// Sets the event time of an existing collection. A time that was only recognised does not stop a writer who cannot set it.
    pub(super) fn configure_time(&self, collection: &Collection, begun: &Begun) -> Result<()> {
        let refusals = [Code::PermissionDenied, Code::InvalidArgument, Code::PreconditionFailed];
        match collection.configure(&begun.decision.time) {
            Err(error) if !self.options.names_time() && refusals.contains(&error.code()) => {
                self.messages.note(&format!("the event time was not set: {}", error.detail()));
                Ok(())
            }
            configured => configured.map(drop),
        }
    }

    /// The treatment of existing keys. `None` if their documents are rejected.
    pub(super) fn existing(
        &self,
        db: &Db,
        info: Option<&CollectionInfo>,
    ) -> Result<Option<Existing>> {
        if self.options.on_existing == OnExisting::Reject {
            return Ok(None);
        }
        let mut existing =
            Existing::new(self.options.on_existing, db.collection(&self.name), info)?;
        if info.is_some() {
            existing.erased = Erased::of(&db.collection(&self.name))?;
        }
        existing.equality.continues = self.options.mark_missing;
        // With a chosen batch size, the pauses of a pipe are not noticed.
        let is_paced = self.options.batch != blockdb::InsertMany::default().batch && self.is_piped;
        existing.may_wait = !self.options.acks && self.options.state.is_none() && !is_paced;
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
        let retention = setup.retention();
        if !retention.is_empty() {
            store.rejected.note(&format!(
                "retention periods are not copied, because a minimum can never be lowered; to set them: {}",
                configure(&self.name, &retention)
            ));
        }
        Ok(())
    }

    /// Reports that the marks of ended records have no effect, unless the collection has an `ended_field`.
    pub(super) fn note_marks(&self, store: &mut Store) -> Result<()> {
        if store.collection.describe()?.settings.ended_field.is_none() {
            store.rejected.note(&format!(
                "some documents have the field {ENDED_FIELD}, but are not soft-deleted in this collection; to soft-delete \
                 them: {}",
                configure(&self.name, &[("ended_field", ENDED_FIELD.into())])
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
        if let (Some(field), Some(own)) = (&self.options.key_field, &info.settings.key_field)
            && own != field
        {
            return Err(Error::invalid(format!(
                "{name:?} takes its keys from the field {own:?}, not {field:?}; leave {KEY_FIELD} out \
                 or import into another collection"
            )));
        }
        if self.options.on_existing == OnExisting::Revise && !info.settings.revisions {
            return Err(Error::invalid(format!(
                "{name:?} keeps one revision per key, so changed documents cannot be stored; allow more \
                 with {}",
                configure(name, &[("revisions", true.into())])
            )));
        }
        Ok(Some(info))
    }
}
