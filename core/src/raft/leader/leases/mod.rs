//! Leases, with which every voter answers linearizable reads without a message.
//!
//! ```text
//!   voter ──── asks at time t ────▶ leader: confirms its leadership, and notes the holder (`grants.rs`)
//!   voter ◀─── a lease until t + L ─┘
//!   until then, Raft learns that a node has stored an entry only when each holder has stored it
//! ```
//!
//! **The rule.** While a lease lasts, no entry is committed unless the holder has it in its log. So everything that a
//! client has seen before a read began is in this log, and the holder answers when it has applied its last entry. The
//! rule delays the commit and not only the response to the writer, because other nodes show an entry as soon as it is
//! committed.
//!
//! **Why the rule holds.**
//! - **In the term of the lease**, a commit needs the response of another node, and `network_adapter.rs` passes each
//!   response through `ReadLeases::wait_for_lease_holders`. The leader counts a lease from a later moment than its holder
//!   does.
//! - **A later leader** was elected after t, because the leadership was confirmed after t (`read_index.rs`). It does
//!   not know the leases, so it releases no response for the length of one. Voters need not remember anything, so they
//!   may restart at any time.
//! - **A voter without leases** would not wait as a leader. So a leader grants leases only while all voters ask for
//!   them.
//! - **Changed members** could leave a single voter, which commits without a response, or add a voter without leases.
//!   So a lease ends with the next entry that changes the members. Its holder gets this entry like any other.
//! - **A paused process** finds its lease over when it continues. The time is checked after the read has begun.
//!
//! **Clocks** need not agree, but their rates must, within a tenth. If the monotonic clock of a holder stops while the
//! other clocks run, the holder can give an old response. So leases are an option, and only for reads that ask for
//! `linearizable`.

mod grants;

use std::pin::pin;
use std::time::Duration;

use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::InstantOf;
use tokio::sync::Notify;

pub(super) use self::grants::LeaderView;
use self::grants::LeaseGrants;
use crate::host::bugs::seeded_bug;
use crate::host::sync::Mutex;
use crate::raft::consensus::RaftTiming;
use crate::raft::log::raft_log::RaftLog;
use crate::raft::types::{GroupTypeConfig, LogId, NodeId};

/// A lease, as the leader grants it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadLease {
    /// The term of the leader.
    pub term: u64,
    /// The holder needs this entry. Entries up to it may have been committed without the holder.
    pub start_index: u64,
    /// How long the lease lasts, from the moment at which the holder has asked for it.
    pub duration: Duration,
}

/// The lease of this node.
#[derive(Clone, Copy, Debug)]
struct HeldLease {
    /// The lease as the leader has granted it.
    lease: ReadLease,
    /// When it expires, as the time since `ReadLeases::clock_base`.
    expires_at: Duration,
}

/// The lease that a node holds in its group, and those that it has granted as the leader.
pub struct ReadLeases<C: GroupTypeConfig> {
    /// The log of this node. Its last entry and its last change of members decide whether a lease
    /// is valid.
    log: RaftLog,
    /// The length of the leases that this node requests, and waits for as a new leader.
    lease_duration: Duration,
    /// All times count from this moment.
    clock_base: InstantOf<C>,
    /// The newest lease of this node, which may have expired. Only `renew` writes it.
    local_lease: Mutex<Option<HeldLease>>,
    /// The leases that this node has granted. The lock is never held across an `await`, or together
    /// with `local_lease`.
    grants: Mutex<LeaseGrants>,
    /// Wakes the append responses that are held back until a lease holder has their entries.
    match_advanced: Notify,
}

impl<C: GroupTypeConfig> ReadLeases<C> {
    /// Creates the leases of the node with this `log`. Runs on the runtime of Raft.
    pub fn new(log: RaftLog, timing: &RaftTiming) -> Self {
        // This is also the longest time that a message may take there and back.
        let lease_duration = Duration::from_millis(timing.election_timeout_ms * 4 / 5);
        let local_lease = Mutex::default();
        let grants = Mutex::new(LeaseGrants::new(lease_duration));
        ReadLeases {
            log,
            lease_duration,
            clock_base: C::now(),
            local_lease,
            grants,
            match_advanced: Notify::new(),
        }
    }

    /// The length of the leases that this node asks for, and waits for as a new leader.
    pub fn lease_duration(&self) -> Duration {
        self.lease_duration
    }

    fn now(&self) -> Duration {
        C::now() - self.clock_base
    }

    /// Replaces the lease of this node by the one that `request` returns, if any. The request must not have been made
    /// yet.
    pub(super) async fn renew(&self, request: impl Future<Output = Option<ReadLease>>) {
        let requested_at = self.now();
        if let Some(lease) = request.await {
            *self.local_lease.lock() =
                Some(HeldLease { lease, expires_at: requested_at + lease.duration });
        }
    }

    /// Returns the lease of this node and the last entry of its log, if the lease is valid.
    pub(super) fn valid_local_lease(&self) -> Option<(ReadLease, u64)> {
        let HeldLease { lease, expires_at } = (*self.local_lease.lock())?;
        let (last_log_id, last_membership_index) = self.log.last_entry_and_membership();
        let last_log_id = last_log_id
            .filter(|it| it.leader_id.term == lease.term && it.index >= lease.start_index)?;
        let has_same_members =
            last_membership_index <= lease.start_index || seeded_bug!("lease_outlives_members");
        (has_same_members && self.now() < expires_at).then_some((lease, last_log_id.index))
    }

    /// Grants a lease to `node`, which has asked for one of this `length`. The leadership must have been confirmed
    /// since it has asked.
    pub(super) fn grant(
        &self,
        node: NodeId,
        length: Duration,
        view: &LeaderView,
    ) -> Option<ReadLease> {
        let lease = self.grants.lock().grant(node, length, view, self.now())?;
        // In this order: a change that is not in the log yet comes after `lease.start_index`, and waits for the holder.
        let (_, last_membership_index) = self.log.last_entry_and_membership();
        (last_membership_index <= view.membership_index).then_some(lease)
    }

    /// Records that `node` has stored the log up to `matched`. Returns when Raft may learn this, which is when all
    /// lease holders have the entry too, or their leases have expired.
    pub(in crate::raft) async fn wait_for_lease_holders(&self, node: NodeId, matched: LogId) {
        let term = matched.leader_id.term;
        let index = matched.index;
        // A leader commits entries of earlier terms only together with one of its own.
        let vote = self.log.summary().vote;
        if vote.is_some_and(|vote| vote.leader_id.term != term) {
            return;
        }
        if self.grants.lock().record_match(node, term, index, self.now()) {
            self.match_advanced.notify_waiters();
        }
        loop {
            // This is woken from now on, also before it is polled.
            let match_advanced = pin!(self.match_advanced.notified());
            let now = self.now();
            // `None` means that the entry is released. Otherwise this is when the leases that hold it back end.
            let Some(blocked_until) = self.grants.lock().try_release_for_commit(term, index, now)
            else {
                return;
            };
            // After a timeout, the leases are over or were renewed.
            let _ = C::timeout(blocked_until - now, match_advanced).await;
        }
    }
}
