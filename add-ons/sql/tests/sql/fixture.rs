//! A BlockDB server in a temporary folder, and `blockdb-sql` listeners for it.
//! Dropping a value kills its process.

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

pub struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub struct ServerFixture {
    _server: ChildGuard,
    folder: tempfile::TempDir,
    pub url: String,
    /// A client that may write everything.
    pub db: Db,
    /// A token that may read everything.
    pub reader_token: String,
}

pub struct SqlListener {
    _process: ChildGuard,
    pub tcp_port: u16,
}

/// The path in an environment variable that `cargo xtask sql` sets.
pub fn path_from_env(variable: &str) -> PathBuf {
    let path = std::env::var_os(variable);
    path.unwrap_or_else(|| panic!("{variable} is not set; run `cargo xtask sql`")).into()
}

/// A command without the variables of BlockDB and PostgreSQL that the user may have set.
pub fn isolated_command(program: impl Into<PathBuf>, folder: &std::path::Path) -> Command {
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
pub fn run_for_stdout(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap();
    let stdout = String::from_utf8(stdout).unwrap();
    assert!(status.success(), "{stdout}\n{}", String::from_utf8_lossy(&stderr));
    stdout
}

/// Reads lines of JSON up to one with this field. The others are dropped, because a full pipe would block the process.
fn wait_for_json_field(pipe: impl Read + Send + 'static, field: &str) -> String {
    let mut lines = BufReader::new(pipe).lines();
    let parse_field = |line: std::io::Result<String>| {
        let line: serde_json::Value = serde_json::from_str(&line.unwrap()).ok()?;
        Some(line[field].as_str()?.to_owned())
    };
    let found = lines.find_map(parse_field).expect("the process has ended before it was ready");
    std::thread::spawn(move || lines.count());
    found
}

impl ServerFixture {
    /// Starts a server with the collection `events`.
    pub fn new() -> ServerFixture {
        let folder = tempfile::tempdir().unwrap();
        let blockdb = |line: &str| {
            let mut command =
                isolated_command(path_from_env("BLOCKDB_TEST_COMMAND"), folder.path());
            command.args(line.split(' '));
            command
        };
        run_for_stdout(&mut blockdb("certs certs"));
        let mut server = blockdb("--db data serve --auth --certs certs --listen 127.0.0.1:0");
        server.env("BLOCKDB_LOG_FORMAT", "json").env("BLOCKDB_AUTH_AUDITED_READS", "payroll");
        let mut server = ChildGuard(server.stderr(Stdio::piped()).spawn().unwrap());
        let url =
            format!("https://{}", wait_for_json_field(server.0.stderr.take().unwrap(), "address"));
        let db = Db::open(":memory:").unwrap();
        let mut fixture =
            ServerFixture { _server: server, folder, url, db, reader_token: String::new() };
        let writer_token = fixture.create_token("writer --role writer --role eraser");
        let options = ConnectOptions::new().ca(fixture.path("certs/ca.crt").to_str().unwrap());
        fixture.db = options.token(&writer_token).connect(&fixture.url).unwrap();
        fixture.reader_token = fixture.create_token("reader --role reader");
        fixture.create_collection_with_documents("events", &EVENTS);
        fixture
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn command(&self, program: impl Into<PathBuf>) -> Command {
        isolated_command(program, self.folder.path())
    }

    /// Runs the command `blockdb` as the administrator.
    pub fn run_as_admin(&self, line: &str) -> String {
        let mut command = self.command(path_from_env("BLOCKDB_TEST_COMMAND"));
        command.args(["--db", &self.url, "--ca", "certs/ca.crt"]);
        command.args(["--token-file", "data/global_metadata/admin.token"]);
        run_for_stdout(command.args(line.split(' '))).trim().to_owned()
    }

    pub fn create_token(&self, arguments: &str) -> String {
        self.run_as_admin(&format!("token create {arguments}"))
    }

    /// Creates a collection with these documents. Their keys are `k0`, `k1` and so on.
    pub fn create_collection_with_documents(
        &self,
        name: &str,
        documents: &[impl AsRef<str>],
    ) -> Collection {
        let collection = self.db.create_collection(name, Default::default()).unwrap();
        let item = |(number, json): (usize, &str)| {
            (format!("k{number}"), Document::from_json(json).unwrap())
        };
        let items = documents.iter().map(AsRef::as_ref).enumerate().map(item);
        assert_eq!(collection.insert_many(items).unwrap().inserted, documents.len() as u64);
        collection
    }

    /// `blockdb-sql` for the server, without a token.
    pub fn sql_command(&self) -> Command {
        let mut command = self.command(env!("CARGO_BIN_EXE_blockdb-sql"));
        command.args(["--db", &self.url, "--ca", "certs/ca.crt"]);
        command
    }

    pub fn start_listener(&self, options: &[&str]) -> SqlListener {
        SqlListener::start(self.sql_command().args(options))
    }

    /// Starts a listener and connects a client that may read everything.
    pub fn start_listener_and_connect(&self, options: &[&str]) -> (SqlListener, Client) {
        let listener = self.start_listener(options);
        let client = listener.connect(&self.reader_token).unwrap();
        (listener, client)
    }
}

impl SqlListener {
    pub fn start(program: &mut Command) -> SqlListener {
        program.args(["--output", "json", "--listen", "127.0.0.1:0"]).stdout(Stdio::piped());
        let mut process = ChildGuard(program.spawn().unwrap());
        let address = wait_for_json_field(process.0.stdout.take().unwrap(), "listen");
        SqlListener {
            _process: process,
            tcp_port: address.rsplit(':').next().unwrap().parse().unwrap(),
        }
    }

    pub fn connect(&self, password: &str) -> Result<Client, postgres::Error> {
        let mut config = Client::configure();
        config.host("127.0.0.1").port(self.tcp_port).user("ada").password(password).connect(NoTls)
    }
}

/// The rows of a simple query, each as its values with `|` between them.
pub fn query_rows(client: &mut Client, statement: &str) -> Vec<String> {
    let messages = client.simple_query(statement);
    let messages = messages.unwrap_or_else(|error| panic!("{statement}: {error:?}"));
    let format_row = |message: &SimpleQueryMessage| {
        let SimpleQueryMessage::Row(row) = message else { return None };
        let values: Vec<_> =
            (0..row.len()).map(|column_index| row.get(column_index).unwrap_or("NULL")).collect();
        Some(values.join("|"))
    };
    messages.iter().filter_map(format_row).collect()
}

/// The SQLSTATE and the message of an error.
pub fn sqlstate_and_message<T>(result: Result<T, postgres::Error>) -> (String, String) {
    let error = result.err().expect("it must fail");
    let error = error.as_db_error().unwrap_or_else(|| panic!("{error:?}"));
    (error.code().code().to_owned(), error.message().to_owned())
}

/// Checks that a simple query fails with this SQLSTATE, and returns the message.
#[track_caller]
pub fn assert_query_fails(client: &mut Client, statement: &str, expected_sqlstate: &str) -> String {
    let result = client.simple_query(statement);
    assert!(result.is_err(), "{statement}: {result:?}");
    let (actual_sqlstate, message) = sqlstate_and_message(result);
    assert_eq!(actual_sqlstate, expected_sqlstate, "{statement}: {message}");
    message
}
