//! Moves the values that a provable index cannot hold or add, such as arrays, long texts and `NaN`, into a revision's
//! `_change`. So an index neither stops the follower nor costs a value.

use std::collections::BTreeSet;

use blockdb::proof::answer::MapDefinition;
use blockdb::proof::answer::followed::column_hash;
use blockdb::{Db, Document, Object, Result, Value};

use super::revision::add_hash;
use super::{CHANGE_METADATA_FIELD, UNINDEXED_VALUES_FIELD};

/// The fields of `_change` whose values come from the application's message.
const MESSAGE_FIELDS: [&str; 4] = ["user", "request", "context", "invalid_message"];

/// The provable indexes of a collection.
pub(super) struct ProvableIndexes(Vec<MapDefinition>);

impl ProvableIndexes {
    pub fn read(db: &Db, collection: &str) -> Result<Self> {
        let mut definitions = Vec::new();
        for index in db.collection(collection).describe()?.indexes.iter().filter(|it| it.provable) {
            let fields = Vec::from_iter(index.fields.iter().map(|it| it.trim_start_matches('-')));
            definitions.push(MapDefinition::new(&fields, index.sum.as_deref())?);
        }
        Ok(ProvableIndexes(definitions))
    }

    fn can_hold(&self, document: &Document) -> bool {
        self.0.iter().all(|it| it.check_record_fits(document.borrowed(), None).is_ok())
    }

    fn can_hold_field(&self, name: &str, value: Value) -> Result<bool> {
        Ok(self.can_hold(&Document::from_value(&Object::from_iter([(name, value)]))?))
    }

    /// Moves the values of a revision that these indexes refuse. Returns the paths of their fields.
    pub fn move_refused_values(&self, revision: &mut Document) -> Result<BTreeSet<String>> {
        let mut paths = BTreeSet::new();
        if self.can_hold(revision) {
            return Ok(paths);
        }
        let mut fields = revision.try_to_object()?;
        let Some(Value::Object(mut change)) = fields.remove(CHANGE_METADATA_FIELD) else {
            unreachable!("each revision describes its change")
        };
        let mut unindexed = Object::new();
        for (name, value) in fields.clone() {
            if !self.can_hold_field(&name, value.clone())? {
                fields.remove(&name);
                add_hash(&mut change, &name, column_hash(&value));
                unindexed.insert(name.as_str(), value);
                paths.insert(name);
            }
        }
        let mut message_fields = Object::new();
        for name in MESSAGE_FIELDS {
            let Some(value) = change.get(name).cloned() else { continue };
            let single_field = Object::from_iter([(name, value.clone())]);
            if !self.can_hold_field(CHANGE_METADATA_FIELD, single_field.into())? {
                change.remove(name);
                message_fields.insert(name, value);
                paths.insert(format!("{CHANGE_METADATA_FIELD}.{name}"));
            }
        }
        if !message_fields.is_empty() {
            unindexed.insert(CHANGE_METADATA_FIELD, message_fields);
        }
        if paths.is_empty() {
            return Ok(paths);
        }

        // Only the hashes stay if the row is then too large or too deep, or if an index has the new place too.
        let encode = |change: Object| {
            let mut fields = fields.clone();
            fields.insert(CHANGE_METADATA_FIELD, change);
            Document::from_value(&fields)
        };
        let mut change_with_values = change.clone();
        change_with_values.insert(UNINDEXED_VALUES_FIELD, unindexed);
        *revision = match encode(change_with_values) {
            Ok(document) if self.can_hold(&document) => document,
            _ => encode(change)?,
        };
        Ok(paths)
    }
}
