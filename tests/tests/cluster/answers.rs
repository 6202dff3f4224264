//! Completeness proofs of a replica that has begun with a copy of the leader's ledgers. The copy lacks the
//! files (runs) of the indexes from which these proofs are made.

use blockdb::internals::raft::NodeId;
use blockdb::internals::raft::consensus::RaftRuntime;
use blockdb::proof::VerifierKeys;
use blockdb::{AnswerOptions, Collection, ProveFindOptions, check_answer, doc};

use super::{NODES, RECOVERY_TIMEOUT_MS, SimCluster, error_text};

impl SimCluster {
    /// Makes map commitments, lets a follower copy the ledgers, and then lets it lead and give proofs.
    pub fn prove_after_ledger_copy(&mut self) -> Result<(), String> {
        let leader = self.wait_for_leader()?;
        let letters = self.letters_collection(leader)?;
        letters.make_provable("by_text", Some("n")).map_err(error_text)?;
        letters
            .insert_many((1..=40).map(|n| doc! { "text": "kept", "n": n }))
            .map_err(error_text)?;
        self.check_completeness_proofs(leader, 40)?;

        // This is the follower that misses entries.
        let lagging_follower = leader % 3 + 1;
        if self.restart_lagging_follower_and_count_copies()? != 1 {
            return Err("the follower has not copied the ledgers".to_owned());
        }
        self.transfer_leadership_to(lagging_follower)?;
        self.check_completeness_proofs(lagging_follower, 40)?;
        self.letters_collection(lagging_follower)?
            .insert(doc! { "text": "kept", "n": 41 })
            .map_err(error_text)?;
        self.check_completeness_proofs(lagging_follower, 41)
    }

    fn letters_collection(&self, node: NodeId) -> Result<Collection, String> {
        Ok(self.ready_db(node).ok_or("the node has stopped")?.collection("letters"))
    }

    fn transfer_leadership_to(&mut self, successor: NodeId) -> Result<(), String> {
        let leader = NODES.into_iter().find(|node| self.is_leader(*node)).ok_or("no node leads")?;
        let raft_node =
            self.machines[&leader].running.as_ref().ok_or("the leader is gone")?.raft.clone();
        let transfer = async move { raft_node.trigger().transfer_leader(successor).await };
        self.runtime.handle().block_on_future(transfer).map_err(error_text)?;
        for _ in 0..RECOVERY_TIMEOUT_MS / 10 {
            self.advance_ms(10)?;
            if self.is_leader(successor) {
                return Ok(());
            }
        }
        Err(format!("node {successor} does not lead"))
    }

    /// The node proves the letters with the numbers 1 to `count`, and their sum.
    fn check_completeness_proofs(&self, node: NodeId, count: u64) -> Result<(), String> {
        let keys = self
            .ready_db(node)
            .ok_or("the node has stopped")?
            .verifier_key()
            .map_err(error_text)?;
        let keys = VerifierKeys::parse(&keys).map_err(error_text)?;
        let filter = doc! { "text": "kept" };
        for totals in [false, true] {
            let options = ProveFindOptions { totals, ..Default::default() };
            let bytes = self
                .letters_collection(node)?
                .prove_find(filter.clone(), &options)
                .map_err(error_text)?;
            let expected = AnswerOptions { filter: Some(&filter), ..Default::default() };
            let answer = check_answer(&bytes, &keys, expected).map_err(error_text)?;
            let sum = totals.then(|| (count * (count + 1) / 2).to_string());
            if (answer.count, &answer.sum) != (count, &sum) {
                return Err(format!("node {node} has {count} letters, but answers {answer:?}"));
            }
        }
        Ok(())
    }
}
