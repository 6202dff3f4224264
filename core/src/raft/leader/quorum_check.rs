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

use super::leadership_probe;
use super::read_index::{VoterAck, not_leader_error};
use crate::error::Result;
use crate::host::bugs::seeded_bug;
use crate::raft::types::{GroupTypeConfig, MemberAddresses, NodeId, Vote};

/// How long the first voters have for their responses before the others are asked. Within a data centre, a response
/// takes less than a millisecond.
const PREFERRED_VOTERS_TIMEOUT: Duration = Duration::from_millis(5);
/// Pause before a voter that could not be reached is asked again.
const PROBE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The leadership that one round has to confirm, and the voters that can confirm it.
pub(in crate::raft) struct QuorumCheck {
    /// The vote that elected this node.
    pub leader_vote: Vote,
    /// Sets of voters. A majority of each must answer.
    pub voter_sets: Vec<BTreeSet<NodeId>>,
    /// All voters except this node.
    pub other_voters: BTreeMap<NodeId, MemberAddresses>,
}

impl QuorumCheck {
    fn has_majority(&self, confirmed: &BTreeSet<NodeId>) -> bool {
        let majority = |set: &BTreeSet<NodeId>| set.intersection(confirmed).count() > set.len() / 2;
        self.voter_sets.iter().all(majority)
    }

    /// Whether the leader and the node that has sent `ack` are a majority.
    pub fn has_majority_with(&self, ack: VoterAck) -> bool {
        let leader = self.leader_vote.leader_id;
        let accepts_leader = ack.term <= leader.term || seeded_bug!("old_vote_confirms");
        accepts_leader && self.has_majority(&BTreeSet::from([leader.voted_for, ack.node]))
    }

    /// Returns enough voters for a majority, beginning with `preferred`.
    fn choose_quorum(&self, preferred: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let mut chosen = BTreeSet::from([self.leader_vote.leader_id.voted_for]);
        let (preferred_voters, remaining_voters): (Vec<NodeId>, _) =
            self.other_voters.keys().copied().partition(|voter| preferred.contains(voter));
        for voter in preferred_voters.into_iter().chain(remaining_voters) {
            if self.has_majority(&chosen) {
                break;
            }
            chosen.insert(voter);
        }
        chosen
    }
}

/// The response of a voter.
enum ProbeReply {
    /// It has not voted for another leader than the one that asks.
    Confirmed,
    /// Its newest vote is of this term.
    HigherVote(u64),
    /// It could not be reached.
    Unreachable,
}

struct FinishedProbe<L> {
    voter: NodeId,
    /// The connection to the voter.
    connection: L,
    /// The round of the request.
    round: u64,
    reply: ProbeReply,
}

/// The connections to the other voters. A request stays open after its round, because cancelling it would close the
/// connection.
pub(in crate::raft) struct VoterProber<C, N>
where
    C: GroupTypeConfig,
    N: RaftNetworkFactory<C>,
{
    network: N,
    /// Time limit for a response.
    probe_timeout: Duration,
    /// Number of the last round.
    round: u64,
    /// The voters that have confirmed the last round, and this node.
    confirmed_voters: BTreeSet<NodeId>,
    /// Connections without an open request.
    idle_connections: BTreeMap<NodeId, N::Network>,
    /// The voters with an open request.
    in_flight: BTreeSet<NodeId>,
    probes: FuturesUnordered<BoxFuture<'static, FinishedProbe<N::Network>>>,
}

impl<C, N> VoterProber<C, N>
where
    C: GroupTypeConfig,
    N: RaftNetworkFactory<C>,
    N::Network: NetAppend<C>,
{
    pub fn new(network: N, probe_timeout: Duration) -> Self {
        VoterProber {
            network,
            probe_timeout,
            round: 0,
            confirmed_voters: BTreeSet::new(),
            idle_connections: BTreeMap::new(),
            in_flight: BTreeSet::new(),
            probes: FuturesUnordered::new(),
        }
    }

    /// Returns when a majority has answered that it has not voted for a later leader. Fails with
    /// `Code::NotLeader` if a voter has.
    pub async fn confirm(&mut self, check: &QuorumCheck) -> Result<()> {
        self.round += 1;
        let preferred_voters = check.choose_quorum(&self.confirmed_voters);
        self.confirmed_voters = BTreeSet::from([check.leader_vote.leader_id.voted_for]);
        if let Ok(result) =
            C::timeout(PREFERRED_VOTERS_TIMEOUT, self.probe_until_majority(check, preferred_voters))
                .await
        {
            return result;
        }
        self.probe_until_majority(check, check.other_voters.keys().copied().collect()).await
    }

    /// Asks the voters in `targets`, and all others if one of them cannot be reached.
    async fn probe_until_majority(
        &mut self,
        check: &QuorumCheck,
        mut targets: BTreeSet<NodeId>,
    ) -> Result<()> {
        let leader_vote = check.leader_vote;
        while !check.has_majority(&self.confirmed_voters) {
            for (voter, addresses) in
                check.other_voters.iter().filter(|(voter, _)| targets.contains(*voter))
            {
                if self.in_flight.contains(voter) || self.confirmed_voters.contains(voter) {
                    continue;
                }
                let connection = match self.idle_connections.remove(voter) {
                    Some(connection) => connection,
                    None => self.network.new_heartbeat_client(*voter, addresses).await,
                };
                self.send_probe(*voter, connection, leader_vote, Duration::ZERO);
            }
            let Some(FinishedProbe { voter, connection, round, reply }) = self.probes.next().await
            else {
                return Err(not_leader_error("no other node votes"));
            };
            self.in_flight.remove(&voter);
            match reply {
                // It was removed from the voters.
                _ if !check.other_voters.contains_key(&voter) => {}
                ProbeReply::Unreachable => {
                    self.send_probe(voter, connection, leader_vote, PROBE_RETRY_DELAY);
                    targets.extend(check.other_voters.keys());
                }
                ProbeReply::HigherVote(term)
                    if term > leader_vote.leader_id.term && !seeded_bug!("old_vote_confirms") =>
                {
                    self.idle_connections.insert(voter, connection);
                    return Err(not_leader_error("another node was elected"));
                }
                ProbeReply::Confirmed | ProbeReply::HigherVote(_) => {
                    self.idle_connections.insert(voter, connection);
                    // The response to an earlier request may be older than the reads of this round.
                    if round == self.round {
                        self.confirmed_voters.insert(voter);
                    }
                }
            }
        }
        Ok(())
    }

    /// Sends the request of this round to a voter after a `pause`.
    fn send_probe(
        &mut self,
        voter: NodeId,
        mut connection: N::Network,
        leader_vote: Vote,
        pause: Duration,
    ) {
        let round = self.round;
        let option = RPCOption::new(self.probe_timeout);
        self.in_flight.insert(voter);
        self.probes.push(Box::pin(async move {
            if !pause.is_zero() {
                C::sleep(pause).await;
            }
            let request = leadership_probe::probe_request::<C>(leader_vote);
            let reply = match NetAppend::append_entries(&mut connection, request, option).await {
                Ok(Err(AppendError::HigherVote(vote))) => {
                    ProbeReply::HigherVote(vote.leader_id.term)
                }
                Ok(_) => ProbeReply::Confirmed,
                Err(_) => ProbeReply::Unreachable,
            };
            FinishedProbe { voter, connection, round, reply }
        }));
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    fn quorum_check(voter_sets: &[&[NodeId]]) -> QuorumCheck {
        let voter_sets: Vec<BTreeSet<NodeId>> =
            voter_sets.iter().map(|set| set.iter().copied().collect()).collect();
        let other_voters = voter_sets.iter().flatten().filter(|voter| **voter != 1);
        let other_voters = other_voters.map(|voter| (*voter, MemberAddresses::default())).collect();
        QuorumCheck { leader_vote: Vote::new_committed(5, 1), voter_sets, other_voters }
    }

    #[test]
    fn only_as_many_voters_are_asked_as_a_majority_needs() {
        let quorum = |sets: &[&[NodeId]], preferred: &[NodeId]| {
            let preferred = preferred.iter().copied().collect();
            quorum_check(sets).choose_quorum(&preferred).into_iter().collect::<Vec<_>>()
        };
        assert_eq!(quorum(&[&[1]], &[]), [1]);
        assert_eq!(quorum(&[&[1, 2, 3]], &[]), [1, 2]);
        assert_eq!(quorum(&[&[1, 2, 3]], &[1, 3]), [1, 3]);
        assert_eq!(quorum(&[&[1, 2, 3, 4, 5]], &[4]), [1, 2, 4]);
        // The leader was removed from the voters.
        assert_eq!(quorum(&[&[2, 3, 4]], &[]), [1, 2, 3]);
    }

    #[test]
    fn a_follower_confirms_the_lead_alone_only_if_it_completes_the_majority_and_has_not_voted_later()
     {
        let has_majority = |sets: &[&[NodeId]], node, term| {
            quorum_check(sets).has_majority_with(VoterAck { node, term })
        };
        assert!(has_majority(&[&[1, 2, 3]], 2, 5) && has_majority(&[&[1, 2, 3]], 3, 4));
        assert!(!has_majority(&[&[1, 2, 3]], 2, 6));
        // Node 4 is a learner.
        assert!(!has_majority(&[&[1, 2, 3]], 4, 5));
        assert!(
            !has_majority(&[&[1, 2, 3, 4, 5]], 2, 5)
                && !has_majority(&[&[1, 2, 3], &[1, 4, 5]], 2, 5)
        );
    }

    #[test]
    fn each_set_needs_a_majority_while_the_voters_change() {
        let check = quorum_check(&[&[1, 2, 3], &[1, 4, 5]]);
        let is_confirmed_by =
            |voters: &[NodeId]| check.has_majority(&voters.iter().copied().collect());
        assert!(!is_confirmed_by(&[1, 2, 3]) && !is_confirmed_by(&[1, 4]));
        assert!(is_confirmed_by(&[1, 2, 4]) && is_confirmed_by(&[2, 3, 4, 5]));
    }
}
