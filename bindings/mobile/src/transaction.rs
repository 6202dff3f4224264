//! An open transaction. It is rolled back when the last reference is dropped.

use std::sync::Arc;

use blockdb::{Code, Db, Document, Error, ModelChange, RequestId, Transaction};

use crate::database::to_json;
use crate::error::{NativeFailure, Result};
use crate::page::{NativePage, NativeQuery, NativeRange, non_negative, parse_filter};
use crate::record::{NativeItem, NativeRecord};

/// The name of a transaction or an update.
#[derive(Clone, Debug, uniffi::Record)]
pub struct NativeName {
    /// The name. Without it, the call is not safe to repeat.
    pub request_id: Option<String>,
    /// The request that the name is bound to, as JSON.
    pub request: Option<String>,
}

impl NativeName {
    /// Returns the bound id, or `None` for a call without a name.
    pub(crate) fn parse(self) -> Result<Option<RequestId>> {
        let id = self.request_id.as_deref().map(RequestId::from_name).transpose()?;
        match (id, self.request) {
            (id, None) => Ok(id),
            (Some(id), Some(request)) => Ok(Some(id.bound_to(&Document::from_json(&request)?))),
            (None, Some(_)) => Err(Error::invalid("request needs a requestId").into()),
        }
    }
}

/// Finds the first commit under the name of a transaction.
#[derive(Clone, Debug)]
pub(crate) struct CommitLookup {
    pub(crate) db: Db,
    /// `None` if the transaction has no name, or is that of an update.
    pub(crate) id: Option<RequestId>,
}

impl CommitLookup {
    /// Converts an error of the transaction. `already_committed` gets the first commit.
    pub(crate) fn convert_error(&self, error: Error) -> NativeFailure {
        let Some(id) = &self.id else { return error.into() };
        let (error, commit) = self.db.with_first_commit(id, error);
        match commit.as_ref().map(to_json).transpose() {
            Ok(commit) => NativeFailure::new(&error, None, commit),
            Err(failure) => failure,
        }
    }
}

fn parse_change(stored: &str, before: &str, after: &str) -> Result<ModelChange> {
    Ok(ModelChange {
        stored: Document::from_json(stored)?,
        before: Document::from_json(before)?,
        after: Document::from_json(after)?,
    })
}

/// Returns the document that [`NativeTransaction::put_change`] would write, so that the model can read it first.
#[uniffi::export]
pub fn merge_change(stored: &str, before: &str, after: &str) -> Result<String> {
    Ok(parse_change(stored, before, after)?.merge()?.to_json())
}

/// An open transaction.
#[derive(Debug, uniffi::Object)]
pub struct NativeTransaction {
    pub(crate) transaction: Transaction,
    pub(crate) lookup: CommitLookup,
}

#[uniffi::export]
impl NativeTransaction {
    /// Inserts a document under a new key. Returns the key.
    pub fn insert(&self, collection: &str, item: NativeItem) -> Result<String> {
        Ok(self.transaction.collection(collection).insert(item.parse()?)?)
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
        Ok(self.transaction.collection(collection).put(
            key,
            Document::from_json(document)?,
            expect,
        )?)
    }

    /// Appends `stored` with the difference between `before` and `after`, which are a model's forms of it. Returns the key.
    pub fn put_change(
        &self,
        collection: &str,
        key: &str,
        stored: &str,
        before: &str,
        after: &str,
    ) -> Result<String> {
        let change = parse_change(stored, before, after)?;
        Ok(self.transaction.collection(collection).put_change(key, &change)?)
    }

    /// Returns the newest revision of a key, including uncommitted writes of this transaction. `for_update` locks the key
    /// for writing.
    pub fn get(
        &self,
        collection: &str,
        key: &str,
        for_update: bool,
    ) -> Result<Option<NativeRecord>> {
        let collection = self.transaction.collection(collection);
        let record =
            if for_update { collection.get_for_update(key)? } else { collection.get(key)? };
        Ok(record.map(NativeRecord::from))
    }

    /// Returns records sorted by key.
    pub fn scan(&self, collection: &str, range: NativeRange) -> Result<NativePage> {
        let (range, limit) = range.into_range_and_limit()?;
        NativePage::from_records(self.transaction.collection(collection).scan_range(range, limit)?)
    }

    /// Returns the records that match a query.
    pub fn find(&self, collection: &str, query: NativeQuery) -> Result<NativePage> {
        NativePage::from_records(
            self.transaction.collection(collection).find_by_query(query.to_find_query()?).iter()?,
        )
    }

    /// Returns the number of records that match a filter, or of all keys.
    pub fn count(&self, collection: &str, matching: Option<String>) -> Result<i64> {
        let find =
            self.transaction.collection(collection).find(parse_filter(matching.as_deref())?)?;
        Ok(find.count()? as i64)
    }

    /// Groups records, like `NativeDatabase::aggregate`.
    pub fn aggregate(&self, collection: &str, query: &str) -> Result<Vec<String>> {
        let query = Document::from_json(query)?.deserialize()?;
        let groups = self.transaction.collection(collection).aggregate(&query)?;
        Ok(groups.iter().map(Document::to_json).collect())
    }

    /// Commits all writes atomically.
    pub fn commit(&self) -> Result<String> {
        let commit = self.transaction.commit_by_ref();
        to_json(&commit.map_err(|error| self.lookup.convert_error(error))?)
    }

    /// Commits all writes atomically. Returns the record that the transaction has written last under `key`.
    pub fn commit_record(&self, collection: &str, key: &str) -> Result<NativeRecord> {
        Ok(self.transaction.commit_record(collection, key)?.into())
    }

    /// Rolls the transaction back. Further calls have no effect.
    pub fn rollback(&self) {
        self.transaction.rollback();
    }

    /// Returns a new transaction for the next attempt after an error, or `None` if the error is final. `code` is absent
    /// if the error is not one of BlockDB.
    pub fn next_attempt(&self, code: Option<String>) -> Result<Option<Arc<NativeTransaction>>> {
        let next = self.transaction.next_attempt(code.as_deref().and_then(Code::parse));
        let next = next.map_err(|error| self.lookup.convert_error(error))?;
        let lookup = self.lookup.clone();
        Ok(next.map(|transaction| Arc::new(NativeTransaction { transaction, lookup })))
    }

    /// Marks the current thread as running the transaction's function.
    pub fn enter(&self) {
        self.transaction.enter();
    }

    /// Ends the mark set by [`NativeTransaction::enter`].
    pub fn leave(&self) {
        self.transaction.leave();
    }
}
