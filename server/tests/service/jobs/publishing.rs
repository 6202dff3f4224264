//! A server that copies its signed checkpoints to a folder.

use std::path::Path;

use blockdb::{Db, doc};
use blockdb_storage::{ObjectStoreOptions, PublishedCheckpoints};
use blockdb_test_support::wait;

use crate::serving::{TestServer, copy_folder, options_with_manual_clock, test_config};

fn serve(db: &Db, publish_dir: &Path) -> TestServer {
    let mut config = test_config();
    config.publish.place = publish_dir.to_str().unwrap().to_owned();
    config.publish.interval_ms = 50;
    config.health.interval_ms = 100;
    TestServer::start_with_all_services(db, config)
}

#[test]
fn each_new_checkpoint_is_copied_and_stays() {
    let dir = tempfile::tempdir().unwrap();
    let publish_dir = dir.path().join("audit");
    let db = Db::open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let mut server = serve(&db, &publish_dir);
    for checkpoint_count in 1..=2 {
        events.insert(doc! { "n": 1 }).unwrap();
        events.checkpoint().unwrap();
        wait::until("the checkpoint is copied", || {
            let published = PublishedCheckpoints::list(
                publish_dir.to_str().unwrap(),
                &ObjectStoreOptions::default(),
            );
            // The last argument names the file for the evidence of a fork, which this test does not expect.
            let published = published
                .and_then(|published| published.check(&db, Some("events"), None, "unused"));
            published.is_ok_and(|report| report.checkpoints >= checkpoint_count)
        });
    }
    // A copy is counted after it is stored.
    wait::until("the copies are counted", || {
        server.metric("blockdb_published_checkpoints_total") >= Some(2.0)
    });
    assert!(server.metric("blockdb_last_published_seconds") > Some(1e9));
    server.stop();
}

#[test]
fn new_records_are_published_although_no_client_requests_a_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let publish_dir = dir.path().join("audit");
    // The engine alone signs after a minute, which never passes on this clock.
    let (options, clock) = options_with_manual_clock();
    let db = options.open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let mut server = serve(&db, &publish_dir);
    events.insert(("e-1", doc! { "n": 1 })).unwrap();
    let seq = events.get("e-1").unwrap().unwrap().seq;
    // This is enough for the engine to end the block.
    clock.advance_us(30_000_000);
    let latest_path = publish_dir.join(events.origin().unwrap()).join("latest");
    wait::until("the record is published", || {
        let note = std::fs::read_to_string(&latest_path).unwrap_or_default();
        note.lines().nth(1).is_some_and(|size| size.parse::<u64>().unwrap() > seq)
    });
    server.stop();
}

#[test]
fn a_failing_object_store_is_counted_and_delays_no_write() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, "no folder").unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let mut server = serve(&db, &file.join("audit"));
    events.insert(doc! { "n": 1 }).unwrap();
    events.checkpoint().unwrap();
    wait::until("a failure is counted", || {
        server.metric("blockdb_publish_failures_total") > Some(0.0)
    });
    events.insert(doc! { "n": 2 }).unwrap();
    assert_eq!(server.metric("blockdb_published_checkpoints_total"), Some(0.0));
    server.stop();
}

#[test]
fn a_server_on_an_older_copy_keeps_the_newest_published_checkpoint_also_when_its_log_outgrows_it() {
    let dir = tempfile::tempdir().unwrap();
    let [data, older, publish_dir] = ["data", "older", "audit"].map(|name| dir.path().join(name));
    let db = Db::open(&data).unwrap();
    db.create_collection("events", Default::default()).unwrap();
    db.close().unwrap();
    copy_folder(&data, &older);
    let insert_and_checkpoint = |db: &Db, record_count: usize| {
        let events = db.collection("events");
        (0..record_count).for_each(|_| drop(events.insert(doc! {}).unwrap()));
        events.checkpoint().unwrap()
    };
    let db = Db::open(&data).unwrap();
    let newest_checkpoint = insert_and_checkpoint(&db, 6);
    let log_dir = publish_dir.join(db.collection("events").origin().unwrap());
    let read_latest_published =
        || std::fs::read_to_string(log_dir.join("latest")).unwrap_or_default();
    let mut server = serve(&db, &publish_dir);
    wait::until("the checkpoint is copied", || read_latest_published() == newest_checkpoint);
    server.stop();

    let db = Db::open(&older).unwrap();
    let mut server = serve(&db, &publish_dir);
    for record_count in [0, 20] {
        let size = insert_and_checkpoint(&db, record_count).lines().nth(1).unwrap().to_owned();
        let checkpoint_path = log_dir.join(format!("{size:0>20}.checkpoint"));
        wait::until("the other history is copied", || checkpoint_path.exists());
        let failures = || server.metric("blockdb_publish_failures_total");
        let failures_before = failures().or(Some(0.0));
        wait::until("a failure is counted", || failures() > failures_before);
        assert_eq!(read_latest_published(), newest_checkpoint);
    }
    // The alert names only the first log that has forked. This can be `_system`, whose message depends on how much of it
    // the first server had published when it stopped.
    wait::until("the alert is raised", || {
        server.http_get("/health/ready").contains("run `blockdb verify --against")
    });
    server.stop();
}
