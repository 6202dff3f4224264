//! Whether time stamps arrive, for the alert and for the pauses after failures.

use std::time::Duration;

use blockdb::hosting::system::Backoff;
use blockdb::{Error, Result};
use tokio::time::Instant;

use crate::jobs::standing::{Standing, overdue_s};

/// The pauses after rounds that have failed.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));
/// Time without a valid time stamp that raises no alert.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The results of the requests for time stamps.
#[derive(Debug, Default)]
pub struct Findings {
    /// Why the settings cannot be used.
    unusable: Option<String>,
    failure: Option<Failure>,
    /// When the current round should have ended.
    round_due: Option<Instant>,
    /// What was wrong with the time of the last token.
    wrong_time: Option<String>,
}

/// The rounds that have failed since the last success.
#[derive(Debug)]
struct Failure {
    since: Instant,
    why: String,
}

impl Standing<Findings> {
    /// Records whether the settings can be used. Logs each cause once.
    pub(super) fn note_settings(&self, error: Option<&Error>) {
        let mut findings = self.findings();
        let why = error.map(|error| error.detail().to_owned());
        if let Some(error) = error.filter(|_| findings.unusable != why) {
            tracing::error!(%error, "no time stamps are requested");
        }
        findings.unusable = why;
    }

    /// Records what is wrong with the time of a new token, if anything.
    pub(super) fn note_time(&self, wrong_time: Option<String>) {
        self.findings().wrong_time = wrong_time;
    }

    /// Records that a round over all collections begins. It should end within `interval`.
    pub(super) fn begin_round(&self, now: Instant, interval: Duration) {
        self.findings().round_due = Some(now + interval);
    }

    /// Records the result of a round. A failure begins a pause.
    pub(super) fn end_round(&self, done: &Result<()>, now: Instant) {
        match done {
            Ok(()) => self.resume(),
            Err(_) => self.pause(PAUSES, now),
        }
        let mut findings = self.findings();
        let since = findings.failure.as_ref().map_or(now, |failure| failure.since);
        findings.round_due = None;
        findings.failure =
            done.as_ref().err().map(|error| Failure { since, why: error.detail().to_owned() });
    }

    /// A message for operators if time stamps are missing, late or wrong.
    pub fn complaint(&self, now: Instant) -> Option<String> {
        let findings = self.findings();
        let late_s = |since: Instant| overdue_s(since, now, SILENCE_MAX);
        let unusable = findings.unusable.as_ref().map(|why| format!("no time stamps: {why}"));
        let failed = findings.failure.as_ref().and_then(|Failure { since, why }| {
            Some(format!("no time stamps for {} s: {why}", late_s(*since)?))
        });
        let overdue = findings.round_due.and_then(late_s).map(|seconds| {
            format!(
                "time stamps are {seconds} s overdue, because stamping all collections takes longer than \
                 timestamp.interval_s; raise it, or use a faster authority"
            )
        });
        unusable.or(failed).or(overdue).or_else(|| findings.wrong_time.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_stamps_that_fail_or_are_overdue_are_reported_until_a_round_succeeds() {
        let standing = Standing::<Findings>::default();
        let begin = Instant::now();
        let after = |seconds| begin + Duration::from_secs(seconds);
        standing.begin_round(begin, Duration::from_secs(60));
        assert_eq!(standing.complaint(after(90)), None);
        assert!(standing.complaint(after(91)).unwrap().contains("31 s overdue"));
        standing.end_round(&Err(Error::invalid("no route")), after(100));
        assert!(standing.is_paused(after(101)) && !standing.is_paused(after(102)));
        assert_eq!(standing.complaint(after(130)), None);
        assert_eq!(standing.complaint(after(131)).unwrap(), "no time stamps for 31 s: no route");
        standing.end_round(&Ok(()), after(140));
        assert_eq!(standing.complaint(after(1000)), None);
    }
}
