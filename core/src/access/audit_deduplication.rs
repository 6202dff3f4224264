//! Limits the events of refused and failed operations. Events cannot be deleted, so a client that repeats such calls
//! must not fill the audit log. Equal events within a minute are recorded once, with their number. After too many
//! different ones, the user is throttled: its calls are refused without a check until the minute is over. So each
//! operation that was checked has an event.

use std::collections::HashMap;

use super::audit::{AuditEvent, AuditOutcome};
use crate::document::{Document, Object};
use crate::error::{Code, Error, Result};

/// Equal events within this time are recorded once.
const WINDOW_US: u64 = 60_000_000;
/// Maximum number of different events of one user within this time.
pub(super) const DISTINCT_EVENTS_MAX: usize = 2_000;

/// An event that was recorded recently.
#[derive(Debug)]
struct RecordedEvent {
    /// Time of the recording, by the monotonic clock.
    recorded_at_us: u64,
    /// Number of equal events since then.
    repeat_count: u64,
    event: Object,
}

impl RecordedEvent {
    fn is_recent(&self, now_us: u64) -> bool {
        now_us.saturating_sub(self.recorded_at_us) < WINDOW_US
    }
}

/// The recent events of a user.
#[derive(Debug, Default)]
struct UserWindow {
    events: HashMap<String, RecordedEvent>,
    /// Number of calls that were refused without a check, because the user was throttled.
    throttled_calls: u64,
}

impl UserWindow {
    fn is_full(&self, now_us: u64) -> bool {
        let recent_count =
            || self.events.values().filter(|recorded| recorded.is_recent(now_us)).count();
        self.events.len() >= DISTINCT_EVENTS_MAX && recent_count() >= DISTINCT_EVENTS_MAX
    }
}

/// The recent events of all users. Callers without a valid token are one user, whose name is `None`.
#[derive(Debug, Default)]
pub(super) struct AuditDeduplicator(HashMap<Option<String>, UserWindow>);

/// An event that ends a series of equal ones.
pub(super) struct RepeatSummary {
    /// The user who has caused the events. `None` for callers without a valid token.
    pub user: Option<String>,
    /// The stored form of the event.
    pub event: Object,
    /// The number of events that were counted instead of recorded.
    pub repeat_count: u64,
}

/// Everything that distinguishes events of one user, except for their details.
fn event_key(event: &AuditEvent<'_>) -> String {
    let AuditEvent { operation, outcome, object, index, hold, client_address, .. } = event;
    format!("{outcome:?} {operation} {object:?} {index:?} {hold:?} {client_address:?}")
}

impl AuditDeduplicator {
    /// Counts an event, whose stored form is `document`. Returns the number of earlier repetitions if it has to be
    /// recorded, and `None` if an equal one was recorded less than a minute ago.
    pub fn count_event(
        &mut self,
        event: &AuditEvent<'_>,
        document: &Document,
        now_us: u64,
    ) -> Result<Option<u64>> {
        let window = self.0.entry(event.user.map(str::to_owned)).or_default();
        let key = event_key(event);
        if let Some(recorded) = window.events.get_mut(&key).filter(|it| it.is_recent(now_us)) {
            recorded.repeat_count += 1;
            return Ok(None);
        }
        if window.is_full(now_us) {
            window.throttled_calls += 1;
            return Ok(None);
        }
        let recorded = RecordedEvent {
            recorded_at_us: now_us,
            repeat_count: 0,
            event: document.try_to_object()?,
        };
        let previous = window.events.insert(key, recorded);
        Ok(Some(previous.map_or(0, |previous| previous.repeat_count)))
    }

    /// Whether an event of this kind was recorded less than a minute ago.
    pub fn has_recent(&self, event: &AuditEvent<'_>, now_us: u64) -> bool {
        let window = self.0.get(&event.user.map(str::to_owned));
        let recorded = window.and_then(|window| window.events.get(&event_key(event)));
        recorded.is_some_and(|recorded| recorded.is_recent(now_us))
    }

    /// Whether a user has caused the maximum number of different events.
    pub fn is_any_throttled(&self, now_us: u64) -> bool {
        self.0.iter().any(|(user, window)| user.is_some() && window.is_full(now_us))
    }

    /// Fails with `rate_limited` if `user` has caused the maximum number of different events, and counts this refusal.
    pub fn check_not_throttled(&mut self, user: &str, now_us: u64) -> Result<()> {
        let window = self.0.get_mut(&Some(user.to_owned()));
        let Some(window) = window.filter(|window| window.is_full(now_us)) else { return Ok(()) };
        window.throttled_calls += 1;
        let detail = format!(
            "{DISTINCT_EVENTS_MAX} different calls of {user:?} were refused or have failed within a minute; its next calls are \
             refused until the minute is over"
        );
        Err(Error::new(Code::RateLimited, detail))
    }

    /// Removes the events that are no longer recent, or all of them with `is_shutdown`. Returns those that were
    /// repeated.
    pub fn take_expired_summaries(
        &mut self,
        now_us: u64,
        is_shutdown: bool,
    ) -> Result<Vec<RepeatSummary>> {
        let mut summaries = Vec::new();
        for (user, window) in &mut self.0 {
            if window.throttled_calls > 0 && (is_shutdown || !window.is_full(now_us)) {
                let detail = "too many different calls were refused or have failed before";
                let event = AuditEvent::new(user.as_deref(), "any", AuditOutcome::Refused);
                let event = AuditEvent { detail: Some(detail), ..event }.to_document()?;
                let throttled_calls = std::mem::take(&mut window.throttled_calls);
                summaries.push(RepeatSummary {
                    user: user.clone(),
                    event: event.try_to_object()?,
                    repeat_count: throttled_calls,
                });
            }
            let expired =
                window.events.extract_if(|_, recorded| is_shutdown || !recorded.is_recent(now_us));
            let repeated = expired.filter(|(_, recorded)| recorded.repeat_count > 0);
            summaries.extend(repeated.map(|(_, it)| RepeatSummary {
                user: user.clone(),
                event: it.event,
                repeat_count: it.repeat_count,
            }));
        }
        self.0.retain(|_, window| !window.events.is_empty());
        Ok(summaries)
    }
}
