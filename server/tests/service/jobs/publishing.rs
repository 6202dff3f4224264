//! A server that copies its signed checkpoints to a folder.

use std::path::Path;
use std::time::{Duration, Instant};

use blockdb::{Db, doc};
use blockdb_storage::{PlaceOptions, Published};

use crate::serving::{Served, config, copy_folder, wait_until};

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
        wait_until("the checkpoint was not copied", || {
            let found = Published::list(place.to_str().unwrap(), &PlaceOptions::default());
            let found = found.and_then(|found| found.check(&db, Some("events"), None, "unused"));
            found.is_ok_and(|report| report.checkpoints >= number)
        });
    }
    // A copy is counted after it is stored.
    wait_until("the copies were not counted", || {
        served.metric("blockdb_published_checkpoints_total") >= Some(2.0)
    });
    assert!(served.metric("blockdb_last_published_seconds") > Some(1e9));
    served.stop();
}

#[test]
fn new_records_are_published_although_no_client_requests_a_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().join("audit");
    let db = Db::open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let mut served = serve(&db, &place);
    events.insert(("e-1", doc! { "n": 1 })).unwrap();
    let (seq, begin) = (events.get("e-1").unwrap().unwrap().seq, Instant::now());
    let latest = place.join(events.origin().unwrap()).join("latest");
    wait_until("the record was not published", || {
        let note = std::fs::read_to_string(&latest).unwrap_or_default();
        note.lines().nth(1).is_some_and(|size| size.parse::<u64>().unwrap() > seq)
    });
    // The engine alone signs after a minute.
    assert!(begin.elapsed() < Duration::from_secs(30));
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
    wait_until("no failure", || served.metric("blockdb_publish_failures_total") > Some(0.0));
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
    wait_until("the checkpoint was not copied", || latest() == newest);
    served.stop();

    let db = Db::open(&older).unwrap();
    let mut served = serve(&db, &place);
    for records in [0, 20] {
        let size = sign(&db, records).lines().nth(1).unwrap().to_owned();
        let stored = log.join(format!("{size:0>20}.checkpoint"));
        wait_until("the other history was not copied", || stored.exists());
        let failures = || served.metric("blockdb_publish_failures_total");
        let before = failures().or(Some(0.0));
        wait_until("no failure", || failures() > before);
        assert_eq!(latest(), newest);
    }
    wait_until("no alert", || served.fetch("/health/ready").contains("it is kept"));
    served.stop();
}
