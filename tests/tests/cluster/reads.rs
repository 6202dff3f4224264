//! Linearizable reads. A read must not return older data than any node has shown before.

use std::time::Duration;

use blockdb::Result;
use blockdb::internals::raft::NodeId;
use blockdb::internals::raft::consensus::RaftRuntime;
use openraft::type_config::TypeConfigExt;

use super::{NODES, RECOVERY_TIMEOUT_MS, SimCluster, Types, error_text, is_transient_group_error};

impl SimCluster {
    /// Notes the newest entry that a node has applied. Its clients may have seen the effects.
    pub(super) fn update_max_visible_index(&mut self) {
        let applied =
            |node| self.ready_db(node).map_or(0, |db| db.database().shard.snapshot().applied_index);
        let newest = NODES.into_iter().map(applied).max();
        self.max_visible_index = self.max_visible_index.max(newest.unwrap_or(0));
    }

    /// Asks `node` for the newest entry, as a linearizable read on the node `reader` does.
    fn confirmed_read_index(&self, node: NodeId, reader: NodeId) -> Option<Result<u64>> {
        let read_index = self.machines[&node].running.as_ref()?.read_index.clone();
        let log_and_rejoin_gate = self.network.state().logs_and_rejoin_gates.get(&reader).cloned();
        let is_remote_reader = reader != node && self.machines[&reader].running.is_some();
        // A remote reader states the term of its newest vote with its request.
        let voter_ack = log_and_rejoin_gate
            .filter(|_| is_remote_reader)
            .and_then(|(log, gate)| gate.voter_ack(reader, &log));
        Some(
            self.runtime
                .handle()
                .block_on_future(async move { read_index.confirmed_index(voter_ack).await }),
        )
    }

    /// Reads from a node that evaluates writes. It may have lost the lead without knowing it.
    pub(super) fn check_linearizable_read(&mut self) -> Result<(), String> {
        let leaders: Vec<NodeId> = NODES.into_iter().filter(|node| self.is_leader(*node)).collect();
        if leaders.is_empty() {
            return Ok(());
        }
        let node = leaders[self.rng.next_below(leaders.len() as u64) as usize];
        self.update_max_visible_index();
        let visible_index = self.max_visible_index;
        let reader = NODES[self.rng.next_below(NODES.len() as u64) as usize];
        match self.confirmed_read_index(node, reader) {
            Some(Ok(newest)) if newest < visible_index => Err(format!(
                "node {node} answers a read as of entry {newest}, but entry {visible_index} was visible before"
            )),
            Some(Ok(_)) => {
                self.count_event("read");
                Ok(())
            }
            Some(Err(error)) if !is_transient_group_error(&error) => Err(error_text(error)),
            _ => {
                self.count_event("read refused");
                Ok(())
            }
        }
    }

    /// Waits until a leader has acknowledged a write, and returns this leader.
    pub(super) fn wait_for_first_write(&mut self) -> Result<NodeId, String> {
        // No delayed request to copy data is delivered from now on.
        self.network.state().delayed_copy_requests = None;
        while !self.write_to_newest_leader()? {
            if self.now_us > RECOVERY_TIMEOUT_MS * 1000 {
                return Err("no node leads".to_owned());
            }
            self.advance_ms(10)?;
        }
        self.newest_leader().ok_or_else(|| "the leader is gone".to_owned())
    }

    /// Restarts a follower without a network, when the ledger of only one collection has the records of some transactions.
    /// Its restart point is then older than this ledger. It must answer no reads before it has caught up.
    pub fn restart_follower_with_one_ledger_ahead(&mut self) -> Result<(), String> {
        let leader = self.wait_for_first_write()?;
        let node = NODES.into_iter().find(|node| *node != leader).ok_or("no follower")?;
        // A block of `partners` has three records, and one of `things` has seven.
        while self.event_counts.get("written together").is_none_or(|count| *count < 3) {
            self.write_transaction()?;
        }
        self.advance_ms(20)?;
        self.isolate_node(node);
        let shard = self.ready_db(node).ok_or("it is not ready")?.database().shard.clone();
        shard.run_background().and_then(|()| shard.make_restart_point()).map_err(error_text)?;
        let visible_index = shard.snapshot().applied_index;
        let (restart_position, _) = shard.restart_point_member_state().ok_or("no member")?;
        if restart_position.index >= visible_index {
            return Err(format!("the restart point has all {visible_index} entries"));
        }
        drop(shard);
        self.crash(node, None);
        self.start_node(node).map_err(error_text)?;
        self.advance_ms(100)?;
        match self.ready_db(node).map(|db| db.database().shard.snapshot().applied_index) {
            Some(applied) if applied < visible_index => Err(format!(
                "node {node} answers reads as of entry {applied}, but it has shown entry {visible_index} before"
            )),
            _ => Ok(()),
        }
    }

    /// Cuts off the leader, and lets it confirm its lead for two reads, one after the other. Returns both results. A result
    /// is `None` if the read still waits after the simulated time `timeout`.
    pub fn confirm_leadership_while_isolated(
        &mut self,
        timeout: Duration,
    ) -> Result<[Option<Result<()>>; 2], String> {
        let leader = self.wait_for_first_write()?;
        self.isolate_node(leader);
        let running = self.machines[&leader].running.as_ref().ok_or("the leader is gone")?;
        let permit = running.db.database().shard.write_permit().map_err(error_text)?;
        let results = [(); 2].map(|()| {
            let read_index = running.read_index.clone();
            let confirmed = async move {
                Types::timeout(timeout, read_index.confirm_leadership(permit)).await.ok()
            };
            self.runtime.handle().block_on_future(confirmed)
        });
        self.handle_due_events()?;
        Ok(results)
    }

    /// Cuts off the leader until another node leads and has written something. Then the old leader is asked for a read,
    /// before it can learn of its successor. Returns false if the election took so long that the old leader has given up.
    pub fn read_from_deposed_leader(&mut self) -> Result<bool, String> {
        let old_leader = self.wait_for_first_write()?;
        match self.confirmed_read_index(old_leader, old_leader) {
            Some(Ok(_)) => {}
            refused => return Err(format!("the leader answers no reads: {refused:?}")),
        }
        self.isolate_node(old_leader);
        let isolated_at_us = self.now_us;
        while self.newest_leader() == Some(old_leader) || !self.write_to_newest_leader()? {
            if self.now_us - isolated_at_us > RECOVERY_TIMEOUT_MS * 1000 {
                return Err("no other node took the lead".to_owned());
            }
            self.advance_ms(10)?;
        }
        if !self.is_leader(old_leader) {
            return Ok(false);
        }
        self.update_max_visible_index();
        self.heal_network();
        let reader = NODES[self.rng.next_below(NODES.len() as u64) as usize];
        match self.confirmed_read_index(old_leader, reader) {
            Some(Err(error)) if is_transient_group_error(&error) => Ok(true),
            result => {
                Err(format!("the old leader answers {result:?}, after {}", self.max_visible_index))
            }
        }
    }
}
