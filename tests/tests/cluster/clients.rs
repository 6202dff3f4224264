//! The clients of the cluster. They write single records and transactions, and repeat requests that got no answer.

use blockdb::internals::raft::NodeId;
use blockdb::{Code, Collection, RequestId, TransactionOptions, doc};

use super::{NODES, SimCluster, is_transient_group_error};

const KEY_COUNT: u64 = 400;

/// An unanswered request. Repeating it with the same id returns its result.
pub(super) struct InDoubtRequest {
    key: String,
    indexed_value: i64,
    id: RequestId,
}

impl SimCluster {
    /// Returns the node that a client writes to, which is usually the leader.
    fn pick_write_target(&mut self) -> Option<(NodeId, Collection)> {
        let leader = NODES.into_iter().find(|node| self.is_leader(*node));
        let node = match leader.filter(|_| self.rng.chance(9, 10)) {
            Some(node) => node,
            None => self.random_node(),
        };
        self.ready_db(node).map(|db| (node, db.collection("things")))
    }

    fn pick_indexed_value(&mut self) -> i64 {
        self.last_inserted_value += 1;
        // Some numbers are repeated. The unique index must reject them.
        match self.rng.chance(1, 12) {
            true => self.rng.next_below(self.last_inserted_value as u64) as i64 + 1,
            false => self.last_inserted_value,
        }
    }

    pub(super) fn insert_random_record(&mut self) -> Result<(), String> {
        let Some((_, things)) = self.pick_write_target() else { return Ok(()) };
        let key = format!("k{}", self.rng.next_below(KEY_COUNT));
        let indexed_value = self.pick_indexed_value();
        let mut request_slot = [0; 16];
        self.rng.fill(&mut request_slot);
        let id = RequestId::new(request_slot, 1, 3600);
        if self.rng.chance(1, 10) {
            self.schedule_leader_power_loss();
        }
        let outcome = things.insert_once((key.clone(), doc! { "v": indexed_value }), &id).map(drop);
        self.insert_outcomes.record(&key, indexed_value, &outcome)?;
        match outcome.map_err(|error| error.code()) {
            Ok(()) => self.count_event("written"),
            Err(Code::Timeout) => {
                self.count_event("left without an answer");
                self.in_doubt_requests.push(InDoubtRequest { key, indexed_value, id });
            }
            Err(_) => {}
        }
        Ok(())
    }

    /// Repeats an unanswered request. If it was executed the first time, the engine returns that result.
    pub(super) fn retry_in_doubt_request(&mut self) -> Result<(), String> {
        let Some((node, things)) = self.pick_write_target() else { return Ok(()) };
        if self.in_doubt_requests.is_empty() || !self.is_leader(node) {
            return Ok(());
        }
        let index = self.rng.next_below(self.in_doubt_requests.len() as u64) as usize;
        let InDoubtRequest { key, indexed_value, id } = &self.in_doubt_requests[index];
        match things.insert_once((key.clone(), doc! { "v": *indexed_value }), id) {
            Err(error) if is_transient_group_error(&error) => Ok(()),
            // Another request has taken the key or the number since.
            Err(error) if error.code() == Code::DuplicateKey => {
                self.in_doubt_requests.swap_remove(index);
                Ok(())
            }
            Err(error) => Err(format!("asked again for {key}: {error}")),
            Ok(_) => {
                let InDoubtRequest { key, indexed_value, .. } =
                    self.in_doubt_requests.swap_remove(index);
                self.count_event("answered when asked again");
                self.insert_outcomes.record(&key, indexed_value, &Ok(()))
            }
        }
    }

    /// Writes a key to two collections in one transaction.
    pub(super) fn write_transaction(&mut self) -> Result<(), String> {
        let Some((node, _)) = self.pick_write_target() else { return Ok(()) };
        let indexed_value = self.pick_indexed_value();
        let key = format!("pair-{}", self.transaction_keys.len());
        let Some(db) = self.ready_db(node) else { return Ok(()) };
        let write = || {
            let tx = db.begin(TransactionOptions::default())?;
            for collection in ["things", "partners"] {
                tx.collection(collection).insert((key.clone(), doc! { "v": indexed_value }))?;
            }
            tx.commit().map(drop)
        };
        let outcome = write();
        self.insert_outcomes.record(&key, indexed_value, &outcome)?;
        if outcome.is_ok() {
            self.count_event("written together");
        }
        self.transaction_keys.push(key);
        Ok(())
    }
}
