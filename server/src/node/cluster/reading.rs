//! Answers reads on every node. A read states how new its data must be, and the node waits until it has this data.
//! Reads that this node cannot answer go to the leader.

use std::sync::PoisonError;

use axum::body::Body;
use axum::http::{Request, Response};
use blockdb::api::remote::reads::{READS, SEEN};
use blockdb::hosting::limits::MESSAGE_BYTES_MAX;
use blockdb::hosting::node::members;
use blockdb::hosting::node::peers::Peer;
use blockdb::hosting::node::raft::SharedRound;
use blockdb::{Code, Error, Reads, Result};
use tokio::sync::Mutex;
use tokio::time::{Duration, Instant, timeout};

use super::Cluster;
use super::forward::{buffered, by_leader};
use crate::requests::forwarded::Forwardable;
use crate::requests::front::{Call, Kind, Outcome, Protocol, refuse};

/// With tokens, no read is answered with data older than this: a token may have been revoked since.
const TOKENS_WITHIN: Duration = Duration::from_secs(1);
/// How long a read waits for this node to catch up.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(1);

/// How new the data of a read must be.
#[derive(Debug, PartialEq, Eq)]
pub struct Wish {
    reads: Reads,
    /// The newest log entry whose effects the client has seen.
    seen: u64,
    /// The maximum age of the data.
    within: Option<Duration>,
}

impl Wish {
    const NEWEST: Wish = Wish { reads: Reads::Linearizable, seen: 0, within: Some(Duration::ZERO) };

    /// Replaces `session` by `linearizable`. A client knows one position, and each group has a log of its own.
    pub fn without_session(self) -> Wish {
        if self.reads == Reads::Session { Wish::NEWEST } else { self }
    }

    /// Reads the requirements from the headers of a request. `has_tokens` means that requests need tokens. `None` if
    /// the leader must answer the request.
    pub fn of(request: &Request<Body>, has_tokens: bool) -> Result<Option<Wish>> {
        let headers = request.headers();
        let Some(reads) = headers.get(READS) else { return Ok(None) };
        let reads = String::from_utf8_lossy(reads.as_bytes()).parse()?;
        let within = match reads {
            Reads::Linearizable => Some(Duration::ZERO),
            Reads::Within(time) => Some(time),
            Reads::Session | Reads::Local => None,
        };
        let within = match has_tokens {
            true => Some(within.map_or(TOKENS_WITHIN, |within| within.min(TOKENS_WITHIN))),
            false => within,
        };
        let seen = match headers.get(SEEN) {
            Some(seen) => {
                seen.to_str().ok().and_then(|seen| seen.parse().ok()).ok_or_else(|| {
                    Error::invalid(format!(
                        "invalid header {SEEN}; copy it from an earlier response"
                    ))
                })?
            }
            None => 0,
        };
        let call = Call::of(request.method(), request.uri().path(), headers);
        Ok(matches!(call.kind, Kind::Read | Kind::Feed).then_some(Wish { reads, seen, within }))
    }
}

/// The newest log entry, as far as this node knows it. Reads that allow old data use it without a request to the
/// leader.
#[derive(Default)]
pub struct Latest {
    /// The entry, and a time at which it was the newest. The time is that of this node's clock.
    entry: std::sync::Mutex<Option<(Instant, u64)>>,
    /// The requests to the leader, which concurrent reads share.
    round: SharedRound<u64>,
    /// The number of the leader and the connection to it. The read that runs the round holds the lock.
    leader: Mutex<Option<(u64, Peer)>>,
}

impl Latest {
    /// Returns the entry if it was the newest at `earliest` or later.
    fn since(&self, earliest: Option<Instant>) -> Option<u64> {
        let entry = *self.entry.lock().unwrap_or_else(PoisonError::into_inner);
        entry.filter(|(at, _)| earliest.is_none_or(|earliest| *at >= earliest)).map(|(_, it)| it)
    }

    /// Records the response to a request that was sent at `requested_at`.
    fn note(&self, at: Instant, newest: u64) {
        let mut entry = self.entry.lock().unwrap_or_else(PoisonError::into_inner);
        if entry.is_none_or(|(last, _)| last < at) {
            *entry = Some((at, newest));
        }
    }
}

/// Answers a read with data of this node if it can, and lets the leader answer otherwise.
pub async fn serve<F: Future<Output = Response<Body>>>(
    cluster: &Cluster,
    protocol: Protocol,
    wish: Wish,
    request: Request<Body>,
    answer: impl Fn(Request<Body>) -> F,
) -> Response<Body> {
    // Only a follower keeps a copy of the request, because the response of the leader is final.
    let (mut request, copy) = match cluster.leads() {
        true => (request, None),
        false => match buffered(request, MESSAGE_BYTES_MAX).await {
            Ok(copy) => (copy.clone().map(Body::from), Some(copy)),
            Err(error) => return refuse(protocol, &error),
        },
    };
    let leased = (wish.reads == Reads::Linearizable).then(|| cluster.rounds.leased()).flatten();
    let has_data = match leased {
        Some(needed) => cluster.has_applied(needed).await,
        None => cluster.has_for(&wish).await,
    };
    if has_data.is_err() {
        return by_leader(cluster, protocol, request, answer).await;
    }
    let copy = copy.filter(|_| !cluster.leads());
    if copy.is_some() {
        request.extensions_mut().insert(Forwardable);
    }
    let replica = &cluster.database;
    let permit = replica.permit();
    let reads_before = replica.reads_as_leader();
    let response = answer(request).await;
    // The response may be for a moment that only the leader knows completely.
    if replica.reads_as_leader() != reads_before
        && let Err(error) = async { cluster.confirm(permit?).await }.await
    {
        return refuse(protocol, &error);
    }
    let is_final = Outcome::of(protocol, &response) == Outcome::Ok || cluster.leads();
    // Without a leader there is no better response.
    match copy.filter(|_| !is_final && members::leader(&cluster.node).is_some()) {
        Some(copy) => by_leader(cluster, protocol, copy.map(Body::from), answer).await,
        None => response,
    }
}

impl Cluster {
    /// The newest entry that this node has applied.
    pub fn applied(&self) -> u64 {
        self.database.status().applied
    }

    /// Whether this node leads.
    pub fn leads(&self) -> bool {
        self.database.leads()
    }

    /// Whether this node has a lease, with which it answers linearizable reads without a message.
    pub fn has_lease(&self) -> bool {
        self.rounds.leased().is_some()
    }

    /// Waits until this node has everything that was acknowledged before this call.
    pub async fn catch_up_with_leader(&self) -> Result<()> {
        self.has_for(&Wish::NEWEST).await
    }

    /// Waits until this node has the data that `consistency` needs.
    async fn has_for(&self, wish: &Wish) -> Result<()> {
        let mut needed = match wish.within {
            Some(within) => self.latest(within).await?,
            None => 0,
        };
        if wish.reads == Reads::Session {
            needed = needed.max(wish.seen);
        }
        self.has_applied(needed).await
    }

    /// Waits until this node has applied the entry `required_index`.
    async fn has_applied(&self, needed: u64) -> Result<()> {
        if self.applied() >= needed {
            return Ok(());
        }
        let mut applied = self.node.watch_apply_progress();
        let has_caught_up =
            applied.wait_until(move |entry| entry.is_some_and(|entry| entry.index >= needed));
        match timeout(CAUGHT_UP_WITHIN, has_caught_up).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Error::new(Code::Unavailable, "this node is behind the others")),
        }
    }

    /// The newest entry whose effects a client may have seen, as of some time within the last `staleness_max`.
    async fn latest(&self, within: Duration) -> Result<u64> {
        let latest = &self.latest;
        // A linearizable read needs a request that is sent after it began.
        if !within.is_zero()
            && let Some(entry) = latest.since(Instant::now().checked_sub(within))
        {
            return Ok(entry);
        }
        if self.leads() {
            let at = Instant::now();
            let entry = self.rounds.latest(None).await?;
            latest.note(at, entry);
            return Ok(entry);
        }
        let ask = || async {
            let at = Instant::now();
            let entry = self.way.latest(&mut *latest.leader.lock().await).await?;
            latest.note(at, entry);
            Ok::<u64, Error>(entry)
        };
        latest.round.result(ask).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_entry_serves_reads_that_allow_its_age() {
        let latest = Latest::default();
        let start = Instant::now();
        let after = |ms| Some(start + Duration::from_millis(ms));
        assert_eq!(latest.since(None), None);
        latest.note(start + Duration::from_millis(20), 7);
        assert_eq!(
            [after(10), after(20), after(21)].map(|it| latest.since(it)),
            [Some(7), Some(7), None]
        );
        // The response to an earlier request arrives later.
        latest.note(start, 5);
        assert_eq!(latest.since(None), Some(7));
    }
}
