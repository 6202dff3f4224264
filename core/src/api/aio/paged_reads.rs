//! Reads the items of a stream in pages. A page is one call on another thread, and is read when the consumer has used up
//! the one before. So a stream has no thread while its consumer does other work.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use super::offloading::offload_resumable;
use crate::api::calls::{CallFuture, current_cancellation_flag, run_blocking};
use crate::error::Result;
use crate::host::locks::Mutex;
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
    fn size_bytes(&self) -> usize;
}

impl StreamItem for Record {
    fn size_bytes(&self) -> usize {
        self.document.len_bytes()
    }
}

impl StreamItem for Event {
    fn size_bytes(&self) -> usize {
        self.item.size_bytes()
    }
}

impl StreamItem for Change {
    /// A change has only the fields that differ, so the number of items limits its page.
    fn size_bytes(&self) -> usize {
        0
    }
}

impl StreamItem for Vec<VerifiedLeaf> {
    /// A batch of leaves fills a page.
    fn size_bytes(&self) -> usize {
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
        let is_cancelled = current_cancellation_flag();
        let mut items = VecDeque::new();
        let mut bytes = 0;
        // The call must not run again after it has taken items, so a wait blocks the thread.
        let is_last = run_blocking(|| {
            while items.len() < items_max && bytes < PAGE_BYTES {
                if is_cancelled.load(Ordering::Acquire) {
                    return true;
                }
                match source.next() {
                    Some(Ok(item)) => {
                        bytes += item.size_bytes();
                        items.push_back(Ok(item));
                    }
                    error_or_end => {
                        items.extend(error_or_end);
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
pub(super) struct PagedReader<T> {
    /// `None` after the last page, so that the snapshot is released.
    read_page: Option<Arc<Mutex<ReadPageFn<T>>>>,
    /// The call that reads the next page. Dropping it cancels the call.
    pending_read: Option<CallFuture<StreamPage<T>>>,
    /// The items of the last page that the consumer has not taken yet.
    buffered_items: VecDeque<Result<T>>,
    /// The limit of the next page.
    next_page_items_max: usize,
}

impl<T: Send + 'static> PagedReader<T> {
    /// Reads nothing until the first poll. If `read_page` has to wait, it gives up its thread, and later runs
    /// again from its beginning.
    pub fn new(read_page: impl FnMut(usize) -> Result<StreamPage<T>> + Send + 'static) -> Self {
        let read_page: ReadPageFn<T> = Box::new(read_page);
        let read_page = Some(Arc::new(Mutex::new(read_page)));
        PagedReader {
            read_page,
            pending_read: None,
            buffered_items: VecDeque::new(),
            next_page_items_max: 1,
        }
    }

    /// Reads full pages from now on, for a consumer that wants all items.
    pub fn switch_to_full_pages(&mut self) {
        self.next_page_items_max = PAGE_ITEMS_MAX;
    }

    /// Returns the next item, or begins to read the page that has it.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<T>>> {
        while self.buffered_items.is_empty() {
            let Some(read_page) = &self.read_page else { break };
            let items_max = self.next_page_items_max;
            let pending = self.pending_read.get_or_insert_with(|| {
                let read_page = read_page.clone();
                offload_resumable(move || {
                    let mut read_page = read_page.lock();
                    (*read_page)(items_max)
                })
            });
            let page = ready!(Pin::new(pending).poll(context));
            let page = page.unwrap_or_else(|error| StreamPage {
                items: VecDeque::from([Err(error)]),
                is_last: true,
            });

            self.pending_read = None;
            self.buffered_items = page.items;
            self.next_page_items_max = PAGE_ITEMS_MAX.min(items_max * PAGE_GROWTH_FACTOR);
            if page.is_last {
                self.read_page = None;
            }
        }
        Poll::Ready(self.buffered_items.pop_front())
    }
}

// The items are never pinned.
impl<T> Unpin for PagedReader<T> {}

impl<T> std::fmt::Debug for PagedReader<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PagedReader")
            .field("ready", &self.buffered_items.len())
            .finish_non_exhaustive()
    }
}
