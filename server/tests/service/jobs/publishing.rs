//! A server that copies its signed checkpoints to a folder.

use std::path::Path;

use blockdb::{Db, doc};
use blockdb_storage::{PlaceOptions, Published};
use blockdb_test_support::wait;

use crate::serving::{Served, config, copy_folder, with_stopped_clock};

fn serve(db: &Db, place: &Path) -> Served {
    let mut config = config();
    config.publish.place = place.to_str().unwrap().to_owned();
    config.publish.interval_ms = 50;
    config.health.interval_ms = 100;
    Served::whole(db, config)
}

#[test]
fn each_new_checkpoint_is_copied_and_stays() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().join("audit");
    let db = Db::open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let mut served = serve(&db, &place);
    for number in 1..=2 {
        events.insert(doc! { "n": 1 }).unwrap();
        events.checkpoint().unwrap();
        wait::until("the checkpoint is copied", || {
            let found = Published::list(place.to_str().unwrap(), &PlaceOptions::default());
            let found = found.and_then(|found| found.check(&db, Some("events"), None, "unused"));
            found.is_ok_and(|report| report.checkpoints >= number)
        });
    }
    // A copy is counted after it is stored.
    wait::until("the copies are counted", || {
        served.metric("blockdb_published_checkpoints_total") >= Some(2.0)
    });
    assert!(served.metric("blockdb_last_published_seconds") > Some(1e9));
    served.stop();
}

#[test]
fn new_records_are_published_although_no_client_requests_a_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().join("audit");
    // The engine alone signs after a minute, which never passes on this clock.
    let (options, clock) = with_stopped_clock();
    let db = options.open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let mut served = serve(&db, &place);
    events.insert(("e-1", doc! { "n": 1 })).unwrap();
    let seq = events.get("e-1").unwrap().unwrap().seq;
    // This is enough for the engine to end the block.
    clock.advance_us(30_000_000);
    let latest = place.join(events.origin().unwrap()).join("latest");
    wait::until("the record is published", || {
        let note = std::fs::read_to_string(&latest).unwrap_or_default();
        note.lines().nth(1).is_some_and(|size| size.parse::<u64>().unwrap() > seq)
    });
    served.stop();
}

#[test]
fn a_place_that_fails_is_counted_and_delays_no_write() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, "no folder").unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let mut served = serve(&db, &file.join("audit"));
    events.insert(doc! { "n": 1 }).unwrap();
    events.checkpoint().unwrap();
    wait::until("a failure is counted", || {
        served.metric("blockdb_publish_failures_total") > Some(0.0)
    });
    events.insert(doc! { "n": 2 }).unwrap();
    assert_eq!(served.metric("blockdb_published_checkpoints_total"), Some(0.0));
    served.stop();
}

#[test]
fn a_server_on_an_older_copy_keeps_the_newest_published_checkpoint_also_when_its_log_outgrows_it() {
    let dir = tempfile::tempdir().unwrap();
    let [data, older, place] = ["data", "older", "audit"].map(|name| dir.path().join(name));
    let db = Db::open(&data).unwrap();
    db.create_collection("events", Default::default()).unwrap();
    db.close().unwrap();
    copy_folder(&data, &older);
    let sign = |db: &Db, records: usize| {
        let events = db.collection("events");
        (0..records).for_each(|_| drop(events.insert(doc! {}).unwrap()));
        events.checkpoint().unwrap()
    };
    let db = Db::open(&data).unwrap();
    let newest = sign(&db, 6);
    let log = place.join(db.collection("events").origin().unwrap());
    let latest = || std::fs::read_to_string(log.join("latest")).unwrap_or_default();
    let mut served = serve(&db, &place);
    wait::until("the checkpoint is copied", || latest() == newest);
    served.stop();

    let db = Db::open(&older).unwrap();
    let mut served = serve(&db, &place);
    for records in [0, 20] {
        let size = sign(&db, records).lines().nth(1).unwrap().to_owned();
        let stored = log.join(format!("{size:0>20}.checkpoint"));
        wait::until("the other history is copied", || stored.exists());
        let failures = || served.metric("blockdb_publish_failures_total");
        let before = failures().or(Some(0.0));
        wait::until("a failure is counted", || failures() > before);
        assert_eq!(latest(), newest);
    }
    // The alert names only the first log that has forked. This can be `_system`, whose message depends on how much of it
    // the first server had published when it stopped.
    wait::until("the alert is raised", || {
        served.fetch("/health/ready").contains("run `blockdb verify --against")
    });
    served.stop();
}
