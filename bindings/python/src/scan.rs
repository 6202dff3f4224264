//! Passes records to Python in pages, so that the interpreter is called once for many records.

use std::sync::{Arc, Mutex, PoisonError};

use blockdb::{Collection, Error, Events, Records, Result, Tally};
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
/// A query with at most this limit is read in one page.
const SHORT_LIMIT_MAX: u64 = 100;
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
    first_page_records: usize,
    style: Style,
    /// Receives what a query leaves out.
    tally: Tally,
}

impl Answer {
    /// Emits the entries of `tally` as warnings.
    pub fn warning_of(self, tally: Tally) -> Self {
        Answer { tally, ..self }
    }

    /// Names the limit of the query. If it is small, the first page has room for one more record, and so finds the end.
    pub fn limited_to(self, limit: Option<u64>) -> Self {
        let short = limit.filter(|limit| *limit <= SHORT_LIMIT_MAX).map(|it| it as usize + 1);
        Answer { first_page_records: short.unwrap_or(FIRST_PAGE_RECORDS), ..self }
    }

    fn new(style: Style, begin: Begin) -> Self {
        Answer {
            begin: Owned::new(begin),
            collection: None,
            fields: Vec::new(),
            first_page_records: FIRST_PAGE_RECORDS,
            style,
            tally: Tally::default(),
        }
    }

    /// Names the collection of the records. `fields` are those that the documents have; all if there are none.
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
            let (records, model) = (begin(limit)?, model.clone());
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
        let source = Source {
            begin,
            limit: limit.0,
            records: None,
            page_records: self.first_page_records,
            has_ended: false,
            failed: None,
        };
        Ok(Pages {
            source: Owned::new(Mutex::new(source)),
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
    tally: Tally,
    style: Style,
}

struct Source {
    begin: Arc<Begin>,
    limit: Option<u64>,
    /// `None` before the first page. Beginning may have to wait for a lock, and is then repeated.
    records: Option<Shown>,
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
        let (mut page, mut bytes) = (Vec::new(), 0);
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
        let has_ended = source.try_lock().is_ok_and(|source| source.has_ended);
        let page = move || {
            Ok(Warned(source.lock().unwrap_or_else(PoisonError::into_inner).page()?, tally.clone()))
        };
        // The empty page after the end takes no work, so it needs no other thread.
        if has_ended { self.style.brief(py, page) } else { self.style.call(py, None, page) }
    }
}
