//! Hands the leadership to another node on an operator's request.
//!
//! The new leader wins its election a moment before it accepts writes. A transfer waits for this moment to pass, because
//! a write follows at once: the audit log records the end of the transfer.

use std::sync::atomic::Ordering;

use blockdb::Result;
use blockdb::unstable::node::members;
use tokio::time::{Instant, sleep};

use super::{ClusterNode, LEADER_WAIT_TIMEOUT, POLL_INTERVAL};

impl ClusterNode {
    /// Transfers the leadership to `node_id`, or to any other voter if `node_id` is 0.
    pub(super) async fn transfer_leadership(&self, node_id: u64) -> Result<()> {
        members::transfer_leadership(&self.raft_node, self.applied_positions(), node_id).await?;
        self.wait_until_leader_takes_writes().await
    }

    /// Prepares this node for maintenance: it hands over the leadership, and does not take it again until it restarts.
    pub async fn drain(&self) -> Result<()> {
        let was_leader = self.is_leader();
        self.step_down().await?;
        self.resources.is_drained.store(true, Ordering::Relaxed);
        tracing::warn!("this node is drained: it does not lead again until it restarts");
        if was_leader {
            self.wait_until_leader_takes_writes().await?;
        }
        Ok(())
    }

    /// Hands over the leadership of this group, and takes no part in its elections any more.
    pub(crate) async fn step_down(&self) -> Result<()> {
        members::drain(&self.raft_node, self.applied_positions()).await
    }

    /// Whether this node was prepared for maintenance.
    pub(crate) fn is_drained(&self) -> bool {
        self.resources.is_drained.load(Ordering::Relaxed)
    }

    /// A leader answers a linearizable read only when it takes writes, so this repeats such a read.
    async fn wait_until_leader_takes_writes(&self) -> Result<()> {
        let deadline = Instant::now() + LEADER_WAIT_TIMEOUT;
        loop {
            match self.catch_up_with_leader().await {
                Ok(()) => return Ok(()),
                Err(error) if Instant::now() > deadline => {
                    return Err(error.with_context("the new leader is not ready"));
                }
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }
}
