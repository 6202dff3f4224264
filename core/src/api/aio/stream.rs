//! Results that are read while the caller uses them.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use super::paged_reads::{PagedReader, StreamItem, StreamPage};
use crate::api;
use crate::error::{Error, Result};
use crate::{Event, LogBound, Record, Stopper};

/// The results of a scan, a query or a range of the log, as a [`futures_core::Stream`]. It ends after the first error.
///
/// It takes its snapshot when it is first polled, and reads up to 256 items at a time. In between it holds no thread, so
/// any number of streams can wait for slow consumers.
#[derive(Debug)]
#[must_use = "a stream reads nothing until it is polled"]
pub struct Stream<T = Record> {
    reader: PagedReader<T>,
    /// The scan that the stream reads, as long as it can be changed.
    scan: Option<api::Scan>,
}

impl<T: Send + 'static> Stream<T> {
    /// The items of the iterator that `open_iterator` returns. If `open_iterator` has to wait, it gives up its
    /// thread, and later runs again. If it makes several requests, it must make them within `run_blocking`.
    pub(super) fn lazy<I>(
        mut open_iterator: impl FnMut() -> Result<I> + Send + 'static,
    ) -> Stream<T>
    where
        T: StreamItem,
        I: Iterator<Item = Result<T>> + Send + 'static,
    {
        let mut iterator: Option<I> = None;
        let reader = PagedReader::new(move |items_max| {
            let source = match iterator.take() {
                Some(source) => source,
                None => open_iterator()?,
            };
            Ok(StreamPage::read(iterator.insert(source), items_max))
        });
        Stream { reader, scan: None }
    }

    /// Returns the next item; `None` after the last one. If the future is dropped, no item is lost.
    pub async fn next(&mut self) -> Option<Result<T>> {
        self.scan = None;
        poll_fn(|context| self.reader.poll_next(context)).await
    }

    /// Returns the next item, if any, and ends the stream.
    pub async fn first(mut self) -> Result<Option<T>> {
        self.next().await.transpose()
    }

    /// Reads all remaining items into a vector.
    pub async fn all(mut self) -> Result<Vec<T>> {
        self.reader.switch_to_full_pages();
        let mut items = Vec::new();
        while let Some(item) = self.next().await {
            items.push(item?);
        }
        Ok(items)
    }
}

/// The options of a [scan of a collection](super::Collection::scan). Set them before the first item is read. Any other stream
/// would return only an `invalid_argument` error.
impl Stream {
    /// Returns at most `limit` records.
    pub fn limit(self, limit: u64) -> Self {
        self.change_scan("limit", |scan| scan.limit(limit))
    }

    /// If `reverse` is true, returns the records from the last key to the first.
    pub fn reverse(self, reverse: bool) -> Self {
        self.change_scan("reverse", |scan| scan.reverse(reverse))
    }

    /// Reads the collection as it was at an earlier moment ([`crate::Find::as_of`]).
    pub fn as_of(self, moment: impl Into<LogBound>) -> Self {
        self.change_scan("as_of", |scan| scan.as_of(moment))
    }

    fn change_scan(self, option: &str, change: impl FnOnce(api::Scan) -> api::Scan) -> Self {
        if let Some(scan) = self.scan {
            return change(scan).into();
        }
        let detail = format!(
            "this stream cannot take the option `{option}`, because it has begun or is not a scan of a collection; \
             set the option directly after `scan`, or on the query"
        );
        Stream {
            reader: PagedReader::new(move |_| Err(Error::invalid(detail.as_str()))),
            scan: None,
        }
    }
}

impl From<api::Scan> for Stream {
    fn from(scan: api::Scan) -> Self {
        Stream { scan: Some(scan.clone()), ..Stream::lazy(move || scan.iter()) }
    }
}

impl<T: Send + 'static> futures_core::Stream for Stream<T> {
    type Item = Result<T>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<T>>> {
        let stream = self.get_mut();
        stream.scan = None;
        stream.reader.poll_next(context)
    }
}

/// Events as they are committed, as a [`futures_core::Stream`]. It needs no thread while it waits. It ends after an error,
/// such as `closed`. Dropping it stops the watch.
#[derive(Debug)]
pub struct Watch {
    reader: PagedReader<Event>,
    stopper: Option<Stopper>,
}

impl Watch {
    /// Waits for the next event. If the future is dropped, no event is lost.
    pub async fn next(&mut self) -> Option<Result<Event>> {
        poll_fn(|context| self.reader.poll_next(context)).await
    }

    /// Returns a handle that ends this watch from another task, for example before a graceful shutdown.
    pub fn stopper(&self) -> Option<Stopper> {
        self.stopper.clone()
    }
}

impl From<api::Watch> for Watch {
    fn from(mut watch: api::Watch) -> Self {
        let stopper = watch.stopper();
        let reader = PagedReader::new(move |_| {
            let events = watch.next_batch(Duration::MAX)?;
            let is_last = events.is_empty();
            Ok(StreamPage { items: events.into_iter().map(Ok).collect(), is_last })
        });
        Watch { reader, stopper }
    }
}

impl futures_core::Stream for Watch {
    type Item = Result<Event>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Event>>> {
        self.get_mut().reader.poll_next(context)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Some(stopper) = &self.stopper {
            stopper.stop();
        }
    }
}
