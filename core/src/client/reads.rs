//! Read consistency: how fresh the data of a client's reads must be, and which nodes of a cluster serve them.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};

use crate::error::{Error, Result};
use crate::host::locks::Mutex;
use crate::text::duration::{self, MILLISECONDS, SECONDS};

/// The header with the [`Reads`] of a request. Any node may serve a read that has it.
pub const READS_HEADER: &str = "blockdb-reads";
/// The value of that header for reads that may return old data.
pub const LOCAL_READS_VALUE: &str = "local";
/// The header with a position in the cluster's log. In a response, the node has applied the log up to this
/// position. In a request, it is the newest position that the client has received.
pub const SEEN_POSITION_HEADER: &str = "blockdb-seen";
/// The header with the address of the leader, in responses that another node forwarded from it.
pub const LEADER_ADDRESS_HEADER: &str = "blockdb-leader";
/// The header of a response with the group of its collection, if the cluster has several groups.
pub const GROUP_HEADER: &str = "blockdb-group";
/// Replaces [`LEADER_ADDRESS_HEADER`] in such a response: the address of the leader of this group.
pub const GROUP_LEADER_HEADER: &str = "blockdb-group-leader";
/// After a failure, a node gets no reads for this time.
const FAILURE_COOLDOWN: Duration = Duration::from_secs(5);

/// How new the data must be that a node of a cluster returns.
///
/// ```
/// use std::time::Duration;
/// use blockdb::Reads;
/// assert_eq!("5s".parse::<Reads>()?, Reads::Within(Duration::from_secs(5)));
/// assert_eq!("session".parse::<Reads>()?, Reads::Session);
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reads {
    /// A read sees every write that was acknowledged before it began.
    Linearizable,
    /// A read sees everything that the same client has written or read before, except for events of feeds.
    Session,
    /// A read may miss writes that were committed within this time before it.
    Within(Duration),
    /// A read returns the data that the node has.
    Local,
}

impl fmt::Display for Reads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reads::Linearizable => f.write_str("linearizable"),
            Reads::Session => f.write_str("session"),
            Reads::Within(time) => write!(f, "{}ms", time.as_millis()),
            Reads::Local => f.write_str(LOCAL_READS_VALUE),
        }
    }
}

impl FromStr for Reads {
    type Err = Error;

    fn from_str(text: &str) -> Result<Reads> {
        let parsed = match text {
            "linearizable" => Some(Reads::Linearizable),
            "session" => Some(Reads::Session),
            LOCAL_READS_VALUE => Some(Reads::Local),
            // The header has the time in milliseconds.
            _ => duration::parse_duration(text, &[MILLISECONDS, SECONDS])
                .filter(|time| u64::try_from(time.as_millis()).is_ok())
                .map(Reads::Within),
        };
        parsed.ok_or_else(|| {
            Error::invalid(format!(
                "reads is {text:?}; use \"linearizable\", \"session\", \"local\", or a time such as \"5s\" or \"500ms\""
            ))
        })
    }
}

/// The headers of reads that any node may serve.
#[derive(Clone, Debug)]
pub(super) struct ReadHeaders {
    /// The value of the header `READS_HEADER`.
    consistency: MetadataValue<Ascii>,
    /// The log position in `ReadBalancer::seen_position`. It is only read here.
    seen_position: Arc<AtomicU64>,
}

impl ReadHeaders {
    pub fn add_to(&self, headers: &mut MetadataMap) {
        headers.insert(READS_HEADER, self.consistency.clone());
        headers.insert(SEEN_POSITION_HEADER, self.seen_position.load(Ordering::Acquire).into());
    }
}

/// Distributes the reads of a client over the nodes.
#[derive(Debug)]
pub(super) struct ReadBalancer {
    /// The newest position in the cluster's log that this client has received.
    seen_position: Arc<AtomicU64>,
    /// The round-robin counter that chooses the node for the next read.
    round_robin_counter: AtomicUsize,
    /// Host and port of each node.
    addresses: Vec<String>,
    /// When each node last failed.
    failed_at: Mutex<Vec<Option<Instant>>>,
}

impl ReadBalancer {
    /// Creates the distribution over the nodes at `urls`, which are separated by commas.
    pub fn new(urls: &str) -> Self {
        let address = |url: &str| {
            let address = url.trim().split_once("://").map_or(url, |(_, rest)| rest);
            address.split('/').next().unwrap_or_default().to_owned()
        };
        let addresses: Vec<String> = urls.split(',').map(address).collect();
        let failed_at = Mutex::new(vec![None; addresses.len()]);
        ReadBalancer {
            seen_position: Arc::default(),
            round_robin_counter: AtomicUsize::new(0),
            addresses,
            failed_at,
        }
    }

    /// Returns the headers for reads that ask for `consistency`.
    pub fn read_headers(&self, consistency: Reads) -> Result<ReadHeaders> {
        let consistency = consistency.to_string().parse();
        let consistency =
            consistency.map_err(|_| Error::invalid("reads cannot be sent as a header"))?;
        Ok(ReadHeaders { consistency, seen_position: self.seen_position.clone() })
    }

    /// Stores the log position from the headers of a response, if it is the newest.
    pub fn record_position(&self, headers: &MetadataMap) {
        if let Some(position) =
            headers.get(SEEN_POSITION_HEADER).and_then(|value| value.to_str().ok()?.parse().ok())
        {
            self.seen_position.fetch_max(position, Ordering::AcqRel);
        }
    }

    /// Returns the index of the node whose address is in the header `name`. `None` if the user has not given this address.
    pub fn node_from_header(&self, headers: &MetadataMap, name: &str) -> Option<usize> {
        let address = headers.get(name)?.to_str().ok()?;
        self.addresses.iter().position(|it| it == address)
    }

    /// Returns the next node in turn. Nodes that failed recently are skipped, unless all did.
    pub fn next_node(&self, now: Instant) -> usize {
        let failure_times = self.failed_at.lock();
        let first = self.round_robin_counter.fetch_add(1, Ordering::Relaxed);
        let round_robin = (0..failure_times.len()).map(|step| (first + step) % failure_times.len());
        let is_healthy = |node: &usize| {
            failure_times[*node].is_none_or(|failed_at| now >= failed_at + FAILURE_COOLDOWN)
        };
        round_robin.clone().find(is_healthy).unwrap_or(first % failure_times.len())
    }

    /// Records that a node failed, so that it is skipped for a while.
    pub fn mark_failed(&self, node: usize, now: Instant) {
        self.failed_at.lock()[node] = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_modes_round_trip_as_text() {
        let times = [0, 1, 1500, 60_000].map(|ms| Reads::Within(Duration::from_millis(ms)));
        let named_modes = [Reads::Linearizable, Reads::Session, Reads::Local];
        for reads in times.into_iter().chain(named_modes) {
            assert_eq!(reads.to_string().parse::<Reads>().unwrap(), reads);
        }
        for invalid_text in ["", "s", "ms", "5", "-1s", "5 s", "Session", "99999999999999999999s"] {
            assert!(invalid_text.parse::<Reads>().is_err(), "{invalid_text}");
        }
    }

    #[test]
    fn only_addresses_that_the_user_has_given_are_followed() {
        let balancer = ReadBalancer::new("http://a:1,http://b:1");
        for (address, node) in [("b:1", Some(1)), ("b:2", None), ("c:1", None)] {
            let mut headers = MetadataMap::new();
            headers.insert(GROUP_LEADER_HEADER, MetadataValue::from_static(address));
            assert_eq!(balancer.node_from_header(&headers, GROUP_LEADER_HEADER), node);
        }
    }

    #[test]
    fn nodes_take_turns_and_failed_ones_are_left_out() {
        let balancer = ReadBalancer::new("http://a,http://b,http://c");
        let now = Instant::now();
        assert_eq!([0; 4].map(|_| balancer.next_node(now)), [0, 1, 2, 0]);
        balancer.mark_failed(1, now);
        assert_eq!([0; 3].map(|_| balancer.next_node(now)), [2, 2, 0]);
        assert_eq!([0; 3].map(|_| balancer.next_node(now + FAILURE_COOLDOWN)), [1, 2, 0]);
        (0..3).for_each(|node| balancer.mark_failed(node, now));
        assert!(balancer.next_node(now) < 3);
    }
}
