//! Nodes whose folder is replaced by an older copy, as after a disk was restored from a snapshot.

use blockdb::doc;
use blockdb::internals::raft::NodeId;
use blockdb::internals::raft::consensus::RaftRuntime;

use super::{HEALED_MS, NODES, World, is_of_group, text};

/// Longest time without a successful write while a follower returns with an older copy.
const PAUSE_MS_MAX: u64 = 1000;
/// Time from the end of a process to the start of the next one. Messages of the old process arrive before its end.
const RESTART_MS: u64 = 100;
/// Long enough for an election. TCP sends a lost question again after 1.4 s, and the next time only after the node has stopped
/// waiting for the leader, which then counts as a second fault.
const SILENCE_MS: u64 = 1300;
/// Interval of the writes meanwhile.
const WRITE_EVERY_MS: u64 = 10;

impl World {
    /// Replaces the folder of a node by an older copy. The node must get all data again while the others continue to
    /// write. Returns the node, and whether it was the leader before.
    pub(super) fn restore_older_copy(&mut self) -> Result<(NodeId, bool), String> {
        // Three nodes tolerate one fault, so all others end first. Scheduled power losses happen during this time.
        self.pass(50)?;
        let late = self.network.weather().late.take();
        self.heal();
        self.restart_all()?;
        self.wait_until_equal()?;
        let node = self.any_node();
        let led = self.leads(node);
        let older = self.seats[&node].disk.process_crash_image();
        for _ in 0..=self.dice.below(20) {
            self.write_more()?;
        }
        self.crash(node, Some(older));
        self.pass(RESTART_MS)?;
        self.start(node).map_err(text)?;
        let longest_ms = self.wait_until_equal()?;
        if !led && longest_ms > PAUSE_MS_MAX {
            return Err(format!("no write for {longest_ms} ms, because follower {node} returned"));
        }
        self.network.weather().late = late;
        self.count("older copy of a folder");
        Ok((node, led))
    }

    /// Replaces the folder of a follower by an older copy, and then stops the other follower. Returns how often the node
    /// has copied the ledgers.
    pub fn lose_follower_after_older_copy(&mut self) -> Result<u64, String> {
        // The other nodes elect a successor of a leader. It can send the missing entries, so no copy is necessary.
        let node = loop {
            self.seen.clear();
            let (node, led) = self.restore_older_copy()?;
            if !led {
                break node;
            }
        };
        let copies = self.seen.get("ledgers copied").copied().unwrap_or(0);
        let other = NODES.into_iter().find(|other| *other != node && !self.leads(*other));
        self.crash(other.ok_or("no node leads")?, None);
        let begun_us = self.now_us;
        while !self.write_more()? {
            if self.now_us - begun_us > PAUSE_MS_MAX * 1000 {
                return Err("the other two nodes cannot write".to_owned());
            }
            self.pass(WRITE_EVERY_MS)?;
        }
        Ok(copies)
    }

    /// Lets the leader and one follower acknowledge a write that the other follower lacks. Then the first follower returns with
    /// an older copy, and the leader is silent for a moment. The followers must not elect one of themselves meanwhile.
    pub fn forget_write_while_leader_is_silent(&mut self) -> Result<(), String> {
        let leader = self.first_leader()?;
        self.wait_until_equal()?;
        let followers: Vec<NodeId> = NODES.into_iter().filter(|node| *node != leader).collect();
        let forgets = followers[0];
        let lacks = followers[1];
        let older = self.seats[&forgets].disk.process_crash_image();
        self.cut_off(lacks);
        if !self.write_more()? {
            return Err("two nodes cannot write".to_owned());
        }
        self.crash(forgets, Some(older));
        self.heal();
        self.cut_off(leader);
        self.pass(RESTART_MS)?;
        self.start(forgets).map_err(text)?;
        let candidate = self.seats[&lacks].running.as_ref().ok_or("it runs")?.node.clone();
        for _ in 0..SILENCE_MS / RESTART_MS {
            // Raft votes again one second after a start, but its own timers begin no election before the silence ends.
            self.runtime.handle().wait(candidate.trigger().elect(true)).map_err(text)?;
            self.pass(RESTART_MS)?;
            if let Some(node) = followers.iter().find(|node| self.leads(**node)) {
                return Err(format!("node {node} leads, although it lacks an acknowledged write"));
            }
        }
        Ok(())
    }

    /// Lets a follower miss an election and start again. As soon as it states anything about its votes, it must be in the new term.
    pub fn miss_election(&mut self) -> Result<(), String> {
        let leader = self.first_leader()?;
        self.wait_until_equal()?;
        let followers: Vec<NodeId> = NODES.into_iter().filter(|node| *node != leader).collect();
        let absent = followers[0];
        let successor = followers[1];
        let old_term = self.stated_term(absent);
        self.crash(absent, None);
        let node = self.seats[&leader].running.as_ref().ok_or("it runs")?.node.clone();
        self.runtime.handle().wait(node.trigger().transfer_leader(successor)).map_err(text)?;
        self.pass(SILENCE_MS)?;
        let new_term = self.stated_term(successor);
        assert!(new_term > old_term, "no election took place");
        self.start(absent).map_err(text)?;
        for _ in 0..HEALED_MS {
            match self.stated_term(absent) {
                None => self.pass(1)?,
                term if term == new_term => return Ok(()),
                term => {
                    return Err(format!("node {absent} states term {term:?}, not {new_term:?}"));
                }
            }
        }
        Err(format!("node {absent} stays on probation"))
    }

    /// Returns the term of the newest vote of `node`, unless it may have forgotten one.
    fn stated_term(&self, node: NodeId) -> Option<u64> {
        let weather = self.network.weather();
        let (log, probation) = weather.started.get(&node)?;
        Some(probation.voter_ack(node, log)?.term)
    }

    /// Writes until all nodes have applied the same entries. Returns the longest time without a successful write, in
    /// milliseconds.
    fn wait_until_equal(&mut self) -> Result<u64, String> {
        let begun_us = self.now_us;
        let mut written_us = self.now_us;
        let mut longest_us = 0;
        loop {
            let applied =
                NODES.map(|node| self.ready(node).map(|db| db.database().shard.snapshot().applied));
            let leads = NODES.into_iter().any(|node| self.leads(node));
            if leads && applied[0].is_some() && applied.iter().all(|it| *it == applied[0]) {
                return Ok(longest_us / 1000);
            }
            if self.now_us - begun_us > HEALED_MS * 1000 {
                return Err(format!("the replicas stay apart: {applied:?}"));
            }
            // The entries of the last write must reach all nodes before the next comparison.
            if self.write_more()? {
                longest_us = longest_us.max(self.now_us - written_us);
                written_us = self.now_us;
            }
            self.pass(WRITE_EVERY_MS)?;
        }
    }

    /// Writes a new record to the leader. Returns false if the nodes do not agree at present.
    fn write_more(&mut self) -> Result<bool, String> {
        let Some(leader) = NODES.into_iter().find(|node| self.leads(*node)) else {
            return Ok(false);
        };
        self.next_number += 1;
        let key = format!("older-{}", self.next_number);
        let number = self.next_number;
        let things = self.ready(leader).ok_or("it leads")?.collection("things");
        let outcome = things.insert((key.clone(), doc! { "v": number })).map(drop);
        self.claims.record(&key, number, &outcome)?;
        match outcome {
            Err(error) if !is_of_group(&error) => Err(text(error)),
            outcome => Ok(outcome.is_ok()),
        }
    }
}
