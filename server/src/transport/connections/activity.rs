//! Records when bytes last moved on a connection. A client is overdue if it takes too long to send a header, sends no
//! request, or does not read a response.
//!
//! A request is in one of these states:
//! 1. Working: the server prepares the response or its next part. The client waits for the server.
//! 2. Ready: hyper has the next part, and sends it when the client accepts more bytes.
//! 3. Complete: hyper has the whole response. [`InFlightRequest`] is dropped, but the client may not have read all of it.
//!
//! If no request is working, only the client can make progress. A server that stops does not wait for it then.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use blockdb::api::remote::ConnectionObserver;
use tokio::time::Instant;

use crate::config::Limits;
use crate::context::duration_from_ms;

/// The first bytes of every HTTP/2 connection (RFC 9113 section 3.4).
const HTTP2_PREFACE: &[u8] = b"PRI";
/// Shorter writes can be replies to pings, which a client gets although it reads no response.
const PROGRESS_BYTES_MIN: usize = 1 << 10;

/// The times of the last events on one connection, in milliseconds since it was opened. They start at 1, because 0
/// means "none".
#[derive(Debug)]
pub struct ConnectionActivity {
    /// The origin of all times in this struct.
    opened_at: Instant,
    /// Requests whose response is not complete.
    in_flight_count: AtomicU64,
    /// Those of them whose next part of the response is not ready, so that the client waits for the server.
    working_count: AtomicU64,
    /// Number of parts of responses so far, and of writes that the client has accepted.
    progress_count: AtomicU64,
    /// Since when there is no such request.
    idle_since_ms: AtomicU64,
    /// Since when a header is incomplete; 0 if none is. The first header counts from the start of the connection.
    header_since_ms: AtomicU64,
    /// Since when the client accepts no bytes; 0 if it does.
    write_blocked_since_ms: AtomicU64,
    /// Set when the preface of HTTP/2 has arrived. The timeout for headers does not apply from then
    /// on.
    is_http2: AtomicBool,
    /// Whether [`ConnectionActivity::poll_connection`] has to poll the connection again.
    needs_repoll: AtomicBool,
}

/// The limit that a client has exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// A header was not complete in time.
    SlowHeader,
    /// No request came.
    Idle,
    /// A response was not read.
    UnreadResponse,
    /// The client has no valid certificate any more.
    Certificate,
}

impl CloseReason {
    /// The name in metrics and in the log.
    pub fn as_str(self) -> &'static str {
        match self {
            CloseReason::SlowHeader => "slow_header",
            CloseReason::Idle => "idle",
            CloseReason::UnreadResponse => "unread_answer",
            CloseReason::Certificate => "certificate",
        }
    }
}

impl Default for ConnectionActivity {
    /// A new connection, which waits for its first header.
    fn default() -> Self {
        ConnectionActivity {
            opened_at: Instant::now(),
            in_flight_count: AtomicU64::new(0),
            working_count: AtomicU64::new(0),
            progress_count: AtomicU64::new(0),
            idle_since_ms: AtomicU64::new(1),
            header_since_ms: AtomicU64::new(1),
            write_blocked_since_ms: AtomicU64::new(0),
            is_http2: AtomicBool::new(false),
            needs_repoll: AtomicBool::new(false),
        }
    }
}

impl ConnectionActivity {
    fn now_ms(&self) -> u64 {
        self.opened_at.elapsed().as_millis() as u64 + 1
    }

    /// Counts a request until the returned value is dropped.
    pub fn begin_request(self: &Arc<Self>) -> InFlightRequest {
        self.in_flight_count.fetch_add(1, Ordering::Relaxed);
        self.working_count.fetch_add(1, Ordering::Relaxed);
        self.header_since_ms.store(0, Ordering::Relaxed);
        InFlightRequest { activity: self.clone(), is_working: true }
    }

    /// Returns the progress count if the server waits for the client, which has to read responses or to finish a
    /// header.
    pub fn progress_if_waiting_for_client(&self) -> Option<u64> {
        let is_working = self.working_count.load(Ordering::Relaxed) > 0;
        (!is_working).then(|| self.progress_count.load(Ordering::Relaxed))
    }

    /// Polls the connection, and again while it holds back complete responses.
    pub fn poll_connection<F: Future>(
        &self,
        mut connection: Pin<&mut F>,
        cx: &mut Context<'_>,
    ) -> Poll<F::Output> {
        loop {
            let poll_result = connection.as_mut().poll(cx);
            if poll_result.is_ready() || !self.needs_repoll.swap(false, Ordering::Relaxed) {
                return poll_result;
            }
        }
    }

    /// The timeout that the client has exceeded, if any.
    pub fn exceeded_timeout(&self, limits: &Limits) -> Option<CloseReason> {
        let now_ms = self.now_ms();
        let has_expired = |since: &AtomicU64, limit: Duration| match since.load(Ordering::Relaxed) {
            0 => false,
            since => now_ms.saturating_sub(since) as u128 > limit.as_millis(),
        };
        let idle_timeout = duration_from_ms(limits.idle_ms);
        if has_expired(&self.write_blocked_since_ms, idle_timeout) {
            return Some(CloseReason::UnreadResponse);
        }
        if self.in_flight_count.load(Ordering::Relaxed) > 0 {
            return None;
        }
        if has_expired(&self.header_since_ms, duration_from_ms(limits.header_read_ms)) {
            return Some(CloseReason::SlowHeader);
        }
        has_expired(&self.idle_since_ms, idle_timeout).then_some(CloseReason::Idle)
    }
}

impl ConnectionObserver for ConnectionActivity {
    fn note_read(&self, bytes: &[u8]) {
        if self.is_http2.load(Ordering::Relaxed) || self.in_flight_count.load(Ordering::Relaxed) > 0
        {
            return;
        }
        if bytes.starts_with(HTTP2_PREFACE) {
            // HTTP/2 sends headers as frames among others, so only the idle timeout applies from now on.
            self.is_http2.store(true, Ordering::Relaxed);
            self.header_since_ms.store(0, Ordering::Relaxed);
        } else if self.header_since_ms.load(Ordering::Relaxed) == 0 {
            self.header_since_ms.store(self.now_ms(), Ordering::Relaxed);
        }
    }

    fn note_write(&self, written: &Poll<io::Result<usize>>) {
        match written {
            Poll::Ready(written) => {
                self.write_blocked_since_ms.store(0, Ordering::Relaxed);
                if written.as_ref().is_ok_and(|bytes| *bytes >= PROGRESS_BYTES_MIN) {
                    self.progress_count.fetch_add(1, Ordering::Relaxed);
                }
            }
            Poll::Pending if self.write_blocked_since_ms.load(Ordering::Relaxed) == 0 => {
                self.write_blocked_since_ms.store(self.now_ms(), Ordering::Relaxed);
            }
            Poll::Pending => {}
        }
    }

    fn is_http2(&self) -> bool {
        self.is_http2.load(Ordering::Relaxed)
    }

    fn poll_again(&self, waker: &Waker) {
        // A task that wakes itself also wakes another thread. Without requests, there is no task to wait for.
        match self.in_flight_count.load(Ordering::Relaxed) {
            0 => self.needs_repoll.store(true, Ordering::Relaxed),
            _ => waker.wake_by_ref(),
        }
    }
}

/// A request in progress.
#[derive(Debug)]
pub struct InFlightRequest {
    activity: Arc<ConnectionActivity>,
    /// Whether this request counts in `ConnectionActivity::working_count`.
    is_working: bool,
}

impl InFlightRequest {
    /// The connection of the request.
    pub fn connection_activity(&self) -> &Arc<ConnectionActivity> {
        &self.activity
    }

    /// Records whether the next part of the response is ready, so that the server waits for the client.
    pub fn set_next_part_ready(&mut self, is_ready: bool) {
        if is_ready {
            self.activity.progress_count.fetch_add(1, Ordering::Relaxed);
        }
        if self.is_working == is_ready {
            self.is_working = !is_ready;
            match is_ready {
                true => self.activity.working_count.fetch_sub(1, Ordering::Relaxed),
                false => self.activity.working_count.fetch_add(1, Ordering::Relaxed),
            };
        }
    }
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        if self.is_working {
            self.activity.working_count.fetch_sub(1, Ordering::Relaxed);
        }
        if self.activity.in_flight_count.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.activity.idle_since_ms.store(self.activity.now_ms(), Ordering::Relaxed);
        }
    }
}
