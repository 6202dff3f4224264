//! Collections for async code.

use std::path::Path;

use super::offloading::{offload_non_resumable, offload_resumable};
use super::{Find, FindArgument, Stream, Transaction, Watch};
use crate::api;
use crate::api::answers::{FindVerifiedOptions, ProveFindOptions, VerifiedCount};
use crate::api::calls::run_blocking;
use crate::database::definitions::indexes::IndexOptions;
use crate::database::proofs::ProveOptions;
use crate::database::proofs::export_tlog::TlogExport;
use crate::database::stats::CollectionStats;
use crate::document::{Document, Value};
use crate::erasure::records::EraseOptions;
use crate::error::{Code, Result};
use crate::proof::ConsistencyProof;
use crate::shard::read::KeyRange;
use crate::{
    AgainstReport, Aggregate, BlockInfo, BulkResult, Change, CollectionInfo, DueRecords, Erased,
    ErasureInfo, FindQuery, HoldInfo, IndexInfo, InsertMany, IntoFilter, IntoItem, KeyBounds,
    KeyedDocument, LogBound, ObservedCheckpoint, QueryWarnings, Record, RequestId, VerifiedLeaf,
};

/// A handle to a collection for async code. It is cheap to clone. [`crate::Collection`] describes the calls in detail, and
/// the [module](crate::aio) has an example.
#[derive(Clone, Debug)]
pub struct Collection(api::Collection);

impl From<api::Collection> for Collection {
    fn from(collection: api::Collection) -> Self {
        Collection(collection)
    }
}

impl From<Collection> for api::Collection {
    fn from(collection: Collection) -> Self {
        collection.0
    }
}

impl Collection {
    /// Returns the blocking handle of the same collection, for functions that take one, such as an export. Its calls block,
    /// so make them on a thread for blocking work.
    pub fn blocking(&self) -> api::Collection {
        self.0.clone()
    }

    /// The collection's name ([`crate::Collection::name`]).
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// Inserts a document, a key with a document, or a [`Model`](crate::Model). The key must be new
    /// ([`crate::Collection::insert`]).
    pub async fn insert(&self, item: impl IntoItem) -> Result<Record> {
        let inner = self.0.clone();
        let item = KeyedDocument::try_from_item(item)?;
        offload_resumable(move || inner.insert(item.clone())).await
    }

    /// Inserts with a request id, so that a repetition has no second effect ([`crate::Collection::insert_once`]).
    pub async fn insert_once(&self, item: impl IntoItem, id: &RequestId) -> Result<Record> {
        let inner = self.0.clone();
        let item = KeyedDocument::try_from_item(item)?;
        let id = *id;
        offload_resumable(move || inner.insert_once(item.clone(), &id)).await
    }

    /// Inserts many items in batches of 1,000. The first rejected item ends the call ([`crate::Collection::insert_many`]).
    pub async fn insert_many<I>(&self, items: I) -> Result<BulkResult>
    where
        I: IntoIterator + Send + 'static,
        I::Item: IntoItem,
    {
        self.insert_many_with(items, InsertMany::default()).await
    }

    /// Inserts many items with another batch size, or skips the rejected ones ([`crate::Collection::insert_many_with`]).
    pub async fn insert_many_with<I>(&self, items: I, options: InsertMany) -> Result<BulkResult>
    where
        I: IntoIterator + Send + 'static,
        I::Item: IntoItem,
    {
        let inner = self.0.clone();
        offload_non_resumable(move || inner.insert_many_with(items, options, &mut |_, _| {})).await
    }

    async_wrappers! {
        /// Appends the next revision of `key`. If `expect` is given, it must be the newest revision
        /// ([`crate::Collection::put`]).
        put(key: by_ref str, document: by_value Document, expect: by_value Option<u64>) -> Record;
        /// Appends a revision with a request id, so that a repetition has no second effect ([`crate::Collection::put_once`]).
        put_once(key: by_ref str, document: by_value Document, expect: by_value Option<u64>, id: by_ref RequestId) -> Record;
        /// Returns the newest revision of `key`; `None` if the key does not exist ([`crate::Collection::get`]).
        get(key: by_ref str) -> Option<Record>;
        /// Returns one revision of `key`; `None` if it does not exist ([`crate::Collection::get_revision`]).
        get_revision(key: by_ref str, revision: by_value u64) -> Option<Record>;
        /// Returns the revision of `key` that was the newest one at an earlier moment ([`crate::Collection::get_as_of`]).
        get_as_of(key: by_ref str, moment: by_value LogBound) -> Option<Record>;
        /// Why the state at an earlier time can differ from the table that the collection follows.
        warnings_at(moment: by_value LogBound) -> Vec<crate::Warning>;
        /// Like [`Collection::warnings_at`], for the period of a diff.
        warnings_between(after: by_value LogBound, until: by_value LogBound) -> Vec<crate::Warning>;
        /// Returns all revisions of `key`, the oldest first ([`crate::Collection::history`]).
        history(key: by_ref str) -> Vec<Record>;
        /// Counts the keys ([`crate::Collection::count`]).
        count() -> u64;
        /// Groups the records that match a filter, and returns one document per group ([`crate::Collection::aggregate`]).
        aggregate(query: by_ref Aggregate) -> Vec<Document>;
        /// Seals pending records, and returns the newest block ([`crate::Collection::seal`]).
        seal() -> Option<BlockInfo>;
        /// Returns the header of a block ([`crate::Collection::block`]).
        block(id: by_value u64) -> BlockInfo;
        /// Signs the log, and returns the checkpoint ([`crate::Collection::checkpoint`]).
        checkpoint() -> String;
        /// Returns the last signed checkpoint, without signing a new one ([`crate::Collection::last_checkpoint`]).
        last_checkpoint() -> Option<String>;
        /// Returns the name of the log in checkpoints ([`crate::Collection::origin`]).
        origin() -> String;
        /// Returns the receipt of the newest revision of `key`, for [`check`](crate::check) ([`crate::Collection::prove`]).
        prove(key: by_ref str) -> Vec<u8>;
        /// Returns a receipt with options, for example of an earlier revision ([`crate::Collection::prove_with`]).
        prove_with(key: by_ref str, options: by_ref ProveOptions) -> Vec<u8>;
        /// Returns the proof that the log of `to_size` leaves extends that of `from_size` leaves
        /// ([`crate::Collection::consistency`]).
        consistency(from_size: by_value u64, to_size: by_value u64) -> ConsistencyProof;
        /// Returns the newest revision of `key` after verifying that it is in the log ([`crate::Collection::get_verified`]).
        get_verified(key: by_ref str) -> Record;
        /// Signs the log, and verifies the checkpoint with the trusted keys ([`crate::Collection::checkpoint_verified`]).
        checkpoint_verified() -> ObservedCheckpoint;
        /// Checks that the log contains everything that the checkpoint `note` has signed
        /// ([`crate::Collection::verify_against`]).
        verify_against(note: by_ref str) -> AgainstReport;
        /// Returns the records that match, with a proof that none is missing ([`crate::Collection::prove_find`]).
        prove_find(filter: by_value Document, options: by_ref ProveFindOptions) -> Vec<u8>;
        /// Returns the collection's settings, size, schema and indexes ([`crate::Collection::describe`]).
        describe() -> CollectionInfo;
        /// Returns statistics of the collection ([`crate::Collection::stats`]).
        stats() -> CollectionStats;
        /// Changes settings while the collection is in use ([`crate::Collection::configure`]).
        configure(changes: by_ref [(String, Value)]) -> CollectionInfo;
        /// Sets the schema that new documents must match, and returns its version ([`crate::Collection::set_schema`]).
        set_schema(schema: by_ref Document) -> u32;
        /// Drops an index ([`crate::Collection::drop_index`]).
        drop_index(index: by_ref str) -> ();
        /// Returns the indexes and how far each is built ([`crate::Collection::indexes`]).
        indexes() -> Vec<IndexInfo>;
        /// Releases a legal hold, unless records would then expire at once ([`crate::Collection::release`]).
        release(hold: by_ref str) -> ();
        /// Releases a legal hold, even if records then expire at once ([`crate::Collection::release_confirmed`]).
        release_confirmed(hold: by_ref str) -> ();
        /// Lists the legal holds ([`crate::Collection::holds`]).
        holds() -> Vec<HoldInfo>;
        /// Returns how many records expire within `days` days ([`crate::Collection::due`]).
        due(days: by_value u64) -> DueRecords;
    }

    /// Changes a record: calls `change` with the newest document of `key`, and appends the document that it returns.
    /// Concurrent updates of a key take turns, so none is lost ([`crate::Collection::update`]).
    ///
    /// ```
    /// # let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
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
        self.run_update(key, None, None, change).await
    }

    /// Like [`Collection::update`], but if the key does not exist, `change` gets the document `default`.
    pub async fn update_or<F>(
        &self,
        key: &str,
        default: Document,
        change: impl FnMut(Document) -> F,
    ) -> Result<Record>
    where
        F: Future<Output = Result<Document>>,
    {
        self.run_update(key, Some(default), None, change).await
    }

    /// An update with a request id, so that a repetition has no second effect ([`crate::Collection::update_once`]).
    pub async fn update_once<F>(
        &self,
        key: &str,
        default: Option<Document>,
        id: &RequestId,
        change: impl FnMut(Document) -> F,
    ) -> Result<Record>
    where
        F: Future<Output = Result<Document>>,
    {
        match self.run_update(key, default, Some(*id), change).await {
            Err(error) if error.reason() == Some(crate::Reason::AlreadyCommitted) => {
                let collection = self.0.clone();
                let key = key.to_owned();
                let id = *id;
                offload_resumable(move || collection.record_of_update(&key, &id)).await
            }
            result => result,
        }
    }

    async fn run_update<F>(
        &self,
        key: &str,
        default: Option<Document>,
        id: Option<RequestId>,
        mut change: impl FnMut(Document) -> F,
    ) -> Result<Record>
    where
        F: Future<Output = Result<Document>>,
    {
        let collection = self.0.clone();
        let begin = move || collection.begin_update(id.as_ref());
        let mut tx = Transaction::from(offload_resumable(begin).await?);
        loop {
            let attempt = tx.attempt_update(self.name(), key, default.as_ref(), &mut change);
            let error = match attempt.await {
                Ok(record) => return Ok(record),
                Err(error) => error,
            };
            tx = tx.next_attempt(Some(error.code())).await?.ok_or(error)?;
        }
    }

    /// Returns the newest revision of `key`. If the key does not exist, inserts `document`
    /// ([`crate::Collection::get_or_insert`]).
    pub async fn get_or_insert(&self, key: &str, document: Document) -> Result<Record> {
        if let Some(record) = self.get(key).await? {
            return Ok(record);
        }
        match self.insert((key, document)).await {
            // Another caller was faster. If the key does not exist, the error is about a unique index.
            Err(error) if error.code() == Code::DuplicateKey => self.get(key).await?.ok_or(error),
            result => result,
        }
    }

    /// Returns any one record that matches `filter` ([`crate::Collection::find_one`]).
    pub async fn find_one(&self, filter: impl IntoFilter) -> Result<Option<Record>> {
        let find = self.0.find(filter)?;
        offload_resumable(move || find.clone().first()).await
    }

    /// Erases the documents of these keys for ever. All proofs remain valid ([`crate::Collection::erase`]).
    pub async fn erase(&self, keys: &[&str], options: &EraseOptions) -> Result<Erased> {
        let inner = self.0.clone();
        let keys = to_owned_strings(keys);
        let options = options.clone();
        offload_resumable(move || inner.erase(&as_strs(&keys), &options)).await
    }

    /// Returns the erasures after `after` and up to `until` ([`crate::Collection::erasures`]).
    pub async fn erasures(
        &self,
        after: impl Into<LogBound>,
        until: impl Into<LogBound>,
    ) -> Result<Vec<ErasureInfo>> {
        let inner = self.0.clone();
        let after: LogBound = after.into();
        let until: LogBound = until.into();
        offload_non_resumable(move || inner.erasures(after, until)).await
    }

    /// Places a legal hold, which protects records from erasure ([`crate::Collection::hold`]).
    pub async fn hold(&self, name: &str, keys: &[&str], filter: Option<&Document>) -> Result<()> {
        let inner = self.0.clone();
        let name = name.to_owned();
        let keys = to_owned_strings(keys);
        let filter = filter.cloned();
        offload_resumable(move || inner.hold(&name, &as_strs(&keys), filter.as_ref())).await
    }

    /// Writes the log into the folder `dir`, for third-party tools ([`crate::Collection::export_tlog`]).
    pub async fn export_tlog(&self, dir: impl AsRef<Path>) -> Result<TlogExport> {
        let inner = self.0.clone();
        let dir = dir.as_ref().to_owned();
        offload_resumable(move || inner.export_tlog(&dir, &|_, _| {})).await
    }

    /// Returns the newest revisions of several keys from one snapshot ([`crate::Collection::get_many`]).
    pub async fn get_many(&self, keys: &[&str]) -> Result<Vec<Option<Record>>> {
        let inner = self.0.clone();
        let keys = to_owned_strings(keys);
        offload_resumable(move || inner.get_many(&as_strs(&keys))).await
    }

    /// Creates an index on `fields`, and waits until it is ready ([`crate::Collection::create_index`]).
    pub async fn create_index(
        &self,
        index: &str,
        fields: &[&str],
        options: IndexOptions,
    ) -> Result<IndexInfo> {
        let inner = self.0.clone();
        let index = index.to_owned();
        let fields = to_owned_strings(fields);
        offload_resumable(move || inner.create_index(&index, &as_strs(&fields), options.clone()))
            .await
    }

    /// Scans a range of keys in key order, and returns at most `limit` records: `scan(.., None)`, `scan("a".."b", Some(20))`.
    /// [`Stream::reverse`] and [`Stream::as_of`] change the direction and the moment.
    pub fn scan(&self, range: impl KeyBounds, limit: Option<u64>) -> Stream {
        self.scan_range(range.into_key_range(), limit)
    }

    /// Like [`Collection::scan`], for the keys that begin with `prefix`.
    pub fn scan_prefix(&self, prefix: &str, limit: Option<u64>) -> Stream {
        self.scan_range(KeyRange::prefix(prefix.as_bytes()), limit)
    }

    /// Like [`Collection::scan`], with explicit bounds.
    pub fn scan_range(&self, range: KeyRange, limit: Option<u64>) -> Stream {
        Stream::from(api::Scan { limit, ..self.0.scan_range(range) })
    }

    /// Returns a range of the log, and verifies each record ([`crate::Collection::scan_verified`]).
    pub fn scan_verified(&self, after: Option<u64>, until: Option<u64>) -> Stream {
        let inner = self.0.clone();
        // With `run_blocking`, the call never runs again, although it waits for several requests.
        Stream::lazy(move || run_blocking(|| inner.scan_verified(after, until)))
    }

    /// Returns a range of the leaves of a server's log in batches, and verifies each leaf
    /// ([`crate::Collection::leaves_verified`]).
    pub fn leaves_verified(&self, first_seq: u64, end_seq: u64) -> Stream<Vec<VerifiedLeaf>> {
        let inner = self.0.clone();
        Stream::lazy(move || run_blocking(|| inner.leaves_verified(first_seq, end_seq)))
    }

    /// Returns the records that match, and verifies that none is missing ([`crate::Collection::find_verified`]).
    pub fn find_verified(&self, filter: Document, options: FindVerifiedOptions) -> Stream {
        let inner = self.0.clone();
        Stream::lazy(move || run_blocking(|| inner.find_verified(filter.clone(), options)))
    }

    /// Returns what the verified reads have not proven. Each warning is returned once
    /// ([`crate::Collection::take_proof_warnings`]).
    pub fn take_proof_warnings(&self) -> Vec<String> {
        self.0.take_proof_warnings()
    }

    /// Counts the records that match, adds up the field `sum`, and verifies both results
    /// ([`crate::Collection::count_verified`]).
    pub async fn count_verified(
        &self,
        filter: Document,
        sum: Option<&str>,
    ) -> Result<VerifiedCount> {
        let inner = self.0.clone();
        let sum = sum.map(str::to_owned);
        offload_resumable(move || inner.count_verified(filter.clone(), sum.as_deref())).await
    }

    /// Lets an index prove the completeness of its results ([`crate::Collection::make_provable`]).
    pub async fn make_provable(&self, index: &str, sum: Option<&str>) -> Result<IndexInfo> {
        let inner = self.0.clone();
        let index = index.to_owned();
        let sum = sum.map(str::to_owned);
        offload_resumable(move || inner.make_provable(&index, sum.as_deref())).await
    }

    /// Creates a query for the records that match a filter: `find(doc! {…})?.sort("-at")?.limit(20).all().await`. The result
    /// is a `Result<`[`Find`]`>`, whose error names the fault in the filter.
    ///
    /// A complete [`FindQuery`] is accepted too. The result is then the [`Stream`] of its records.
    pub fn find<A: FindArgument>(&self, filter: A) -> A::Output {
        filter.find_in(self)
    }

    /// Creates a query from a [`FindQuery`], which can be changed further.
    pub fn find_by_query(&self, query: FindQuery) -> Find {
        Find::new(self.0.clone(), query)
    }

    /// Groups records, and counts in `warnings` those whose values could not be used
    /// ([`crate::Collection::aggregate_with_warnings`]).
    pub async fn aggregate_with_warnings(
        &self,
        query: &Aggregate,
        warnings: &QueryWarnings,
    ) -> Result<Vec<Document>> {
        let inner = self.0.clone();
        let query = query.clone();
        let warnings = warnings.clone();
        offload_resumable(move || inner.aggregate_with_warnings(&query, &warnings)).await
    }

    /// Returns the keys that differ between the moments `after` and `until` ([`crate::Collection::diff`]).
    pub fn diff(&self, after: impl Into<LogBound>, until: impl Into<LogBound>) -> Stream<Change> {
        let inner = self.0.clone();
        let after: LogBound = after.into();
        let until: LogBound = until.into();
        Stream::lazy(move || run_blocking(|| inner.diff(after, until)))
    }

    /// Returns how one key differs between two moments ([`crate::Collection::diff_key`]).
    pub fn diff_key(
        &self,
        key: &str,
        after: impl Into<LogBound>,
        until: impl Into<LogBound>,
    ) -> Stream<Change> {
        let inner = self.0.clone();
        let key = key.to_owned();
        let after: LogBound = after.into();
        let until: LogBound = until.into();
        Stream::lazy(move || run_blocking(|| inner.diff_key(&key, after, until)))
    }

    /// Compares two revisions of a key; by default the newest one with the one before it
    /// ([`crate::Collection::diff_revisions`]).
    pub async fn diff_revisions(
        &self,
        key: &str,
        from: Option<u64>,
        to: Option<u64>,
    ) -> Result<Change> {
        let inner = self.0.clone();
        let key = key.to_owned();
        offload_non_resumable(move || inner.diff_revisions(&key, from, to)).await
    }

    /// Returns the records and removals after `after` and up to `until` ([`crate::Collection::changes`]).
    pub fn changes(
        &self,
        after: impl Into<LogBound>,
        until: impl Into<LogBound>,
    ) -> Stream<crate::Event> {
        let (inner, after, until) = (self.0.clone(), after.into(), until.into());
        Stream::lazy(move || crate::host::suspension::run_blocking(|| inner.changes(after, until)))
    }

    /// Returns all revisions in the order of the log, after `after` and up to `until` ([`crate::Collection::revisions`]).
    pub fn revisions(&self, after: impl Into<LogBound>, until: impl Into<LogBound>) -> Stream {
        let inner = self.0.clone();
        let after = after.into();
        let until = until.into();
        Stream::lazy(move || inner.revisions(after, until))
    }

    /// Returns records as they are committed, after `after`. With `None`, it starts with the next commit
    /// ([`crate::Collection::watch`]).
    pub async fn watch(&self, after: impl Into<LogBound>) -> Result<Watch> {
        let inner = self.0.clone();
        let after = after.into();
        offload_resumable(move || inner.watch(after)).await.map(Watch::from)
    }

    /// Returns the records that match `filter` as they are committed ([`crate::Collection::watch_matching`]).
    pub async fn watch_matching(
        &self,
        after: impl Into<LogBound>,
        filter: impl IntoFilter,
    ) -> Result<Watch> {
        let inner = self.0.clone();
        let after = after.into();
        let filter = filter.into_filter()?;
        offload_resumable(move || inner.watch_matching(after, filter.clone()))
            .await
            .map(Watch::from)
    }
}

fn to_owned_strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

fn as_strs(texts: &[String]) -> Vec<&str> {
    texts.iter().map(String::as_str).collect()
}
