//! When checkpoints were published, for the alert and the metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use blockdb::unstable::CollectionId;
use blockdb::{Code, Error, Timestamp};
use tokio::time::Instant;

use crate::jobs::status::{ExternalServiceStatus, seconds_if_overdue};

/// Time without success that raises no alert.
const OUTAGE_TOLERANCE: Duration = Duration::from_secs(60);

/// The destination for copies, and the results so far. The mutex of [`ExternalServiceStatus`] guards it.
#[derive(Debug, Default)]
pub struct PublishProgress {
    /// When the last copy was stored, in microseconds since 1970; 0 if there was none since the start.
    last_published_us: i64,
    /// The size and the time of the last copy of each collection.
    last_size_and_time_by_collection: BTreeMap<CollectionId, (u64, i64)>,
    /// The address of the destination; `None` if nothing is published.
    destination: Option<String>,
    /// Since when a checkpoint waits for its copy.
    waiting_since: Option<Instant>,
    /// The last failure.
    last_error_detail: String,
    /// Collections of which the destination has another history, and the error. They remain, because later checkpoints
    /// can have sizes that the destination does not have yet, so that their copies succeed.
    fork_errors_by_collection: BTreeMap<String, String>,
}

impl ExternalServiceStatus<PublishProgress> {
    /// Whether checkpoints are published.
    pub fn is_enabled(&self) -> bool {
        self.lock_progress().destination.is_some()
    }

    /// The address of the destination; `None` if nothing is published.
    pub fn destination(&self) -> Option<String> {
        self.lock_progress().destination.clone()
    }

    /// When the last copy was stored, in microseconds since 1970; 0 if there was none since the start.
    pub fn last_published_us(&self) -> i64 {
        self.lock_progress().last_published_us
    }

    /// Resets the progress for another destination.
    pub fn reset_destination(&self, destination: Option<String>) {
        self.reset(PublishProgress {
            destination,
            last_published_us: self.last_published_us(),
            ..PublishProgress::default()
        });
    }

    /// Records that checkpoints wait for their copies.
    pub fn record_waiting(&self, now: Instant) {
        self.lock_progress().waiting_since.get_or_insert(now);
    }

    /// Records that no checkpoint waits.
    pub fn record_nothing_pending(&self) {
        self.lock_progress().waiting_since = None;
    }

    /// Records a copy.
    pub fn record_publish_success(&self, now_us: i64) {
        self.count_success();
        self.lock_progress().last_published_us = now_us;
    }

    /// Records the size of the checkpoint of a collection that was copied.
    pub fn record_published_size(&self, id: CollectionId, size: u64, now_us: i64) {
        self.lock_progress().last_size_and_time_by_collection.insert(id, (size, now_us));
    }

    /// The size and the time of the last copy of a collection, if this server has stored one.
    pub fn last_published_size_and_time(&self, id: CollectionId) -> Option<(u64, i64)> {
        self.lock_progress().last_size_and_time_by_collection.get(&id).copied()
    }

    /// Records a failure.
    pub fn record_failure(&self, collection: &str, error: &Error) {
        self.count_failure();
        let mut progress = self.lock_progress();
        let reason = error.detail().to_owned();
        if error.code() == Code::IntegrityViolation {
            progress.fork_errors_by_collection.insert(collection.to_owned(), reason.clone());
        }
        progress.last_error_detail = reason;
    }

    /// A message for operators if the destination has another history, or if copies have been missing for long.
    pub fn alert_message(&self, now: Instant) -> Option<String> {
        let progress = self.lock_progress();
        if let Some((collection, reason)) = progress.fork_errors_by_collection.first_key_value() {
            return Some(format!("{collection:?}: {reason}"));
        }
        let destination = progress.destination.as_ref()?;
        let seconds = seconds_if_overdue(progress.waiting_since?, now, OUTAGE_TOLERANCE)?;
        let last_copy_text = match progress.last_published_us {
            0 => "none was stored since the start".to_owned(),
            last_us => format!("the last one was stored at {}", Timestamp::from_micros(last_us)),
        };
        let reason = if progress.last_error_detail.is_empty() {
            "no response"
        } else {
            &progress.last_error_detail
        };
        Some(format!(
            "checkpoints have waited {seconds} s for their copies in {destination}, {last_copy_text}: {reason}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_copies_are_reported_after_a_minute_and_another_history_at_once_and_for_good() {
        let status = ExternalServiceStatus::<PublishProgress>::default();
        let started_at = Instant::now();
        status.reset_destination(Some("s3://audit".to_owned()));
        status.record_waiting(started_at);
        status.record_failure("orders", &Error::new(Code::Unavailable, "no route"));
        assert_eq!(status.alert_message(started_at + OUTAGE_TOLERANCE), None);
        let alert = status.alert_message(started_at + Duration::from_secs(61)).unwrap();
        assert!(alert.contains("61 s") && alert.contains("no route"), "{alert}");
        status.record_publish_success(1_000_000);
        status.record_nothing_pending();
        assert_eq!(status.alert_message(started_at + Duration::from_secs(61)), None);

        status.record_failure("orders", &Error::new(Code::IntegrityViolation, "another root"));
        assert_eq!(status.alert_message(started_at).unwrap(), "\"orders\": another root");
        // The next checkpoint of the other history has a size of which the destination has no copy.
        status.record_publish_success(2_000_000);
        status.record_nothing_pending();
        assert_eq!(status.alert_message(started_at).unwrap(), "\"orders\": another root");
        status.reset_destination(Some("s3://another".to_owned()));
        assert_eq!(status.alert_message(started_at), None);
        assert_eq!(
            (status.success_count(), status.failure_count(), status.last_published_us()),
            (2, 2, 2_000_000)
        );
    }
}
