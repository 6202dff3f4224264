use std::sync::Arc;

use super::*;
use crate::disk::simulated::SimDisk;
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::{CollectionOptions, Db, Options, doc};

const DAY_US: u64 = 86_400_000_000;

/// A collection whose records expire after a day.
fn open(has_revisions: bool) -> (Db, SimClock) {
    let clock = SimClock::new(0);
    let host = Host::simulated(Arc::new(SimDisk::new()), clock.clone(), 1);
    let db = Options::new().host(host).open("/db").unwrap();
    let options = CollectionOptions::new().revisions(has_revisions).set("retain_max_days", 1);
    db.create_collection("logs", options).unwrap();
    (db, clock)
}

#[test]
fn expired_records_are_erased_in_steps_and_held_ones_stay() {
    let (db, clock) = open(false);
    let logs = db.collection("logs");
    let item = |number: u64| (format!("{number:06}"), doc! {});
    logs.insert_many((0..LEAVES_PER_STEP + 10).map(item)).unwrap();
    logs.hold("case-7", &["000003"], None).unwrap();
    clock.advance_us(2 * DAY_US);
    logs.insert(("new", doc! {})).unwrap();
    let shard = &db.database().shard;
    let admin_op = super::AdminOp::begin(shard).unwrap();
    let mut step_count = 0;
    while shard.expiry.run_step(&admin_op).unwrap() {
        step_count += 1;
        assert!(step_count < 5);
    }
    assert_eq!(step_count, 2);
    let remaining_keys: Vec<String> =
        logs.scan(..).iter().unwrap().map(|record| record.unwrap().key).collect();
    assert_eq!(remaining_keys, ["000003", "new"]);
    assert_eq!(logs.count().unwrap(), 2);
}

#[test]
fn a_revision_written_during_the_search_keeps_its_key_readable() {
    let (db, clock) = open(true);
    let logs = db.collection("logs");
    for key in ["a", "b"] {
        logs.put(key, doc! {}, None).unwrap();
    }
    clock.advance_us(2 * DAY_US);
    let shard = &db.database().shard;
    let view = || shard.snapshot().by_name("logs").unwrap().clone();
    let before = view();
    let expired =
        ExpiredRecords::find(&before, 0, shard.clock_guard().trusted_times().unwrap()).unwrap();
    assert_eq!(
        (expired.record_count, expired.newest_revision_seqs.len(), expired.next_seq),
        (2, 2, None)
    );
    logs.put("a", doc! {}, None).unwrap();
    assert_eq!(expired.erased_key_count(&before, &view()).unwrap(), 1);
}
