//! Delivers one batch, and chooses the size and the time of the next one.
//!
//! After each failure the batch is halved. This finds the size that a destination accepts, and isolates an event that
//! it refuses. Such an event is given up only if the destination accepts a notice about it, and then refuses the event
//! again. A destination that refuses everything is misconfigured, and its events wait.

use std::sync::Arc;
use std::time::Duration;

use blockdb::Timestamp;
use blockdb::unstable::system::{Backoff, Host};

use crate::batch::{Batch, Part};
use crate::destination::{Destination, Outcome};
use crate::progress::{NoteLevel, Progress};

/// With its envelope, a request stays below 1 MB, which nginx and many services accept by default.
const BATCH_BYTES_MAX: usize = 990_000;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(20));
/// A longer `Retry-After` is probably a mistake.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);
/// The name of this task among the failures of [`Progress`].
const TASK: &str = "send";

/// The consequence of an attempt for the events of its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// They are delivered, or were reported as not delivered.
    Settled,
    /// A smaller batch follows at once.
    Split,
    /// Another attempt follows after this pause.
    RetryAfter(Duration),
}

/// The sender of batches.
pub struct Delivery {
    destination: Box<dyn Destination>,
    database_id: String,
    host: Host,
    progress: Arc<Progress>,
    batch_bytes_max: usize,
    last_backoff: Option<Duration>,
}

impl Delivery {
    pub fn new(
        destination: Box<dyn Destination>,
        database_id: String,
        host: Host,
        progress: Arc<Progress>,
    ) -> Delivery {
        let batch_bytes_max = BATCH_BYTES_MAX;
        Delivery { destination, database_id, host, progress, batch_bytes_max, last_backoff: None }
    }

    /// The size of the next batch.
    pub fn batch_bytes_max(&self) -> usize {
        self.batch_bytes_max
    }

    /// Sends `batch`, which is not empty.
    pub fn deliver(&mut self, batch: &Batch) -> Verdict {
        let outcome = self.send(batch.body(&self.database_id));
        self.batch_bytes_max = match outcome {
            Outcome::Accepted { .. } => {
                let proven_bytes = self.batch_bytes_max.max(batch.len_bytes());
                (proven_bytes + proven_bytes / 2).min(BATCH_BYTES_MAX)
            }
            _ => (batch.len_bytes() / 2).min(BATCH_BYTES_MAX),
        };
        match (outcome, &batch.parts[..]) {
            (Outcome::Accepted { rejected, .. }, _) => self.accept(batch, rejected),
            (Outcome::Failed { reason, retry_after, .. }, _) => self.fail(&reason, retry_after),
            (Outcome::Refused { status, .. }, [part]) if part.event_count == 1 => {
                self.confirm_refusal(batch, part, status)
            }
            (Outcome::Refused { .. }, _) => Verdict::Split,
        }
    }

    /// Ends a failure when no event waits any more, as after the drop of their collection.
    pub fn forget_failure(&self) {
        self.progress.succeed(TASK);
    }

    fn send(&mut self, body: Vec<u8>) -> Outcome {
        let outcome = self.destination.send(body);
        let (Outcome::Accepted { message, .. }
        | Outcome::Refused { message, .. }
        | Outcome::Failed { message, .. }) = &outcome;
        if !message.is_empty() {
            let address = self.destination.address();
            self.progress.note(NoteLevel::Debug, &format!("{address} has responded: {message}"));
        }
        outcome
    }

    /// Finds out whether the only event of `batch` is the cause of its refusal.
    fn confirm_refusal(&mut self, batch: &Batch, part: &Part, status: u16) -> Verdict {
        match self.send(batch.refusal_notice(part, status, &self.database_id)) {
            Outcome::Accepted { .. } => {}
            Outcome::Failed { reason, retry_after, .. } => return self.fail(&reason, retry_after),
            Outcome::Refused { status, message } => {
                let reason = format!(
                    "it refuses even a notice without a document, so check the URL and the format: status {status} {message}"
                );
                return self.fail(reason.trim_end(), None);
            }
        }
        // The destination may have recovered just before the notice.
        match self.send(batch.body(&self.database_id)) {
            Outcome::Accepted { rejected, .. } => self.accept(batch, rejected),
            Outcome::Failed { reason, retry_after, .. } => self.fail(&reason, retry_after),
            Outcome::Refused { status, .. } => {
                self.progress.count(|counts| counts.refused += 1);
                let message = format!(
                    "an event was not delivered: {} has refused {} with status {status}; to send it again, set `since` to {}",
                    self.destination.address(),
                    describe(part),
                    part.first.time
                );
                self.progress.report_loss(message, self.now());
                self.settle(batch)
            }
        }
    }

    fn accept(&mut self, batch: &Batch, rejected: u64) -> Verdict {
        let address = self.destination.address();
        let event_count = batch.event_count();
        let rejected = rejected.min(event_count);
        self.progress.count(|counts| {
            counts.delivered += event_count - rejected;
            counts.refused += rejected;
        });
        if rejected > 0 {
            let parts: Vec<String> = batch.parts.iter().map(describe).collect();
            let message = format!(
                "events were not delivered: {address} has rejected {rejected} of {event_count}; they are among {}",
                parts.join(", ")
            );
            self.progress.report_loss(message, self.now());
        }
        self.settle(batch)
    }

    fn settle(&mut self, batch: &Batch) -> Verdict {
        for part in batch.parts.iter().filter(|part| part.skipped_count > 0) {
            let Part { collection, skipped_count, last, .. } = part;
            self.progress.count(|counts| counts.erased += skipped_count);
            let message = format!(
                "records were not delivered: {skipped_count} of {collection} before seq {} were erased or have expired first",
                last.seq
            );
            self.progress.note(NoteLevel::Warning, &message);
        }
        for warning in batch.parts.iter().flat_map(|part| &part.warnings) {
            self.progress.note(NoteLevel::Warning, warning);
        }
        self.last_backoff = None;
        if self.progress.succeed(TASK) {
            let message = format!("{} accepts events again", self.destination.address());
            self.progress.note(NoteLevel::Info, &message);
        }
        Verdict::Settled
    }

    fn fail(&mut self, reason: &str, retry_after: Option<Duration>) -> Verdict {
        let address = self.destination.address();
        let message = format!("events wait, because a request to {address} has failed: {reason}");
        self.progress.fail(TASK, message, self.now());
        let backoff = BACKOFF.next_delay(self.last_backoff);
        self.last_backoff = Some(backoff);
        // OTLP asks for jitter, so that the clients of a destination do not return at the same moment.
        let [random] = self.host.random.random_bytes();
        let jittered = backoff + backoff * u32::from(random) / 512;
        Verdict::RetryAfter(jittered.max(retry_after.unwrap_or_default().min(RETRY_AFTER_MAX)))
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_micros(self.host.clock.wall_us())
    }
}

/// Names the events of `part` without their keys, which can be personal.
fn describe(part: &Part) -> String {
    let Part { collection, first, last, .. } = part;
    match part.event_count {
        1 => format!("seq {} of {collection}", first.seq),
        _ => format!("seq {} to {} of {collection}", first.seq, last.seq),
    }
}
