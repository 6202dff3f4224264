//! Whether time stamps arrive, for the alert and for the pauses after failures.

use std::time::Duration;

use blockdb::unstable::system::Backoff;
use blockdb::{Error, Result};
use tokio::time::Instant;

use crate::jobs::status::{ExternalServiceStatus, seconds_if_overdue};

/// The pauses after rounds that have failed.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));
/// Time without a valid time stamp that raises no alert.
const OUTAGE_TOLERANCE: Duration = Duration::from_secs(30);

/// The results of the requests for time stamps.
#[derive(Debug, Default)]
pub struct TimestampProgress {
    /// Why the settings cannot be used.
    settings_error: Option<String>,
    failure: Option<StampingFailure>,
    /// When the current round should have ended.
    round_deadline: Option<Instant>,
    /// What was wrong with the time of the last token.
    clock_skew: Option<String>,
}

/// The rounds that have failed since the last success.
#[derive(Debug)]
struct StampingFailure {
    since: Instant,
    reason: String,
}

impl ExternalServiceStatus<TimestampProgress> {
    /// Records whether the settings can be used. Logs each cause once.
    pub(super) fn record_settings_error(&self, error: Option<&Error>) {
        let mut progress = self.lock_progress();
        let reason = error.map(|error| error.detail().to_owned());
        if let Some(error) = error.filter(|_| progress.settings_error != reason) {
            tracing::error!(%error, "no time stamps are requested");
        }
        progress.settings_error = reason;
    }

    /// Records what is wrong with the time of a new token, if anything.
    pub(super) fn record_clock_skew(&self, clock_skew: Option<String>) {
        self.lock_progress().clock_skew = clock_skew;
    }

    /// Records that a round over all collections begins. It should end within `interval`.
    pub(super) fn begin_round(&self, now: Instant, interval: Duration) {
        self.lock_progress().round_deadline = Some(now + interval);
    }

    /// Records the result of a round. A failure begins a pause.
    pub(super) fn end_round(&self, result: &Result<()>, now: Instant) {
        match result {
            Ok(()) => self.clear_backoff(),
            Err(_) => self.start_backoff(RETRY_BACKOFF, now),
        }
        let mut progress = self.lock_progress();
        let since = progress.failure.as_ref().map_or(now, |failure| failure.since);
        progress.round_deadline = None;
        progress.failure = result
            .as_ref()
            .err()
            .map(|error| StampingFailure { since, reason: error.detail().to_owned() });
    }

    /// A message for operators if time stamps are missing, late or wrong.
    pub fn alert_message(&self, now: Instant) -> Option<String> {
        let progress = self.lock_progress();
        let late_s = |since: Instant| seconds_if_overdue(since, now, OUTAGE_TOLERANCE);
        let settings_error =
            progress.settings_error.as_ref().map(|reason| format!("no time stamps: {reason}"));
        let failure_message =
            progress.failure.as_ref().and_then(|StampingFailure { since, reason }| {
                Some(format!("no time stamps for {} s: {reason}", late_s(*since)?))
            });
        let overdue = progress.round_deadline.and_then(late_s).map(|seconds| {
            format!(
                "time stamps are {seconds} s overdue, because stamping all collections takes longer than \
                 timestamp.interval_s; raise it, or use a faster authority"
            )
        });
        settings_error.or(failure_message).or(overdue).or_else(|| progress.clock_skew.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_stamps_that_fail_or_are_overdue_are_reported_until_a_round_succeeds() {
        let status = ExternalServiceStatus::<TimestampProgress>::default();
        let started_at = Instant::now();
        let after = |seconds| started_at + Duration::from_secs(seconds);
        status.begin_round(started_at, Duration::from_secs(60));
        assert_eq!(status.alert_message(after(90)), None);
        assert!(status.alert_message(after(91)).unwrap().contains("31 s overdue"));
        status.end_round(&Err(Error::invalid("no route")), after(100));
        assert!(status.is_backing_off(after(101)) && !status.is_backing_off(after(102)));
        assert_eq!(status.alert_message(after(130)), None);
        assert_eq!(status.alert_message(after(131)).unwrap(), "no time stamps for 31 s: no route");
        status.end_round(&Ok(()), after(140));
        assert_eq!(status.alert_message(after(1000)), None);
    }
}
