//! The question of a leader whether a voter has voted for a later one.
//!
//! The question is a valid request of Raft: it adds no entries, and names the first entry of all as committed. A node of
//! an earlier version passes it to Raft, which gives the same answer. This version answers from memory, so that Raft does
//! not run, and the answer does not wait until the node has synced its log.
//!
//! A node notes its vote in memory before it stores it, and stores it before it answers a candidate. So if the answer is
//! that the node has not voted for a later leader, no candidate has its vote yet.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};

use crate::raft::log::raft_log::RaftLog;
use crate::raft::types::{GroupTypes, LogId, Vote};

/// The entry that only this question names as committed. A heartbeat of a new cluster can do so too. Then the answer is
/// right as well.
fn first_entry() -> LogId {
    LogId::new_term_index(0, 0)
}

/// Creates the question of the leader that was elected with `vote`.
pub(in crate::raft) fn question<C: GroupTypes>(vote: Vote) -> AppendEntriesRequest<C> {
    AppendEntriesRequest {
        vote,
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: Some(first_entry()),
    }
}

/// Whether `request` is this question.
pub(in crate::raft) fn is_question<C: GroupTypes>(request: &AppendEntriesRequest<C>) -> bool {
    request.entries.is_empty()
        && request.prev_log_id.is_none()
        && request.leader_commit == Some(first_entry())
}

/// Answers `request` if it is this question. `log` is the log of the node that answers. Returns `None` if Raft must answer,
/// because it is another request, or because the node does not follow this leader yet.
pub fn answer<C: GroupTypes>(
    request: &AppendEntriesRequest<C>,
    log: &RaftLog,
) -> Option<AppendResult<C>> {
    if !is_question(request) {
        return None;
    }
    let (own, ..) = log.newest();
    let own = own?;
    let leader = request.vote.leader_id;
    match own.leader_id == leader {
        true => Some(Ok(None)),
        false if own.leader_id.term > leader.term => Some(Err(AppendError::HigherVote(own))),
        false => None,
    }
}
