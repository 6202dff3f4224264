//! Waits until a node gains or loses the leadership.
//!
//! The metrics of a follower change with each message of its leader. A task that waits for them would wake for each
//! write and each heartbeat. So a follower first waits until it has voted for itself.

use openraft::ServerState;
use openraft::async_runtime::{RecvError, WatchReceiver};

use crate::raft::consensus::RaftNode;
use crate::raft::types::GroupTypeConfig;

/// Whether Raft regards `node` as the leader.
pub(in crate::raft) fn is_leader<C: GroupTypeConfig>(node: &RaftNode<C>) -> bool {
    node.server_metrics().borrow_watched().state == ServerState::Leader
}

/// Returns when [`is_leader`] differs from `was_leader`. Fails if the node has stopped.
pub(in crate::raft) async fn leadership_changed<C: GroupTypeConfig>(
    node: &RaftNode<C>,
    was_leader: bool,
) -> Result<(), RecvError> {
    let local_id = *node.node_id();
    let mut metrics = node.server_metrics();
    while is_leader(node) == was_leader {
        if !was_leader {
            let mut votes = node.watch_vote_progress();
            votes
                .wait_until(move |vote| vote.is_some_and(|it| it.leader_id.voted_for == local_id))
                .await?;
        }
        metrics.changed().await?;
    }
    Ok(())
}
