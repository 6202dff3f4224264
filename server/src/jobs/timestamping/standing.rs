//! Whether time stamps arrive, for the alert and for the pauses after failures.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use blockdb::{Error, Result};
use tokio::time::Instant;

/// Pause after the first failure, and the longest one. Each failure doubles it.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// Time without a valid time stamp that raises no alert.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The results of the requests for time stamps.
#[derive(Debug, Default)]
pub struct Standing(Mutex<Findings>);

#[derive(Debug, Default)]
struct Findings {
    /// Why the settings cannot be used.
    unusable: Option<String>,
    failure: Option<Failure>,
    /// When the current round should have ended.
    round_due: Option<Instant>,
    /// What was wrong with the time of the last token.
    wrong_time: Option<String>,
}

#[derive(Clone, Debug)]
struct Failure {
    since: Instant,
    until: Instant,
    pause: Duration,
    why: String,
}

impl Standing {
    fn findings(&self) -> MutexGuard<'_, Findings> {
        // Each change is complete, so a panic elsewhere leaves a valid state.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets all results.
    pub(super) fn reset(&self) {
        *self.findings() = Findings::default();
    }

    /// Notes whether the settings can be used. Logs each cause once.
    pub(super) fn note_settings(&self, error: Option<&Error>) {
        let (mut findings, why) = (self.findings(), error.map(|error| error.detail().to_owned()));
        if let Some(error) = error.filter(|_| findings.unusable != why) {
            tracing::error!(%error, "no time stamps are requested");
        }
        findings.unusable = why;
    }

    /// Notes what is wrong with the time of a new token, if anything.
    pub(super) fn note_time(&self, wrong_time: Option<String>) {
        self.findings().wrong_time = wrong_time;
    }

    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.findings().failure.as_ref().is_some_and(|failure| now < failure.until)
    }

    /// Notes that a round over all collections begins. It should end within `interval`.
    pub(super) fn begin_round(&self, now: Instant, interval: Duration) {
        self.findings().round_due = Some(now + interval);
    }

    pub(super) fn end_round(&self, done: &Result<()>, now: Instant) {
        let mut findings = self.findings();
        let before = findings.failure.take();
        findings.round_due = None;
        findings.failure = done.as_ref().err().map(|error| {
            let pause = before.as_ref().map_or(PAUSE_MIN, |it| (it.pause * 2).min(PAUSE_MAX));
            let since = before.map_or(now, |it| it.since);
            Failure { since, until: now + pause, pause, why: error.detail().to_owned() }
        });
    }

    /// A message for operators if time stamps are missing, late or wrong.
    pub fn complaint(&self, now: Instant) -> Option<String> {
        let findings = self.findings();
        let late_s = |since: Instant| {
            Some(now.duration_since(since))
                .filter(|late| *late > SILENCE_MAX)
                .map(|late| late.as_secs())
        };
        let unusable = findings.unusable.as_ref().map(|why| format!("no time stamps: {why}"));
        let failed = findings.failure.as_ref().and_then(|Failure { since, why, .. }| {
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
        let (standing, begin) = (Standing::default(), Instant::now());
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
