//! Checks that the cluster recovers from all faults, and that all nodes hold the acknowledged data.

use std::collections::{BTreeMap, BTreeSet};

use blockdb::internals::raft::NodeId;
use blockdb::{Db, Result, Value, doc};

use super::{HEALED_MS, NODES, Seen, World, is_of_group, text};

impl World {
    /// Removes all faults. Writes must then succeed soon, and all requests must get answers. All nodes must hold the
    /// same data, which is the acknowledged data.
    pub fn finish(&mut self) -> Result<Seen, String> {
        // Scheduled power losses happen during this time.
        self.pass(50)?;
        self.network.weather().late = None;
        self.heal();
        self.restart_all()?;
        let healed_us = self.now_us;
        let mut is_written = false;
        while !is_written {
            if self.now_us - healed_us > HEALED_MS * 1000 {
                return Err(format!("no write succeeded within {HEALED_MS} ms"));
            }
            self.pass(100)?;
            let Some(node) = NODES.into_iter().find(|node| self.leads(*node)) else { continue };
            let number = self.next_number + 1;
            self.next_number = number;
            let key = format!("last-{number}");
            let things = self.ready(node).ok_or("it leads")?.collection("things");
            let outcome = things.insert((key.clone(), doc! { "v": number })).map(drop);
            self.claims.record(&key, number, &outcome)?;
            is_written = outcome.is_ok();
        }
        while !self.doubts.is_empty() && self.now_us - healed_us <= 2 * HEALED_MS * 1000 {
            self.ask_again()?;
            self.pass(10)?;
        }
        if !self.doubts.is_empty() {
            return Err(format!("{} requests get no answer", self.doubts.len()));
        }
        self.seal_all()?;
        let ends = |world: &World| {
            let end = |node| world.ready(node).map(|db| db.database().shard.snapshot().applied);
            NODES.map(end).into_iter().collect::<BTreeSet<_>>()
        };
        while ends(self).len() > 1 {
            if self.now_us - healed_us > 3 * HEALED_MS * 1000 {
                return Err(format!("the replicas stay apart: {:?}", ends(self)));
            }
            self.pass(100)?;
        }
        let mut roots = BTreeSet::new();
        for node in NODES {
            roots.insert(self.check(node).map_err(|what| format!("node {node}: {what}"))?);
        }
        let missing = self.network.weather().missing;
        self.seen.insert("message lost", missing);
        match roots.len() {
            1 => Ok(std::mem::take(&mut self.seen)),
            _ => Err(format!("the replicas differ: {roots:?}")),
        }
    }

    /// Lets the leader seal all blocks. The leader may change meanwhile.
    fn seal_all(&mut self) -> Result<(), String> {
        let begun_us = self.now_us;
        while self.now_us - begun_us <= HEALED_MS * 1000 {
            let leader = NODES.into_iter().find(|node| self.leads(*node));
            let sealed = leader.and_then(|node| self.ready(node));
            match sealed.map(|db| db.database().shard.seal_all()) {
                Some(Ok(())) => return Ok(()),
                Some(Err(error)) if !is_of_group(&error) => return Err(text(error)),
                _ => self.pass(100)?,
            }
        }
        Err(format!("no block could be ended within {HEALED_MS} ms"))
    }

    /// Compares the content of a node with the acknowledged writes. Returns sizes and roots of its collections.
    fn check(&self, node: NodeId) -> Result<Vec<(u64, blockdb::proof::Hash)>, String> {
        let db = self.ready(node).ok_or("it is not ready")?;
        let shard = &db.database().shard;
        shard.write_blocks().map_err(text)?;
        shard.env.check_healthy().map_err(text)?;
        let mut found = BTreeMap::new();
        for record in db.collection("things").changes(None, None).map_err(text)? {
            let record = record.map_err(text)?;
            let Ok(Some(Value::Int(number))) = record.document.get("v") else {
                return Err(format!("no number in {record:?}"));
            };
            if found.insert(record.key.clone(), number).is_some() {
                return Err(format!("{} is there twice", record.key));
            }
        }
        self.claims.check(&found)?;
        self.check_pairs(db)?;
        let state = shard.snapshot();
        let mut ids: Vec<_> = state.collections.keys().collect();
        ids.sort();
        let roots = ids.into_iter().map(|id| {
            let ledger = &state.collections[id].collection.ledger;
            let size = ledger.position().end_seq;
            blockdb::proof::root_at(&ledger.tiles(), size).map(|root| (size, root))
        });
        roots.collect::<Result<_>>().map_err(text)
    }

    /// Checks that both records of each transaction exist, or neither.
    pub(super) fn check_pairs(&self, db: &Db) -> Result<(), String> {
        for key in &self.pairs {
            let is_in = |collection: &str| db.collection(collection).get(key);
            let thing = is_in("things").map_err(text)?;
            let partner = is_in("partners").map_err(text)?;
            if thing.is_some() != partner.is_some() {
                return Err(format!("{key} is in one collection and not in the other"));
            }
        }
        Ok(())
    }
}
