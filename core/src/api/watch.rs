//! An iterator over the events of a log, which waits for new events.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use crate::api::engine::{ChangeFeed, Engine};
use crate::api::feed::{Event, FeedQuery};
use crate::api::position::LogBound;
use crate::error::{Code, Error, Result};
use crate::host::suspension;
use crate::query::Warning;

/// Maximum number of events in a page.
const PAGE_EVENTS_MAX: usize = 256;
/// Size of the documents at which a page ends, in bytes.
const PAGE_BYTES: usize = 256 << 10;

/// Returns events as they are committed. As an iterator, it ends when it is stopped, when the database is
/// closed, or after an error.
///
/// A watch that loses its server connects again, however long this takes, and misses no event. After 5 seconds it prints
/// one warning to stderr. [`Watch::page_or_warning`] returns the warning instead.
pub struct Watch {
    feed: Option<Box<dyn ChangeFeed>>,
    /// The position after the last returned event, or the start.
    cursor: Option<String>,
    /// The event that was read to find out whether the one before ends its commit.
    next_event: Option<Event>,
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
    pub(super) fn begin(engine: &dyn Engine, query: &FeedQuery) -> Result<Self> {
        if query.until != LogBound::Open {
            return Err(Error::invalid("a watch has no end; use `changes` with `until`"));
        }
        let feed = engine.watch(query)?;
        Ok(Watch { cursor: feed.start_cursor(), feed: Some(feed), next_event: None })
    }

    /// Returns the position after the last event that this watch has returned or filtered out, or else its start. A new watch
    /// with this cursor continues there. It is also available after an error. It is `None` only if a server has not reported the start.
    ///
    /// ```
    /// # let db = blockdb::Db::open(":memory:")?;
    /// # let events = db.create_collection("events", Default::default())?;
    /// let news = db.watch("", None)?;
    /// events.insert(("e-1", blockdb::doc! {}))?;
    /// let mut continued = db.watch("", news.cursor())?;
    /// assert_eq!(continued.next().expect("it has not ended")?.record().expect("e-1").key, "e-1");
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn cursor(&self) -> Option<&str> {
        self.cursor.as_deref()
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

    /// Returns the next event. Returns `None` if none arrived within `timeout`, or if the watch was stopped. With
    /// [`Duration::MAX`], it outlasts any outage of a server.
    ///
    /// Errors: `closed`; `collection_not_found` after the collection was dropped; `unavailable` if, at the end of `timeout`,
    /// the server has been away for longer than the timeout of the client. The watch can be read again after `unavailable`.
    pub fn next_within(&mut self, timeout: Duration) -> Result<Option<Event>> {
        self.take_event(|feed| feed.next(timeout))
    }

    /// Returns the next event, for which `wait` waits if there is none yet. An error does not move the watch.
    fn take_event(
        &mut self,
        wait: impl FnOnce(&mut dyn ChangeFeed) -> Result<Option<Event>>,
    ) -> Result<Option<Event>> {
        let Some(feed) = &mut self.feed else { return Ok(None) };
        if self.next_event.is_none() {
            self.next_event = wait(&mut **feed)?;
        }
        let Some(event) = &mut self.next_event else {
            self.cursor = feed.take_progress().map(|it| it.cursor).or(self.cursor.take());
            return Ok(None);
        };
        let mut following = None;
        if !feed.marks_commits() && !event.ends_commit {
            following = feed.next(Duration::ZERO)?;
            // A feed that was interrupted returns nothing, also within a commit.
            if following.is_none()
                && (feed.stopper().is_stopped()
                    || suspension::run_suspendable(suspension::is_cancelled))
            {
                return Ok(None);
            }
            let time = event.item.timestamp();
            event.ends_commit = following.as_ref().is_none_or(|it| it.item.timestamp() != time);
        }
        self.cursor = Some(event.cursor.clone());
        Ok(std::mem::replace(&mut self.next_event, following))
    }

    /// Is ready if events may have been committed since a call returned none. Returns `None` if the caller has to try regularly.
    #[doc(hidden)]
    pub fn poll_news(&self, context: &mut Context<'_>) -> Option<Poll<()>> {
        self.feed.as_ref()?.poll_news(context)
    }

    /// Waits for the next event, at most for `timeout`. Returns it with the following events that are available,
    /// which are up to 256. The result is empty where [`Watch::next_within`] returns `None`.
    pub fn next_batch(&mut self, timeout: Duration) -> Result<Vec<Event>> {
        let first = self.next_within(timeout)?;
        Ok(self.fill_page(first))
    }

    /// Like [`Watch::next_batch`], but returns the warning `feed_interrupted` instead of printing it. It then returns early, and
    /// without events. The watch has not ended, so call this again.
    pub fn page_or_warning(&mut self, timeout: Duration) -> Result<(Vec<Event>, Option<Warning>)> {
        let mut warning = None;
        let first = self.take_event(|feed| {
            let event;
            (event, warning) = feed.next_or_warning(timeout)?;
            Ok(event)
        })?;
        Ok((self.fill_page(first), warning))
    }

    /// Returns the event `next` with the following ones that are available.
    fn fill_page(&mut self, mut next: Option<Event>) -> Vec<Event> {
        let mut page = Vec::new();
        let mut bytes = 0;
        while let Some(event) = next {
            bytes += event.item.size_bytes();
            page.push(event);
            let is_full = page.len() >= PAGE_EVENTS_MAX || bytes >= PAGE_BYTES;
            // An error does not move the feed. So the next page tries again, and reports it if it lasts.
            next = if is_full { None } else { self.next_within(Duration::ZERO).unwrap_or(None) };
        }
        page
    }
}

impl Iterator for Watch {
    type Item = Result<Event>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            self.feed.as_ref()?;
            match suspension::run_blocking(|| self.next_within(Duration::MAX)) {
                Ok(None) if self.stopper()?.is_stopped() => self.feed = None,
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
