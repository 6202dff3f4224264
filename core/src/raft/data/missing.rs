//! Decides whether a node has to delete its data and copy that of another node, because the leader has deleted log
//! entries that the node lacks.
//!
//! The leader compares the logs before it requests this (`network_adapter.rs`). But its process may have been paused
//! since then, and another leader may have sent the entries. So the node compares the request with its own vote and
//! log. It does so when the request arrives, and again directly before it deletes anything, when it has stopped and
//! nothing can change any more (`copy_receiver.rs`).

use crate::host::bugs::bug;
use crate::raft::log::state::GroupState;
use crate::raft::types::{LogId, Vote};

/// Entries that a node lacks and its leader has deleted, according to this leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissingEntries {
    /// The vote that elected the leader.
    pub leader: Vote,
    /// The last deleted entry. A node that has it can continue with the leader's log.
    pub last: LogId,
}

impl MissingEntries {
    /// Returns the reason why a node with the state `local_state` keeps its data. Returns `None` if the node has to
    /// copy all data.
    pub(in crate::raft) fn refusal(&self, own: &GroupState) -> Option<String> {
        let MissingEntries { leader, last } = self;
        if bug!("copy_without_check") {
            return None;
        }
        if let Some(vote) = own.hard.vote.filter(|vote| vote > leader) {
            return Some(format!(
                "this node has voted in a later election ({vote}) than that of the leader ({leader})"
            ));
        }
        own.has(*last).then(|| format!("this node has entry {last} and can continue with the log"))
    }
}
