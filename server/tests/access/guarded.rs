//! Starts the test server with authentication, and creates tokens for it.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;

use blockdb::internals::access::{AccessRequest, AccessResponse, NewToken, Pattern};
use blockdb::{CollectionOptions, ConnectOptions, Db, MasterKey, Options, Result, doc};
use blockdb_server::Config;
use serde_json::Value;

use crate::serving::{Served, config};

/// Adds a master key to the end of the file `master.key` in `dir`, as an operator does. Returns this key.
#[allow(clippy::disallowed_methods, reason = "a file of the operator's, not the database's")]
pub fn add_master_key(dir: &Path) -> String {
    let path = dir.join("master.key");
    let key = MasterKey::generate().to_string();
    let before = std::fs::read_to_string(&path).unwrap_or_default();
    std::fs::write(&path, format!("{before}{key}\n")).unwrap();
    key
}

impl Served {
    pub fn new(change: impl FnOnce(&mut Config)) -> Served {
        Served::with(|_| Options::new(), change)
    }

    /// A server whose database has a master key in the file `master.key`.
    pub fn with_master_key() -> Served {
        let options = |dir: &Path| {
            add_master_key(dir);
            Options::new().master_key(MasterKey::file(dir.join("master.key")))
        };
        Served::with(options, |_| {})
    }

    /// Opens the database with the options for its folder.
    pub fn with(
        options: impl FnOnce(&Path) -> Options,
        change: impl FnOnce(&mut Config),
    ) -> Served {
        let dir = tempfile::tempdir().unwrap();
        let db = options(dir.path()).open(dir.path().join("data")).unwrap();
        let options = CollectionOptions::new().revisions(true);
        let events = db.create_collection("events", options).unwrap();
        events.insert(("e-1", doc! { "n": 1 })).unwrap();
        events.seal().unwrap();
        let mut config = config();
        config.auth.required = true;
        change(&mut config);
        Served::whole(&db, config).owning(dir)
    }

    pub fn token(&self, name: &str, role: &str, on: &str) -> String {
        let on = vec![Pattern::parse(on).unwrap()];
        let name = name.to_owned();
        let roles = vec![role.to_owned()];
        self.issue(NewToken { name, roles, on, ..NewToken::default() })
    }

    pub fn issue(&self, new: NewToken) -> String {
        match self.db.manage_access(&AccessRequest::CreateToken(new)).unwrap() {
            AccessResponse::Issued(issued) => issued.token,
            other => panic!("{other:?}"),
        }
    }

    pub fn connect(&self, token: &str) -> Result<Db> {
        let key = self.db.verifier_key().unwrap();
        ConnectOptions::new().token(token).verifier_key(&key).connect(&self.url)
    }

    /// Sends a request on a new connection. Returns the status and a reader for the rest of the response.
    pub fn ask(
        &self,
        method: &str,
        path: &str,
        headers: &str,
        body: &str,
    ) -> (u16, BufReader<TcpStream>) {
        let mut stream = self.stream();
        let length = body.len();
        write!(
            stream,
            "{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}\
             content-length: {length}\r\n\r\n{body}"
        )
        .unwrap();
        let mut reader = BufReader::new(stream);
        let mut line = String::new();
        reader.read_line(&mut line).unwrap();
        (line.split(' ').nth(1).unwrap().parse().unwrap(), reader)
    }

    pub fn events(&self) -> Vec<Value> {
        let records = self.db.collection("_audit").scan(..).all().unwrap();
        records.iter().map(|one| serde_json::from_str(&one.document.to_json()).unwrap()).collect()
    }
}
