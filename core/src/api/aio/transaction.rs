//! Transactions for async code, and functions that run in one.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use super::twins::wait;
use crate::api::collection::update;
use crate::api::{self};
use crate::document::{Document, Timestamp};
use crate::error::{Error, Result};
use crate::shard::read::KeyRange;
use crate::transaction::TransactionState;
use crate::{Aggregate, CommitInfo, FindQuery, IntoItem, KeyBounds, Keyed, Record, RequestId};

/// [`crate::Transaction`] for async code. Dropping it rolls it back.
#[derive(Clone, Debug)]
pub struct Transaction(Arc<api::Transaction>);

impl Transaction {
    /// The transaction that `begin` returns.
    pub(super) async fn begin(
        begin: impl FnMut() -> Result<api::Transaction> + Send + 'static,
    ) -> Result<Transaction> {
        wait(begin).await.map(|begun| Transaction(Arc::new(begun)))
    }

    /// [`crate::Transaction::id`]
    pub fn id(&self) -> String {
        self.0.id()
    }

    /// [`crate::Transaction::state`]
    pub fn state(&self) -> TransactionState {
        self.0.state()
    }

    /// [`crate::Transaction::started_at`]
    pub fn started_at(&self) -> Timestamp {
        self.0.started_at()
    }

    /// [`crate::TransactionCollection::insert`]
    pub async fn insert(&self, collection: &str, item: impl IntoItem) -> Result<String> {
        let (twin, item, name) = (self.0.clone(), Keyed::of(item), collection.to_owned());
        wait(move || twin.collection(&name).insert(item.clone())).await
    }

    /// [`crate::TransactionCollection::put`]
    pub async fn put(
        &self,
        collection: &str,
        key: &str,
        document: Document,
        expect: Option<u64>,
    ) -> Result<String> {
        let (twin, name, key) = (self.0.clone(), collection.to_owned(), key.to_owned());
        wait(move || twin.collection(&name).put(&key, document.clone(), expect)).await
    }

    /// [`crate::TransactionCollection::get`]
    pub async fn get(&self, collection: &str, key: &str) -> Result<Option<Record>> {
        let (twin, name, key) = (self.0.clone(), collection.to_owned(), key.to_owned());
        wait(move || twin.collection(&name).get(&key)).await
    }

    /// [`crate::TransactionCollection::get_for_update`]
    pub async fn get_for_update(&self, collection: &str, key: &str) -> Result<Option<Record>> {
        let (twin, name, key) = (self.0.clone(), collection.to_owned(), key.to_owned());
        wait(move || twin.collection(&name).get_for_update(&key)).await
    }

    /// [`crate::TransactionCollection::scan`], which reads all records before it returns.
    pub async fn scan(&self, collection: &str, range: impl KeyBounds) -> Result<Vec<Record>> {
        self.scan_range(collection, range.into_key_range(), None).await
    }

    /// [`crate::TransactionCollection::scan_prefix`], which reads all records before it returns.
    pub async fn scan_prefix(&self, collection: &str, prefix: &str) -> Result<Vec<Record>> {
        self.scan_range(collection, KeyRange::prefix(prefix.as_bytes()), None).await
    }

    /// [`crate::TransactionCollection::scan_range`], which reads all records before it returns.
    pub async fn scan_range(
        &self,
        collection: &str,
        range: KeyRange,
        limit: Option<u64>,
    ) -> Result<Vec<Record>> {
        let (twin, name) = (self.0.clone(), collection.to_owned());
        wait(move || twin.collection(&name).scan_range(range.clone(), limit)?.collect()).await
    }

    /// [`crate::TransactionCollection::find`], which reads all records before it returns.
    pub async fn find(&self, collection: &str, query: FindQuery) -> Result<Vec<Record>> {
        let (twin, name) = (self.0.clone(), collection.to_owned());
        wait(move || twin.collection(&name).find_as(query.clone()).all()).await
    }

    /// [`crate::TransactionCollection::count`]
    pub async fn count(&self, collection: &str) -> Result<u64> {
        let (twin, name) = (self.0.clone(), collection.to_owned());
        wait(move || twin.collection(&name).count()).await
    }

    /// [`crate::TransactionCollection::aggregate`]
    pub async fn aggregate(&self, collection: &str, query: &Aggregate) -> Result<Vec<Document>> {
        let (twin, name, query) = (self.0.clone(), collection.to_owned(), query.clone());
        wait(move || twin.collection(&name).aggregate(&query)).await
    }

    /// [`crate::Transaction::commit`]
    pub async fn commit(self) -> Result<CommitInfo> {
        self.commit_now().await
    }

    twins! {
        /// [`crate::Transaction::commit_now`]
        commit_now() -> CommitInfo;
        /// [`crate::Transaction::commit_once`]
        commit_once(id: by_ref RequestId) -> CommitInfo;
        /// [`crate::Transaction::commit_record`]
        commit_record(collection: by_ref str, key: by_ref str) -> Record;
    }

    /// [`crate::Transaction::rollback`]
    pub async fn rollback(&self) {
        let twin = self.0.clone();
        let rollback = move || {
            twin.rollback();
            Ok(())
        };
        // This only fails if no thread can be started. Dropping the transaction rolls it back then.
        let _ = wait(rollback).await;
    }

    /// Runs a function of the transaction. The engine refuses calls of the function that would wait for the
    /// transaction's locks. Other tasks on the same thread may wait for them, so the transaction is in the thread's list
    /// only while the function is polled.
    async fn run<T, F>(&self, function: impl FnOnce() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let inside = self.0.inside();
        let mut function = pin!(inside.clone().within(function));
        poll_fn(|context| inside.clone().within(|| function.as_mut().poll(context))).await
    }

    /// Runs `body` and commits the transaction.
    pub(super) async fn attempt<T, F>(&self, body: &mut impl FnMut(Transaction) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let value = self.run(|| body(self.clone())).await?;
        self.commit_now().await?;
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
        let found = self.get_for_update(collection, key).await?.map(|record| record.document);
        let document = found.or_else(|| default.cloned());
        let document = document.ok_or_else(|| update::no_key(collection, key))?;
        let changed = self.run(|| change(document)).await?;
        self.put(collection, key, changed, None).await?;
        self.commit_record(collection, key).await
    }

    /// Returns the transaction for the next attempt after `error`, or `error` if it is final.
    pub(super) async fn after(&self, error: Error) -> Result<Transaction> {
        let (twin, code) = (self.0.clone(), error.code());
        let next = wait(move || twin.retry(code)).await?;
        next.map(|next| Transaction(Arc::new(next))).ok_or(error)
    }
}
