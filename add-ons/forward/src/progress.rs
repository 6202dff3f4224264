//! The counts, the lag and the problems of forwarding, for metrics, alerts and the log. They outlast a
//! [`Forwarder`](crate::Forwarder), because counters must not decrease.

use std::collections::BTreeMap;
use std::fmt;

use blockdb::Timestamp;
use blockdb::unstable::system::Mutex;

/// How important a line of the log is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoteLevel {
    /// A text of the destination. It can quote documents, and no erasure reaches a log.
    Debug,
    /// Normal operation.
    Info,
    /// Events are late, were not delivered, or may arrive again.
    Warning,
}

/// The counts since the start of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Events that the destination has accepted.
    pub delivered: u64,
    /// Events that it has refused for good.
    pub refused: u64,
    /// Records that were erased or have expired before they were delivered.
    pub erased: u64,
    /// Collections that were dropped. Their last records may not have been delivered.
    pub dropped_collections: u64,
    /// Cursors that a new `since` has moved forward, perhaps past events.
    pub skips: u64,
    /// Attempts that have failed, and are repeated.
    pub failures: u64,
}

/// A failure that lasts, or a loss of events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// When it began.
    pub since: Timestamp,
    /// A description for operators.
    pub message: String,
}

/// Forwarding at one moment.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The counts.
    pub counts: Counts,
    /// The commit time of the oldest event that is known to wait.
    pub oldest_pending: Option<Timestamp>,
    /// The failures that last, by the task that fails.
    pub failures: BTreeMap<String, Problem>,
    /// The last time that events were refused, or were dropped with their collection.
    pub last_loss: Option<Problem>,
}

type NoteHandler = dyn Fn(NoteLevel, &str) + Send + Sync;

/// Receives the reports of a forwarder. Other threads can read them.
pub struct Progress {
    status: Mutex<Status>,
    write_note: Box<NoteHandler>,
}

impl fmt::Debug for Progress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.status().fmt(formatter)
    }
}

impl Progress {
    /// `write_note` gets the lines for the log.
    pub fn new(write_note: impl Fn(NoteLevel, &str) + Send + Sync + 'static) -> Progress {
        Progress { status: Mutex::new(Status::default()), write_note: Box::new(write_note) }
    }

    /// The present state.
    pub fn status(&self) -> Status {
        self.status.lock().clone()
    }

    /// Forgets the lag and the failures of a forwarder that has ended.
    pub fn reset(&self) {
        let mut status = self.status.lock();
        status.oldest_pending = None;
        status.failures.clear();
    }

    /// Records that `task` has failed and is repeated. The log gets a message only once.
    pub fn fail(&self, task: &str, message: String, now: Timestamp) {
        let mut status = self.status.lock();
        status.counts.failures += 1;
        let new_failure = Problem { since: now, message: String::new() };
        let failure = status.failures.entry(task.to_owned()).or_insert(new_failure);
        let is_new = std::mem::replace(&mut failure.message, message.clone()) != message;
        drop(status);
        if is_new {
            self.note(NoteLevel::Warning, &message);
        }
    }

    /// Ends the failure of `task`. Returns whether it had one.
    pub fn succeed(&self, task: &str) -> bool {
        self.status.lock().failures.remove(task).is_some()
    }

    pub(crate) fn note(&self, level: NoteLevel, message: &str) {
        (self.write_note)(level, message);
    }

    pub(crate) fn count(&self, change: impl FnOnce(&mut Counts)) {
        change(&mut self.status.lock().counts);
    }

    pub(crate) fn report_loss(&self, message: String, now: Timestamp) {
        self.note(NoteLevel::Warning, &message);
        self.status.lock().last_loss = Some(Problem { since: now, message });
    }

    pub(crate) fn set_oldest_pending(&self, time: Option<Timestamp>) {
        self.status.lock().oldest_pending = time;
    }
}
