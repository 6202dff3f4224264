//! Collections for async code.

use std::path::Path;

use tokio::task::spawn_blocking;

use super::twins::wait;
use super::{Stream, Transaction, Watch};
use crate::api;
use crate::api::answers::{FindVerifiedOptions, ProveFindOptions, VerifiedCount};
use crate::api::transaction::Running;
use crate::database::erasure::records::EraseOptions;
use crate::database::model::IndexOptions;
use crate::database::proofs::ProveOptions;
use crate::database::proofs::export_tlog::TlogExport;
use crate::database::stats::CollectionStats;
use crate::document::{Document, Value};
use crate::error::{Code, Result};
use crate::proof::ConsistencyProof;
use crate::shard::read::KeyRange;
use crate::transaction::TransactionOptions;
use crate::{
    AgainstReport, Aggregate, BlockInfo, BulkResult, CollectionInfo, DueRecords, Erased, Explain,
    FindQuery, HoldInfo, IndexInfo, InsertMany, IntoFilter, IntoItem, KeyBounds, Keyed, LogBound,
    Page, Record, RequestId,
};

/// [`crate::Collection`] for async code.
#[derive(Clone, Debug)]
pub struct Collection(api::Collection);

impl Collection {
    pub(super) fn of(twin: api::Collection) -> Self {
        Collection(twin)
    }

    /// [`crate::Collection::name`]
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// [`crate::Collection::insert`]
    pub async fn insert(&self, item: impl IntoItem) -> Result<Record> {
        let (twin, item) = (self.0.clone(), Keyed::of(item));
        wait(move || twin.insert(item.clone())).await
    }

    /// [`crate::Collection::insert_once`]
    pub async fn insert_once(&self, item: impl IntoItem, id: &RequestId) -> Result<Record> {
        let (twin, item, id) = (self.0.clone(), Keyed::of(item), *id);
        wait(move || twin.insert_once(item.clone(), &id)).await
    }

    /// [`crate::Collection::insert_many`]
    pub async fn insert_many<I>(&self, items: I) -> Result<BulkResult>
    where
        I: IntoIterator + Send + 'static,
        I::Item: IntoItem,
    {
        self.insert_many_with(items, InsertMany::default()).await
    }

    /// [`crate::Collection::insert_many_with`]
    pub async fn insert_many_with<I>(&self, items: I, options: InsertMany) -> Result<BulkResult>
    where
        I: IntoIterator + Send + 'static,
        I::Item: IntoItem,
    {
        let (twin, running) = (self.0.clone(), Running::here());
        let insert = move || twin.insert_many_with(items, options, &mut |_, _| {});
        // A bulk insert takes its items only once, so it keeps its thread while it waits.
        match spawn_blocking(move || running.within(insert)).await {
            Ok(done) => done,
            Err(ended) => std::panic::resume_unwind(ended.into_panic()),
        }
    }

    twins! {
        /// [`crate::Collection::put`]
        put(key: by_ref str, document: by_value Document, expect: by_value Option<u64>) -> Record;
        /// [`crate::Collection::put_once`]
        put_once(key: by_ref str, document: by_value Document, expect: by_value Option<u64>, id: by_ref RequestId) -> Record;
        /// [`crate::Collection::get`]
        get(key: by_ref str) -> Option<Record>;
        /// [`crate::Collection::get_revision`]
        get_revision(key: by_ref str, revision: by_value u64) -> Option<Record>;
        /// [`crate::Collection::get_as_of`]
        get_as_of(key: by_ref str, moment: by_value LogBound) -> Option<Record>;
        /// [`crate::Collection::history`]
        history(key: by_ref str) -> Vec<Record>;
        /// [`crate::Collection::count`]
        count() -> u64;
        /// [`crate::Collection::aggregate`]
        aggregate(query: by_ref Aggregate) -> Vec<Document>;
        /// [`crate::Collection::seal`]
        seal() -> Option<BlockInfo>;
        /// [`crate::Collection::block`]
        block(id: by_value u64) -> BlockInfo;
        /// [`crate::Collection::checkpoint`]
        checkpoint() -> String;
        /// [`crate::Collection::last_checkpoint`]
        last_checkpoint() -> Option<String>;
        /// [`crate::Collection::origin`]
        origin() -> String;
        /// [`crate::Collection::prove`]
        prove(key: by_ref str) -> Vec<u8>;
        /// [`crate::Collection::prove_with`]
        prove_with(key: by_ref str, options: by_ref ProveOptions) -> Vec<u8>;
        /// [`crate::Collection::consistency`]
        consistency(from_size: by_value u64, to_size: by_value u64) -> ConsistencyProof;
        /// [`crate::Collection::get_verified`]
        get_verified(key: by_ref str) -> Record;
        /// [`crate::Collection::verify_against`]
        verify_against(note: by_ref str) -> AgainstReport;
        /// [`crate::Collection::prove_find`]
        prove_find(filter: by_value Document, options: by_ref ProveFindOptions) -> Vec<u8>;
        /// [`crate::Collection::describe`]
        describe() -> CollectionInfo;
        /// [`crate::Collection::stats`]
        stats() -> CollectionStats;
        /// [`crate::Collection::configure`]
        configure(changes: by_ref [(String, Value)]) -> CollectionInfo;
        /// [`crate::Collection::set_schema`]
        set_schema(schema: by_ref Document) -> u32;
        /// [`crate::Collection::drop_index`]
        drop_index(index: by_ref str) -> ();
        /// [`crate::Collection::indexes`]
        indexes() -> Vec<IndexInfo>;
        /// [`crate::Collection::release`]
        release(hold: by_ref str) -> ();
        /// [`crate::Collection::release_confirmed`]
        release_confirmed(hold: by_ref str) -> ();
        /// [`crate::Collection::holds`]
        holds() -> Vec<HoldInfo>;
        /// [`crate::Collection::due`]
        due(days: by_value u64) -> DueRecords;
    }

    /// [`crate::Collection::update`] with an asynchronous function.
    ///
    /// ```
    /// # let runtime = tokio::runtime::Builder::new_multi_thread().build().unwrap();
    /// # runtime.block_on(async {
    /// use blockdb::{CollectionOptions, Value, aio, doc};
    /// let db = aio::Db::open(":memory:").await?;
    /// let counters = db.create_collection("counters", CollectionOptions::new().revisions(true)).await?;
    /// for _ in 0..3 {
    ///     let updated = counters.update_or("visits", doc! { "n": 0 }, |counter| async move {
    ///         let n = counter.get("n")?.as_ref().and_then(Value::as_i64).unwrap_or_default();
    ///         Ok(doc! { "n": n + 1 })
    ///     });
    ///     updated.await?;
    /// }
    /// assert_eq!(counters.get("visits").await?.unwrap().document, doc! { "n": 3 });
    /// # db.close().await
    /// # }).unwrap();
    /// ```
    pub async fn update<F>(&self, key: &str, change: impl FnMut(Document) -> F) -> Result<Record>
    where
        F: Future<Output = Result<Document>>,
    {
        self.update_from(key, None, change).await
    }

    /// [`crate::Collection::update_or`] with an asynchronous function.
    pub async fn update_or<F>(
        &self,
        key: &str,
        default: Document,
        change: impl FnMut(Document) -> F,
    ) -> Result<Record>
    where
        F: Future<Output = Result<Document>>,
    {
        self.update_from(key, Some(default), change).await
    }

    async fn update_from<F>(
        &self,
        key: &str,
        default: Option<Document>,
        mut change: impl FnMut(Document) -> F,
    ) -> Result<Record>
    where
        F: Future<Output = Result<Document>>,
    {
        let (engine, options) = (self.0.engine.clone(), TransactionOptions::default());
        let begin = move || Ok(api::Transaction::of(engine.begin(options)?, options));
        let mut tx = Transaction::begin(begin).await?;
        loop {
            match tx.attempt_update(self.name(), key, default.as_ref(), &mut change).await {
                Ok(record) => return Ok(record),
                Err(error) => tx = tx.after(error).await?,
            }
        }
    }

    /// [`crate::Collection::get_or_insert`]
    pub async fn get_or_insert(&self, key: &str, document: Document) -> Result<Record> {
        if let Some(found) = self.get(key).await? {
            return Ok(found);
        }
        match self.insert((key, document)).await {
            // Another caller was faster. If the key does not exist, the error is about a unique index.
            Err(error) if error.code() == Code::DuplicateKey => self.get(key).await?.ok_or(error),
            inserted => inserted,
        }
    }

    /// [`crate::Collection::find_one`]
    pub async fn find_one(&self, filter: impl IntoFilter) -> Result<Option<Record>> {
        let find = self.0.find(filter)?;
        wait(move || find.clone().first()).await
    }

    /// [`crate::Collection::erase`]
    pub async fn erase(&self, keys: &[&str], options: &EraseOptions) -> Result<Erased> {
        let (twin, keys, options) = (self.0.clone(), owned(keys), options.clone());
        wait(move || twin.erase(&borrowed(&keys), &options)).await
    }

    /// [`crate::Collection::hold`]
    pub async fn hold(&self, name: &str, keys: &[&str], filter: Option<&Document>) -> Result<()> {
        let (twin, name, keys) = (self.0.clone(), name.to_owned(), owned(keys));
        let filter = filter.cloned();
        wait(move || twin.hold(&name, &borrowed(&keys), filter.as_ref())).await
    }

    /// [`crate::Collection::export_tlog`]
    pub async fn export_tlog(&self, dir: impl AsRef<Path>) -> Result<TlogExport> {
        let (twin, dir) = (self.0.clone(), dir.as_ref().to_owned());
        wait(move || twin.export_tlog(&dir, &|_, _| {})).await
    }

    /// [`crate::Collection::get_many`]
    pub async fn get_many(&self, keys: &[&str]) -> Result<Vec<Option<Record>>> {
        let (twin, keys) = (self.0.clone(), owned(keys));
        wait(move || twin.get_many(&borrowed(&keys))).await
    }

    /// [`crate::Collection::create_index`]
    pub async fn create_index(
        &self,
        index: &str,
        fields: &[&str],
        options: IndexOptions,
    ) -> Result<IndexInfo> {
        let (twin, index, fields) = (self.0.clone(), index.to_owned(), owned(fields));
        wait(move || twin.create_index(&index, &borrowed(&fields), options.clone())).await
    }

    /// [`crate::Collection::scan`], at most `limit` records.
    pub fn scan(&self, range: impl KeyBounds, limit: Option<u64>) -> Stream {
        self.scanned(self.0.scan(range), limit)
    }

    /// [`crate::Collection::scan_prefix`], at most `limit` records.
    pub fn scan_prefix(&self, prefix: &str, limit: Option<u64>) -> Stream {
        self.scanned(self.0.scan_prefix(prefix), limit)
    }

    /// [`crate::Collection::scan_range`], at most `limit` records.
    pub fn scan_range(&self, range: KeyRange, limit: Option<u64>) -> Stream {
        self.scanned(self.0.scan_range(range), limit)
    }

    /// [`crate::Collection::scan`] of an earlier moment, at most `limit` records.
    pub fn scan_as_of(
        &self,
        range: impl KeyBounds,
        limit: Option<u64>,
        moment: impl Into<LogBound>,
    ) -> Stream {
        self.scanned(self.0.scan(range).as_of(moment), limit)
    }

    /// [`crate::Collection::scan_verified`]
    pub fn scan_verified(&self, after: Option<u64>, until: Option<u64>) -> Stream {
        let twin = self.0.clone();
        Stream::of(move || twin.scan_verified(after, until))
    }

    /// [`crate::Collection::find_verified`]
    pub fn find_verified(&self, filter: Document, options: FindVerifiedOptions) -> Stream {
        let twin = self.0.clone();
        Stream::of(move || twin.find_verified(filter.clone(), options))
    }

    /// [`crate::Collection::count_verified`]
    pub async fn count_verified(
        &self,
        filter: Document,
        sum: Option<&str>,
    ) -> Result<VerifiedCount> {
        let (twin, sum) = (self.0.clone(), sum.map(str::to_owned));
        wait(move || twin.count_verified(filter.clone(), sum.as_deref())).await
    }

    /// [`crate::Collection::make_provable`]
    pub async fn make_provable(&self, index: &str, sum: Option<&str>) -> Result<IndexInfo> {
        let (twin, index, sum) = (self.0.clone(), index.to_owned(), sum.map(str::to_owned));
        wait(move || twin.make_provable(&index, sum.as_deref())).await
    }

    fn scanned(&self, scan: api::Scan, limit: Option<u64>) -> Stream {
        let scan = limit.map_or(scan.clone(), |limit| scan.limit(limit));
        Stream::of(move || scan.iter())
    }

    /// [`crate::Collection::find`]. The query includes its sort order, fields and limit.
    pub fn find(&self, query: FindQuery) -> Stream {
        let find = self.0.find_as(query);
        Stream::of(move || find.iter())
    }

    /// [`crate::Find::page`]
    pub async fn page(&self, query: FindQuery, limit: u64, cursor: Option<&str>) -> Result<Page> {
        let (find, cursor) = (self.0.find_as(query), cursor.map(str::to_owned));
        wait(move || find.page(limit, cursor.as_deref())).await
    }

    /// [`crate::Find::explain`]
    pub async fn explain(&self, query: FindQuery) -> Result<Explain> {
        let find = self.0.find_as(query);
        wait(move || find.explain()).await
    }

    /// Counts the records that match.
    pub async fn count_matching(&self, filter: impl IntoFilter) -> Result<u64> {
        let find = self.0.find(filter)?;
        wait(move || find.count()).await
    }

    /// Counts the records that match a query. Its limit is ignored.
    pub async fn count_as(&self, query: FindQuery) -> Result<u64> {
        let find = self.0.find_as(query);
        wait(move || find.count()).await
    }

    /// [`crate::Collection::changes`]
    pub fn changes(&self, after: impl Into<LogBound>, until: impl Into<LogBound>) -> Stream {
        let (twin, after, until) = (self.0.clone(), after.into(), until.into());
        Stream::of(move || twin.changes(after, until))
    }

    /// [`crate::Collection::watch`]
    pub async fn watch(&self, after: impl Into<LogBound>) -> Result<Watch> {
        let (twin, after) = (self.0.clone(), after.into());
        wait(move || twin.watch(after)).await.map(Watch::new)
    }

    /// [`crate::Collection::watch_matching`]
    pub async fn watch_matching(
        &self,
        after: impl Into<LogBound>,
        filter: impl IntoFilter,
    ) -> Result<Watch> {
        let (twin, after, filter) = (self.0.clone(), after.into(), filter.into_filter()?);
        wait(move || twin.watch_matching(after, filter.clone())).await.map(Watch::new)
    }
}

fn owned(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

fn borrowed(texts: &[String]) -> Vec<&str> {
    texts.iter().map(String::as_str).collect()
}
