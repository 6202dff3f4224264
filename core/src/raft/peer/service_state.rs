//! The state that the peer service of a node shares with its server.

use crate::host::sync::Mutex;
use crate::raft::leader::applied_positions::AppliedPositions;
use crate::raft::types::NodeId;

/// What a node knows from the requests of others, and what it reports to them.
/// Each field has its own mutex, and no two are held together.
#[derive(Debug, Default)]
pub struct PeerServiceState {
    /// The nodes that are copying the data of this node, with one element for each running copy.
    copy_receivers: Mutex<Vec<NodeId>>,
    /// How far the other nodes have applied the log. The connections of Raft write it while this node leads.
    applied_positions: AppliedPositions,
    /// Counts the leadership transfers that this node has seen.
    transfers: Mutex<LeaderTransferStats>,
    /// The latest findings of the health checks. The server writes them, and the service reports
    /// them to other nodes.
    health_problems: Mutex<Vec<String>>,
    /// The report on the security settings of this node, sent to other nodes in the field `protections`.
    security_report: Mutex<String>,
    /// Whether the database requires encryption. `None` until the server has read this.
    requires_encryption: Mutex<Option<bool>>,
}

/// Planned changes of the leader.
#[derive(Debug, Default)]
struct LeaderTransferStats {
    /// The term that the newest transfer has begun. It keeps a transfer from being counted twice.
    last_term: u64,
    /// The number of transfers since the start of this node.
    count: u64,
}

impl PeerServiceState {
    /// Returns how far the other nodes have applied the log.
    pub fn applied_positions(&self) -> &AppliedPositions {
        &self.applied_positions
    }

    /// Whether this node sends its data to `node` at the moment.
    pub fn is_copying_to(&self, node: NodeId) -> bool {
        self.copy_receivers.lock().contains(&node)
    }

    /// Runs `send`, which sends the data to `node`.
    pub(super) fn while_copying_to<T>(&self, node: NodeId, send: impl FnOnce() -> T) -> T {
        self.copy_receivers.lock().push(node);
        let output = send();
        let mut receivers = self.copy_receivers.lock();
        // The node is listed twice if it has given up a copy and began another one.
        if let Some(index) = receivers.iter().position(|receiver| *receiver == node) {
            receivers.swap_remove(index);
        }
        output
    }

    /// Returns how often a leader has transferred the leadership since the start of this node.
    pub fn leader_transfer_count(&self) -> u64 {
        self.transfers.lock().count
    }

    /// Records that the leader of `term` gets the leadership from its predecessor.
    pub(super) fn record_leader_transfer(&self, term: u64) {
        let mut transfers = self.transfers.lock();
        if term > transfers.last_term {
            *transfers = LeaderTransferStats { last_term: term, count: transfers.count + 1 };
        }
    }

    /// Returns the problems that the node has found in its own health checks.
    pub fn health_problems(&self) -> Vec<String> {
        self.health_problems.lock().clone()
    }

    /// Replaces the problems.
    pub fn set_health_problems(&self, problems: Vec<String>) {
        *self.health_problems.lock() = problems;
    }

    /// Returns the JSON report on the security settings of this node.
    pub fn protections_json(&self) -> String {
        self.security_report.lock().clone()
    }

    /// Replaces the report on the security settings, and sets whether new nodes need a master key.
    pub fn set_security_report(&self, report: String, requires_encryption: bool) {
        *self.security_report.lock() = report;
        *self.requires_encryption.lock() = Some(requires_encryption);
    }

    pub(super) fn requires_encryption(&self) -> Option<bool> {
        *self.requires_encryption.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_is_counted_once_although_several_messages_belong_to_it() {
        let state = PeerServiceState::default();
        for term in [4, 4, 3, 5] {
            state.record_leader_transfer(term);
        }
        assert_eq!(state.leader_transfer_count(), 2);
    }

    #[test]
    fn a_node_is_a_receiver_until_its_last_copy_ends() {
        let state = PeerServiceState::default();
        state.while_copying_to(4, || {
            state.while_copying_to(4, || assert!(state.is_copying_to(4)));
            assert!(state.is_copying_to(4) && !state.is_copying_to(5));
        });
        assert!(!state.is_copying_to(4));
    }
}
