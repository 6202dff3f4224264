//! Checks whether a node is in contact with the leader of its cluster. Raft alone does not show this, because a node
//! that was cut off still names the last leader.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use blockdb::unstable::Database;
use blockdb::unstable::node::members;
use blockdb::unstable::node::raft::{RaftNode, TypeConfig};
use blockdb::{Code, Error, Result};
use tokio::time::{Instant, timeout};

use super::leader_client::LeaderRpcClient;
use super::log_timeline::LogTimeline;
use crate::timer_alignment;

/// Interval of the checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A leader that does not confirm its leadership within this time has no majority.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// An election takes about two seconds. Until then nothing is wrong.
const ELECTION_GRACE: Duration = Duration::from_secs(4);

/// When a node last had contact with a leader that has a majority.
#[derive(Clone, Debug)]
pub struct LeaderContact {
    /// Only the task `monitor` writes it. Requests and health checks read it.
    last_contact: Arc<Mutex<LastContact>>,
    /// The positions that the leaders have confirmed.
    timeline: Arc<Mutex<LogTimeline>>,
    /// Why this node does not belong to the cluster any more.
    retirement_reason: Arc<OnceLock<String>>,
}

/// The last contact.
#[derive(Clone, Copy, Debug)]
struct LastContact {
    /// When a leader last confirmed its majority, or else when this node started.
    confirmed_at: Instant,
    /// How long this confirmation took. Zero until the first one.
    round_trip: Duration,
    /// The newest log entry that the leader had applied then. Zero until the first confirmation.
    leader_index: u64,
}

impl LeaderContact {
    /// Starts with the contact present.
    pub(crate) fn new() -> Self {
        let last = LastContact {
            confirmed_at: Instant::now(),
            round_trip: Duration::ZERO,
            leader_index: 0,
        };
        LeaderContact {
            last_contact: Arc::new(Mutex::new(last)),
            timeline: Arc::default(),
            retirement_reason: Arc::default(),
        }
    }

    fn last_contact(&self) -> LastContact {
        *self.last_contact.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time without contact. Zero if it is short enough for an election, or if this node does not belong to the
    /// cluster any more.
    pub fn time_without_leader(&self) -> Duration {
        let lost_for = Some(self.last_contact().confirmed_at.elapsed())
            .filter(|lost_for| *lost_for > ELECTION_GRACE);
        lost_for.filter(|_| self.retirement_reason.get().is_none()).unwrap_or_default()
    }

    /// Whether a leader with a majority has answered recently. False after the start of this node, until one answers.
    pub fn is_connected(&self) -> bool {
        let last = self.last_contact();
        !last.round_trip.is_zero() && last.confirmed_at.elapsed() <= ELECTION_GRACE
    }

    /// Records that this node does not belong to the cluster any more. Returns false if this was known.
    pub fn mark_retired(&self, reason: &Error) -> bool {
        self.retirement_reason.set(reason.detail().to_owned()).is_ok()
    }

    /// The error for all requests for data, if this node does not belong to the cluster any more. With this code,
    /// clients try another node.
    pub fn retirement_error(&self) -> Option<Error> {
        self.retirement_reason.get().map(|reason| Error::new(Code::Unavailable, reason))
    }

    /// How long a majority of the nodes last took to confirm the leader.
    pub fn round_trip(&self) -> Duration {
        self.last_contact().round_trip
    }

    /// The newest log entry that the leader had applied at the last contact.
    pub fn leader_index(&self) -> u64 {
        self.last_contact().leader_index
    }

    /// For how long the cluster has had a log entry after `applied_index`.
    pub fn lag_of(&self, applied_index: u64) -> Duration {
        let timeline = self.timeline.lock().unwrap_or_else(PoisonError::into_inner);
        timeline.lag(applied_index, Instant::now())
    }

    /// Returns `unavailable` if the contact is lost, or if this node does not belong to the cluster any more.
    pub fn check_connected(&self) -> Result<()> {
        if let Some(retired_error) = self.retirement_error() {
            return Err(retired_error);
        }
        match self.time_without_leader() {
            Duration::ZERO => Ok(()),
            lost_for => Err(Error::new(
                Code::Unavailable,
                format!(
                    "this node has had no contact with its cluster for {} s; \
                     continue at another node, after the last event",
                    lost_for.as_secs()
                ),
            )),
        }
    }

    /// Checks the contact periodically, as long as the node runs.
    pub async fn monitor(
        self,
        leader_client: LeaderRpcClient,
        node: RaftNode<TypeConfig>,
        database: Arc<Database>,
    ) {
        let mut cached_leader = None;
        // The newest entry when a leader first answered. This node has applied no later one before its start.
        let mut first_read_index = None;
        loop {
            let started_at = Instant::now();
            let applied = || database.status().applied_index;
            let read_index = match database.is_leader() {
                true => {
                    // The confirmation waits until all committed entries are applied.
                    let confirmed =
                        timeout(CONFIRM_TIMEOUT, members::confirm_leadership(&node)).await;
                    confirmed.is_ok_and(|it| it.is_ok()).then(applied)
                }
                false => leader_client.read_index(&mut cached_leader).await.ok(),
            };
            first_read_index = first_read_index.or(read_index);
            if first_read_index.is_some_and(|index| applied() >= index) {
                database.mark_up_to_date();
            }
            if let Some(leader_index) = read_index {
                let last = LastContact {
                    confirmed_at: Instant::now(),
                    round_trip: started_at.elapsed(),
                    leader_index,
                };
                *self.last_contact.lock().unwrap_or_else(PoisonError::into_inner) = last;
                let mut timeline = self.timeline.lock().unwrap_or_else(PoisonError::into_inner);
                timeline.record(leader_index, last.confirmed_at);
            }
            timer_alignment::wait_for_next_tick(CHECK_INTERVAL).await;
        }
    }
}
