//! Counts the requests of each token and collection, for the alert `unusual`. A *subject* is a token, a
//! collection, or all clients without a token. A request costs two lookups at most, and a few atomic adds.
//! `jobs/anomalies` takes the counts every five minutes.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use blockdb_unusual::{Activity, ActivitySubject, SUBJECTS_MAX};

use crate::requests::middleware::{RequestKind, RequestOutcome};

/// The watched tokens, and as many new ones. An identity provider can have any number of users.
const TOKENS_MAX: usize = 2 * SUBJECTS_MAX;

/// The counts of one subject since they were last taken.
/// Requests add to them without a lock, and `take_activity` resets one after the other.
#[derive(Debug, Default)]
struct SubjectCounters {
    /// The write requests that have succeeded.
    writes: AtomicU64,
    /// The read requests that have succeeded.
    reads: AtomicU64,
    /// The size of the responses.
    sent_bytes: AtomicU64,
    /// The requests that were refused, including those that have met a limit.
    refusals: AtomicU64,
    /// The total time until the responses of `writes` and `reads` began.
    latency_total_us: AtomicU64,
}

impl SubjectCounters {
    fn take_activity(&self) -> Activity {
        let take = |count: &AtomicU64| count.swap(0, Relaxed);
        let writes = take(&self.writes);
        let reads = take(&self.reads);
        Activity {
            writes: Some(writes),
            reads: Some(reads),
            sent_bytes: Some(take(&self.sent_bytes)),
            refusals: Some(take(&self.refusals)),
            timed_requests: writes + reads,
            total_latency_us: take(&self.latency_total_us),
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

    fn take_activities(
        &self,
        to_subject: fn(String) -> ActivitySubject,
    ) -> Vec<(ActivitySubject, Activity)> {
        let by_name = self.0.read().unwrap_or_else(PoisonError::into_inner);
        by_name
            .iter()
            .map(|(name, counters)| (to_subject(name.clone()), counters.take_activity()))
            .collect()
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
    pub fn take_activities(&self) -> Vec<(ActivitySubject, Activity)> {
        let mut activities = self.tokens.take_activities(ActivitySubject::Token);
        activities.extend(self.collections.take_activities(ActivitySubject::Collection));
        activities.push((ActivitySubject::Anonymous, self.anonymous.take_activity()));
        activities
    }

    /// Counts for these subjects from now on, and for new tokens.
    pub fn set_watched_subjects<'s>(&self, subjects: impl Iterator<Item = &'s ActivitySubject>) {
        let mut tokens = HashSet::new();
        let mut collections = HashSet::new();
        for subject in subjects {
            match subject {
                ActivitySubject::Token(name) => _ = tokens.insert(name),
                ActivitySubject::Collection(name) => _ = collections.insert(name),
                ActivitySubject::Anonymous => {}
            }
        }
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
