//! How far the other nodes have applied the log. They report this in each response to entries or to a heartbeat.
//! openraft knows only which entries they have stored.

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::RaftMetrics;

use crate::host::sync::Mutex;
use crate::raft::types::{GroupTypeConfig, NodeId};

/// The last applied entry of each node of one group, as the node has last reported it. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct AppliedPositions(Arc<Mutex<BTreeMap<NodeId, u64>>>);

impl AppliedPositions {
    /// Records a response of `node`.
    pub fn record(&self, node: NodeId, applied_index: u64) {
        self.0.lock().insert(node, applied_index);
    }

    /// Returns the position in the last response of `node`.
    pub fn reported_by(&self, node: NodeId) -> Option<u64> {
        self.0.lock().get(&node).copied()
    }

    /// Returns the last entry that `node` has stored and applied, according to the leader with these `metrics`. For
    /// the leader itself, returns the last entry that it has stored. `None` if the node has confirmed no entry to this
    /// leader.
    pub fn progress_of<C: GroupTypeConfig>(
        &self,
        metrics: &RaftMetrics<C>,
        node: NodeId,
    ) -> Option<u64> {
        let stored_index = metrics.replication.as_ref()?.get(&node)?.as_ref()?.index;
        Some(self.reported_by(node).map_or(stored_index, |applied| applied.min(stored_index)))
    }
}
