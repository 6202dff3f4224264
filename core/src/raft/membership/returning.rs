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
use crate::host::bugs::bug;
use crate::host::sync::Mutex;
use crate::raft::consensus::Node;
use crate::raft::data::missing::MissingEntries;
use crate::raft::leading::rounds::Support;
use crate::raft::log::raft_log::{RaftLog, RaftLogSummary};
use crate::raft::types::{GroupTypes, LogId, NodeId, Vote};

/// How long a node waits for the responses of all other voters, if no node leads.
pub const ANSWERS_WITHIN: Duration = Duration::from_secs(2);
/// Time in which the other nodes can elect a leader that has the longest log. Then the node with this log counts as
/// lost.
pub const LEADER_WITHIN: Duration = Duration::from_secs(5);

/// How long a node waits for the voters that it knows, before it follows a leader that it does not know.
pub const REPLACED_AFTER: Duration = Duration::from_secs(10);

/// How long the only voter of a group waits for a message of another leader. Leaders send one every 100 ms by default.
pub const OTHERS_WITHIN: Duration = Duration::from_millis(300);

/// Interval for checking whether the node has caught up.
const LOOK: Duration = Duration::from_millis(50);
/// Pause before a member that has not answered is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// The same, after the node takes part in its group again.
const ASK_LATER: Duration = Duration::from_secs(2);
/// Pause before the members are asked again whether the node still lacks entries.
const CHECK_AGAIN: Duration = Duration::from_secs(1);

/// What a member knows about its group, and about a node that asks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Known {
    /// The newest vote of the member.
    pub vote: Option<Vote>,
    /// The last entry in the log of the member.
    pub last: Option<LogId>,
    /// The newest entry that the member knows to be committed.
    pub committed: Option<LogId>,
    /// Whether the member leads the group.
    pub leads: bool,
    /// The last entry that the node which asks has acknowledged to this leader.
    pub acknowledged: Option<LogId>,
}

impl Known {
    /// Returns what the member `node`, which uses `log`, knows about node `peer`.
    pub fn of<C: GroupTypes>(node: &Node<C>, log: &RaftLog, other: NodeId) -> Self {
        let metrics = node.metrics().borrow_watched().clone();
        let leads = metrics.state == ServerState::Leader;
        let RaftLogSummary { vote, last, committed } = log.newest();
        let matched = metrics.replication.as_ref().and_then(|all| all.get(&other).copied());
        Known {
            vote: if leads { Some(metrics.vote) } else { vote },
            last,
            committed,
            leads,
            acknowledged: matched.flatten().filter(|_| leads),
        }
    }

    /// Returns the entries that the node with this `log` lacks although it has acknowledged them to this member.
    fn lost_by(&self, log: &RaftLog) -> Option<MissingEntries> {
        let leader = self.vote?;
        let last = self.acknowledged?;
        let lost = MissingEntries { leader, last };
        log.refusal(&lost).is_none().then_some(lost)
    }
}

/// What a node may do in its group.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    /// Nothing, because not enough members have answered.
    Asking,
    /// It follows a leader that is not one of these voters, which may have been replaced.
    Outdated(BTreeSet<NodeId>),
    /// It follows a leader, and votes for candidates that have this entry or a newer one.
    Behind(LogId),
    /// Everything that Raft allows.
    Over,
    /// Nothing, because the folder is an older copy, from before the others have joined.
    Failed,
}

/// Limits what a node may do until it has rejoined its group. The handlers of messages from other nodes check it for
/// each message.
#[derive(Debug)]
pub struct Probation {
    /// `Rejoin::run` advances it while the node rejoins its group. The handlers of messages read
    /// it, and can set `RejoinPhase::Failed`.
    phase: Mutex<Phase>,
    /// Whether the node was the only voter of its group when it started.
    was_alone: bool,
}

impl Probation {
    /// Whether the message of the leader with the vote `leader` shows that the folder of this node is an older copy:
    /// the node is the only voter that it knows, but another one leads. Then the node takes no part in its group any
    /// more.
    pub(in crate::raft) fn fails<C: GroupTypes>(
        &self,
        leader: &Vote,
        node: &Node<C>,
        log: &RaftLog,
    ) -> bool {
        if !self.was_alone || !leader.committed {
            return false;
        }
        let is_alone = {
            let metrics = node.metrics();
            let metrics = metrics.borrow_watched();
            let is_own = |voter: NodeId| voter == metrics.id;
            metrics.membership_config.voter_ids().all(is_own) && !is_own(leader.leader_id.voted_for)
        };
        // The message may be older than the removal of all other voters.
        let own = log.newest().vote;
        let fails = is_alone && !own.is_some_and(|own| *leader < own);
        if fails {
            self.set(Phase::Failed);
            node.runtime_config().elect(false);
        }
        fails
    }

    /// Whether the node accepts messages of the leader `leader`.
    pub fn follows(&self, leader: NodeId) -> bool {
        match &*self.phase.lock() {
            Phase::Asking | Phase::Failed => false,
            Phase::Outdated(voters) => !voters.contains(&leader),
            Phase::Behind(_) | Phase::Over => true,
        }
    }

    /// Whether the node may vote for a candidate whose log ends with `last`.
    pub fn may_elect(&self, last: Option<&LogId>) -> bool {
        match &*self.phase.lock() {
            Phase::Asking | Phase::Outdated(_) | Phase::Failed => false,
            Phase::Behind(newest) => last >= Some(newest),
            Phase::Over => true,
        }
    }

    /// Whether the vote in the log of the node is at least as new as each vote that the node has given.
    pub(in crate::raft) fn knows_votes(&self) -> bool {
        matches!(*self.phase.lock(), Phase::Behind(_) | Phase::Over)
    }

    /// Returns what the node `local_id` with this `log` can state about its votes. `None` while it may have forgotten
    /// one.
    pub fn support(&self, own: NodeId, log: &RaftLog) -> Option<Support> {
        let vote = self.knows_votes().then(|| log.newest().vote)?;
        Some(Support { node: own, term: vote?.leader_id.term })
    }

    fn is_over(&self) -> bool {
        *self.phase.lock() == Phase::Over
    }

    fn set(&self, phase: Phase) {
        *self.phase.lock() = phase;
    }
}

/// The task that rejoins a node to its group.
pub struct Returning<C: GroupTypes> {
    node: Node<C>,
    log: RaftLog,
    /// The sets of voters that need a majority each.
    voters: Vec<BTreeSet<NodeId>>,
    probation: Arc<Probation>,
}

impl<C: GroupTypes> Returning<C> {
    /// Begins the rejoin of a node that has just started and uses `log`. This must happen before other nodes can reach
    /// it.
    pub async fn begin(node: Node<C>, log: RaftLog) -> Result<Self> {
        let voters = node
            .with_raft_state(|state| state.membership_state.effective().get_joint_config().clone());
        let voters =
            voters.await.map_err(|error| Error::new(Code::Unavailable, error.to_string()))?;
        let own = node.metrics().borrow_watched().id;
        let was_alone = voters.iter().flatten().all(|voter| *voter == own);
        let phase = if bug!("vote_before_asking") { Phase::Over } else { Phase::Asking };
        node.runtime_config().elect(phase == Phase::Over);
        let probation = Arc::new(Probation { phase: Mutex::new(phase), was_alone });
        Ok(Returning { node, log, voters, probation })
    }

    /// The gate that the handlers of messages must check.
    pub fn probation(&self) -> &Arc<Probation> {
        &self.probation
    }

    /// Asks the other voters with `request_report`, until all of them have answered and the rejoin is complete.
    /// `request_report` returns `None` if the node does not answer. If this node lacks entries that it has
    /// acknowledged, they are passed to `on_lost_entries`, again and again, until the node stops.
    pub async fn run<F>(
        mut self,
        ask: impl Fn(NodeId) -> F + Send + Sync,
        mut report: impl FnMut(MissingEntries) + Send,
    ) where
        F: Future<Output = Option<Known>> + Send,
    {
        // The only voter has no member to ask. It waits for a sign that another node leads.
        if self.probation.was_alone {
            C::sleep(OTHERS_WITHIN).await;
            let has_failed = *self.probation.phase.lock() == Phase::Failed;
            if !has_failed {
                self.proceed(None);
            }
            return;
        }
        // Send a request to each other voter.
        let own = self.node.metrics().borrow_watched().id;
        let ask = &ask;
        let asked_after = |other: NodeId, pause: Duration| async move {
            C::sleep(pause).await;
            (other, ask(other).await)
        };
        let ask_all = |others: &BTreeSet<NodeId>, pause: Duration| -> FuturesUnordered<_> {
            others.iter().map(|other| asked_after(*other, pause)).collect()
        };
        let mut others = others_of(&self.voters, own);
        let mut questions = ask_all(&others, Duration::ZERO);
        let mut answers = Answers::default();
        let mut begun = C::now();
        // When enough members had answered.
        let mut settled = None;
        while !questions.is_empty() || !self.probation.is_over() {
            if self.node.metrics().borrow_watched().running_state.is_err() {
                return;
            }
            if settled.is_none()
                && let Some(changed) = self.changed_voters()
            {
                // A leader that this node did not know has sent the new members.
                others = others_of(&changed, own);
                self.voters = changed;
                questions = ask_all(&others, Duration::ZERO);
                answers = Answers { promised: answers.promised, ..Answers::default() };
                begun = C::now();
            }
            // Wait for the next response, or until the state has to be checked again.
            let look = if self.probation.is_over() { ASK_LATER } else { LOOK };
            let answer = match questions.is_empty() {
                true => {
                    C::sleep(look).await;
                    None
                }
                false => C::timeout(look, questions.next()).await.ok().flatten(),
            };
            // If this node has lost entries that it has acknowledged, it stops voting and begins
            // again.
            let lost = answer.and_then(|(_, known)| known?.lost_by(&self.log));
            if let Some(lost) = lost {
                self.node.runtime_config().elect(false);
                self.probation.set(Phase::Asking);
                report(lost);
                // Another leader may have sent the entries meanwhile.
                questions = ask_all(&others, CHECK_AGAIN);
                answers = Answers {
                    promised: answers.promised.max(Some(lost.last)),
                    ..Answers::default()
                };
                begun = C::now();
                settled = None;
                continue;
            }
            // Record the response, or repeat a request that got none.
            if let Some((other, known)) = answer {
                answers.asked.insert(other);
                match known {
                    Some(known) => drop(answers.known.insert(other, known)),
                    None => {
                        let pause = if settled.is_some() { ASK_LATER } else { ASK_AGAIN };
                        questions.push(asked_after(other, pause));
                    }
                }
            }
            // With enough responses, adopt the newest vote, and rejoin the group as far as the log
            // allows.
            let waited = C::now() - begun;
            if settled.is_none() && answers.are_enough(&self.voters, own, waited) {
                self.adopt_vote(&answers).await;
                settled = Some(C::now());
            } else if settled.is_none() && waited >= REPLACED_AFTER && !self.probation.is_over() {
                self.probation.set(Phase::Outdated(others.clone()));
            }
            if let Some(settled) = settled.filter(|_| !self.probation.is_over()) {
                self.proceed(answers.newest(C::now() - settled > LEADER_WITHIN));
            }
        }
    }

    /// Returns the present sets of voters, if they have changed.
    fn changed_voters(&self) -> Option<Vec<BTreeSet<NodeId>>> {
        let metrics = self.node.metrics().borrow_watched().clone();
        let found = metrics.membership_config.get_joint_config();
        (*found != self.voters).then(|| found.clone())
    }

    /// Makes the node vote for the candidate with the newest vote of all members, if its own vote is from an earlier
    /// term. The candidate does not get this vote, because nothing is sent to it.
    async fn adopt_vote(&self, answers: &Answers) {
        let votes = answers.known.values().filter_map(|known| known.vote);
        let Some(newest) = votes.map(|vote| vote.leader_id).max_by_key(|it| it.term) else {
            return;
        };
        let end = LogId::new_term_index(u64::MAX, u64::MAX);
        let vote = Vote::new(newest.term, newest.voted_for);
        let mut own = self.log.newest().vote;
        while own.is_none_or(|own| own.leader_id.term < newest.term) {
            let mut request = VoteRequest::<C>::new(vote, Some(end));
            // After a start or a message of a leader, Raft refuses to vote for some time, unless that leader transfers
            // the leadership. If the node follows another leader meanwhile, the response names it.
            request.leadership_transfer_from = own;
            // This fails only if the node has stopped, which the caller checks.
            let Ok(answer) = self.node.vote(request).await else { return };
            own = Some(answer.vote);
        }
    }

    /// Lets the node take part in its group. `required` is the entry that it needs to complete the rejoin.
    fn proceed(&self, newest: Option<LogId>) {
        let last = self.log.newest().last;
        match newest.filter(|newest| last < Some(*newest)) {
            Some(newest) => self.probation.set(Phase::Behind(newest)),
            None => {
                self.probation.set(Phase::Over);
                self.node.runtime_config().elect(true);
            }
        }
    }
}

/// Returns all voters except `local_id`.
fn others_of(voters: &[BTreeSet<NodeId>], own: NodeId) -> BTreeSet<NodeId> {
    voters.iter().flatten().copied().filter(|voter| *voter != own).collect()
}

/// The responses that a node has received so far.
#[derive(Debug, Default)]
struct Answers {
    /// The members that have answered, or did not answer in time.
    asked: BTreeSet<NodeId>,
    known: BTreeMap<NodeId, Known>,
    /// The last entry that this node has lost although it has acknowledged it.
    promised: Option<LogId>,
}

impl Answers {
    /// Whether the node `local_id` can take part in its group, after it has asked the `voters` for this time.
    fn are_enough(&self, voters: &[BTreeSet<NodeId>], own: NodeId, waited: Duration) -> bool {
        let has = |voter: &NodeId| *voter == own || self.known.contains_key(voter);
        if voters.iter().flatten().all(has) {
            return true;
        }
        let all_asked =
            voters.iter().flatten().all(|voter| has(voter) || self.asked.contains(voter));
        let newest_term = |known: &Known| known.vote.map_or(0, |vote| vote.leader_id.term);
        let newest = self.known.values().max_by_key(|known| newest_term(known));
        if all_asked && newest.is_some_and(|known| known.leads) {
            return true;
        }
        let majority =
            |set: &BTreeSet<NodeId>| set.iter().filter(|voter| has(voter)).count() > set.len() / 2;
        waited >= ANSWERS_WITHIN && voters.iter().all(majority)
    }

    /// Returns the entry that a candidate needs. If the nodes had enough time to elect a leader, only committed
    /// entries count.
    fn newest(&self, has_waited: bool) -> Option<LogId> {
        let of = |known: &Known| if has_waited { known.committed } else { known.last };
        self.known.values().map(of).max().flatten().max(self.promised)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(term: u64, leads: bool) -> Known {
        Known { vote: Some(Vote::new_committed(term, 2)), leads, ..Known::default() }
    }

    /// Responses of these nodes to node 1. The others were asked in vain.
    fn answers(known: &[(NodeId, Known)]) -> Answers {
        let known = known.iter().copied().collect();
        Answers { asked: BTreeSet::from([2, 3, 4, 5]), known, promised: None }
    }

    #[test]
    fn a_node_waits_for_all_other_voters_unless_one_leads_or_they_are_missing() {
        let three = [BTreeSet::from([1, 2, 3])];
        let enough = |answers: &Answers, waited| answers.are_enough(&three, 1, waited);
        assert!(enough(&answers(&[(2, known(3, false)), (3, known(3, false))]), Duration::ZERO));
        assert!(enough(&answers(&[(2, known(3, true))]), Duration::ZERO));
        // The other node may know a newer leader.
        let early = Answers { asked: BTreeSet::from([2]), ..answers(&[(2, known(3, true))]) };
        assert!(!enough(&early, Duration::ZERO));
        let one = answers(&[(2, known(3, false))]);
        assert!(!enough(&one, ANSWERS_WITHIN / 2));
        assert!(enough(&one, ANSWERS_WITHIN));
        assert!(!enough(&answers(&[]), ANSWERS_WITHIN));
        // Node 2 does not know yet that another node is elected.
        let five = [BTreeSet::from([1, 2, 3, 4, 5])];
        let deposed = answers(&[(2, known(3, true)), (3, known(4, false))]);
        assert!(!deposed.are_enough(&five, 1, Duration::ZERO));
        // While the voters change, each set needs a majority.
        let changing = [BTreeSet::from([1, 2]), BTreeSet::from([1, 2, 3, 4])];
        assert!(!one.are_enough(&changing, 1, ANSWERS_WITHIN));
    }

    #[test]
    fn only_committed_entries_count_after_the_others_had_time_to_elect_a_leader() {
        let entry = |term, index| Some(LogId::new_term_index(term, index));
        let other = Known { last: entry(2, 9), committed: entry(2, 7), ..Known::default() };
        let mut answers = answers(&[(2, other), (3, Known::default())]);
        assert_eq!((answers.newest(false), answers.newest(true)), (entry(2, 9), entry(2, 7)));
        answers.promised = entry(2, 8);
        assert_eq!((answers.newest(false), answers.newest(true)), (entry(2, 9), entry(2, 8)));
    }

    #[test]
    fn a_node_follows_and_votes_only_as_its_phase_allows() {
        let [older, newest] =
            [(2, 100), (3, 90)].map(|(term, index)| LogId::new_term_index(term, index));
        let may = |phase| {
            let probation = Probation { phase: Mutex::new(phase), was_alone: false };
            let elects = [None, Some(&older), Some(&newest)].map(|last| probation.may_elect(last));
            assert_eq!(probation.knows_votes(), elects[2]);
            ([2, 4].map(|leader| probation.follows(leader)), elects)
        };
        assert_eq!(may(Phase::Asking), ([false; 2], [false; 3]));
        assert_eq!(may(Phase::Failed), ([false; 2], [false; 3]));
        // Node 4 has joined while the node was stopped.
        let outdated = Phase::Outdated(BTreeSet::from([2, 3]));
        assert_eq!(may(outdated), ([false, true], [false; 3]));
        assert_eq!(may(Phase::Behind(newest)), ([true; 2], [false, false, true]));
        assert_eq!(may(Phase::Over), ([true; 2], [true; 3]));
    }
}
