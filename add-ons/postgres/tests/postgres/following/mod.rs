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
mod identities;
mod oracle;
mod owning;
mod protections;
mod reading;
mod resuming;
mod schemas;
mod seeded;
mod unknown;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use blockdb::{Db, Error, Result, Timestamp};
use blockdb_postgres::client::{Address, Connection, ConnectionMode};
use blockdb_postgres::{Comparison, FollowerPhase, FollowerProgress, FollowerStatus, Settings};
use blockdb_test_support::postgres::PostgresServer;
use blockdb_test_support::wait;
use serde_json::Value;

const SLOT_NAME: &str = "blockdb_postgres";
/// The collection in which the follower keeps its position, its tables and events such as gaps.
const JOURNAL_NAME: &str = "postgres.blockdb_postgres";
const NOW_US_SQL: &str = "SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::int8";
/// A text that PostgreSQL stores outside of its row, because it is large and hard to compress.
const LARGE_TEXT_SQL: &str = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 400) n)";

/// A PostgreSQL and a BlockDB.
struct FollowFixture {
    postgres: PostgresServer,
    db: Db,
    folder: tempfile::TempDir,
    /// If present, statements run in these sessions instead of `psql`, by the process id of their server. Those
    /// of one call are then one transaction.
    sql_sessions: Option<Mutex<HashMap<u32, Connection>>>,
}

impl FollowFixture {
    fn with_schema(schema: &str) -> FollowFixture {
        let postgres = PostgresServer::start();
        let folder = tempfile::tempdir().unwrap();
        postgres.psql(schema);
        FollowFixture {
            postgres,
            db: Db::open(folder.path().join("db")).unwrap(),
            folder,
            sql_sessions: None,
        }
    }

    fn run_sql(&self, statements: &str) -> String {
        self.run_sql_on(&self.postgres, statements)
    }

    fn run_sql_on(&self, server: &PostgresServer, statements: &str) -> String {
        let Some(sessions) = &self.sql_sessions else { return server.psql(statements) };
        let mut sessions = sessions.lock().unwrap();
        let session = sessions.entry(server.process_id()).or_insert_with(|| {
            let mut session =
                Connection::connect(&Address::parse(&server.url()).unwrap(), ConnectionMode::Sql)
                    .unwrap();
            session.query("SET search_path = public").unwrap();
            session
        });
        let line = |row: Vec<Option<String>>| {
            Vec::from_iter(row.into_iter().map(Option::unwrap_or_default)).join("|")
        };
        Vec::from_iter(session.query(statements).unwrap().into_iter().map(line)).join("\n")
    }

    fn connect(&self) -> Connection {
        Connection::connect(&Address::parse(&self.postgres.url()).unwrap(), ConnectionMode::Sql)
            .unwrap()
    }

    fn server_version(&self) -> u32 {
        self.connect().server_version()
    }

    fn settings(&self, tables: &str) -> Settings {
        let tables = tables.split_terminator(',').map(str::to_owned).collect();
        Settings::new(Address::parse(&self.postgres.url()).unwrap(), tables)
    }

    fn start_follower(&self, settings: Settings) -> FollowerHandle {
        self.start_follower_with_note_callback(settings, |_| {})
    }

    /// Starts a follower that calls `on_note` with each note, and waits for it.
    fn start_follower_with_note_callback(
        &self,
        settings: Settings,
        on_note: impl Fn(&str) + Send + Sync + 'static,
    ) -> FollowerHandle {
        let notes = Arc::new(Mutex::new(String::new()));
        let notes_for_callback = notes.clone();
        let db = self.db.clone();
        let progress = FollowerProgress::new(move |_, note| {
            on_note(note);
            *notes_for_callback.lock().unwrap() += &format!("{note}\n");
        });
        let shared = Arc::new((progress, AtomicBool::new(false)));
        let thread_shared = shared.clone();
        let thread = thread::spawn(move || {
            blockdb_postgres::follow(&db, &settings, &thread_shared.0, &thread_shared.1)
        });
        FollowerHandle { progress_and_stop_flag: shared, notes, thread: Some(thread) }
    }

    /// Starts a follower, and waits until it has stored everything.
    fn follow_and_catch_up_with(&self, settings: Settings) -> FollowerHandle {
        let mut follower = self.start_follower(settings);
        follower.wait_for_phase(FollowerPhase::Following);
        self.catch_up(&mut follower);
        follower
    }

    fn start_following(&self, tables: &str) -> FollowerHandle {
        self.follow_and_catch_up_with(self.settings(tables))
    }

    fn follow_with_resync(&self, tables: &str) -> FollowerHandle {
        self.follow_and_catch_up_with(Settings { resync: true, ..self.settings(tables) })
    }

    /// The message with which a follower stops.
    fn follow_error_message(&self, settings: Settings) -> String {
        self.start_follower(settings).wait_for_error().detail().to_owned()
    }

    /// Runs statements, and waits until their changes are stored.
    fn run_sql_and_catch_up(&self, follower: &mut FollowerHandle, statements: &str) {
        self.run_sql(statements);
        self.catch_up(follower);
    }

    fn catch_up(&self, follower: &mut FollowerHandle) {
        let end =
            parse_lsn(&self.run_sql("SELECT pg_logical_emit_message(true, 'blockdb-mark', '')"));
        follower.wait_until(|_| {
            let is_current =
                |table: &Value| table["rows"] == "current" || table["membership"].is_null();
            self.newest_document_or_null(JOURNAL_NAME, "position")["lsn"]
                .as_str()
                .is_some_and(|stored| parse_lsn(stored) > end)
                && self.newest_document_or_null(JOURNAL_NAME, "source")["tables"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .all(is_current)
        });
    }

    /// PostgreSQL's time.
    fn postgres_now(&self) -> Timestamp {
        Timestamp::from_micros(self.run_sql(NOW_US_SQL).parse().unwrap())
    }

    /// Waits until the history in a collection has all changes and migrations so far, and returns a time without
    /// a warning. The message `look` asks the follower for a check of the catalog.
    fn wait_until_history_is_complete(
        &self,
        follower: &mut FollowerHandle,
        collection: &str,
    ) -> Timestamp {
        loop {
            let now = self.postgres_now();
            self.run_sql("SELECT pg_logical_emit_message(true, 'blockdb-mark', 'look')");
            let warnings = || self.db.collection(collection).warnings_at(now).unwrap();
            // A warning without `until` is about a period that has not ended yet.
            follower.wait_until(|_| warnings().iter().all(|it| it.until.is_some()));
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
    fn newest_document_or_null(&self, collection: &str, key: &str) -> Value {
        match self.db.collection(collection).get(key) {
            Err(error) if error.code() == blockdb::Code::CollectionNotFound => Value::Null,
            found => found.unwrap().map_or(Value::Null, |record| document_json(&record)),
        }
    }

    /// The newest document without `_change`.
    fn newest_row(&self, collection: &str, key: &str) -> Value {
        let mut document = self.newest_document_or_null(collection, key);
        document.as_object_mut().unwrap().remove("_change");
        document
    }

    /// Stores a revision that PostgreSQL does not have.
    fn put_forged_revision(&self, collection: &str, key: &str, document: Value) {
        let document = blockdb::Document::from_json(&document.to_string()).unwrap();
        // The engine takes a write with the position for one of the follower.
        wait::until("no follower has written in between", || {
            let mut writes = blockdb::OperationList::default();
            writes.put(collection, key, document.clone(), None);
            if (collection, key) != (JOURNAL_NAME, "position") {
                let position = self.db.collection(JOURNAL_NAME).get("position").unwrap().unwrap();
                writes.put(JOURNAL_NAME, "position", position.document, Some(position.revision));
            }
            self.db.run(&writes, Default::default()).is_ok()
        });
    }

    /// The operations of all revisions of a key.
    fn revision_operations(&self, collection: &str, key: &str) -> String {
        let history = self.db.collection(collection).history(key).unwrap();
        let op = |record| document_json(record)["_change"]["op"].as_str().unwrap().to_owned();
        history.iter().map(op).collect::<Vec<_>>().join(" ")
    }

    fn revisions(&self, collection: &str) -> Vec<Value> {
        let records = self.db.collection(collection).revisions(None, None).unwrap();
        records.map(|record| document_json(&record.unwrap())).collect()
    }

    fn follower_journal_events(&self, kind: &str) -> Vec<Value> {
        self.revisions(JOURNAL_NAME).into_iter().filter(|event| event["event"] == kind).collect()
    }

    /// The tables of the recorded gaps.
    fn tables_with_missed_changes(&self) -> Vec<String> {
        self.follower_journal_events("gap")
            .iter()
            .map(|gap| gap["table"].as_str().unwrap().to_owned())
            .collect()
    }

    fn compare_with_source(&self) -> (Vec<String>, Comparison) {
        let mut differences = Vec::new();
        let totals = blockdb_postgres::compare(
            &self.db,
            &self.settings(""),
            &FollowerProgress::new(|_, _| {}),
            |it| {
                let line =
                    format!("{:?} {} {} {}", it.kind, it.collection, it.key, it.columns.join(","));
                differences.push(line.trim_end().to_owned());
                Ok(())
            },
        );
        (differences, totals.unwrap())
    }

    #[track_caller]
    fn assert_no_differences(&self) {
        let (differences, totals) = self.compare_with_source();
        assert_eq!((differences, totals.pending_rows), (Vec::new(), 0));
    }

    /// Waits until the session of a follower has ended.
    fn wait_for_slot_release(&self) {
        let busy_count_sql = "SELECT count(*) FROM (SELECT FROM pg_locks WHERE locktype = 'advisory' \
                    UNION ALL SELECT FROM pg_replication_slots WHERE active) busy";
        wait::until("the follower has no session", || self.run_sql(busy_count_sql) == "0");
    }
}

/// A follower on a thread. Dropping it stops it.
struct FollowerHandle {
    progress_and_stop_flag: Arc<(FollowerProgress, AtomicBool)>,
    notes: Arc<Mutex<String>>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl FollowerHandle {
    fn status(&self) -> FollowerStatus {
        self.progress_and_stop_flag.0.status()
    }

    fn logged_notes(&self) -> String {
        self.notes.lock().unwrap().clone()
    }

    /// Waits for a condition, and fails at once if the follower stops before it holds.
    #[track_caller]
    fn wait_until(&mut self, mut condition: impl FnMut(&FollowerStatus) -> bool) {
        wait::until_ok("the follower has reached the state", || {
            let status = self.status();
            if condition(&status) {
                return Ok(());
            }
            let report = format!("{status:?}\n{}", self.logged_notes());
            assert!(status.state != FollowerPhase::Stopped, "{report}");
            Err(report)
        });
    }

    #[track_caller]
    fn wait_for_phase(&mut self, phase: FollowerPhase) {
        self.wait_until(|status| status.state == phase);
    }

    #[track_caller]
    fn wait_for_error(mut self) -> Error {
        self.wait_for_phase(FollowerPhase::Stopped);
        self.thread.take().unwrap().join().unwrap().unwrap_err()
    }
}

impl Drop for FollowerHandle {
    fn drop(&mut self) {
        self.progress_and_stop_flag.1.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take().filter(|_| !thread::panicking()) {
            thread.join().unwrap().unwrap();
        }
    }
}

#[track_caller]
fn assert_contains_all(text: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(text.contains(part), "{part:?} is not in: {text}"));
}

/// Runs the statements that a message advises.
fn run_advised_statements(fixture: &FollowFixture, message: &str) {
    message.split('`').skip(1).step_by(2).for_each(|statement| drop(fixture.run_sql(statement)));
}

fn document_json(record: &blockdb::Record) -> Value {
    serde_json::from_str(&record.document.to_json()).unwrap()
}

fn parse_lsn(text: &str) -> u64 {
    let (high, low) = text.split_once('/').unwrap();
    u64::from_str_radix(high, 16).unwrap() << 32 | u64::from_str_radix(low, 16).unwrap()
}
