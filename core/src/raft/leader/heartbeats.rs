//! Sends the heartbeats of the leader.
//!
//! The timer of openraft would wake each group at a time of its own. This task requests the heartbeats of all groups
//! of a node at the same moments, so that they share wake-ups and system calls.
//!
//! An answered request with entries proves the same as a heartbeat, so a leader that writes sends no heartbeats.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;

use super::role_watch;
use crate::raft::consensus::{RaftNode, RaftRuntime};
use crate::raft::types::GroupTypeConfig;

/// Requests a heartbeat every `interval` while the node leads. Ends when the node stops.
pub(in crate::raft) async fn send_heartbeats<C: GroupTypeConfig>(
    node: RaftNode<C>,
    interval: Duration,
    runtime: impl RaftRuntime,
) {
    loop {
        if !role_watch::is_leader(&node)
            && role_watch::leadership_changed(&node, false).await.is_err()
        {
            return;
        }
        if !all_responded_within(&node, interval / 2) && node.trigger().heartbeat().await.is_err() {
            return;
        }
        C::sleep(runtime.until_next_tick(interval)).await;
    }
}

/// Whether there are other nodes, and each has answered a request that was sent within the last `window`.
fn all_responded_within<C: GroupTypeConfig>(node: &RaftNode<C>, window: Duration) -> bool {
    let metrics = node.metrics();
    let metrics = metrics.borrow_watched();
    let peers = metrics.heartbeat.iter().flatten().filter(|(node_id, _)| **node_id != metrics.id);
    let oldest_answered_send_time =
        peers.map(|(_, sent_at)| sent_at.as_deref().copied()).min().flatten();
    oldest_answered_send_time.is_some_and(|sent_at| C::now() < sent_at + window)
}
