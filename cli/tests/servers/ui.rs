//! `blockdb ui` and `blockdb demo --ui`, without a browser. `add-ons/console/web/test` has the tests with one.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};

use blockdb::{Db, doc};
use blockdb_test_support::{process, wait};
use serde_json::{Value, json};

use crate::shell::Shell;

/// A running console.
struct Console {
    child: Child,
    host: String,
    /// The secret in the printed address, which is exchanged once for the token.
    ticket: String,
    token: String,
}

impl Console {
    fn start(shell: &Shell, arguments: &str) -> Console {
        let mut command = shell.blockdb_command(arguments);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let address = line.trim().strip_prefix("http://").unwrap();
        let (host, ticket) = address.split_once("/console#ticket=").unwrap();
        Console { child, host: host.to_owned(), ticket: ticket.to_owned(), token: String::new() }
    }

    fn send(&self, request: &str, body: &str) -> TcpStream {
        let mut stream = TcpStream::connect(&self.host).unwrap();
        stream.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
        let accept = if request.contains("/changes") { "text/event-stream" } else { "*/*" };
        let head = format!(
            "{request} HTTP/1.0\r\nauthorization: Bearer {}\r\naccept: {accept}\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n",
            self.token,
            body.len()
        );
        stream.write_all((head + body).as_bytes()).unwrap();
        stream
    }

    fn post(&self, path: &str, body: Value) -> Value {
        let mut text = String::new();
        self.send(&format!("POST {path}"), &body.to_string()).read_to_string(&mut text).unwrap();
        serde_json::from_str(text.split_once("\r\n\r\n").unwrap().1).unwrap()
    }

    fn exchange_ticket(&self) -> Value {
        self.post("/console/session", json!({ "ticket": self.ticket }))
    }

    fn sign_in(&mut self) {
        self.token = self.exchange_ticket()["token"].as_str().unwrap().to_owned();
    }

    fn wait_for_count(&self, count: u64) {
        wait::until(&format!("the console shows {count} records"), || {
            self.post("/v1/collections/events/count", json!({}))["count"] == count
        });
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        process::request_shutdown(&self.child);
        assert!(self.child.wait().unwrap().success() || std::thread::panicking());
    }
}

#[test]
fn the_address_of_the_demo_works_once_and_the_console_changes_nothing() {
    let shell = Shell::new();
    let mut console = Console::start(&shell, "--db data demo --ui --no-open");
    assert!(console.host.starts_with("127.0.0.1:"));
    let before = shell.database_files();
    let attack_filter = || json!({ "filter": { "client.ip": "203.0.113.66" } });
    console.token = console.ticket.clone();
    assert_eq!(
        console.post("/v1/collections/events/count", attack_filter())["code"],
        "unauthenticated"
    );
    console.sign_in();
    assert_eq!(console.exchange_ticket()["code"], "unauthenticated");
    assert_eq!(console.post("/v1/collections/events/count", attack_filter())["count"], 245);
    assert_eq!(console.post("/v1/verify", json!({}))["faults"], json!([]));
    let parsed_query =
        console.post("/v1/collections/events/filter", json!({ "query": "client.ip:203.0.113.66" }));
    let found =
        console.post("/v1/collections/events/count", json!({ "filter": parsed_query["filter"] }));
    assert_eq!(found["count"], 245, "{parsed_query}");
    let times =
        console.post("/v1/collections/events/times", json!({ "field": "at", "values": [] }));
    assert_eq!(times["times"], json!([]));
    let insert = console.post("/v1/collections/events/records", json!({ "document": {} }));
    let backup = console.post("/v1/backup", json!({ "folder": shell.path("copy") }));
    assert_eq!([&insert["code"], &backup["code"]], ["read_only"; 2]);
    drop(console);
    assert!(shell.database_files() == before);

    let second_run = shell.blockdb_command("--db data demo --ui --no-open").output().unwrap();
    assert!(
        String::from_utf8_lossy(&second_run.stderr).contains("already has a database"),
        "{second_run:?}"
    );
}

#[test]
fn writers_work_meanwhile_and_their_records_appear() {
    let shell = Shell::new();
    shell.run_ok("blockdb --db data create events");
    let mut console = Console::start(&shell, "--db data ui --no-open");
    console.sign_in();
    console.wait_for_count(0);
    shell.run_ok("blockdb --db data insert events '{\"n\": 1}'");
    console.wait_for_count(1);

    let mut feed = BufReader::new(console.send("GET /v1/collections/events/changes?after=0", ""));
    assert!(feed.fill_buf().unwrap().starts_with(b"HTTP/1.0 200"));
    let db = Db::open(shell.path("data")).unwrap();
    db.collection("events").insert(doc! { "n": 2 }).unwrap();
    db.collection("events").seal().unwrap();
    console.wait_for_count(2);
    // The feed of the earlier state ends, so that its client continues with the new one.
    feed.read_to_string(&mut String::new()).unwrap();
    db.close().unwrap();
}

#[test]
fn the_console_of_a_server_is_only_named() {
    let stdout =
        Shell::new().run_ok("blockdb --db http://127.0.0.1:1/,http://127.0.0.1:2 ui --no-open");
    assert_eq!(stdout, "http://127.0.0.1:1/console\n");
}
