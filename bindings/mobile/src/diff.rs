//! What revisions have changed. Each change is a JSON object.

use blockdb::Document;

use crate::database::NativeDatabase;
use crate::error::Result;
use crate::page::{non_negative, parse_log_bound};

#[uniffi::export]
impl NativeDatabase {
    /// Returns the keys that differ between two moments, and then erasures.
    pub fn diff(
        &self,
        collection: &str,
        after: Option<String>,
        until: Option<String>,
        key: Option<String>,
        limit: Option<i64>,
    ) -> Result<Vec<String>> {
        let after = parse_log_bound(after.as_deref())?;
        let until = parse_log_bound(until.as_deref())?;
        let limit = limit.map(|limit| non_negative("limit", limit)).transpose()?;
        let collection = self.0.collection(collection);
        // These warnings name the parts of the period that the captured history of a PostgreSQL table lacks.
        crate::warning::report_warnings(collection.warnings_between(after, until)?);
        let changes = match key {
            Some(key) => collection.diff_key(&key, after, until)?,
            None => collection.diff(after, until)?,
        };
        let changes = changes.take(limit.map_or(usize::MAX, |limit| limit as usize));
        changes.map(|change| Ok(Document::from_serialize(&change?)?.to_json())).collect()
    }

    /// Compares two revisions of a key.
    pub fn diff_revisions(
        &self,
        collection: &str,
        key: &str,
        earlier: Option<i64>,
        later: Option<i64>,
    ) -> Result<String> {
        let from = earlier.map(|revision| non_negative("from", revision)).transpose()?;
        let to = later.map(|revision| non_negative("to", revision)).transpose()?;
        let change = self.0.collection(collection).diff_revisions(key, from, to)?;
        Ok(Document::from_serialize(&change)?.to_json())
    }
}
