//! Nodes that lack deleted log entries and copy the ledgers of another node, and requests to copy that are outdated.

use blockdb::doc;
use blockdb::internals::raft::state_transfer::copy_receiver::ReceivingFolder;
use blockdb::internals::raft::state_transfer::copy_sender;
use blockdb::internals::raft::{MissingEntries, NodeId};
use openraft::async_runtime::WatchReceiver;

use super::{FOLDER, HEALED_MS, NODES, World, is_of_group, options, text};

impl World {
    /// Handles a request of a leader that a node copies all data. Sometimes an earlier request arrives again.
    pub(super) fn copy(&mut self) -> Result<(), String> {
        let Some(leader) = NODES.into_iter().find(|node| self.leads(*node)) else { return Ok(()) };
        let is_late = self.dice.chance(1, 2);
        let next = {
            let mut weather = self.network.weather();
            let next = weather.to_copy.pop_first();
            next.or_else(|| weather.late.as_mut().filter(|_| is_late)?.pop_first())
        };
        let next = next.filter(|(node, _)| *node != leader && self.seats[node].running.is_some());
        next.map_or(Ok(()), |(node, missing)| self.copy_from(leader, node, missing))
    }

    /// Replaces the data of a node that lacks `missing` with a copy of the leader's ledgers. The node keeps its data if
    /// it does not lack these entries any more.
    fn copy_from(
        &mut self,
        leader: NodeId,
        node: NodeId,
        missing: MissingEntries,
    ) -> Result<(), String> {
        let mut pieces = Vec::new();
        let source = self.ready(leader).ok_or("it leads")?.database();
        let mut give = |piece| {
            pieces.push(piece);
            Ok(())
        };
        match copy_sender::send(source, node, &mut give) {
            // The node is no longer the leader. The new leader will request the copy again.
            Err(error) if is_of_group(&error) => return Ok(()),
            sent => sent.map_err(text)?,
        }
        let end = source.shard.restart_member().map_or(0, |(place, _)| place.index);
        // Disconnect the node, so that it receives nothing after these checks.
        let Some(raft) = self.network.weather().nodes.remove(&node) else { return Ok(()) };
        self.runtime.pass(1);
        let metrics = raft.metrics().borrow_watched().clone();
        // Since the leader compared the logs, this one or another may have sent the entries.
        let is_outdated = metrics.vote > missing.leader_vote
            || metrics.local_committed >= Some(missing.last_purged);
        if !is_outdated && metrics.last_log_index.is_some_and(|last| last > end) {
            // The copy would be refused, because it lacks entries of this node.
            self.network.weather().nodes.insert(node, raft);
            return Ok(());
        }
        self.crash(node, None);
        let seat = &self.seats[&node];
        let options = options(&seat.disk, &seat.clock, self.now_us);
        let folder = ReceivingFolder::for_stopped_node(FOLDER.as_ref(), &options, Some(&missing));
        let Some(folder) = folder.map_err(text)? else {
            self.start(node).map_err(|error| format!("node {node} with its data: {error}"))?;
            self.count("outdated request to copy");
            return Ok(());
        };
        if is_outdated {
            return Err(format!(
                "node {node} would delete its data, but it does not lack {missing:?}"
            ));
        }
        if pieces.len().is_multiple_of(3) {
            // An interrupted copy is started again.
            folder.begin().and_then(|mut taking| taking.write_piece(&pieces[0])).map_err(text)?;
        }
        let mut taking = folder.begin().map_err(text)?;
        pieces.iter().try_for_each(|piece| taking.write_piece(piece)).map_err(text)?;
        taking.finish().map_err(text)?;
        drop(folder);
        self.start(node).map_err(|error| format!("node {node} after a copy: {error}"))?;
        self.count("ledgers copied");
        Ok(())
    }

    /// Stops a node until the others have dropped log entries that it needs.
    pub(super) fn be_away(&mut self, node: NodeId) -> Result<(), String> {
        self.crash(node, None);
        // The others may have to elect a leader first.
        self.pass(3000)?;
        for _ in 0..16 {
            self.write()?;
            self.look()?;
        }
        for other in NODES {
            let Some(db) = self.ready(other) else { continue };
            let shard = &db.database().shard;
            match shard.seal_all().and_then(|()| shard.make_restart_point()) {
                Err(error) if !is_of_group(&error) => return Err(text(error)),
                _ => {}
            }
        }
        self.pass(100)
    }

    /// Stops a follower while the others write and delete log entries. Then starts it again, and returns how often it
    /// copies the ledgers. From then on, the log must be enough for it.
    pub fn miss_entries(&mut self) -> Result<u64, String> {
        let (leader, follower) = self.start_without_entries()?;
        self.pass_in_steps(10_000)?;
        self.write_and_purge(leader, 10)?;
        self.check_progress(follower)?;
        Ok(self.seen.get("ledgers copied").copied().unwrap_or(0))
    }

    /// Pauses a leader before it requests that a node copies all data. Another leader sends the missing entries, and then
    /// the request arrives. Returns how often the node copies the ledgers, and how often it refuses to do so.
    pub fn pause_request(&mut self) -> Result<[u64; 2], String> {
        let (leader, follower) = self.start_without_entries()?;
        let mut request = None;
        for _ in 0..HEALED_MS {
            request = self.network.weather().to_copy.remove(&follower);
            if request.is_some() {
                break;
            }
            self.runtime.pass(1);
        }
        let request = request.ok_or("the leader has not requested a copy")?;
        for other in NODES.into_iter().filter(|other| *other != leader) {
            self.network.weather().blocked.extend([(leader, other), (other, leader)]);
        }
        self.pass_in_steps(10_000)?;
        self.heal();
        self.pass_in_steps(3000)?;
        self.network.weather().to_copy.insert(follower, request);
        self.pass_in_steps(10_000)?;
        self.check_progress(follower)?;
        let count = |what: &str| self.seen.get(what).copied().unwrap_or(0);
        Ok(["ledgers copied", "outdated request to copy"].map(count))
    }

    /// Starts a follower that lacks log entries which the leader has deleted. Returns the leader and the follower.
    fn start_without_entries(&mut self) -> Result<(NodeId, NodeId), String> {
        self.network.weather().late = None;
        let mut leader = None;
        while leader.is_none() && self.now_us < HEALED_MS * 1000 {
            self.pass(100)?;
            leader = NODES.into_iter().find(|node| self.leads(*node));
        }
        let leader = leader.ok_or("no node leads")?;
        let follower = leader % 3 + 1;
        self.crash(follower, None);
        self.write_and_purge(leader, 60)?;
        self.start(follower).map_err(text)?;
        Ok((leader, follower))
    }

    /// Fails if a follower has not applied the same entries as the leader.
    fn check_progress(&self, follower: NodeId) -> Result<(), String> {
        let leader = NODES.into_iter().find(|node| self.leads(*node)).ok_or("no node leads")?;
        let applied = |node| self.ready(node).map(|db| db.database().shard.snapshot().applied);
        match applied(leader).is_some() && applied(follower) == applied(leader) {
            true => Ok(()),
            false => Err(format!("{:?} entries of {:?}", applied(follower), applied(leader))),
        }
    }

    /// Writes records, and lets the leader delete all log entries that it does not have to keep.
    fn write_and_purge(&mut self, leader: NodeId, records: u64) -> Result<(), String> {
        for _ in 0..records {
            self.next_number += 1;
            let key = format!("more-{}", self.next_number);
            let number = self.next_number;
            let things = self.ready(leader).ok_or("the leader has stopped")?.collection("things");
            let outcome = things.insert((key.clone(), doc! { "v": number })).map(drop);
            self.claims.record(&key, number, &outcome)?;
            outcome.map_err(text)?;
        }
        let shard = &self.ready(leader).ok_or("the leader has stopped")?.database().shard;
        shard.seal_all().and_then(|()| shard.make_restart_point()).map_err(text)?;
        self.pass_in_steps(1000)
    }

    /// Lets time pass, and handles events as soon as they are due.
    fn pass_in_steps(&mut self, ms: u64) -> Result<(), String> {
        (0..ms / 50).try_for_each(|_| self.pass(50))
    }
}
