//! Key scans, and the options and results of bulk inserts.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::api::engine::{Engine, Records};
use crate::api::position::LogBound;
use crate::api::record::{Record, RecordRef};
use crate::error::{Code, Error, Reason, Result};
use crate::shard::read::KeyRange;
use crate::transaction::OnError;

/// A scan by key. Set its limit and direction, then iterate. It reads the newest snapshot at the time of the
/// call to `iter`, unless [`Scan::as_of`] names an earlier one.
#[derive(Clone, Debug)]
pub struct Scan {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) collection_name: String,
    pub(crate) range: KeyRange,
    pub(crate) limit: Option<u64>,
    pub(crate) as_of: LogBound,
}

impl Scan {
    /// Returns at most `limit` records.
    pub fn limit(mut self, limit: u64) -> Self {
        self.limit = Some(limit);
        self
    }

    /// If `reverse` is true, returns the records from the last key to the first.
    pub fn reverse(mut self, reverse: bool) -> Self {
        self.range.reverse = reverse;
        self
    }

    /// Reads the collection as it was at an earlier moment ([`Find::as_of`](crate::Find::as_of)).
    pub fn as_of(mut self, moment: impl Into<LogBound>) -> Self {
        self.as_of = moment.into();
        self
    }

    /// Returns an iterator that reads records on demand. Errors that occur at the start are returned
    /// immediately.
    pub fn iter(&self) -> Result<Records> {
        self.engine.scan(&self.collection_name, &self.range, self.limit, self.as_of)
    }

    /// Calls `visit` for each record. An error of `visit` ends the scan and is returned. With an embedded
    /// database this is the fastest way to read many records, because they are not copied.
    ///
    /// ```
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let db = blockdb::Db::open(dir.path())?;
    /// # let events = db.create_collection("events", Default::default())?;
    /// events.insert(("e-1", blockdb::doc! { "user": "ada" }))?;
    /// events.insert(("e-2", blockdb::doc! { "user": "bob" }))?;
    /// let mut of_ada = 0;
    /// events.scan(..).for_each(|record| {
    ///     of_ada += u64::from(record.document.text("user")? == Some("ada"));
    ///     Ok(())
    /// })?;
    /// assert_eq!(of_ada, 1);
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn for_each(&self, mut visit: impl FnMut(RecordRef<'_>) -> Result<()>) -> Result<()> {
        self.engine.scan_each(
            &self.collection_name,
            &self.range,
            self.limit,
            self.as_of,
            &mut visit,
        )
    }

    /// Returns the first record, if any.
    pub fn first(self) -> Result<Option<Record>> {
        self.limit(1).iter()?.next().transpose()
    }

    /// Reads all records into a vector.
    pub fn all(&self) -> Result<Vec<Record>> {
        self.iter()?.collect()
    }
}

impl IntoIterator for Scan {
    type Item = Result<Record>;
    type IntoIter = Records;

    fn into_iter(self) -> Records {
        self.iter().unwrap_or_else(|error| Box::new(std::iter::once(Err(error))))
    }
}

/// Options of `insert_many`.
#[derive(Clone, Copy, Debug)]
pub struct InsertMany {
    /// Items per batch (default 1,000). A batch is committed atomically.
    pub batch: usize,
    /// What to do with a refused item (default: stop).
    pub on_error: OnError,
}

impl Default for InsertMany {
    fn default() -> Self {
        InsertMany { batch: 1000, on_error: OnError::Stop }
    }
}

/// An item that a bulk insert rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BulkError {
    /// Its index among the items, from 0.
    pub index: u64,
    /// The error code.
    pub code: Code,
    /// The reason of the error, if it has one.
    #[serde(default, deserialize_with = "Reason::deserialize_if_known")]
    pub reason: Option<Reason>,
    /// The error message.
    pub detail: String,
}

impl BulkError {
    /// The item at `index`, which `error` has rejected.
    pub fn new(index: u64, error: &Error) -> Self {
        let code = error.code();
        let reason = error.reason();
        let detail = error.detail().to_owned();
        BulkError { index, code, reason, detail }
    }

    /// The error of the item.
    pub fn to_error(&self) -> Error {
        Error::new(self.code, &self.detail).with_reason(self.reason)
    }
}

/// The number of items that a bulk insert rejected for one cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BulkCause {
    /// The error code, or [`BulkCause::IDENTICAL`].
    pub cause: String,
    /// The number of items.
    pub count: u64,
}

impl BulkCause {
    /// The cause of an item whose key exists with the same document, as in a repeated import.
    pub const IDENTICAL: &str = "identical";
}

/// The result of a bulk insert.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BulkResult {
    /// Records written.
    pub inserted: u64,
    /// Number of rejected items.
    pub rejected: u64,
    /// The errors of the first 100 rejected items.
    pub errors: Vec<BulkError>,
    /// Sequence number of the first record written.
    pub first_seq: Option<u64>,
    /// Sequence number of the last record written.
    pub last_seq: Option<u64>,
    /// The number of rejected items for each cause, ordered by cause.
    #[serde(default)]
    pub causes: Vec<BulkCause>,
}

impl BulkResult {
    /// Counts further rejected items.
    #[doc(hidden)]
    pub fn add_rejected(&mut self, cause: &str, count: u64) {
        self.rejected += count;
        match self.causes.binary_search_by(|entry| entry.cause.as_str().cmp(cause)) {
            Ok(index) => self.causes[index].count += count,
            Err(index) => self.causes.insert(index, BulkCause { cause: cause.to_owned(), count }),
        }
    }

    /// Gives up to `count` items of the cause `from` the cause `to`.
    #[doc(hidden)]
    pub fn change_cause(&mut self, from: &str, to: &str, count: u64) {
        let Some(entry) = self.causes.iter_mut().find(|entry| entry.cause == from) else { return };
        let count = count.min(entry.count);
        entry.count -= count;
        self.rejected -= count;
        self.add_rejected(to, count);
        self.causes.retain(|entry| entry.count > 0);
    }
}
