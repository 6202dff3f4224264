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
    shard.apply_replicated(
        RaftPosition { term: 1, index: shard.snapshot().applied_index + 1 },
        entry,
    )
}

fn open(disk: &SimDisk, seed: u64) -> Db {
    let host = Host::simulated(Arc::new(disk.clone()), SimClock::new(1_000_000), seed);
    Options::new().host(host).open(DIR).unwrap()
}

fn join_recording_consensus(db: &Db) -> Arc<RecordingConsensus> {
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
    let light_disk = disk.process_crash_image();
    let dir = Path::new(DIR);
    let (id, restart_point) = RestartPoint::load(&light_disk, dir, 0).unwrap().unwrap();
    restart_point.for_light_replica(id).store(&light_disk, dir, id, 0).unwrap();
    (open(&disk, 2), open(&light_disk, 3))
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
    let group = join_recording_consensus(&leader);
    let light_shard = join_recording_consensus(&light).shard.clone();
    group.shard.open_write_epoch().unwrap();
    run_workload(&leader);

    let system_id = light_shard.env.system_collection_id;
    let has_secret = |entry: &Bytes| entry.windows(SECRET.len()).any(|it| it == SECRET.as_bytes());
    let entries = group.entries.lock().unwrap().clone();
    assert!(entries.iter().any(has_secret));
    for entry in entries {
        let stripped = strip_entry(&entry, system_id).unwrap();
        assert!(!has_secret(&stripped));
        assert_eq!(strip_entry(&stripped, system_id).unwrap(), stripped);
        apply_next(&light_shard, &stripped).unwrap();
    }

    let log_end_state = |shard: &Shard| {
        shard.write_sealed_blocks().unwrap();
        let state = shard.snapshot();
        let view = &state.collections[&system_id];
        (
            state.applied_index,
            state.epoch,
            view.end_seq,
            view.last_signed_checkpoint,
            view.collection.ledger.position().head_hash,
        )
    };
    assert_eq!(log_end_state(&light_shard), log_end_state(&group.shard));
    let state = light_shard.snapshot();
    assert_eq!(state.collections.iter().count(), 1);
    assert_eq!(state.by_name("people").unwrap_err().code(), Code::NotLeader);
    let catalog = state.light_replica_catalog.as_ref().unwrap();
    assert!(catalog.by_name("people").unwrap().settings.personal_keys);
    assert_eq!(catalog.by_name("old").unwrap().log_generation(), 2);
    assert!(catalog.by_name("gone").is_none());
}
