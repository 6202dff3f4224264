//! Connections of a client: long streams delay no other call, one time limit holds for all addresses, all addresses must
//! have the same database, and a server that stops lets nobody wait.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use blockdb::{Code, ConnectOptions, Db, OperationList, Result, doc};
use blockdb_test_support::{ports, wait};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::runtime::Runtime;

use super::{connect_with_timeout, repeat_after_timeouts};
use crate::serving::{NEVER_MS, Served, config, without_timeouts};

/// Starts the whole server at `listen`.
fn whole(db: &Db, listen: &str) -> Served {
    let mut config = config();
    config.server.listen = listen.to_owned();
    // Tests notice if the server waits for its clients.
    config.server.shutdown_ms = NEVER_MS;
    Served::whole(db, config)
}

/// Creates a database with the collection `events`. Its records have 6 MB, which is more than a server sends ahead.
fn filled(folder: &std::path::Path) -> Db {
    let db = Db::open(folder).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let text = "x".repeat(300_000);
    events.insert_many((0..20).map(|n| (format!("e-{n:02}"), doc! { "text": &*text }))).unwrap();
    db
}

#[test]
fn calls_wait_neither_for_feeds_nor_for_scans_whose_reader_pauses() {
    let folder = tempfile::tempdir().unwrap();
    let served = whole(&filled(folder.path()), ports::ANY);
    let remote = Db::connect(&served.url).unwrap();
    let events = remote.collection("events");
    // A server accepts 100 requests at once on one connection.
    let mut feeds: Vec<_> = (0..120).map(|_| events.watch(None).unwrap()).collect();
    assert!(events.get("e-07").unwrap().is_some());
    // Each scan has read a part of its answer, and the rest arrives meanwhile.
    let mut scans: Vec<_> = (0..8).map(|_| events.scan(..).iter().unwrap()).collect();
    scans.iter_mut().for_each(|scan| assert_eq!(scan.next().unwrap().unwrap().key, "e-00"));
    events.insert(("new", doc! {})).unwrap();
    for feed in [0, 119] {
        let event = feeds[feed].next_within(wait::TIMEOUT).unwrap().unwrap();
        assert_eq!(event.record.key, "new");
    }
    for scan in scans.into_iter().rev() {
        assert_eq!(scan.collect::<Result<Vec<_>>>().unwrap().len(), 19);
    }
}

#[test]
fn a_client_refuses_an_address_that_has_another_database() {
    let folder = tempfile::tempdir().unwrap();
    let open = |name: &str| {
        let db = Db::open(folder.path().join(name)).unwrap();
        db.create_collection("events", Default::default()).unwrap();
        db
    };
    let one = open("one");
    let other = open("other");
    let later = ports::reserve_address();
    let [first_id, second_id] =
        [&one, &other].map(|db| db.collection("_system").describe().unwrap().id);
    let mut first = whole(&one, &ports::reserve_address());
    let urls = format!("{},http://{later}", first.url);
    // The second server does not run yet.
    let events = Db::connect(&urls).unwrap().collection("events");
    events.insert(("e-1", doc! {})).unwrap();
    let mut second = whole(&other, &later);
    let refused = Db::connect(&urls).unwrap_err();
    first.stop();
    let failed_over = events.insert(("e-2", doc! {})).unwrap_err();
    // A new client only reaches the second server.
    let named = Db::connect(&format!("{urls}?database={first_id}")).unwrap_err();
    assert!(named.detail().contains("another database"), "{named}");
    let meant = Db::connect(&format!("{urls}?database={second_id}")).unwrap();
    assert_eq!(meant.collection("events").count().unwrap(), 0);
    for error in [refused, failed_over] {
        assert_eq!(error.code(), Code::InvalidArgument, "{error}");
        assert!(error.detail().contains("different databases"), "{error}");
        assert!(urls.split(',').all(|url| error.detail().contains(url)), "{error}");
    }
    assert_eq!(other.collection("events").count().unwrap(), 0);
    second.stop();
}

#[test]
fn connecting_waits_for_a_server_that_is_starting() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let address = ports::reserve_address();
    let url = format!("http://{address}");
    let refused = ConnectOptions::new().impatient().connect(&url).unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);
    assert!(
        refused.detail().contains(&url) && refused.detail().contains("is running"),
        "{refused}"
    );
    let connecting = std::thread::spawn(move || Db::connect(&url).map(drop));
    // The server starts late.
    wait::let_time_pass(Duration::from_millis(300));
    assert!(!connecting.is_finished());
    let _served = Served::grpc_at(db, &address, |routes| routes);
    connecting.join().unwrap().unwrap();
}

#[test]
fn one_time_limit_holds_for_all_addresses() {
    // These ports accept connections and never answer, like paused processes.
    let silent = [(); 200].map(|()| TcpListener::bind(ports::ANY).unwrap());
    let urls = silent.each_ref().map(|port| format!("http://{}", port.local_addr().unwrap()));
    let begun = Instant::now();
    let error = ConnectOptions::new().timeout_ms(1000).connect(&urls.join(",")).unwrap_err();
    assert_eq!(error.code(), Code::Unavailable);
    assert!(error.detail().contains("within 1000 ms"), "{error}");
    // With a limit for each address, this would take 200 seconds.
    assert!(begun.elapsed() < wait::TIMEOUT, "{:?}", begun.elapsed());
}

#[test]
fn every_kind_of_call_ends_if_all_servers_stop_answering() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    db.create_collection("events", Default::default()).unwrap();
    let hangs = Arc::new(AtomicBool::new(false));
    let serve = || {
        let hangs = hangs.clone();
        let hang = move |request: Request, next: Next| {
            let hangs = hangs.clone();
            async move {
                if hangs.load(Ordering::Relaxed) {
                    std::future::pending::<()>().await;
                }
                next.run(request).await
            }
        };
        Served::grpc_at(db.clone(), ports::ANY, |routes| routes.layer(from_fn(hang)))
    };
    let served = [serve(), serve()];
    let urls = served.each_ref().map(|each| each.url.clone()).join(",");
    let remote = connect_with_timeout(&urls, 500);
    hangs.store(true, Ordering::Relaxed);
    type Call = fn(&Db) -> Result<()>;
    let calls: [(&str, Call); 12] = [
        ("insert", |db| db.collection("events").insert(doc! {}).map(drop)),
        ("insert_many", |db| db.collection("events").insert_many([doc! {}]).map(drop)),
        ("get", |db| db.collection("events").get("e").map(drop)),
        ("get_many", |db| db.collection("events").get_many(&["e"]).map(drop)),
        ("scan", |db| db.collection("events").scan(..).iter().map(drop)),
        ("find", |db| db.collection("events").find(doc! {})?.iter().map(drop)),
        ("count", |db| db.collection("events").count().map(drop)),
        ("watch", |db| db.watch("", None).map(drop)),
        ("changes", |db| db.changes("", None).map(drop)),
        ("transaction", |db| db.transaction(|_| Ok(()))),
        ("run", |db| db.run(&OperationList::default(), Default::default()).map(drop)),
        ("verifier_key", |db| db.verifier_key().map(drop)),
    ];
    let (ended, endings) = channel();
    for (name, call) in calls {
        let ended = ended.clone();
        let remote = remote.clone();
        // A call that never ends fails the test and not the process.
        std::thread::spawn(move || ended.send((name, call(&remote))));
    }
    for _ in calls {
        let (name, result) = endings.recv_timeout(wait::TIMEOUT).expect("all calls end");
        let error = result.unwrap_err();
        assert_eq!(error.code(), Code::Timeout, "{name}");
        assert!(error.detail().contains("within 500 ms"), "{name}: {error}");
    }
}

/// The server has passed all of these responses to its HTTP library, which cannot send them.
#[test]
fn a_server_that_stops_does_not_wait_for_clients_that_leave_the_end_of_a_response_unread() {
    let folder = tempfile::tempdir().unwrap();
    let mut served = whole(&filled(folder.path()), ports::ANY);
    let path = "/v1/collections/events/records";
    let address = served.address;
    // HTTP/1: the client reads only the status.
    let mut first = TcpStream::connect(address).unwrap();
    write!(first, "GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
    let mut status = [0; 15];
    first.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 200 OK");
    // HTTP/2: the client accepts 1,000 bytes of the body.
    let client = Runtime::new().unwrap();
    let unread = client.block_on(async {
        let stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.initial_stream_window_size(1000);
        let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        let request = hyper::Request::get(format!("{}{path}/e-07", served.url));
        sender.send_request(request.body(Body::empty()).unwrap()).await.unwrap()
    });
    assert_eq!(unread.status(), 200);
    served.stop();
    drop((first, unread));
}

#[test]
fn a_server_that_stops_waits_neither_for_locks_nor_for_clients_that_pause() {
    let folder = tempfile::tempdir().unwrap();
    let db = filled(folder.path());
    let mut served = whole(&db, &ports::reserve_address());
    let remote = Db::connect(&served.url).unwrap();
    // Its client does not read on.
    let mut scan = remote.collection("events").scan(..).iter().unwrap();
    scan.next().unwrap().unwrap();
    // A feed that has lost its server tries to reconnect until the timeout of its client.
    let impatient = connect_with_timeout(&served.url, 1000).collection("events");
    let mut feed = repeat_after_timeouts(|| impatient.watch(None));
    let holder = db.begin(without_timeouts()).unwrap();
    holder.collection("events").insert(("held", doc! {})).unwrap();
    let ask = |kind: &str, length: usize, body: &str| {
        let mut stream = served.stream();
        let head =
            "POST /v1/collections/events/records HTTP/1.1\r\nhost: localhost\r\nconnection: close";
        write!(stream, "{head}\r\ncontent-type: {kind}\r\ncontent-length: {length}\r\n\r\n{body}")
            .unwrap();
        stream
    };
    let record = r#"{"key":"held","document":{}}"#;
    let waiting = ask("application/json", record.len(), record);
    // The rest of this import never comes.
    let importing = ask("application/x-ndjson", 1000, "{\"document\":{}}\n");
    wait::until("the insert waits for the lock", || served.waiting_for_locks() == 1);
    let imported = feed.next_within(wait::TIMEOUT).unwrap();
    assert!(imported.is_some(), "the import has begun");
    // The lock stays held and the clients stay silent, and no timeout of the server ends them.
    served.stop();
    for (mut stream, reason) in
        [(waiting, "database is closing"), (importing, "server is stopping")]
    {
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with("HTTP/1.1 503") && answer.contains(reason), "{answer}");
    }
    assert!(feed.next_within(wait::TIMEOUT).is_err());
}
