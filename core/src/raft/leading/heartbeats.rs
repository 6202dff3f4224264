//! Sends the heartbeats of the leader.
//!
//! The timer of openraft would wake each group at a time of its own. This task requests the heartbeats of all groups
//! of a node at the same moments, so that they share wake-ups and system calls.
//!
//! An answered request with entries proves the same as a heartbeat, so a leader that writes sends no heartbeats.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;

use super::roles;
use crate::raft::consensus::{Node, Waiting};
use crate::raft::types::GroupTypes;

/// Requests a heartbeat every `interval` while the node leads. Ends when the node stops.
pub(in crate::raft) async fn send<C: GroupTypes>(
    node: Node<C>,
    interval: Duration,
    waiting: impl Waiting,
) {
    loop {
        if !roles::leads(&node) && roles::changed(&node, false).await.is_err() {
            return;
        }
        if !all_have_answered(&node, interval / 2) && node.trigger().heartbeat().await.is_err() {
            return;
        }
        C::sleep(waiting.until_next(interval)).await;
    }
}

/// Whether there are other nodes, and each has answered a request that was sent within the last `window`.
fn all_have_answered<C: GroupTypes>(node: &Node<C>, within: Duration) -> bool {
    let metrics = node.metrics();
    let metrics = metrics.borrow_watched();
    let others = metrics.heartbeat.iter().flatten().filter(|(number, _)| **number != metrics.id);
    let oldest = others.map(|(_, sent)| sent.as_deref().copied()).min().flatten();
    oldest.is_some_and(|sent| C::now() < sent + within)
}
