//! The state of each witness: the checkpoints that it has cosigned, the requests to it, and why it fails. The alert
//! and the metrics show it.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use blockdb::api::operation::witnesses::WitnessRefusal;
use blockdb::unstable::system::Backoff;
use blockdb::unstable::{CollectionId, TreeHead};
use blockdb::{Code, Error};
use blockdb_audit::cosigning::WitnessAddress;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::jobs::status::{ExternalServiceStatus, seconds_if_overdue};

/// Time without a response that raises no alert.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The pauses of a witness that does not respond.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));
/// A witness that refuses a checkpoint is asked about it again after this time. Its operator may have added the log.
const REFUSAL_RETRY_DELAY: Duration = Duration::from_secs(60);
/// Requests that a witness gets at the same time. Others wait, so a slow witness only delays its own signatures.
const CONCURRENT_REQUESTS_MAX: usize = 8;

/// A configured witness.
#[derive(Debug)]
pub struct WitnessStatus {
    /// Its address and its key.
    pub address: WitnessAddress,
    /// Each request needs one permit.
    pub permits: Semaphore,
    /// Its counters and its backoff, with the progress for each log. The status has its own lock.
    pub status: ExternalServiceStatus<BTreeMap<CollectionId, CosignProgress>>,
}

/// How far the witness has cosigned the log of one collection.
#[derive(Debug, Default)]
pub struct CosignProgress {
    /// The last checkpoint that the witness has cosigned, as far as this is known.
    last_cosigned: Option<TreeHead>,
    /// Whether the witness has to sign that checkpoint again.
    is_expired: bool,
    /// Whether a request is under way.
    is_in_flight: bool,
    failure: Option<CosignFailure>,
}

impl CosignProgress {
    fn has_cosigned(&self, head: TreeHead) -> bool {
        self.last_cosigned == Some(head) && !self.is_expired
    }
}

/// Why the witness has not cosigned the newest checkpoint of a log.
#[derive(Debug)]
struct CosignFailure {
    collection: String,
    reason: String,
    /// The first failure since the last cosignature.
    since: Instant,
    /// The refused checkpoint, which is not sent again before this time. `None` if the witness cannot respond.
    refused_checkpoint: Option<(TreeHead, Instant)>,
    /// Whether an operator must act.
    is_permanent: bool,
    /// Whether the witness has cosigned another history of the log.
    is_fork: bool,
}

/// A request to a witness about the log of a collection. The witness gets no other one about it until this is dropped.
#[derive(Debug)]
pub struct CosignGuard {
    /// The witness.
    pub witness: Arc<WitnessStatus>,
    id: CollectionId,
}

impl Drop for CosignGuard {
    fn drop(&mut self) {
        if let Some(log) = self.witness.lock_log_progress().get_mut(&self.id) {
            log.is_in_flight = false;
        }
    }
}

impl WitnessStatus {
    /// A witness that was not asked yet.
    pub fn new(address: WitnessAddress) -> Self {
        let permits = Semaphore::new(CONCURRENT_REQUESTS_MAX);
        WitnessStatus { address, permits, status: ExternalServiceStatus::default() }
    }

    fn lock_log_progress(&self) -> MutexGuard<'_, BTreeMap<CollectionId, CosignProgress>> {
        self.status.lock_progress()
    }

    /// The name of the witness.
    pub fn name(&self) -> &str {
        self.address.key.name()
    }

    /// Whether to ask the witness now about the checkpoint `head` of the collection `id`.
    pub fn should_ask_now(&self, id: CollectionId, head: TreeHead, now: Instant) -> bool {
        let is_due = |log: &CosignProgress| {
            let refused = log.failure.as_ref().and_then(|failure| failure.refused_checkpoint);
            let is_refused =
                refused.is_some_and(|(refused_head, until)| refused_head == head && now < until);
            !log.is_in_flight && !is_refused && !log.has_cosigned(head)
        };
        !self.status.is_backing_off(now) && self.lock_log_progress().get(&id).is_none_or(is_due)
    }

    /// Whether a request about the collection `id` is under way.
    pub fn is_in_flight(&self, id: CollectionId) -> bool {
        self.lock_log_progress().get(&id).is_some_and(|log| log.is_in_flight)
    }

    /// Whether the witness has cosigned the checkpoint `head` of the collection `id`.
    pub fn has_cosigned(&self, id: CollectionId, head: TreeHead) -> bool {
        self.lock_log_progress().get(&id).is_some_and(|log| log.has_cosigned(head))
    }

    /// Makes the witness sign the log of the collection `id` again, also if the log has not grown.
    pub fn expire_cosignature(&self, id: CollectionId) {
        self.lock_log_progress().entry(id).or_default().is_expired = true;
    }

    /// The size of the last checkpoint of the collection `id` that it has cosigned, or 0 if this is not known.
    pub fn last_cosigned_size(&self, id: CollectionId) -> u64 {
        self.lock_log_progress()
            .get(&id)
            .and_then(|log| log.last_cosigned)
            .map_or(0, |last| last.size)
    }

    /// Begins a request about the collection `id`.
    pub fn begin_request(self: &Arc<Self>, id: CollectionId) -> CosignGuard {
        self.lock_log_progress().entry(id).or_default().is_in_flight = true;
        CosignGuard { witness: self.clone(), id }
    }

    /// Records that the database has its cosignature of the checkpoint `head`.
    pub fn record_cosignature_stored(&self, id: CollectionId, head: TreeHead) {
        let mut logs = self.lock_log_progress();
        let log = logs.entry(id).or_default();
        log.failure = None;
        log.is_expired = false;
        if log.last_cosigned.is_none_or(|last| last.size <= head.size) {
            log.last_cosigned = Some(head);
        }
    }

    /// Records that it has cosigned the checkpoint `head` of the collection `id`.
    pub fn record_cosigned(&self, id: CollectionId, head: TreeHead) {
        self.status.count_success();
        self.record_cosignature_stored(id, head);
        self.status.clear_backoff();
    }

    /// Records that it has not cosigned the checkpoint `head` of the collection `id`, which is called `collection`.
    pub fn record_failure(
        &self,
        id: CollectionId,
        collection: &str,
        head: TreeHead,
        error: &Error,
        now: Instant,
    ) {
        self.status.count_failure();
        let is_unreachable = error.code() == Code::Unavailable;
        match is_unreachable {
            true => self.status.start_backoff(RETRY_BACKOFF, now),
            false => self.status.clear_backoff(),
        }
        let mut logs = self.lock_log_progress();
        let log = logs.entry(id).or_default();
        log.failure = Some(CosignFailure {
            collection: collection.to_owned(),
            reason: error.detail().to_owned(),
            since: log.failure.as_ref().map_or(now, |failure| failure.since),
            refused_checkpoint: (!is_unreachable).then(|| (head, now + REFUSAL_RETRY_DELAY)),
            is_permanent: !error.code().retryable(),
            is_fork: error.code() == Code::IntegrityViolation,
        });
    }

    /// Forgets the logs of collections for which `is_live` returns false.
    pub fn retain_logs(&self, is_live: impl Fn(CollectionId) -> bool) {
        self.lock_log_progress().retain(|id, log| log.is_in_flight || is_live(*id));
    }

    /// The logs that the witness refuses until an operator acts.
    pub fn refusals(&self) -> Vec<(CollectionId, WitnessRefusal)> {
        let logs = self.lock_log_progress();
        let refusals = logs.iter().filter_map(|(id, log)| {
            let failure = log.failure.as_ref().filter(|failure| failure.is_permanent)?;
            let refusal = WitnessRefusal {
                witness: self.name().to_owned(),
                is_other_history: failure.is_fork,
                detail: failure.reason.clone(),
            };
            Some((*id, refusal))
        });
        refusals.collect()
    }

    /// A message for operators if the witness has cosigned another history of a log.
    pub fn fork_report(&self) -> Option<String> {
        self.describe_refusals(|failure| failure.is_fork)
    }

    /// Names the first failure for which `predicate` returns true, and counts the others.
    fn describe_refusals(&self, predicate: impl Fn(&CosignFailure) -> bool) -> Option<String> {
        let logs = self.lock_log_progress();
        let failures = logs.values().filter_map(|log| log.failure.as_ref());
        let mut refusals = failures.filter(|failure| predicate(failure));
        let CosignFailure { collection, reason, .. } = refusals.next()?;
        let more = match refusals.count() {
            0 => String::new(),
            more => format!("; and {more} more collections"),
        };
        Some(format!("{} refuses {collection:?}: {reason}{more}", self.name()))
    }

    /// A message for operators if the witness refuses a log, or has not cosigned a checkpoint for long.
    pub fn alert_message(&self, now: Instant) -> Option<String> {
        if let Some(refusal) = self.describe_refusals(|failure| failure.is_permanent) {
            return Some(refusal);
        }
        let logs = self.lock_log_progress();
        let name = self.name();
        let failures = logs.values().filter_map(|log| log.failure.as_ref());
        let CosignFailure { collection, reason, since, .. } =
            failures.min_by_key(|failure| failure.since)?;
        let seconds = seconds_if_overdue(*since, now, SILENCE_MAX)?;
        Some(format!("{name} has not cosigned {collection:?} for {seconds} s: {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WITNESS: &str = "http://127.0.0.1:1 \
        witness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X";
    const ORDERS: CollectionId = CollectionId([1; 16]);
    const EVENTS: CollectionId = CollectionId([2; 16]);

    fn tree_head(size: u64) -> TreeHead {
        TreeHead { size, root: [size as u8; 32] }
    }

    #[test]
    fn a_witness_that_does_not_answer_is_asked_less_often_and_named_after_a_while() {
        let witness = WitnessStatus::new(WitnessAddress::parse(WITNESS).unwrap());
        let started_at = Instant::now();
        let unreachable_error = Error::new(Code::Unavailable, "no answer");
        let mut now = started_at;
        for pause_s in [2, 4, 8, 16, 32, 60, 60] {
            witness.record_failure(ORDERS, "orders", tree_head(5), &unreachable_error, now);
            witness.record_failure(EVENTS, "events", tree_head(5), &unreachable_error, now);
            let pause = Duration::from_secs(pause_s);
            assert!(!witness.should_ask_now(
                ORDERS,
                tree_head(5),
                now + pause - Duration::from_millis(1)
            ));
            assert!(witness.should_ask_now(ORDERS, tree_head(5), now + pause), "{pause_s}");
            now += pause;
        }
        assert_eq!(witness.alert_message(started_at + SILENCE_MAX), None);
        let alert = witness.alert_message(started_at + Duration::from_secs(31)).unwrap();
        assert!(alert.contains("has not cosigned \"orders\" for 31 s: no answer"), "{alert}");
        witness.record_cosigned(ORDERS, tree_head(5));
        assert!(!witness.status.is_backing_off(started_at));
        // It answers, but it still fails for one log.
        assert!(witness.alert_message(now).unwrap().contains("\"events\""));
        witness.record_cosigned(EVENTS, tree_head(5));
        assert_eq!(witness.alert_message(now), None);
        assert_eq!((witness.status.success_count(), witness.status.failure_count()), (2, 14));
    }

    #[test]
    fn a_refusal_is_named_at_once_until_the_log_is_accepted_or_dropped() {
        let witness = WitnessStatus::new(WitnessAddress::parse(WITNESS).unwrap());
        let now = Instant::now();
        let refusal = Error::new(Code::PermissionDenied, "unknown log");
        witness.record_failure(ORDERS, "orders", tree_head(5), &refusal, now);
        witness.record_failure(EVENTS, "events", tree_head(5), &refusal, now);
        let alert = witness.alert_message(now).unwrap();
        assert!(alert.contains("\"orders\": unknown log; and 1 more"), "{alert}");
        assert!(!witness.should_ask_now(ORDERS, tree_head(5), now), "the same checkpoint");
        assert!(
            witness.should_ask_now(ORDERS, tree_head(5), now + REFUSAL_RETRY_DELAY)
                && witness.should_ask_now(ORDERS, tree_head(6), now)
        );
        witness.record_cosigned(EVENTS, tree_head(5));
        assert!(witness.alert_message(now).unwrap().contains("\"orders\""));
        witness.retain_logs(|id| id != ORDERS);
        assert_eq!(witness.alert_message(now), None);
    }

    #[test]
    fn a_witness_gets_one_request_about_a_log_at_a_time() {
        let witness = Arc::new(WitnessStatus::new(WitnessAddress::parse(WITNESS).unwrap()));
        let now = Instant::now();
        let request = witness.begin_request(ORDERS);
        assert!(
            !witness.should_ask_now(ORDERS, tree_head(6), now)
                && witness.should_ask_now(EVENTS, tree_head(6), now)
        );
        witness.record_cosigned(ORDERS, tree_head(5));
        drop(request);
        assert!(
            !witness.should_ask_now(ORDERS, tree_head(5), now)
                && witness.should_ask_now(ORDERS, tree_head(6), now)
        );
        // A response about an earlier checkpoint changes nothing.
        witness.record_cosigned(ORDERS, tree_head(4));
        assert_eq!(witness.last_cosigned_size(ORDERS), 5);
    }
}
