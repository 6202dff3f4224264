//! Pauses the timer of openraft while a replica has no reason for an election.
//!
//! The timer wakes Raft a dozen times a second, and only checks whether the leader has been silent for too long. These wake-ups
//! use processor time for no purpose, most of all on a node with many idle groups.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;

use super::consensus::{Node, Waiting};
use super::types::GroupTypes;

/// Whether Raft has accepted a message of a leader since the last check. Clones share the flag.
#[derive(Clone, Debug, Default)]
pub struct LeaderSeen(Arc<AtomicBool>);

impl LeaderSeen {
    /// Notes such a message.
    pub(super) fn note(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs the timer of `node` only while it neither leads nor hears a leader. Continues until the future is dropped.
///
/// The timer runs again at most two of the shortest election timeouts after the last message. An election begins after three.
/// So no election is delayed.
pub async fn pause_while_led<C: GroupTypes>(
    node: Node<C>,
    heard: LeaderSeen,
    waiting: impl Waiting,
) {
    let interval = Duration::from_millis(node.config().election_timeout_min);
    loop {
        C::sleep(waiting.until_next(interval)).await;
        let leads = node.server_metrics().borrow_watched().state == ServerState::Leader;
        node.runtime_config().tick(!heard.0.swap(false, Ordering::Relaxed) && !leads);
    }
}
