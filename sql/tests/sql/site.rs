//! A server of BlockDB in a new folder, and ports for it. All processes end with their values.

use std::io::{BufRead, BufReader, Read};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use blockdb::{Collection, ConnectOptions, Db, Document};
use postgres::{Client, NoTls, SimpleQueryMessage};

/// Five orders on three days.
pub const EVENTS: [&str; 5] = [
    r#"{"user":"ada","state":"paid","cents":1200,"rate":0.5,"rush":true,"at":{"$timestamp":"2026-03-01T10:00:00Z"},"tags":["a","b"]}"#,
    r#"{"user":"bob","state":"paid","cents":800,"rate":1.5,"rush":false,"at":{"$timestamp":"2026-03-01T23:30:00Z"}}"#,
    r#"{"user":"ada","state":"open","cents":300,"rate":2,"at":{"$timestamp":"2026-03-02T08:00:00.250Z"}}"#,
    r#"{"user":"zoë","state":"paid","cents":null,"at":{"$timestamp":"2026-03-03T09:00:00Z"},"ship":{"city":"Bern"}}"#,
    r#"{"user":"o'neil","state":"open","cents":50,"at":{"$timestamp":"2026-03-03T10:00:00Z"}}"#,
];

pub struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub struct Site {
    _server: Process,
    folder: tempfile::TempDir,
    pub url: String,
    /// A client that may write everything.
    pub db: Db,
    /// A token that may read everything.
    pub reader: String,
}

pub struct Port {
    _process: Process,
    pub number: u16,
}

/// The path in an environment variable that `cargo xtask sql` sets.
pub fn given(variable: &str) -> PathBuf {
    let path = std::env::var_os(variable);
    path.unwrap_or_else(|| panic!("{variable} is not set; run `cargo xtask sql`")).into()
}

/// A command without the variables of BlockDB and PostgreSQL that the user may have set.
pub fn command(program: impl Into<PathBuf>, folder: &std::path::Path) -> Command {
    let mut command = Command::new(program.into());
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|it| it.starts_with("BLOCKDB_") || it.starts_with("PG")) {
            command.env_remove(name);
        }
    }
    command.current_dir(folder).stdin(Stdio::null());
    command
}

/// The standard output of a command that must succeed.
pub fn printed(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap();
    let stdout = String::from_utf8(stdout).unwrap();
    assert!(status.success(), "{stdout}\n{}", String::from_utf8_lossy(&stderr));
    stdout
}

/// Reads lines of JSON up to one with this field. The others are dropped, because a full pipe would block the process.
fn announced(pipe: impl Read + Send + 'static, field: &str) -> String {
    let mut lines = BufReader::new(pipe).lines();
    let value = |line: std::io::Result<String>| {
        let line: serde_json::Value = serde_json::from_str(&line.unwrap()).ok()?;
        Some(line[field].as_str()?.to_owned())
    };
    let found = lines.find_map(value).expect("the process has ended before it was ready");
    std::thread::spawn(move || lines.count());
    found
}

impl Site {
    /// A site with the collection `events`.
    pub fn new() -> Site {
        let folder = tempfile::tempdir().unwrap();
        let blockdb = |line: &str| {
            let mut command = command(given("BLOCKDB_TEST_COMMAND"), folder.path());
            command.args(line.split(' '));
            command
        };
        printed(&mut blockdb("certs certs"));
        let mut server = blockdb("--db data serve --auth --certs certs --listen 127.0.0.1:0");
        server.env("BLOCKDB_LOG_FORMAT", "json").env("BLOCKDB_AUTH_AUDITED_READS", "payroll");
        let mut server = Process(server.stderr(Stdio::piped()).spawn().unwrap());
        let url = format!("https://{}", announced(server.0.stderr.take().unwrap(), "address"));
        let db = Db::open(":memory:").unwrap();
        let mut site = Site { _server: server, folder, url, db, reader: String::new() };
        let writer = site.token("writer --role writer --role eraser");
        let options = ConnectOptions::new().ca(site.path("certs/ca.crt").to_str().unwrap());
        site.db = options.token(&writer).connect(&site.url).unwrap();
        site.reader = site.token("reader --role reader");
        site.fill("events", &EVENTS);
        site
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn command(&self, program: impl Into<PathBuf>) -> Command {
        command(program, self.folder.path())
    }

    /// Runs the command `blockdb` as the administrator.
    pub fn admin(&self, line: &str) -> String {
        let mut command = self.command(given("BLOCKDB_TEST_COMMAND"));
        command.args(["--db", &self.url, "--ca", "certs/ca.crt"]);
        command.args(["--token-file", "data/global_metadata/admin.token"]);
        printed(command.args(line.split(' '))).trim().to_owned()
    }

    pub fn token(&self, arguments: &str) -> String {
        self.admin(&format!("token create {arguments}"))
    }

    /// Creates a collection with these documents. Their keys are `k0`, `k1` and so on.
    pub fn fill(&self, name: &str, documents: &[impl AsRef<str>]) -> Collection {
        let collection = self.db.create_collection(name, Default::default()).unwrap();
        let item = |(number, json): (usize, &str)| {
            (format!("k{number}"), Document::from_json(json).unwrap())
        };
        let items = documents.iter().map(AsRef::as_ref).enumerate().map(item);
        assert_eq!(collection.insert_many(items).unwrap().inserted, documents.len() as u64);
        collection
    }

    /// `blockdb-sql` for the server, without a token.
    pub fn sql(&self) -> Command {
        let mut command = self.command(env!("CARGO_BIN_EXE_blockdb-sql"));
        command.args(["--db", &self.url, "--ca", "certs/ca.crt"]);
        command
    }

    pub fn port(&self, options: &[&str]) -> Port {
        Port::start(self.sql().args(options))
    }

    /// A port, and a client of it that may read everything.
    pub fn client(&self, options: &[&str]) -> (Port, Client) {
        let port = self.port(options);
        let client = port.connect(&self.reader).unwrap();
        (port, client)
    }
}

impl Port {
    pub fn start(program: &mut Command) -> Port {
        program.args(["--output", "json", "--listen", "127.0.0.1:0"]).stdout(Stdio::piped());
        let mut process = Process(program.spawn().unwrap());
        let address = announced(process.0.stdout.take().unwrap(), "listen");
        Port { _process: process, number: address.rsplit(':').next().unwrap().parse().unwrap() }
    }

    pub fn connect(&self, password: &str) -> Result<Client, postgres::Error> {
        let mut config = Client::configure();
        config.host("127.0.0.1").port(self.number).user("ada").password(password).connect(NoTls)
    }
}

/// The rows of a simple query, each as its values with `|` between them.
pub fn rows(client: &mut Client, statement: &str) -> Vec<String> {
    let messages = client.simple_query(statement);
    let messages = messages.unwrap_or_else(|error| panic!("{statement}: {error:?}"));
    let row = |message: &SimpleQueryMessage| {
        let SimpleQueryMessage::Row(row) = message else { return None };
        let values: Vec<_> = (0..row.len()).map(|place| row.get(place).unwrap_or("NULL")).collect();
        Some(values.join("|"))
    };
    messages.iter().filter_map(row).collect()
}

/// The SQLSTATE and the message of an error.
pub fn reason<T>(outcome: Result<T, postgres::Error>) -> (String, String) {
    let error = outcome.err().expect("it must fail");
    let error = error.as_db_error().unwrap_or_else(|| panic!("{error:?}"));
    (error.code().code().to_owned(), error.message().to_owned())
}

/// Checks that a simple query fails with this SQLSTATE, and returns the message.
#[track_caller]
pub fn refusal(client: &mut Client, statement: &str, state: &str) -> String {
    let outcome = client.simple_query(statement);
    assert!(outcome.is_err(), "{statement}: {outcome:?}");
    let (found, message) = reason(outcome);
    assert_eq!(found, state, "{statement}: {message}");
    message
}
