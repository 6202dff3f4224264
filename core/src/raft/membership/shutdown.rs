//! Replicates and applies the last entries before a node shuts down. A majority commits an entry, so the other
//! followers can still lack it, and all followers learn of the commit only with the next request. A leader that stops
//! at once would leave them behind.
//!
//! Both functions can wait without end, so the caller sets a time limit.

use std::time::Duration;

use openraft::type_config::TypeConfigExt;

use super::members::{has_recent_response, raft_metrics, unavailable_error};
use crate::error::Result;
use crate::raft::consensus::RaftNode;
use crate::raft::types::TypeConfig;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Waits until all nodes that answer have the committed entries of this leader, and know that they are committed.
/// Returns at once if this node does not lead.
pub async fn replicate_commit_to_peers(node: &RaftNode<TypeConfig>) -> Result<()> {
    let initial_metrics = raft_metrics(node);
    let nodes = initial_metrics.membership_config.nodes().map(|(node_id, _)| *node_id);
    let peers: Vec<_> = nodes
        .filter(|it| *it != initial_metrics.id && has_recent_response(&initial_metrics, *it))
        .collect();
    let last = initial_metrics.last_log_index;
    while let Some(matched) = raft_metrics(node).replication {
        let index = |node_id| matched.get(node_id).copied().flatten().map(|id| id.index);
        if peers.iter().all(|node_id| index(node_id) >= last) {
            break;
        }
        TypeConfig::sleep(POLL_INTERVAL).await;
    }
    // A heartbeat contains the commit index. The metrics have the time at which the last answered request was sent.
    let since = TypeConfig::now();
    node.trigger().heartbeat().await.map_err(unavailable_error)?;
    while let Some(heartbeat_acks) = raft_metrics(node).heartbeat {
        let sent_at =
            |node_id| heartbeat_acks.get(node_id).and_then(|time| time.as_deref()).copied();
        if peers.iter().all(|node_id| sent_at(node_id) >= Some(since)) {
            break;
        }
        TypeConfig::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Waits until this node has applied all entries of which it knows that they are committed.
pub async fn wait_until_committed_applied(node: &RaftNode<TypeConfig>) {
    let committed = raft_metrics(node).local_committed;
    while raft_metrics(node).last_applied < committed {
        TypeConfig::sleep(POLL_INTERVAL).await;
    }
}
