//! Results that are read in pages: existing records, and future changes. Each page needs one native call.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use blockdb::{Error, Record, Records, Result, Tally, Watch};

use crate::answer::{Answer, Items};
use crate::operations::Resource;
use crate::request::Request;

/// Size at which a page ends. JavaScript decodes this in one or two milliseconds.
const PAGE_BYTES: usize = 256 << 10;
/// Number of records in the first page that JavaScript asks for.
const FIRST_PAGE_RECORDS: usize = 100;

/// Returns the only page of a short result, so that it needs one call. Otherwise returns a cursor. Each page carries
/// the `warnings` that were collected since the previous one.
pub fn page_or_cursor(mut records: Records, tally: Tally) -> Answer {
    let mut first = Vec::<Result<Record>>::with_capacity(FIRST_PAGE_RECORDS + 1);
    let mut bytes = 0;
    while first.len() <= FIRST_PAGE_RECORDS && bytes < PAGE_BYTES {
        let Some(record) = records.next() else {
            let mut items = Items::new();
            first.iter().flatten().for_each(|record| items.record(Some(record)));
            return Answer::from(items.flag(false)).warning_of(&tally);
        };
        // The cursor returns an error after the records that precede it.
        bytes += record.as_ref().map_or(PAGE_BYTES, |record| record.document.len_bytes());
        first.push(record);
    }
    let reading = Reading { items: Box::new(first.into_iter().chain(records)), failure: None };
    Answer::Resource(Resource::Records(Cursor(Mutex::new(reading), tally)))
}

/// A result that is read on demand.
pub struct Cursor<T>(Mutex<Reading<T>>, Tally);

struct Reading<T> {
    items: Box<dyn Iterator<Item = Result<T>> + Send>,
    /// The error that ended the result. It is returned after the items that precede it.
    failure: Option<Error>,
}

impl<T> Cursor<T> {
    pub fn new(items: Box<dyn Iterator<Item = Result<T>> + Send>) -> Self {
        Cursor(Mutex::new(Reading { items, failure: None }), Tally::default())
    }

    /// Writes up to the requested number of items, followed by whether there may be more.
    pub fn page(&self, mut ask: Request<'_>, write: impl Fn(&mut Items, &T)) -> Result<Answer> {
        let count_max = ask.number()?;
        let mut reading = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(error) = reading.failure.take() {
            return Err(error);
        }
        let mut items = Items::new();
        let mut count = 0;
        while count < count_max && items.len() < PAGE_BYTES {
            match reading.items.next() {
                Some(Ok(item)) => write(&mut items, &item),
                Some(Err(error)) if count == 0 => return Err(error),
                Some(Err(error)) => {
                    reading.failure = Some(error);
                    break;
                }
                None => return Ok(Answer::from(items.flag(false)).warning_of(&self.1)),
            }
            count += 1;
        }
        Ok(Answer::from(items.flag(true)).warning_of(&self.1))
    }
}

/// Returns changes as they are committed.
pub struct Feed(Mutex<Watch>);

impl Feed {
    pub fn new(watch: Watch) -> Self {
        Feed(Mutex::new(watch))
    }

    /// Waits for an event, at most for the given number of milliseconds, and also returns the following events that
    /// are already available. A response without events means that the time is over.
    pub fn page(&self, mut ask: Request<'_>) -> Result<Answer> {
        let timeout = ask.optional(Request::number)?.map_or(Duration::MAX, Duration::from_millis);
        let mut watch = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut items = Items::new();
        watch.page(timeout)?.iter().for_each(|event| items.event(event));
        Ok(items.flag(true).into())
    }
}

impl Cursor<Record> {
    /// Creates a cursor whose first page carries `warnings`.
    pub fn warning_of(items: Records, tally: Tally) -> Self {
        Cursor(Mutex::new(Reading { items, failure: None }), tally)
    }
}
