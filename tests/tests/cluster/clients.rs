//! The clients of the cluster. They write single records and transactions, and repeat requests that got no answer.

use blockdb::internals::raft::NodeId;
use blockdb::{Code, Collection, RequestId, TransactionOptions, doc};

use super::{NODES, World, is_of_group};

const KEYS: u64 = 400;

/// An unanswered request. Repeating it with the same id returns its result.
pub(super) struct Doubt {
    key: String,
    number: i64,
    id: RequestId,
}

impl World {
    /// Returns the node that a client writes to, which is usually the leader.
    fn target(&mut self) -> Option<(NodeId, Collection)> {
        let leader = NODES.into_iter().find(|node| self.leads(*node));
        let node = match leader.filter(|_| self.dice.chance(9, 10)) {
            Some(node) => node,
            None => self.any_node(),
        };
        self.ready(node).map(|db| (node, db.collection("things")))
    }

    fn number(&mut self) -> i64 {
        self.next_number += 1;
        // Some numbers are repeated. The unique index must reject them.
        match self.dice.chance(1, 12) {
            true => self.dice.below(self.next_number as u64) as i64 + 1,
            false => self.next_number,
        }
    }

    pub(super) fn write(&mut self) -> Result<(), String> {
        let Some((_, things)) = self.target() else { return Ok(()) };
        let key = format!("k{}", self.dice.below(KEYS));
        let number = self.number();
        let mut lane = [0; 16];
        self.dice.fill(&mut lane);
        let id = RequestId::new(lane, 1, 3600);
        if self.dice.chance(1, 10) {
            self.doom();
        }
        let outcome = things.insert_once((key.clone(), doc! { "v": number }), &id).map(drop);
        self.claims.record(&key, number, &outcome)?;
        match outcome.map_err(|error| error.code()) {
            Ok(()) => self.count("written"),
            Err(Code::Timeout) => {
                self.count("left without an answer");
                self.doubts.push(Doubt { key, number, id });
            }
            Err(_) => {}
        }
        Ok(())
    }

    /// Repeats an unanswered request. If it was executed the first time, the engine returns that result.
    pub(super) fn ask_again(&mut self) -> Result<(), String> {
        let Some((node, things)) = self.target() else { return Ok(()) };
        if self.doubts.is_empty() || !self.leads(node) {
            return Ok(());
        }
        let at = self.dice.below(self.doubts.len() as u64) as usize;
        let Doubt { key, number, id } = &self.doubts[at];
        match things.insert_once((key.clone(), doc! { "v": *number }), id) {
            Err(error) if is_of_group(&error) => Ok(()),
            // Another request has taken the key or the number since.
            Err(error) if error.code() == Code::DuplicateKey => {
                self.doubts.swap_remove(at);
                Ok(())
            }
            Err(error) => Err(format!("asked again for {key}: {error}")),
            Ok(_) => {
                let Doubt { key, number, .. } = self.doubts.swap_remove(at);
                self.count("answered when asked again");
                self.claims.record(&key, number, &Ok(()))
            }
        }
    }

    /// Writes a key to two collections in one transaction.
    pub(super) fn write_together(&mut self) -> Result<(), String> {
        let Some((node, _)) = self.target() else { return Ok(()) };
        let number = self.number();
        let key = format!("pair-{}", self.pairs.len());
        let Some(db) = self.ready(node) else { return Ok(()) };
        let write = || {
            let tx = db.begin(TransactionOptions::default())?;
            for collection in ["things", "partners"] {
                tx.collection(collection).insert((key.clone(), doc! { "v": number }))?;
            }
            tx.commit().map(drop)
        };
        let outcome = write();
        self.claims.record(&key, number, &outcome)?;
        if outcome.is_ok() {
            self.count("written together");
        }
        self.pairs.push(key);
        Ok(())
    }
}
