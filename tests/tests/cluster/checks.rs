//! Checks that the cluster recovers from all faults, and that all nodes hold the acknowledged data.

use std::collections::{BTreeMap, BTreeSet};

use blockdb::internals::raft::NodeId;
use blockdb::{Db, Result, Value, doc};

use super::{
    EventCounts, NODES, RECOVERY_TIMEOUT_MS, SimCluster, error_text, is_transient_group_error,
};

impl SimCluster {
    /// Removes all faults. Writes must then succeed soon, and all requests must get answers. All nodes must hold the
    /// same data, which is the acknowledged data.
    pub fn heal_and_check(&mut self) -> Result<EventCounts, String> {
        // Scheduled power losses happen during this time.
        self.advance_ms(50)?;
        self.network.state().delayed_copy_requests = None;
        self.heal_network();
        self.restart_all()?;
        let healed_us = self.now_us;
        let mut is_written = false;
        while !is_written {
            if self.now_us - healed_us > RECOVERY_TIMEOUT_MS * 1000 {
                return Err(format!("no write succeeded within {RECOVERY_TIMEOUT_MS} ms"));
            }
            self.advance_ms(100)?;
            let Some(node) = NODES.into_iter().find(|node| self.is_leader(*node)) else { continue };
            let number = self.last_inserted_value + 1;
            self.last_inserted_value = number;
            let key = format!("last-{number}");
            let things = self.ready_db(node).ok_or("it leads")?.collection("things");
            let outcome = things.insert((key.clone(), doc! { "v": number })).map(drop);
            self.insert_outcomes.record(&key, number, &outcome)?;
            is_written = outcome.is_ok();
        }
        while !self.in_doubt_requests.is_empty()
            && self.now_us - healed_us <= 2 * RECOVERY_TIMEOUT_MS * 1000
        {
            self.retry_in_doubt_request()?;
            self.advance_ms(10)?;
        }
        if !self.in_doubt_requests.is_empty() {
            return Err(format!("{} requests get no answer", self.in_doubt_requests.len()));
        }
        self.seal_all()?;
        let applied_indexes = |cluster: &SimCluster| {
            let applied_index_of = |node| {
                cluster.ready_db(node).map(|db| db.database().shard.snapshot().applied_index)
            };
            NODES.map(applied_index_of).into_iter().collect::<BTreeSet<_>>()
        };
        while applied_indexes(self).len() > 1 {
            if self.now_us - healed_us > 3 * RECOVERY_TIMEOUT_MS * 1000 {
                return Err(format!("the replicas stay apart: {:?}", applied_indexes(self)));
            }
            self.advance_ms(100)?;
        }
        let mut replica_states = BTreeSet::new();
        for node in NODES {
            replica_states.insert(
                self.check_node_content(node)
                    .map_err(|failure| format!("node {node}: {failure}"))?,
            );
        }
        let lost_message_count = self.network.state().lost_message_count;
        self.event_counts.insert("message lost", lost_message_count);
        match replica_states.len() {
            1 => Ok(std::mem::take(&mut self.event_counts)),
            _ => Err(format!("the replicas differ: {replica_states:?}")),
        }
    }

    /// Lets the leader seal all blocks. The leader may change meanwhile.
    fn seal_all(&mut self) -> Result<(), String> {
        let started_us = self.now_us;
        while self.now_us - started_us <= RECOVERY_TIMEOUT_MS * 1000 {
            let leader = NODES.into_iter().find(|node| self.is_leader(*node));
            let leader_db = leader.and_then(|node| self.ready_db(node));
            match leader_db.map(|db| db.database().shard.seal_all()) {
                Some(Ok(())) => return Ok(()),
                Some(Err(error)) if !is_transient_group_error(&error) => {
                    return Err(error_text(error));
                }
                _ => self.advance_ms(100)?,
            }
        }
        Err(format!("no block could be ended within {RECOVERY_TIMEOUT_MS} ms"))
    }

    /// Compares the content of a node with the acknowledged writes. Returns sizes and roots of its collections.
    fn check_node_content(&self, node: NodeId) -> Result<Vec<(u64, blockdb::proof::Hash)>, String> {
        let db = self.ready_db(node).ok_or("it is not ready")?;
        let shard = &db.database().shard;
        shard.write_sealed_blocks().map_err(error_text)?;
        shard.env.check_healthy().map_err(error_text)?;
        let mut found = BTreeMap::new();
        for record in db.collection("things").revisions(None, None).map_err(error_text)? {
            let record = record.map_err(error_text)?;
            let Ok(Some(Value::Int(number))) = record.document.get("v") else {
                return Err(format!("no number in {record:?}"));
            };
            if found.insert(record.key.clone(), number).is_some() {
                return Err(format!("{} is there twice", record.key));
            }
        }
        self.insert_outcomes.check(&found)?;
        self.check_transaction_atomicity(db)?;
        let state = shard.snapshot();
        let mut ids: Vec<_> = state.collections.keys().collect();
        ids.sort();
        let roots = ids.into_iter().map(|id| {
            let ledger = &state.collections[id].collection.ledger;
            let size = ledger.position().end_seq;
            blockdb::proof::root_at(&ledger.tiles(), size).map(|root| (size, root))
        });
        roots.collect::<Result<_>>().map_err(error_text)
    }

    /// Checks that both records of each transaction exist, or neither.
    pub(super) fn check_transaction_atomicity(&self, db: &Db) -> Result<(), String> {
        for key in &self.transaction_keys {
            let get_from = |collection: &str| db.collection(collection).get(key);
            let thing = get_from("things").map_err(error_text)?;
            let partner = get_from("partners").map_err(error_text)?;
            if thing.is_some() != partner.is_some() {
                return Err(format!("{key} is in one collection and not in the other"));
            }
        }
        Ok(())
    }
}
