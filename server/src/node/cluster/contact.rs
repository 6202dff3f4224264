//! Checks whether a node is in contact with the leader of its cluster. Raft alone does not show this, because a node
//! that was cut off still names the last leader.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use blockdb::hosting::Database;
use blockdb::hosting::node::members;
use blockdb::hosting::node::raft::{Node, TypeConfig};
use blockdb::{Code, Error, Result};
use tokio::time::{Instant, timeout};

use super::leading::Way;
use crate::beat;

/// Interval of the checks.
const EVERY: Duration = Duration::from_secs(1);
/// A leader that does not confirm its leadership within this time has no majority.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// An election takes about two seconds. Until then nothing is wrong.
const ELECTION: Duration = Duration::from_secs(4);

/// When a node last had contact with a leader that has a majority.
#[derive(Clone, Debug)]
pub struct Contact {
    /// Only the task `monitor` writes it. Requests and health checks read it.
    last: Arc<Mutex<Last>>,
    /// Why this node does not belong to the cluster any more.
    ended: Arc<OnceLock<String>>,
}

/// The last contact.
#[derive(Clone, Copy, Debug)]
struct Last {
    /// When a leader last confirmed its majority, or else when this node started.
    at: Instant,
    /// How long this confirmation took. Zero until the first one.
    took: Duration,
}

impl Contact {
    /// Starts with the contact present.
    pub fn begin() -> Self {
        let last = Last { at: Instant::now(), took: Duration::ZERO };
        Contact { last: Arc::new(Mutex::new(last)), ended: Arc::default() }
    }

    fn last(&self) -> Last {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time without contact. Zero if it is short enough for an election, or if this node does not belong to the
    /// cluster any more.
    pub fn lost(&self) -> Duration {
        let lost = Some(self.last().at.elapsed()).filter(|lost| *lost > ELECTION);
        lost.filter(|_| self.ended.get().is_none()).unwrap_or_default()
    }

    /// Whether a leader with a majority has answered recently. False after the start of this node, until one answers.
    pub fn is_present(&self) -> bool {
        let last = self.last();
        !last.took.is_zero() && last.at.elapsed() <= ELECTION
    }

    /// Records that this node does not belong to the cluster any more. Returns false if this was known.
    pub fn end(&self, reason: &Error) -> bool {
        self.ended.set(reason.detail().to_owned()).is_ok()
    }

    /// The error for all requests for data, if this node does not belong to the cluster any more. With this code,
    /// clients try another node.
    pub fn ended(&self) -> Option<Error> {
        self.ended.get().map(|reason| Error::new(Code::Unavailable, reason))
    }

    /// How long a majority of the nodes last took to confirm the leader.
    pub fn took(&self) -> Duration {
        self.last().took
    }

    /// Returns `unavailable` if the contact is lost, or if this node does not belong to the cluster any more.
    pub fn check(&self) -> Result<()> {
        if let Some(ended) = self.ended() {
            return Err(ended);
        }
        match self.lost() {
            Duration::ZERO => Ok(()),
            lost => Err(Error::new(
                Code::Unavailable,
                format!(
                    "this node has had no contact with its cluster for {} s; \
                     continue at another node, after the last event",
                    lost.as_secs()
                ),
            )),
        }
    }

    /// Checks the contact periodically, as long as the node runs.
    pub async fn keep(self, way: Way, node: Node<TypeConfig>, database: Arc<Database>) {
        let mut known = None;
        // The newest entry when a leader first answered. This node has applied no later one before its start.
        let mut first_newest = None;
        loop {
            let begun = Instant::now();
            let applied = || database.status().applied;
            let newest = match database.leads() {
                true => {
                    // The confirmation waits until all committed entries are applied.
                    let confirmed = timeout(ANSWER_WITHIN, members::confirm(&node)).await;
                    confirmed.is_ok_and(|it| it.is_ok()).then(applied)
                }
                false => way.latest(&mut known).await.ok(),
            };
            first_newest = first_newest.or(newest);
            if first_newest.is_some_and(|entry| applied() >= entry) {
                database.note_current();
            }
            if newest.is_some() {
                let last = Last { at: Instant::now(), took: begun.elapsed() };
                *self.last.lock().unwrap_or_else(PoisonError::into_inner) = last;
            }
            beat::next(EVERY).await;
        }
    }
}
