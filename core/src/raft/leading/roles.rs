//! Waits until a node gains or loses the leadership.
//!
//! The metrics of a follower change with each message of its leader. A task that waits for them would wake for each
//! write and each heartbeat. So a follower first waits until it has voted for itself.

use openraft::ServerState;
use openraft::async_runtime::{RecvError, WatchReceiver};

use crate::raft::consensus::Node;
use crate::raft::types::GroupTypes;

/// Whether Raft regards `node` as the leader.
pub(in crate::raft) fn leads<C: GroupTypes>(node: &Node<C>) -> bool {
    node.server_metrics().borrow_watched().state == ServerState::Leader
}

/// Returns when [`is_leader`] differs from `was_leader`. Fails if the node has stopped.
pub(in crate::raft) async fn changed<C: GroupTypes>(
    node: &Node<C>,
    led: bool,
) -> Result<(), RecvError> {
    let own = *node.node_id();
    let mut metrics = node.server_metrics();
    while leads(node) == led {
        if !led {
            let mut votes = node.watch_vote_progress();
            votes
                .wait_until(move |vote| vote.is_some_and(|it| it.leader_id.voted_for == own))
                .await?;
        }
        metrics.changed().await?;
    }
    Ok(())
}
