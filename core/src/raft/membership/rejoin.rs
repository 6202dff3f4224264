//! Lets a node that has just started rejoin its group safely, even if its folder is an older copy.
//!
//! Raft relies on the promises of each voter: its votes, and the entries that it has acknowledged. The node stores
//! both in its folder. If this folder was replaced by an older copy, for example from a snapshot of the disk, the node
//! breaks promises that it does not know. It could vote twice in a term, or elect a leader that lacks acknowledged
//! writes.
//!
//! The folder cannot show this, but the other members can. So a node that starts asks them first. Before enough of
//! them have answered, it stores no entries of a leader, and takes part in no election. The responses have these
//! effects:
//! - **Votes.** A candidate stores its vote before it asks others for theirs. So the newest vote of all members is at
//!   least as new as each vote that this node has given. The node adopts it, and cannot vote again in an earlier term.
//! - **Entries acknowledged to the present leader.** The leader knows the last one. If the node lacks it, the folder
//!   is an older copy. Raft cannot repair this, because the leader never sends an acknowledged entry again. So the
//!   node copies all data.
//! - **Entries acknowledged to earlier leaders.** At least one other voter has each acknowledged write. So the node
//!   only votes for candidates whose log is as long as the longest one of all members, and becomes a candidate only if
//!   its own log is. When it has caught up, the rules of Raft ensure this, and the rejoin is complete.
//!
//! Enough members have answered if all other voters have. The response of the leader is enough, too, when the others
//! were asked once, because it has all acknowledged writes. If nodes are missing and none leads, the node waits for
//! [`ALL_VOTERS_TIMEOUT`] and then needs a majority. Otherwise a cluster could not start without a lost node. For the
//! same reason, a member with a longer log counts only for a limited time ([`LONGEST_LOG_TIMEOUT`]), and later only
//! with its committed entries. So an older copy is harmless as long as it is the only fault. Three nodes tolerate one
//! fault.
//!
//! An older copy can be from the time when the node was the only voter. Then it knows no member to ask. But the leader
//! of the others sends it messages. So the only voter of a group waits a moment for them before it elects itself
//! ([`SOLE_VOTER_DELAY`]), and stops as soon as another node turns out to lead the group.
//!
//! The members that a node knows may all have been replaced while it was stopped. So if they do not answer for
//! [`KNOWN_VOTERS_TIMEOUT`], it accepts the entries of leaders that are not among them. These entries name the new
//! members, which it asks then.
//!
//! A number for each start, which the others remember, would not detect a copy that was made while the node was
//! running. It would also need a sync on every other node for each start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use openraft::type_config::TypeConfigExt;

use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::host::sync::Mutex;
use crate::raft::consensus::RaftNode;
use crate::raft::leader::read_index::VoterAck;
use crate::raft::log::raft_log::{RaftLog, RaftLogSummary};
use crate::raft::state_transfer::missing_entries::MissingEntries;
use crate::raft::types::{GroupTypeConfig, LogId, NodeId, Vote};

/// How long a node waits for the responses of all other voters, if no node leads.
pub const ALL_VOTERS_TIMEOUT: Duration = Duration::from_secs(2);
/// Time in which the other nodes can elect a leader that has the longest log. Then the node with this log counts as
/// lost.
pub const LONGEST_LOG_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a node waits for the voters that it knows, before it follows a leader that it does not know.
pub const KNOWN_VOTERS_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the only voter of a group waits for a message of another leader. Leaders send one every 100 ms by default.
pub const SOLE_VOTER_DELAY: Duration = Duration::from_millis(300);

/// Interval for checking whether the node has caught up.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Pause before a member that has not answered is asked again.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The same, after the node takes part in its group again.
const SLOW_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Pause before the members are asked again whether the node still lacks entries.
const RECHECK_DELAY: Duration = Duration::from_secs(1);

/// What a member knows about its group, and about a node that asks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerLogReport {
    /// The newest vote of the member.
    pub vote: Option<Vote>,
    /// The last entry in the log of the member.
    pub last_log_id: Option<LogId>,
    /// The newest entry that the member knows to be committed.
    pub committed: Option<LogId>,
    /// Whether the member leads the group.
    pub is_leader: bool,
    /// The last entry that the node which asks has acknowledged to this leader.
    pub acknowledged: Option<LogId>,
}

impl PeerLogReport {
    /// Returns what the member `node`, which uses `log`, knows about node `peer`.
    pub fn capture<C: GroupTypeConfig>(node: &RaftNode<C>, log: &RaftLog, peer: NodeId) -> Self {
        let metrics = node.metrics().borrow_watched().clone();
        let is_leader = metrics.state == ServerState::Leader;
        let RaftLogSummary { vote, last_log_id: last, committed } = log.summary();
        let matched = metrics.replication.as_ref().and_then(|all| all.get(&peer).copied());
        PeerLogReport {
            vote: if is_leader { Some(metrics.vote) } else { vote },
            last_log_id: last,
            committed,
            is_leader,
            acknowledged: matched.flatten().filter(|_| is_leader),
        }
    }

    /// Returns the entries that the node with this `log` lacks although it has acknowledged them to this member.
    fn entries_lost_by(&self, log: &RaftLog) -> Option<MissingEntries> {
        let leader_vote = self.vote?;
        // A lost acknowledged entry is never sent again, so it is treated like one that the leader has purged.
        let last_purged = self.acknowledged?;
        let lost = MissingEntries { leader_vote, last_purged };
        log.reason_to_skip_full_copy(&lost).is_none().then_some(lost)
    }
}

/// What a node may do in its group.
#[derive(Clone, Debug, PartialEq, Eq)]
enum RejoinPhase {
    /// Nothing, because not enough members have answered.
    QueryingPeers,
    /// It follows a leader that is not one of these voters, which may have been replaced.
    StaleMembership(BTreeSet<NodeId>),
    /// It follows a leader, and votes for candidates that have this entry or a newer one.
    CatchingUp(LogId),
    /// Everything that Raft allows.
    Complete,
    /// Nothing, because the folder is an older copy, from before the others have joined.
    Failed,
}

/// Limits what a node may do until it has rejoined its group. The handlers of messages from other nodes check it for
/// each message.
#[derive(Debug)]
pub struct RejoinGate {
    /// `RejoinTask::run` advances it while the node rejoins its group. The handlers of messages read
    /// it, and can set `RejoinPhase::Failed`.
    phase: Mutex<RejoinPhase>,
    /// Whether the node was the only voter of its group when it started.
    was_sole_voter: bool,
}

impl RejoinGate {
    /// Whether the message of the leader with the vote `leader` shows that the folder of this node is an older copy:
    /// the node is the only voter that it knows, but another one leads. Then the node takes no part in its group any
    /// more.
    pub(in crate::raft) fn detect_stale_folder<C: GroupTypeConfig>(
        &self,
        leader: &Vote,
        node: &RaftNode<C>,
        log: &RaftLog,
    ) -> bool {
        if !self.was_sole_voter || !leader.committed {
            return false;
        }
        let is_sole_voter = {
            let metrics = node.metrics();
            let metrics = metrics.borrow_watched();
            let is_local = |voter: NodeId| voter == metrics.id;
            metrics.membership_config.voter_ids().all(is_local)
                && !is_local(leader.leader_id.voted_for)
        };
        // The message may be older than the removal of all other voters.
        let local_vote = log.summary().vote;
        let is_stale = is_sole_voter && !local_vote.is_some_and(|local_vote| *leader < local_vote);
        if is_stale {
            self.set_phase(RejoinPhase::Failed);
            node.runtime_config().elect(false);
        }
        is_stale
    }

    /// Whether the node accepts messages of the leader `leader`.
    pub fn may_follow(&self, leader: NodeId) -> bool {
        match &*self.phase.lock() {
            RejoinPhase::QueryingPeers | RejoinPhase::Failed => false,
            RejoinPhase::StaleMembership(voters) => !voters.contains(&leader),
            RejoinPhase::CatchingUp(_) | RejoinPhase::Complete => true,
        }
    }

    /// Whether the node may vote for a candidate whose log ends with `last`.
    pub fn may_vote_for(&self, last: Option<&LogId>) -> bool {
        match &*self.phase.lock() {
            RejoinPhase::QueryingPeers | RejoinPhase::StaleMembership(_) | RejoinPhase::Failed => {
                false
            }
            RejoinPhase::CatchingUp(required) => last >= Some(required),
            RejoinPhase::Complete => true,
        }
    }

    /// Whether the vote in the log of the node is at least as new as each vote that the node has given.
    pub(in crate::raft) fn is_vote_up_to_date(&self) -> bool {
        matches!(*self.phase.lock(), RejoinPhase::CatchingUp(_) | RejoinPhase::Complete)
    }

    /// Returns what the node `local_id` with this `log` can state about its votes. `None` while it may have forgotten
    /// one.
    pub fn voter_ack(&self, local_id: NodeId, log: &RaftLog) -> Option<VoterAck> {
        let vote = self.is_vote_up_to_date().then(|| log.summary().vote)?;
        Some(VoterAck { node: local_id, term: vote?.leader_id.term })
    }

    fn is_complete(&self) -> bool {
        *self.phase.lock() == RejoinPhase::Complete
    }

    fn set_phase(&self, phase: RejoinPhase) {
        *self.phase.lock() = phase;
    }
}

/// The task that rejoins a node to its group.
pub struct RejoinTask<C: GroupTypeConfig> {
    node: RaftNode<C>,
    log: RaftLog,
    /// The sets of voters that need a majority each.
    voter_sets: Vec<BTreeSet<NodeId>>,
    gate: Arc<RejoinGate>,
}

impl<C: GroupTypeConfig> RejoinTask<C> {
    /// Begins the rejoin of a node that has just started and uses `log`. This must happen before other nodes can reach
    /// it.
    pub async fn begin(node: RaftNode<C>, log: RaftLog) -> Result<Self> {
        let voters = node
            .with_raft_state(|state| state.membership_state.effective().get_joint_config().clone());
        let voters =
            voters.await.map_err(|error| Error::new(Code::Unavailable, error.to_string()))?;
        let local_id = node.metrics().borrow_watched().id;
        let was_sole_voter = voters.iter().flatten().all(|voter| *voter == local_id);
        let phase = if seeded_bug!("vote_before_asking") {
            RejoinPhase::Complete
        } else {
            RejoinPhase::QueryingPeers
        };
        node.runtime_config().elect(phase == RejoinPhase::Complete);
        let gate = Arc::new(RejoinGate { phase: Mutex::new(phase), was_sole_voter });
        Ok(RejoinTask { node, log, voter_sets: voters, gate })
    }

    /// The gate that the handlers of messages must check.
    pub fn gate(&self) -> &Arc<RejoinGate> {
        &self.gate
    }

    /// Asks the other voters with `request_report`, until all of them have answered and the rejoin is complete.
    /// `request_report` returns `None` if the node does not answer. If this node lacks entries that it has
    /// acknowledged, they are passed to `on_lost_entries`, again and again, until the node stops.
    pub async fn run<F>(
        mut self,
        request_report: impl Fn(NodeId) -> F + Send + Sync,
        mut on_lost_entries: impl FnMut(MissingEntries) + Send,
    ) where
        F: Future<Output = Option<PeerLogReport>> + Send,
    {
        // The only voter has no member to ask. It waits for a sign that another node leads.
        if self.gate.was_sole_voter {
            C::sleep(SOLE_VOTER_DELAY).await;
            let has_failed = *self.gate.phase.lock() == RejoinPhase::Failed;
            if !has_failed {
                self.advance_phase(None);
            }
            return;
        }
        // Send a request to each other voter.
        let local_id = self.node.metrics().borrow_watched().id;
        let request_report = &request_report;
        let request_after = |peer: NodeId, delay: Duration| async move {
            C::sleep(delay).await;
            (peer, request_report(peer).await)
        };
        let request_all = |peers: &BTreeSet<NodeId>, delay: Duration| -> FuturesUnordered<_> {
            peers.iter().map(|peer| request_after(*peer, delay)).collect()
        };
        let mut peers = other_voters(&self.voter_sets, local_id);
        let mut requests = request_all(&peers, Duration::ZERO);
        let mut responses = PeerReports::default();
        let mut started_at = C::now();
        // When enough members had answered.
        let mut enough_reports_at = None;
        while !requests.is_empty() || !self.gate.is_complete() {
            if self.node.metrics().borrow_watched().running_state.is_err() {
                return;
            }
            if enough_reports_at.is_none()
                && let Some(changed_voter_sets) = self.changed_voters()
            {
                // A leader that this node did not know has sent the new members.
                peers = other_voters(&changed_voter_sets, local_id);
                self.voter_sets = changed_voter_sets;
                requests = request_all(&peers, Duration::ZERO);
                responses = PeerReports {
                    last_lost_acked_entry: responses.last_lost_acked_entry,
                    ..PeerReports::default()
                };
                started_at = C::now();
            }
            // Wait for the next response, or until the state has to be checked again.
            let poll_interval =
                if self.gate.is_complete() { SLOW_RETRY_DELAY } else { POLL_INTERVAL };
            let response = if requests.is_empty() {
                C::sleep(poll_interval).await;
                None
            } else {
                C::timeout(poll_interval, requests.next()).await.ok().flatten()
            };
            // If this node has lost entries that it has acknowledged, it stops voting and begins
            // again.
            let lost_entries = response.and_then(|(_, report)| report?.entries_lost_by(&self.log));
            if let Some(lost_entries) = lost_entries {
                self.node.runtime_config().elect(false);
                self.gate.set_phase(RejoinPhase::QueryingPeers);
                on_lost_entries(lost_entries);
                // Another leader may have sent the entries meanwhile.
                requests = request_all(&peers, RECHECK_DELAY);
                responses = PeerReports {
                    last_lost_acked_entry: responses
                        .last_lost_acked_entry
                        .max(Some(lost_entries.last_purged)),
                    ..PeerReports::default()
                };
                started_at = C::now();
                enough_reports_at = None;
                continue;
            }
            // Record the response, or repeat a request that got none.
            if let Some((peer, report)) = response {
                responses.queried_peers.insert(peer);
                match report {
                    Some(report) => drop(responses.reports.insert(peer, report)),
                    None => {
                        let delay = if enough_reports_at.is_some() {
                            SLOW_RETRY_DELAY
                        } else {
                            RETRY_DELAY
                        };
                        requests.push(request_after(peer, delay));
                    }
                }
            }
            // With enough responses, adopt the newest vote, and rejoin the group as far as the log
            // allows.
            let elapsed = C::now() - started_at;
            if enough_reports_at.is_none()
                && responses.has_enough_reports(&self.voter_sets, local_id, elapsed)
            {
                self.adopt_vote(&responses).await;
                enough_reports_at = Some(C::now());
            } else if enough_reports_at.is_none()
                && elapsed >= KNOWN_VOTERS_TIMEOUT
                && !self.gate.is_complete()
            {
                self.gate.set_phase(RejoinPhase::StaleMembership(peers.clone()));
            }
            if let Some(enough_reports_at) = enough_reports_at.filter(|_| !self.gate.is_complete())
            {
                self.advance_phase(
                    responses.required_entry(C::now() - enough_reports_at > LONGEST_LOG_TIMEOUT),
                );
            }
        }
    }

    /// Returns the present sets of voters, if they have changed.
    fn changed_voters(&self) -> Option<Vec<BTreeSet<NodeId>>> {
        let metrics = self.node.metrics().borrow_watched().clone();
        let voters = metrics.membership_config.get_joint_config();
        (*voters != self.voter_sets).then(|| voters.clone())
    }

    /// Makes the node vote for the candidate with the newest vote of all members, if its own vote is from an earlier
    /// term. The candidate does not get this vote, because nothing is sent to it.
    async fn adopt_vote(&self, responses: &PeerReports) {
        let votes = responses.reports.values().filter_map(|report| report.vote);
        let Some(newest) = votes.map(|vote| vote.leader_id).max_by_key(|it| it.term) else {
            return;
        };
        let max_log_id = LogId::new_term_index(u64::MAX, u64::MAX);
        let vote = Vote::new(newest.term, newest.voted_for);
        let mut local_vote = self.log.summary().vote;
        while local_vote.is_none_or(|local_vote| local_vote.leader_id.term < newest.term) {
            let mut request = VoteRequest::<C>::new(vote, Some(max_log_id));
            // After a start or a message of a leader, Raft refuses to vote for some time, unless that leader transfers
            // the leadership. If the node follows another leader meanwhile, the response names it.
            request.leadership_transfer_from = local_vote;
            // This fails only if the node has stopped, which the caller checks.
            let Ok(response) = self.node.vote(request).await else { return };
            local_vote = Some(response.vote);
        }
    }

    /// Lets the node take part in its group. `required` is the entry that it needs to complete the rejoin.
    fn advance_phase(&self, required: Option<LogId>) {
        let last = self.log.summary().last_log_id;
        match required.filter(|required| last < Some(*required)) {
            Some(required) => self.gate.set_phase(RejoinPhase::CatchingUp(required)),
            None => {
                self.gate.set_phase(RejoinPhase::Complete);
                self.node.runtime_config().elect(true);
            }
        }
    }
}

/// Returns all voters except `local_id`.
fn other_voters(voters: &[BTreeSet<NodeId>], local_id: NodeId) -> BTreeSet<NodeId> {
    voters.iter().flatten().copied().filter(|voter| *voter != local_id).collect()
}

/// The responses that a node has received so far.
#[derive(Debug, Default)]
struct PeerReports {
    /// The members that have answered, or did not answer in time.
    queried_peers: BTreeSet<NodeId>,
    reports: BTreeMap<NodeId, PeerLogReport>,
    /// The last entry that this node has lost although it has acknowledged it.
    last_lost_acked_entry: Option<LogId>,
}

impl PeerReports {
    /// Whether the node `local_id` can take part in its group, after it has asked the `voters` for this time.
    fn has_enough_reports(
        &self,
        voters: &[BTreeSet<NodeId>],
        local_id: NodeId,
        waited: Duration,
    ) -> bool {
        let has_responded = |voter: &NodeId| *voter == local_id || self.reports.contains_key(voter);
        if voters.iter().flatten().all(has_responded) {
            return true;
        }
        let all_tried = voters
            .iter()
            .flatten()
            .all(|voter| has_responded(voter) || self.queried_peers.contains(voter));
        let vote_term = |report: &PeerLogReport| report.vote.map_or(0, |vote| vote.leader_id.term);
        let newest = self.reports.values().max_by_key(|report| vote_term(report));
        if all_tried && newest.is_some_and(|report| report.is_leader) {
            return true;
        }
        let has_majority = |set: &BTreeSet<NodeId>| {
            set.iter().filter(|voter| has_responded(voter)).count() > set.len() / 2
        };
        waited >= ALL_VOTERS_TIMEOUT && voters.iter().all(has_majority)
    }

    /// Returns the entry that a candidate needs. If the nodes had enough time to elect a leader, only committed
    /// entries count.
    fn required_entry(&self, is_committed_only: bool) -> Option<LogId> {
        let entry_of = |report: &PeerLogReport| {
            if is_committed_only { report.committed } else { report.last_log_id }
        };
        self.reports.values().map(entry_of).max().flatten().max(self.last_lost_acked_entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer_report(term: u64, is_leader: bool) -> PeerLogReport {
        PeerLogReport {
            vote: Some(Vote::new_committed(term, 2)),
            is_leader,
            ..PeerLogReport::default()
        }
    }

    /// Responses of these nodes to node 1. The others were asked in vain.
    fn reports_from(reports: &[(NodeId, PeerLogReport)]) -> PeerReports {
        let reports = reports.iter().copied().collect();
        PeerReports {
            queried_peers: BTreeSet::from([2, 3, 4, 5]),
            reports,
            last_lost_acked_entry: None,
        }
    }

    #[test]
    fn a_node_waits_for_all_other_voters_unless_one_leads_or_they_are_missing() {
        let three = [BTreeSet::from([1, 2, 3])];
        let has_enough =
            |responses: &PeerReports, waited| responses.has_enough_reports(&three, 1, waited);
        assert!(has_enough(
            &reports_from(&[(2, peer_report(3, false)), (3, peer_report(3, false))]),
            Duration::ZERO
        ));
        assert!(has_enough(&reports_from(&[(2, peer_report(3, true))]), Duration::ZERO));
        // The other node may know a newer leader.
        let early = PeerReports {
            queried_peers: BTreeSet::from([2]),
            ..reports_from(&[(2, peer_report(3, true))])
        };
        assert!(!has_enough(&early, Duration::ZERO));
        let one_report = reports_from(&[(2, peer_report(3, false))]);
        assert!(!has_enough(&one_report, ALL_VOTERS_TIMEOUT / 2));
        assert!(has_enough(&one_report, ALL_VOTERS_TIMEOUT));
        assert!(!has_enough(&reports_from(&[]), ALL_VOTERS_TIMEOUT));
        // Node 2 does not know yet that another node is elected.
        let five = [BTreeSet::from([1, 2, 3, 4, 5])];
        let deposed = reports_from(&[(2, peer_report(3, true)), (3, peer_report(4, false))]);
        assert!(!deposed.has_enough_reports(&five, 1, Duration::ZERO));
        // While the voters change, each set needs a majority.
        let changing = [BTreeSet::from([1, 2]), BTreeSet::from([1, 2, 3, 4])];
        assert!(!one_report.has_enough_reports(&changing, 1, ALL_VOTERS_TIMEOUT));
    }

    #[test]
    fn only_committed_entries_count_after_the_others_had_time_to_elect_a_leader() {
        let entry = |term, index| Some(LogId::new_term_index(term, index));
        let peer = PeerLogReport {
            last_log_id: entry(2, 9),
            committed: entry(2, 7),
            ..PeerLogReport::default()
        };
        let mut responses = reports_from(&[(2, peer), (3, PeerLogReport::default())]);
        assert_eq!(
            (responses.required_entry(false), responses.required_entry(true)),
            (entry(2, 9), entry(2, 7))
        );
        responses.last_lost_acked_entry = entry(2, 8);
        assert_eq!(
            (responses.required_entry(false), responses.required_entry(true)),
            (entry(2, 9), entry(2, 8))
        );
    }

    #[test]
    fn a_node_follows_and_votes_only_as_its_phase_allows() {
        let [older, newest] =
            [(2, 100), (3, 90)].map(|(term, index)| LogId::new_term_index(term, index));
        let permissions = |phase| {
            let gate = RejoinGate { phase: Mutex::new(phase), was_sole_voter: false };
            let vote_permissions =
                [None, Some(&older), Some(&newest)].map(|last| gate.may_vote_for(last));
            assert_eq!(gate.is_vote_up_to_date(), vote_permissions[2]);
            ([2, 4].map(|leader| gate.may_follow(leader)), vote_permissions)
        };
        assert_eq!(permissions(RejoinPhase::QueryingPeers), ([false; 2], [false; 3]));
        assert_eq!(permissions(RejoinPhase::Failed), ([false; 2], [false; 3]));
        // Node 4 has joined while the node was stopped.
        let outdated = RejoinPhase::StaleMembership(BTreeSet::from([2, 3]));
        assert_eq!(permissions(outdated), ([false, true], [false; 3]));
        assert_eq!(permissions(RejoinPhase::CatchingUp(newest)), ([true; 2], [false, false, true]));
        assert_eq!(permissions(RejoinPhase::Complete), ([true; 2], [true; 3]));
    }
}
