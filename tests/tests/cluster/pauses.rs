//! Measures how long writes pause while one node is in trouble.

use std::time::Duration;

use blockdb::internals::raft::NodeId;
use blockdb::{Result, doc};
use openraft::async_runtime::WatchReceiver;

use super::faults::Trouble;
use super::{HEALED_MS, NODES, World};

/// How long the trouble lasts.
const LASTS_MS: u64 = 10_000;
/// Time between an answer and the next write.
const BETWEEN_MS: u64 = 50;
/// How long a client waits for an answer before it sends its next write.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_millis(1500);

impl World {
    /// Creates a cluster whose clients wait for a fixed time.
    pub fn with_patient_clients(seed: u64) -> Result<World> {
        World::with(seed, Some(ANSWER_WITHIN), &[])
    }

    /// Writes one record after the other while the leader or a follower is in trouble. Returns the longest time between two
    /// acknowledged writes in milliseconds.
    pub fn longest_pause(&mut self, leads: bool, trouble: Trouble) -> Result<u64, String> {
        self.network.weather().late = None;
        while !self.write_next()? {
            if self.now_us > HEALED_MS * 1000 {
                return Err("no node leads".to_owned());
            }
            self.pass(10)?;
        }
        let leader = self.newest_leader().ok_or("the leader is gone")?;
        let node = if leads { leader } else { leader % NODES.len() as u64 + 1 };
        self.trouble(node, trouble);
        let begun_us = self.now_us;
        let mut written_us = begun_us;
        let mut longest_us = 0;
        while self.now_us - begun_us < LASTS_MS * 1000 {
            if self.write_next()? {
                longest_us = longest_us.max(self.now_us - written_us);
                written_us = self.now_us;
            }
            self.pass(BETWEEN_MS)?;
        }
        Ok(longest_us.max(self.now_us - written_us) / 1000)
    }

    /// Writes one record through the leader of the newest term. Returns whether it was acknowledged.
    pub(super) fn write_next(&mut self) -> Result<bool, String> {
        let Some(db) = self.newest_leader().and_then(|leader| self.ready(leader)) else {
            return Ok(false);
        };
        let things = db.collection("things");
        self.next_number += 1;
        let key = format!("next-{}", self.next_number);
        let number = self.next_number;
        let outcome = things.insert((key.clone(), doc! { "v": number })).map(drop);
        self.claims.record(&key, number, &outcome)?;
        self.look()?;
        Ok(outcome.is_ok())
    }

    /// Returns the leader of the newest term. Clients notice that a paused process does not answer, and use the others.
    pub(super) fn newest_leader(&self) -> Option<NodeId> {
        let paused = self.network.weather().paused.clone();
        let leaders = NODES.into_iter().filter(|node| self.leads(*node) && !paused.contains(node));
        leaders.max_by_key(|node| {
            let running = self.seats[node].running.as_ref();
            running.map(|running| running.node.metrics().borrow_watched().current_term)
        })
    }
}
