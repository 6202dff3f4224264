//! An iterator over the events of a log, which waits for new events.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::api::engine::ChangeFeed;
use crate::api::position::Event;
use crate::error::{Code, Result};
use crate::host::suspension;

/// Timeout of one call to the feed. The iterator repeats the call until an event arrives.
const POLL_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of events in a page.
const PAGE_EVENTS_MAX: usize = 256;
/// Size of the documents at which a page ends, in bytes.
const PAGE_BYTES: usize = 256 << 10;

/// Returns events as they are committed. As an iterator, it ends when it is stopped, when the database is
/// closed, or after an error.
pub struct Watch {
    feed: Option<Box<dyn ChangeFeed>>,
}

/// Ends a [`Watch`] from another thread, also while it waits there.
#[derive(Clone)]
pub struct Stopper {
    /// Set by `stop` before it calls `wake`, and never cleared. All clones share it.
    is_stopped: Arc<AtomicBool>,
    /// Interrupts the wait of the reader. It runs on the thread that calls `stop`.
    wake: Arc<dyn Fn() + Send + Sync>,
}

impl Stopper {
    /// Creates a stopper. It calls `wake` to wake the waiting thread, which then checks
    /// [`Stopper::is_stopped`].
    pub(crate) fn new(wake: impl Fn() + Send + Sync + 'static) -> Self {
        Stopper { is_stopped: Arc::default(), wake: Arc::new(wake) }
    }

    /// Stops the watch. A waiting call returns immediately, and no further events are returned.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Release);
        (self.wake)();
    }

    /// True once [`Stopper::stop`] was called.
    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Acquire)
    }
}

impl std::fmt::Debug for Stopper {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stopper").field("stopped", &self.is_stopped()).finish_non_exhaustive()
    }
}

impl Watch {
    pub(crate) fn new(feed: Box<dyn ChangeFeed>) -> Self {
        Watch { feed: Some(feed) }
    }

    /// Returns a handle that ends this watch from another thread. With it, the reader needs no short
    /// timeouts. Returns `None` if the watch has already ended.
    ///
    /// ```
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let db = blockdb::Db::open(dir.path())?;
    /// let mut news = db.watch("", None)?;
    /// let stopper = news.stopper().expect("it has not ended");
    /// let listener = std::thread::spawn(move || news.next().is_none());
    /// stopper.stop();
    /// assert!(listener.join().unwrap());
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn stopper(&self) -> Option<Stopper> {
        self.feed.as_ref().map(|feed| feed.stopper())
    }

    /// Returns the next event. Returns `None` if none was committed within `timeout`, or if the watch was
    /// stopped. Errors: `closed`; `collection_not_found` after the collection was dropped.
    pub fn next_within(&mut self, timeout: Duration) -> Result<Option<Event>> {
        if let Some(feed) = &mut self.feed { feed.next(timeout) } else { Ok(None) }
    }

    /// Waits for the next event, at most for `timeout`. Returns it with the following events that are available,
    /// which are up to 256. The result is empty where [`Watch::next_within`] returns `None`.
    pub fn page(&mut self, timeout: Duration) -> Result<Vec<Event>> {
        let mut page = Vec::new();
        let mut bytes = 0;
        let mut next = self.next_within(timeout)?;
        while let Some(event) = next {
            bytes += event.record.document.len_bytes();
            page.push(event);
            let is_full = page.len() >= PAGE_EVENTS_MAX || bytes >= PAGE_BYTES;
            // An error does not move the feed. So the next page tries again, and reports it if it lasts.
            next = if is_full { None } else { self.next_within(Duration::ZERO).unwrap_or(None) };
        }
        Ok(page)
    }
}

impl Iterator for Watch {
    type Item = Result<Event>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let feed = self.feed.as_mut()?;
            match suspension::run_blocking(|| feed.next(POLL_TIMEOUT)) {
                Ok(None) if feed.stopper().is_stopped() => self.feed = None,
                Ok(None) => continue,
                Ok(Some(event)) => return Some(Ok(event)),
                Err(error) => {
                    self.feed = None;
                    return (error.code() != Code::Closed).then_some(Err(error));
                }
            }
        }
    }
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}
