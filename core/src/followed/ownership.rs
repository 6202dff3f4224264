//! Protects the collections of a follower.
//!
//! A follower owns its collections and its journal. Their records are written only in a transaction that also updates
//! its position. No change of their definitions may hide the history or stop the follower.

use crate::collection::settings::CollectionSettings;
use crate::collection::{CollectionDescriptor, IndexDescriptor};
use crate::document::{Object, Value};
use crate::error::{Code, Error, Result};
use crate::proof::answer::followed::{GAPS_KEY, SOFT_DELETE_FIELD};

impl CollectionSettings {
    /// Whether the collection holds the changes of a table, or is a copy of such a collection.
    pub fn is_followed(&self) -> bool {
        self.ended_field.as_deref() == Some(SOFT_DELETE_FIELD)
    }

    /// Refuses `next` settings by which the rows of a followed table would expire earlier.
    pub fn check_followed_rows_kept(&self, next: &CollectionSettings) -> Result<()> {
        if next.is_followed() && self.is_retention_shortened_by(next.retain_max_days) {
            return Err(Error::new(
                Code::PreconditionFailed,
                "retain_max_days would erase rows that PostgreSQL still has, and stop the follower; erase old revisions instead",
            ));
        }
        Ok(())
    }
}

impl CollectionDescriptor {
    /// Whether it is the journal of a follower.
    pub fn is_journal(&self) -> bool {
        self.follower_journal.as_ref() == Some(&self.name)
    }

    /// Refuses a write to an owned collection, unless `updates_journal` confirms that its transaction updates the
    /// journal.
    #[inline]
    pub fn check_follower_write(&self, updates_journal: impl FnOnce(&str) -> bool) -> Result<()> {
        if self.follower_journal.as_deref().is_none_or(updates_journal) {
            return Ok(());
        }
        let detail = format!(
            "collection {:?} belongs to the history of a PostgreSQL database, so only follow writes to it; change the row in PostgreSQL, or use another collection",
            self.name
        );
        Err(Error::new(Code::PermissionDenied, detail))
    }

    /// Refuses to erase the records that show what a history covers.
    pub fn check_coverage_not_erased(&self, keys: &[&str]) -> Result<()> {
        let name = &self.name;
        let detail = if self.is_journal() {
            format!(
                "{name} is the journal of a follower: it shows what the history covers, and cannot be erased"
            )
        } else if self.settings.is_followed() && keys.contains(&GAPS_KEY) {
            format!("{GAPS_KEY} lists the gaps of {name} for its proofs, and cannot be erased")
        } else {
            return Ok(());
        };
        Err(Error::new(Code::PreconditionFailed, detail))
    }

    /// Refuses the `next` descriptor of an owned collection, if it would falsify the history or refuse rows.
    pub fn check_change_of_owned_collection(&self, next: &CollectionDescriptor) -> Result<()> {
        let is_new_unique_index =
            |it: &IndexDescriptor| it.unique && self.index(&it.name).is_none();
        let new_schema = next.schema.as_ref().filter(|_| next.schema != self.schema);
        let problem = if self.follower_journal.is_none() {
            return Ok(());
        } else if next.settings.ended_field != self.settings.ended_field {
            "its ended_field cannot be changed"
        } else if next.settings.key_field.is_some() && self.settings.key_field.is_none() {
            "it cannot have a key_field"
        } else if self.settings.is_retention_shortened_by(next.settings.retain_max_days) {
            "it cannot have retain_max_days"
        } else if next.indexes.iter().any(is_new_unique_index) {
            "it must accept every row; create an index that is not unique"
        } else if new_schema.is_some() && self.is_journal() {
            "it cannot have a schema"
        } else if new_schema.is_some_and(|it| !accepts_all_documents(&it.source)) {
            "it must accept every row; keep only the keywords properties and x-subject of the schema"
        } else {
            return Ok(());
        };
        let detail = format!(
            "collection {:?} belongs to the history of a PostgreSQL database, so {problem}",
            self.name
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }
}

/// Whether a schema only describes fields, for example to mark those that identify a person.
pub fn accepts_all_documents(schema: &Object) -> bool {
    schema.iter().all(|(keyword, rule)| match (keyword, rule) {
        ("properties", Value::Object(fields)) => {
            fields.iter().all(|(_, it)| it.as_object().is_some_and(accepts_all_documents))
        }
        _ => ["x-subject", "$schema", "title", "description"].contains(&keyword),
    })
}
