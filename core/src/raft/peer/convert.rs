//! Converts Raft messages to protocol messages and back. Input from other nodes is validated.

use blockdb_proto::cluster as wire;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};

use super::super::consensus::PRIMARY_GROUP;
use super::super::types::{LogId, RaftLogEntry, TypeConfig, Vote};
use crate::collection::CollectionId;
use crate::error::{Code, Error, Result};
use crate::raft::log::encoding::{decode_payload, encode_payload};
use crate::raft::state_transfer::missing_entries::MissingEntries;
use crate::shard::member::ReplicaIdentity;
use crate::shard::replica::light_replica;
use crate::shard::replica::raft_entry::ENTRY_HEADER;

/// The recipient of a message: a node, and the number of one of its groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recipient {
    /// The node and its cluster.
    pub node: ReplicaIdentity,
    /// The number of the group.
    pub group: u32,
}

/// The group of a cluster that has only one.
impl From<ReplicaIdentity> for Recipient {
    fn from(node: ReplicaIdentity) -> Self {
        Recipient { node, group: PRIMARY_GROUP }
    }
}

/// The address of a message: cluster, node and group.
pub fn to_wire_target(to: impl Into<Recipient>) -> wire::Target {
    let Recipient { node: ReplicaIdentity { cluster_id: cluster, node_id: node }, group } =
        to.into();
    wire::Target { cluster: cluster.to_vec().into(), node, group }
}

pub fn decode_target(target: &wire::Target) -> Result<ReplicaIdentity> {
    let cluster_id = <[u8; 16]>::try_from(&target.cluster[..]);
    let cluster_id =
        cluster_id.map_err(|_| Error::invalid("the id of a cluster must have 16 bytes"))?;
    Ok(ReplicaIdentity { cluster_id, node_id: target.node })
}

pub fn encode_log_id(id: &LogId) -> wire::LogId {
    wire::LogId { term: id.leader_id.term, index: id.index }
}

pub fn decode_log_id(id: &wire::LogId) -> LogId {
    LogId::new_term_index(id.term, id.index)
}

pub fn encode_vote(vote: &Vote) -> wire::Vote {
    let leader = vote.leader_id;
    wire::Vote { term: leader.term, node: leader.voted_for, committed: vote.committed }
}

pub fn decode_vote(vote: Option<&wire::Vote>) -> Result<Vote> {
    let vote = vote.ok_or_else(|| missing_field_error("vote"))?;
    Ok(if vote.committed {
        Vote::new_committed(vote.term, vote.node)
    } else {
        Vote::new(vote.term, vote.node)
    })
}

fn missing_field_error(field: &str) -> Error {
    Error::invalid(format!("a message from another node has no {field}"))
}

pub fn encode_append_request(
    to: impl Into<Recipient>,
    request: &AppendEntriesRequest<TypeConfig>,
) -> Result<wire::AppendRequest> {
    let entries = request.entries.iter().map(encode_entry).collect::<Result<_>>()?;
    Ok(wire::AppendRequest {
        target: Some(to_wire_target(to)),
        vote: Some(encode_vote(&request.vote)),
        previous: request.prev_log_id.as_ref().map(encode_log_id),
        entries,
        committed: request.leader_commit.as_ref().map(encode_log_id),
        is_reduced: false,
    })
}

/// Returns the request for a light node, which stores only the collection `light_collection`.
pub fn reduce_for_light_node(
    mut request: wire::AppendRequest,
    light_collection: CollectionId,
) -> Result<wire::AppendRequest> {
    for entry in request.entries.iter_mut().filter(|entry| entry.payload.starts_with(&ENTRY_HEADER))
    {
        entry.payload = light_replica::strip_entry(&entry.payload, light_collection)?;
    }
    Ok(wire::AppendRequest { is_reduced: true, ..request })
}

fn encode_entry(entry: &RaftLogEntry) -> Result<wire::Entry> {
    let payload = encode_payload(&entry.payload)?;
    Ok(wire::Entry { id: Some(encode_log_id(&entry.log_id)), payload })
}

pub fn decode_append_request(
    request: &wire::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>> {
    Ok(AppendEntriesRequest {
        vote: decode_vote(request.vote.as_ref())?,
        prev_log_id: request.previous.as_ref().map(decode_log_id),
        entries: request.entries.iter().map(decode_entry).collect::<Result<_>>()?,
        leader_commit: request.committed.as_ref().map(decode_log_id),
    })
}

fn decode_entry(entry: &wire::Entry) -> Result<RaftLogEntry> {
    let id = entry.id.as_ref().ok_or_else(|| missing_field_error("entry id"))?;
    let payload = decode_payload(&entry.payload);
    let payload = payload.map_err(|(code, detail)| Error::new(code, detail))?;
    Ok(RaftLogEntry { log_id: decode_log_id(id), payload })
}

/// Converts the response to a request that ends with the entry `last_sent`. The protocol has no field for the hint of
/// a conflict, so the leader finds the last common entry by binary search.
pub fn encode_append_response(
    response: &AppendResult<TypeConfig>,
    last_sent: Option<LogId>,
) -> wire::AppendResponse {
    use wire::append_response::Outcome;
    let (outcome, last_appended, higher_vote) = match response {
        Ok(last) if *last == last_sent => (Outcome::Success, None, None),
        Ok(last) => (Outcome::PartialSuccess, last.as_ref().map(encode_log_id), None),
        Err(AppendError::Conflict { .. }) => (Outcome::Conflict, None, None),
        Err(AppendError::HigherVote(higher)) => {
            (Outcome::HigherVote, None, Some(encode_vote(higher)))
        }
    };
    // The caller adds its applied position. A light node also sets `only` to the id of the one collection that it stores.
    wire::AppendResponse {
        outcome: outcome.into(),
        last: last_appended,
        vote: higher_vote,
        only: Default::default(),
        applied: None,
    }
}

pub fn decode_append_response(
    response: &wire::AppendResponse,
    request: &AppendEntriesRequest<TypeConfig>,
) -> Result<AppendResult<TypeConfig>> {
    use wire::append_response::Outcome;
    Ok(match Outcome::try_from(response.outcome) {
        Ok(Outcome::Success) => Ok(request.last_log_id()),
        Ok(Outcome::PartialSuccess) => Ok(response.last.as_ref().map(decode_log_id)),
        Ok(Outcome::Conflict) => {
            let detail = "another node reports a conflict for a request without a previous entry";
            let log_id = request.prev_log_id.ok_or_else(|| Error::invalid(detail))?;
            Err(AppendError::Conflict { log_id, hint: None })
        }
        Ok(Outcome::HigherVote) => {
            Err(AppendError::HigherVote(decode_vote(response.vote.as_ref())?))
        }
        Err(_) => {
            return Err(Error::new(Code::Unsupported, "unknown response from a newer node"));
        }
    })
}

pub fn encode_vote_request(
    to: impl Into<Recipient>,
    request: &VoteRequest<TypeConfig>,
    is_pre_vote: bool,
) -> wire::VoteRequest {
    wire::VoteRequest {
        target: Some(to_wire_target(to)),
        vote: Some(encode_vote(&request.vote)),
        last: request.last_log_id.as_ref().map(encode_log_id),
        transfers_lead: request.leadership_transfer_from.is_some(),
        is_trial: is_pre_vote,
    }
}

/// Reads a request to a node whose newest vote is `local_vote`.
///
/// Raft honours a transfer of the leadership only if it comes from the leader that the node follows. The protocol does
/// not name this leader. But a term has only one, and its successor is a candidate in the next term.
pub fn decode_vote_request(
    request: &wire::VoteRequest,
    local_vote: Option<Vote>,
) -> Result<VoteRequest<TypeConfig>> {
    let vote = decode_vote(request.vote.as_ref())?;
    let mut decoded = VoteRequest::new(vote, request.last.as_ref().map(decode_log_id));
    let previous_term = vote.leader_id.term.checked_sub(1);
    let predecessor =
        local_vote.filter(|local_vote| Some(local_vote.leader_id.term) == previous_term);
    decoded.leadership_transfer_from = predecessor.filter(|_| request.transfers_lead);
    Ok(decoded)
}

pub fn encode_vote_response(response: &VoteResponse<TypeConfig>) -> wire::VoteResponse {
    wire::VoteResponse {
        vote: Some(encode_vote(&response.vote)),
        granted: response.vote_granted,
        last: response.last_log_id.as_ref().map(encode_log_id),
    }
}

pub fn decode_vote_response(response: &wire::VoteResponse) -> Result<VoteResponse<TypeConfig>> {
    let vote = decode_vote(response.vote.as_ref())?;
    Ok(VoteResponse::new(vote, response.last.as_ref().map(decode_log_id), response.granted))
}

pub fn encode_transfer_request(
    to: impl Into<Recipient>,
    request: &TransferLeaderRequest<TypeConfig>,
) -> wire::TakeLeadRequest {
    wire::TakeLeadRequest {
        target: Some(to_wire_target(to)),
        from: Some(encode_vote(request.from_leader())),
        last: request.last_log_id().map(encode_log_id),
        to: *request.to_node_id(),
    }
}

pub fn decode_transfer_request(
    request: &wire::TakeLeadRequest,
) -> Result<TransferLeaderRequest<TypeConfig>> {
    let from = decode_vote(request.from.as_ref())?;
    Ok(TransferLeaderRequest::new(from, request.to, request.last.as_ref().map(decode_log_id)))
}

pub fn encode_copy_needed_request(
    to: impl Into<Recipient>,
    leader: &Vote,
    last_purged: Option<&LogId>,
) -> wire::CopyNeededRequest {
    wire::CopyNeededRequest {
        target: Some(to_wire_target(to)),
        vote: Some(encode_vote(leader)),
        deleted: last_purged.map(encode_log_id),
    }
}

pub fn decode_copy_needed_request(request: &wire::CopyNeededRequest) -> Result<MissingEntries> {
    let leader_vote = decode_vote(request.vote.as_ref())?;
    if !leader_vote.committed {
        return Err(Error::invalid("only a leader can request that a node copies all data"));
    }
    let last_purged =
        request.deleted.as_ref().ok_or_else(|| missing_field_error("deleted entry"))?;
    Ok(MissingEntries { leader_vote, last_purged: decode_log_id(last_purged) })
}

#[cfg(test)]
mod tests {
    use blockdb_proto::cluster::append_response::Outcome;
    use bytes::Bytes;

    use super::*;
    use crate::raft::{RaftCommand, RaftPayload};

    #[test]
    fn messages_are_read_as_they_were_written() {
        let to = Recipient { node: ReplicaIdentity { cluster_id: [3; 16], node_id: 2 }, group: 5 };
        assert_eq!(
            (to_wire_target(to).group, decode_target(&to_wire_target(to)).unwrap()),
            (5, to.node)
        );
        let command = RaftCommand::new(Bytes::from_static(b"\x81\x01batch")).unwrap();
        let entries = [RaftPayload::Normal(command), RaftPayload::Blank];
        let entries = entries.into_iter().zip(7..).map(|(payload, index)| RaftLogEntry {
            log_id: LogId::new_term_index(2, index),
            payload,
        });
        let request = AppendEntriesRequest::<TypeConfig> {
            vote: Vote::new_committed(2, 1),
            prev_log_id: Some(LogId::new_term_index(1, 6)),
            entries: entries.collect(),
            leader_commit: None,
        };
        let decoded = decode_append_request(&encode_append_request(to, &request).unwrap()).unwrap();
        assert_eq!(format!("{decoded:?}"), format!("{request:?}"));
        let conflict = AppendError::Conflict { log_id: LogId::new_term_index(1, 6), hint: None };
        for (response, outcome) in [
            (Ok(Some(LogId::new_term_index(2, 8))), Outcome::Success),
            (Ok(Some(LogId::new_term_index(2, 7))), Outcome::PartialSuccess),
            (Err(conflict), Outcome::Conflict),
            (Err(AppendError::HigherVote(Vote::new(5, 3))), Outcome::HigherVote),
        ] {
            let encoded = encode_append_response(&response, request.last_log_id());
            assert_eq!(encoded.outcome, i32::from(outcome));
            assert_eq!(decode_append_response(&encoded, &request).unwrap(), response);
        }
        let mut request = VoteRequest::<TypeConfig>::new(Vote::new(4, 2), None);
        let local_vote = Some(Vote::new_committed(3, 1));
        assert_eq!(
            decode_vote_request(&encode_vote_request(to, &request, true), local_vote).unwrap(),
            request
        );
        request.leadership_transfer_from = local_vote;
        assert_eq!(
            decode_vote_request(&encode_vote_request(to, &request, true), local_vote).unwrap(),
            request
        );
        let response = VoteResponse::new(Vote::new(4, 2), Some(LogId::new_term_index(3, 9)), true);
        assert_eq!(decode_vote_response(&encode_vote_response(&response)).unwrap(), response);
        let request = TransferLeaderRequest::<TypeConfig>::new(Vote::new_committed(4, 2), 3, None);
        assert_eq!(
            decode_transfer_request(&encode_transfer_request(to, &request)).unwrap(),
            request
        );
        let leader_vote = Vote::new_committed(4, 2);
        let last_purged = LogId::new_term_index(3, 9);
        let decoded = decode_copy_needed_request(&encode_copy_needed_request(
            to,
            &leader_vote,
            Some(&last_purged),
        ))
        .unwrap();
        assert_eq!(decoded, MissingEntries { leader_vote, last_purged });
    }

    #[test]
    fn a_transfer_counts_only_for_followers_of_the_leader_that_made_it() {
        let vote = Some(wire::Vote { term: 4, node: 2, committed: false });
        let request = wire::VoteRequest { vote, transfers_lead: true, ..Default::default() };
        let is_transfer_honored = |term| {
            let decoded =
                decode_vote_request(&request, Some(Vote::new_committed(term, 1))).unwrap();
            decoded.leadership_transfer_from.is_some()
        };
        assert_eq!([2, 3, 4].map(is_transfer_honored), [false, true, false]);
    }

    #[test]
    fn messages_that_lack_something_are_refused() {
        assert!(decode_append_request(&wire::AppendRequest::default()).is_err());
        assert!(decode_vote_request(&wire::VoteRequest::default(), None).is_err());
        let vote = Some(wire::Vote { term: 1, node: 1, committed: true });
        let entries = vec![wire::Entry { id: None, payload: Bytes::from_static(b"\x81\x00") }];
        let request = wire::AppendRequest { vote, entries, ..Default::default() };
        assert!(decode_append_request(&request).is_err());
        let to = ReplicaIdentity { cluster_id: [3; 16], node_id: 2 };
        let last = LogId::new_term_index(3, 9);
        assert!(
            decode_copy_needed_request(&encode_copy_needed_request(
                to,
                &Vote::new(4, 2),
                Some(&last)
            ))
            .is_err()
        );
        assert!(
            decode_copy_needed_request(&encode_copy_needed_request(
                to,
                &Vote::new_committed(4, 2),
                None
            ))
            .is_err()
        );
        assert!(decode_copy_needed_request(&wire::CopyNeededRequest::default()).is_err());
    }
}
