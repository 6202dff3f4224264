//! What a leader knows about the leases that it has granted. This file reads no clock and sends nothing. An
//! entry is *released* when every lease holder has it, so that Raft may commit it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::ReadLease;
use crate::host::bugs::seeded_bug;
use crate::raft::types::NodeId;

/// How long a node gets no lease after it has delayed a write for a quarter of one.
const PENALTY_DURATION: Duration = Duration::from_secs(5);

/// The time for which the leader waits for a lease of this `length`, because the holder's clock may be slower.
fn with_drift(length: Duration) -> Duration {
    length + length / 10
}

/// The group of a leader whose leadership was just confirmed.
#[derive(Clone, Debug)]
pub struct LeaderView {
    /// The number of the leader.
    pub leader: NodeId,
    /// Its term.
    pub term: u64,
    /// The newest entry that it has applied.
    pub applied_index: u64,
    /// The voters. They are not being changed.
    pub voters: BTreeSet<NodeId>,
    /// The index of the membership entry that names these voters.
    pub membership_index: u64,
}

/// What the leader knows about another node.
#[derive(Debug, Default)]
struct PeerLeaseState {
    /// The last entry that it has stored.
    match_index: u64,
    /// When it has last asked for a lease, and for which length.
    last_request: Option<(Duration, Duration)>,
    /// The newest released entry at its last request. It must have this entry to get its next lease.
    required_index: Option<u64>,
    /// The end of its lease.
    expires_at: Duration,
    /// Since when the commit of an entry waits for it.
    awaited_since: Option<Duration>,
    /// It gets no lease before this time.
    penalty_until: Duration,
}

impl PeerLeaseState {
    /// Denies the node leases for some time if a commit has waited for it for longer than `delay_max`.
    fn penalize_if_slow(&mut self, delay_max: Duration, now: Duration) {
        if self.awaited_since.is_some_and(|since| now.saturating_sub(since) > delay_max) {
            self.penalty_until = now + PENALTY_DURATION;
        }
    }
}

/// The leases of the newest term in which this node has led.
/// The mutex `ReadLeases::grants` guards them.
#[derive(Debug)]
pub(super) struct LeaseGrants {
    /// The length of this node's leases.
    lease_duration: Duration,
    /// The term of these leases. An acknowledgement from a later term resets all fields except
    /// `lease_duration`.
    term: u64,
    /// The end of all leases of earlier leaders.
    inherited_until: Duration,
    /// The newest entry that Raft knows to be stored on another node. No later one is committed.
    released_index: u64,
    /// The progress and the lease of each other node in this term.
    peers: BTreeMap<NodeId, PeerLeaseState>,
}

impl LeaseGrants {
    pub fn new(length: Duration) -> Self {
        let inherited_until = Duration::ZERO;
        let peers = BTreeMap::new();
        LeaseGrants { lease_duration: length, term: 0, inherited_until, released_index: 0, peers }
    }

    /// Records that `node` has stored the entries up to `index`, which is of `term`. Returns whether a commit waits
    /// for this node.
    pub fn record_match(&mut self, node: NodeId, term: u64, index: u64, now: Duration) -> bool {
        if term > self.term {
            let inherited_until = now + with_drift(self.lease_duration);
            *self = LeaseGrants { term, inherited_until, ..LeaseGrants::new(self.lease_duration) };
        }
        let peer = self.peers.entry(node).or_default();
        if term < self.term || index <= peer.match_index {
            return false;
        }
        peer.match_index = index;
        peer.penalize_if_slow(self.lease_duration / 4, now);
        peer.awaited_since.take().is_some()
    }

    /// Releases the entry `index` of `term` if every lease holder has it, which means that Raft may commit it.
    /// Otherwise returns when their leases end.
    pub fn try_release_for_commit(
        &mut self,
        term: u64,
        index: u64,
        now: Duration,
    ) -> Option<Duration> {
        // Raft ignores the responses to an earlier leader.
        if term < self.term || index <= self.released_index {
            return None;
        }
        if now < self.inherited_until && !seeded_bug!("inherited_lease_ignored") {
            return Some(self.inherited_until);
        }
        let mut wait_until = None;
        for holder in
            self.peers.values_mut().filter(|it| now < it.expires_at && it.match_index < index)
        {
            holder.awaited_since.get_or_insert(now);
            wait_until = wait_until.max(Some(holder.expires_at));
        }
        if wait_until.is_none() || seeded_bug!("commit_without_holder") {
            self.released_index = index;
            return None;
        }
        wait_until
    }

    /// Records that `node` asks for a lease of this `length`, and grants it if that is safe and delays no writes.
    pub fn grant(
        &mut self,
        node: NodeId,
        length: Duration,
        view: &LeaderView,
        now: Duration,
    ) -> Option<ReadLease> {
        if view.term != self.term || view.voters.len() < 2 || !view.voters.contains(&node) {
            return None;
        }
        if node != view.leader {
            let peer = self.peers.entry(node).or_default();
            peer.last_request = Some((now, length));
            peer.penalize_if_slow(self.lease_duration / 4, now);
            let required_index =
                peer.required_index.replace(self.released_index).unwrap_or(self.released_index);
            if peer.match_index < required_index || now < peer.penalty_until {
                return None;
            }
        }
        // Each voter could be the next leader, and waits as long as its own leases last.
        let mut length = self.lease_duration;
        for voter in view.voters.iter().filter(|voter| **voter != view.leader) {
            let (requested_at, requested_length) = self.peers.get(voter)?.last_request?;
            if now.saturating_sub(requested_at) > self.lease_duration {
                return None;
            }
            length = length.min(requested_length);
        }
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.expires_at = peer.expires_at.max(now + with_drift(length));
        }
        let start_index = self.released_index.max(view.applied_index).max(view.membership_index);
        Some(ReadLease { term: self.term, start_index, duration: length })
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    const LEASE_DURATION: Duration = Duration::from_millis(400);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn leader_view(voters: &[NodeId]) -> LeaderView {
        LeaderView {
            leader: 1,
            term: 5,
            applied_index: 9,
            voters: voters.iter().copied().collect(),
            membership_index: 1,
        }
    }

    /// The leader of term 5 after one second. Nodes 2 and 3 have the released entry 10.
    fn grants_of_term_5() -> LeaseGrants {
        let mut grants = LeaseGrants::new(LEASE_DURATION);
        for node in [2, 3] {
            grants.record_match(node, 5, 10, ms(0));
        }
        assert_eq!(grants.try_release_for_commit(5, 10, ms(0)), Some(ms(440)));
        assert_eq!(grants.try_release_for_commit(5, 10, ms(440)), None);
        grants
    }

    fn request_lease(grants: &mut LeaseGrants, node: NodeId, now_ms: u64) -> Option<ReadLease> {
        grants.grant(node, LEASE_DURATION, &leader_view(&[1, 2, 3]), ms(now_ms))
    }

    #[test]
    fn leases_need_recent_requests_of_all_voters_and_last_as_long_as_the_shortest() {
        let mut grants = grants_of_term_5();
        assert_eq!([1, 2, 4].map(|node| request_lease(&mut grants, node, 1000)), [None; 3]);
        let short_lease = Some(ReadLease { term: 5, start_index: 10, duration: ms(80) });
        assert_eq!(grants.grant(3, ms(80), &leader_view(&[1, 2, 3]), ms(1000)), short_lease);
        assert_eq!(
            [1, 2, 4].map(|node| request_lease(&mut grants, node, 1400)),
            [short_lease, short_lease, None]
        );
        assert_eq!(request_lease(&mut grants, 2, 1401), None);
        assert_eq!(grants.grant(1, LEASE_DURATION, &leader_view(&[1]), ms(1401)), None);
    }

    #[test]
    fn an_entry_waits_for_a_holder_until_it_has_the_entry_or_its_lease_is_over() {
        let mut grants = grants_of_term_5();
        assert!(
            request_lease(&mut grants, 2, 1000).is_none()
                && request_lease(&mut grants, 3, 1000).is_some()
        );
        assert!(!grants.record_match(2, 5, 11, ms(1001)));
        assert_eq!(grants.try_release_for_commit(5, 11, ms(1001)), Some(ms(1440)));
        assert!(grants.record_match(3, 5, 11, ms(1002)));
        assert_eq!(grants.try_release_for_commit(5, 11, ms(1002)), None);

        // Node 3 still asks, but stores nothing any more.
        grants.record_match(2, 5, 12, ms(1003));
        assert_eq!(grants.try_release_for_commit(5, 12, ms(1003)), Some(ms(1440)));
        assert!(
            request_lease(&mut grants, 3, 1100).is_some()
                && request_lease(&mut grants, 3, 1200).is_none()
        );
        assert_eq!(grants.try_release_for_commit(5, 12, ms(1440)), Some(ms(1540)));
        assert_eq!(grants.try_release_for_commit(5, 12, ms(1540)), None);

        grants.record_match(3, 5, 12, ms(2000));
        assert!(
            request_lease(&mut grants, 3, 6999).is_none()
                && request_lease(&mut grants, 2, 6999).is_some()
        );
        assert_eq!(request_lease(&mut grants, 3, 7000).map(|lease| lease.start_index), Some(12));
    }

    #[test]
    fn a_node_that_stays_behind_gets_no_lease() {
        let mut grants = grants_of_term_5();
        grants.record_match(2, 5, 100, ms(1000));
        assert_eq!(grants.try_release_for_commit(5, 100, ms(1000)), None);
        assert!(
            request_lease(&mut grants, 3, 1000).is_none()
                && request_lease(&mut grants, 2, 1000).is_some()
        );
        assert_eq!(request_lease(&mut grants, 3, 1100), None);
        grants.record_match(3, 5, 100, ms(1150));
        assert!(request_lease(&mut grants, 3, 1200).is_some());
    }

    #[test]
    fn a_leader_that_is_elected_again_waits_again() {
        let mut grants = grants_of_term_5();
        grants.record_match(2, 7, 11, ms(9000));
        assert_eq!(grants.try_release_for_commit(7, 11, ms(9000)), Some(ms(9440)));
        assert_eq!([3, 2].map(|node| request_lease(&mut grants, node, 9500)), [None; 2]);
    }
}
