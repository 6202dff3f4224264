//! Queries: the filter, order, fields and limit of a query, and the calls that iterate, count, page or
//! explain it.

pub(super) mod aggregate;
mod query;
pub(super) mod warnings;

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::api::engine::{Engine, Records};
use crate::api::position::LogBound;
use crate::api::record::Record;
use crate::document::{Document, Object};
use crate::error::{Error, Result, check_limit};
use crate::limits::PAGE_RECORDS_MAX;

pub use query::FindQuery;
pub(crate) use query::ParsedQuery;

/// A query on a collection. Each call reads the newest snapshot, unless [`Find::as_of`] names an earlier one. All
/// pages show the snapshot of the first page.
///
/// ```
/// # let dir = tempfile::tempdir().unwrap();
/// # let db = blockdb::Db::open(dir.path())?;
/// # let events = db.create_collection("events", Default::default())?;
/// use blockdb::doc;
/// events.insert(("e-1", doc! { "user": "u1", "amount_cents": 1200 }))?;
/// events.insert(("e-2", doc! { "user": "u2", "amount_cents": 800 }))?;
/// events.create_index("by_amount", &["amount_cents"], Default::default())?;
///
/// let large = events.find(doc! { "amount_cents": { "$gt": 1000 } })?.sort("-$seq")?.limit(5);
/// assert_eq!(large.explain()?.index.as_deref(), Some("by_amount"));
/// let keys: Vec<String> = large.into_iter().map(|r| Ok(r?.key)).collect::<blockdb::Result<_>>()?;
/// assert_eq!(keys, ["e-1"]);
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Find {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) collection_name: String,
    pub(crate) query: FindQuery,
}

/// How a query was executed, and how much it read.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Explain {
    /// How records were found: `nothing`, `ledger`, `keys`, `key range` or `index`.
    pub access: String,
    /// The index used, if any.
    pub index: Option<String>,
    /// Number of index entries read.
    pub entries_read: u64,
    /// Number of records read.
    pub records_read: u64,
    /// Number of records in the result.
    pub records_found: u64,
    /// The plan in detail.
    pub plan: Json,
}

/// One page of a result.
#[derive(Clone, Debug, PartialEq)]
pub struct Page {
    /// At most as many records as requested. The page has fewer if the records are large.
    pub records: Vec<Record>,
    /// The cursor for the next page; `None` on the last page.
    pub next_cursor: Option<String>,
}

/// Types that can be used as a filter: a [`Document`] or an [`Object`].
pub trait IntoFilter {
    /// Converts to the filter's object.
    fn into_filter(self) -> Result<Object>;
}

impl IntoFilter for Object {
    fn into_filter(self) -> Result<Object> {
        Ok(self)
    }
}

impl IntoFilter for Document {
    fn into_filter(self) -> Result<Object> {
        self.try_to_object()
    }
}

/// The methods that [`Find`] and [`TransactionFind`](crate::TransactionFind) share. The type needs a field `query` and a
/// method `iter`.
macro_rules! query_methods {
    () => {
        /// Sorts by fields, separated by commas; a leading `-` means descending: `sort("user,-$seq")`. Without a
        /// sort, the order depends on the query plan and may change.
        pub fn sort(self, fields: &str) -> Result<Self> {
            self.sort_by(&$crate::query::FieldPath::split_list(fields))
        }

        /// [`Self::sort`] with a list of fields.
        pub fn sort_by(mut self, fields: &[String]) -> Result<Self> {
            self.query = self.query.sort_by(fields)?;
            Ok(self)
        }

        /// Returns only these fields (dotted paths) of each document.
        pub fn fields(mut self, fields: &[String]) -> Result<Self> {
            self.query = self.query.fields(fields)?;
            Ok(self)
        }

        /// Omits the first `count` records, for numbered pages: `skip(40).limit(20)` is the third page of 20. Give a sort
        /// too. The omitted records are still searched, so a page with a high number takes longer.
        pub fn skip(mut self, count: u64) -> Self {
            self.query = self.query.skip(count);
            self
        }

        /// Returns at most `limit` records.
        pub fn limit(mut self, limit: u64) -> Self {
            self.query = self.query.limit(limit);
            self
        }

        /// Returns the first record, if any.
        pub fn first(self) -> Result<Option<Record>> {
            self.limit(1).iter()?.next().transpose()
        }

        /// Reads all records into a vector.
        pub fn all(&self) -> Result<Vec<Record>> {
            self.iter()?.collect()
        }
    };
}
pub(super) use query_methods;

impl Find {
    query_methods!();

    /// Reads the collection as it was at an earlier moment: a [`Timestamp`](crate::Timestamp), a sequence number or a
    /// [`Record`]. The state includes everything committed up to this moment, except for documents that were erased since.
    /// Errors: `precondition_failed` if the log has no such record.
    ///
    /// ```
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let db = blockdb::Db::open(dir.path())?;
    /// use blockdb::{CollectionOptions, doc};
    /// let people = db.create_collection("people", CollectionOptions::new().revisions(true))?;
    /// let first = people.put("ada", doc! { "city": "London" }, None)?;
    /// people.put("ada", doc! { "city": "Paris" }, None)?;
    /// let in_london = people.find(doc! { "city": "London" })?;
    /// assert_eq!(in_london.count()?, 0);
    /// assert_eq!(in_london.as_of(first.timestamp).count()?, 1);
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn as_of(mut self, moment: impl Into<LogBound>) -> Self {
        self.query = self.query.as_of(moment);
        self
    }

    /// Searches all revisions of each key, and not only the newest one. They include soft deletes, but no erased
    /// revisions. With [`Find::as_of`], they are those that were committed up to that moment.
    ///
    /// ```
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let db = blockdb::Db::open(dir.path())?;
    /// use blockdb::{CollectionOptions, doc};
    /// let people = db.create_collection("people", CollectionOptions::new().revisions(true))?;
    /// people.put("ada", doc! { "role": "admin" }, None)?;
    /// people.put("ada", doc! { "role": "guest" }, None)?;
    /// let admins = people.find(doc! { "role": "admin" })?;
    /// assert_eq!(admins.count()?, 0);
    /// assert_eq!(admins.all_revisions(true).count()?, 1);
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn all_revisions(mut self, all_revisions: bool) -> Self {
        self.query = self.query.all_revisions(all_revisions);
        self
    }

    /// Returns an iterator that reads records on demand. Errors in planning the query are returned
    /// immediately.
    pub fn iter(&self) -> Result<Records> {
        self.engine.find(&self.collection_name, &self.query)
    }

    /// Counts the records that match. `skip` and `limit` are ignored.
    pub fn count(&self) -> Result<u64> {
        self.engine.count(&self.collection_name, Some(&self.query))
    }

    /// Returns a page of up to `limit` records (1,000 at most). Without `cursor` it is the first page. All
    /// pages of a query show the snapshot of the first one. Without a sort, pages are ordered by `$seq`.
    /// `skip` applies to the first page only.
    /// Errors: `invalid_argument` if the cursor belongs to another query.
    pub fn page(&self, limit: u64, cursor: Option<&str>) -> Result<Page> {
        if limit == 0 {
            return Err(Error::invalid("invalid limit 0: a page has at least one record"));
        }
        check_limit("the number of records in a page", limit, PAGE_RECORDS_MAX as u64)?;
        self.engine.page(&self.collection_name, &self.query, limit, cursor)
    }

    /// Executes the query, and returns its plan and how much it read.
    pub fn explain(&self) -> Result<Explain> {
        self.engine.explain(&self.collection_name, &self.query)
    }
}

impl IntoIterator for Find {
    type Item = Result<Record>;
    type IntoIter = Records;

    fn into_iter(self) -> Records {
        self.iter().unwrap_or_else(|error| Box::new(std::iter::once(Err(error))))
    }
}
