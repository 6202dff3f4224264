//! Passes records to Python in pages, so that the interpreter is called once for many records.

use std::sync::{Arc, Mutex, PoisonError};

use blockdb::unstable::supervision::NON_BLOCKING_RECORDS_MAX;
use blockdb::{Collection, Db, Error, FeedQuery, QueryWarnings, Records, Result};
use pyo3::prelude::*;

use crate::argument::Arg;
use crate::arrow::{ArrowStream, ColumnTypes, parse_column_types};
use crate::database::DatabaseHandle;
use crate::error::OrRaise;
use crate::feed::item::Item;
use crate::fork::ProcessLocal;
use crate::record::DocumentModel;
use crate::wait::{CallMode, CallResult};
use crate::warning::WithWarnings;

/// Size of the first page. It is small, because many callers read only the first records.
const FIRST_PAGE_RECORDS: usize = 16;
/// Maximum size of later pages.
const PAGE_RECORDS_MAX: usize = 1024;
/// Size of the documents in bytes at which a page ends.
const PAGE_BYTES_MAX: usize = 1 << 20;

type RecordIter = Box<dyn Iterator<Item = Result<Item>> + Send>;
type StartScanFn = Box<dyn Fn(Option<u64>) -> Result<RecordIter> + Send + Sync>;

/// A read outside of transactions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Scan,
    /// An attempt to read its first page reads all records, or has no effect.
    Query,
}

/// The result of a scan, a query or a log. It can be read repeatedly; each time it starts from the beginning.
#[pyclass(frozen, module = "blockdb._native")]
pub struct ResultSet {
    begin: ProcessLocal<StartScanFn>,
    /// The collection whose schema declares the columns of Arrow streams.
    collection: Option<ProcessLocal<Collection>>,
    /// The fields that the documents have; all if there are none.
    fields: Vec<String>,
    /// The limit of the query.
    limit: Option<u64>,
    /// `None` for a log, a verified read, and a read in a transaction.
    origin: Option<Origin>,
    is_remote: bool,
    style: CallMode,
    /// Collects warnings about the values that a query skips.
    tally: QueryWarnings,
}

impl ResultSet {
    /// Marks a read of `database` outside of transactions. The entries of `warnings` are emitted as warnings.
    pub fn with_origin(
        self,
        origin: Origin,
        database: &DatabaseHandle,
        warnings: QueryWarnings,
    ) -> Self {
        ResultSet { origin: Some(origin), is_remote: database.is_remote, tally: warnings, ..self }
    }

    /// Sets the limit of the query. If it is small, the first page tries to read one more record, and so finds the
    /// end.
    pub fn with_limit(self, limit: Option<u64>) -> Self {
        ResultSet { limit, ..self }
    }

    fn new(mode: CallMode, start_scan: StartScanFn) -> Self {
        ResultSet {
            begin: ProcessLocal::new(start_scan),
            collection: None,
            fields: Vec::new(),
            limit: None,
            origin: None,
            is_remote: false,
            style: mode,
            tally: QueryWarnings::default(),
        }
    }

    /// Sets the collection of the records. `fields` are those that the documents have; all if there are none.
    pub fn with_collection(self, collection: &Collection, fields: Vec<String>) -> Self {
        ResultSet { collection: Some(ProcessLocal::new(collection.clone())), fields, ..self }
    }

    /// `open_records` returns the records. Its argument is an upper limit for their number.
    pub fn from_records(
        mode: CallMode,
        model: &DocumentModel,
        open_records: impl Fn(Option<u64>) -> Result<Records> + Send + Sync + 'static,
    ) -> Self {
        let model = model.clone();
        let start_scan = move |limit| {
            let records = open_records(limit)?;
            let model = model.clone();
            Ok(Box::new(
                records.map(move |record| record.map(|it| Item::Record(model.wrap_record(it)))),
            ) as RecordIter)
        };
        ResultSet::new(mode, Box::new(start_scan))
    }

    /// The first `limit` items of a feed.
    pub fn from_feed(
        mode: CallMode,
        model: DocumentModel,
        db: Db,
        query: FeedQuery,
        limit: Option<u64>,
    ) -> Self {
        let limit = limit.map_or(usize::MAX, |limit| limit.try_into().unwrap_or(usize::MAX));
        let start_scan = move |_| {
            let (events, model) = (db.changes_with(&query)?.take(limit), model.clone());
            Ok(Box::new(events.map(move |it| it.map(|it| Item::from_event(it, &model))))
                as RecordIter)
        };
        ResultSet::new(mode, Box::new(start_scan))
    }
}

/// Returns the smaller of two optional limits.
pub fn min_limit(a: Option<u64>, b: Option<u64>) -> Option<u64> {
    a.into_iter().chain(b).min()
}

#[pymethods]
impl ResultSet {
    /// Starts reading from the beginning. The query runs when the first page is requested.
    fn pages(&self, py: Python<'_>, limit: Arg<Option<u64>>) -> PyResult<Pages> {
        let start_scan = self.begin.get().or_raise(py)?.clone();
        let small_limit =
            min_limit(self.limit, limit.0).filter(|limit| *limit <= NON_BLOCKING_RECORDS_MAX);
        let pager = Pager {
            start_scan,
            limit: limit.0,
            records: None,
            next_page_len: small_limit.map_or(FIRST_PAGE_RECORDS, |limit| limit as usize + 1),
            is_exhausted: false,
            pending_error: None,
        };
        Ok(Pages {
            source: ProcessLocal::new(Mutex::new(pager)),
            origin: self.origin,
            is_remote: self.is_remote,
            has_small_limit: small_limit.is_some(),
            style: self.style,
            tally: self.tally.clone(),
        })
    }

    /// Reads all records, and returns them as an Arrow stream whose columns suit all values.
    fn arrow_table(&self, py: Python<'_>, schema: Arg<ColumnTypes>) -> CallResult {
        let start_scan = self.begin.get().or_raise(py)?.clone();
        let warnings = self.tally.clone();
        self.style.call(py, None, move || {
            let columns = parse_column_types(&schema.0)?;
            let records =
                start_scan(None)?.filter_map(|item| item.map(Item::into_record).transpose());
            blockdb_arrow::records_to_batches(records, columns)
                .map(|table| WithWarnings(ArrowStream(table), warnings.clone()))
        })
    }

    /// Returns an Arrow stream that reads the records on demand. The reader of the stream cannot await, so this call
    /// blocks with both styles.
    fn arrow_stream(&self, py: Python<'_>, schema: Arg<ColumnTypes>) -> CallResult {
        let start_scan = self.begin.get().or_raise(py)?.clone();
        let collection =
            self.collection.as_ref().map(ProcessLocal::get).transpose().or_raise(py)?.cloned();
        let fields = self.fields.clone();
        CallMode::Blocking.call(py, None, move || {
            let mut columns = parse_column_types(&schema.0)?;
            if let Some(collection) = &collection
                && let Some(declared) = collection.describe()?.schema
            {
                columns = columns.with_schema(&declared.source, &fields);
            }
            let records =
                start_scan(None)?.filter_map(|item| item.map(Item::into_record).transpose());
            blockdb_arrow::records_to_lazy_batches(Box::new(records), columns).map(ArrowStream)
        })
    }
}

/// A single pass through the result.
#[pyclass(frozen, module = "blockdb._native")]
pub struct Pages {
    source: ProcessLocal<Mutex<Pager>>,
    origin: Option<Origin>,
    is_remote: bool,
    has_small_limit: bool,
    tally: QueryWarnings,
    style: CallMode,
}

/// The position in a result. `Pages` holds its mutex while it reads a page.
struct Pager {
    start_scan: Arc<StartScanFn>,
    limit: Option<u64>,
    /// `None` before the first page. Beginning may have to wait for a lock, and is then repeated.
    records: Option<RecordIter>,
    /// The size of the next page. It grows with each page.
    next_page_len: usize,
    is_exhausted: bool,
    /// The error that ended the last page early. The next call returns it.
    pending_error: Option<Error>,
}

impl Pager {
    fn next_page(&mut self) -> Result<Vec<Item>> {
        if let Some(error) = self.pending_error.take() {
            return Err(error);
        }
        let records = match &mut self.records {
            Some(records) => records,
            None => {
                let limit = self.limit.map_or(usize::MAX, |limit| limit as usize);
                self.records.insert(Box::new((self.start_scan)(self.limit)?.take(limit)))
            }
        };
        // An attempt has read all records of its query.
        let page_len = self.next_page_len.max(records.size_hint().0.min(PAGE_RECORDS_MAX) + 1);
        let mut page = Vec::with_capacity(page_len);
        let mut page_bytes = 0;
        while page.len() < page_len && page_bytes < PAGE_BYTES_MAX {
            match records.next() {
                Some(Ok(record)) => {
                    page_bytes += record.size_bytes();
                    page.push(record);
                }
                Some(Err(error)) if page.is_empty() => return Err(error),
                Some(Err(error)) => {
                    self.pending_error = Some(error);
                    break;
                }
                None => {
                    self.is_exhausted = true;
                    break;
                }
            }
        }
        self.next_page_len = (self.next_page_len * 8).min(PAGE_RECORDS_MAX);
        Ok(page)
    }
}

#[pymethods]
impl Pages {
    /// Returns the next records. The result is empty after the last record.
    fn next(&self, py: Python<'_>) -> CallResult {
        let pager = self.source.get().or_raise(py)?.clone();
        let warnings = self.tally.clone();
        let progress = pager.try_lock().map(|it| (it.records.is_some(), it.is_exhausted)).ok();
        let (has_begun, is_exhausted) = progress.unwrap_or((true, false));
        if is_exhausted {
            return self.style.ready(py, Vec::<Item>::new());
        }
        let read_page = move || -> Result<WithWarnings<Vec<Item>>> {
            Ok(WithWarnings(
                pager.lock().unwrap_or_else(PoisonError::into_inner).next_page()?,
                warnings.clone(),
            ))
        };
        let is_query_start = self.origin == Some(Origin::Query) && !has_begun;
        match self.style {
            // A server does the work, and sends all records at once.
            CallMode::Blocking if self.is_remote && is_query_start && self.has_small_limit => {
                self.style.call_lightweight(py, None, read_page)
            }
            _ if self.is_remote || self.origin.is_none() => self.style.call(py, None, read_page),
            _ if is_query_start || self.style.reads_without_attempt(py)? => {
                self.style.call_embedded_read(py, None, read_page)
            }
            _ => self.style.call(py, None, read_page),
        }
    }
}
