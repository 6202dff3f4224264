//! Whether time stamps arrive, for the alert and for the pauses after failures.

use std::time::Duration;

use blockdb::hosting::system::Backoff;
use blockdb::{Error, Result};
use tokio::time::Instant;

use crate::jobs::status::{AttesterStatus, overdue_s};

/// The pauses after rounds that have failed.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));
/// Time without a valid time stamp that raises no alert.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The results of the requests for time stamps.
#[derive(Debug, Default)]
pub struct TimestampProgress {
    /// Why the settings cannot be used.
    settings_error: Option<String>,
    failure: Option<Failure>,
    /// When the current round should have ended.
    round_due: Option<Instant>,
    /// What was wrong with the time of the last token.
    clock_skew: Option<String>,
}

/// The rounds that have failed since the last success.
#[derive(Debug)]
struct Failure {
    since: Instant,
    reason: String,
}

impl AttesterStatus<TimestampProgress> {
    /// Records whether the settings can be used. Logs each cause once.
    pub(super) fn record_settings_error(&self, error: Option<&Error>) {
        let mut progress = self.progress();
        let reason = error.map(|error| error.detail().to_owned());
        if let Some(error) = error.filter(|_| progress.settings_error != reason) {
            tracing::error!(%error, "no time stamps are requested");
        }
        progress.settings_error = reason;
    }

    /// Records what is wrong with the time of a new token, if anything.
    pub(super) fn record_clock_skew(&self, clock_skew: Option<String>) {
        self.progress().clock_skew = clock_skew;
    }

    /// Records that a round over all collections begins. It should end within `interval`.
    pub(super) fn begin_round(&self, now: Instant, interval: Duration) {
        self.progress().round_due = Some(now + interval);
    }

    /// Records the result of a round. A failure begins a pause.
    pub(super) fn end_round(&self, result: &Result<()>, now: Instant) {
        match result {
            Ok(()) => self.resume(),
            Err(_) => self.pause(RETRY_BACKOFF, now),
        }
        let mut progress = self.progress();
        let since = progress.failure.as_ref().map_or(now, |failure| failure.since);
        progress.round_due = None;
        progress.failure =
            result.as_ref().err().map(|error| Failure { since, reason: error.detail().to_owned() });
    }

    /// A message for operators if time stamps are missing, late or wrong.
    pub fn alert_message(&self, now: Instant) -> Option<String> {
        let progress = self.progress();
        let late_s = |since: Instant| overdue_s(since, now, SILENCE_MAX);
        let settings_error =
            progress.settings_error.as_ref().map(|reason| format!("no time stamps: {reason}"));
        let failed = progress.failure.as_ref().and_then(|Failure { since, reason }| {
            Some(format!("no time stamps for {} s: {reason}", late_s(*since)?))
        });
        let overdue = progress.round_due.and_then(late_s).map(|seconds| {
            format!(
                "time stamps are {seconds} s overdue, because stamping all collections takes longer than \
                 timestamp.interval_s; raise it, or use a faster authority"
            )
        });
        settings_error.or(failed).or(overdue).or_else(|| progress.clock_skew.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_stamps_that_fail_or_are_overdue_are_reported_until_a_round_succeeds() {
        let status = AttesterStatus::<TimestampProgress>::default();
        let begin = Instant::now();
        let after = |seconds| begin + Duration::from_secs(seconds);
        status.begin_round(begin, Duration::from_secs(60));
        assert_eq!(status.alert_message(after(90)), None);
        assert!(status.alert_message(after(91)).unwrap().contains("31 s overdue"));
        status.end_round(&Err(Error::invalid("no route")), after(100));
        assert!(status.is_paused(after(101)) && !status.is_paused(after(102)));
        assert_eq!(status.alert_message(after(130)), None);
        assert_eq!(status.alert_message(after(131)).unwrap(), "no time stamps for 31 s: no route");
        status.end_round(&Ok(()), after(140));
        assert_eq!(status.alert_message(after(1000)), None);
    }
}
