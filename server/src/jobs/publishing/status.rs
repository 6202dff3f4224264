//! When checkpoints were published, for the alert and the metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use blockdb::hosting::CollectionId;
use blockdb::{Code, Error, Timestamp};
use tokio::time::Instant;

use crate::jobs::status::{AttesterStatus, overdue_s};

/// Time without success that raises no alert.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The destination for copies, and the results so far. The mutex of [`AttesterStatus`] guards it.
#[derive(Debug, Default)]
pub struct PublishProgress {
    /// When the last copy was stored, in microseconds since 1970; 0 if there was none since the start.
    last_us: i64,
    /// The size and the time of the last copy of each collection.
    copies: BTreeMap<CollectionId, (u64, i64)>,
    /// The address of the destination; `None` if nothing is published.
    destination: Option<String>,
    /// Since when a checkpoint waits for its copy.
    waiting_since: Option<Instant>,
    /// The last failure.
    last_error: String,
    /// Collections of which the destination has another history, and the error. They remain, because later checkpoints
    /// can have sizes that the destination does not have yet, so that their copies succeed.
    forks: BTreeMap<String, String>,
}

impl AttesterStatus<PublishProgress> {
    /// Whether checkpoints are published.
    pub fn is_enabled(&self) -> bool {
        self.progress().destination.is_some()
    }

    /// The address of the destination; `None` if nothing is published.
    pub fn destination(&self) -> Option<String> {
        self.progress().destination.clone()
    }

    /// When the last copy was stored, in microseconds since 1970; 0 if there was none since the start.
    pub fn last_us(&self) -> i64 {
        self.progress().last_us
    }

    /// Resets the progress for another destination.
    pub fn reset_destination(&self, destination: Option<String>) {
        self.reset(PublishProgress {
            destination,
            last_us: self.last_us(),
            ..PublishProgress::default()
        });
    }

    /// Records that checkpoints wait for their copies.
    pub fn record_waiting(&self, now: Instant) {
        self.progress().waiting_since.get_or_insert(now);
    }

    /// Records that no checkpoint waits.
    pub fn record_complete(&self) {
        self.progress().waiting_since = None;
    }

    /// Records a copy.
    pub fn record_stored(&self, now_us: i64) {
        self.count_success();
        self.progress().last_us = now_us;
    }

    /// Records the size of the checkpoint of a collection that was copied.
    pub fn record_copy(&self, id: CollectionId, size: u64, now_us: i64) {
        self.progress().copies.insert(id, (size, now_us));
    }

    /// The size and the time of the last copy of a collection, if this server has stored one.
    pub fn last_copy(&self, id: CollectionId) -> Option<(u64, i64)> {
        self.progress().copies.get(&id).copied()
    }

    /// Records a failure.
    pub fn record_failure(&self, collection: &str, error: &Error) {
        self.count_failure();
        let mut progress = self.progress();
        let reason = error.detail().to_owned();
        if error.code() == Code::IntegrityViolation {
            progress.forks.insert(collection.to_owned(), reason.clone());
        }
        progress.last_error = reason;
    }

    /// A message for operators if the destination has another history, or if copies have been missing for long.
    pub fn alert_message(&self, now: Instant) -> Option<String> {
        let progress = self.progress();
        if let Some((collection, reason)) = progress.forks.first_key_value() {
            return Some(format!("{collection:?}: {reason}"));
        }
        let destination = progress.destination.as_ref()?;
        let seconds = overdue_s(progress.waiting_since?, now, SILENCE_MAX)?;
        let last = match progress.last_us {
            0 => "none was stored since the start".to_owned(),
            last_us => format!("the last one was stored at {}", Timestamp::from_micros(last_us)),
        };
        let reason =
            if progress.last_error.is_empty() { "no response" } else { &progress.last_error };
        Some(format!(
            "checkpoints have waited {seconds} s for their copies in {destination}, {last}: {reason}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_copies_are_reported_after_a_minute_and_another_history_at_once_and_for_good() {
        let status = AttesterStatus::<PublishProgress>::default();
        let begin = Instant::now();
        status.reset_destination(Some("s3://audit".to_owned()));
        status.record_waiting(begin);
        status.record_failure("orders", &Error::new(Code::Unavailable, "no route"));
        assert_eq!(status.alert_message(begin + SILENCE_MAX), None);
        let alert = status.alert_message(begin + Duration::from_secs(61)).unwrap();
        assert!(alert.contains("61 s") && alert.contains("no route"), "{alert}");
        status.record_stored(1_000_000);
        status.record_complete();
        assert_eq!(status.alert_message(begin + Duration::from_secs(61)), None);

        status.record_failure("orders", &Error::new(Code::IntegrityViolation, "another root"));
        assert_eq!(status.alert_message(begin).unwrap(), "\"orders\": another root");
        // The next checkpoint of the other history has a size of which the destination has no copy.
        status.record_stored(2_000_000);
        status.record_complete();
        assert_eq!(status.alert_message(begin).unwrap(), "\"orders\": another root");
        status.reset_destination(Some("s3://another".to_owned()));
        assert_eq!(status.alert_message(begin), None);
        assert_eq!((status.successes(), status.failures(), status.last_us()), (2, 2, 2_000_000));
    }
}
