//! Calls that follow one another. For such a lone call, the caller drives the client's runtime, and so
//! reads and writes the socket itself. The server answers short queries at once.

use std::io::copy;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread::spawn;

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use blockdb::api::calls::CallExecutor;
use blockdb::{Code, Collection, ConnectOptions, Db, doc};
use blockdb_proto::v1;
use blockdb_test_support::{ports, wait};

use super::{connect_with_timeout, repeat_after_timeouts};
use crate::serving::TestServer;

/// A database whose collection `events` has 200 records of each of ten users, and an index on them.
fn create_indexed_db() -> Db {
    let db = Db::open(":memory:").unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.create_index("by_user", &["user"], Default::default()).unwrap();
    events.insert_many((0..2000).map(|n| doc! { "user": n % 10 })).unwrap();
    db
}

fn make_sequential_calls(events: &Collection) {
    (0..5).for_each(|_| assert_eq!(events.get("missing").unwrap(), None));
}

/// Passes `count` connections on to `server`. Returns its own address, and the sockets of its clients.
fn start_tcp_proxy(server_address: SocketAddr, count: usize) -> (String, Receiver<TcpStream>) {
    let listener = TcpListener::bind(ports::ANY_PORT_ADDRESS).unwrap();
    let (sender, receiver) = channel();
    let url = format!("http://{}", listener.local_addr().unwrap());
    spawn(move || {
        for client in listener.incoming().take(count) {
            let client = client.unwrap();
            let server = TcpStream::connect(server_address).unwrap();
            sender.send(client.try_clone().unwrap()).unwrap();
            for (from, to) in [(&client, &server), (&server, &client)] {
                let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                to.set_nodelay(true).unwrap();
                spawn(move || copy(&mut from, &mut to));
            }
        }
    });
    (url, receiver)
}

#[test]
fn a_call_that_cannot_be_repeated_avoids_a_connection_that_the_server_has_just_closed() {
    let server = TestServer::start_grpc(create_indexed_db());
    let (url, sockets) = start_tcp_proxy(server.address, 2);
    let remote = Db::connect(&url).unwrap();
    let tx = remote.begin(Default::default()).unwrap();
    make_sequential_calls(&remote.collection("events"));
    sockets.recv().unwrap().shutdown(Shutdown::Both).unwrap();
    tx.collection("events").insert(("new", doc! {})).unwrap();
    tx.commit().unwrap();
}

/// A server that never answers `Count`. It holds a reference to `hung_calls` for each such call.
fn start_hanging_server(hung_calls: &Arc<()>) -> TestServer {
    let hung_calls = Arc::downgrade(hung_calls);
    let hang = move |request: Request, next: Next| {
        let call_guard = hung_calls.upgrade().filter(|_| request.uri().path().ends_with("/Count"));
        async move {
            if call_guard.is_some() {
                std::future::pending::<()>().await;
            }
            next.run(request).await
        }
    };
    TestServer::start_grpc_at(create_indexed_db(), ports::ANY_PORT_ADDRESS, |routes| {
        routes.layer(from_fn(hang))
    })
}

#[test]
fn a_lone_call_ends_at_its_time_limit_and_the_server_learns_this() {
    let hung_calls = Arc::new(());
    let server = start_hanging_server(&hung_calls);
    // The limit is longer than a caller runs the runtime.
    let events = connect_with_timeout(&server.url, 1500).collection("events");
    let read_sequentially = || {
        for _ in 0..5 {
            assert_eq!(repeat_after_timeouts(|| events.get("missing")), None);
        }
    };
    read_sequentially();
    let error = events.count().unwrap_err();
    assert_eq!(error.code(), Code::Timeout);
    assert!(error.detail().contains("within 1500 ms"), "{error}");
    wait::until("the server ends the call", || Arc::strong_count(&hung_calls) == 1);
    read_sequentially();
}

#[test]
fn a_lone_call_can_be_cancelled_and_delays_no_other_one() {
    let hung_calls = Arc::new(());
    let server = start_hanging_server(&hung_calls);
    let remote = ConnectOptions::new().timeout_ms(600_000).connect(&server.url).unwrap();
    let events = remote.collection("events");
    let (sender, receiver) = channel();
    make_sequential_calls(&events);
    let events_for_count = events.clone();
    let call = CallExecutor::shared()
        .start(move || events_for_count.count(), move |result| sender.send(result).unwrap());
    wait::until("the call arrives", || Arc::strong_count(&hung_calls) == 2);
    make_sequential_calls(&events);
    call.cancel();
    assert_eq!(receiver.recv_timeout(wait::TIMEOUT).unwrap().unwrap_err().code(), Code::Timeout);
    wait::until("the server ends the call", || Arc::strong_count(&hung_calls) == 1);
}

#[test]
fn a_short_query_is_answered_with_one_message() {
    let server = TestServer::start_grpc(create_indexed_db());
    let mut client = server.grpc_client();
    let remote = Db::connect(&server.url).unwrap();
    for (user, limit, expected) in [(1, 101, vec![32, 69]), (1, 100, vec![100]), (10, 5, vec![])] {
        let form = Some(v1::document::Form::Json(format!(r#"{{"user": {user}}}"#)));
        let request = v1::FindRequest {
            collection: "events".to_owned(),
            filter: Some(v1::Document { form }),
            limit: Some(limit),
            ..Default::default()
        };
        let lengths = server.block_on(async {
            let mut messages = client.find(request).await.unwrap().into_inner();
            let mut lengths = Vec::new();
            while let Some(message) = messages.message().await.unwrap() {
                lengths.push(message.records.len());
            }
            lengths
        });
        assert_eq!(lengths, expected);
    }
    // A query without an index needs another thread, and has two messages.
    for filter in [doc! { "user": 1 }, doc! { "other": { "$exists": false } }] {
        let find = |db: &Db| db.collection("events").find(filter.clone())?.limit(50).all();
        assert_eq!(find(&remote).unwrap(), find(&server.db).unwrap());
    }
}
