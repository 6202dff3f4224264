//! Counts the requests of each token and collection, for the alert `unusual`. A *subject* is a token, a
//! collection, or all clients without a token. A request costs two lookups at most, and a few atomic adds.
//! The add-on for unusual activity takes the counts every five minutes.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use crate::requests::middleware::{RequestKind, RequestOutcome};

/// The watched tokens, and as many new ones. An identity provider can have any number of users.
pub const TOKENS_MAX: usize = 1000;

/// The counts of one subject in one period.
#[derive(Clone, Copy, Debug)]
pub struct RequestCounts {
    /// The write requests that have succeeded.
    pub writes: u64,
    /// The read requests that have succeeded.
    pub reads: u64,
    /// The size of the responses.
    pub sent_bytes: u64,
    /// The requests that were refused, including those that have met a limit.
    pub refusals: u64,
    /// The total time until the responses of `writes` and `reads` began.
    pub latency_total_us: u64,
}

/// The counts of all subjects in one period.
#[derive(Debug)]
pub struct Traffic {
    /// By the name of the token.
    pub tokens: HashMap<String, RequestCounts>,
    /// By the name of the collection.
    pub collections: HashMap<String, RequestCounts>,
    /// The requests without a valid token.
    pub anonymous: RequestCounts,
}

/// The [`RequestCounts`] since they were last taken. Requests add to them without a lock, and `take` resets one after the other.
#[derive(Debug, Default)]
struct SubjectCounters {
    writes: AtomicU64,
    reads: AtomicU64,
    sent_bytes: AtomicU64,
    refusals: AtomicU64,
    latency_total_us: AtomicU64,
}

impl SubjectCounters {
    fn take(&self) -> RequestCounts {
        let take = |count: &AtomicU64| count.swap(0, Relaxed);
        RequestCounts {
            writes: take(&self.writes),
            reads: take(&self.reads),
            sent_bytes: take(&self.sent_bytes),
            refusals: take(&self.refusals),
            latency_total_us: take(&self.latency_total_us),
        }
    }
}

/// The counters of tokens or of collections. The write lock is only needed to add or remove a name.
#[derive(Debug, Default)]
struct CountersByName(RwLock<HashMap<String, Arc<SubjectCounters>>>);

impl CountersByName {
    fn get(&self, name: &str) -> Option<Arc<SubjectCounters>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).get(name).cloned()
    }

    fn add(&self, name: &str) -> Option<Arc<SubjectCounters>> {
        let mut by_name = self.0.write().unwrap_or_else(PoisonError::into_inner);
        (by_name.len() < TOKENS_MAX).then(|| by_name.entry(name.to_owned()).or_default().clone())
    }

    fn take(&self) -> HashMap<String, RequestCounts> {
        let by_name = self.0.read().unwrap_or_else(PoisonError::into_inner);
        by_name.iter().map(|(name, counters)| (name.clone(), counters.take())).collect()
    }

    fn set_names(&self, names: HashSet<&String>) {
        let mut by_name = self.0.write().unwrap_or_else(PoisonError::into_inner);
        // A request that still runs, such as a feed, keeps its counters.
        by_name.retain(|name, counters| names.contains(name) || Arc::strong_count(counters) > 1);
        for name in names {
            by_name.entry(name.clone()).or_default();
        }
    }
}

/// The counts of a server.
#[derive(Debug, Default)]
pub struct TrafficCounters {
    /// The counters of each token.
    tokens: CountersByName,
    /// Only the watched collections, because a request can contain any name.
    collections: CountersByName,
    /// The counters of all requests without a valid token.
    anonymous: Arc<SubjectCounters>,
}

impl TrafficCounters {
    /// Returns the counts since the last call.
    pub fn take(&self) -> Traffic {
        Traffic {
            tokens: self.tokens.take(),
            collections: self.collections.take(),
            anonymous: self.anonymous.take(),
        }
    }

    /// Counts for these subjects from now on, and for new tokens.
    pub fn set_watched(&self, tokens: HashSet<&String>, collections: HashSet<&String>) {
        self.tokens.set_names(tokens);
        self.collections.set_names(collections);
    }
}

/// The subjects for which one request counts.
#[derive(Debug, Default)]
pub struct RequestSubjects {
    caller: OnceLock<Option<Arc<SubjectCounters>>>,
    collection: OnceLock<Option<Arc<SubjectCounters>>>,
}

impl RequestSubjects {
    /// Names the collection of the request. Only the first call has an effect.
    pub fn set_collection(&self, traffic: &TrafficCounters, name: &str) {
        self.collection.get_or_init(|| traffic.collections.get(name));
    }

    /// Names the caller. `None` is a client without a valid token. Only the first call has an effect.
    pub fn set_caller(&self, traffic: &TrafficCounters, name: Option<&str>) {
        self.caller.get_or_init(|| match name {
            Some(name) => traffic.tokens.get(name).or_else(|| traffic.tokens.add(name)),
            None => Some(traffic.anonymous.clone()),
        });
    }

    fn counters(&self) -> impl Iterator<Item = &Arc<SubjectCounters>> {
        [self.caller.get(), self.collection.get()].into_iter().flatten().flatten()
    }

    /// Counts a request whose response begins after `elapsed`.
    pub fn count_request(&self, kind: RequestKind, outcome: RequestOutcome, elapsed: Duration) {
        self.count_if_refused(outcome);
        for counters in self.counters().filter(|_| outcome == RequestOutcome::Ok) {
            match kind {
                RequestKind::Write => counters.writes.fetch_add(1, Relaxed),
                RequestKind::Read => counters.reads.fetch_add(1, Relaxed),
                RequestKind::Feed | RequestKind::Other => return,
            };
            counters.latency_total_us.fetch_add(elapsed.as_micros() as u64, Relaxed);
        }
    }

    /// Counts a refusal, which can also be the end of a stream.
    pub fn count_if_refused(&self, outcome: RequestOutcome) {
        if matches!(outcome, RequestOutcome::Refused | RequestOutcome::RateLimited) {
            self.counters().for_each(|counters| _ = counters.refusals.fetch_add(1, Relaxed));
        }
    }

    /// Counts a part of the response.
    pub fn count_sent_bytes(&self, bytes: usize) {
        self.counters()
            .for_each(|counters| _ = counters.sent_bytes.fetch_add(bytes as u64, Relaxed));
    }
}
