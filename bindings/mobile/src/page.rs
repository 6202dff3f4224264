//! Results with many records, passed in pages, and the arguments of scans and queries.

use std::sync::Arc;
use std::time::Duration;

use blockdb::api::engine::Records;
use blockdb::document::Object;
use blockdb::unstable::system::Mutex;
use blockdb::{Document, Error, Events, FindQuery, KeyRange, LogBound, Stopper, Watch};

use crate::error::{NativeFailure, Result};
use crate::record::NativeRecord;

/// Maximum number of records per page. A page also ends when it has reached [`PAGE_BYTES_TARGET`].
const PAGE_RECORDS_MAX: usize = 256;
const PAGE_BYTES_TARGET: usize = 64 << 10;

/// The first records of a result, and a reader for the remaining ones.
#[derive(Debug, uniffi::Record)]
pub struct NativePage {
    /// The records in order.
    pub records: Vec<NativeRecord>,
    /// Reads the next pages. Absent if there are no more records.
    pub rest: Option<Arc<NativeReader>>,
}

/// A page of a query that continues with a cursor.
#[derive(Debug, uniffi::Record)]
pub struct QueryPage {
    /// The records in order.
    pub records: Vec<NativeRecord>,
    /// Cursor for the next page. Absent after the last page.
    pub next_cursor: Option<String>,
}

type RecordIter = Box<dyn Iterator<Item = blockdb::Result<NativeRecord>> + Send>;

/// Reads the remaining records of a result.
#[derive(uniffi::Object)]
pub struct NativeReader(Mutex<Pager>);

/// The position in a result. `NativeReader` holds its mutex while it reads a page.
struct Pager {
    /// The records that no page has returned yet.
    source: RecordIter,
    /// An error that occurred after the records of the last page. The next call returns it.
    pending_error: Option<Error>,
}

impl std::fmt::Debug for NativeReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NativeReader").finish_non_exhaustive()
    }
}

impl Pager {
    /// Returns the next records, and whether there may be more.
    fn next_page(&mut self) -> Result<(Vec<NativeRecord>, bool)> {
        if let Some(error) = self.pending_error.take() {
            return Err(error.into());
        }
        let mut records = Vec::new();
        let mut page_bytes = 0;
        while records.len() < PAGE_RECORDS_MAX && page_bytes < PAGE_BYTES_TARGET {
            match self.source.next() {
                None => return Ok((records, false)),
                Some(Ok(record)) => {
                    page_bytes += record.document.len();
                    records.push(record);
                }
                Some(Err(error)) if records.is_empty() => return Err(error.into()),
                Some(Err(error)) => {
                    self.pending_error = Some(error);
                    break;
                }
            }
        }
        Ok((records, true))
    }
}

impl NativePage {
    fn first_page(source: RecordIter) -> Result<Self> {
        let mut pager = Pager { source, pending_error: None };
        let (records, has_more) = pager.next_page()?;
        let rest = has_more.then(|| Arc::new(NativeReader(Mutex::new(pager))));
        Ok(NativePage { records, rest })
    }

    /// Returns the first page of a result.
    pub fn from_records(records: Records) -> Result<Self> {
        NativePage::first_page(Box::new(records.map(|record| record.map(NativeRecord::from))))
    }

    /// Returns the first page of the first `limit` records of a feed.
    pub fn from_events(events: Events, limit: Option<i64>) -> Result<Self> {
        let limit = limit.map_or(Ok(u64::MAX), |limit| non_negative("limit", limit))?;
        let records = events.filter_map(|event| event.map(NativeRecord::from_event).transpose());
        NativePage::first_page(Box::new(records.take(limit.try_into().unwrap_or(usize::MAX))))
    }
}

#[uniffi::export]
impl NativeReader {
    /// Returns the next page. It is empty after the last record.
    pub fn next_page(&self) -> Result<Vec<NativeRecord>> {
        Ok(self.0.lock().next_page()?.0)
    }
}

/// Returns records as they are committed.
#[derive(Debug, uniffi::Object)]
pub struct NativeWatch {
    watch: Mutex<Watch>,
    stopper: Option<Stopper>,
}

impl From<Watch> for NativeWatch {
    fn from(watch: Watch) -> Self {
        NativeWatch { stopper: watch.stopper(), watch: Mutex::new(watch) }
    }
}

#[uniffi::export]
impl NativeWatch {
    /// Waits for a record, and also returns the following ones that are already available. The page is empty after
    /// `stop`. The wait outlasts an outage of the server, and the app gets a warning.
    pub fn next_page(&self) -> Result<Vec<NativeRecord>> {
        loop {
            let mut watch = self.watch.lock();
            // The app has got all earlier pages, so the cursor of the feed is also its own.
            let (events, warning) = watch
                .page_or_warning(Duration::MAX)
                .map_err(|error| NativeFailure::new(&error, watch.cursor(), None))?;
            drop(watch);
            let has_ended = events.is_empty() && warning.is_none();
            crate::warning::report_warnings(warning);
            let records = Vec::from_iter(events.into_iter().filter_map(NativeRecord::from_event));
            if has_ended || !records.is_empty() {
                return Ok(records);
            }
        }
    }

    /// Ends a waiting call of `next_page`. Can be called from any thread.
    pub fn stop(&self) {
        if let Some(stopper) = &self.stopper {
            stopper.stop();
        }
    }
}

/// The key range of a scan.
#[derive(Clone, Debug, uniffi::Record)]
pub struct NativeRange {
    /// Common prefix of the keys.
    pub prefix: Option<String>,
    /// The first key.
    pub start: Option<String>,
    /// End of the range; this key is excluded.
    pub end: Option<String>,
    /// Maximum number of records.
    pub limit: Option<i64>,
    /// Return records in descending order.
    pub reverse: bool,
    /// The moment whose state is read; the present by default.
    pub as_of: Option<String>,
}

impl NativeRange {
    /// Converts the bounds to a key range. Also returns the limit.
    pub fn into_range_and_limit(self) -> Result<(KeyRange, Option<u64>)> {
        let prefix = self.prefix.unwrap_or_default();
        let range = KeyRange::between(&prefix, self.start, self.end, self.reverse);
        Ok((range, self.limit.map(|limit| non_negative("limit", limit)).transpose()?))
    }
}

/// A query.
#[derive(Clone, Debug, uniffi::Record)]
pub struct NativeQuery {
    /// The filter as JSON. Without it, all records match.
    pub filter: Option<String>,
    /// Fields to sort by. A leading `-` sorts in descending order.
    pub sort: Vec<String>,
    /// Fields to return; all if the list is empty.
    pub fields: Vec<String>,
    /// Number of records that are omitted at the beginning of the result.
    pub skip: i64,
    /// Maximum number of records.
    pub limit: Option<i64>,
    /// The moment whose state is read; the present by default.
    pub as_of: Option<String>,
    /// Whether all revisions of each key are searched.
    pub all_revisions: bool,
}

impl NativeQuery {
    /// Converts the query to the engine's type.
    pub fn to_find_query(&self) -> Result<FindQuery> {
        let as_of = parse_log_bound(self.as_of.as_deref())?;
        let query = FindQuery::new(parse_filter(self.filter.as_deref())?)?.as_of(as_of);
        let mut query =
            query.all_revisions(self.all_revisions).skip(non_negative("skip", self.skip)?);
        if !self.sort.is_empty() {
            query = query.sort_by(&self.sort)?;
        }
        if !self.fields.is_empty() {
            query = query.fields(&self.fields)?;
        }
        match self.limit {
            Some(limit) => Ok(query.limit(non_negative("limit", limit)?)),
            None => Ok(query),
        }
    }
}

/// Parses a filter in JSON. Without a filter, all records match.
pub fn parse_filter(text: Option<&str>) -> Result<Object> {
    Ok(text.map(|text| Document::from_json(text)?.try_to_object()).transpose()?.unwrap_or_default())
}

/// Parses a position in a log.
pub fn parse_log_bound(text: Option<&str>) -> Result<LogBound> {
    Ok(LogBound::parse_optional(text)?)
}

/// Converts a number that must not be negative. Kotlin and Swift pass signed numbers.
pub fn non_negative(name: &str, number: i64) -> Result<u64> {
    let negative_error = |_| Error::invalid(format!("{name} cannot be negative, found {number}"));
    Ok(u64::try_from(number).map_err(negative_error)?)
}
