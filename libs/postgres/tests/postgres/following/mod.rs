//! Follows and compares tables of a real PostgreSQL. One test covers several cases, because each starts its own server.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests wait for real servers")]

mod changes;
mod checks;
mod comparing;
mod copying;
mod definitions;
mod erasing;
mod excluding;
mod failovers;
mod gaps;
mod oracle;
mod owning;
mod protections;
mod reading;
mod resuming;
mod schemas;
mod seeded;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use blockdb::{Db, Error, Result, Timestamp};
use blockdb_postgres::client::{Address, Connection, Mode};
use blockdb_postgres::{Comparison, Phase, Progress, Settings, Status};
use blockdb_test_support::postgres::PostgresServer;
use blockdb_test_support::wait;
use serde_json::Value;

const SLOT: &str = "blockdb_postgres";
const JOURNAL: &str = "postgres.blockdb_postgres";
const NOW: &str = "SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::int8";
/// A text that PostgreSQL stores outside of its row, because it is large and hard to compress.
const LARGE: &str = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 400) n)";

/// A PostgreSQL and a BlockDB.
struct Pair {
    postgres: PostgresServer,
    db: Db,
    folder: tempfile::TempDir,
    /// If present, statements run in these sessions instead of `psql`, by the process of their server. Those of one call are then one transaction.
    sessions: Option<Mutex<HashMap<u32, Connection>>>,
}

impl Pair {
    fn with(schema: &str) -> Pair {
        let postgres = PostgresServer::start();
        let folder = tempfile::tempdir().unwrap();
        postgres.psql(schema);
        Pair { postgres, db: Db::open(folder.path().join("db")).unwrap(), folder, sessions: None }
    }

    fn sql(&self, statements: &str) -> String {
        self.sql_on(&self.postgres, statements)
    }

    fn sql_on(&self, server: &PostgresServer, statements: &str) -> String {
        let Some(sessions) = &self.sessions else { return server.psql(statements) };
        let mut sessions = sessions.lock().unwrap();
        let session = sessions.entry(server.process_id()).or_insert_with(|| {
            let mut session =
                Connection::connect(&Address::parse(&server.url()).unwrap(), Mode::Sql).unwrap();
            session.query("SET search_path = public").unwrap();
            session
        });
        let line = |row: Vec<Option<String>>| {
            Vec::from_iter(row.into_iter().map(Option::unwrap_or_default)).join("|")
        };
        Vec::from_iter(session.query(statements).unwrap().into_iter().map(line)).join("\n")
    }

    fn session(&self) -> Connection {
        Connection::connect(&Address::parse(&self.postgres.url()).unwrap(), Mode::Sql).unwrap()
    }

    fn version(&self) -> u32 {
        self.session().server_version()
    }

    fn settings(&self, tables: &str) -> Settings {
        let tables = tables.split_terminator(',').map(str::to_owned).collect();
        Settings::new(Address::parse(&self.postgres.url()).unwrap(), tables)
    }

    fn start(&self, settings: Settings) -> Running {
        self.start_observed(settings, |_| {})
    }

    /// Starts a follower that calls `on_note` with each note, and waits for it.
    fn start_observed(
        &self,
        settings: Settings,
        on_note: impl Fn(&str) + Send + Sync + 'static,
    ) -> Running {
        let notes = Arc::new(Mutex::new(String::new()));
        let noted = notes.clone();
        let db = self.db.clone();
        let progress = Progress::new(move |_, note| {
            on_note(note);
            *noted.lock().unwrap() += &format!("{note}\n");
        });
        let shared = Arc::new((progress, AtomicBool::new(false)));
        let own = shared.clone();
        let thread =
            thread::spawn(move || blockdb_postgres::follow(&db, &settings, &own.0, &own.1));
        Running { shared, notes, thread: Some(thread) }
    }

    /// Starts a follower, and waits until it has stored everything.
    fn follow_with(&self, settings: Settings) -> Running {
        let mut running = self.start(settings);
        running.reach(Phase::Following);
        self.catch_up(&mut running);
        running
    }

    fn follow(&self, tables: &str) -> Running {
        self.follow_with(self.settings(tables))
    }

    fn resync(&self, tables: &str) -> Running {
        self.follow_with(Settings { resync: true, ..self.settings(tables) })
    }

    /// The message with which a follower stops.
    fn refusal(&self, settings: Settings) -> String {
        self.start(settings).failure().detail().to_owned()
    }

    /// Runs statements, and waits until their changes are stored.
    fn change(&self, running: &mut Running, statements: &str) {
        self.sql(statements);
        self.catch_up(running);
    }

    fn catch_up(&self, running: &mut Running) {
        let end = lsn(&self.sql("SELECT pg_logical_emit_message(true, 'blockdb-mark', '')"));
        running.until(|_| {
            let is_current =
                |table: &Value| table["rows"] == "current" || table["membership"].is_null();
            self.document(JOURNAL, "position")["lsn"]
                .as_str()
                .is_some_and(|stored| lsn(stored) > end)
                && self.document(JOURNAL, "source")["tables"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .all(is_current)
        });
    }

    /// PostgreSQL's time.
    fn now(&self) -> Timestamp {
        Timestamp::from_micros(self.sql(NOW).parse().unwrap())
    }

    /// Waits until the history in a collection has all changes and migrations so far, and returns a time without a warning.
    fn cover(&self, running: &mut Running, collection: &str) -> Timestamp {
        loop {
            let now = self.now();
            self.sql("SELECT pg_logical_emit_message(true, 'blockdb-mark', 'look')");
            let warnings = || self.db.collection(collection).warnings_at(now).unwrap();
            running.until(|_| warnings().iter().all(|it| it.until.is_some()));
            if warnings().is_empty() {
                return now;
            }
        }
    }

    fn warning_codes(&self, collection: &str, time: Timestamp) -> Vec<String> {
        self.db
            .collection(collection)
            .warnings_at(time)
            .unwrap()
            .into_iter()
            .map(|it| it.code)
            .collect()
    }

    /// The newest document of a key, or null.
    fn document(&self, collection: &str, key: &str) -> Value {
        match self.db.collection(collection).get(key) {
            Err(error) if error.code() == blockdb::Code::CollectionNotFound => Value::Null,
            found => found.unwrap().map_or(Value::Null, |record| json(&record)),
        }
    }

    /// The newest document without `_change`.
    fn row(&self, collection: &str, key: &str) -> Value {
        let mut document = self.document(collection, key);
        document.as_object_mut().unwrap().remove("_change");
        document
    }

    /// Stores a revision that PostgreSQL does not have.
    fn falsify(&self, collection: &str, key: &str, document: Value) {
        let document = blockdb::Document::from_json(&document.to_string()).unwrap();
        // The engine takes a write with the position for one of the follower.
        wait::until("no follower has written in between", || {
            let mut writes = blockdb::OperationList::default();
            writes.put(collection, key, document.clone(), None);
            if (collection, key) != (JOURNAL, "position") {
                let position = self.db.collection(JOURNAL).get("position").unwrap().unwrap();
                writes.put(JOURNAL, "position", position.document, Some(position.revision));
            }
            self.db.run(&writes, Default::default()).is_ok()
        });
    }

    /// The operations of all revisions of a key.
    fn ops(&self, collection: &str, key: &str) -> String {
        let history = self.db.collection(collection).history(key).unwrap();
        let op = |record| json(record)["_change"]["op"].as_str().unwrap().to_owned();
        history.iter().map(op).collect::<Vec<_>>().join(" ")
    }

    fn revisions(&self, collection: &str) -> Vec<Value> {
        let records = self.db.collection(collection).changes(None, None).unwrap();
        records.map(|record| json(&record.unwrap())).collect()
    }

    fn events(&self, kind: &str) -> Vec<Value> {
        self.revisions(JOURNAL).into_iter().filter(|event| event["event"] == kind).collect()
    }

    /// The tables of the recorded gaps.
    fn gaps(&self) -> Vec<String> {
        self.events("gap").iter().map(|gap| gap["table"].as_str().unwrap().to_owned()).collect()
    }

    fn compare(&self) -> (Vec<String>, Comparison) {
        let mut found = Vec::new();
        let totals = blockdb_postgres::compare(
            &self.db,
            &self.settings(""),
            &Progress::new(|_, _| {}),
            |it| {
                let line =
                    format!("{:?} {} {} {}", it.kind, it.collection, it.key, it.columns.join(","));
                found.push(line.trim_end().to_owned());
                Ok(())
            },
        );
        (found, totals.unwrap())
    }

    #[track_caller]
    fn assert_equal(&self) {
        let (found, totals) = self.compare();
        assert_eq!((found, totals.pending), (Vec::new(), 0));
    }

    /// Waits until the session of a follower has ended.
    fn released(&self) {
        let busy = "SELECT count(*) FROM (SELECT FROM pg_locks WHERE locktype = 'advisory' \
                    UNION ALL SELECT FROM pg_replication_slots WHERE active) busy";
        wait::until("the follower has no session", || self.sql(busy) == "0");
    }
}

/// A follower on a thread. Dropping it stops it.
struct Running {
    shared: Arc<(Progress, AtomicBool)>,
    notes: Arc<Mutex<String>>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl Running {
    fn status(&self) -> Status {
        self.shared.0.status()
    }

    fn notes(&self) -> String {
        self.notes.lock().unwrap().clone()
    }

    /// Waits for a condition, and fails at once if the follower stops before it holds.
    #[track_caller]
    fn until(&mut self, mut holds: impl FnMut(&Status) -> bool) {
        wait::until_ok("the follower has reached the state", || {
            let status = self.status();
            if holds(&status) {
                return Ok(());
            }
            let found = format!("{status:?}\n{}", self.notes());
            assert!(status.state != Phase::Stopped, "{found}");
            Err(found)
        });
    }

    #[track_caller]
    fn reach(&mut self, phase: Phase) {
        self.until(|status| status.state == phase);
    }

    #[track_caller]
    fn failure(mut self) -> Error {
        self.reach(Phase::Stopped);
        self.thread.take().unwrap().join().unwrap().unwrap_err()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.shared.1.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take().filter(|_| !thread::panicking()) {
            thread.join().unwrap().unwrap();
        }
    }
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(text.contains(part), "{part:?} is not in: {text}"));
}

/// Runs the statements that a message advises.
fn obey(pair: &Pair, message: &str) {
    message.split('`').skip(1).step_by(2).for_each(|statement| drop(pair.sql(statement)));
}

fn json(record: &blockdb::Record) -> Value {
    serde_json::from_str(&record.document.to_json()).unwrap()
}

fn lsn(text: &str) -> u64 {
    let (high, low) = text.split_once('/').unwrap();
    u64::from_str_radix(high, 16).unwrap() << 32 | u64::from_str_radix(low, 16).unwrap()
}
