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
use crate::serving::{
    TestServer, UNREACHABLE_TIMEOUT_MS, test_config, tx_options_without_timeouts,
};

/// Starts the whole server at `listen`.
fn start_full_server(db: &Db, listen: &str) -> TestServer {
    let mut config = test_config();
    config.server.listen = listen.to_owned();
    // Tests notice if the server waits for its clients.
    config.server.shutdown_ms = UNREACHABLE_TIMEOUT_MS;
    TestServer::start_with_all_services(db, config)
}

/// Creates a database with the collection `events`. Its records have 6 MB, which is more than a server sends ahead.
fn create_large_db(folder: &std::path::Path) -> Db {
    let db = Db::open(folder).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let text = "x".repeat(300_000);
    events.insert_many((0..20).map(|n| (format!("e-{n:02}"), doc! { "text": &*text }))).unwrap();
    db
}

#[test]
fn calls_wait_neither_for_feeds_nor_for_scans_whose_reader_pauses() {
    let folder = tempfile::tempdir().unwrap();
    let server = start_full_server(&create_large_db(folder.path()), ports::ANY_PORT_ADDRESS);
    let remote = Db::connect(&server.url).unwrap();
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
        assert_eq!(event.into_record().unwrap().key, "new");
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
    let first_db = open("one");
    let second_db = open("other");
    let second_address = ports::reserve_address();
    let [first_id, second_id] =
        [&first_db, &second_db].map(|db| db.collection("_system").describe().unwrap().id);
    let mut first = start_full_server(&first_db, &ports::reserve_address());
    let urls = format!("{},http://{second_address}", first.url);
    // The second server does not run yet.
    let events = Db::connect(&urls).unwrap().collection("events");
    events.insert(("e-1", doc! {})).unwrap();
    let mut second = start_full_server(&second_db, &second_address);
    let connect_error = Db::connect(&urls).unwrap_err();
    first.stop();
    let failover_error = events.insert(("e-2", doc! {})).unwrap_err();
    // A new client only reaches the second server.
    let wrong_id_error = Db::connect(&format!("{urls}?database={first_id}")).unwrap_err();
    assert!(wrong_id_error.detail().contains("another database"), "{wrong_id_error}");
    let second_client = Db::connect(&format!("{urls}?database={second_id}")).unwrap();
    assert_eq!(second_client.collection("events").count().unwrap(), 0);
    for error in [connect_error, failover_error] {
        assert_eq!(error.code(), Code::InvalidArgument, "{error}");
        assert!(error.detail().contains("different databases"), "{error}");
        assert!(urls.split(',').all(|url| error.detail().contains(url)), "{error}");
    }
    assert_eq!(second_db.collection("events").count().unwrap(), 0);
    second.stop();
}

#[test]
fn connecting_waits_for_a_server_that_is_starting() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let address = ports::reserve_address();
    let url = format!("http://{address}");
    let error = ConnectOptions::new().impatient().connect(&url).unwrap_err();
    assert_eq!(error.code(), Code::Unavailable);
    assert!(error.detail().contains(&url) && error.detail().contains("is running"), "{error}");
    let connecting = std::thread::spawn(move || Db::connect(&url).map(drop));
    // The server starts late.
    wait::let_time_pass(Duration::from_millis(300));
    assert!(!connecting.is_finished());
    let _server = TestServer::start_grpc_at(db, &address, |routes| routes);
    connecting.join().unwrap().unwrap();
}

#[test]
fn one_time_limit_holds_for_all_addresses() {
    // These ports accept connections and never answer, like paused processes.
    let silent_listeners = [(); 200].map(|()| TcpListener::bind(ports::ANY_PORT_ADDRESS).unwrap());
    let urls = silent_listeners
        .each_ref()
        .map(|listener| format!("http://{}", listener.local_addr().unwrap()));
    let started_at = Instant::now();
    let error = ConnectOptions::new().timeout_ms(1000).connect(&urls.join(",")).unwrap_err();
    assert_eq!(error.code(), Code::Unavailable);
    assert!(error.detail().contains("within 1000 ms"), "{error}");
    // With a limit for each address, this would take 200 seconds.
    assert!(started_at.elapsed() < wait::TIMEOUT, "{:?}", started_at.elapsed());
}

#[test]
fn every_kind_of_call_ends_if_all_servers_stop_answering() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    db.create_collection("events", Default::default()).unwrap();
    let should_hang = Arc::new(AtomicBool::new(false));
    let serve = || {
        let should_hang = should_hang.clone();
        let hang = move |request: Request, next: Next| {
            let should_hang = should_hang.clone();
            async move {
                if should_hang.load(Ordering::Relaxed) {
                    std::future::pending::<()>().await;
                }
                next.run(request).await
            }
        };
        TestServer::start_grpc_at(db.clone(), ports::ANY_PORT_ADDRESS, |routes| {
            routes.layer(from_fn(hang))
        })
    };
    let servers = [serve(), serve()];
    let urls = servers.each_ref().map(|server| server.url.clone()).join(",");
    let remote = connect_with_timeout(&urls, 500);
    should_hang.store(true, Ordering::Relaxed);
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
    let (result_tx, result_rx) = channel();
    for (name, call) in calls {
        let result_tx = result_tx.clone();
        let remote = remote.clone();
        // A call that never ends fails the test and not the process.
        std::thread::spawn(move || result_tx.send((name, call(&remote))));
    }
    for _ in calls {
        let (name, result) = result_rx.recv_timeout(wait::TIMEOUT).expect("all calls end");
        let error = result.unwrap_err();
        assert_eq!(error.code(), Code::Timeout, "{name}");
        assert!(error.detail().contains("within 500 ms"), "{name}: {error}");
    }
}

/// The server has passed all of these responses to its HTTP library, which cannot send them.
#[test]
fn a_server_that_stops_does_not_wait_for_clients_that_leave_the_end_of_a_response_unread() {
    let folder = tempfile::tempdir().unwrap();
    let mut server = start_full_server(&create_large_db(folder.path()), ports::ANY_PORT_ADDRESS);
    let path = "/v1/collections/events/records";
    let address = server.address;
    // HTTP/1: the client reads only the status.
    let mut http1_connection = TcpStream::connect(address).unwrap();
    write!(http1_connection, "GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
    let mut status = [0; 15];
    http1_connection.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 200 OK");
    // HTTP/2: the client accepts 1,000 bytes of the body.
    let client_runtime = Runtime::new().unwrap();
    let unread_response = client_runtime.block_on(async {
        let stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.initial_stream_window_size(1000);
        let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        let request = hyper::Request::get(format!("{}{path}/e-07", server.url));
        sender.send_request(request.body(Body::empty()).unwrap()).await.unwrap()
    });
    assert_eq!(unread_response.status(), 200);
    server.stop();
    drop((http1_connection, unread_response));
}

#[test]
fn a_server_that_stops_waits_neither_for_locks_nor_for_clients_that_pause() {
    let folder = tempfile::tempdir().unwrap();
    let db = create_large_db(folder.path());
    let mut server = start_full_server(&db, &ports::reserve_address());
    let remote = Db::connect(&server.url).unwrap();
    // Its client does not read on.
    let mut scan = remote.collection("events").scan(..).iter().unwrap();
    scan.next().unwrap().unwrap();
    // A wait with a timeout fails once the server has been away for the timeout of its client.
    let short_timeout_events = connect_with_timeout(&server.url, 1000).collection("events");
    let mut feed = repeat_after_timeouts(|| short_timeout_events.watch(None));
    let blocking_tx = db.begin(tx_options_without_timeouts()).unwrap();
    blocking_tx.collection("events").insert(("held", doc! {})).unwrap();
    let begin_post = |route: &str, content_type: &str, length: usize, body: &str| {
        let mut stream = server.connect_tcp();
        let head = format!(
            "POST /v1/collections/events/{route} HTTP/1.1\r\nhost: localhost\r\nconnection: close"
        );
        write!(
            stream,
            "{head}\r\ncontent-type: {content_type}\r\ncontent-length: {length}\r\n\r\n{body}"
        )
        .unwrap();
        stream
    };
    let record = r#"{"key":"held","document":{}}"#;
    let blocked_insert = begin_post("records", "application/json", record.len(), record);
    // The rest of this import never comes.
    let stalled_import = begin_post("import", "application/x-ndjson", 1000, "{\"document\":{}}\n");
    wait::until("the insert waits for the lock", || server.lock_waiter_count() == 1);
    let imported = feed.next_within(wait::TIMEOUT).unwrap();
    assert!(imported.is_some(), "the import has begun");
    // The lock stays held and the clients stay silent, and no timeout of the server ends them.
    server.stop();
    for (mut stream, reason) in
        [(blocked_insert, "database is closing"), (stalled_import, "server is stopping")]
    {
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 503") && response.contains(reason), "{response}");
    }
    wait::until("the feed fails", || feed.next_within(Duration::from_millis(100)).is_err());
}
