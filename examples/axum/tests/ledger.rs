//! Runs the ledger against a folder and against a server. The second test needs the command: `cargo build -p blockdb-cli`.

#![allow(clippy::unwrap_used)] // A panic fails the test.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Command;

use blockdb::Db;
use blockdb::proof::{CheckOptions, VerifierKeys};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::wait;
use serde_json::{Value, json};

/// A response whose body is still to be read.
struct Response {
    status: u16,
    body: BufReader<TcpStream>,
}

impl Response {
    fn bytes(mut self, expected_status: u16) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.body.read_to_end(&mut bytes).unwrap();
        assert_eq!(self.status, expected_status, "{}", String::from_utf8_lossy(&bytes));
        bytes
    }

    fn json(self, expected_status: u16) -> Value {
        serde_json::from_slice(&self.bytes(expected_status)).unwrap()
    }

    /// The value of the next line of a feed that has this field.
    fn next_field(&mut self, field: &str) -> String {
        let mut lines = self.body.by_ref().lines().map(Result::unwrap);
        lines.find_map(|line| Some(line.strip_prefix(field)?.trim().to_owned())).unwrap()
    }

    fn next_transfer(&mut self) -> Value {
        serde_json::from_str(&self.next_field("data:")).unwrap()
    }
}

/// The running application.
struct Ledger(ServerProcess);

impl Ledger {
    fn start(database: &str) -> Ledger {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ledger"));
        command.env("LEDGER_DATABASE", database).env("PORT", "0");
        Ledger(ServerProcess::from_command_keeping_log_format(command))
    }

    /// Uses HTTP/1.0, so that the body has no chunks and ends with the connection. Each header ends with a line break.
    fn request(&self, target: &str, headers: &str, body: &str) -> Response {
        let mut stream = TcpStream::connect(self.0.url.trim_start_matches("http://")).unwrap();
        stream.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
        let length = body.len();
        let request =
            format!("{target} HTTP/1.0\r\n{headers}content-length: {length}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).unwrap();

        let mut body = BufReader::new(stream);
        let lines = body.by_ref().lines().map(Result::unwrap);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        Response { status: head[0].split(' ').nth(1).unwrap().parse().unwrap(), body }
    }

    fn get(&self, path: &str) -> Response {
        self.request(&format!("GET {path}"), "", "")
    }

    fn post(&self, path: &str, body: Value) -> Response {
        let headers = "content-type: application/json\r\n";
        self.request(&format!("POST {path}"), headers, &body.to_string())
    }

    fn open_account(&self, name: &str, email: &str) -> Response {
        self.post("/accounts", json!({ "name": name, "email": email, "cents": 500 }))
    }

    fn transfer(&self, payee: &str, cents: u64) -> Response {
        self.post("/transfers", json!({ "payer": "ada", "payee": payee, "cents": cents }))
    }
}

/// The keys that an auditor gets in advance.
fn verifier_keys(db: Db) -> VerifierKeys {
    let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    db.close().unwrap();
    keys
}

fn check_ledger(database: &str, keys: &VerifierKeys) {
    let ledger = Ledger::start(database);
    ledger.open_account("ada", "ada@example.org").json(201);
    ledger.open_account("bob", "bob@example.org").json(201);
    assert_eq!(ledger.open_account("ada", "new@example.org").json(409)["field"], "name");
    assert_eq!(ledger.open_account("eve", "ada@example.org").json(409)["field"], "email");

    // Refused transfers change nothing.
    let mut feed = ledger.get("/feed");
    let first = ledger.transfer("bob", 100).json(201);
    ledger.transfer("bob", 401).json(422);
    ledger.transfer("eve", 1).json(404);
    let second = ledger.transfer("bob", 200).json(201);
    assert_eq!(ledger.get("/accounts/ada").json(200)["cents"], 200);
    assert_eq!(ledger.get("/accounts/bob").json(200)["cents"], 800);

    let page = ledger.get("/transfers?page=2&size=1").json(200);
    assert_eq!(page, json!({ "total": 2, "transfers": [first] }));
    let cursor = feed.next_field("id:");
    assert_eq!(feed.next_transfer(), first);
    assert_eq!(feed.next_transfer(), second);

    let key = first["key"].as_str().unwrap();
    let receipt = ledger.get(&format!("/transfers/{key}/receipt")).bytes(200);
    let expected = CheckOptions { key: Some(key), ..Default::default() };
    assert!(blockdb::check_with(&receipt, keys, expected).unwrap().body_matches);

    // The next start declares the same collections, and its feed resumes.
    drop(ledger);
    let ledger = Ledger::start(database);
    assert_eq!(ledger.get(&format!("/feed?after={cursor}")).next_transfer(), second);
    let last_id = format!("last-event-id: {cursor}\r\n");
    assert_eq!(ledger.request("GET /feed?after=0", &last_id, "").next_transfer(), second);
}

#[test]
fn the_ledger_runs_on_a_folder() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let keys = verifier_keys(Db::open(&data).unwrap());
    check_ledger(data.to_str().unwrap(), &keys);
}

#[test]
fn the_ledger_runs_on_a_server() {
    let folder = tempfile::tempdir().unwrap();
    let server = ServerProcess::start_with(folder.path(), &[]);
    let keys = verifier_keys(Db::connect(&server.url).unwrap());
    check_ledger(&server.url, &keys);
}
