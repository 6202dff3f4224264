//! An open transaction. It is rolled back when the last reference is dropped.

use std::sync::Arc;

use blockdb::{Code, Document, Transaction};

use crate::database::to_json;
use crate::error::Result;
use crate::page::{NativePage, NativeQuery, NativeRange, non_negative, parse_filter};
use crate::record::{NativeItem, NativeRecord};

/// An open transaction.
#[derive(Debug, uniffi::Object)]
pub struct NativeTransaction(pub(crate) Transaction);

#[uniffi::export]
impl NativeTransaction {
    /// Inserts a document under a new key. Returns the key.
    pub fn insert(&self, collection: &str, item: NativeItem) -> Result<String> {
        Ok(self.0.collection(collection).insert(item.parse()?)?)
    }

    /// Appends the next revision of a key. Returns the key.
    pub fn put(
        &self,
        collection: &str,
        key: &str,
        document: &str,
        expect: Option<i64>,
    ) -> Result<String> {
        let expect = expect.map(|revision| non_negative("expect", revision)).transpose()?;
        Ok(self.0.collection(collection).put(key, Document::from_json(document)?, expect)?)
    }

    /// Returns the newest revision of a key, including uncommitted writes of this transaction. `for_update` locks the key
    /// for writing.
    pub fn get(
        &self,
        collection: &str,
        key: &str,
        for_update: bool,
    ) -> Result<Option<NativeRecord>> {
        let collection = self.0.collection(collection);
        let record =
            if for_update { collection.get_for_update(key)? } else { collection.get(key)? };
        Ok(record.map(NativeRecord::from))
    }

    /// Returns records sorted by key.
    pub fn scan(&self, collection: &str, range: NativeRange) -> Result<NativePage> {
        let (range, limit) = range.into_range_and_limit()?;
        NativePage::from_records(self.0.collection(collection).scan_range(range, limit)?)
    }

    /// Returns the records that match a query.
    pub fn find(&self, collection: &str, query: NativeQuery) -> Result<NativePage> {
        NativePage::from_records(
            self.0.collection(collection).find_by_query(query.to_find_query()?).iter()?,
        )
    }

    /// Returns the number of records that match a filter, or of all keys.
    pub fn count(&self, collection: &str, matching: Option<String>) -> Result<i64> {
        let find = self.0.collection(collection).find(parse_filter(matching.as_deref())?)?;
        Ok(find.count()? as i64)
    }

    /// Groups records, like `NativeDatabase::aggregate`.
    pub fn aggregate(&self, collection: &str, query: &str) -> Result<Vec<String>> {
        let query = Document::from_json(query)?.deserialize()?;
        let groups = self.0.collection(collection).aggregate(&query)?;
        Ok(groups.iter().map(Document::to_json).collect())
    }

    /// Commits all writes atomically.
    pub fn commit(&self) -> Result<String> {
        to_json(&self.0.commit_by_ref()?)
    }

    /// Commits all writes atomically. Returns the record that the transaction has written last under `key`.
    pub fn commit_record(&self, collection: &str, key: &str) -> Result<NativeRecord> {
        Ok(self.0.commit_record(collection, key)?.into())
    }

    /// Rolls the transaction back. Further calls have no effect.
    pub fn rollback(&self) {
        self.0.rollback();
    }

    /// Returns a new transaction for the next attempt after an error, or `None` if the error is final. `code` is absent
    /// if the error is not one of BlockDB.
    pub fn next_attempt(&self, code: Option<String>) -> Result<Option<Arc<NativeTransaction>>> {
        let next = self.0.next_attempt(code.as_deref().and_then(Code::parse))?;
        Ok(next.map(|next| Arc::new(NativeTransaction(next))))
    }

    /// Marks the current thread as running the transaction's function.
    pub fn enter(&self) {
        self.0.enter();
    }

    /// Ends the mark set by [`NativeTransaction::enter`].
    pub fn leave(&self) {
        self.0.leave();
    }
}
