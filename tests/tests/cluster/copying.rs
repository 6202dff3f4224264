//! Nodes that lack deleted log entries and copy the ledgers of another node, and requests to copy that are outdated.

use blockdb::doc;
use blockdb::internals::raft::state_transfer::copy_receiver::ReceivingFolder;
use blockdb::internals::raft::state_transfer::copy_sender;
use blockdb::internals::raft::{MissingEntries, NodeId};
use openraft::async_runtime::WatchReceiver;

use super::{
    FOLDER, NODES, RECOVERY_TIMEOUT_MS, SimCluster, error_text, is_transient_group_error, options,
};

impl SimCluster {
    /// Handles a request of a leader that a node copies all data. Sometimes an earlier request arrives again.
    pub(super) fn handle_copy_request(&mut self) -> Result<(), String> {
        let Some(leader) = NODES.into_iter().find(|node| self.is_leader(*node)) else {
            return Ok(());
        };
        let is_late = self.rng.chance(1, 2);
        let next_request = {
            let mut network_state = self.network.state();
            let next_request = network_state.ledger_copy_requests.pop_first();
            next_request.or_else(|| {
                network_state.delayed_copy_requests.as_mut().filter(|_| is_late)?.pop_first()
            })
        };
        let next_request = next_request
            .filter(|(node, _)| *node != leader && self.machines[node].running.is_some());
        next_request.map_or(Ok(()), |(node, missing)| self.copy_from(leader, node, missing))
    }

    /// Replaces the data of a node that lacks `missing` with a copy of the leader's ledgers. The node keeps its data if
    /// it does not lack these entries any more.
    fn copy_from(
        &mut self,
        leader: NodeId,
        node: NodeId,
        missing: MissingEntries,
    ) -> Result<(), String> {
        let mut chunks = Vec::new();
        let source = self.ready_db(leader).ok_or("it leads")?.database();
        let mut collect_chunk = |chunk| {
            chunks.push(chunk);
            Ok(())
        };
        match copy_sender::send_replica_files(source, node, &mut collect_chunk) {
            // The node is no longer the leader. The new leader will request the copy again.
            Err(error) if is_transient_group_error(&error) => return Ok(()),
            send_result => send_result.map_err(error_text)?,
        }
        let last_copied_index =
            source.shard.restart_point_member_state().map_or(0, |(position, _)| position.index);
        // Disconnect the node, so that it receives nothing after these checks.
        let Some(raft) = self.network.state().running_nodes.remove(&node) else { return Ok(()) };
        self.runtime.advance_ms(1);
        let metrics = raft.metrics().borrow_watched().clone();
        // Since the leader compared the logs, this one or another may have sent the entries.
        let is_outdated = metrics.vote > missing.leader_vote
            || metrics.local_committed >= Some(missing.last_purged);
        if !is_outdated && metrics.last_log_index.is_some_and(|last| last > last_copied_index) {
            // The copy would be refused, because it lacks entries of this node.
            self.network.state().running_nodes.insert(node, raft);
            return Ok(());
        }
        self.crash(node, None);
        let machine = &self.machines[&node];
        let options = options(&machine.disk, &machine.clock, self.now_us);
        let folder = ReceivingFolder::for_stopped_node(FOLDER.as_ref(), &options, Some(&missing));
        let Some(folder) = folder.map_err(error_text)? else {
            self.start_node(node).map_err(|error| format!("node {node} with its data: {error}"))?;
            self.count_event("outdated request to copy");
            return Ok(());
        };
        if is_outdated {
            return Err(format!(
                "node {node} would delete its data, but it does not lack {missing:?}"
            ));
        }
        if chunks.len().is_multiple_of(3) {
            // An interrupted copy is started again.
            folder
                .begin_copy()
                .and_then(|mut receiver| receiver.write_chunk(&chunks[0]))
                .map_err(error_text)?;
        }
        let mut receiver = folder.begin_copy().map_err(error_text)?;
        chunks.iter().try_for_each(|chunk| receiver.write_chunk(chunk)).map_err(error_text)?;
        receiver.finish().map_err(error_text)?;
        drop(folder);
        self.start_node(node).map_err(|error| format!("node {node} after a copy: {error}"))?;
        self.count_event("ledgers copied");
        Ok(())
    }

    /// Stops a node until the others have dropped log entries that it needs.
    pub(super) fn stop_until_log_is_purged(&mut self, node: NodeId) -> Result<(), String> {
        self.crash(node, None);
        // The others may have to elect a leader first.
        self.advance_ms(3000)?;
        for _ in 0..16 {
            self.insert_random_record()?;
            self.handle_due_events()?;
        }
        for other in NODES {
            let Some(db) = self.ready_db(other) else { continue };
            let shard = &db.database().shard;
            match shard.seal_all().and_then(|()| shard.make_restart_point()) {
                Err(error) if !is_transient_group_error(&error) => return Err(error_text(error)),
                _ => {}
            }
        }
        self.advance_ms(100)
    }

    /// Stops a follower while the others write and delete log entries. Then starts it again, and returns how often it
    /// copies the ledgers. From then on, the log must be enough for it.
    pub fn restart_lagging_follower_and_count_copies(&mut self) -> Result<u64, String> {
        let (leader, follower) = self.start_lagging_follower()?;
        self.advance_in_steps(10_000)?;
        self.write_and_purge(leader, 10)?;
        self.check_follower_caught_up(follower)?;
        Ok(self.event_counts.get("ledgers copied").copied().unwrap_or(0))
    }

    /// Pauses a leader before it requests that a node copies all data. Another leader sends the missing entries, and then
    /// the request arrives. Returns how often the node copies the ledgers, and how often it refuses to do so.
    pub fn delay_copy_request(&mut self) -> Result<[u64; 2], String> {
        let (leader, follower) = self.start_lagging_follower()?;
        let mut request = None;
        for _ in 0..RECOVERY_TIMEOUT_MS {
            request = self.network.state().ledger_copy_requests.remove(&follower);
            if request.is_some() {
                break;
            }
            self.runtime.advance_ms(1);
        }
        let request = request.ok_or("the leader has not requested a copy")?;
        for other in NODES.into_iter().filter(|other| *other != leader) {
            self.network.state().blocked_links.extend([(leader, other), (other, leader)]);
        }
        self.advance_in_steps(10_000)?;
        self.heal_network();
        self.advance_in_steps(3000)?;
        self.network.state().ledger_copy_requests.insert(follower, request);
        self.advance_in_steps(10_000)?;
        self.check_follower_caught_up(follower)?;
        let count = |event: &str| self.event_counts.get(event).copied().unwrap_or(0);
        Ok(["ledgers copied", "outdated request to copy"].map(count))
    }

    /// Starts a follower that lacks log entries which the leader has deleted. Returns the leader and the follower.
    fn start_lagging_follower(&mut self) -> Result<(NodeId, NodeId), String> {
        self.network.state().delayed_copy_requests = None;
        let mut leader = None;
        while leader.is_none() && self.now_us < RECOVERY_TIMEOUT_MS * 1000 {
            self.advance_ms(100)?;
            leader = NODES.into_iter().find(|node| self.is_leader(*node));
        }
        let leader = leader.ok_or("no node leads")?;
        let follower = leader % 3 + 1;
        self.crash(follower, None);
        self.write_and_purge(leader, 60)?;
        self.start_node(follower).map_err(error_text)?;
        Ok((leader, follower))
    }

    /// Fails if a follower has not applied the same entries as the leader.
    fn check_follower_caught_up(&self, follower: NodeId) -> Result<(), String> {
        let leader = NODES.into_iter().find(|node| self.is_leader(*node)).ok_or("no node leads")?;
        let applied =
            |node| self.ready_db(node).map(|db| db.database().shard.snapshot().applied_index);
        match applied(leader).is_some() && applied(follower) == applied(leader) {
            true => Ok(()),
            false => Err(format!("{:?} entries of {:?}", applied(follower), applied(leader))),
        }
    }

    /// Writes records, and lets the leader delete all log entries that it does not have to keep.
    fn write_and_purge(&mut self, leader: NodeId, records: u64) -> Result<(), String> {
        for _ in 0..records {
            self.last_inserted_value += 1;
            let key = format!("more-{}", self.last_inserted_value);
            let number = self.last_inserted_value;
            let things =
                self.ready_db(leader).ok_or("the leader has stopped")?.collection("things");
            let outcome = things.insert((key.clone(), doc! { "v": number })).map(drop);
            self.insert_outcomes.record(&key, number, &outcome)?;
            outcome.map_err(error_text)?;
        }
        let shard = &self.ready_db(leader).ok_or("the leader has stopped")?.database().shard;
        shard.seal_all().and_then(|()| shard.make_restart_point()).map_err(error_text)?;
        self.advance_in_steps(1000)
    }

    /// Lets time pass, and handles events as soon as they are due.
    fn advance_in_steps(&mut self, ms: u64) -> Result<(), String> {
        (0..ms / 50).try_for_each(|_| self.advance_ms(50))
    }
}
