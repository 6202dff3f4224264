//! Decides whether a node has to delete its data and copy that of another node, because the leader has deleted log
//! entries that the node lacks.
//!
//! The leader compares the logs before it requests this (`network_adapter.rs`). But its process may have been paused
//! since then, and another leader may have sent the entries. So the node compares the request with its own vote and
//! log. It does so when the request arrives, and again directly before it deletes anything, when it has stopped and
//! nothing can change any more (`copy_receiver.rs`).

use crate::host::bugs::seeded_bug;
use crate::raft::log::state::RaftLogState;
use crate::raft::types::{LogId, Vote};

/// Entries that a node lacks and its leader has deleted, according to this leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissingEntries {
    /// The vote that elected the leader.
    pub leader_vote: Vote,
    /// The last deleted entry. A node that has it can continue with the leader's log.
    pub last_purged: LogId,
}

impl MissingEntries {
    /// Returns the reason why a node with the state `local_state` keeps its data. Returns `None` if the node has to
    /// copy all data.
    pub(in crate::raft) fn reason_to_keep_data(
        &self,
        local_state: &RaftLogState,
    ) -> Option<String> {
        let MissingEntries { leader_vote, last_purged } = self;
        if seeded_bug!("copy_without_check") {
            return None;
        }
        if let Some(vote) = local_state.hard_state.vote.filter(|vote| vote > leader_vote) {
            return Some(format!(
                "this node has voted in a later election ({vote}) than that of the leader ({leader_vote})"
            ));
        }
        local_state
            .contains_committed_entry(*last_purged)
            .then(|| format!("this node has entry {last_purged} and can continue with the log"))
    }
}
