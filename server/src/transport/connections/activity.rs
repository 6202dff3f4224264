//! Records when bytes last moved on a connection. A client is overdue if it takes too long to send a header, sends no
//! request, or does not read a response.
//!
//! A request is in one of these states:
//! 1. Working: the server prepares the response or its next part. The client waits for the server.
//! 2. Ready: hyper has the next part, and sends it when the client accepts more bytes.
//! 3. Complete: hyper has the whole response. [`Busy`] is dropped, but the client may not have read all of it.
//!
//! If no request is working, only the client can make progress. A server that stops does not wait for it then.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use blockdb::api::remote::Observer;
use tokio::time::Instant;

use crate::config::Limits;
use crate::running::ms;

/// The first bytes of every HTTP/2 connection (RFC 9113 section 3.4).
const HTTP2: &[u8] = b"PRI";
/// Shorter writes can be replies to pings, which a client gets although it reads no response.
const PART_BYTES_MIN: usize = 1 << 10;

/// The times of the last events on one connection, in milliseconds since it was opened. They start at 1, because 0
/// means "none".
#[derive(Debug)]
pub struct Activity {
    /// The origin of all times in this struct.
    opened: Instant,
    /// Requests whose response is not complete.
    requests: AtomicU64,
    /// Those of them whose next part of the response is not ready, so that the client waits for the server.
    working: AtomicU64,
    /// Number of parts of responses so far, and of writes that the client has accepted.
    parts: AtomicU64,
    /// Since when there is no such request.
    idle_since: AtomicU64,
    /// Since when a header is incomplete; 0 if none is. The first header counts from the start of the connection.
    header_since: AtomicU64,
    /// Since when the client accepts no bytes; 0 if it does.
    unread_since: AtomicU64,
    /// Set when the preface of HTTP/2 has arrived. The timeout for headers does not apply from then
    /// on.
    http2: AtomicBool,
    /// Whether [`Activity::poll`] has to poll the connection again.
    is_unsent: AtomicBool,
}

/// The limit that a client has exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overdue {
    /// A header was not complete in time.
    Header,
    /// No request came.
    Idle,
    /// A response was not read.
    Unread,
    /// The client has no valid certificate any more.
    Certificate,
}

impl Overdue {
    /// The name in metrics and in the log.
    pub fn as_str(self) -> &'static str {
        match self {
            Overdue::Header => "slow_header",
            Overdue::Idle => "idle",
            Overdue::Unread => "unread_answer",
            Overdue::Certificate => "certificate",
        }
    }
}

impl Default for Activity {
    /// A new connection, which waits for its first header.
    fn default() -> Self {
        Activity {
            opened: Instant::now(),
            requests: AtomicU64::new(0),
            working: AtomicU64::new(0),
            parts: AtomicU64::new(0),
            idle_since: AtomicU64::new(1),
            header_since: AtomicU64::new(1),
            unread_since: AtomicU64::new(0),
            http2: AtomicBool::new(false),
            is_unsent: AtomicBool::new(false),
        }
    }
}

impl Activity {
    fn now(&self) -> u64 {
        self.opened.elapsed().as_millis() as u64 + 1
    }

    /// Counts a request until the returned value is dropped.
    pub fn begin(self: &Arc<Self>) -> Busy {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.working.fetch_add(1, Ordering::Relaxed);
        self.header_since.store(0, Ordering::Relaxed);
        Busy { activity: self.clone(), is_working: true }
    }

    /// Returns the progress count if the server waits for the client, which has to read responses or to finish a
    /// header.
    pub fn parts_before_client(&self) -> Option<u64> {
        let is_working = self.working.load(Ordering::Relaxed) > 0;
        (!is_working).then(|| self.parts.load(Ordering::Relaxed))
    }

    /// Polls the connection, and again while it holds back complete responses.
    pub fn poll<F: Future>(
        &self,
        mut connection: Pin<&mut F>,
        cx: &mut Context<'_>,
    ) -> Poll<F::Output> {
        loop {
            let polled = connection.as_mut().poll(cx);
            if polled.is_ready() || !self.is_unsent.swap(false, Ordering::Relaxed) {
                return polled;
            }
        }
    }

    /// The timeout that the client has exceeded, if any.
    pub fn overdue(&self, limits: &Limits) -> Option<Overdue> {
        let now = self.now();
        let is_over = |since: &AtomicU64, limit: Duration| match since.load(Ordering::Relaxed) {
            0 => false,
            since => now.saturating_sub(since) as u128 > limit.as_millis(),
        };
        let idle = ms(limits.idle_ms);
        if is_over(&self.unread_since, idle) {
            return Some(Overdue::Unread);
        }
        if self.requests.load(Ordering::Relaxed) > 0 {
            return None;
        }
        if is_over(&self.header_since, ms(limits.header_read_ms)) {
            return Some(Overdue::Header);
        }
        is_over(&self.idle_since, idle).then_some(Overdue::Idle)
    }
}

impl Observer for Activity {
    fn note_read(&self, bytes: &[u8]) {
        if self.http2.load(Ordering::Relaxed) || self.requests.load(Ordering::Relaxed) > 0 {
            return;
        }
        if bytes.starts_with(HTTP2) {
            // HTTP/2 sends headers as frames among others, so only the idle timeout applies from now on.
            self.http2.store(true, Ordering::Relaxed);
            self.header_since.store(0, Ordering::Relaxed);
        } else if self.header_since.load(Ordering::Relaxed) == 0 {
            self.header_since.store(self.now(), Ordering::Relaxed);
        }
    }

    fn note_write(&self, written: &Poll<io::Result<usize>>) {
        match written {
            Poll::Ready(written) => {
                self.unread_since.store(0, Ordering::Relaxed);
                if written.as_ref().is_ok_and(|bytes| *bytes >= PART_BYTES_MIN) {
                    self.parts.fetch_add(1, Ordering::Relaxed);
                }
            }
            Poll::Pending if self.unread_since.load(Ordering::Relaxed) == 0 => {
                self.unread_since.store(self.now(), Ordering::Relaxed);
            }
            Poll::Pending => {}
        }
    }

    fn is_http2(&self) -> bool {
        self.http2.load(Ordering::Relaxed)
    }

    fn poll_again(&self, waker: &Waker) {
        // A task that wakes itself also wakes another thread. Without requests, there is no task to wait for.
        match self.requests.load(Ordering::Relaxed) {
            0 => self.is_unsent.store(true, Ordering::Relaxed),
            _ => waker.wake_by_ref(),
        }
    }
}

/// A request in progress.
#[derive(Debug)]
pub struct Busy {
    activity: Arc<Activity>,
    /// Whether this request counts in `Activity::working`.
    is_working: bool,
}

impl Busy {
    /// The connection of the request.
    pub fn activity(&self) -> &Arc<Activity> {
        &self.activity
    }

    /// Records whether the next part of the response is ready, so that the server waits for the client.
    pub fn note_part(&mut self, is_ready: bool) {
        if is_ready {
            self.activity.parts.fetch_add(1, Ordering::Relaxed);
        }
        if self.is_working == is_ready {
            self.is_working = !is_ready;
            match is_ready {
                true => self.activity.working.fetch_sub(1, Ordering::Relaxed),
                false => self.activity.working.fetch_add(1, Ordering::Relaxed),
            };
        }
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        if self.is_working {
            self.activity.working.fetch_sub(1, Ordering::Relaxed);
        }
        if self.activity.requests.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.activity.idle_since.store(self.activity.now(), Ordering::Relaxed);
        }
    }
}
