//! Counts the requests of each token and collection, for the alert `unusual`. A request costs at most two lookups and
//! a few atomic additions. `jobs/unusual` takes the counts every five minutes.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use blockdb_unusual::{Activity, SUBJECTS_MAX, Subject};

use crate::requests::front::{Kind, Outcome};

/// The watched tokens, and as many new ones. An identity provider can have any number of users.
const TOKENS_MAX: usize = 2 * SUBJECTS_MAX;

/// The counts of one subject in the current step.
/// Requests add to them without a lock, and `take` resets one after the other.
#[derive(Debug, Default)]
struct Tally {
    /// The write requests that have succeeded.
    writes: AtomicU64,
    /// The read requests that have succeeded.
    reads: AtomicU64,
    /// The size of the responses.
    sent_bytes: AtomicU64,
    /// The requests that were refused, including those that have met a limit.
    refusals: AtomicU64,
    /// The total time until the responses of `writes` and `reads` began.
    timed_us: AtomicU64,
}

impl Tally {
    fn take(&self) -> Activity {
        let take = |count: &AtomicU64| count.swap(0, Relaxed);
        let writes = take(&self.writes);
        let reads = take(&self.reads);
        Activity {
            writes: Some(writes),
            reads: Some(reads),
            sent_bytes: Some(take(&self.sent_bytes)),
            refusals: Some(take(&self.refusals)),
            timed: writes + reads,
            timed_us: take(&self.timed_us),
        }
    }
}

/// The counters of tokens or of collections. The write lock is only needed to add or remove a name.
#[derive(Debug, Default)]
struct Tallies(RwLock<HashMap<String, Arc<Tally>>>);

impl Tallies {
    fn get(&self, name: &str) -> Option<Arc<Tally>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).get(name).cloned()
    }

    fn add(&self, name: &str) -> Option<Arc<Tally>> {
        let mut tallies = self.0.write().unwrap_or_else(PoisonError::into_inner);
        (tallies.len() < TOKENS_MAX).then(|| tallies.entry(name.to_owned()).or_default().clone())
    }

    fn take(&self, subject: fn(String) -> Subject) -> Vec<(Subject, Activity)> {
        let tallies = self.0.read().unwrap_or_else(PoisonError::into_inner);
        tallies.iter().map(|(name, tally)| (subject(name.clone()), tally.take())).collect()
    }

    fn set(&self, names: HashSet<&String>) {
        let mut tallies = self.0.write().unwrap_or_else(PoisonError::into_inner);
        // A request that still runs, such as a feed, keeps its counters.
        tallies.retain(|name, tally| names.contains(name) || Arc::strong_count(tally) > 1);
        for name in names {
            tallies.entry(name.clone()).or_default();
        }
    }
}

/// The counts of a server.
#[derive(Debug, Default)]
pub struct Traffic {
    /// The counters of each token.
    tokens: Tallies,
    /// Only the watched collections, because a request can contain any name.
    collections: Tallies,
    /// The counters of all requests without a valid token.
    anonymous: Arc<Tally>,
}

impl Traffic {
    /// Returns the counts since the last call.
    pub fn take(&self) -> Vec<(Subject, Activity)> {
        let mut all = self.tokens.take(Subject::Token);
        all.extend(self.collections.take(Subject::Collection));
        all.push((Subject::Anonymous, self.anonymous.take()));
        all
    }

    /// Counts for these subjects from now on, and for new tokens.
    pub fn count_for<'s>(&self, subjects: impl Iterator<Item = &'s Subject>) {
        let mut tokens = HashSet::new();
        let mut collections = HashSet::new();
        for subject in subjects {
            match subject {
                Subject::Token(name) => _ = tokens.insert(name),
                Subject::Collection(name) => _ = collections.insert(name),
                Subject::Anonymous => {}
            }
        }
        self.tokens.set(tokens);
        self.collections.set(collections);
    }
}

/// The subjects for which one request counts.
#[derive(Debug, Default)]
pub struct Account {
    caller: OnceLock<Option<Arc<Tally>>>,
    collection: OnceLock<Option<Arc<Tally>>>,
}

impl Account {
    /// Names the collection of the request. Only the first call has an effect.
    pub fn set_collection(&self, traffic: &Traffic, name: &str) {
        self.collection.get_or_init(|| traffic.collections.get(name));
    }

    /// Names the caller. `None` is a client without a valid token. Only the first call has an effect.
    pub fn set_caller(&self, traffic: &Traffic, name: Option<&str>) {
        self.caller.get_or_init(|| match name {
            Some(name) => traffic.tokens.get(name).or_else(|| traffic.tokens.add(name)),
            None => Some(traffic.anonymous.clone()),
        });
    }

    fn tallies(&self) -> impl Iterator<Item = &Arc<Tally>> {
        [self.caller.get(), self.collection.get()].into_iter().flatten().flatten()
    }

    /// Counts a request whose response begins after `elapsed`.
    pub fn count_request(&self, kind: Kind, outcome: Outcome, took: Duration) {
        self.count_outcome(outcome);
        for tally in self.tallies().filter(|_| outcome == Outcome::Ok) {
            match kind {
                Kind::Write => tally.writes.fetch_add(1, Relaxed),
                Kind::Read => tally.reads.fetch_add(1, Relaxed),
                Kind::Feed | Kind::Other => return,
            };
            tally.timed_us.fetch_add(took.as_micros() as u64, Relaxed);
        }
    }

    /// Counts a refusal, which can also be the end of a stream.
    pub fn count_outcome(&self, outcome: Outcome) {
        if matches!(outcome, Outcome::Refused | Outcome::Limited) {
            self.tallies().for_each(|tally| _ = tally.refusals.fetch_add(1, Relaxed));
        }
    }

    /// Counts a part of the response.
    pub fn count_sent(&self, bytes: usize) {
        self.tallies().for_each(|tally| _ = tally.sent_bytes.fetch_add(bytes as u64, Relaxed));
    }
}
