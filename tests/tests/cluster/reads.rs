//! Linearizable reads. A read must not return older data than any node has shown before.

use std::time::Duration;

use blockdb::Result;
use blockdb::internals::raft::NodeId;
use blockdb::internals::raft::consensus::RaftRuntime;
use openraft::type_config::TypeConfigExt;

use super::{HEALED_MS, NODES, Types, World, is_of_group, text};

impl World {
    /// Notes the newest entry that a node has applied. Its clients may have seen the effects.
    pub(super) fn note_shown(&mut self) {
        let applied =
            |node| self.ready(node).map_or(0, |db| db.database().shard.snapshot().applied);
        let newest = NODES.into_iter().map(applied).max();
        self.shown = self.shown.max(newest.unwrap_or(0));
    }

    /// Asks `node` for the newest entry, as a linearizable read on the node `reader` does.
    fn latest(&self, node: NodeId, reader: NodeId) -> Option<Result<u64>> {
        let rounds = self.seats[&node].running.as_ref()?.rounds.clone();
        let started = self.network.weather().started.get(&reader).cloned();
        let asks = reader != node && self.seats[&reader].running.is_some();
        let support =
            started.filter(|_| asks).and_then(|(log, probation)| probation.voter_ack(reader, &log));
        Some(self.runtime.handle().wait(async move { rounds.confirmed_index(support).await }))
    }

    /// Reads from a node that evaluates writes. It may have lost the lead without knowing it.
    pub(super) fn read(&mut self) -> Result<(), String> {
        let leaders: Vec<NodeId> = NODES.into_iter().filter(|node| self.leads(*node)).collect();
        if leaders.is_empty() {
            return Ok(());
        }
        let node = leaders[self.dice.below(leaders.len() as u64) as usize];
        self.note_shown();
        let shown = self.shown;
        let reader = NODES[self.dice.below(NODES.len() as u64) as usize];
        match self.latest(node, reader) {
            Some(Ok(newest)) if newest < shown => Err(format!(
                "node {node} answers a read as of entry {newest}, but entry {shown} was visible before"
            )),
            Some(Ok(_)) => {
                self.count("read");
                Ok(())
            }
            Some(Err(error)) if !is_of_group(&error) => Err(text(error)),
            _ => {
                self.count("read refused");
                Ok(())
            }
        }
    }

    /// Waits until a leader has acknowledged a write, and returns this leader.
    pub(super) fn first_leader(&mut self) -> Result<NodeId, String> {
        self.network.weather().late = None;
        while !self.write_next()? {
            if self.now_us > HEALED_MS * 1000 {
                return Err("no node leads".to_owned());
            }
            self.pass(10)?;
        }
        self.newest_leader().ok_or_else(|| "the leader is gone".to_owned())
    }

    /// Restarts a follower without a network, when the ledger of only one collection has the records of some transactions.
    /// Its restart point is then older than this ledger. It must answer no reads before it has caught up.
    pub fn restart_between_two_ledgers(&mut self) -> Result<(), String> {
        let leader = self.first_leader()?;
        let node = NODES.into_iter().find(|node| *node != leader).ok_or("no follower")?;
        // A block of `partners` has three records, and one of `things` has seven.
        while self.seen.get("written together").is_none_or(|count| *count < 3) {
            self.write_together()?;
        }
        self.pass(20)?;
        self.cut_off(node);
        let shard = self.ready(node).ok_or("it is not ready")?.database().shard.clone();
        shard.run_background().and_then(|()| shard.make_restart_point()).map_err(text)?;
        let shown = shard.snapshot().applied;
        let (restart, _) = shard.restart_member().ok_or("no member")?;
        if restart.index >= shown {
            return Err(format!("the restart point has all {shown} entries"));
        }
        drop(shard);
        self.crash(node, None);
        self.start(node).map_err(text)?;
        self.pass(100)?;
        match self.ready(node).map(|db| db.database().shard.snapshot().applied) {
            Some(applied) if applied < shown => Err(format!(
                "node {node} answers reads as of entry {applied}, but it has shown entry {shown} before"
            )),
            _ => Ok(()),
        }
    }

    /// Cuts off the leader, and lets it confirm its lead for two reads, one after the other. Returns both results. A result
    /// is `None` if the read still waits after the simulated time `patience`.
    pub fn confirm_without_voters(
        &mut self,
        patience: Duration,
    ) -> Result<[Option<Result<()>>; 2], String> {
        let leader = self.first_leader()?;
        self.cut_off(leader);
        let running = self.seats[&leader].running.as_ref().ok_or("the leader is gone")?;
        let permit = running.db.database().shard.write_permit().map_err(text)?;
        let results = [(); 2].map(|()| {
            let rounds = running.rounds.clone();
            let confirmed =
                async move { Types::timeout(patience, rounds.confirm(permit)).await.ok() };
            self.runtime.handle().wait(confirmed)
        });
        self.look()?;
        Ok(results)
    }

    /// Cuts off the leader until another node leads and has written something. Then the old leader is asked for a read,
    /// before it can learn of its successor. Returns false if the election took so long that the old leader has given up.
    pub fn read_after_succession(&mut self) -> Result<bool, String> {
        let old = self.first_leader()?;
        match self.latest(old, old) {
            Some(Ok(_)) => {}
            refused => return Err(format!("the leader answers no reads: {refused:?}")),
        }
        self.cut_off(old);
        let cut_us = self.now_us;
        while self.newest_leader() == Some(old) || !self.write_next()? {
            if self.now_us - cut_us > HEALED_MS * 1000 {
                return Err("no other node took the lead".to_owned());
            }
            self.pass(10)?;
        }
        if !self.leads(old) {
            return Ok(false);
        }
        self.note_shown();
        self.heal();
        let reader = NODES[self.dice.below(NODES.len() as u64) as usize];
        match self.latest(old, reader) {
            Some(Err(error)) if is_of_group(&error) => Ok(true),
            answered => Err(format!("the old leader answers {answered:?}, after {}", self.shown)),
        }
    }
}
