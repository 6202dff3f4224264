//! Requests in progress end when their token is revoked or expires.
#![allow(clippy::disallowed_methods, reason = "a client pauses in real time")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use blockdb::internals::access::{AccessRequest, NewToken};
use blockdb::{Code, Db, TransactionOptions, doc};
use blockdb_proto::v1;
use blockdb_proto::v1::block_db_client::BlockDbClient;
use tonic::transport::Endpoint;
use tonic::{Code as Status, Request};

use crate::serving::{PROMPTLY, Served};

fn revoke(served: &Served, name: &str) {
    served.db.manage_access(&AccessRequest::RevokeToken { name: name.to_owned() }).unwrap();
}

/// Begins a request whose body has no end yet.
fn begin(served: &Served, token: &str, request: &str, headers: &str) -> TcpStream {
    let mut stream = served.stream(PROMPTLY);
    write!(
        stream,
        "{request} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {token}\r\n{headers}\r\n"
    )
    .unwrap();
    stream
}

#[test]
fn an_import_stores_no_line_after_its_token_is_revoked_or_has_expired() {
    let served = Served::new(|_| {});
    let expiring = NewToken {
        name: "late".to_owned(),
        roles: vec!["writer".to_owned()],
        expires_in_seconds: Some(2),
        ..NewToken::default()
    };
    let headers = "content-type: application/x-ndjson\r\ntransfer-encoding: chunked\r\n";
    for (on_error, token) in
        [("stop", served.token("app", "writer", "*")), ("skip", served.issue(expiring))]
    {
        let path = format!("/v1/collections/events/records?batch=100000&on_error={on_error}");
        let mut stream = begin(&served, &token, &format!("POST {path}"), headers);
        let line = "{\"document\":{}}\n";
        let send = |stream: &mut TcpStream| write!(stream, "{:x}\r\n{line}\r\n", line.len());
        send(&mut stream).unwrap();
        if on_error == "stop" {
            std::thread::sleep(Duration::from_millis(200));
            revoke(&served, "app");
        }
        let mut reader = BufReader::new(stream.try_clone().unwrap());
        let reading = std::thread::spawn(move || {
            let mut line = String::new();
            reader.read_line(&mut line).map(|_| line)
        });
        // Send lines until the server answers. It closes the connection then.
        let begun = Instant::now();
        while !reading.is_finished() && begun.elapsed() < PROMPTLY {
            let _ = send(&mut stream);
            std::thread::sleep(Duration::from_millis(20));
        }
        let status = reading.join().unwrap().unwrap();
        assert!(status.contains("401"), "{on_error}: {status:?}");
        // The import may still be ending.
        std::thread::sleep(Duration::from_millis(200));
        assert_eq!(served.db.collection("events").count().unwrap(), 1, "{on_error}");
    }
}

#[test]
fn an_import_over_grpc_ends_when_its_token_is_revoked() {
    let served = Served::new(|_| {});
    let token = served.token("app", "writer", "*");
    let (send, messages) = tokio::sync::mpsc::unbounded_channel();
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
    send.send(first).unwrap();
    let import = async {
        let endpoint = Endpoint::from_shared(served.url.clone()).unwrap();
        let mut client = BlockDbClient::new(endpoint.connect().await.unwrap());
        let messages = futures_util::stream::unfold(messages, async |mut messages| {
            Some((messages.recv().await?, messages))
        });
        let mut request = Request::new(messages);
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        let mut answers = client.insert_many(request).await.unwrap().into_inner();
        revoke(&served, "app");
        // The server must not wait for the next message.
        tokio::time::timeout(PROMPTLY, answers.message()).await.unwrap().unwrap_err()
    };
    assert_eq!(served.block_on(import).code(), Status::Unauthenticated);
    let _ = send.send(v1::InsertManyRequest { options: None, items: vec![item()], pause: false });
    drop(send);
    std::thread::sleep(Duration::from_millis(200));
    assert_eq!(served.db.collection("events").count().unwrap(), 1);
}

#[test]
fn an_answer_and_a_feed_end_when_their_token_is_revoked() {
    let served = Served::new(|_| {});
    let token = served.token("app", "reader", "*");
    let text = "x".repeat(64 << 10);
    // This is more than the buffers of a connection hold.
    let large = served.db.create_collection("large", Default::default()).unwrap();
    large.insert_many((0..384).map(|_| doc! { "text": text.clone() })).unwrap();
    let [lines, events] =
        [("large/records", "application/x-ndjson"), ("events/changes", "text/event-stream")].map(
            |(path, media)| {
                let request = format!("GET /v1/collections/{path}");
                let mut stream = begin(&served, &token, &request, &format!("accept: {media}\r\n"));
                let mut status = [0; 12];
                stream.read_exact(&mut status).unwrap();
                assert_eq!(&status, b"HTTP/1.1 200");
                stream
            },
        );
    revoke(&served, "app");
    std::thread::sleep(Duration::from_secs(1));
    let rest = |mut stream: TcpStream| {
        let mut rest = Vec::new();
        // The connection may be reset.
        let _ = stream.read_to_end(&mut rest);
        rest
    };
    let lines = rest(lines);
    assert!(lines.len() < 24 << 20 && !lines.ends_with(b"0\r\n\r\n"), "{}", lines.len());
    let events = String::from_utf8(rest(events)).unwrap();
    assert!(events.contains("event: error") && events.contains("revoked"), "{events}");
}

#[test]
fn a_transaction_frees_its_locks_when_its_token_is_revoked() {
    let served = Served::new(|_| {});
    let app = served.connect(&served.token("app", "writer", "*")).unwrap();
    let transaction = app.begin(TransactionOptions::default()).unwrap();
    transaction.collection("events").insert(("held", doc! {})).unwrap();
    revoke(&served, "app");
    let insert = |db: &Db| db.collection("events").insert(("held", doc! {}));
    let begun = Instant::now();
    insert(&served.db).unwrap();
    // The lease of an abandoned transaction is ten seconds.
    assert!(begun.elapsed() < Duration::from_secs(8), "{:?}", begun.elapsed());
    assert_eq!(transaction.commit().unwrap_err().code(), Code::Unauthenticated);
}
