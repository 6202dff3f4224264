//! Tests what the command and a server show before and after records expire.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests look at real time")]

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use blockdb::internals::host::simulated::SimClock;
use blockdb::internals::host::{BackgroundMode, Host};
use blockdb::{CollectionOptions, Options, doc};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::wait;

use crate::shell::Shell;

/// A database whose collection `logs` has three records that are ten days old.
fn shell_with_old_records() -> Shell {
    let shell = Shell::new();
    let real_host = Host::real();
    let clock = Arc::new(SimClock::new(real_host.clock.wall_us() - 10 * 86_400_000_000));
    let host = Host { clock, background_mode: BackgroundMode::Manual, ..real_host };
    let db = Options::new().host(host).open(shell.path("data")).unwrap();
    let logs = db.create_collection("logs", CollectionOptions::new()).unwrap();
    logs.insert_many(["a", "b", "c"].map(|key| (key, doc! { "n": 1 }))).unwrap();
    db.close().unwrap();
    shell
}

#[test]
fn commands_show_the_number_of_records_before_they_protect_or_erase_them() {
    let shell = shell_with_old_records();
    let mistyped = shell.run("blockdb hold set logs typo --key x");
    assert!(mistyped.stderr.contains("protects 0 records"), "{mistyped:?}");
    assert_eq!(shell.run_json("hold set logs case-7 --key a", 0)[0]["records"], 1);
    for (command, count, remaining_count) in
        [("configure logs retain_max_days=5", 2, "1\n"), ("hold release logs case-7", 1, "0\n")]
    {
        let refusal = shell.run(&format!("blockdb {command}"));
        assert!(refusal.stderr.contains(&format!("erase {count} records")), "{refusal:?}");
        shell.run_ok(&format!("blockdb {command} --yes"));
        assert_eq!(shell.run_ok("blockdb count logs"), remaining_count);
    }
}

#[test]
fn a_server_logs_and_counts_expired_records() {
    let shell = shell_with_old_records();
    let mut server = ServerProcess::start_with_env(
        &shell.path(""),
        &[],
        &[("BLOCKDB_HEALTH_INTERVAL_MS", "50")],
    );
    shell.run_ok(&format!("blockdb --db {} configure logs retain_max_days=5 --yes", server.url));
    let line = server.await_log_line("expired records were erased");
    assert!(line.contains(r#""records":3"#), "{line}");
    wait::until_ok("the metrics count the records", || {
        let mut stream = TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
        write!(stream, "GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
            .unwrap();
        let mut metrics = String::new();
        stream.read_to_string(&mut metrics).unwrap();
        metrics.contains("blockdb_expired_records_total 3").then_some(()).ok_or(metrics)
    });
}

#[test]
fn a_hold_protects_and_counts_the_records_that_it_cannot_compare() {
    let shell = Shell::new();
    let lines = r#"{"n":500,"at":{"$timestamp":"2026-03-05T04:00:00Z"}}{"n":"500","at":"2026-03-06T04:00:00Z"}{"n":7}"#;
    shell.write("lines", lines);
    shell.run_ok("blockdb import logs lines --time-field '$time'");
    let filters = [r#"{"n":500}"#, r#"{"n":{"$in":["500"]}}"#];
    for (number, filter) in filters.iter().enumerate() {
        let output = shell.run(&format!("blockdb hold set logs a{number} --filter '{filter}'"));
        assert!(output.stderr.contains("cannot compare 1 record,"), "{output:?}");
        assert!(output.stdout.contains("records\t2"), "{output:?}");
    }
}

#[test]
fn a_misspelt_field_is_reported_although_other_records_match() {
    let shell = Shell::new();
    shell.write("lines", r#"{"user":"ada"}{"user":"bob"}"#);
    shell.run_ok("blockdb import logs lines");
    for command in [
        r#"hold set logs case-7 --filter '{"$or":[{"user":"ada"},{"usr":"bob"}]}'"#,
        "search logs --query 'user:ada OR usr:bob'",
    ] {
        let output = shell.run(&format!("blockdb {command}"));
        assert!(output.stderr.contains("no record has a field \"usr\""), "{output:?}");
    }
}

#[test]
fn a_hold_says_that_it_also_compares_an_event_time_as_text() {
    let shell = Shell::new();
    shell
        .run_ok("blockdb create pay && blockdb configure pay time_field=at 'time_format=%d.%m.%Y'");
    shell.run_ok(
        r#"blockdb insert pay '{"at":"25.01.2026"}' && blockdb insert pay '{"at":"05.03.2026"}'"#,
    );
    for (since, records) in
        [(r#""2026-03-01""#, 2), (r#"{"$timestamp":"2026-03-01T00:00:00Z"}"#, 1)]
    {
        let output = shell.run(&format!(r#"blockdb --output json hold set pay case-{records} --filter '{{"at":{{"$gte":{since}}}}}'"#));
        assert!(output.stdout.contains(&format!(r#""records":{records}"#)), "{output:?}");
        assert_eq!(output.stderr.contains("also as text"), records == 2, "{output:?}");
    }
}
