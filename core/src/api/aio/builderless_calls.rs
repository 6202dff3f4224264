//! Calls that take in their arguments what the builders take step by step. Programs use them, so they stay. The
//! documentation shows only the builders, which the blocking API has too.

use super::{Collection, Stream, Transaction};
use crate::document::Document;
use crate::error::Result;
use crate::shard::read::KeyRange;
use crate::{
    Aggregate, Explain, FindQuery, IntoFilter, IntoItem, KeyBounds, LogBound, Page, Record,
};

#[doc(hidden)]
impl Collection {
    /// A scan with [`Stream::as_of`].
    pub fn scan_as_of(
        &self,
        range: impl KeyBounds,
        limit: Option<u64>,
        moment: impl Into<LogBound>,
    ) -> Stream {
        self.scan(range, limit).as_of(moment)
    }

    /// Returns a page of the query.
    pub async fn page(&self, query: FindQuery, limit: u64, cursor: Option<&str>) -> Result<Page> {
        self.find_by_query(query).page(limit, cursor).await
    }

    /// Returns the plan of the query.
    pub async fn explain(&self, query: FindQuery) -> Result<Explain> {
        self.find_by_query(query).explain().await
    }

    /// Counts the records that match a filter.
    pub async fn count_matching(&self, filter: impl IntoFilter) -> Result<u64> {
        let query = FindQuery::matching(filter)?;
        self.count_as(query).await
    }

    /// Counts the records that match a query.
    pub async fn count_as(&self, query: FindQuery) -> Result<u64> {
        self.find_by_query(query).count().await
    }
}

#[doc(hidden)]
impl Transaction {
    /// Inserts into `collection`.
    pub async fn insert(&self, collection: &str, item: impl IntoItem) -> Result<String> {
        self.collection(collection).insert(item).await
    }

    /// Appends a revision to `collection`.
    pub async fn put(
        &self,
        collection: &str,
        key: &str,
        document: Document,
        expect: Option<u64>,
    ) -> Result<String> {
        self.collection(collection).put(key, document, expect).await
    }

    /// Reads a key of `collection`.
    pub async fn get(&self, collection: &str, key: &str) -> Result<Option<Record>> {
        self.collection(collection).get(key).await
    }

    /// Reads a key of `collection`, and locks it for writing.
    pub async fn get_for_update(&self, collection: &str, key: &str) -> Result<Option<Record>> {
        self.collection(collection).get_for_update(key).await
    }

    /// Reads all records of a range of keys.
    pub async fn scan(&self, collection: &str, range: impl KeyBounds) -> Result<Vec<Record>> {
        self.scan_range(collection, range.into_key_range(), None).await
    }

    /// Reads all records whose keys begin with `prefix`.
    pub async fn scan_prefix(&self, collection: &str, prefix: &str) -> Result<Vec<Record>> {
        self.collection(collection).scan_prefix(prefix).all().await
    }

    /// Reads at most `limit` records of a range of keys.
    pub async fn scan_range(
        &self,
        collection: &str,
        range: KeyRange,
        limit: Option<u64>,
    ) -> Result<Vec<Record>> {
        self.collection(collection).scan_range(range, limit).all().await
    }

    /// Reads all records of a query.
    pub async fn find(&self, collection: &str, query: FindQuery) -> Result<Vec<Record>> {
        self.collection(collection).find_by_query(query).all().await
    }

    /// Counts the keys of `collection`.
    pub async fn count(&self, collection: &str) -> Result<u64> {
        self.collection(collection).count().await
    }

    /// Groups the records of `collection`.
    pub async fn aggregate(&self, collection: &str, query: &Aggregate) -> Result<Vec<Document>> {
        self.collection(collection).aggregate(query).await
    }
}
