//! Delivers one batch, and chooses the size and the time of the next one.
//!
//! After each failure the batch is halved. This finds the size that a destination accepts, and isolates an event that
//! it refuses. Such an event is given up only if the destination accepts a notice about it, and then refuses the event
//! again. A destination that refuses everything is misconfigured, and its events wait.
//!
//! An error that can also be an outage never gives an event up. The notice then shows whether other collections can continue.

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
    /// The destination fails for its only event, and accepts others. The collection of this event waits.
    Stuck,
}

/// What the sender must know about the events outside of a batch.
#[derive(Clone, Copy, Debug)]
pub struct Backlog {
    /// Whether the batch has an event that was found to be stuck.
    pub is_stuck: bool,
    /// Whether other collections wait for it.
    pub has_other_collections: bool,
    /// The time of the newest delivered event. A notice with a later time would make the waiting events too old for some destinations.
    pub newest_delivered: Option<Timestamp>,
}

/// The name of the task of a stuck event among the failures of [`Progress`].
pub fn stuck_task(collection: &str) -> String {
    format!("{TASK} {collection}")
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
    pub fn deliver(&mut self, batch: &Batch, backlog: Backlog) -> Verdict {
        let outcome = self.send(batch.body(&self.database_id));
        self.batch_bytes_max = match outcome {
            _ if backlog.is_stuck => self.batch_bytes_max,
            Outcome::Accepted { .. } => {
                let proven_bytes = self.batch_bytes_max.max(batch.len_bytes());
                (proven_bytes + proven_bytes / 2).min(BATCH_BYTES_MAX)
            }
            _ => (batch.len_bytes() / 2).min(BATCH_BYTES_MAX),
        };
        match (outcome, &batch.parts[..]) {
            (Outcome::Accepted { rejected, .. }, _) => self.accept(batch, rejected),
            (Outcome::Failed { reason, retry_after, .. }, _) => self.fail(&reason, retry_after),
            (Outcome::Erred { status, .. }, [part]) if backlog.is_stuck => {
                self.set_aside(part, status)
            }
            (Outcome::Erred { status, .. }, [part])
                if part.event_count == 1 && !backlog.has_other_collections =>
            {
                self.fail(&format!("status {status}"), None)
            }
            (Outcome::Refused { status, .. } | Outcome::Erred { status, .. }, [part])
                if part.event_count == 1 =>
            {
                self.confirm_refusal(batch, part, status, backlog)
            }
            (Outcome::Refused { .. } | Outcome::Erred { .. }, _) => Verdict::Split,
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
        | Outcome::Erred { message, .. }
        | Outcome::Failed { message, .. }) = &outcome;
        if !message.is_empty() {
            let address = self.destination.address();
            self.progress.note(NoteLevel::Debug, &format!("{address} has responded: {message}"));
        }
        outcome
    }

    /// Finds out whether the only event of `batch` is the cause of its refusal.
    fn confirm_refusal(
        &mut self,
        batch: &Batch,
        part: &Part,
        status: u16,
        backlog: Backlog,
    ) -> Verdict {
        let (now, database_id) = (self.now(), self.database_id.clone());
        let notice_at = |time| batch.refusal_notice(part, status, time, &database_id);
        let mut outcome = self.send(notice_at(backlog.newest_delivered.unwrap_or(now)));
        if matches!(outcome, Outcome::Refused { .. }) && backlog.newest_delivered.is_some() {
            // That time may be too old by now.
            outcome = self.send(notice_at(now));
        }
        match outcome {
            Outcome::Accepted { .. } => {}
            Outcome::Erred { status, .. } => return self.fail(&format!("status {status}"), None),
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
            Outcome::Erred { status, .. } => {
                self.batch_bytes_max = BATCH_BYTES_MAX;
                self.last_backoff = None;
                self.progress.succeed(TASK);
                self.set_aside(part, status)
            }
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

    fn set_aside(&self, part: &Part, status: u16) -> Verdict {
        let message = format!(
            "the events of {} wait, because {} responds to {} with status {status}; let it accept this event, or refuse it with \
             status 400",
            part.collection,
            self.destination.address(),
            describe(part)
        );
        self.progress.fail(&stuck_task(&part.collection), message, self.now());
        Verdict::Stuck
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
