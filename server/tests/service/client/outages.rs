//! A client while its server cannot be reached: dead connections, pauses, a proxy's errors, feeds and slow declarations.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse;
use blockdb::{Code, CollectionOptions, ConnectOptions, Db, LogBound, Result, Watch, doc};
use blockdb_test_support::{ports, wait};
use tokio::task::spawn_blocking;

use super::{connect_with_timeout, repeat_after_timeouts};
use crate::serving::{TestServer, UNREACHABLE_TIMEOUT_MS};

/// Creates a database whose collection `events` has the record `e-1`.
fn create_db() -> Db {
    let db = Db::open(":memory:").unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert(("e-1", doc! { "n": 1 })).unwrap();
    db
}

/// Connects a client whose calls no timeout ends.
fn connect_patiently(url: &str) -> Db {
    ConnectOptions::new().timeout_ms(UNREACHABLE_TIMEOUT_MS.into()).connect(url).unwrap()
}

/// The network between a client and a server.
#[derive(Default)]
struct Relay {
    links: Mutex<Vec<Arc<Link>>>,
    /// Holds back the bytes of all connections, also of new ones, as a paused server does.
    is_paused: AtomicBool,
}

/// One connection through a [`Relay`].
#[derive(Default)]
struct Link {
    /// Drops all bytes, as a firewall does that has forgotten the connection.
    is_dead: AtomicBool,
    is_closed: AtomicBool,
}

impl Relay {
    /// Returns the relay and its URL.
    fn start(server_address: SocketAddr) -> (Arc<Relay>, String) {
        let listener = TcpListener::bind(ports::ANY_PORT_ADDRESS).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let relay = Arc::new(Relay::default());
        let accepting_relay = relay.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(server_address) else { return };
                let link = Arc::new(Link::default());
                accepting_relay.links.lock().unwrap().push(link.clone());
                let upstream = (client.try_clone().unwrap(), server.try_clone().unwrap());
                for (source, target) in [upstream, (server, client)] {
                    let relay = accepting_relay.clone();
                    let link = link.clone();
                    std::thread::spawn(move || relay.forward(&link, source, target));
                }
            }
        });
        (relay, url)
    }

    fn forward(&self, link: &Link, mut source: TcpStream, mut target: TcpStream) {
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = source.read(&mut buffer) {
            wait::until("the pause ends", || !self.is_paused.load(Ordering::Relaxed));
            if !link.is_dead.load(Ordering::Relaxed) && target.write_all(&buffer[..length]).is_err()
            {
                break;
            }
        }
        link.is_closed.store(true, Ordering::Relaxed);
        // The other side may have closed its end already.
        let _ = target.shutdown(Shutdown::Both);
    }

    fn links(&self) -> Vec<Arc<Link>> {
        self.links.lock().unwrap().clone()
    }
}

#[test]
fn a_call_continues_over_a_new_connection_and_the_idle_dead_ones_are_closed_too() {
    let server = TestServer::start_grpc(create_db());
    let (relay, url) = Relay::start(server.address);
    let events = connect_patiently(&url).collection("events");
    // A feed and a call do not share a connection.
    let feed = events.watch(None).unwrap();
    events.count().unwrap();
    drop(feed);
    let dead_links = relay.links();
    assert_eq!(dead_links.len(), 2);
    dead_links.iter().for_each(|link| link.is_dead.store(true, Ordering::Relaxed));

    events.insert(doc! {}).unwrap();
    assert_eq!(events.count().unwrap(), 2);
    wait::until("the client closes both dead connections", || {
        dead_links.iter().all(|link| link.is_closed.load(Ordering::Relaxed))
    });
}

#[test]
fn a_call_that_cannot_be_repeated_outlasts_a_pause_of_the_only_server() {
    let server = TestServer::start_grpc(create_db());
    let (relay, url) = Relay::start(server.address);
    let remote = connect_patiently(&url);
    relay.is_paused.store(true, Ordering::Relaxed);
    let call = std::thread::spawn(move || remote.drop_collection("events", false).map(drop));
    // The second probe begins later than a dead connection would be ended.
    wait::until("the client probes twice", || relay.links().len() >= 3 || call.is_finished());
    relay.is_paused.store(false, Ordering::Relaxed);
    call.join().unwrap().unwrap();
}

/// Starts a server behind a proxy that replaces the next `failure_count` responses with its error page. The server has
/// executed these requests.
fn start_behind_proxy(db: &Db, failure_count: &Arc<AtomicU32>) -> TestServer {
    let failure_count = failure_count.clone();
    let proxy = move |request: Request, next: Next| {
        let failure = failure_count
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |count| count.checked_sub(1));
        async move {
            let response = next.run(request).await;
            let Ok(count) = failure else { return response };
            let status = StatusCode::from_u16(502 + (count % 3) as u16).unwrap();
            (status, "<html>the error page of the proxy</html>").into_response()
        }
    };
    TestServer::start_grpc_at(db.clone(), ports::ANY_PORT_ADDRESS, |routes| {
        routes.layer(from_fn(proxy))
    })
}

#[test]
fn the_error_page_of_a_proxy_is_a_failed_attempt_of_every_kind_of_call() {
    let db = create_db();
    let failure_count = Arc::new(AtomicU32::new(0));
    let server = start_behind_proxy(&db, &failure_count);
    let remote = connect_patiently(&server.url);
    type Call = fn(&Db) -> Result<()>;
    let calls: [(&str, Call); 7] = [
        ("get", |db| db.collection("events").get("e-1").map(drop)),
        ("insert", |db| db.collection("events").insert(doc! {}).map(drop)),
        ("scan", |db| db.collection("events").scan(..).iter().map(drop)),
        ("find", |db| db.collection("events").find(doc! {})?.iter().map(drop)),
        ("changes", |db| db.collection("events").revisions(None, None).map(drop)),
        ("changes of all", |db| db.changes("", None).map(drop)),
        ("watch", |db| db.watch("", None).map(drop)),
    ];
    for (name, call) in calls {
        failure_count.store(3, Ordering::Relaxed);
        call(&remote).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(failure_count.load(Ordering::Relaxed), 0, "{name}");
    }
    failure_count.store(3, Ordering::Relaxed);
    remote.collection("events").insert_many([doc! {}]).unwrap();
    assert_eq!(db.collection("events").count().unwrap(), 3);
}

#[test]
fn an_operation_without_a_request_id_is_not_repeated_after_the_error_page_of_a_proxy() {
    let failure_count = Arc::new(AtomicU32::new(0));
    let server = start_behind_proxy(&create_db(), &failure_count);
    let remote = connect_patiently(&server.url);
    failure_count.store(3, Ordering::Relaxed);
    let error = remote.drop_collection("events", false).unwrap_err();
    assert!(error.detail().contains("the proxy cannot reach the server (HTTP 502"), "{error}");
    assert_eq!(error.code(), Code::Unavailable);
    assert!(error.outcome_unknown() && !error.retryable(), "{error}");
    assert_eq!(failure_count.load(Ordering::Relaxed), 2);
}

#[test]
fn a_declaration_may_take_longer_than_the_timeout_of_a_call() {
    let delay = |request: Request, next: Next| async move {
        if request.uri().path().ends_with("/Perform") {
            spawn_blocking(|| wait::let_time_pass(Duration::from_millis(200))).await.unwrap();
        }
        next.run(request).await
    };
    let server = TestServer::start_grpc_at(create_db(), ports::ANY_PORT_ADDRESS, |routes| {
        routes.layer(from_fn(delay))
    });
    let remote = connect_with_timeout(&server.url, 100);
    let options = CollectionOptions::new().if_not_exists(true);
    let notes = remote.create_collection("notes", options).unwrap();
    notes.set_schema(&doc! { "type": "object" }).unwrap();
    notes.create_index("by_n", &["n"], Default::default()).unwrap();
}

/// Waits without a timeout, and checks that the feed warns of an outage.
fn expect_warning(feed: &mut Watch) {
    let (events, warning) = feed.page_or_warning(Duration::MAX).unwrap();
    let warning = warning.unwrap();
    assert!(events.is_empty());
    assert_eq!(warning.code, "feed_interrupted");
    assert!(warning.message.contains(feed.cursor().unwrap()), "{}", warning.message);
}

#[test]
fn a_feed_outlasts_an_outage_with_one_warning_and_only_a_wait_with_a_timeout_fails() {
    let db = create_db();
    let address = ports::reserve_address();
    let start = || TestServer::start_grpc_at(db.clone(), &address, |routes| routes);
    let server = start();
    let remote = connect_with_timeout(&server.url, 100);
    let mut feed = repeat_after_timeouts(|| remote.collection("events").watch(None));
    server.kill();
    db.collection("events").insert(("meanwhile", doc! {})).unwrap();

    // The warning shows that the outage has lasted longer than the timeout of the client.
    expect_warning(&mut feed);
    let error = feed.page_or_warning(Duration::from_millis(1)).unwrap_err();
    assert_eq!(error.code(), Code::Unavailable);
    assert!(error.detail().contains(feed.cursor().unwrap()), "{error}");

    let _server = start();
    let (events, warning) = feed.page_or_warning(Duration::MAX).unwrap();
    assert!(warning.is_none());
    assert_eq!(events[0].record().unwrap().key, "meanwhile");
    assert_eq!(feed.cursor(), Some(&*events[0].cursor));
}

#[test]
fn stopping_a_feed_or_closing_its_client_ends_it_during_an_outage() {
    let server = TestServer::start_grpc(create_db());
    let remote = connect_with_timeout(&server.url, 100);
    let feeds = [(); 2].map(|()| repeat_after_timeouts(|| remote.watch("", None)));
    let stopper = feeds[0].stopper().unwrap();
    server.kill();
    let [stopped_reader, closed_reader] = feeds.map(|mut feed| {
        expect_warning(&mut feed);
        std::thread::spawn(move || feed.next().is_none() && feed.cursor().is_some())
    });
    stopper.stop();
    assert!(stopped_reader.join().unwrap());
    remote.close().unwrap();
    assert!(closed_reader.join().unwrap());
}

#[test]
fn a_feed_has_a_cursor_before_its_first_event() {
    let db = create_db();
    let server = TestServer::start_grpc(db.clone());
    for (key, db) in [("embedded", db), ("remote", connect_patiently(&server.url))] {
        let events = db.collection("events");
        let collection_feed = events.watch(None).unwrap();
        let prefix_feed = db.watch("", None).unwrap();
        events.insert((key, doc! {})).unwrap();
        let after = LogBound::parse(collection_feed.cursor().unwrap()).unwrap();
        for continued in [events.watch(after), db.watch("", prefix_feed.cursor())] {
            let event = continued.unwrap().next_within(wait::TIMEOUT).unwrap().unwrap();
            assert_eq!(event.into_record().unwrap().key, key);
        }
    }
}
