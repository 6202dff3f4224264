//! The RPC `Recall`, with which a node requests what another member knows about it: whether it still belongs to the
//! cluster, and which votes and entries it must not forget (`membership/rejoin.rs`).

use std::time::Duration;

use blockdb_proto::cluster as wire;
use blockdb_proto::cluster::recall_response::Standing;
use tonic::{Code as Answered, Request, Status};

use super::client::Peer;
use super::convert::{self, Recipient};
use super::service::{malformed, no_replica, status, too_early};
use crate::error::{Code, Error, Result};
use crate::raft::consensus::Node;
use crate::raft::log::encoding::membership_of;
use crate::raft::log::raft_log::RaftLog;
use crate::raft::membership::recovering::continues;
use crate::raft::membership::returning::Known;
use crate::raft::types::{LogId, TypeConfig};
use crate::shard::environment::level::{Level, Levels};
use crate::shard::member::{Identity, Member};
use crate::shard::state::directory::node_of;

/// Time limit for a response. Other nodes answer from memory.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Returns whether `sender` is a member according to `local`, the applied state of this node. `membership_index` is
/// the index of the newest membership entry that the sender knows.
fn standing_of(from: Identity, members: u64, own: &Member) -> Result<Standing> {
    if from.group != own.identity.group {
        let is_newer = continues(own.identity.group, from.group);
        return Ok(if is_newer { Standing::Continued } else { Standing::Unrelated });
    }
    let is_member = membership_of(&own.members.bytes)?.get_node(&from.node).is_some();
    // A number is never used again. But this node may not have applied the entry that adds the other one.
    let is_removed = !is_member && own.members.position.index > members;
    Ok(if is_removed { Standing::Removed } else { Standing::Member })
}

/// Answers `request` for the node `node`, which uses `log`. `local` is the applied state of its shard.
pub(super) fn recall(
    request: &wire::RecallRequest,
    node: &Node<TypeConfig>,
    log: &RaftLog,
    own: &Member,
    levels: &Levels,
) -> Result<wire::RecallResponse, Status> {
    let from = request.from.as_ref().ok_or_else(|| Error::invalid("the request names no node"));
    let from = from.map_err(malformed)?;
    if from.group != log.group() {
        return Err(no_replica(from.group));
    }
    let from = convert::read_target(from).map_err(malformed)?;
    let members = request.members.map_or(0, |members| members.index);
    let standing = standing_of(from, members, own).map_err(|error| status(error.detail()))?;
    let mut answer = wire::RecallResponse { standing: standing.into(), ..Default::default() };
    if standing == Standing::Member {
        // Without a response, a node cannot rejoin. So it gets no entries, and does not vote.
        levels.admit(Some(node_of(from.node)), request.level).map_err(too_early)?;
        answer.level = Level::OWN.number();
        let known = Known::of(node, log, from.node);
        let id = |id: Option<LogId>| id.as_ref().map(convert::log_id);
        answer.vote = known.vote.as_ref().map(convert::vote);
        answer.last = id(known.last);
        answer.committed = id(known.committed);
        answer.leads = known.leads;
        answer.acknowledged = id(known.acknowledged);
    }
    Ok(answer)
}

/// Reads what a member knows about this node.
pub fn read_known(answer: &wire::RecallResponse) -> Result<Known> {
    let id = |id: &Option<wire::LogId>| id.as_ref().map(convert::read_log_id);
    Ok(Known {
        vote: answer.vote.as_ref().map(|vote| convert::read_vote(Some(vote))).transpose()?,
        last: id(&answer.last),
        committed: id(&answer.committed),
        leads: answer.leads,
        acknowledged: id(&answer.acknowledged),
    })
}

impl Peer {
    /// Requests what the peer knows about the node `local`. A peer of an earlier version does not know the request.
    /// The result then is that this node is a member.
    pub async fn recall(&self, own: &Member) -> Result<wire::RecallResponse> {
        let failed = |what: &str| Error::new(Code::Unavailable, what);
        let members = &own.members.position;
        let mut request = Request::new(wire::RecallRequest {
            from: Some(convert::target(Recipient { node: own.identity, ..self.recipient() })),
            members: Some(wire::LogId { term: members.term, index: members.index }),
            level: Level::OWN.number(),
        });
        request.set_timeout(ANSWER_WITHIN);
        let mut client = self.client().map_err(|error| failed(&error.to_string()))?;
        match client.recall(request).await {
            Ok(answer) => Ok(answer.into_inner()),
            Err(status) if status.code() == Answered::Unimplemented => Ok(Default::default()),
            Err(status) => Err(failed(status.message())),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::raft::Membership;
    use crate::raft::log::encoding::membership_bytes;
    use crate::raft::membership::recovering::next_group;
    use crate::shard::epoch::Epoch;
    use crate::shard::member::{LogPosition, Members};

    /// The state of node 1 in a cluster with node 2. Entry 9 has set the members.
    fn own(group: [u8; 16]) -> Member {
        let nodes: BTreeMap<_, _> = [1, 2].map(|node| (node, Default::default())).into();
        let members = Membership::new(vec![BTreeSet::from([1, 2])], nodes).unwrap();
        let bytes = membership_bytes(&members).unwrap().into();
        Member {
            identity: Identity { group, node: 1 },
            term: 3,
            epoch: Epoch::default(),
            members: Members { position: LogPosition { term: 2, index: 9 }, bytes },
            seen: 20,
        }
    }

    #[test]
    fn a_node_is_removed_only_if_newer_members_lack_it() {
        let own = own([7; 16]);
        let standing =
            |node, members| standing_of(Identity { group: [7; 16], node }, members, &own).unwrap();
        assert_eq!(standing(2, 5), Standing::Member);
        assert_eq!(standing(3, 5), Standing::Removed);
        // Node 3 has joined since.
        assert_eq!(standing(3, 12), Standing::Member);
    }

    #[test]
    fn a_node_of_an_earlier_cluster_learns_that_a_newer_one_continues_its_database() {
        let earlier = [7; 16];
        let newer = next_group(earlier, [1; 10]);
        let standing = |group, own_group| {
            standing_of(Identity { group, node: 2 }, 5, &own(own_group)).unwrap()
        };
        assert_eq!(standing(earlier, newer), Standing::Continued);
        assert_eq!(standing(earlier, next_group(newer, [2; 10])), Standing::Continued);
        // The newer cluster does not end because of the earlier one, or of another one that continues it too.
        assert_eq!(standing(newer, earlier), Standing::Unrelated);
        assert_eq!(standing(newer, next_group(earlier, [3; 10])), Standing::Unrelated);
        assert_eq!(standing([8; 16], newer), Standing::Unrelated);
    }

    #[test]
    fn the_shown_ids_of_clusters_are_compared_like_the_secret_ones() {
        let earlier = [7; 16];
        let newer = next_group(earlier, [1; 10]);
        let shown = |group| Identity { group, node: 1 }.shown();
        assert!(
            continues(shown(newer), shown(earlier)) && !continues(shown(earlier), shown(newer))
        );
        assert!(continues(shown(next_group(newer, [2; 10])), shown(earlier)));
        assert!(!continues(shown(next_group([8; 16], [1; 10])), shown(earlier)));
        assert_ne!(shown(newer), shown(next_group(earlier, [2; 10])));
        // Only the number of the recovery is shown.
        assert!(shown(earlier)[..4] != earlier[..4] && shown(earlier)[6..] != earlier[6..]);
    }

    #[test]
    fn an_answer_is_read_as_it_was_written() {
        let log_id = |term, index| Some(wire::LogId { term, index });
        let answer = wire::RecallResponse {
            vote: Some(wire::Vote { term: 4, node: 2, committed: true }),
            last: log_id(4, 9),
            committed: log_id(4, 8),
            leads: true,
            acknowledged: log_id(4, 7),
            ..Default::default()
        };
        let known = read_known(&answer).unwrap();
        let entry = |index| Some(LogId::new_term_index(4, index));
        assert_eq!(known.vote, Some(crate::raft::Vote::new_committed(4, 2)));
        assert_eq!(
            (known.last, known.committed, known.acknowledged),
            (entry(9), entry(8), entry(7))
        );
        assert!(known.leads);
    }
}
