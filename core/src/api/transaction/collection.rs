//! The reads and writes of a collection within a transaction.

use super::{Transaction, WriteOrder};
use crate::api::engine::{Engine, Records, TransactionSession};
use crate::api::find::{FindQuery, IntoFilter, query_methods};
use crate::api::operation::collections::DescribeCollection;
use crate::api::operation::{self, OperationControl};
use crate::api::position::LogBound;
use crate::api::range::{IntoItem, KeyBounds, KeyedDocument};
use crate::api::record::Record;
use crate::document::{Document, Object};
use crate::error::{Error, Result};
use crate::host::locks::Mutex;
use crate::query::Aggregate;
use crate::shard::read::KeyRange;

/// A collection within a transaction. Reads include the transaction's own writes. Records that are not
/// committed yet have `seq` 0 and no meaningful timestamp.
#[derive(Clone, Debug)]
pub struct TransactionCollection<'t> {
    /// The session of the transaction, which executes the calls.
    session: &'t dyn TransactionSession,
    engine: &'t dyn Engine,
    /// The write order of the transaction. Each successful write adds to it.
    write_order: &'t Mutex<WriteOrder>,
    /// The collection that each call names.
    name: String,
}

impl<'t> TransactionCollection<'t> {
    pub(super) fn new(transaction: &'t Transaction, name: &str) -> Self {
        TransactionCollection {
            session: &*transaction.session,
            engine: &*transaction.engine,
            write_order: &transaction.write_order,
            name: name.to_owned(),
        }
    }

    /// Inserts a document under a new key, as [`Collection::insert`](crate::Collection::insert) does. Returns the key.
    pub fn insert(&self, item: impl IntoItem) -> Result<String> {
        let key = self.session.insert(&self.name, KeyedDocument::try_from_item(item)?)?;
        self.write_order.lock().add(&self.name);
        Ok(key)
    }

    /// Appends the next revision of `key`, as [`Collection::put`](crate::Collection::put) does. Returns the key. `expect`
    /// includes revisions that the transaction has written.
    pub fn put(&self, key: &str, document: Document, expect: Option<u64>) -> Result<String> {
        let key = self.session.put(&self.name, key, document, expect)?;
        self.write_order.lock().add(&self.name);
        Ok(key)
    }

    /// Returns the newest revision of `key`; `None` if the key does not exist.
    pub fn get(&self, key: &str) -> Result<Option<Record>> {
        self.session.get(&self.name, key, false)
    }

    /// [`TransactionCollection::get`] for a record that the transaction will change. It locks the key for writing, so
    /// that concurrent transactions take turns. After an ordinary read, all but one of them would fail with `deadlock`
    /// and run again. Errors: `read_only` in a read-only transaction.
    pub fn get_for_update(&self, key: &str) -> Result<Option<Record>> {
        self.session.get(&self.name, key, true)
    }

    /// Scans a range of keys in key order. The result does not include writes that the transaction
    /// makes after this call.
    pub fn scan(&self, range: impl KeyBounds) -> Result<Records> {
        self.scan_range(range.into_key_range(), None)
    }

    /// Scans the keys that begin with `prefix`, in key order.
    pub fn scan_prefix(&self, prefix: &str) -> Result<Records> {
        self.scan_range(KeyRange::prefix(prefix.as_bytes()), None)
    }

    /// Scans a range of keys with explicit bounds, and returns at most `limit` records.
    pub fn scan_range(&self, range: KeyRange, limit: Option<u64>) -> Result<Records> {
        self.session.scan(&self.name, &range, limit)
    }

    /// Creates a query for the records that match `filter`, as [`Collection::find`](crate::Collection::find) does.
    pub fn find(&self, filter: impl IntoFilter) -> Result<TransactionFind<'t>> {
        let query = FindQuery::new(filter.into_filter()?)?;
        Ok(TransactionFind { session: self.session, name: self.name.clone(), query })
    }

    /// [`TransactionCollection::find`] with an existing query.
    pub fn find_by_query(&self, query: FindQuery) -> TransactionFind<'t> {
        TransactionFind { session: self.session, name: self.name.clone(), query }
    }

    /// Counts the keys.
    pub fn count(&self) -> Result<u64> {
        self.find(Object::new())?.count()
    }

    /// Groups records, as [`Collection::aggregate`](crate::Collection::aggregate) does. It reads all records that match, and a
    /// server sends the needed fields of them to the client.
    pub fn aggregate(&self, query: &Aggregate) -> Result<Vec<Document>> {
        reject_historical_query(
            LogBound::moment(query.as_of.as_deref(), query.as_of_seq)?,
            query.all_revisions,
        )?;
        let describe = DescribeCollection { collection: self.name.clone() };
        let info = operation::perform(self.engine, &describe, &OperationControl::default())?;
        self.session.aggregate(&self.name, query, info.settings.event_time()?.as_ref())
    }
}

/// Refuses a query for an earlier moment or for all revisions, because all reads of a transaction see one state.
fn reject_historical_query(as_of: LogBound, all_revisions: bool) -> Result<()> {
    match as_of {
        LogBound::Open if all_revisions => Err(Error::invalid(
            "a transaction cannot search all revisions; make this call outside of it",
        )),
        LogBound::Open => Ok(()),
        _ => Err(Error::invalid(
            "a transaction cannot read an earlier point in time; make this call outside of it",
        )),
    }
}

/// A query within a transaction.
#[derive(Clone, Debug)]
pub struct TransactionFind<'t> {
    session: &'t dyn TransactionSession,
    name: String,
    query: FindQuery,
}

impl TransactionFind<'_> {
    query_methods!();

    /// Returns an iterator that reads records on demand.
    pub fn iter(&self) -> Result<Records> {
        reject_historical_query(self.query.as_of, self.query.all_revisions)?;
        if self.query.skip == 0 {
            return self.session.find(&self.name, &self.query);
        }
        // The records are skipped here, because the transaction may be on a node that does not know `skip`.
        let limit = self.query.limit_including_skip();
        let query = FindQuery { skip: 0, limit, ..self.query.clone() };
        let mut remaining_skip_count = self.query.skip;
        let is_after_skip = move |record: &Result<Record>| {
            let is_skipped = remaining_skip_count > 0 && record.is_ok();
            remaining_skip_count -= u64::from(is_skipped);
            !is_skipped
        };
        Ok(Box::new(self.session.find(&self.name, &query)?.filter(is_after_skip)))
    }

    /// Counts the records that match. `skip` and `limit` are ignored.
    pub fn count(&self) -> Result<u64> {
        reject_historical_query(self.query.as_of, self.query.all_revisions)?;
        self.session.count(&self.name, &self.query)
    }
}
