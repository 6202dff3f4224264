//! The state of each witness: the checkpoints that it has cosigned, the requests to it, and why it fails. The alert
//! and the metrics show it.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use blockdb::hosting::system::Backoff;
use blockdb::hosting::{CollectionId, Signed};
use blockdb::{Code, Error};
use blockdb_audit::cosigning::Address;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::jobs::standing::{Standing, overdue_s};

/// Time without a response that raises no alert.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The pauses of a witness that does not respond.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));
/// A witness that refuses a checkpoint is asked about it again after this time. Its operator may have added the log.
const AGAIN: Duration = Duration::from_secs(60);
/// Requests that a witness gets at the same time. Others wait, so a slow witness only delays its own signatures.
const REQUESTS_AT_ONCE: usize = 8;

/// A configured witness.
#[derive(Debug)]
pub struct Asked {
    /// Its address and its key.
    pub address: Address,
    /// Each request needs one permit.
    pub requests: Semaphore,
    /// Its counters and its backoff, with the progress for each log. The status has its own lock.
    pub standing: Standing<BTreeMap<CollectionId, Log>>,
}

/// How far the witness has cosigned the log of one collection.
#[derive(Debug, Default)]
pub struct Log {
    /// The last checkpoint that the witness has cosigned, as far as this is known.
    last: Option<Signed>,
    /// Whether a request is under way.
    is_asked: bool,
    failure: Option<Failure>,
}

/// Why the witness has not cosigned the newest checkpoint of a log.
#[derive(Debug)]
struct Failure {
    collection: String,
    why: String,
    /// The first failure since the last cosignature.
    since: Instant,
    /// The refused checkpoint, which is not sent again before this time. `None` if the witness cannot respond.
    refused: Option<(Signed, Instant)>,
    /// Whether an operator must act.
    is_final: bool,
    /// Whether the witness has cosigned another history of the log.
    is_other_history: bool,
}

/// A request to a witness about the log of a collection. The witness gets no other one about it until this is dropped.
#[derive(Debug)]
pub struct Request {
    /// The witness.
    pub witness: Arc<Asked>,
    id: CollectionId,
}

impl Drop for Request {
    fn drop(&mut self) {
        if let Some(log) = self.witness.logs().get_mut(&self.id) {
            log.is_asked = false;
        }
    }
}

impl Asked {
    /// A witness that was not asked yet.
    pub fn new(address: Address) -> Self {
        let requests = Semaphore::new(REQUESTS_AT_ONCE);
        Asked { address, requests, standing: Standing::default() }
    }

    fn logs(&self) -> MutexGuard<'_, BTreeMap<CollectionId, Log>> {
        self.standing.findings()
    }

    /// The name of the witness.
    pub fn name(&self) -> &str {
        self.address.key.name()
    }

    /// Whether to ask the witness now about the checkpoint `signed` of the collection `id`.
    pub fn is_due(&self, id: CollectionId, signed: Signed, now: Instant) -> bool {
        let is_due = |log: &Log| {
            let refused = log.failure.as_ref().and_then(|failure| failure.refused);
            let is_refused = refused.is_some_and(|(which, until)| which == signed && now < until);
            !log.is_asked && !is_refused && log.last != Some(signed)
        };
        !self.standing.is_paused(now) && self.logs().get(&id).is_none_or(is_due)
    }

    /// Whether a request about the collection `id` is under way.
    pub fn is_asked(&self, id: CollectionId) -> bool {
        self.logs().get(&id).is_some_and(|log| log.is_asked)
    }

    /// Whether the witness has cosigned the checkpoint `signed` of the collection `id`.
    pub fn has_cosigned(&self, id: CollectionId, signed: Signed) -> bool {
        self.logs().get(&id).is_some_and(|log| log.last == Some(signed))
    }

    /// The size of the last checkpoint of the collection `id` that it has cosigned, or 0 if this is not known.
    pub fn last_size(&self, id: CollectionId) -> u64 {
        self.logs().get(&id).and_then(|log| log.last).map_or(0, |last| last.size)
    }

    /// Begins a request about the collection `id`.
    pub fn begin(self: &Arc<Self>, id: CollectionId) -> Request {
        self.logs().entry(id).or_default().is_asked = true;
        Request { witness: self.clone(), id }
    }

    /// Records that the database has its cosignature of the checkpoint `signed`.
    pub fn note_stored(&self, id: CollectionId, signed: Signed) {
        let mut logs = self.logs();
        let log = logs.entry(id).or_default();
        log.failure = None;
        if log.last.is_none_or(|last| last.size <= signed.size) {
            log.last = Some(signed);
        }
    }

    /// Records that it has cosigned the checkpoint `signed` of the collection `id`.
    pub fn note_cosigned(&self, id: CollectionId, signed: Signed) {
        self.standing.count_success();
        self.note_stored(id, signed);
        self.standing.resume();
    }

    /// Records that it has not cosigned the checkpoint `signed` of the collection `id`, which is called `collection`.
    pub fn note_failure(
        &self,
        id: CollectionId,
        collection: &str,
        signed: Signed,
        error: &Error,
        now: Instant,
    ) {
        self.standing.count_failure();
        let is_silent = error.code() == Code::Unavailable;
        match is_silent {
            true => self.standing.pause(PAUSES, now),
            false => self.standing.resume(),
        }
        let mut logs = self.logs();
        let log = logs.entry(id).or_default();
        log.failure = Some(Failure {
            collection: collection.to_owned(),
            why: error.detail().to_owned(),
            since: log.failure.as_ref().map_or(now, |failure| failure.since),
            refused: (!is_silent).then(|| (signed, now + AGAIN)),
            is_final: !error.retryable(),
            is_other_history: error.code() == Code::IntegrityViolation,
        });
    }

    /// Forgets the logs of collections for which `is_live` returns false.
    pub fn retain(&self, is_live: impl Fn(CollectionId) -> bool) {
        self.logs().retain(|id, log| log.is_asked || is_live(*id));
    }

    /// A message for operators if the witness has cosigned another history of a log.
    pub fn other_history(&self) -> Option<String> {
        self.refusal(|failure| failure.is_other_history)
    }

    /// Names the first failure for which `is_meant` returns true, and counts the others.
    fn refusal(&self, is_meant: impl Fn(&Failure) -> bool) -> Option<String> {
        let logs = self.logs();
        let failures = logs.values().filter_map(|log| log.failure.as_ref());
        let mut refusals = failures.filter(|failure| is_meant(failure));
        let Failure { collection, why, .. } = refusals.next()?;
        let more = match refusals.count() {
            0 => String::new(),
            more => format!("; and {more} more collections"),
        };
        Some(format!("{} refuses {collection:?}: {why}{more}", self.name()))
    }

    /// A message for operators if the witness refuses a log, or has not cosigned a checkpoint for long.
    pub fn complaint(&self, now: Instant) -> Option<String> {
        if let Some(refusal) = self.refusal(|failure| failure.is_final) {
            return Some(refusal);
        }
        let logs = self.logs();
        let name = self.name();
        let failures = logs.values().filter_map(|log| log.failure.as_ref());
        let Failure { collection, why, since, .. } = failures.min_by_key(|one| one.since)?;
        let seconds = overdue_s(*since, now, SILENCE_MAX)?;
        Some(format!("{name} has not cosigned {collection:?} for {seconds} s: {why}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WITNESS: &str = "http://127.0.0.1:1 \
        witness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X";
    const ORDERS: CollectionId = CollectionId([1; 16]);
    const EVENTS: CollectionId = CollectionId([2; 16]);

    fn signed(size: u64) -> Signed {
        Signed { size, root: [size as u8; 32] }
    }

    #[test]
    fn a_witness_that_does_not_answer_is_asked_less_often_and_named_after_a_while() {
        let asked = Asked::new(Address::parse(WITNESS).unwrap());
        let begin = Instant::now();
        let silent = Error::new(Code::Unavailable, "no answer");
        let mut now = begin;
        for pause_s in [2, 4, 8, 16, 32, 60, 60] {
            asked.note_failure(ORDERS, "orders", signed(5), &silent, now);
            asked.note_failure(EVENTS, "events", signed(5), &silent, now);
            let pause = Duration::from_secs(pause_s);
            assert!(!asked.is_due(ORDERS, signed(5), now + pause - Duration::from_millis(1)));
            assert!(asked.is_due(ORDERS, signed(5), now + pause), "{pause_s}");
            now += pause;
        }
        assert_eq!(asked.complaint(begin + SILENCE_MAX), None);
        let complaint = asked.complaint(begin + Duration::from_secs(31)).unwrap();
        assert!(
            complaint.contains("has not cosigned \"orders\" for 31 s: no answer"),
            "{complaint}"
        );
        asked.note_cosigned(ORDERS, signed(5));
        assert!(!asked.standing.is_paused(begin));
        // It answers, but it still fails for one log.
        assert!(asked.complaint(now).unwrap().contains("\"events\""));
        asked.note_cosigned(EVENTS, signed(5));
        assert_eq!(asked.complaint(now), None);
        assert_eq!((asked.standing.successes(), asked.standing.failures()), (2, 14));
    }

    #[test]
    fn a_refusal_is_named_at_once_until_the_log_is_accepted_or_dropped() {
        let asked = Asked::new(Address::parse(WITNESS).unwrap());
        let now = Instant::now();
        let refusal = Error::new(Code::PermissionDenied, "unknown log");
        asked.note_failure(ORDERS, "orders", signed(5), &refusal, now);
        asked.note_failure(EVENTS, "events", signed(5), &refusal, now);
        let complaint = asked.complaint(now).unwrap();
        assert!(complaint.contains("\"orders\": unknown log; and 1 more"), "{complaint}");
        assert!(!asked.is_due(ORDERS, signed(5), now), "the same checkpoint");
        assert!(
            asked.is_due(ORDERS, signed(5), now + AGAIN) && asked.is_due(ORDERS, signed(6), now)
        );
        asked.note_cosigned(EVENTS, signed(5));
        assert!(asked.complaint(now).unwrap().contains("\"orders\""));
        asked.retain(|id| id != ORDERS);
        assert_eq!(asked.complaint(now), None);
    }

    #[test]
    fn a_witness_gets_one_request_about_a_log_at_a_time() {
        let asked = Arc::new(Asked::new(Address::parse(WITNESS).unwrap()));
        let now = Instant::now();
        let request = asked.begin(ORDERS);
        assert!(!asked.is_due(ORDERS, signed(6), now) && asked.is_due(EVENTS, signed(6), now));
        asked.note_cosigned(ORDERS, signed(5));
        drop(request);
        assert!(!asked.is_due(ORDERS, signed(5), now) && asked.is_due(ORDERS, signed(6), now));
        // A response about an earlier checkpoint changes nothing.
        asked.note_cosigned(ORDERS, signed(4));
        assert_eq!(asked.last_size(ORDERS), 5);
    }
}
