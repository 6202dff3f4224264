//! Nodes whose folder is replaced by an older copy, as after a disk was restored from a snapshot.

use blockdb::doc;
use blockdb::internals::raft::NodeId;
use blockdb::internals::raft::consensus::RaftRuntime;

use super::{NODES, RECOVERY_TIMEOUT_MS, SimCluster, error_text, is_transient_group_error};

/// Longest time without a successful write while a follower returns with an older copy.
const PAUSE_MS_MAX: u64 = 1000;
/// Time from the end of a process to the start of the next one. Messages of the old process arrive before its end.
const RESTART_MS: u64 = 100;
/// Long enough for an election. TCP sends a lost question again after 1.4 s, and the next time only after the node has stopped
/// waiting for the leader, which then counts as a second fault.
const LEADER_ISOLATION_MS: u64 = 1300;
/// Interval of the writes meanwhile.
const WRITE_EVERY_MS: u64 = 10;

impl SimCluster {
    /// Replaces the folder of a node by an older copy. The node must get all data again while the others continue to
    /// write. Returns the node, and whether it was the leader before.
    pub(super) fn restore_older_copy(&mut self) -> Result<(NodeId, bool), String> {
        // Three nodes tolerate one fault, so all others end first. Scheduled power losses happen during this time.
        self.advance_ms(50)?;
        // These requests to copy the ledgers would be delivered again later, so they are set aside meanwhile.
        let late_copy_requests = self.network.state().delayed_copy_requests.take();
        self.heal_network();
        self.restart_all()?;
        self.write_until_converged()?;
        let node = self.random_node();
        let was_leader = self.is_leader(node);
        let older_image = self.machines[&node].disk.process_crash_image();
        for _ in 0..=self.rng.next_below(20) {
            self.write_to_any_leader()?;
        }
        self.crash(node, Some(older_image));
        self.advance_ms(RESTART_MS)?;
        self.start_node(node).map_err(error_text)?;
        let longest_pause_ms = self.write_until_converged()?;
        if !was_leader && longest_pause_ms > PAUSE_MS_MAX {
            return Err(format!(
                "no write for {longest_pause_ms} ms, because follower {node} returned"
            ));
        }
        self.network.state().delayed_copy_requests = late_copy_requests;
        self.count_event("older copy of a folder");
        Ok((node, was_leader))
    }

    /// Replaces the folder of a follower by an older copy, and then stops the other follower. Returns how often the node
    /// has copied the ledgers.
    pub fn restore_older_copy_and_stop_other_follower(&mut self) -> Result<u64, String> {
        // The other nodes elect a successor of a leader. It can send the missing entries, so no copy is necessary.
        let node = loop {
            self.event_counts.clear();
            let (node, was_leader) = self.restore_older_copy()?;
            if !was_leader {
                break node;
            }
        };
        let copies = self.event_counts.get("ledgers copied").copied().unwrap_or(0);
        let other = NODES.into_iter().find(|other| *other != node && !self.is_leader(*other));
        self.crash(other.ok_or("no node leads")?, None);
        let started_us = self.now_us;
        while !self.write_to_any_leader()? {
            if self.now_us - started_us > PAUSE_MS_MAX * 1000 {
                return Err("the other two nodes cannot write".to_owned());
            }
            self.advance_ms(WRITE_EVERY_MS)?;
        }
        Ok(copies)
    }

    /// Lets the leader and one follower acknowledge a write that the other follower lacks. Then the first follower returns with
    /// an older copy, and the leader is silent for a moment. The followers must not elect one of themselves meanwhile.
    pub fn lose_acknowledged_write_while_leader_is_isolated(&mut self) -> Result<(), String> {
        let leader = self.wait_for_first_write()?;
        self.write_until_converged()?;
        let followers: Vec<NodeId> = NODES.into_iter().filter(|node| *node != leader).collect();
        let restored_follower = followers[0];
        let lagging_follower = followers[1];
        let older_image = self.machines[&restored_follower].disk.process_crash_image();
        self.isolate_node(lagging_follower);
        if !self.write_to_any_leader()? {
            return Err("two nodes cannot write".to_owned());
        }
        self.crash(restored_follower, Some(older_image));
        self.heal_network();
        self.isolate_node(leader);
        self.advance_ms(RESTART_MS)?;
        self.start_node(restored_follower).map_err(error_text)?;
        let candidate =
            self.machines[&lagging_follower].running.as_ref().ok_or("it runs")?.raft.clone();
        for _ in 0..LEADER_ISOLATION_MS / RESTART_MS {
            // Raft votes again one second after a start, but its own timers begin no election before the silence ends.
            self.runtime
                .handle()
                .block_on_future(candidate.trigger().elect(true))
                .map_err(error_text)?;
            self.advance_ms(RESTART_MS)?;
            if let Some(node) = followers.iter().find(|node| self.is_leader(**node)) {
                return Err(format!("node {node} leads, although it lacks an acknowledged write"));
            }
        }
        Ok(())
    }

    /// Lets a follower miss an election and start again. As soon as it states anything about its votes, it must be in the new term.
    pub fn restart_follower_after_missed_election(&mut self) -> Result<(), String> {
        let leader = self.wait_for_first_write()?;
        self.write_until_converged()?;
        let followers: Vec<NodeId> = NODES.into_iter().filter(|node| *node != leader).collect();
        let absent = followers[0];
        let successor = followers[1];
        let old_term = self.reported_term(absent);
        self.crash(absent, None);
        let node = self.machines[&leader].running.as_ref().ok_or("it runs")?.raft.clone();
        self.runtime
            .handle()
            .block_on_future(node.trigger().transfer_leader(successor))
            .map_err(error_text)?;
        self.advance_ms(LEADER_ISOLATION_MS)?;
        let new_term = self.reported_term(successor);
        assert!(new_term > old_term, "no election took place");
        self.start_node(absent).map_err(error_text)?;
        for _ in 0..RECOVERY_TIMEOUT_MS {
            match self.reported_term(absent) {
                None => self.advance_ms(1)?,
                term if term == new_term => return Ok(()),
                term => {
                    return Err(format!("node {absent} states term {term:?}, not {new_term:?}"));
                }
            }
        }
        Err(format!("node {absent} stays on probation"))
    }

    /// Returns the term of the newest vote of `node`, unless it may have forgotten one.
    fn reported_term(&self, node: NodeId) -> Option<u64> {
        let network_state = self.network.state();
        let (log, gate) = network_state.logs_and_rejoin_gates.get(&node)?;
        // A node acknowledges no vote until it has learned from the others whether it has forgotten one.
        Some(gate.voter_ack(node, log)?.term)
    }

    /// Writes until all nodes have applied the same entries. Returns the longest time without a successful write, in
    /// milliseconds.
    fn write_until_converged(&mut self) -> Result<u64, String> {
        let started_us = self.now_us;
        let mut last_write_us = self.now_us;
        let mut longest_pause_us = 0;
        loop {
            let applied = NODES.map(|node| {
                self.ready_db(node).map(|db| db.database().shard.snapshot().applied_index)
            });
            let has_leader = NODES.into_iter().any(|node| self.is_leader(node));
            if has_leader && applied[0].is_some() && applied.iter().all(|it| *it == applied[0]) {
                return Ok(longest_pause_us / 1000);
            }
            if self.now_us - started_us > RECOVERY_TIMEOUT_MS * 1000 {
                return Err(format!("the replicas stay apart: {applied:?}"));
            }
            // The entries of the last write must reach all nodes before the next comparison.
            if self.write_to_any_leader()? {
                longest_pause_us = longest_pause_us.max(self.now_us - last_write_us);
                last_write_us = self.now_us;
            }
            self.advance_ms(WRITE_EVERY_MS)?;
        }
    }

    /// Writes a new record to the leader. Returns false if the nodes do not agree at present.
    fn write_to_any_leader(&mut self) -> Result<bool, String> {
        let Some(leader) = NODES.into_iter().find(|node| self.is_leader(*node)) else {
            return Ok(false);
        };
        self.last_inserted_value += 1;
        let key = format!("older-{}", self.last_inserted_value);
        let number = self.last_inserted_value;
        let things = self.ready_db(leader).ok_or("it leads")?.collection("things");
        let outcome = things.insert((key.clone(), doc! { "v": number })).map(drop);
        self.insert_outcomes.record(&key, number, &outcome)?;
        match outcome {
            Err(error) if !is_transient_group_error(&error) => Err(error_text(error)),
            outcome => Ok(outcome.is_ok()),
        }
    }
}
