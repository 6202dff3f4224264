//! The probe with which a leader checks that a voter has not voted for a later leader.
//!
//! The probe is a valid AppendEntries request: it adds no entries, and names the first entry of all as committed. A
//! node responds from memory, so that Raft does not run, and the response does not wait until the node has synced its
//! log.
//!
//! A node notes its vote in memory before it stores it, and stores it before it answers a candidate. So if the
//! response is that the node has not voted for a later leader, no candidate has its vote yet.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};

use crate::raft::log::raft_log::RaftLog;
use crate::raft::types::{GroupTypeConfig, LogId, Vote};

/// The commit position that identifies a probe. A heartbeat of a new cluster can have it too. Then the response is
/// right as well.
fn sentinel_log_id() -> LogId {
    LogId::new_term_index(0, 0)
}

/// Creates the probe of the leader that was elected with `vote`.
pub(in crate::raft) fn probe_request<C: GroupTypeConfig>(vote: Vote) -> AppendEntriesRequest<C> {
    AppendEntriesRequest {
        vote,
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: Some(sentinel_log_id()),
    }
}

/// Whether `request` is a leadership probe.
pub(in crate::raft) fn is_probe<C: GroupTypeConfig>(request: &AppendEntriesRequest<C>) -> bool {
    request.entries.is_empty()
        && request.prev_log_id.is_none()
        && request.leader_commit == Some(sentinel_log_id())
}

/// Responds to `request` if it is a probe. `log` is the log of this node. Returns `None` if Raft must respond, because
/// it is another request, or because the node does not follow this leader yet.
pub fn respond_to_probe<C: GroupTypeConfig>(
    request: &AppendEntriesRequest<C>,
    log: &RaftLog,
) -> Option<AppendResult<C>> {
    if !is_probe(request) {
        return None;
    }
    let local_vote = log.summary().vote?;
    let leader = request.vote.leader_id;
    match local_vote.leader_id == leader {
        true => Some(Ok(None)),
        false if local_vote.leader_id.term > leader.term => {
            Some(Err(AppendError::HigherVote(local_vote)))
        }
        false => None,
    }
}
