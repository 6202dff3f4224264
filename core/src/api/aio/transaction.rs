//! Transactions for async code, and functions that run in one.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use super::offloading::offload_resumable;
use super::{Stream, TransactionFind};
use crate::api;
use crate::api::collection::update;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::shard::read::KeyRange;
use crate::transaction::TransactionState;
use crate::{
    Aggregate, CommitInfo, FindQuery, IntoFilter, IntoItem, KeyBounds, KeyedDocument, Record,
    RequestId,
};

/// An open transaction for async code, for one call at a time. It is rolled back when its last handle is dropped, which
/// includes those of its collections. [`Db::transaction`](super::Db::transaction) has an example.
#[derive(Clone, Debug)]
pub struct Transaction(Arc<api::Transaction>);

impl From<api::Transaction> for Transaction {
    fn from(transaction: api::Transaction) -> Self {
        Transaction(Arc::new(transaction))
    }
}

impl Transaction {
    /// The transaction's id. Its records contain it.
    pub fn id(&self) -> String {
        self.0.id()
    }

    /// Whether the transaction is open, or how it has ended.
    pub fn state(&self) -> TransactionState {
        self.0.state()
    }

    /// The time at which the transaction began.
    pub fn started_at(&self) -> Timestamp {
        self.0.started_at()
    }

    /// Returns a handle to a collection within the transaction.
    pub fn collection(&self, collection_name: &str) -> TransactionCollection {
        TransactionCollection {
            transaction: self.0.clone(),
            collection_name: collection_name.to_owned(),
        }
    }

    /// Returns the blocking handle of the same transaction, for functions that take one.
    pub fn blocking(&self) -> &api::Transaction {
        &self.0
    }

    /// Commits all writes atomically ([`crate::Transaction::commit`]).
    pub async fn commit(self) -> Result<CommitInfo> {
        self.commit_by_ref().await
    }

    async_wrappers! {
        /// Commits with a request id. [`Db::committed`](super::Db::committed) returns the result later.
        commit_once(id: by_ref RequestId) -> CommitInfo;
        /// Commits without consuming the handle.
        #[doc(hidden)]
        commit_by_ref() -> CommitInfo;
        /// Commits, and returns the newest record that the transaction has written under `key`.
        #[doc(hidden)]
        commit_record(collection: by_ref str, key: by_ref str) -> Record;
    }

    /// Rolls the transaction back. A second call does nothing.
    pub async fn rollback(&self) {
        let blocking_transaction = self.0.clone();
        let rollback = move || {
            blocking_transaction.rollback();
            Ok(())
        };
        // This only fails if no thread can be started. Dropping the transaction rolls it back then.
        let _ = offload_resumable(rollback).await;
    }

    /// Runs a function of the transaction. The engine refuses calls of the function that would wait for the
    /// transaction's locks. Other tasks on the same thread may wait for them, so the transaction is in the thread's list
    /// only while the function is polled.
    async fn run_in_scope<T, F>(&self, function: impl FnOnce() -> F) -> T
    where
        F: Future<Output = T>,
    {
        let enclosing_transactions = self.0.enclosing_transactions();
        let mut function = pin!(enclosing_transactions.clone().run_within(function));
        poll_fn(|context| {
            enclosing_transactions.clone().run_within(|| function.as_mut().poll(context))
        })
        .await
    }

    /// Runs `body` in this transaction and its successors, until one commits or its error is final. `error_code_of` returns the code of an error of
    /// BlockDB.
    pub(super) async fn run_with_retries<T, E, F>(
        self,
        mut body: impl FnMut(Transaction) -> F,
        error_code_of: fn(&E) -> Option<Code>,
    ) -> Result<T, E>
    where
        E: From<Error>,
        F: Future<Output = Result<T, E>>,
    {
        let mut tx = self;
        loop {
            let error = match tx.run_and_commit(&mut body).await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            let code = error_code_of(&error);
            let Some(next_tx) = tx.next_attempt(code).await? else { return Err(error) };
            tx = next_tx;
        }
    }

    /// Runs `body` and commits the transaction.
    async fn run_and_commit<T, E, F>(&self, body: &mut impl FnMut(Transaction) -> F) -> Result<T, E>
    where
        E: From<Error>,
        F: Future<Output = Result<T, E>>,
    {
        let value = self.run_in_scope(|| body(self.clone())).await?;
        self.commit_by_ref().await?;
        Ok(value)
    }

    /// Changes a record by `change` and commits the transaction. `default` is the document of a missing key.
    pub(super) async fn attempt_update<F>(
        &self,
        collection: &str,
        key: &str,
        default: Option<&Document>,
        change: &mut impl FnMut(Document) -> F,
    ) -> Result<Record>
    where
        F: Future<Output = Result<Document>>,
    {
        let transaction_collection = self.collection(collection);
        let current =
            transaction_collection.get_for_update(key).await?.map(|record| record.document);
        let document = current.or_else(|| default.cloned());
        let document = document.ok_or_else(|| update::key_not_found_error(collection, key))?;
        let new_document = self.run_in_scope(|| change(document)).await?;
        transaction_collection.put(key, new_document, None).await?;
        self.commit_record(collection, key).await
    }

    /// Rolls back after an error with this `code`. Returns the transaction for the next attempt, unless the error is final.
    pub(super) async fn next_attempt(&self, code: Option<Code>) -> Result<Option<Transaction>> {
        let blocking_transaction = self.0.clone();
        let next = offload_resumable(move || blocking_transaction.next_attempt(code)).await?;
        Ok(next.map(Transaction::from))
    }
}

/// A collection within a transaction, for async code. Reads include the transaction's own writes.
/// [`crate::TransactionCollection`] describes the calls in detail.
#[derive(Clone, Debug)]
pub struct TransactionCollection {
    transaction: Arc<api::Transaction>,
    collection_name: String,
}

impl TransactionCollection {
    /// Inserts a document, a key with a document, or a [`Model`](crate::Model). Returns the key, which must be new.
    pub async fn insert(&self, item: impl IntoItem) -> Result<String> {
        let TransactionCollection { transaction, collection_name } = self.clone();
        let item = KeyedDocument::try_from_item(item)?;
        offload_resumable(move || transaction.collection(&collection_name).insert(item.clone()))
            .await
    }

    /// Appends the next revision of `key`, and returns the key. If `expect` is given, it must be the newest revision.
    pub async fn put(&self, key: &str, document: Document, expect: Option<u64>) -> Result<String> {
        let TransactionCollection { transaction, collection_name } = self.clone();
        let key = key.to_owned();
        offload_resumable(move || {
            transaction.collection(&collection_name).put(&key, document.clone(), expect)
        })
        .await
    }

    /// Returns the newest revision of `key`; `None` if the key does not exist.
    pub async fn get(&self, key: &str) -> Result<Option<Record>> {
        let TransactionCollection { transaction, collection_name } = self.clone();
        let key = key.to_owned();
        offload_resumable(move || transaction.collection(&collection_name).get(&key)).await
    }

    /// Like [`TransactionCollection::get`], for a record that the transaction will change. It locks the key for writing, so
    /// that concurrent transactions take turns.
    pub async fn get_for_update(&self, key: &str) -> Result<Option<Record>> {
        let TransactionCollection { transaction, collection_name } = self.clone();
        let key = key.to_owned();
        offload_resumable(move || transaction.collection(&collection_name).get_for_update(&key))
            .await
    }

    /// Scans a range of keys in key order. The stream includes the writes that the transaction has made before its first poll.
    pub fn scan(&self, range: impl KeyBounds) -> Stream {
        self.scan_range(range.into_key_range(), None)
    }

    /// Scans the keys that begin with `prefix`, in key order.
    pub fn scan_prefix(&self, prefix: &str) -> Stream {
        self.scan_range(KeyRange::prefix(prefix.as_bytes()), None)
    }

    /// Scans a range of keys with explicit bounds, and returns at most `limit` records.
    pub fn scan_range(&self, range: KeyRange, limit: Option<u64>) -> Stream {
        let TransactionCollection { transaction, collection_name } = self.clone();
        Stream::lazy(move || {
            transaction.collection(&collection_name).scan_range(range.clone(), limit)
        })
    }

    /// Creates a query for the records that match `filter`.
    pub fn find(&self, filter: impl IntoFilter) -> Result<TransactionFind> {
        Ok(self.find_by_query(FindQuery::matching(filter)?))
    }

    /// [`TransactionCollection::find`] with an existing query.
    pub fn find_by_query(&self, query: FindQuery) -> TransactionFind {
        let TransactionCollection { transaction, collection_name } = self.clone();
        TransactionFind { transaction, collection_name, query }
    }

    /// Counts the keys.
    pub async fn count(&self) -> Result<u64> {
        let TransactionCollection { transaction, collection_name } = self.clone();
        offload_resumable(move || transaction.collection(&collection_name).count()).await
    }

    /// Groups the records that match a filter, and returns one document per group.
    pub async fn aggregate(&self, query: &Aggregate) -> Result<Vec<Document>> {
        let TransactionCollection { transaction, collection_name } = self.clone();
        let query = query.clone();
        offload_resumable(move || transaction.collection(&collection_name).aggregate(&query)).await
    }
}
