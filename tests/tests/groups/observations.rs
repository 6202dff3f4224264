//! What clients observe while a collection moves: results of requests, receipts, and the events of the feed.

use std::sync::{Arc, Mutex};

use blockdb::proof::VerifierKeys;
use blockdb::{
    Db, Event, OperationList, OperationResult, OperationResults, RequestId, Result, VerifyOptions,
    check, doc,
};

use crate::clients::{impatient, unless_disturbed};
use crate::tasks::{Checked, locked};
use crate::transfers::{COLLECTIONS, records_of, written};
use crate::world::{World, text};

/// The collection that moves.
pub const MOVING: &str = "b";

#[derive(Clone)]
struct Request {
    key: String,
    list: OperationList,
    results: OperationResults,
}

#[derive(Default)]
pub struct Observations {
    requests: Mutex<Vec<Request>>,
    /// Each with the key of its record.
    receipts: Mutex<Vec<(String, Vec<u8>)>>,
    events: Mutex<Vec<Event>>,
}

fn send(world: &World, key: &str, list: &OperationList) -> Checked<OperationResults> {
    let id = RequestId::named("writer", key);
    world.persist(|| world.ask(|db| db.run_once(list, impatient(), &id)))
}

impl Observations {
    /// Starts a writer and a reader of the feed. `round` makes the keys unique.
    pub fn begin_load(self: &Arc<Self>, world: &Arc<World>, round: usize) {
        let writer = self.clone();
        let reader = self.clone();
        world.client("writer", move |world| {
            (0..3).try_for_each(|at| writer.write(world, format!("k{round}-{at}")))?;
            writer.prove(world, format!("k{round}-{}", world.below(3)))
        });
        world.client("feed", move |world| {
            (0..2).try_for_each(|_| unless_disturbed(reader.follow(world)).map(drop))
        });
    }

    /// Puts a key into the moving collection, and sometimes into another one. A second execution would add a revision.
    fn write(&self, world: &World, key: String) -> Checked {
        let mut list = OperationList::default();
        for name in [MOVING, world.pick(&["a", "c"])].into_iter().take(1 + world.below(2) as usize)
        {
            list.put(name, &key, doc! { "text": "kept" }, None);
        }
        let results = send(world, &key, &list)?;
        locked(&self.requests).push(Request { key, list, results });
        Ok(())
    }

    fn prove(&self, world: &World, key: String) -> Checked {
        let receipt = world.persist(|| world.ask(|db| db.collection(MOVING).prove(&key)))?;
        locked(&self.receipts).push((key, receipt));
        Ok(())
    }

    /// Reads the feed of all collections after the last event.
    fn follow(&self, world: &World) -> Result<()> {
        let cursor = locked(&self.events).last().map(|event| event.cursor.clone());
        let read = |db: &Db| db.changes("", cursor.as_deref())?.collect::<Result<Vec<_>>>();
        let events = world.ask(read)?;
        locked(&self.events).extend(events);
        Ok(())
    }

    /// Repeats the earlier requests, or `count` of them. Each must return its first result.
    pub fn repeat(&self, world: &World, count: usize) -> Checked {
        let requests = locked(&self.requests).clone();
        for Request { key, list, results } in requests.into_iter().rev().take(count) {
            let again = send(world, &key, &list)?;
            world.count("request repeated");
            if again != results {
                return Err(format!("request {key} returned {results:?}, and then {again:?}"));
            }
        }
        Ok(())
    }

    /// Compares everything with the logs of the collections. The moving one is in `group`.
    pub fn check(&self, world: &World, group: u32) -> Checked {
        self.repeat(world, usize::MAX)?;
        world.persist(|| self.follow(world))?;
        let events = locked(&self.events).clone();
        let mut all = Vec::new();
        for name in COLLECTIONS {
            let records = records_of(world, name)?;
            let fed = events.iter().map(|event| &event.record).filter(|it| it.collection == name);
            if !fed.clone().eq(&records) {
                let fed = Vec::from_iter(fed.map(|it| it.seq));
                let stored = Vec::from_iter(records.iter().map(|it| it.seq));
                return Err(format!("the feed of {name} had {fed:?}, and its log has {stored:?}"));
            }
            all.extend(records);
        }
        for Request { key, list, results } in locked(&self.requests).iter() {
            let stored = all.iter().filter(|record| record.key == *key);
            let stored: Vec<_> = stored.map(|it| OperationResult::Written(written(it))).collect();
            if stored.len() != list.len() || !stored.iter().all(|it| results.results.contains(it)) {
                return Err(format!("request {key} returned {results:?}, and left {stored:?}"));
            }
        }
        let keys = world.leader(0).ok_or("no leader")?.db.verifier_key().map_err(text)?;
        let keys = VerifierKeys::parse(&keys).map_err(text)?;
        let owner = world.leader(group).ok_or("no leader")?;
        for (key, receipt) in locked(&self.receipts).iter() {
            let proven = check(receipt, &keys).map_err(text)?.record;
            // The log in the last group must continue the checkpoint of each receipt.
            let collection = Some(proven.collection.clone());
            let expect = Some(receipt.clone());
            let options = VerifyOptions { collection, expect, ..Default::default() };
            let report = owner.db.database().verify(&options, &|_, _| {}).map_err(text)?;
            let is_stored = all.iter().any(|record| written(record) == written(&proven));
            if proven.key != *key || !is_stored || !report.is_clean() {
                return Err(format!("the receipt of {key} has {proven:?}: {report:?}"));
            }
        }
        Ok(())
    }
}
