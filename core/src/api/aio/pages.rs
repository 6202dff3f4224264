//! Reads the items of a stream in pages. A page is one call on another thread, and is read when the consumer has used up
//! the one before. So a stream has no thread while its consumer does other work.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;

use super::twins::offload;
use crate::api::calls::{Pending, blocking, stop_flag};
use crate::error::Result;
use crate::{Change, Event, Record, VerifiedLeaf};

/// Maximum number of items in a page.
const PAGE_ITEMS_MAX: usize = 256;
/// Size of the documents at which a page ends, in bytes.
const PAGE_BYTES: usize = 1 << 20;
/// The first page has one item, so that a slow search returns it early. Each further page is larger by this factor.
const PAGE_GROWTH_FACTOR: usize = 4;

/// An item of a stream.
pub(super) trait StreamItem: Send + 'static {
    /// The size that counts against the limit of a page.
    fn bytes(&self) -> usize;
}

impl StreamItem for Record {
    fn bytes(&self) -> usize {
        self.document.len_bytes()
    }
}

impl StreamItem for Event {
    fn bytes(&self) -> usize {
        self.record.document.len_bytes()
    }
}

impl StreamItem for Change {
    /// A change has only the fields that differ, so the number of items limits its page.
    fn bytes(&self) -> usize {
        0
    }
}

impl StreamItem for Vec<VerifiedLeaf> {
    /// A batch of leaves fills a page.
    fn bytes(&self) -> usize {
        PAGE_BYTES
    }
}

/// The result of one read.
pub(super) struct StreamPage<T> {
    pub items: VecDeque<Result<T>>,
    pub is_last: bool,
}

impl<T: StreamItem> StreamPage<T> {
    /// Takes up to `items_max` items from `source`. An error is the last item of all.
    pub fn read(source: &mut dyn Iterator<Item = Result<T>>, items_max: usize) -> Self {
        let is_dropped = stop_flag();
        let mut items = VecDeque::new();
        let mut bytes = 0;
        // The call must not run again after it has taken items, so a wait blocks the thread.
        let is_last = blocking(|| {
            while items.len() < items_max && bytes < PAGE_BYTES {
                if is_dropped.load(Ordering::Acquire) {
                    return true;
                }
                match source.next() {
                    Some(Ok(item)) => {
                        bytes += item.bytes();
                        items.push_back(Ok(item));
                    }
                    last => {
                        items.extend(last);
                        return true;
                    }
                }
            }
            false
        });
        StreamPage { items, is_last }
    }
}

/// Reads the next page, with at most this number of items.
type ReadPageFn<T> = Box<dyn FnMut(usize) -> Result<StreamPage<T>> + Send>;

/// The state of a stream. The running call is a part of it, so a dropped `next()` future loses no item.
pub(super) struct Pages<T> {
    /// `None` after the last page, so that the snapshot is released.
    read_page: Option<Arc<Mutex<ReadPageFn<T>>>>,
    /// The call that reads the next page. Dropping it cancels the call.
    pending: Option<Pending<StreamPage<T>>>,
    /// The items of the last page that the consumer has not taken yet.
    ready: VecDeque<Result<T>>,
    /// The limit of the next page.
    items_max: usize,
}

impl<T: Send + 'static> Pages<T> {
    /// Reads nothing until the first poll. `read_page` runs again from its beginning after a wait without a thread.
    pub fn new(read_page: impl FnMut(usize) -> Result<StreamPage<T>> + Send + 'static) -> Self {
        let read_page: ReadPageFn<T> = Box::new(read_page);
        let read_page = Some(Arc::new(Mutex::new(read_page)));
        Pages { read_page, pending: None, ready: VecDeque::new(), items_max: 1 }
    }

    /// Reads full pages from now on, for a consumer that wants all items.
    pub fn read_full_pages(&mut self) {
        self.items_max = PAGE_ITEMS_MAX;
    }

    /// Returns the next item, or begins to read the page that has it.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<T>>> {
        while self.ready.is_empty() {
            let Some(read) = &self.read_page else { break };
            let items_max = self.items_max;
            let pending = self.pending.get_or_insert_with(|| {
                let read = read.clone();
                offload(move || {
                    let mut read = read.lock();
                    (*read)(items_max)
                })
            });
            let page = ready!(Pin::new(pending).poll(context));
            let page = page.unwrap_or_else(|error| StreamPage {
                items: VecDeque::from([Err(error)]),
                is_last: true,
            });

            self.pending = None;
            self.ready = page.items;
            self.items_max = PAGE_ITEMS_MAX.min(items_max * PAGE_GROWTH_FACTOR);
            if page.is_last {
                self.read_page = None;
            }
        }
        Poll::Ready(self.ready.pop_front())
    }
}

// The items are never pinned.
impl<T> Unpin for Pages<T> {}

impl<T> std::fmt::Debug for Pages<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pages").field("ready", &self.ready.len()).finish_non_exhaustive()
    }
}
