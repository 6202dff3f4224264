//! The RPC `Recall`, with which a node requests what another member knows about it: whether it still belongs to the
//! cluster, and which votes and entries it must not forget (`membership/rejoin.rs`).

use std::time::Duration;

use blockdb_proto::cluster as wire;
use blockdb_proto::cluster::peer_client::PeerClient;
use blockdb_proto::cluster::recall_response::Standing;
use tonic::transport::Channel;
use tonic::{Code as Answered, Request, Status};

use super::client::PeerConnection;
use super::convert::{self, Recipient};
use super::service::{
    malformed_status, no_replica_status, outdated_peer_status, unavailable_status,
};
use super::versions::request_version;
use crate::error::{Code, Error, Result};
use crate::raft::consensus::RaftNode;
use crate::raft::log::encoding::membership_from_bytes;
use crate::raft::log::raft_log::RaftLog;
use crate::raft::membership::quorum_loss::is_successor_cluster;
use crate::raft::membership::rejoin::PeerLogReport;
use crate::raft::types::{LogId, TypeConfig};
use crate::shard::environment::feature_level::{FeatureLevel, FeatureLevels};
use crate::shard::member::{MemberState, ReplicaIdentity};
use crate::shard::state::directory::replica_node_id;

/// Time limit for a response. Other nodes answer from memory.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns whether `sender` is a member according to `local_member`, the applied state of this node. `membership_index` is
/// the index of the newest membership entry that the sender knows.
fn membership_status(
    sender: ReplicaIdentity,
    membership_index: u64,
    local_member: &MemberState,
) -> Result<Standing> {
    if sender.cluster_id != local_member.identity.cluster_id {
        let is_newer = is_successor_cluster(local_member.identity.cluster_id, sender.cluster_id);
        // A forced recovery can have replaced the sender's cluster by this one.
        return Ok(if is_newer { Standing::Continued } else { Standing::Unrelated });
    }
    let is_member =
        membership_from_bytes(&local_member.membership.bytes)?.get_node(&sender.node_id).is_some();
    // A number is never used again. But this node may not have applied the entry that adds the other one.
    let is_removed = !is_member && local_member.membership.position.index > membership_index;
    Ok(if is_removed { Standing::Removed } else { Standing::Member })
}

/// Answers `request` for the node `node`, which uses `log`. `local_member` is the applied state of its shard.
pub(super) fn answer_rejoin_request(
    request: &wire::RecallRequest,
    node: &RaftNode<TypeConfig>,
    log: &RaftLog,
    local_member: &MemberState,
    feature_levels: &FeatureLevels,
) -> Result<wire::RecallResponse, Status> {
    let sender = request.from.as_ref().ok_or_else(|| Error::invalid("the request names no node"));
    let sender = sender.map_err(malformed_status)?;
    if sender.group != log.group_number() {
        return Err(no_replica_status(sender.group));
    }
    let sender = convert::decode_target(sender).map_err(malformed_status)?;
    let membership_index = request.members.map_or(0, |membership_index| membership_index.index);
    let member_status = membership_status(sender, membership_index, local_member)
        .map_err(|error| unavailable_status(error.detail()))?;
    let mut response =
        wire::RecallResponse { standing: member_status.into(), ..Default::default() };
    if member_status == Standing::Member {
        // Without a response, a node cannot rejoin. So it gets no entries, and does not vote.
        feature_levels
            .check_node_level(Some(replica_node_id(sender.node_id)), request.level)
            .map_err(outdated_peer_status)?;
        response.level = FeatureLevel::CURRENT.number();
        let report = PeerLogReport::capture(node, log, sender.node_id);
        let encode_optional_id =
            |log_id: Option<LogId>| log_id.as_ref().map(convert::encode_log_id);
        response.vote = report.vote.as_ref().map(convert::encode_vote);
        response.last = encode_optional_id(report.last_log_id);
        response.committed = encode_optional_id(report.committed);
        response.leads = report.is_leader;
        // The last entry that the sender has acknowledged to this leader.
        response.acknowledged = encode_optional_id(report.acknowledged);
    }
    Ok(response)
}

/// Reads what a member knows about this node.
pub fn decode_log_report(response: &wire::RecallResponse) -> Result<PeerLogReport> {
    let decode_id = |log_id: &Option<wire::LogId>| log_id.as_ref().map(convert::decode_log_id);
    Ok(PeerLogReport {
        vote: response.vote.as_ref().map(|vote| convert::decode_vote(Some(vote))).transpose()?,
        last_log_id: decode_id(&response.last),
        committed: decode_id(&response.committed),
        is_leader: response.leads,
        acknowledged: decode_id(&response.acknowledged),
    })
}

/// Asks a member what it knows about the node `from`. `members` is the entry that set the members which this node
/// knows. Returns `None` if the program of the member does not have this request.
pub(super) async fn send_rejoin_request(
    client: &mut PeerClient<Channel>,
    from: wire::Target,
    members: wire::LogId,
) -> Result<Option<wire::RecallResponse>> {
    let mut request = Request::new(wire::RecallRequest {
        from: Some(from),
        members: Some(members),
        level: FeatureLevel::CURRENT.number(),
    });
    request.set_timeout(RESPONSE_TIMEOUT);
    match client.recall(request).await {
        Ok(response) => Ok(Some(response.into_inner())),
        Err(status) if status.code() == Answered::Unimplemented => Ok(None),
        Err(status) => Err(Error::new(Code::Unavailable, status.message())),
    }
}

impl PeerConnection {
    /// Requests what the peer knows about the node `local_member`. Fails with `unsupported` if the peer is refused
    /// because of its version (`versions.rs`), and with `unavailable` if it does not respond.
    pub async fn request_rejoin_info(
        &self,
        local_member: &MemberState,
    ) -> Result<wire::RecallResponse> {
        let peer = self.recipient();
        let peer_id = peer.node.node_id;
        let from = convert::to_wire_target(Recipient { node: local_member.identity, ..peer });
        let position = &local_member.membership.position;
        let members = wire::LogId { term: position.term, index: position.index };
        let mut client = self.client_even_if_refused()?;
        let response = send_rejoin_request(&mut client, from, members).await?;
        let response = response.ok_or_else(|| self.versions.refuse(peer_id))?;
        if response.standing() != Standing::Member {
            return Ok(response);
        }
        if response.level < FeatureLevel::OLDEST.number() {
            return Err(self.versions.refuse(peer_id));
        }
        if !self.versions.is_accepted(peer_id) {
            match request_version(&mut client, convert::to_wire_target(peer)).await {
                Ok(report) => self.versions.record(peer_id, &report)?,
                // A busy peer must not delay the rejoin. The next request asks again.
                Err(_) => self.versions.check(peer_id)?,
            }
        }
        Ok(response)
    }

    /// Returns the number of the other node's feature level. `local_member` is this node.
    pub async fn feature_level(&self, local_member: &MemberState) -> Result<u64> {
        let response = self.request_rejoin_info(local_member).await?;
        match response.standing() {
            Standing::Member => Ok(response.level),
            _ => Err(Error::new(Code::Unavailable, "the node is not in the same cluster")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::raft::Membership;
    use crate::raft::log::encoding::membership_to_bytes;
    use crate::raft::membership::quorum_loss::next_cluster_id;
    use crate::shard::epoch::WriteEpoch;
    use crate::shard::member::{EncodedMembership, RaftPosition};

    /// The state of node 1 in a cluster with node 2. Entry 9 has set the members.
    fn local_member_state(cluster_id: [u8; 16]) -> MemberState {
        let nodes: BTreeMap<_, _> = [1, 2].map(|node| (node, Default::default())).into();
        let members = Membership::new(vec![BTreeSet::from([1, 2])], nodes).unwrap();
        let bytes = membership_to_bytes(&members).unwrap().into();
        MemberState {
            identity: ReplicaIdentity { cluster_id, node_id: 1 },
            term: 3,
            epoch: WriteEpoch::default(),
            membership: EncodedMembership { position: RaftPosition { term: 2, index: 9 }, bytes },
            min_readable_index: 20,
        }
    }

    #[test]
    fn a_node_is_removed_only_if_newer_members_lack_it() {
        let local_member = local_member_state([7; 16]);
        let member_status = |node, membership_index| {
            membership_status(
                ReplicaIdentity { cluster_id: [7; 16], node_id: node },
                membership_index,
                &local_member,
            )
            .unwrap()
        };
        assert_eq!(member_status(2, 5), Standing::Member);
        assert_eq!(member_status(3, 5), Standing::Removed);
        // Node 3 has joined since.
        assert_eq!(member_status(3, 12), Standing::Member);
    }

    #[test]
    fn a_node_of_an_earlier_cluster_learns_that_a_newer_one_continues_its_database() {
        let earlier = [7; 16];
        let newer = next_cluster_id(earlier, [1; 10]);
        let member_status = |sender_cluster, local_cluster| {
            membership_status(
                ReplicaIdentity { cluster_id: sender_cluster, node_id: 2 },
                5,
                &local_member_state(local_cluster),
            )
            .unwrap()
        };
        assert_eq!(member_status(earlier, newer), Standing::Continued);
        assert_eq!(member_status(earlier, next_cluster_id(newer, [2; 10])), Standing::Continued);
        // The newer cluster does not end because of the earlier one, or of another one that continues it too.
        assert_eq!(member_status(newer, earlier), Standing::Unrelated);
        assert_eq!(member_status(newer, next_cluster_id(earlier, [3; 10])), Standing::Unrelated);
        assert_eq!(member_status([8; 16], newer), Standing::Unrelated);
    }

    #[test]
    fn the_shown_ids_of_clusters_are_compared_like_the_secret_ones() {
        let earlier = [7; 16];
        let newer = next_cluster_id(earlier, [1; 10]);
        let display_id = |cluster_id| ReplicaIdentity { cluster_id, node_id: 1 }.display_id();
        assert!(
            is_successor_cluster(display_id(newer), display_id(earlier))
                && !is_successor_cluster(display_id(earlier), display_id(newer))
        );
        assert!(is_successor_cluster(
            display_id(next_cluster_id(newer, [2; 10])),
            display_id(earlier)
        ));
        assert!(!is_successor_cluster(
            display_id(next_cluster_id([8; 16], [1; 10])),
            display_id(earlier)
        ));
        assert_ne!(display_id(newer), display_id(next_cluster_id(earlier, [2; 10])));
        // Only the number of the recovery is shown.
        assert!(
            display_id(earlier)[..4] != earlier[..4] && display_id(earlier)[6..] != earlier[6..]
        );
    }

    #[test]
    fn a_response_is_read_as_it_was_written() {
        let log_id = |term, index| Some(wire::LogId { term, index });
        let response = wire::RecallResponse {
            vote: Some(wire::Vote { term: 4, node: 2, committed: true }),
            last: log_id(4, 9),
            committed: log_id(4, 8),
            leads: true,
            acknowledged: log_id(4, 7),
            ..Default::default()
        };
        let report = decode_log_report(&response).unwrap();
        let entry = |index| Some(LogId::new_term_index(4, index));
        assert_eq!(report.vote, Some(crate::raft::Vote::new_committed(4, 2)));
        assert_eq!(
            (report.last_log_id, report.committed, report.acknowledged),
            (entry(9), entry(8), entry(7))
        );
        assert!(report.is_leader);
    }
}
