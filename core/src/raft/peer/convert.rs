//! Converts Raft messages to protocol messages and back. Input from other nodes is validated.

use blockdb_proto::cluster as wire;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};

use super::super::consensus::GROUP;
use super::super::types::{Entry, LogId, TypeConfig, Vote};
use crate::collection::CollectionId;
use crate::error::{Code, Error, Result};
use crate::raft::data::missing::MissingEntries;
use crate::raft::log::encoding::{decode_payload, encode_payload};
use crate::shard::member::Identity;
use crate::shard::replica::agreed::ENTRY_HEAD;
use crate::shard::replica::light;

/// The recipient of a message: a node, and the number of one of its groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recipient {
    /// The node and its cluster.
    pub node: Identity,
    /// The number of the group.
    pub group: u32,
}

/// The group of a cluster that has only one.
impl From<Identity> for Recipient {
    fn from(node: Identity) -> Self {
        Recipient { node, group: GROUP }
    }
}

/// The address of a message: cluster, node and group.
pub fn target(to: impl Into<Recipient>) -> wire::Target {
    let Recipient { node: Identity { group: cluster, node }, group } = to.into();
    wire::Target { cluster: cluster.to_vec().into(), node, group }
}

pub fn read_target(target: &wire::Target) -> Result<Identity> {
    let group = <[u8; 16]>::try_from(&target.cluster[..]);
    let group = group.map_err(|_| Error::invalid("the id of a cluster must have 16 bytes"))?;
    Ok(Identity { group, node: target.node })
}

pub fn log_id(id: &LogId) -> wire::LogId {
    wire::LogId { term: id.leader_id.term, index: id.index }
}

pub fn read_log_id(id: &wire::LogId) -> LogId {
    LogId::new_term_index(id.term, id.index)
}

pub fn vote(vote: &Vote) -> wire::Vote {
    let leader = vote.leader_id;
    wire::Vote { term: leader.term, node: leader.voted_for, committed: vote.committed }
}

pub fn read_vote(vote: Option<&wire::Vote>) -> Result<Vote> {
    let vote = vote.ok_or_else(|| missing("vote"))?;
    Ok(match vote.committed {
        true => Vote::new_committed(vote.term, vote.node),
        false => Vote::new(vote.term, vote.node),
    })
}

fn missing(what: &str) -> Error {
    Error::invalid(format!("a message from another node has no {what}"))
}

pub fn append(
    to: impl Into<Recipient>,
    request: &AppendEntriesRequest<TypeConfig>,
) -> Result<wire::AppendRequest> {
    let entries = request.entries.iter().map(entry).collect::<Result<_>>()?;
    Ok(wire::AppendRequest {
        target: Some(target(to)),
        vote: Some(vote(&request.vote)),
        previous: request.prev_log_id.as_ref().map(log_id),
        entries,
        committed: request.leader_commit.as_ref().map(log_id),
        is_reduced: false,
    })
}

/// Returns the request for a light node, which stores only the collection `light_collection`.
pub fn reduced(
    mut request: wire::AppendRequest,
    only: CollectionId,
) -> Result<wire::AppendRequest> {
    for entry in request.entries.iter_mut().filter(|entry| entry.payload.starts_with(&ENTRY_HEAD)) {
        entry.payload = light::reduce(&entry.payload, only)?;
    }
    Ok(wire::AppendRequest { is_reduced: true, ..request })
}

fn entry(entry: &Entry) -> Result<wire::Entry> {
    let payload = encode_payload(&entry.payload)?;
    Ok(wire::Entry { id: Some(log_id(&entry.log_id)), payload })
}

pub fn read_append(request: &wire::AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>> {
    Ok(AppendEntriesRequest {
        vote: read_vote(request.vote.as_ref())?,
        prev_log_id: request.previous.as_ref().map(read_log_id),
        entries: request.entries.iter().map(read_entry).collect::<Result<_>>()?,
        leader_commit: request.committed.as_ref().map(read_log_id),
    })
}

fn read_entry(entry: &wire::Entry) -> Result<Entry> {
    let id = entry.id.as_ref().ok_or_else(|| missing("entry id"))?;
    let payload = decode_payload(&entry.payload);
    let payload = payload.map_err(|(code, what)| Error::new(code, what))?;
    Ok(Entry { log_id: read_log_id(id), payload })
}

/// Converts the response to a request that ends with the entry `last_sent`. The protocol has no field for the hint of
/// a conflict, so the leader finds the last common entry by binary search.
pub fn appended(answer: &AppendResult<TypeConfig>, sent: Option<LogId>) -> wire::AppendResponse {
    use wire::append_response::Outcome;
    let (outcome, last, higher) = match answer {
        Ok(last) if *last == sent => (Outcome::Success, None, None),
        Ok(last) => (Outcome::PartialSuccess, last.as_ref().map(log_id), None),
        Err(AppendError::Conflict { .. }) => (Outcome::Conflict, None, None),
        Err(AppendError::HigherVote(higher)) => (Outcome::HigherVote, None, Some(vote(higher))),
    };
    wire::AppendResponse { outcome: outcome.into(), last, vote: higher, only: Default::default() }
}

pub fn read_appended(
    answer: &wire::AppendResponse,
    request: &AppendEntriesRequest<TypeConfig>,
) -> Result<AppendResult<TypeConfig>> {
    use wire::append_response::Outcome;
    Ok(match Outcome::try_from(answer.outcome) {
        Ok(Outcome::Success) => Ok(request.last_log_id()),
        Ok(Outcome::PartialSuccess) => Ok(answer.last.as_ref().map(read_log_id)),
        Ok(Outcome::Conflict) => {
            let detail = "another node reports a conflict for a request without a previous entry";
            let log_id = request.prev_log_id.ok_or_else(|| Error::invalid(detail))?;
            Err(AppendError::Conflict { log_id, hint: None })
        }
        Ok(Outcome::HigherVote) => Err(AppendError::HigherVote(read_vote(answer.vote.as_ref())?)),
        Err(_) => {
            return Err(Error::new(Code::Unsupported, "unknown response from a newer node"));
        }
    })
}

pub fn ask_vote(
    to: impl Into<Recipient>,
    request: &VoteRequest<TypeConfig>,
    is_trial: bool,
) -> wire::VoteRequest {
    wire::VoteRequest {
        target: Some(target(to)),
        vote: Some(vote(&request.vote)),
        last: request.last_log_id.as_ref().map(log_id),
        transfers_lead: request.leadership_transfer_from.is_some(),
        is_trial,
    }
}

/// Reads a request to a node whose newest vote is `local_vote`.
///
/// Raft honours a transfer of the leadership only if it comes from the leader that the node follows. The protocol does
/// not name this leader. But a term has only one, and its successor is a candidate in the next term.
pub fn read_ask_vote(
    request: &wire::VoteRequest,
    own: Option<Vote>,
) -> Result<VoteRequest<TypeConfig>> {
    let vote = read_vote(request.vote.as_ref())?;
    let mut read = VoteRequest::new(vote, request.last.as_ref().map(read_log_id));
    let previous_term = vote.leader_id.term.checked_sub(1);
    let predecessor = own.filter(|own| Some(own.leader_id.term) == previous_term);
    read.leadership_transfer_from = predecessor.filter(|_| request.transfers_lead);
    Ok(read)
}

pub fn voted(answer: &VoteResponse<TypeConfig>) -> wire::VoteResponse {
    wire::VoteResponse {
        vote: Some(vote(&answer.vote)),
        granted: answer.vote_granted,
        last: answer.last_log_id.as_ref().map(log_id),
    }
}

pub fn read_voted(answer: &wire::VoteResponse) -> Result<VoteResponse<TypeConfig>> {
    let vote = read_vote(answer.vote.as_ref())?;
    Ok(VoteResponse::new(vote, answer.last.as_ref().map(read_log_id), answer.granted))
}

pub fn take_lead(
    to: impl Into<Recipient>,
    request: &TransferLeaderRequest<TypeConfig>,
) -> wire::TakeLeadRequest {
    wire::TakeLeadRequest {
        target: Some(target(to)),
        from: Some(vote(request.from_leader())),
        last: request.last_log_id().map(log_id),
        to: *request.to_node_id(),
    }
}

pub fn read_take_lead(
    request: &wire::TakeLeadRequest,
) -> Result<TransferLeaderRequest<TypeConfig>> {
    let from = read_vote(request.from.as_ref())?;
    Ok(TransferLeaderRequest::new(from, request.to, request.last.as_ref().map(read_log_id)))
}

pub fn copy_needed(
    to: impl Into<Recipient>,
    leader: &Vote,
    deleted: Option<&LogId>,
) -> wire::CopyNeededRequest {
    wire::CopyNeededRequest {
        target: Some(target(to)),
        vote: Some(vote(leader)),
        deleted: deleted.map(log_id),
    }
}

pub fn read_copy_needed(request: &wire::CopyNeededRequest) -> Result<MissingEntries> {
    let leader = read_vote(request.vote.as_ref())?;
    if !leader.committed {
        return Err(Error::invalid("only a leader can request that a node copies all data"));
    }
    let last = request.deleted.as_ref().ok_or_else(|| missing("deleted entry"))?;
    Ok(MissingEntries { leader, last: read_log_id(last) })
}

#[cfg(test)]
mod tests {
    use blockdb_proto::cluster::append_response::Outcome;
    use bytes::Bytes;

    use super::*;
    use crate::raft::{Command, Payload};

    #[test]
    fn messages_are_read_as_they_were_written() {
        let to = Recipient { node: Identity { group: [3; 16], node: 2 }, group: 5 };
        assert_eq!((target(to).group, read_target(&target(to)).unwrap()), (5, to.node));
        let command = Command::new(Bytes::from_static(b"\x81\x01batch")).unwrap();
        let entries = [Payload::Normal(command), Payload::Blank];
        let entries = entries
            .into_iter()
            .zip(7..)
            .map(|(payload, index)| Entry { log_id: LogId::new_term_index(2, index), payload });
        let request = AppendEntriesRequest::<TypeConfig> {
            vote: Vote::new_committed(2, 1),
            prev_log_id: Some(LogId::new_term_index(1, 6)),
            entries: entries.collect(),
            leader_commit: None,
        };
        let read = read_append(&append(to, &request).unwrap()).unwrap();
        assert_eq!(format!("{read:?}"), format!("{request:?}"));
        let conflict = AppendError::Conflict { log_id: LogId::new_term_index(1, 6), hint: None };
        for (answer, outcome) in [
            (Ok(Some(LogId::new_term_index(2, 8))), Outcome::Success),
            (Ok(Some(LogId::new_term_index(2, 7))), Outcome::PartialSuccess),
            (Err(conflict), Outcome::Conflict),
            (Err(AppendError::HigherVote(Vote::new(5, 3))), Outcome::HigherVote),
        ] {
            let written = appended(&answer, request.last_log_id());
            assert_eq!(written.outcome, i32::from(outcome));
            assert_eq!(read_appended(&written, &request).unwrap(), answer);
        }
        let mut request = VoteRequest::<TypeConfig>::new(Vote::new(4, 2), None);
        let own = Some(Vote::new_committed(3, 1));
        assert_eq!(read_ask_vote(&ask_vote(to, &request, true), own).unwrap(), request);
        request.leadership_transfer_from = own;
        assert_eq!(read_ask_vote(&ask_vote(to, &request, true), own).unwrap(), request);
        let answer = VoteResponse::new(Vote::new(4, 2), Some(LogId::new_term_index(3, 9)), true);
        assert_eq!(read_voted(&voted(&answer)).unwrap(), answer);
        let request = TransferLeaderRequest::<TypeConfig>::new(Vote::new_committed(4, 2), 3, None);
        assert_eq!(read_take_lead(&take_lead(to, &request)).unwrap(), request);
        let leader = Vote::new_committed(4, 2);
        let last = LogId::new_term_index(3, 9);
        let read = read_copy_needed(&copy_needed(to, &leader, Some(&last))).unwrap();
        assert_eq!(read, MissingEntries { leader, last });
    }

    #[test]
    fn a_transfer_counts_only_for_followers_of_the_leader_that_made_it() {
        let vote = Some(wire::Vote { term: 4, node: 2, committed: false });
        let request = wire::VoteRequest { vote, transfers_lead: true, ..Default::default() };
        let counts = |term| {
            let read = read_ask_vote(&request, Some(Vote::new_committed(term, 1))).unwrap();
            read.leadership_transfer_from.is_some()
        };
        assert_eq!([2, 3, 4].map(counts), [false, true, false]);
    }

    #[test]
    fn messages_that_lack_something_are_refused() {
        assert!(read_append(&wire::AppendRequest::default()).is_err());
        assert!(read_ask_vote(&wire::VoteRequest::default(), None).is_err());
        let vote = Some(wire::Vote { term: 1, node: 1, committed: true });
        let entries = vec![wire::Entry { id: None, payload: Bytes::from_static(b"\x81\x00") }];
        let request = wire::AppendRequest { vote, entries, ..Default::default() };
        assert!(read_append(&request).is_err());
        let to = Identity { group: [3; 16], node: 2 };
        let last = LogId::new_term_index(3, 9);
        assert!(read_copy_needed(&copy_needed(to, &Vote::new(4, 2), Some(&last))).is_err());
        assert!(read_copy_needed(&copy_needed(to, &Vote::new_committed(4, 2), None)).is_err());
        assert!(read_copy_needed(&wire::CopyNeededRequest::default()).is_err());
    }
}
