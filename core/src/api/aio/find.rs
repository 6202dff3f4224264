//! Queries for async code. They are built as the blocking ones are, and only their last step is awaited.

use std::sync::Arc;

use super::offloading::offload_resumable;
use super::{Collection, Stream};
use crate::api;
use crate::error::Result;
use crate::{Explain, FindQuery, IntoFilter, LogBound, Page, QueryWarnings, Record};

/// The argument of [`Collection::find`]: a filter, which gives a [`Find`], or a [`FindQuery`], which gives a [`Stream`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a filter",
    note = "pass the result of `doc!`, an `Object` or a `FindQuery`"
)]
pub trait FindArgument {
    /// The result of `find`.
    type Output;

    /// Creates the result.
    #[doc(hidden)]
    fn find_in(self, collection: &Collection) -> Self::Output;
}

#[diagnostic::do_not_recommend]
impl<F: IntoFilter> FindArgument for F {
    type Output = Result<Find>;

    fn find_in(self, collection: &Collection) -> Result<Find> {
        Ok(collection.find_by_query(FindQuery::matching(self)?))
    }
}

impl FindArgument for FindQuery {
    type Output = Stream;

    fn find_in(self, collection: &Collection) -> Stream {
        collection.find_by_query(self).stream()
    }
}

/// The methods that [`Find`] and [`TransactionFind`] share. The type needs a field `query` and a method `stream`.
macro_rules! async_query_methods {
    () => {
        /// Sorts by fields, separated by commas; a leading `-` means descending: `sort("user,-$seq")`.
        pub fn sort(mut self, fields: &str) -> Result<Self> {
            self.query = self.query.sort(fields)?;
            Ok(self)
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

        /// Omits the first `count` records, for numbered pages ([`crate::Find::skip`]).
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
        pub async fn first(self) -> Result<Option<Record>> {
            self.limit(1).stream().first().await
        }

        /// Reads all records into a vector.
        pub async fn all(&self) -> Result<Vec<Record>> {
            self.stream().all().await
        }
    };
}

/// A query on a collection, for async code. [`crate::Find`] describes the calls in detail, and the [module](crate::aio) has
/// an example.
#[derive(Clone, Debug)]
pub struct Find {
    collection: api::Collection,
    query: FindQuery,
}

impl Find {
    pub(super) fn new(collection: api::Collection, query: FindQuery) -> Self {
        Find { collection, query }
    }

    fn to_blocking(&self) -> api::Find {
        self.collection.find_by_query(self.query.clone())
    }

    async_query_methods!();

    /// Reads the collection as it was at an earlier moment ([`crate::Find::as_of`]).
    pub fn as_of(mut self, moment: impl Into<LogBound>) -> Self {
        self.query = self.query.as_of(moment);
        self
    }

    /// Searches all revisions of each key, and not only the newest one ([`crate::Find::all_revisions`]).
    pub fn all_revisions(mut self, all_revisions: bool) -> Self {
        self.query = self.query.all_revisions(all_revisions);
        self
    }

    /// Counts in `warnings` the records whose values the query could not compare or sort ([`crate::Find::with_warnings`]).
    pub fn with_warnings(mut self, warnings: &QueryWarnings) -> Self {
        self.query = self.query.with_warnings(warnings);
        self
    }

    /// Returns a stream that reads the records on demand.
    pub fn stream(&self) -> Stream {
        let blocking_find = self.to_blocking();
        Stream::lazy(move || blocking_find.iter())
    }

    /// Counts the records that match. `skip` and `limit` are ignored.
    pub async fn count(&self) -> Result<u64> {
        let blocking_find = self.to_blocking();
        offload_resumable(move || blocking_find.count()).await
    }

    /// Returns a page of up to `limit` records. Without `cursor` it is the first page ([`crate::Find::page`]).
    pub async fn page(&self, limit: u64, cursor: Option<&str>) -> Result<Page> {
        let blocking_find = self.to_blocking();
        let cursor = cursor.map(str::to_owned);
        offload_resumable(move || blocking_find.page(limit, cursor.as_deref())).await
    }

    /// Executes the query, and returns its plan and how much it read.
    pub async fn explain(&self) -> Result<Explain> {
        let blocking_find = self.to_blocking();
        offload_resumable(move || blocking_find.explain()).await
    }
}

/// A query within a transaction, for async code.
#[derive(Clone, Debug)]
pub struct TransactionFind {
    pub(super) transaction: Arc<api::Transaction>,
    pub(super) collection_name: String,
    pub(super) query: FindQuery,
}

impl TransactionFind {
    async_query_methods!();

    /// Returns a stream that reads the records on demand. Read it before the transaction ends.
    pub fn stream(&self) -> Stream {
        let TransactionFind { transaction, collection_name, query } = self.clone();
        Stream::lazy(move || {
            transaction.collection(&collection_name).find_by_query(query.clone()).iter()
        })
    }

    /// Counts the records that match. `skip` and `limit` are ignored.
    pub async fn count(&self) -> Result<u64> {
        let TransactionFind { transaction, collection_name, query } = self.clone();
        offload_resumable(move || {
            transaction.collection(&collection_name).find_by_query(query.clone()).count()
        })
        .await
    }
}
