//! A collection handle. It works the same with an embedded database and with a server. This file has the calls that write
//! and read records, and the other files of this folder add further calls.

mod admin;
mod await_leaves;
mod completeness;
mod followed_tables;
mod imports;
mod proofs;
pub(super) mod update;
mod verified;

use std::sync::Arc;

use crate::api::bulk_input::{BulkInput, BulkInsertOptions};
use crate::api::engine::{Engine, Records};
use crate::api::engine::{Events, read_changes};
use crate::api::feed::FeedQuery;
use crate::api::find::{Find, FindQuery, IntoFilter};
use crate::api::operation::aggregation::AggregateRecords;
use crate::api::operation::{self, Operation, OperationControl};
use crate::api::position::{LogBound, LogSpan};
use crate::api::range::{IntoItem, ItemConverter, KeyBounds, KeyedDocument};
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::results::{BulkResult, InsertMany, Scan};
use crate::api::transaction::check_outside_of_function;
use crate::api::trust::Trust;
use crate::api::watch::Watch;
use crate::document::Document;
use crate::error::{Error, Result};
use crate::query::Aggregate;
use crate::shard::read::KeyRange;

/// A handle to a collection. It is cheap to clone and can be used from any thread.
///
/// ```
/// use blockdb::{CollectionOptions, Db, doc};
/// let db = Db::open(":memory:")?;
/// let people = db.create_collection("people", CollectionOptions::new().revisions(true))?;
///
/// // A write returns when its record is durable. `put` appends a revision, and the earlier ones stay.
/// let ada = people.insert(("ada", doc! { "city": "London" }))?;
/// people.put("ada", doc! { "city": "Paris" }, Some(ada.revision))?;
/// people.insert_many(["bob", "eve"].map(|name| (name, doc! { "city": "Rome" })))?;
///
/// // By key
/// assert_eq!(people.get("ada")?.unwrap().document.text("city")?, Some("Paris"));
/// assert_eq!(people.get_as_of("ada", &ada)?.unwrap().revision, 1);
/// assert_eq!(people.history("ada")?.len(), 2);
/// assert_eq!(people.scan("b"..).reverse(true).first()?.unwrap().key, "eve");
///
/// // By content, and in the order of the log
/// let romans = people.find(doc! { "city": "Rome" })?.sort("$key")?;
/// assert_eq!((romans.count()?, people.count()?), (2, 3));
/// assert_eq!(romans.skip(1).limit(20).all()?[0].key, "eve");
/// assert_eq!(people.changes(&ada, None)?.count(), 3);
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Debug, blockdb_derive::ThreadSafe)]
pub struct Collection {
    pub(crate) engine: Arc<dyn Engine>,
    // The verifier keys of the client, and the checkpoints that it has verified.
    trust: Arc<Trust>,
    name: String,
}

impl Collection {
    pub(crate) fn new(engine: Arc<dyn Engine>, trust: Arc<Trust>, name: &str) -> Self {
        Collection { engine, trust, name: name.to_owned() }
    }

    /// A handle of its database.
    #[doc(hidden)]
    pub fn db(&self) -> crate::api::Db {
        crate::api::Db { engine: self.engine.clone(), trust: self.trust.clone() }
    }

    pub(crate) fn perform<O: Operation>(&self, operation: &O) -> Result<O::Answer> {
        operation::perform(&*self.engine, operation, &OperationControl::default())
    }

    /// Refuses a write from the function of a transaction.
    #[inline]
    fn engine_for_write(&self) -> Result<&Arc<dyn Engine>> {
        check_outside_of_function(&self.engine, || {
            format!("it through `tx.collection({:?})`", self.name)
        })?;
        Ok(&self.engine)
    }

    /// The collection's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Inserts a document under a new key: `insert(doc! {…})`, `insert(("key", doc! {…}))`, or `insert(&value)`
    /// for a [`Model`](crate::Model). If no key is given, it is read from the collection's `key_field`. Without that
    /// setting, a new UUIDv7 is generated. Errors: `duplicate_key`, `collection_not_found`, `invalid_argument`, `too_large`.
    pub fn insert(&self, item: impl IntoItem) -> Result<Record> {
        self.engine_for_write()?.insert(&self.name, KeyedDocument::try_from_item(item)?, None)
    }

    /// [`Collection::insert`] with the request id `id`. If the request is repeated, it has no second effect
    /// and returns the first result. Errors: `invalid_argument` if the id was used for a different request.
    pub fn insert_once(&self, item: impl IntoItem, id: &RequestId) -> Result<Record> {
        self.engine_for_write()?.insert(&self.name, KeyedDocument::try_from_item(item)?, Some(id))
    }

    /// Appends the next revision of `key`, or revision 1 of a new key. The collection needs the setting
    /// `revisions`. If `expect` is given, the newest revision must be `expect`; 0 means that the key must not
    /// exist. Errors: `unsupported`, `precondition_failed`, `collection_not_found`.
    pub fn put(&self, key: &str, document: Document, expect: Option<u64>) -> Result<Record> {
        self.engine_for_write()?.put(&self.name, key, document, expect, None)
    }

    /// [`Collection::put`] with a request id, as in [`Collection::insert_once`].
    pub fn put_once(
        &self,
        key: &str,
        document: Document,
        expect: Option<u64>,
        id: &RequestId,
    ) -> Result<Record> {
        self.engine_for_write()?.put(&self.name, key, document, expect, Some(id))
    }

    /// Inserts many documents in batches of 1,000. Each batch is committed atomically. The first rejected
    /// item ends the call with an error, and nothing of its batch is written. Earlier batches remain.
    ///
    /// A [`Model`](crate::Model) that no document can hold ends the call too, after all items before it were written.
    /// [`Error::bulk_stop`] returns the index of the item and the number of records, and [`Error::unknown_items`] says
    /// which items are stored.
    pub fn insert_many<I>(&self, items: I) -> Result<BulkResult>
    where
        I: IntoIterator,
        I::Item: IntoItem,
    {
        self.insert_many_with(items, InsertMany::default(), &mut |_, _| {})
    }

    /// [`Collection::insert_many`] with options. While one batch is committed, the next one is read from
    /// `items` and prepared. `on_commit` is called on the calling thread after each batch, with the number of
    /// items processed and the result so far. This call may wait until the next batch is prepared.
    pub fn insert_many_with<I>(
        &self,
        items: I,
        options: InsertMany,
        on_commit: &mut dyn FnMut(u64, &BulkResult),
    ) -> Result<BulkResult>
    where
        I: IntoIterator,
        I::Item: IntoItem,
    {
        let mut items = ItemConverter::new(items.into_iter());
        let result = self.insert_bulk_input(&mut items, options, on_commit)?;
        items.finish(result)
    }

    /// [`Collection::insert_many_with`] for servers and bindings, whose items can come slowly. When `items` returns
    /// [`BulkInput::Pause`], the items before are committed and reported, although their batch is not full.
    #[doc(hidden)]
    pub fn insert_bulk_input(
        &self,
        mut items: impl Iterator<Item = BulkInput>,
        options: InsertMany,
        on_commit: &mut dyn FnMut(u64, &BulkResult),
    ) -> Result<BulkResult> {
        self.engine_for_write()?.insert_many(&self.name, &mut items, options, on_commit)
    }

    /// [`Collection::insert_bulk_input`] with the options that only servers set.
    #[doc(hidden)]
    pub fn insert_by_rules(
        &self,
        mut items: impl Iterator<Item = BulkInput>,
        options: BulkInsertOptions,
        on_commit: &mut dyn FnMut(u64, &BulkResult),
    ) -> Result<BulkResult> {
        self.engine_for_write()?.insert_by_rules(&self.name, &mut items, options, on_commit)
    }

    /// Notes that an import begins. In a folder, its columns are then made without pauses.
    #[doc(hidden)]
    pub fn note_import(&self) {
        let snapshot = self.engine.embedded().map(|database| database.shard.snapshot());
        // A server makes them in the background. The import itself reports a missing collection.
        if let Some(Ok(view)) = snapshot.as_ref().map(|snapshot| snapshot.by_name(&self.name)) {
            view.collection.columns.on_import();
        }
    }

    /// Returns the newest revision of `key`; `None` if the key does not exist.
    pub fn get(&self, key: &str) -> Result<Option<Record>> {
        self.engine.get(&self.name, key, None)
    }

    /// Returns revision `revision` of `key`; `None` if it does not exist.
    pub fn get_revision(&self, key: &str, revision: u64) -> Result<Option<Record>> {
        self.engine.get(&self.name, key, Some(revision))
    }

    /// Returns the revision of `key` that was the newest one at an earlier moment ([`Find::as_of`]); `None` if the key did
    /// not exist. Errors: `erased` if its document was erased since.
    pub fn get_as_of(&self, key: &str, moment: impl Into<LogBound>) -> Result<Option<Record>> {
        self.engine.get_as_of(&self.name, key, moment.into())
    }

    /// [`Collection::get`], [`Collection::get_revision`] or [`Collection::get_as_of`], for other interfaces.
    #[doc(hidden)]
    pub fn get_revision_or_as_of(
        &self,
        key: &str,
        revision: Option<u64>,
        as_of: LogBound,
    ) -> Result<Option<Record>> {
        match (revision, as_of) {
            (revision, LogBound::Open) => self.engine.get(&self.name, key, revision),
            (None, as_of) => self.engine.get_as_of(&self.name, key, as_of),
            (Some(_), _) => Err(Error::invalid(
                "a revision and a moment are both given; use `revision` or `as_of`",
            )),
        }
    }

    /// Returns the newest revisions of several keys from one snapshot, in the order of `keys`.
    pub fn get_many(&self, keys: &[&str]) -> Result<Vec<Option<Record>>> {
        self.engine.get_many(&self.name, keys)
    }

    /// Returns all revisions of `key`, the oldest first. The result is empty if the key does not exist.
    pub fn history(&self, key: &str) -> Result<Vec<Record>> {
        self.engine.history(&self.name, key)
    }

    /// Scans a range of keys in key order: `scan(..)`, `scan("a".."b")`. The end is exclusive.
    pub fn scan(&self, range: impl KeyBounds) -> Scan {
        self.scan_range(range.into_key_range())
    }

    /// Scans the keys that begin with `prefix`, in key order.
    pub fn scan_prefix(&self, prefix: &str) -> Scan {
        self.scan_range(KeyRange::prefix(prefix.as_bytes()))
    }

    /// Scans a range of keys with explicit bounds.
    pub fn scan_range(&self, range: KeyRange) -> Scan {
        Scan {
            engine: self.engine.clone(),
            collection_name: self.name.clone(),
            range,
            limit: None,
            as_of: LogBound::Open,
        }
    }

    /// Creates a query for the records that match `filter` (see `docs/guides/queries.md`). Errors:
    /// `invalid_argument`, which names the field, the operator and what was expected.
    pub fn find(&self, filter: impl IntoFilter) -> Result<Find> {
        let query = FindQuery::new(filter.into_filter()?)?;
        Ok(Find { engine: self.engine.clone(), collection_name: self.name.clone(), query })
    }

    /// [`Collection::find`] with an existing query.
    pub fn find_by_query(&self, query: FindQuery) -> Find {
        Find { engine: self.engine.clone(), collection_name: self.name.clone(), query }
    }

    /// Counts the keys.
    pub fn count(&self) -> Result<u64> {
        self.engine.count(&self.name, None)
    }

    /// Groups the records that match a filter. Returns one document per group, with the number of records, sums, and other
    /// values. All records are read in one snapshot. Errors: `invalid_argument` if a sum does not fit into 64 bits or has a
    /// value that is not a number; `too_large` if there are too many groups. [`Aggregate`] has an example.
    pub fn aggregate(&self, query: &Aggregate) -> Result<Vec<Document>> {
        self.aggregate_with_warnings(query, &crate::QueryWarnings::default())
    }

    /// Like [`Collection::aggregate`]. `tally` receives the number of records whose values could not be compared or added.
    pub fn aggregate_with_warnings(
        &self,
        query: &Aggregate,
        tally: &crate::QueryWarnings,
    ) -> Result<Vec<Document>> {
        let collection = self.name.clone();
        let query = query.clone();
        let group_list = self.perform(&AggregateRecords { collection, query })?;
        tally.add(group_list.left_out);
        Ok(group_list.groups)
    }

    /// Returns the records and removals in sequence order, after `after` (exclusive) and up to `until`
    /// (inclusive). The result ends at the present. Each bound is a [`LogBound`], a
    /// [`LogPosition`](crate::LogPosition) or `None`.
    ///
    /// Errors: `precondition_failed` if `after` belongs to another log or is beyond the end of this one. Then
    /// the database was restored from a backup, or the collection was dropped and created again.
    pub fn changes(
        &self,
        after: impl Into<LogBound>,
        until: impl Into<LogBound>,
    ) -> Result<Events> {
        read_changes(&*self.engine, &FeedQuery::collection(&self.name).after(after).until(until))
    }

    /// [`Collection::changes`] for the records that match `filter`.
    pub fn changes_matching(
        &self,
        after: impl Into<LogBound>,
        until: impl Into<LogBound>,
        filter: impl IntoFilter,
    ) -> Result<Events> {
        let query = FeedQuery::collection(&self.name).after(after).until(until).filter(filter)?;
        read_changes(&*self.engine, &query)
    }

    /// Like [`Collection::changes`], but returns only the records, with all their revisions. So it suits an export, and not a
    /// copy that must learn of erasures.
    pub fn revisions(
        &self,
        after: impl Into<LogBound>,
        until: impl Into<LogBound>,
    ) -> Result<Records> {
        self.engine.revisions(&self.name, LogSpan { after: after.into(), until: until.into() })
    }

    /// Returns records and removals as they are committed, without an end. It starts after `after`, or with the next
    /// commit if that is `None`. So a consumer that has no cursor yet passes [`LogBound::START`]. Errors are those of
    /// [`Collection::changes`].
    ///
    /// ```
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let db = blockdb::Db::open(dir.path())?;
    /// # let events = db.create_collection("events", Default::default())?;
    /// use std::time::Duration;
    /// let mut news = events.watch(None)?;
    /// events.insert(("e-1", blockdb::doc! { "user": "u1" }))?;
    /// let event = news.next_within(Duration::from_secs(5))?.expect("it was just committed");
    /// assert_eq!(event.record().expect("it is no removal").key, "e-1");
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn watch(&self, after: impl Into<LogBound>) -> Result<Watch> {
        Watch::begin(&*self.engine, &FeedQuery::collection(&self.name).after(after))
    }

    /// [`Collection::watch`] for the records that match `filter`.
    pub fn watch_matching(
        &self,
        after: impl Into<LogBound>,
        filter: impl IntoFilter,
    ) -> Result<Watch> {
        Watch::begin(&*self.engine, &FeedQuery::collection(&self.name).after(after).filter(filter)?)
    }
}
