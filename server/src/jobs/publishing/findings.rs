//! When checkpoints were published, for the alert and the metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use blockdb::hosting::CollectionId;
use blockdb::{Code, Error, Timestamp};
use tokio::time::Instant;

use crate::jobs::standing::{Standing, overdue_s};

/// Time without success that raises no alert.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The destination for copies, and the results so far. The mutex of [`Standing`] guards it.
#[derive(Debug, Default)]
pub struct Findings {
    /// When the last copy was stored, in microseconds since 1970; 0 if there was none since the start.
    last_us: i64,
    /// The size and the time of the last copy of each collection.
    copies: BTreeMap<CollectionId, (u64, i64)>,
    /// The address of the destination; `None` if nothing is published.
    place: Option<String>,
    /// Since when a checkpoint waits for its copy.
    waiting: Option<Instant>,
    /// The last failure.
    why: String,
    /// Collections of which the destination has another history, and the error. They remain, because later checkpoints
    /// can have sizes that the destination does not have yet, so that their copies succeed.
    contradictions: BTreeMap<String, String>,
}

impl Standing<Findings> {
    /// Whether checkpoints are published.
    pub fn is_used(&self) -> bool {
        self.findings().place.is_some()
    }

    /// The address of the destination; `None` if nothing is published.
    pub fn place(&self) -> Option<String> {
        self.findings().place.clone()
    }

    /// When the last copy was stored, in microseconds since 1970; 0 if there was none since the start.
    pub fn last_us(&self) -> i64 {
        self.findings().last_us
    }

    /// Resets the progress for another destination.
    pub fn begin(&self, place: Option<String>) {
        self.reset(Findings { place, last_us: self.last_us(), ..Findings::default() });
    }

    /// Records that checkpoints wait for their copies.
    pub fn note_waiting(&self, now: Instant) {
        self.findings().waiting.get_or_insert(now);
    }

    /// Records that no checkpoint waits.
    pub fn note_complete(&self) {
        self.findings().waiting = None;
    }

    /// Records a copy.
    pub fn note_stored(&self, now_us: i64) {
        self.count_success();
        self.findings().last_us = now_us;
    }

    /// Records the size of the checkpoint of a collection that was copied.
    pub fn note_copy(&self, id: CollectionId, size: u64, now_us: i64) {
        self.findings().copies.insert(id, (size, now_us));
    }

    /// The size and the time of the last copy of a collection, if this server has stored one.
    pub fn copy_of(&self, id: CollectionId) -> Option<(u64, i64)> {
        self.findings().copies.get(&id).copied()
    }

    /// Records a failure.
    pub fn note_failure(&self, collection: &str, error: &Error) {
        self.count_failure();
        let mut findings = self.findings();
        let why = error.detail().to_owned();
        if error.code() == Code::IntegrityViolation {
            findings.contradictions.insert(collection.to_owned(), why.clone());
        }
        findings.why = why;
    }

    /// A message for operators if the destination has another history, or if copies have been missing for long.
    pub fn complaint(&self, now: Instant) -> Option<String> {
        let findings = self.findings();
        if let Some((collection, why)) = findings.contradictions.first_key_value() {
            return Some(format!("{collection:?}: {why}"));
        }
        let place = findings.place.as_ref()?;
        let seconds = overdue_s(findings.waiting?, now, SILENCE_MAX)?;
        let last = match findings.last_us {
            0 => "none was stored since the start".to_owned(),
            last_us => format!("the last one was stored at {}", Timestamp::from_micros(last_us)),
        };
        let why = if findings.why.is_empty() { "no response" } else { &findings.why };
        Some(format!(
            "checkpoints have waited {seconds} s for their copies in {place}, {last}: {why}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_copies_are_reported_after_a_minute_and_another_history_at_once_and_for_good() {
        let standing = Standing::<Findings>::default();
        let begin = Instant::now();
        standing.begin(Some("s3://audit".to_owned()));
        standing.note_waiting(begin);
        standing.note_failure("orders", &Error::new(Code::Unavailable, "no route"));
        assert_eq!(standing.complaint(begin + SILENCE_MAX), None);
        let complaint = standing.complaint(begin + Duration::from_secs(61)).unwrap();
        assert!(complaint.contains("61 s") && complaint.contains("no route"), "{complaint}");
        standing.note_stored(1_000_000);
        standing.note_complete();
        assert_eq!(standing.complaint(begin + Duration::from_secs(61)), None);

        standing.note_failure("orders", &Error::new(Code::IntegrityViolation, "another root"));
        assert_eq!(standing.complaint(begin).unwrap(), "\"orders\": another root");
        // The next checkpoint of the other history has a size of which the destination has no copy.
        standing.note_stored(2_000_000);
        standing.note_complete();
        assert_eq!(standing.complaint(begin).unwrap(), "\"orders\": another root");
        standing.begin(Some("s3://another".to_owned()));
        assert_eq!(standing.complaint(begin), None);
        assert_eq!(
            (standing.successes(), standing.failures(), standing.last_us()),
            (2, 2, 2_000_000)
        );
    }
}
