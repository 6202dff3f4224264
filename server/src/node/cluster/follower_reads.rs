//! Answers reads on every node. A read states how new its data must be, and the node waits until it has this data.
//! Reads that this node cannot answer go to the leader.

use std::sync::PoisonError;

use axum::body::Body;
use axum::http::{Request, Response};
use blockdb::api::remote::reads::{READS_HEADER, SEEN_POSITION_HEADER};
use blockdb::unstable::limits::MESSAGE_BYTES_MAX;
use blockdb::unstable::node::members;
use blockdb::unstable::node::peers::PeerConnection;
use blockdb::unstable::node::raft::RequestCoalescer;
use blockdb::{Code, Error, Reads, Result};
use tokio::sync::Mutex;
use tokio::time::{Duration, Instant, timeout};

use super::ClusterNode;
use super::forward::{buffer_body, serve_on_leader};
use crate::requests::forwarded::ForwardIfRefused;
use crate::requests::middleware::{
    Protocol, RequestClass, RequestKind, RequestOutcome, error_response,
};

/// With tokens, no read is answered with data older than this: a token may have been revoked since.
const TOKEN_STALENESS_MAX: Duration = Duration::from_secs(1);
/// How long a read waits for this node to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// How new the data of a read must be.
#[derive(Debug, PartialEq, Eq)]
pub struct ReadConsistency {
    mode: Reads,
    /// The newest log entry whose effects the client has seen.
    seen_index: u64,
    /// The maximum age of the data.
    staleness_max: Option<Duration>,
}

impl ReadConsistency {
    const LINEARIZABLE: ReadConsistency = ReadConsistency {
        mode: Reads::Linearizable,
        seen_index: 0,
        staleness_max: Some(Duration::ZERO),
    };

    /// Replaces `session` by `linearizable`. A client knows one position, and each group has a log of its own.
    pub fn with_session_as_linearizable(self) -> ReadConsistency {
        if self.mode == Reads::Session { ReadConsistency::LINEARIZABLE } else { self }
    }

    /// Reads the requirements from the headers of a request. `requires_tokens` means that requests need tokens. `None` if
    /// the leader must answer the request.
    pub fn from_request(
        request: &Request<Body>,
        requires_tokens: bool,
    ) -> Result<Option<ReadConsistency>> {
        let headers = request.headers();
        let Some(mode) = headers.get(READS_HEADER) else { return Ok(None) };
        let mode = String::from_utf8_lossy(mode.as_bytes()).parse()?;
        let staleness_max = match mode {
            Reads::Linearizable => Some(Duration::ZERO),
            Reads::Within(time) => Some(time),
            Reads::Session | Reads::Local => None,
        };
        let staleness_max = match requires_tokens {
            true => Some(staleness_max.map_or(TOKEN_STALENESS_MAX, |staleness_max| {
                staleness_max.min(TOKEN_STALENESS_MAX)
            })),
            false => staleness_max,
        };
        let seen_index = match headers.get(SEEN_POSITION_HEADER) {
            Some(seen_index) => seen_index
                .to_str()
                .ok()
                .and_then(|seen_index| seen_index.parse().ok())
                .ok_or_else(|| {
                    Error::invalid(format!(
                        "invalid header {SEEN_POSITION_HEADER}; copy it from an earlier response"
                    ))
                })?,
            None => 0,
        };
        let request_class = RequestClass::classify(request.method(), request.uri().path(), headers);
        Ok(matches!(request_class.kind, RequestKind::Read | RequestKind::Feed)
            .then_some(ReadConsistency { mode, seen_index, staleness_max }))
    }
}

/// The newest log entry, as far as this node knows it. Reads that allow old data use it without a request to the
/// leader.
#[derive(Default)]
pub struct ReadIndexCache {
    /// The entry, and a time at which it was the newest. The time is that of this node's clock.
    cached_index: std::sync::Mutex<Option<(Instant, u64)>>,
    /// The requests to the leader, which concurrent reads share.
    shared_request: RequestCoalescer<u64>,
    /// The number of the leader and the connection to it. The read that runs the round holds the lock.
    leader_connection: Mutex<Option<(u64, PeerConnection)>>,
}

impl ReadIndexCache {
    /// Returns the entry if it was the newest at `earliest` or later.
    fn confirmed_since(&self, earliest: Option<Instant>) -> Option<u64> {
        let entry = *self.cached_index.lock().unwrap_or_else(PoisonError::into_inner);
        entry
            .filter(|(requested_at, _)| earliest.is_none_or(|earliest| *requested_at >= earliest))
            .map(|(_, it)| it)
    }

    /// Records the response to a request that was sent at `requested_at`.
    fn record(&self, requested_at: Instant, index: u64) {
        let mut entry = self.cached_index.lock().unwrap_or_else(PoisonError::into_inner);
        if entry.is_none_or(|(last, _)| last < requested_at) {
            *entry = Some((requested_at, index));
        }
    }
}

/// Answers a read with data of this node if it can, and lets the leader answer otherwise.
pub async fn serve_read<F: Future<Output = Response<Body>>>(
    cluster: &ClusterNode,
    protocol: Protocol,
    consistency: ReadConsistency,
    request: Request<Body>,
    handler: impl Fn(Request<Body>) -> F,
) -> Response<Body> {
    // Only a follower keeps a copy of the request, because the response of the leader is final.
    let (mut request, buffered_request) = match cluster.is_leader() {
        true => (request, None),
        false => match buffer_body(request, MESSAGE_BYTES_MAX).await {
            Ok(buffered_request) => {
                (buffered_request.clone().map(Body::from), Some(buffered_request))
            }
            Err(error) => return error_response(protocol, &error),
        },
    };
    let leased_index = (consistency.mode == Reads::Linearizable)
        .then(|| cluster.read_index.read_index_from_lease())
        .flatten();
    let wait_result = match leased_index {
        Some(required_index) => cluster.wait_until_applied(required_index).await,
        None => cluster.wait_for_consistency(&consistency).await,
    };
    if wait_result.is_err() {
        return serve_on_leader(cluster, protocol, request, handler).await;
    }
    let buffered_request = buffered_request.filter(|_| !cluster.is_leader());
    if buffered_request.is_some() {
        request.extensions_mut().insert(ForwardIfRefused);
    }
    let replica = &cluster.database;
    let permit = replica.write_permit();
    let leader_only_reads_before = replica.leader_only_read_count();
    let response = handler(request).await;
    // The response may be for a moment that only the leader knows completely.
    if replica.leader_only_read_count() != leader_only_reads_before
        && let Err(error) = async { cluster.confirm_leadership(permit?).await }.await
    {
        return error_response(protocol, &error);
    }
    let is_final = RequestOutcome::from_response(protocol, &response) == RequestOutcome::Ok
        || cluster.is_leader();
    // Without a leader there is no better response.
    match buffered_request.filter(|_| !is_final && members::leader(&cluster.raft_node).is_some()) {
        Some(buffered_request) => {
            serve_on_leader(cluster, protocol, buffered_request.map(Body::from), handler).await
        }
        None => response,
    }
}

impl ClusterNode {
    /// The newest entry that this node has applied.
    pub fn applied_index(&self) -> u64 {
        self.database.status().applied_index
    }

    /// Whether this node leads.
    pub fn is_leader(&self) -> bool {
        self.database.is_leader()
    }

    /// Whether this node has a lease, with which it answers linearizable reads without a message.
    pub fn has_lease(&self) -> bool {
        self.read_index.read_index_from_lease().is_some()
    }

    /// Waits until this node has everything that was acknowledged before this call.
    pub async fn catch_up_with_leader(&self) -> Result<()> {
        self.wait_for_consistency(&ReadConsistency::LINEARIZABLE).await
    }

    /// Waits until this node has the data that `consistency` needs.
    async fn wait_for_consistency(&self, consistency: &ReadConsistency) -> Result<()> {
        let mut required_index = match consistency.staleness_max {
            Some(staleness_max) => self.fetch_read_index(staleness_max).await?,
            None => 0,
        };
        if consistency.mode == Reads::Session {
            required_index = required_index.max(consistency.seen_index);
        }
        self.wait_until_applied(required_index).await
    }

    /// Waits until this node has applied the entry `required_index`.
    async fn wait_until_applied(&self, required_index: u64) -> Result<()> {
        if self.applied_index() >= required_index {
            return Ok(());
        }
        let mut applied = self.raft_node.watch_apply_progress();
        let catch_up = applied
            .wait_until(move |entry| entry.is_some_and(|entry| entry.index >= required_index));
        match timeout(CATCH_UP_TIMEOUT, catch_up).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Error::new(Code::Unavailable, "this node is behind the others")),
        }
    }

    /// The newest entry whose effects a client may have seen, as of some time within the last `staleness_max`.
    async fn fetch_read_index(&self, staleness_max: Duration) -> Result<u64> {
        let cache = &self.read_index_cache;
        // A linearizable read needs a request that is sent after it began.
        if !staleness_max.is_zero()
            && let Some(index) = cache.confirmed_since(Instant::now().checked_sub(staleness_max))
        {
            return Ok(index);
        }
        if self.is_leader() {
            let requested_at = Instant::now();
            let index = self.read_index.confirmed_index(None).await?;
            cache.record(requested_at, index);
            return Ok(index);
        }
        let request_index = || async {
            let requested_at = Instant::now();
            let index =
                self.leader_client.read_index(&mut *cache.leader_connection.lock().await).await?;
            cache.record(requested_at, index);
            Ok::<u64, Error>(index)
        };
        cache.shared_request.join_next_round(request_index).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_entry_serves_reads_that_allow_its_age() {
        let cache = ReadIndexCache::default();
        let start = Instant::now();
        let after = |ms| Some(start + Duration::from_millis(ms));
        assert_eq!(cache.confirmed_since(None), None);
        cache.record(start + Duration::from_millis(20), 7);
        assert_eq!(
            [after(10), after(20), after(21)].map(|it| cache.confirmed_since(it)),
            [Some(7), Some(7), None]
        );
        // The response to an earlier request arrives later.
        cache.record(start, 5);
        assert_eq!(cache.confirmed_since(None), Some(7));
    }
}
