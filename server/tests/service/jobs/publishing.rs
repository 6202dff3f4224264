//! A server that copies its signed checkpoints to a folder.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use blockdb::{Db, doc};
use blockdb_server::{Config, Server};
use blockdb_storage::{PlaceOptions, Published};
use tokio::runtime::Runtime;

const PATIENCE: Duration = Duration::from_secs(60);

fn serve(runtime: &Runtime, db: &Db, place: &Path) -> Server {
    let mut config = Config::default();
    config.server.listen = "127.0.0.1:0".to_owned();
    config.alerts.disk_free_bytes_min = 1;
    config.publish.place = place.to_str().unwrap().to_owned();
    config.publish.interval_ms = 50;
    config.health.interval_ms = 100;
    config.check().unwrap();
    runtime.block_on(Server::start(db.clone(), config)).unwrap()
}

fn get(address: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

/// The value of a metric, or `None` while the server does not have it yet.
fn metric(address: SocketAddr, name: &str) -> Option<f64> {
    let answer = get(address, "/metrics");
    let value = answer.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.map(|value| value.parse().unwrap())
}

fn wait_until(what: &str, mut is_true: impl FnMut() -> bool) {
    let begin = Instant::now();
    while !is_true() {
        assert!(begin.elapsed() < PATIENCE, "{what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn each_new_checkpoint_is_copied_and_stays() {
    let (dir, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let place = dir.path().join("audit");
    let db = Db::open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let server = serve(&runtime, &db, &place);
    for number in 1..=2 {
        events.insert(doc! { "n": 1 }).unwrap();
        events.checkpoint().unwrap();
        wait_until("the checkpoint was not copied", || {
            let found = Published::list(place.to_str().unwrap(), &PlaceOptions::default());
            let found = found.and_then(|found| found.check(&db, Some("events"), None, "unused"));
            found.is_ok_and(|report| report.checkpoints >= number)
        });
    }
    assert!(metric(server.address(), "blockdb_published_checkpoints_total") >= Some(2.0));
    assert!(metric(server.address(), "blockdb_last_published_seconds") > Some(1e9));
    runtime.block_on(server.stop()).unwrap();
}

#[test]
fn new_records_are_published_although_no_client_requests_a_checkpoint() {
    let (dir, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let place = dir.path().join("audit");
    let db = Db::open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let server = serve(&runtime, &db, &place);
    events.insert(("e-1", doc! { "n": 1 })).unwrap();
    let (seq, begin) = (events.get("e-1").unwrap().unwrap().seq, Instant::now());
    let latest = place.join(events.origin().unwrap()).join("latest");
    wait_until("the record was not published", || {
        let note = std::fs::read_to_string(&latest).unwrap_or_default();
        note.lines().nth(1).is_some_and(|size| size.parse::<u64>().unwrap() > seq)
    });
    // The engine alone signs after a minute.
    assert!(begin.elapsed() < Duration::from_secs(30));
    runtime.block_on(server.stop()).unwrap();
}

#[test]
fn a_place_that_fails_is_counted_and_delays_no_write() {
    let (dir, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let file = dir.path().join("file");
    std::fs::write(&file, "no folder").unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let server = serve(&runtime, &db, &file.join("audit"));
    events.insert(doc! { "n": 1 }).unwrap();
    events.checkpoint().unwrap();
    let address = server.address();
    wait_until("no failure", || metric(address, "blockdb_publish_failures_total") > Some(0.0));
    events.insert(doc! { "n": 2 }).unwrap();
    assert_eq!(metric(address, "blockdb_published_checkpoints_total"), Some(0.0));
    runtime.block_on(server.stop()).unwrap();
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        match from.is_dir() {
            true => copy(&from, &to),
            false => drop(std::fs::copy(&from, &to).unwrap()),
        }
    }
}

#[test]
fn a_server_on_an_older_copy_keeps_the_newest_published_checkpoint_also_when_its_log_outgrows_it() {
    let (dir, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let [data, older, place] = ["data", "older", "audit"].map(|name| dir.path().join(name));
    let db = Db::open(&data).unwrap();
    db.create_collection("events", Default::default()).unwrap();
    db.close().unwrap();
    copy(&data, &older);
    let sign = |db: &Db, records: usize| {
        let events = db.collection("events");
        (0..records).for_each(|_| drop(events.insert(doc! {}).unwrap()));
        events.checkpoint().unwrap()
    };
    let db = Db::open(&data).unwrap();
    let newest = sign(&db, 6);
    let log = place.join(db.collection("events").origin().unwrap());
    let latest = || std::fs::read_to_string(log.join("latest")).unwrap_or_default();
    let server = serve(&runtime, &db, &place);
    wait_until("the checkpoint was not copied", || latest() == newest);
    runtime.block_on(server.stop()).unwrap();

    let db = Db::open(&older).unwrap();
    let server = serve(&runtime, &db, &place);
    for records in [0, 20] {
        let size = sign(&db, records).lines().nth(1).unwrap().to_owned();
        let stored = log.join(format!("{size:0>20}.checkpoint"));
        wait_until("the other history was not copied", || stored.exists());
        let failures = || metric(server.address(), "blockdb_publish_failures_total");
        let before = failures().or(Some(0.0));
        wait_until("no failure", || failures() > before);
        assert_eq!(latest(), newest);
    }
    wait_until("no alert", || get(server.address(), "/health/ready").contains("it is kept"));
    runtime.block_on(server.stop()).unwrap();
}
