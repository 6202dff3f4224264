//! Results that are read in pages: existing records, and future changes. Each page needs one native call.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use blockdb::{Error, Events, QueryWarnings, Record, Records, Result, Watch};

use crate::operations::{NativeObject, unknown_operation_error};
use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};

/// Size at which a page ends. JavaScript decodes this in one or two milliseconds.
const PAGE_BYTES_TARGET: usize = 256 << 10;
/// Number of records in the first page that JavaScript asks for.
const FIRST_PAGE_RECORDS: usize = 100;

/// Returns the only page of a short result, so that it needs one call. Otherwise returns a cursor. Each page carries
/// the `warnings` that were collected since the previous one.
pub fn page_or_cursor(mut records: Records, warnings: QueryWarnings) -> NativeResponse {
    let mut first_page = Vec::<Result<Record>>::with_capacity(FIRST_PAGE_RECORDS + 1);
    let mut page_bytes = 0;
    while first_page.len() <= FIRST_PAGE_RECORDS && page_bytes < PAGE_BYTES_TARGET {
        let Some(record) = records.next() else {
            let mut writer = ResponseWriter::new();
            first_page.iter().flatten().for_each(|record| writer.write_record(Some(record)));
            // The final Boolean says whether more records may follow.
            return NativeResponse::from(writer.with_bool(false)).with_warnings(&warnings);
        };
        // The cursor returns an error after the records that precede it.
        page_bytes +=
            record.as_ref().map_or(PAGE_BYTES_TARGET, |record| record.document.len_bytes());
        first_page.push(record);
    }
    let state =
        CursorState { items: Box::new(first_page.into_iter().chain(records)), pending_error: None };
    NativeResponse::Resource(NativeObject::Records(ResultCursor(Mutex::new(state), warnings)))
}

/// Returns a cursor over the first `limit` of `events`.
pub fn first_events(events: Events, limit: Option<u64>) -> NativeResponse {
    let events = events.take(limit.map_or(usize::MAX, |limit| limit as usize));
    NativeResponse::Resource(NativeObject::Events(ResultCursor::new(Box::new(events))))
}

/// A result that is read on demand.
pub struct ResultCursor<T>(Mutex<CursorState<T>>, QueryWarnings);

struct CursorState<T> {
    items: Box<dyn Iterator<Item = Result<T>> + Send>,
    /// The error that ended the result. It is returned after the items that precede it.
    pending_error: Option<Error>,
}

impl<T> ResultCursor<T> {
    pub fn new(items: Box<dyn Iterator<Item = Result<T>> + Send>) -> Self {
        ResultCursor(
            Mutex::new(CursorState { items, pending_error: None }),
            QueryWarnings::default(),
        )
    }

    /// Writes up to the requested number of items, followed by whether there may be more.
    pub fn next_page(
        &self,
        mut request: RequestDecoder<'_>,
        write_item: impl Fn(&mut ResponseWriter, &T),
    ) -> Result<NativeResponse> {
        let count_max = request.read_number()?;
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(error) = state.pending_error.take() {
            return Err(error);
        }
        let mut writer = ResponseWriter::new();
        let mut count = 0;
        while count < count_max && writer.len() < PAGE_BYTES_TARGET {
            match state.items.next() {
                Some(Ok(item)) => write_item(&mut writer, &item),
                Some(Err(error)) if count == 0 => return Err(error),
                Some(Err(error)) => {
                    state.pending_error = Some(error);
                    break;
                }
                None => {
                    return Ok(NativeResponse::from(writer.with_bool(false)).with_warnings(&self.1));
                }
            }
            count += 1;
        }
        Ok(NativeResponse::from(writer.with_bool(true)).with_warnings(&self.1))
    }
}

/// Returns changes as they are committed.
pub struct WatchCursor {
    watch: Mutex<Watch>,
    /// The cursor after which the feed has begun. JavaScript reads it on its own thread, which must not wait for `watch`.
    start_cursor: Option<String>,
}

impl WatchCursor {
    pub fn new(watch: Watch) -> Self {
        WatchCursor { start_cursor: watch.cursor().map(str::to_owned), watch: Mutex::new(watch) }
    }

    pub fn execute(&self, operation: &str, request: RequestDecoder<'_>) -> Result<NativeResponse> {
        match operation {
            "page" => self.next_page(request),
            "start_cursor" => {
                Ok(ResponseWriter::new().optional(self.start_cursor.as_deref()).into())
            }
            _ => Err(unknown_operation_error(operation)),
        }
    }

    /// Waits for an event, at most for the given number of milliseconds, and also returns the following events that
    /// are already available. The response begins with a warning as JSON, or `null`, and the cursor after
    /// the page. If it has neither a warning nor events, the time is over.
    fn next_page(&self, mut request: RequestDecoder<'_>) -> Result<NativeResponse> {
        let timeout = request
            .read_optional(RequestDecoder::read_number)?
            .map_or(Duration::MAX, Duration::from_millis);
        let mut watch = self.watch.lock().unwrap_or_else(PoisonError::into_inner);
        let (events, warning) = watch.page_or_warning(timeout)?;
        let writer = match warning {
            Some(warning) => ResponseWriter::new().json(&warning),
            None => ResponseWriter::new().optional(None::<&str>),
        };
        let mut writer = writer.optional(watch.cursor());
        events.iter().for_each(|event| writer.write_event(event));
        Ok(writer.with_bool(true).into())
    }
}

impl ResultCursor<Record> {
    /// Creates a cursor whose first page carries `warnings`.
    pub fn with_warnings(items: Records, warnings: QueryWarnings) -> Self {
        ResultCursor(Mutex::new(CursorState { items, pending_error: None }), warnings)
    }
}
