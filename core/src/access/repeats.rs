//! Limits the events of refused and failed operations. Events cannot be deleted, so a client that repeats such calls
//! must not fill the audit log. Equal events within a minute are recorded once, with their number. After too many
//! different ones, the user is throttled: its calls are refused without a check until the minute is over. So each
//! operation that was checked has an event.

use std::collections::HashMap;

use super::audit::{Event, Outcome};
use crate::document::{Document, Object};
use crate::error::{Code, Error, Result};

/// Equal events within this time are recorded once.
const TOGETHER_US: u64 = 60_000_000;
/// Maximum number of different events of one user within this time.
pub(super) const DISTINCT_MAX: usize = 2_000;

/// An event that was recorded recently.
#[derive(Debug)]
struct Recorded {
    /// Time of the recording, by the monotonic clock.
    at_us: u64,
    /// Number of equal events since then.
    repeated: u64,
    event: Object,
}

impl Recorded {
    fn is_recent(&self, now_us: u64) -> bool {
        now_us.saturating_sub(self.at_us) < TOGETHER_US
    }
}

/// The recent events of a user.
#[derive(Debug, Default)]
struct Recent {
    kinds: HashMap<String, Recorded>,
    /// Number of calls that were refused without a check, because the user was throttled.
    unseen: u64,
}

impl Recent {
    fn is_full(&self, now_us: u64) -> bool {
        let recent = || self.kinds.values().filter(|recorded| recorded.is_recent(now_us)).count();
        self.kinds.len() >= DISTINCT_MAX && recent() >= DISTINCT_MAX
    }
}

/// The recent events of all users. Callers without a valid token are one user, whose name is `None`.
#[derive(Debug, Default)]
pub(super) struct Repeats(HashMap<Option<String>, Recent>);

/// An event that ends a series of equal ones.
pub(super) struct Due {
    /// The user who has caused the events. `None` for callers without a valid token.
    pub user: Option<String>,
    /// The stored form of the event.
    pub event: Object,
    /// The number of events that were counted instead of recorded.
    pub repeated: u64,
}

/// Everything that distinguishes events of one user, except for their details.
fn kind(event: &Event<'_>) -> String {
    let Event { operation, outcome, object, index, hold, from, .. } = event;
    format!("{outcome:?} {operation} {object:?} {index:?} {hold:?} {from:?}")
}

impl Repeats {
    /// Counts an event, whose stored form is `document`. Returns the number of earlier repetitions if it has to be
    /// recorded, and `None` if an equal one was recorded less than a minute ago.
    pub fn note(
        &mut self,
        event: &Event<'_>,
        document: &Document,
        now_us: u64,
    ) -> Result<Option<u64>> {
        let recent = self.0.entry(event.user.map(str::to_owned)).or_default();
        let kind = kind(event);
        if let Some(recorded) = recent.kinds.get_mut(&kind).filter(|it| it.is_recent(now_us)) {
            recorded.repeated += 1;
            return Ok(None);
        }
        if recent.is_full(now_us) {
            recent.unseen += 1;
            return Ok(None);
        }
        let recorded = Recorded { at_us: now_us, repeated: 0, event: document.try_to_object()? };
        let earlier = recent.kinds.insert(kind, recorded);
        Ok(Some(earlier.map_or(0, |earlier| earlier.repeated)))
    }

    /// Whether an event of this kind was recorded less than a minute ago.
    pub fn has(&self, event: &Event<'_>, now_us: u64) -> bool {
        let recent = self.0.get(&event.user.map(str::to_owned));
        let recorded = recent.and_then(|recent| recent.kinds.get(&kind(event)));
        recorded.is_some_and(|recorded| recorded.is_recent(now_us))
    }

    /// Whether a user has caused the maximum number of different events.
    pub fn is_any_full(&self, now_us: u64) -> bool {
        self.0.iter().any(|(user, recent)| user.is_some() && recent.is_full(now_us))
    }

    /// Fails with `rate_limited` if `user` has caused the maximum number of different events, and counts this refusal.
    pub fn check(&mut self, user: &str, now_us: u64) -> Result<()> {
        let recent = self.0.get_mut(&Some(user.to_owned()));
        let Some(recent) = recent.filter(|recent| recent.is_full(now_us)) else { return Ok(()) };
        recent.unseen += 1;
        let detail = format!(
            "{DISTINCT_MAX} different calls of {user:?} were refused or have failed within a minute; its next calls are \
             refused until the minute is over"
        );
        Err(Error::new(Code::RateLimited, detail))
    }

    /// Removes the events that are no longer recent, or all of them with `is_shutdown`. Returns those that were
    /// repeated.
    pub fn take_due(&mut self, now_us: u64, ends: bool) -> Result<Vec<Due>> {
        let mut due = Vec::new();
        for (user, recent) in &mut self.0 {
            if recent.unseen > 0 && (ends || !recent.is_full(now_us)) {
                let detail = "too many different calls were refused or have failed before";
                let event = Event::new(user.as_deref(), "any", Outcome::Refused);
                let event = Event { detail: Some(detail), ..event }.to_document()?;
                let unseen = std::mem::take(&mut recent.unseen);
                due.push(Due {
                    user: user.clone(),
                    event: event.try_to_object()?,
                    repeated: unseen,
                });
            }
            let ended = recent.kinds.extract_if(|_, recorded| ends || !recorded.is_recent(now_us));
            let repeated = ended.filter(|(_, recorded)| recorded.repeated > 0);
            due.extend(repeated.map(|(_, it)| Due {
                user: user.clone(),
                event: it.event,
                repeated: it.repeated,
            }));
        }
        self.0.retain(|_, recent| !recent.kinds.is_empty());
        Ok(due)
    }
}
