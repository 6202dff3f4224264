//! Leases. A node that has one must have every entry that any node has shown.

use std::collections::BTreeSet;

use blockdb::Result;
use blockdb::internals::raft::NodeId;
use blockdb::internals::raft::consensus::RaftRuntime;

use super::faults::Trouble;
use super::pauses::ANSWER_WITHIN;
use super::{HEALED_MS, NODES, World, text};

impl World {
    /// Creates a cluster whose nodes use leases.
    pub fn with_leases(seed: u64) -> Result<World> {
        World::with(seed, None, &NODES)
    }

    /// Creates a cluster whose clients wait for a fixed time, and in which these `nodes` use leases.
    pub fn with_leases_on(seed: u64, nodes: &[NodeId]) -> Result<World> {
        World::with(seed, Some(ANSWER_WITHIN), nodes)
    }

    /// The newest entry that a read on `node` would see with its lease, if it has one.
    fn leased(&self, node: NodeId) -> Option<u64> {
        let running = self.seats[&node].running.as_ref().filter(|running| running.is_ready)?;
        let rounds = running.rounds.clone();
        let shard = &running.db.database().shard;
        // The runtime has the clock.
        let needed = self.runtime.handle().wait(async move { rounds.leased_index() })?;
        Some(needed.max(shard.snapshot().applied))
    }

    /// The nodes that have a lease.
    pub fn holders(&self) -> Vec<NodeId> {
        NODES.into_iter().filter(|node| self.leased(*node).is_some()).collect()
    }

    /// Reads on each node that has a lease.
    pub(super) fn check_leases(&mut self) -> Result<(), String> {
        for node in self.with_leases.clone() {
            let shown = self.shown;
            match self.leased(node) {
                Some(newest) if newest < shown => {
                    return Err(format!(
                        "the lease of node {node} gives entry {newest}, but entry {shown} was visible before"
                    ));
                }
                Some(_) => self.count("read with a lease"),
                None => {}
            }
        }
        Ok(())
    }

    /// Waits until all nodes have a lease. Returns the leader and its two followers.
    pub fn await_leases(&mut self) -> Result<[NodeId; 3], String> {
        let leader = self.first_leader()?;
        let begun_us = self.now_us;
        while self.holders() != NODES {
            if self.now_us - begun_us > HEALED_MS * 1000 {
                return Err(format!("only the nodes {:?} have a lease", self.holders()));
            }
            self.pass(10)?;
        }
        Ok([0, 1, 2].map(|after| (leader + after - 1) % 3 + 1))
    }

    /// Writes and reads for `ms` milliseconds. Returns the nodes that had a lease at some moment.
    pub fn holders_during(&mut self, ms: u64) -> Result<BTreeSet<NodeId>, String> {
        let begun_us = self.now_us;
        let mut holders = BTreeSet::new();
        while self.now_us - begun_us < ms * 1000 {
            self.write_next()?;
            self.pass(50)?;
            holders.extend(self.holders());
        }
        Ok(holders)
    }

    /// Starts `node` again, with leases.
    pub fn restart_with_leases(&mut self, node: NodeId) -> Result<(), String> {
        self.crash(node, None);
        self.with_leases.insert(node);
        self.restart_all()
    }

    /// Pauses a follower that has a lease, and lets the leader hand over to the other one at once.
    pub fn hand_over_while_holder_is_paused(&mut self) -> Result<(), String> {
        let [leader, successor, holder] = self.await_leases()?;
        self.trouble(holder, Trouble::Paused);
        let node = self.seats[&leader].running.as_ref().ok_or("the leader is gone")?.node.clone();
        let transfer = async move { node.trigger().transfer_leader(successor).await };
        self.runtime.handle().wait(transfer).map_err(text)?;
        // An election without the transfer would take longer.
        for _ in 0..1000 {
            self.pass(1)?;
            if self.leads(successor) {
                return Ok(());
            }
        }
        Err(format!("node {successor} does not lead after a second"))
    }

    /// Makes the leader the only voter, and cuts off a follower that has a lease as soon as the change needs it no more.
    pub fn shrink_while_holder_is_cut_off(&mut self) -> Result<(), String> {
        let [leader, _, holder] = self.await_leases()?;
        let node = self.seats[&leader].running.as_ref().ok_or("the leader is gone")?.node.clone();
        let change = async move { node.change_membership(BTreeSet::from([leader]), true).await };
        self.runtime.handle().wait(change).map_err(text)?;
        self.cut_off(holder);
        match self.write_next()? && self.holders().is_empty() {
            true => Ok(()),
            false => Err(format!("no write, or the nodes {:?} have a lease", self.holders())),
        }
    }
}
