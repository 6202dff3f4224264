//! Distributes the requests to one server over several HTTP/2 connections.
//!
//! A connection carries a limited number of requests at once, usually 100. Further ones wait until others have ended.
//! A feed may never end, and a call can wait for a lock that another call of the same client has to release. So another
//! connection is opened before this limit is reached.
//!
//! Only requests of the same [`TrafficClass`] share a connection. Otherwise a short call would wait behind the data of
//! a long scan, or behind an import that the server reads slowly.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};

use http_body::{Body, Frame, SizeHint};

use crate::error::{Code, Error, Result};
use crate::host::locks::Mutex;

/// Requests on one connection at the same time. Servers should allow at least 100 (RFC 9113, section 6.5.2). The rest
/// is a margin, because a server can notice the end of a request later than the client.
pub const CONNECTION_REQUESTS_MAX: u32 = 90;
/// Connections to one server. By default a server accepts 128 from one machine.
const CONNECTIONS_MAX: usize = 100;

/// The flow-control window of a connection whose streams have the window `stream_bytes`. If the readers of all its
/// streams pause, the data of another one still fits. The factor is necessary because the window is renewed only after
/// half of it was used.
pub const fn connection_window_bytes(stream_bytes: u32) -> u32 {
    2 * (CONNECTION_REQUESTS_MAX + 1) * stream_bytes
}

/// How a request uses its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrafficClass {
    /// A short request and a short response. The server may wait for a lock before it answers.
    Call,
    /// A long response, or one without an end.
    Stream,
    /// A long request. The server may read it slowly and then reads nothing else from this connection, so it has a
    /// connection to itself.
    Upload,
}

impl TrafficClass {
    /// The class of a gRPC request with this path.
    pub fn from_path(path: &str) -> TrafficClass {
        match path.rsplit('/').next().unwrap_or_default() {
            "InsertMany" => TrafficClass::Upload,
            "Scan" | "Find" | "Changes" | "Feed" | "ProveRange" | "Verify" => TrafficClass::Stream,
            _ => TrafficClass::Call,
        }
    }
}

/// The number of requests of each [`TrafficClass`] on a connection.
type ConnectionLoad = [u32; 3];

/// Returns the number of the connection for a request, out of those with these loads. `None` if it needs another one.
fn choose_connection(
    loads: &[ConnectionLoad],
    class: TrafficClass,
    requests_max: u32,
) -> Option<usize> {
    let requests_max = if class == TrafficClass::Upload { 1 } else { requests_max };
    loads.iter().position(|load| {
        let total: u32 = load.iter().sum();
        total == load[class as usize] && total < requests_max
    })
}

/// Like [`choose_connection`] if no other connection can be opened: the one with the fewest requests.
fn choose_least_loaded(loads: &[ConnectionLoad], requests_max: u32) -> Option<usize> {
    let totals = loads.iter().map(|load| load.iter().sum::<u32>()).enumerate();
    totals.filter(|(_, total)| *total < requests_max).min_by_key(|(_, total)| *total).map(|it| it.0)
}

/// The connections to one server. Clones share them.
pub struct ConnectionPool<C>(Arc<PoolInner<C>>);

struct PoolInner<C> {
    /// Creates a connection. It runs while `connections` is locked.
    connect: Box<dyn Fn() -> C + Send + Sync>,
    /// [`CONNECTION_REQUESTS_MAX`], or the limit of the server if that is lower.
    requests_max: AtomicU32,
    /// The connections, and the load of each at the same index. None is ever removed, so the index
    /// in a `ConnectionPermit` stays valid.
    connections: Mutex<PoolEntries<C>>,
}

/// The connections of a pool, guarded by its mutex.
struct PoolEntries<C> {
    open_connections: Vec<C>,
    /// The load of the connection with the same index.
    loads: Vec<ConnectionLoad>,
}

impl<C> Clone for ConnectionPool<C> {
    fn clone(&self) -> Self {
        ConnectionPool(self.0.clone())
    }
}

impl<C> fmt::Debug for ConnectionPool<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ConnectionPool").field(&self.0.connections.lock().loads).finish()
    }
}

impl<C: Clone> ConnectionPool<C> {
    /// A pool whose connections are made by `connect`, when they are needed.
    pub fn new(connect: impl Fn() -> C + Send + Sync + 'static) -> Self {
        let requests_max = AtomicU32::new(CONNECTION_REQUESTS_MAX);
        ConnectionPool(Arc::new(PoolInner {
            connect: Box::new(connect),
            requests_max,
            connections: Mutex::new(PoolEntries {
                open_connections: Vec::new(),
                loads: Vec::new(),
            }),
        }))
    }

    /// Puts at most `requests_max` further requests on one connection, because the server does not allow more.
    pub fn limit_requests_per_connection(&self, requests_max: u32) {
        self.0.requests_max.fetch_min(requests_max.max(1), Ordering::Relaxed);
    }

    /// Returns all connections, each with whether it has a request in progress.
    pub(super) fn connections(&self) -> Vec<(C, bool)> {
        let entries = self.0.connections.lock();
        let has_requests = entries.loads.iter().map(|load| *load != ConnectionLoad::default());
        entries.open_connections.iter().cloned().zip(has_requests).collect()
    }

    /// Returns the connection for a request. It counts there until the returned [`ConnectionPermit`] is dropped.
    /// `too_large` if all connections are full.
    pub fn acquire(&self, class: TrafficClass) -> Result<(C, ConnectionPermit<C>)> {
        let requests_max = self.0.requests_max.load(Ordering::Relaxed);
        let mut connections = self.0.connections.lock();
        let PoolEntries { open_connections: open, loads } = &mut *connections;
        let index = match choose_connection(loads, class, requests_max) {
            Some(index) => index,
            None if open.len() < CONNECTIONS_MAX => {
                open.push((self.0.connect)());
                loads.push(ConnectionLoad::default());
                open.len() - 1
            }
            None => choose_least_loaded(loads, requests_max).ok_or_else(|| {
                let detail = format!(
                    "{} calls and feeds of this client are in progress, which is its limit; end some of them, or connect a \
                     second client",
                    CONNECTIONS_MAX * requests_max as usize
                );
                Error::new(Code::TooLarge, detail)
            })?,
        };
        loads[index][class as usize] += 1;
        Ok((open[index].clone(), ConnectionPermit { pool: self.clone(), index, class }))
    }
}

/// Counts a request in the load of its connection until it is dropped.
pub struct ConnectionPermit<C> {
    pool: ConnectionPool<C>,
    index: usize,
    class: TrafficClass,
}

impl<C> Drop for ConnectionPermit<C> {
    fn drop(&mut self) {
        self.pool.0.connections.lock().loads[self.index][self.class as usize] -= 1;
    }
}

/// The body of a response. Its request keeps its [`ConnectionPermit`] until the body has ended or is dropped.
pub struct PermitBody<B, C> {
    body: B,
    permit: Option<ConnectionPermit<C>>,
}

impl<B, C> PermitBody<B, C> {
    /// Wraps `body`.
    pub fn new(body: B, permit: ConnectionPermit<C>) -> Self {
        PermitBody { body, permit: Some(permit) }
    }
}

impl<B: Default, C> Default for PermitBody<B, C> {
    fn default() -> Self {
        PermitBody { body: B::default(), permit: None }
    }
}

impl<B: Body + Unpin, C> Body for PermitBody<B, C> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if matches!(frame, Poll::Ready(None | Some(Err(_)))) {
            self.permit = None;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A pool that numbers its connections.
    fn numbered_pool() -> ConnectionPool<u32> {
        let next = AtomicU32::new(0);
        ConnectionPool::new(move || next.fetch_add(1, Ordering::Relaxed))
    }

    fn acquire_many(
        pool: &ConnectionPool<u32>,
        class: TrafficClass,
        count: u32,
    ) -> Vec<(u32, ConnectionPermit<u32>)> {
        (0..count).map(|_| pool.acquire(class).unwrap()).collect()
    }

    #[test]
    fn calls_wait_neither_for_streams_nor_for_uploads_nor_for_many_other_calls() {
        let pool = numbered_pool();
        let streams = acquire_many(&pool, TrafficClass::Stream, CONNECTION_REQUESTS_MAX + 1);
        assert_eq!((streams[0].0, streams[CONNECTION_REQUESTS_MAX as usize].0), (0, 1));
        let uploads = acquire_many(&pool, TrafficClass::Upload, 2);
        assert_eq!((uploads[0].0, uploads[1].0), (2, 3));
        let calls = acquire_many(&pool, TrafficClass::Call, CONNECTION_REQUESTS_MAX + 1);
        assert_eq!((calls[0].0, calls[CONNECTION_REQUESTS_MAX as usize].0), (4, 5));
        // Connections without requests can be used for anything.
        drop((streams, uploads));
        assert_eq!(
            acquire_many(&pool, TrafficClass::Upload, 2).iter().map(|it| it.0).sum::<u32>(),
            1
        );
        assert_eq!(pool.acquire(TrafficClass::Call).unwrap().0, 0);
    }

    #[test]
    fn a_client_with_too_many_requests_learns_its_limit() {
        let pool = numbered_pool();
        pool.limit_requests_per_connection(2);
        let uploads = acquire_many(&pool, TrafficClass::Upload, CONNECTIONS_MAX as u32);
        // Short calls share the connections of others if there can be no more.
        let calls = acquire_many(&pool, TrafficClass::Call, CONNECTIONS_MAX as u32);
        let error = pool.acquire(TrafficClass::Stream).map(drop).unwrap_err();
        assert!(error.code() == Code::TooLarge && error.detail().contains("200 calls"), "{error}");
        drop((uploads, calls));
        pool.acquire(TrafficClass::Stream).unwrap();
    }
}
