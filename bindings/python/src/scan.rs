//! Passes records to Python in pages, so that the interpreter is called once for many records.

use std::sync::{Arc, Mutex, PoisonError};

use blockdb::hosting::supervision::{QUICK_RECORDS_MAX, attempt};
use blockdb::{Collection, Error, Events, Records, Result, Tally};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::argument::Arg;
use crate::arrow::{Stream, Types, chosen};
use crate::error::OrRaise;
use crate::fork::Owned;
use crate::record::{Model, Record};
use crate::wait::{Given, Style};
use crate::warning::Warned;

/// Size of the first page. It is small, because many callers read only the first records.
const FIRST_PAGE_RECORDS: usize = 16;
/// Maximum size of later pages.
const PAGE_RECORDS_MAX: usize = 1024;
/// Size of the documents in bytes at which a page ends.
const PAGE_BYTES_MAX: usize = 1 << 20;

type Shown = Box<dyn Iterator<Item = Result<Record>> + Send>;
type Begin = Box<dyn Fn(Option<u64>) -> Result<Shown> + Send + Sync>;

/// The result of a scan, a query or a log. It can be read repeatedly; each time it starts from the beginning.
#[pyclass(frozen, module = "blockdb._native")]
pub struct Answer {
    begin: Owned<Begin>,
    /// The collection whose schema declares the columns of Arrow streams.
    collection: Option<Owned<Collection>>,
    /// The fields that the documents have; all if there are none.
    fields: Vec<String>,
    /// The limit of the query.
    limit: Option<u64>,
    /// For a query outside of transactions: whether its database is embedded.
    is_embedded: Option<bool>,
    style: Style,
    /// Collects warnings about the values that a query skips.
    tally: Tally,
}

impl Answer {
    /// Marks a query outside of transactions. The entries of `tally` are emitted as warnings.
    pub fn of_query(self, is_embedded: bool, tally: Tally) -> Self {
        Answer { is_embedded: Some(is_embedded), tally, ..self }
    }

    /// Emits the entries of `tally` as warnings.
    pub fn warning_of(self, tally: Tally) -> Self {
        Answer { tally, ..self }
    }

    /// Sets the limit of the query. If it is small, the first page tries to read one more record, and so finds the
    /// end.
    pub fn limited_to(self, limit: Option<u64>) -> Self {
        Answer { limit, ..self }
    }

    fn new(style: Style, begin: Begin) -> Self {
        Answer {
            begin: Owned::new(begin),
            collection: None,
            fields: Vec::new(),
            limit: None,
            is_embedded: None,
            style,
            tally: Tally::default(),
        }
    }

    /// Sets the collection of the records. `fields` are those that the documents have; all if there are none.
    pub fn of_collection(self, collection: &Collection, fields: Vec<String>) -> Self {
        Answer { collection: Some(Owned::new(collection.clone())), fields, ..self }
    }

    /// `begin` returns the records. Its argument is an upper limit for their number.
    pub fn of_records(
        style: Style,
        model: &Model,
        begin: impl Fn(Option<u64>) -> Result<Records> + Send + Sync + 'static,
    ) -> Self {
        let model = model.clone();
        let shown = move |limit| {
            let records = begin(limit)?;
            let model = model.clone();
            Ok(Box::new(records.map(move |record| record.map(|it| model.record(it)))) as Shown)
        };
        Answer::new(style, Box::new(shown))
    }

    /// Like [`Answer::of_records`], but for feeds of many collections.
    pub fn of_events(
        style: Style,
        begin: impl Fn() -> Result<Events> + Send + Sync + 'static,
    ) -> Self {
        let shown = move |_| {
            let events = begin()?;
            Ok(Box::new(events.map(|event| event.map(|it| Model::default().event(it)))) as Shown)
        };
        Answer::new(style, Box::new(shown))
    }
}

/// Returns the smaller of two optional limits.
pub fn least(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).min()
}

#[pymethods]
impl Answer {
    /// Starts reading from the beginning. The query runs when the first page is requested.
    fn pages(&self, py: Python<'_>, limit: Arg<Option<u64>>) -> PyResult<Pages> {
        let begin = self.begin.get().or_raise(py)?.clone();
        let short = least(self.limit, limit.0).filter(|limit| *limit <= QUICK_RECORDS_MAX);
        let source = Source {
            begin,
            limit: limit.0,
            records: None,
            page_records: short.map_or(FIRST_PAGE_RECORDS, |limit| limit as usize + 1),
            has_ended: false,
            failed: None,
        };
        Ok(Pages {
            source: Owned::new(Mutex::new(source)),
            is_embedded: short.and(self.is_embedded).filter(|_| self.style == Style::Blocking),
            style: self.style,
            tally: self.tally.clone(),
        })
    }

    /// Reads all records, and returns them as an Arrow stream whose columns suit all values.
    fn arrow_table(&self, py: Python<'_>, schema: Arg<Types>) -> Given {
        let begin = self.begin.get().or_raise(py)?.clone();
        let tally = self.tally.clone();
        self.style.call(py, None, move || {
            let columns = chosen(&schema.0)?;
            let records = begin(None)?.map(|record| record.map(Record::into_inner));
            blockdb_arrow::table(records, columns).map(|table| Warned(Stream(table), tally.clone()))
        })
    }

    /// Returns an Arrow stream that reads the records on demand. The reader of the stream cannot await, so this call
    /// blocks with both styles.
    fn arrow_stream(&self, py: Python<'_>, schema: Arg<Types>) -> Given {
        let begin = self.begin.get().or_raise(py)?.clone();
        let collection =
            self.collection.as_ref().map(Owned::get).transpose().or_raise(py)?.cloned();
        let fields = self.fields.clone();
        Style::Blocking.call(py, None, move || {
            let mut columns = chosen(&schema.0)?;
            if let Some(collection) = &collection
                && let Some(declared) = collection.describe()?.schema
            {
                columns = columns.declared(&declared.source, &fields);
            }
            let records = begin(None)?.map(|record| record.map(Record::into_inner));
            blockdb_arrow::stream(Box::new(records), columns).map(Stream)
        })
    }
}

/// A single pass through the result.
#[pyclass(frozen, module = "blockdb._native")]
pub struct Pages {
    source: Owned<Mutex<Source>>,
    /// [`Answer::is_embedded`] if the caller's thread reads the first page, because the query has a small limit.
    is_embedded: Option<bool>,
    tally: Tally,
    style: Style,
}

/// The position in a result. `Pages` holds its mutex while it reads a page.
struct Source {
    begin: Arc<Begin>,
    limit: Option<u64>,
    /// `None` before the first page. Beginning may have to wait for a lock, and is then repeated.
    records: Option<Shown>,
    /// The size of the next page. It grows with each page.
    page_records: usize,
    has_ended: bool,
    /// The error that ended the last page early. The next call returns it.
    failed: Option<Error>,
}

impl Source {
    fn page(&mut self) -> Result<Vec<Record>> {
        if let Some(error) = self.failed.take() {
            return Err(error);
        }
        let records = match &mut self.records {
            Some(records) => records,
            None => {
                let limit = self.limit.map_or(usize::MAX, |limit| limit as usize);
                self.records.insert(Box::new((self.begin)(self.limit)?.take(limit)))
            }
        };
        let mut page = Vec::with_capacity(if self.has_ended { 0 } else { self.page_records });
        let mut bytes = 0;
        while page.len() < self.page_records && bytes < PAGE_BYTES_MAX {
            match records.next() {
                Some(Ok(record)) => {
                    bytes += record.document_bytes();
                    page.push(record);
                }
                Some(Err(error)) if page.is_empty() => return Err(error),
                Some(Err(error)) => {
                    self.failed = Some(error);
                    break;
                }
                None => {
                    self.has_ended = true;
                    break;
                }
            }
        }
        self.page_records = (self.page_records * 8).min(PAGE_RECORDS_MAX);
        Ok(page)
    }
}

#[pymethods]
impl Pages {
    /// Returns the next records. The result is empty after the last record.
    fn next(&self, py: Python<'_>) -> Given {
        let source = self.source.get().or_raise(py)?.clone();
        let tally = self.tally.clone();
        let progress = source.try_lock().map(|it| (it.records.is_some(), it.has_ended)).ok();
        let (has_begun, has_ended) = progress.unwrap_or((true, false));
        let page = move || -> Result<Warned<Vec<Record>>> {
            Ok(Warned(source.lock().unwrap_or_else(PoisonError::into_inner).page()?, tally.clone()))
        };
        let is_embedded = self.is_embedded.filter(|_| !has_begun);
        if is_embedded == Some(true)
            && let Some(page) = py.detach(|| attempt(&page))
        {
            return page.or_raise(py)?.into_py_any(py);
        }
        // The empty page after the end takes no work, and a server does the work for a first one.
        if has_ended || is_embedded == Some(false) {
            self.style.brief(py, page)
        } else {
            self.style.call(py, None, page)
        }
    }
}
