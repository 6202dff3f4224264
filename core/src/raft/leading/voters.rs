//! Asks the other voters whether they have voted for a later leader.
//!
//! The responses of a majority are enough. So only as many voters are asked as this needs, beginning with those that
//! have answered last time. If they do not answer soon, all others are asked too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::RaftNetworkFactory;
use openraft::network::{NetAppend, RPCOption};
use openraft::raft::AppendError;
use openraft::type_config::TypeConfigExt;

use super::confirming;
use super::rounds::{Support, not_leader};
use crate::error::Result;
use crate::host::bugs::bug;
use crate::raft::types::{GroupTypes, Member, NodeId, Vote};

/// How long the first voters have for their responses before the others are asked. Within a data centre, a response
/// takes less than a millisecond.
const FIRST_WITHIN: Duration = Duration::from_millis(5);
/// Pause before a voter that could not be reached is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(100);

/// The leadership that one round has to confirm, and the voters that can confirm it.
pub(in crate::raft) struct Ballot {
    /// The vote that elected this node.
    pub leader: Vote,
    /// Sets of voters. A majority of each must answer.
    pub sets: Vec<BTreeSet<NodeId>>,
    /// All voters except this node.
    pub others: BTreeMap<NodeId, Member>,
}

impl Ballot {
    fn has_majority(&self, confirmed: &BTreeSet<NodeId>) -> bool {
        let majority = |set: &BTreeSet<NodeId>| set.intersection(confirmed).count() > set.len() / 2;
        self.sets.iter().all(majority)
    }

    /// Whether the leader and the node that has sent `ack` are a majority.
    pub fn is_won_with(&self, support: Support) -> bool {
        let leader = self.leader.leader_id;
        let follows = support.term <= leader.term || bug!("old_vote_confirms");
        follows && self.has_majority(&BTreeSet::from([leader.voted_for, support.node]))
    }

    /// Returns enough voters for a majority, beginning with `preferred`.
    fn enough(&self, preferred: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let mut chosen = BTreeSet::from([self.leader.leader_id.voted_for]);
        let (first, last): (Vec<NodeId>, _) =
            self.others.keys().copied().partition(|voter| preferred.contains(voter));
        for voter in first.into_iter().chain(last) {
            if self.has_majority(&chosen) {
                break;
            }
            chosen.insert(voter);
        }
        chosen
    }
}

/// The response of a voter.
enum Reply {
    /// It has not voted for another leader than the one that asks.
    Follows,
    /// Its newest vote is of this term.
    Voted(u64),
    /// It could not be reached.
    Silent,
}

struct Answer<L> {
    voter: NodeId,
    /// The connection to the voter.
    line: L,
    /// The round of the request.
    round: u64,
    reply: Reply,
}

/// The connections to the other voters. A request stays open after its round, because cancelling it would close the
/// connection.
pub(in crate::raft) struct Voters<C, N>
where
    C: GroupTypes,
    N: RaftNetworkFactory<C>,
{
    network: N,
    /// Time limit for a response.
    within: Duration,
    /// Number of the last round.
    round: u64,
    /// The voters that have confirmed the last round, and this node.
    confirmed: BTreeSet<NodeId>,
    /// Connections without an open request.
    idle: BTreeMap<NodeId, N::Network>,
    /// The voters with an open request.
    asked: BTreeSet<NodeId>,
    answers: FuturesUnordered<BoxFuture<'static, Answer<N::Network>>>,
}

impl<C, N> Voters<C, N>
where
    C: GroupTypes,
    N: RaftNetworkFactory<C>,
    N::Network: NetAppend<C>,
{
    pub fn new(network: N, within: Duration) -> Self {
        Voters {
            network,
            within,
            round: 0,
            confirmed: BTreeSet::new(),
            idle: BTreeMap::new(),
            asked: BTreeSet::new(),
            answers: FuturesUnordered::new(),
        }
    }

    /// Returns when a majority has answered that it has not voted for a later leader. Fails with `not_leader` if a
    /// voter has.
    pub async fn confirm(&mut self, ballot: &Ballot) -> Result<()> {
        self.round += 1;
        let first = ballot.enough(&self.confirmed);
        self.confirmed = BTreeSet::from([ballot.leader.leader_id.voted_for]);
        if let Ok(answered) = C::timeout(FIRST_WITHIN, self.ask(ballot, first)).await {
            return answered;
        }
        self.ask(ballot, ballot.others.keys().copied().collect()).await
    }

    /// Asks the voters in `targets`, and all others if one of them cannot be reached.
    async fn ask(&mut self, ballot: &Ballot, mut wanted: BTreeSet<NodeId>) -> Result<()> {
        let leader = ballot.leader;
        while !ballot.has_majority(&self.confirmed) {
            for (voter, member) in ballot.others.iter().filter(|(voter, _)| wanted.contains(*voter))
            {
                if self.asked.contains(voter) || self.confirmed.contains(voter) {
                    continue;
                }
                let line = match self.idle.remove(voter) {
                    Some(line) => line,
                    None => self.network.new_heartbeat_client(*voter, member).await,
                };
                self.send(*voter, line, leader, Duration::ZERO);
            }
            let Some(Answer { voter, line, round, reply }) = self.answers.next().await else {
                return Err(not_leader("no other node votes"));
            };
            self.asked.remove(&voter);
            match reply {
                // It was removed from the voters.
                _ if !ballot.others.contains_key(&voter) => {}
                Reply::Silent => {
                    self.send(voter, line, leader, ASK_AGAIN);
                    wanted.extend(ballot.others.keys());
                }
                Reply::Voted(term)
                    if term > leader.leader_id.term && !bug!("old_vote_confirms") =>
                {
                    self.idle.insert(voter, line);
                    return Err(not_leader("another node was elected"));
                }
                Reply::Follows | Reply::Voted(_) => {
                    self.idle.insert(voter, line);
                    // The response to an earlier request may be older than the reads of this round.
                    if round == self.round {
                        self.confirmed.insert(voter);
                    }
                }
            }
        }
        Ok(())
    }

    /// Sends the request of this round to a voter after a `pause`.
    fn send(&mut self, voter: NodeId, mut line: N::Network, leader: Vote, pause: Duration) {
        let round = self.round;
        let option = RPCOption::new(self.within);
        self.asked.insert(voter);
        self.answers.push(Box::pin(async move {
            if !pause.is_zero() {
                C::sleep(pause).await;
            }
            let question = confirming::question::<C>(leader);
            let reply = match NetAppend::append_entries(&mut line, question, option).await {
                Ok(Err(AppendError::HigherVote(vote))) => Reply::Voted(vote.leader_id.term),
                Ok(_) => Reply::Follows,
                Err(_) => Reply::Silent,
            };
            Answer { voter, line, round, reply }
        }));
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;

    fn ballot(sets: &[&[NodeId]]) -> Ballot {
        let sets: Vec<BTreeSet<NodeId>> =
            sets.iter().map(|set| set.iter().copied().collect()).collect();
        let others = sets.iter().flatten().filter(|voter| **voter != 1);
        let others = others.map(|voter| (*voter, Member::default())).collect();
        Ballot { leader: Vote::new_committed(5, 1), sets, others }
    }

    #[test]
    fn only_as_many_voters_are_asked_as_a_majority_needs() {
        let enough = |sets: &[&[NodeId]], preferred: &[NodeId]| {
            let preferred = preferred.iter().copied().collect();
            ballot(sets).enough(&preferred).into_iter().collect::<Vec<_>>()
        };
        assert_eq!(enough(&[&[1]], &[]), [1]);
        assert_eq!(enough(&[&[1, 2, 3]], &[]), [1, 2]);
        assert_eq!(enough(&[&[1, 2, 3]], &[1, 3]), [1, 3]);
        assert_eq!(enough(&[&[1, 2, 3, 4, 5]], &[4]), [1, 2, 4]);
        // The leader was removed from the voters.
        assert_eq!(enough(&[&[2, 3, 4]], &[]), [1, 2, 3]);
    }

    #[test]
    fn a_follower_confirms_the_lead_alone_only_if_it_completes_the_majority_and_has_not_voted_later()
     {
        let is_won =
            |sets: &[&[NodeId]], node, term| ballot(sets).is_won_with(Support { node, term });
        assert!(is_won(&[&[1, 2, 3]], 2, 5) && is_won(&[&[1, 2, 3]], 3, 4));
        assert!(!is_won(&[&[1, 2, 3]], 2, 6));
        // Node 4 is a learner.
        assert!(!is_won(&[&[1, 2, 3]], 4, 5));
        assert!(!is_won(&[&[1, 2, 3, 4, 5]], 2, 5) && !is_won(&[&[1, 2, 3], &[1, 4, 5]], 2, 5));
    }

    #[test]
    fn each_set_needs_a_majority_while_the_voters_change() {
        let ballot = ballot(&[&[1, 2, 3], &[1, 4, 5]]);
        let is_confirmed_by =
            |voters: &[NodeId]| ballot.has_majority(&voters.iter().copied().collect());
        assert!(!is_confirmed_by(&[1, 2, 3]) && !is_confirmed_by(&[1, 4]));
        assert!(is_confirmed_by(&[1, 2, 4]) && is_confirmed_by(&[2, 3, 4, 5]));
    }
}
