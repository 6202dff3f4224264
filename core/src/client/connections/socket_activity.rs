//! Notes whether bytes arrive on a socket, and lets the [watchdog](super::watchdog) end the socket. Reads and writes
//! only set atomic values. They take no lock, and do not read the clock.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::watchdog::Silence;
use crate::host::locks::Mutex;

/// The limit of the estimated backlog. A server confirms a long request each time it has read this much.
const BACKLOG_BYTES_MAX: usize = 512 << 10;

/// The sockets of one connection of a pool. There are several while a server lets the requests on an old one end.
#[derive(Debug, Default)]
pub struct Sockets {
    sockets: Mutex<Vec<Weak<SocketActivity>>>,
    /// Whether a request has begun since the last tick of the watchdog. It may have been cancelled since.
    has_new_request: AtomicBool,
}

impl Sockets {
    /// Adds a new socket.
    pub fn watch<S>(&self, stream: S) -> WatchedStream<S> {
        let activity = Arc::new(SocketActivity::default());
        let mut sockets = self.sockets.lock();
        sockets.retain(|socket| socket.strong_count() > 0);
        sockets.push(Arc::downgrade(&activity));
        WatchedStream { stream, activity, registered_waker: None }
    }

    /// Ends all of them. The next request opens a new one.
    pub fn cut(&self) {
        self.open().iter().for_each(|socket| socket.cut());
    }

    pub(super) fn note_request(&self) {
        self.has_new_request.store(true, Ordering::Relaxed);
    }

    pub(super) fn take_new_request(&self) -> bool {
        self.has_new_request.swap(false, Ordering::Relaxed)
    }

    /// The sockets that are open.
    pub(super) fn open(&self) -> Vec<Arc<SocketActivity>> {
        self.sockets.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

/// The state that a socket shares with the watchdog. Both are tasks of a runtime that runs on one thread at a time.
#[derive(Debug, Default)]
pub(super) struct SocketActivity {
    /// Whether bytes have arrived since the last tick of the watchdog.
    has_received: AtomicBool,
    /// An estimate of the written bytes that have not reached the server. The system accepts megabytes at once, and does
    /// not report their progress. Each read halves the estimate, because it may confirm only a part.
    backlog_bytes: AtomicUsize,
    is_cut: AtomicBool,
    /// Wakes the task of the connection.
    waker: Mutex<Option<Waker>>,
    /// Only the watchdog uses this. `None` unless the socket owes a response.
    pub silence: Mutex<Option<Silence>>,
}

impl SocketActivity {
    pub fn take_received(&self) -> bool {
        self.has_received.swap(false, Ordering::Relaxed)
    }

    /// Assumes that `bytes` of the backlog have reached the server. Returns whether more remains.
    pub fn drain_backlog(&self, bytes: usize) -> bool {
        self.change_backlog(|backlog| backlog.saturating_sub(bytes)) > 0
    }

    pub fn clear_backlog(&self) {
        self.backlog_bytes.store(0, Ordering::Relaxed);
    }

    /// Lets all further reads and writes fail, and also those that wait.
    pub fn cut(&self) {
        self.is_cut.store(true, Ordering::Relaxed);
        self.waker.lock().take().into_iter().for_each(Waker::wake);
    }

    fn change_backlog(&self, change: impl FnOnce(usize) -> usize) -> usize {
        let bytes = change(self.backlog_bytes.load(Ordering::Relaxed)).min(BACKLOG_BYTES_MAX);
        self.backlog_bytes.store(bytes, Ordering::Relaxed);
        bytes
    }
}

/// A socket that the watchdog can observe and end.
#[derive(Debug)]
pub struct WatchedStream<S> {
    stream: S,
    activity: Arc<SocketActivity>,
    /// A copy of the waker in `activity`, which can be compared without a lock.
    registered_waker: Option<Waker>,
}

impl<S> WatchedStream<S> {
    /// Fails if the socket was cut. Otherwise makes sure that a cut wakes this task.
    fn check_not_cut(&mut self, cx: &Context<'_>) -> io::Result<()> {
        if !self.registered_waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            self.registered_waker = Some(cx.waker().clone());
            *self.activity.waker.lock() = Some(cx.waker().clone());
        }
        if self.activity.is_cut.load(Ordering::Relaxed) {
            let detail = "the server has stopped responding on this connection";
            return Err(io::Error::new(io::ErrorKind::TimedOut, detail));
        }
        Ok(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WatchedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_not_cut(cx)?;
        let read_result = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if read_result.is_ready() {
            self.activity.has_received.store(true, Ordering::Relaxed);
            self.activity.change_backlog(|backlog| backlog / 2);
        }
        read_result
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WatchedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_not_cut(cx)?;
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        if let Poll::Ready(Ok(length)) = written {
            self.activity.change_backlog(|backlog| backlog + length);
        }
        written
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_not_cut(cx)?;
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        if let Poll::Ready(Ok(length)) = written {
            self.activity.change_backlog(|backlog| backlog + length);
        }
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
