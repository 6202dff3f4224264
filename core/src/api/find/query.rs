//! A query without its collection. It is stored once, as the caller wrote it. The engine that executes it parses it.

use crate::api::find::IntoFilter;
use crate::api::position::LogBound;
use crate::document::Object;
use crate::error::Result;
use crate::query::{FieldPath, Filter, Projection, QueryWarnings, Sort};
use crate::shard::read::find::ShardQuery;

/// A query that can be kept, changed, and run with [`Collection::find_by_query`](crate::Collection::find_by_query). The default finds all
/// records.
///
/// The methods check their arguments at once. A fault in a field that was set directly is reported when the query runs.
///
/// ```
/// # let db = blockdb::Db::open(":memory:")?;
/// # let orders = db.create_collection("orders", Default::default())?;
/// use blockdb::{FindQuery, doc};
/// orders.insert(doc! { "tenant": "acme", "cents": 900 })?;
/// orders.insert(doc! { "tenant": "other", "cents": 700 })?;
///
/// let mut query = FindQuery::matching(doc! { "cents": { "$gt": 500 } })?.sort("-cents")?.limit(20);
/// query.filter.insert("tenant", "acme");
/// assert_eq!(orders.find_by_query(query).all()?.len(), 1);
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct FindQuery {
    /// The conditions that a record must meet.
    pub filter: Object,
    /// The sort fields; a leading `-` means descending.
    pub sort: Vec<String>,
    /// The fields to return; all if empty.
    pub fields: Vec<String>,
    /// The number of records that are omitted at the beginning of the result.
    pub skip: u64,
    /// The maximum number of records after the omitted ones.
    pub limit: Option<u64>,
    /// The moment whose state is read. [`LogBound::Open`] means the present.
    pub as_of: LogBound,
    /// Whether all revisions are searched, and not only the newest one of each key.
    pub all_revisions: bool,
    /// Maximum size of the documents of a page, unless it has a single one.
    pub(crate) page_bytes_max: Option<usize>,
    /// Receives warnings about the values that the query skips.
    pub(crate) warnings: Option<QueryWarnings>,
}

/// A [`FindQuery`] for one execution.
pub(crate) struct ParsedQuery {
    /// The search. Its limit includes the records that are skipped.
    pub shard_query: ShardQuery,
    /// The number of results of the search that the caller does not get.
    pub skip: u64,
    pub projection: Projection,
}

impl FindQuery {
    /// Creates a query for all records that match `filter`. `invalid_argument` names the fault in the filter.
    pub fn new(filter: Object) -> Result<Self> {
        Filter::parse(&filter)?;
        Ok(FindQuery { filter, ..FindQuery::default() })
    }

    /// Like [`FindQuery::new`], but also takes the result of [`doc!`](crate::doc).
    pub fn matching(filter: impl IntoFilter) -> Result<Self> {
        FindQuery::new(filter.into_filter()?)
    }

    /// Sorts by fields, separated by commas; a leading `-` means descending: `sort("user,-$seq")`.
    pub fn sort(self, fields: &str) -> Result<Self> {
        self.sort_by(&FieldPath::split_list(fields))
    }

    /// Sorts by these fields; a leading `-` means descending.
    pub fn sort_by(self, fields: &[String]) -> Result<Self> {
        Sort::parse(fields)?;
        Ok(FindQuery { sort: fields.to_vec(), ..self })
    }

    /// Returns only these fields of each document.
    pub fn fields(self, fields: &[String]) -> Result<Self> {
        Projection::parse(fields)?;
        Ok(FindQuery { fields: fields.to_vec(), ..self })
    }

    /// Omits the first `count` records ([`Find::skip`](crate::Find::skip)).
    pub fn skip(self, count: u64) -> Self {
        FindQuery { skip: count, ..self }
    }

    /// Returns at most `limit` records.
    pub fn limit(self, limit: u64) -> Self {
        FindQuery { limit: Some(limit), ..self }
    }

    /// Reads the state of an earlier moment ([`Find::as_of`](crate::Find::as_of)).
    pub fn as_of(self, moment: impl Into<LogBound>) -> Self {
        FindQuery { as_of: moment.into(), ..self }
    }

    /// Searches all revisions ([`Find::all_revisions`](crate::Find::all_revisions)).
    pub fn all_revisions(self, all_revisions: bool) -> Self {
        FindQuery { all_revisions, ..self }
    }

    /// Limits the documents of a page to `bytes_max` bytes, unless it has a single one. A server uses this for
    /// clients that refuse long messages.
    #[doc(hidden)]
    pub fn page_bytes(self, bytes_max: usize) -> Self {
        FindQuery { page_bytes_max: Some(bytes_max), ..self }
    }

    /// The maximum number of records, if there is one.
    pub fn limit_of(&self) -> Option<u64> {
        self.limit
    }

    /// The number of records that a search must find, including those that are skipped.
    pub(crate) fn limit_including_skip(&self) -> Option<u64> {
        self.limit.map(|limit| limit.saturating_add(self.skip))
    }

    /// Parses the filter, the sort and the fields.
    pub(crate) fn parse(&self) -> Result<ParsedQuery> {
        let shard_query = ShardQuery {
            filter: Filter::parse(&self.filter)?,
            sort: Sort::parse(&self.sort)?,
            limit: self.limit_including_skip(),
            after_seq: None,
        };
        Ok(ParsedQuery {
            shard_query,
            skip: self.skip,
            projection: Projection::parse(&self.fields)?,
        })
    }
}
