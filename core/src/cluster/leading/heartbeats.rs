//! Sends the heartbeats of the leader.
//!
//! openraft uses one setting as the interval of heartbeats, and also as the time limit for their answers. It ignores later
//! answers, and a leader without answers cannot write. So this setting is long, because networks can be slow, and openraft
//! sends no heartbeats by itself. This task requests them at the interval that the user has set.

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
        if node.trigger().heartbeat().await.is_err() {
            return;
        }
        C::sleep(waiting.until_next(interval)).await;
    }
}
