//! Tests that a light replica gets the same system collection as its leader, and nothing else.

use std::path::Path;
use std::sync::{Arc, Mutex};

use super::*;
use crate::disk::simulated::SimDisk;
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::shard::Shard;
use crate::shard::member::RaftPosition;
use crate::shard::replica::consensus::Consensus;
use crate::{Code, CollectionOptions, Db, Options, doc};

const DIR: &str = "/db";
const SECRET: &str = "text of a document";

/// A group that agrees to everything, and keeps its entries.
struct RecordingConsensus {
    shard: Arc<Shard>,
    entries: Mutex<Vec<Bytes>>,
}

impl Consensus for RecordingConsensus {
    fn propose(&self, entry: Bytes) -> Result<()> {
        self.entries.lock().unwrap().push(entry.clone());
        apply_next(&self.shard, &entry)
    }
}

fn apply_next(shard: &Shard, entry: &Bytes) -> Result<()> {
    shard.apply_replicated(RaftPosition { term: 1, index: shard.snapshot().applied + 1 }, entry)
}

fn open(disk: &SimDisk, seed: u64) -> Db {
    let host = Host::simulated(Arc::new(disk.clone()), SimClock::new(1_000_000), seed);
    Options::new().host(host).open(DIR).unwrap()
}

fn join(db: &Db) -> Arc<RecordingConsensus> {
    let shard = db.database().shard.clone();
    let group = Arc::new(RecordingConsensus { shard, entries: Mutex::default() });
    group.shard.join_group(group.clone()).unwrap();
    group
}

/// Returns a leader and a light replica of a database with the collection `old`.
fn leader_and_light() -> (Db, Db) {
    let disk = SimDisk::new();
    let db = open(&disk, 1);
    db.create_collection("old", Default::default()).unwrap().insert(doc! {}).unwrap();
    db.close().unwrap();
    let copy = disk.process_crash_image();
    let dir = Path::new(DIR);
    let (id, restart) = RestartPoint::load(&copy, dir, 0).unwrap().unwrap();
    restart.for_light_replica(id).store(&copy, dir, id, 0).unwrap();
    (open(&disk, 2), open(&copy, 3))
}

/// Causes entries of every kind that a database of one group has.
fn run_workload(db: &Db) {
    let people =
        db.create_collection("people", CollectionOptions::new().personal_keys(true)).unwrap();
    people.insert(("ada", doc! { "text": SECRET })).unwrap();
    db.transaction(|tx| {
        tx.collection("old").insert(doc! { "text": SECRET })?;
        tx.collection("people").insert(("bob", doc! {}))
    })
    .unwrap();
    people.checkpoint().unwrap();
    db.drop_collection("old", false).unwrap();
    db.create_collection("gone", Default::default()).unwrap();
    db.create_collection("old", Default::default()).unwrap();
    db.drop_collection("gone", false).unwrap();
    db.database().shard.seal_all().unwrap();
    db.collection("_system").checkpoint().unwrap();
}

#[test]
fn a_light_replica_has_the_system_collection_of_its_leader_and_no_document() {
    let (leader, light) = leader_and_light();
    let group = join(&leader);
    let follower = join(&light).shard.clone();
    group.shard.open_epoch().unwrap();
    run_workload(&leader);

    let system = follower.env.database_id;
    let has_secret = |entry: &Bytes| entry.windows(SECRET.len()).any(|it| it == SECRET.as_bytes());
    let entries = group.entries.lock().unwrap().clone();
    assert!(entries.iter().any(has_secret));
    for entry in entries {
        let reduced = strip_entry(&entry, system).unwrap();
        assert!(!has_secret(&reduced));
        assert_eq!(strip_entry(&reduced, system).unwrap(), reduced);
        apply_next(&follower, &reduced).unwrap();
    }

    let end = |shard: &Shard| {
        shard.write_blocks().unwrap();
        let state = shard.snapshot();
        let view = &state.collections[&system];
        (
            state.applied,
            state.epoch,
            view.end_seq,
            view.signed_head,
            view.collection.ledger.position().head_hash,
        )
    };
    assert_eq!(end(&follower), end(&group.shard));
    let state = follower.snapshot();
    assert_eq!(state.collections.iter().count(), 1);
    assert_eq!(state.by_name("people").unwrap_err().code(), Code::NotLeader);
    let catalog = state.light_catalog.as_ref().unwrap();
    assert!(catalog.by_name("people").unwrap().settings.personal_keys);
    assert_eq!(catalog.by_name("old").unwrap().log_generation(), 2);
    assert!(catalog.by_name("gone").is_none());
}
