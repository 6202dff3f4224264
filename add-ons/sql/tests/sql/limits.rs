//! Limits end a statement with a clear error, and the connection remains usable.

use std::time::{Duration, Instant};

use postgres::NoTls;

use crate::fixture::{
    ServerFixture, SqlListener, assert_query_fails, query_rows, sqlstate_and_message,
};
use crate::wait;

const ENDLESS_QUERIES: [&str; 6] = [
    "select max(value % 7) from generate_series(1, 9000000000000000000)",
    "select * from generate_series(1, 9000000000000000000)",
    "select count(*) from generate_series(1, 50000) a, generate_series(1, 9000000) b \
     where a.value % 5 > b.value % 3 + 9",
    "select count(*) from generate_series(1, 900000) a join generate_series(1, 9000000) b \
     on a.value % 2 = b.value % 2 and a.value % 5 > b.value % 3 + 9",
    "select max(a.value + b.value) from generate_series(1, 900000) a, generate_series(1, 9000000) b",
    "with recursive r(n) as (select 1 union all select n from r) select count(*) from r",
];

#[test]
fn a_statement_ends_after_its_time() {
    let fixture = ServerFixture::new();
    // With one thread for queries, a statement only runs if the one before has stopped.
    let listener = SqlListener::start(
        fixture.sql_command().args(["--timeout", "5"]).env("TOKIO_WORKER_THREADS", "1"),
    );
    let mut client = listener.connect(&fixture.reader_token).unwrap();
    query_rows(&mut client, "set statement_timeout = '1h'");
    assert!(
        assert_query_fails(&mut client, ENDLESS_QUERIES[0], "57014")
            .contains("time limit of 5000 ms")
    );
    for statement in ENDLESS_QUERIES {
        query_rows(&mut client, "set statement_timeout = 1500");
        let start = Instant::now();
        assert!(
            assert_query_fails(&mut client, statement, "57014").contains("time limit of 1500 ms")
        );
        assert!(start.elapsed() < Duration::from_secs(15), "{statement}");
        assert_eq!(
            query_rows(&mut client, "reset statement_timeout; select 1"),
            ["1"],
            "{statement}"
        );
    }
}

#[test]
fn a_client_cancels_its_statement() {
    let fixture = ServerFixture::new();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    for statement in ENDLESS_QUERIES {
        let token = client.cancel_token();
        std::thread::scope(|scope| {
            let query = scope.spawn(|| sqlstate_and_message(client.query(statement, &[])));
            while !query.is_finished() {
                // The request should arrive in the middle of the statement. An earlier one is lost, and the next one follows.
                wait::let_time_pass(Duration::from_millis(500));
                token.cancel_query(NoTls).unwrap();
            }
            let (sqlstate, message) = query.join().unwrap();
            assert!(sqlstate == "57014" && message.contains("by the client"), "{message}");
        });
        // The last request to cancel may still be on its way.
        wait::until_ok("the connection runs statements again", || client.simple_query("select 1"));
    }
    assert_eq!(query_rows(&mut client, "select 1"), ["1"]);
}

#[test]
fn memory_is_limited_but_a_scan_needs_little() {
    let fixture = ServerFixture::new();
    fixture.create_collection_with_documents(
        "wide",
        &vec![format!(r#"{{"text": "{}"}}"#, "x".repeat(20_000)); 500],
    );
    let (_listener, mut client) = fixture.start_listener_and_connect(&["--memory-mb", "1"]);
    for statement in [
        "select * from generate_series(1, 3000000) order by value % 7",
        "select count(distinct value * 7 % 1000003) from generate_series(1, 3000000)",
        "select array_agg(value) from generate_series(1, 3000000)",
        "select count(*) from wide a join wide b on a.text = b.text",
    ] {
        assert!(assert_query_fails(&mut client, statement, "53200").contains("--memory-mb"));
    }
    assert_query_fails(&mut client, "select repeat('ab', 1000000000)", "53200");
    assert_query_fails(&mut client, "select lpad(_key, 1000000000) from events", "53200");
    assert_query_fails(&mut client, "select array_repeat(1, 1000000000)", "42883");
    assert_eq!(query_rows(&mut client, "select lpad('7', 3, '0'), repeat('ab', 2)"), ["007|abab"]);
    assert_eq!(query_rows(&mut client, "select text from wide").len(), 500);
}

#[test]
fn connections_are_limited() {
    let fixture = ServerFixture::new();
    let (listener, first) = fixture.start_listener_and_connect(&["--connections", "2"]);
    let _second = listener.connect(&fixture.reader_token).unwrap();
    assert_eq!(sqlstate_and_message(listener.connect(&fixture.reader_token)).0, "53300");
    first.close().unwrap();
    wait::until("the first connection has freed its place", || {
        listener.connect(&fixture.reader_token).is_ok()
    });
}

#[test]
fn a_large_statement_does_not_crash_the_listener() {
    let fixture = ServerFixture::new();
    let (listener, mut client) = fixture.start_listener_and_connect(&[]);
    assert_query_fails(&mut client, &format!("select 1{}", "+1".repeat(100_000)), "54001");
    assert_query_fails(
        &mut client,
        &format!("select {}1{}", "(".repeat(500), ")".repeat(500)),
        "54001",
    );
    let list: Vec<_> = (0..12_000).map(|number| number.to_string()).collect();
    let query = format!("select count(*) from events where cents in ({})", list.join(","));
    assert_eq!(query_rows(&mut client, &query), ["4"]);
    assert!(client.simple_query(&format!("select '{}'", "x".repeat(2 << 20))).is_err());

    // The deepest tree that is accepted gives its result, or exceeds the time.
    let mut client = listener.connect(&fixture.reader_token).unwrap();
    query_rows(&mut client, "set statement_timeout = '5s'");
    let deepest = client.simple_query(&format!("select 1{}", "+1".repeat(3990)));
    assert!(deepest.is_ok() || sqlstate_and_message(deepest).0 == "57014");
    assert_eq!(query_rows(&mut client, "reset all; select 1"), ["1"]);
}
