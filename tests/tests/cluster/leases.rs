//! Leases. A node that has one must have every entry that any node has shown.

use std::collections::BTreeSet;

use blockdb::Result;
use blockdb::internals::raft::NodeId;
use blockdb::internals::raft::consensus::RaftRuntime;

use super::faults::NodeFault;
use super::pauses::CLIENT_TIMEOUT;
use super::{NODES, RECOVERY_TIMEOUT_MS, SimCluster, error_text};

impl SimCluster {
    /// Creates a cluster whose nodes use leases.
    pub fn with_leases(seed: u64) -> Result<SimCluster> {
        SimCluster::with_config(seed, None, &NODES)
    }

    /// Creates a cluster whose clients wait for a fixed time, and in which these `nodes` use leases.
    pub fn with_leases_on(seed: u64, nodes: &[NodeId]) -> Result<SimCluster> {
        SimCluster::with_config(seed, Some(CLIENT_TIMEOUT), nodes)
    }

    /// The newest entry that a read on `node` would see with its lease, if it has one.
    fn lease_read_index(&self, node: NodeId) -> Option<u64> {
        let running = self.machines[&node].running.as_ref().filter(|running| running.is_ready)?;
        let read_index = running.read_index.clone();
        let shard = &running.db.database().shard;
        // The runtime has the clock.
        let leased_index = self
            .runtime
            .handle()
            .block_on_future(async move { read_index.read_index_from_lease() })?;
        Some(leased_index.max(shard.snapshot().applied_index))
    }

    /// The nodes that have a lease.
    pub fn lease_holders(&self) -> Vec<NodeId> {
        NODES.into_iter().filter(|node| self.lease_read_index(*node).is_some()).collect()
    }

    /// Reads on each node that has a lease.
    pub(super) fn check_leases(&mut self) -> Result<(), String> {
        for node in self.nodes_with_leases.clone() {
            let max_visible_index = self.max_visible_index;
            match self.lease_read_index(node) {
                Some(newest) if newest < max_visible_index => {
                    return Err(format!(
                        "the lease of node {node} gives entry {newest}, but entry {max_visible_index} was visible before"
                    ));
                }
                Some(_) => self.count_event("read with a lease"),
                None => {}
            }
        }
        Ok(())
    }

    /// Waits until all nodes have a lease. Returns the leader and its two followers.
    pub fn await_leases(&mut self) -> Result<[NodeId; 3], String> {
        let leader = self.wait_for_first_write()?;
        let started_us = self.now_us;
        while self.lease_holders() != NODES {
            if self.now_us - started_us > RECOVERY_TIMEOUT_MS * 1000 {
                return Err(format!("only the nodes {:?} have a lease", self.lease_holders()));
            }
            self.advance_ms(10)?;
        }
        Ok([0, 1, 2].map(|offset_from_leader| (leader + offset_from_leader - 1) % 3 + 1))
    }

    /// Writes and reads for `ms` milliseconds. Returns the nodes that had a lease at some moment.
    pub fn lease_holders_during(&mut self, ms: u64) -> Result<BTreeSet<NodeId>, String> {
        let started_us = self.now_us;
        let mut holders = BTreeSet::new();
        while self.now_us - started_us < ms * 1000 {
            self.write_to_newest_leader()?;
            self.advance_ms(50)?;
            holders.extend(self.lease_holders());
        }
        Ok(holders)
    }

    /// Starts `node` again, with leases.
    pub fn restart_with_leases(&mut self, node: NodeId) -> Result<(), String> {
        self.crash(node, None);
        self.nodes_with_leases.insert(node);
        self.restart_all()
    }

    /// Pauses a follower that has a lease, and lets the leader hand over to the other one at once.
    pub fn hand_over_while_holder_is_paused(&mut self) -> Result<(), String> {
        let [leader, successor, holder] = self.await_leases()?;
        self.inject_node_fault(holder, NodeFault::Paused);
        let raft =
            self.machines[&leader].running.as_ref().ok_or("the leader is gone")?.raft.clone();
        let transfer = async move { raft.trigger().transfer_leader(successor).await };
        self.runtime.handle().block_on_future(transfer).map_err(error_text)?;
        // An election without the transfer would take longer.
        for _ in 0..1000 {
            self.advance_ms(1)?;
            if self.is_leader(successor) {
                return Ok(());
            }
        }
        Err(format!("node {successor} does not lead after a second"))
    }

    /// Makes the leader the only voter, and cuts off a follower that has a lease as soon as the change needs it no more.
    pub fn shrink_while_holder_is_cut_off(&mut self) -> Result<(), String> {
        let [leader, _, holder] = self.await_leases()?;
        let raft =
            self.machines[&leader].running.as_ref().ok_or("the leader is gone")?.raft.clone();
        let change = async move { raft.change_membership(BTreeSet::from([leader]), true).await };
        self.runtime.handle().block_on_future(change).map_err(error_text)?;
        self.isolate_node(holder);
        match self.write_to_newest_leader()? && self.lease_holders().is_empty() {
            true => Ok(()),
            false => Err(format!("no write, or the nodes {:?} have a lease", self.lease_holders())),
        }
    }
}
