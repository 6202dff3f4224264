//! Measures how long writes pause while one node has a fault.

use std::time::Duration;

use blockdb::internals::raft::NodeId;
use blockdb::{Result, doc};
use openraft::async_runtime::WatchReceiver;

use super::faults::NodeFault;
use super::{NODES, RECOVERY_TIMEOUT_MS, SimCluster};

/// How long the fault lasts.
const FAULT_DURATION_MS: u64 = 10_000;
/// Time between an answer and the next write.
const WRITE_INTERVAL_MS: u64 = 50;
/// How long a client waits for an answer before it sends its next write.
pub(super) const CLIENT_TIMEOUT: Duration = Duration::from_millis(1500);

impl SimCluster {
    /// Creates a cluster whose clients wait for a fixed time.
    pub fn with_fixed_client_timeout(seed: u64) -> Result<SimCluster> {
        SimCluster::with_config(seed, Some(CLIENT_TIMEOUT), &[])
    }

    /// Writes one record after the other while the leader or a follower is in trouble. Returns the longest time between two
    /// acknowledged writes in milliseconds.
    pub fn longest_write_pause_ms(
        &mut self,
        is_on_leader: bool,
        fault: NodeFault,
    ) -> Result<u64, String> {
        // No request for a copy of the ledgers is delivered again with a delay.
        self.network.state().delayed_copy_requests = None;
        while !self.write_to_newest_leader()? {
            if self.now_us > RECOVERY_TIMEOUT_MS * 1000 {
                return Err("no node leads".to_owned());
            }
            self.advance_ms(10)?;
        }
        let leader = self.newest_leader().ok_or("the leader is gone")?;
        let node = if is_on_leader { leader } else { leader % NODES.len() as u64 + 1 };
        self.inject_node_fault(node, fault);
        let started_us = self.now_us;
        let mut last_ack_us = started_us;
        let mut longest_pause_us = 0;
        while self.now_us - started_us < FAULT_DURATION_MS * 1000 {
            if self.write_to_newest_leader()? {
                longest_pause_us = longest_pause_us.max(self.now_us - last_ack_us);
                last_ack_us = self.now_us;
            }
            self.advance_ms(WRITE_INTERVAL_MS)?;
        }
        Ok(longest_pause_us.max(self.now_us - last_ack_us) / 1000)
    }

    /// Writes one record through the leader of the newest term. Returns whether it was acknowledged.
    pub(super) fn write_to_newest_leader(&mut self) -> Result<bool, String> {
        let Some(db) = self.newest_leader().and_then(|leader| self.ready_db(leader)) else {
            return Ok(false);
        };
        let things = db.collection("things");
        self.last_inserted_value += 1;
        let key = format!("next-{}", self.last_inserted_value);
        let number = self.last_inserted_value;
        let outcome = things.insert((key.clone(), doc! { "v": number })).map(drop);
        self.insert_outcomes.record(&key, number, &outcome)?;
        self.handle_due_events()?;
        Ok(outcome.is_ok())
    }

    /// Returns the leader of the newest term. Clients notice that a paused process does not answer, and use the others.
    pub(super) fn newest_leader(&self) -> Option<NodeId> {
        let paused = self.network.state().paused_nodes.clone();
        let leaders =
            NODES.into_iter().filter(|node| self.is_leader(*node) && !paused.contains(node));
        leaders.max_by_key(|node| {
            let running = self.machines[node].running.as_ref();
            running.map(|running| running.raft.metrics().borrow_watched().current_term)
        })
    }
}
