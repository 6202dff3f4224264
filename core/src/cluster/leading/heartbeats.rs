//! Sends the heartbeats of the leader.
//!
//! openraft uses one setting as the interval of heartbeats, and also as the time limit for their answers. It ignores later
//! answers, and a leader without answers cannot write. So this setting is long, because networks can be slow, and openraft
//! sends no heartbeats by itself. This task requests them at the interval that the user has set.
//!
//! An answered request with entries proves the same as a heartbeat, so a leader that writes sends no heartbeats.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;

use crate::cluster::consensus::{Node, Waiting};
use crate::cluster::types::GroupTypes;

/// Requests a heartbeat every `interval` while the node leads. Ends when the node stops.
pub(in crate::cluster) async fn send<C: GroupTypes>(
    node: Node<C>,
    interval: Duration,
    waiting: impl Waiting,
) {
    let mut metrics = node.server_metrics();
    loop {
        if metrics.borrow_watched().state != ServerState::Leader {
            match metrics.changed().await {
                Ok(()) => continue,
                Err(_) => return,
            }
        }
        if !all_have_answered(&node, interval / 2) && node.trigger().heartbeat().await.is_err() {
            return;
        }
        C::sleep(waiting.until_next(interval)).await;
    }
}

/// Whether there are other nodes, and each has answered a request that was sent within the last `within`.
fn all_have_answered<C: GroupTypes>(node: &Node<C>, within: Duration) -> bool {
    let metrics = node.metrics();
    let metrics = metrics.borrow_watched();
    let others = metrics.heartbeat.iter().flatten().filter(|(number, _)| **number != metrics.id);
    let oldest = others.map(|(_, sent)| sent.as_deref().copied()).min().flatten();
    oldest.is_some_and(|sent| C::now() < sent + within)
}
