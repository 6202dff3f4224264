//! Requests in progress end when their token is revoked or expires.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use blockdb::internals::access::{AccessRequest, NewToken};
use blockdb::{Code, doc};
use blockdb_proto::v1;
use blockdb_proto::v1::block_db_client::BlockDbClient;
use blockdb_test_support::wait;
use tonic::transport::Endpoint;
use tonic::{Code as Status, Request};

use crate::serving::{TestServer, options_with_manual_clock, tx_options_without_timeouts};

fn revoke(server: &TestServer, name: &str) {
    server.db.manage_access(&AccessRequest::RevokeToken { name: name.to_owned() }).unwrap();
}

/// Begins a request whose body has no end yet.
fn begin_request(server: &TestServer, token: &str, request_line: &str, headers: &str) -> TcpStream {
    let mut stream = server.connect_tcp();
    write!(
        stream,
        "{request_line} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {token}\r\n{headers}\r\n"
    )
    .unwrap();
    stream
}

#[test]
fn an_import_stores_no_line_after_its_token_is_revoked_or_has_expired() {
    let (options, clock) = options_with_manual_clock();
    let server = TestServer::with_auth_and_options(|_| options, |_| {});
    let initial_free_streams = server.free_stream_permits();
    let expiring_token = NewToken {
        name: "late".to_owned(),
        roles: vec!["writer".to_owned()],
        expires_in_seconds: Some(2),
        ..NewToken::default()
    };
    let headers = "content-type: application/x-ndjson\r\ntransfer-encoding: chunked\r\n\
                   expect: 100-continue\r\n";
    for (on_error, token) in [
        ("stop", server.issue_role_token("app", "writer", "*")),
        ("skip", server.issue_token(expiring_token)),
    ] {
        let path = format!("/v1/collections/events/import?batch=100000&on_error={on_error}");
        let mut stream = begin_request(&server, &token, &format!("POST {path}"), headers);
        // The server sends this when the import reads the body, so it has accepted the token.
        let mut interim_response = [0; 25];
        stream.read_exact(&mut interim_response).unwrap();
        assert_eq!(&interim_response, b"HTTP/1.1 100 Continue\r\n\r\n");
        let line = "{\"document\":{}}\n";
        let send = |stream: &mut TcpStream| write!(stream, "{:x}\r\n{line}\r\n", line.len());
        send(&mut stream).unwrap();
        if on_error == "stop" {
            revoke(&server, "app");
        } else {
            clock.advance_us(3_000_000);
        }
        let mut reader = BufReader::new(stream.try_clone().unwrap());
        let reader_thread = std::thread::spawn(move || {
            let mut line = String::new();
            reader.read_line(&mut line).map(|_| line)
        });
        wait::until("the server responds", || {
            // The server closes the connection after its response.
            let _ = send(&mut stream);
            reader_thread.is_finished()
        });
        let status = reader_thread.join().unwrap().unwrap();
        assert!(status.contains("401"), "{on_error}: {status:?}");
        wait::until("the import has ended", || {
            server.free_stream_permits() == initial_free_streams
        });
        assert_eq!(server.db.collection("events").count().unwrap(), 1, "{on_error}");
    }
}

#[test]
fn an_import_over_grpc_ends_when_its_token_is_revoked() {
    let server = TestServer::with_auth(|_| {});
    let token = server.issue_role_token("app", "writer", "*");
    let initial_free_streams = server.free_stream_permits();
    let (sender, messages) = tokio::sync::mpsc::unbounded_channel();
    let options = v1::InsertManyOptions {
        collection: "events".to_owned(),
        batch: 100_000,
        ..Default::default()
    };
    let item = || v1::Item {
        key: None,
        document: Some(v1::Document { form: Some(v1::document::Form::Json("{}".to_owned())) }),
    };
    let first = v1::InsertManyRequest { options: Some(options), items: vec![item()], pause: false };
    sender.send(first).unwrap();
    let import = async {
        let endpoint = Endpoint::from_shared(server.url.clone()).unwrap();
        let mut client = BlockDbClient::new(endpoint.connect().await.unwrap());
        let messages = futures_util::stream::unfold(messages, async |mut messages| {
            Some((messages.recv().await?, messages))
        });
        let mut request = Request::new(messages);
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        let mut responses = client.insert_many(request).await.unwrap().into_inner();
        revoke(&server, "app");
        // The server must not wait for the next message.
        tokio::time::timeout(wait::TIMEOUT, responses.message()).await.unwrap().unwrap_err()
    };
    assert_eq!(server.block_on(import).code(), Status::Unauthenticated);
    let _ = sender.send(v1::InsertManyRequest { options: None, items: vec![item()], pause: false });
    drop(sender);
    wait::until("the import has ended", || server.free_stream_permits() == initial_free_streams);
    assert_eq!(server.db.collection("events").count().unwrap(), 1);
}

#[test]
fn an_answer_and_a_feed_end_when_their_token_is_revoked() {
    let server = TestServer::with_auth(|_| {});
    let token = server.issue_role_token("app", "reader", "*");
    let text = "x".repeat(64 << 10);
    // This is more than the buffers of a connection hold.
    let large = server.db.create_collection("large", Default::default()).unwrap();
    large.insert_many((0..384).map(|_| doc! { "text": text.clone() })).unwrap();
    let [ndjson_stream, events] =
        [("large/records", "application/x-ndjson"), ("events/changes", "text/event-stream")].map(
            |(path, media_type)| {
                let request = format!("GET /v1/collections/{path}");
                let headers = format!("accept: {media_type}\r\nconnection: close\r\n");
                let mut stream = begin_request(&server, &token, &request, &headers);
                let mut status = [0; 12];
                stream.read_exact(&mut status).unwrap();
                assert_eq!(&status, b"HTTP/1.1 200");
                stream
            },
        );
    revoke(&server, "app");
    // The server checks a token again after 500 ms, and the clients pause for longer.
    wait::let_time_pass(Duration::from_secs(1));
    let read_remaining = |mut stream: TcpStream| {
        let mut bytes = Vec::new();
        // The connection may be reset.
        let _ = stream.read_to_end(&mut bytes);
        bytes
    };
    let lines = read_remaining(ndjson_stream);
    assert!(lines.len() < 24 << 20 && !lines.ends_with(b"0\r\n\r\n"), "{}", lines.len());
    let events = String::from_utf8(read_remaining(events)).unwrap();
    assert!(events.contains("event: error") && events.contains("revoked"), "{events}");
}

#[test]
fn a_transaction_frees_its_locks_when_its_token_is_revoked() {
    let server = TestServer::with_auth(|_| {});
    let lock_key_and_revoke = |name: &str| {
        let client =
            server.connect_with_token(&server.issue_role_token(name, "writer", "*")).unwrap();
        let transaction = client.begin(tx_options_without_timeouts()).unwrap();
        transaction.collection("events").insert((name, doc! {})).unwrap();
        revoke(&server, name);
        transaction
    };
    // The next search for abandoned transactions ends it, although its lease is still valid.
    let first = lock_key_and_revoke("first");
    server.app.transactions.roll_back_abandoned();
    assert_eq!(server.app.transactions.count(), 0);
    // The server also searches by itself.
    let second = lock_key_and_revoke("second");
    for (key, transaction) in [("first", first), ("second", second)] {
        server.db.collection("events").insert((key, doc! {})).unwrap();
        assert_eq!(transaction.commit().unwrap_err().code(), Code::Unauthenticated);
    }
}

#[test]
fn calls_that_share_a_stream_are_refused_as_soon_as_their_token_is_revoked() {
    let server = TestServer::with_auth(|_| {});
    let events = server
        .connect_with_token(&server.issue_role_token("app", "writer", "*"))
        .unwrap()
        .collection("events");
    // The client opens a stream after fewer calls than these.
    (0..100).for_each(|_| assert_eq!(events.get("missing").unwrap(), None));
    revoke(&server, "app");
    assert_eq!(events.get("missing").unwrap_err().code(), Code::Unauthenticated);
}
