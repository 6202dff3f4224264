//! Provable answers of a replica that has begun with a copy of the leader's ledgers. The copy has no runs.

use blockdb::internals::raft::NodeId;
use blockdb::internals::raft::consensus::RaftRuntime;
use blockdb::proof::VerifierKeys;
use blockdb::{AnswerOptions, Collection, ProveFindOptions, check_answer, doc};

use super::{HEALED_MS, NODES, World, text};

impl World {
    /// Makes statements, lets a follower copy the ledgers, and then lets it lead and answer.
    pub fn answer_after_copying(&mut self) -> Result<(), String> {
        let leader = self.wait_for_leader()?;
        let letters = self.letters(leader)?;
        letters.make_provable("by_text", Some("n")).map_err(text)?;
        letters.insert_many((1..=40).map(|n| doc! { "text": "kept", "n": n })).map_err(text)?;
        self.check_answers(leader, 40)?;

        // This is the follower that misses entries.
        let copier = leader % 3 + 1;
        if self.miss_entries()? != 1 {
            return Err("the follower has not copied the ledgers".to_owned());
        }
        self.hand_over(copier)?;
        self.check_answers(copier, 40)?;
        self.letters(copier)?.insert(doc! { "text": "kept", "n": 41 }).map_err(text)?;
        self.check_answers(copier, 41)
    }

    fn letters(&self, node: NodeId) -> Result<Collection, String> {
        Ok(self.ready(node).ok_or("the node has stopped")?.collection("letters"))
    }

    fn hand_over(&mut self, successor: NodeId) -> Result<(), String> {
        let leader = NODES.into_iter().find(|node| self.leads(*node)).ok_or("no node leads")?;
        let node = self.seats[&leader].running.as_ref().ok_or("the leader is gone")?.node.clone();
        let transfer = async move { node.trigger().transfer_leader(successor).await };
        self.runtime.handle().wait(transfer).map_err(text)?;
        for _ in 0..HEALED_MS / 10 {
            self.pass(10)?;
            if self.leads(successor) {
                return Ok(());
            }
        }
        Err(format!("node {successor} does not lead"))
    }

    /// The node proves the letters with the numbers 1 to `count`, and their sum.
    fn check_answers(&self, node: NodeId, count: u64) -> Result<(), String> {
        let keys = self.ready(node).ok_or("the node has stopped")?.verifier_key().map_err(text)?;
        let keys = VerifierKeys::parse(&keys).map_err(text)?;
        let filter = doc! { "text": "kept" };
        for totals in [false, true] {
            let options = ProveFindOptions { totals, ..Default::default() };
            let bytes = self.letters(node)?.prove_find(filter.clone(), &options).map_err(text)?;
            let expected = AnswerOptions { filter: Some(&filter), ..Default::default() };
            let answer = check_answer(&bytes, &keys, expected).map_err(text)?;
            let sum = totals.then(|| (count * (count + 1) / 2).to_string());
            if (answer.count, &answer.sum) != (count, &sum) {
                return Err(format!("node {node} has {count} letters, but answers {answer:?}"));
            }
        }
        Ok(())
    }
}
