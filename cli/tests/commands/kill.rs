//! Kills the command with SIGKILL at random moments of an import, many times on the same database. Afterwards every
//! acknowledged record must exist, no batch may be stored partially, and the chain must verify.
//! Acknowledgements arrive through a pipe of the test process, so they survive the kill.
//!
//! `BLOCKDB_KILLS` sets the number of kills (default 50, or 200 with `BLOCKDB_FULL`), and `BLOCKDB_SEED` their moments.
//! With `BLOCKDB_SOAK_SECONDS` the test runs at least this long. `BLOCKDB_COMMAND` names another command, which may be one for
//! another system in an emulator.

#![allow(clippy::disallowed_methods)] // This test uses real processes, files and clocks.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{Options, VerifyOptions};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::wait;

const BATCH: u64 = 20;
const WRITERS: usize = 2;

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

fn line(writer: usize, number: u64) -> String {
    format!("{{\"id\":\"w{writer}-{number:08}\",\"n\":{number},\"text\":\"some text to store\"}}\n")
}

/// An importing process. The thread `feeder` writes its input, and the thread `reader` collects its acknowledgements.
struct Import {
    child: Child,
    acks: mpsc::Receiver<u64>,
    feeder: std::thread::JoinHandle<()>,
    reader: std::thread::JoinHandle<()>,
    /// The acknowledged lines that [`Import::begin`] has seen.
    begun: u64,
}

fn import(blockdb: &Path, db: &Path, collection: &str, writer: usize, from: u64) -> Import {
    let mut child = Command::new(blockdb)
        .args(["--db", &db.to_string_lossy(), "--output", "json", "import", collection, "-"])
        .args(["--key-field", "id", "--batch", &BATCH.to_string(), "--acks"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the command starts");
    let mut input = child.stdin.take().expect("piped");
    let feeder = std::thread::spawn(move || {
        // An import stores an incomplete batch if its input pauses, so each write is a whole batch.
        for first in (from..from + 2_000_000).step_by(BATCH as usize) {
            let batch: String = (first..first + BATCH).map(|number| line(writer, number)).collect();
            // The write fails after the process was killed.
            if input.write_all(batch.as_bytes()).is_err() {
                break;
            }
        }
    });
    let output = BufReader::new(child.stdout.take().expect("piped"));
    let (send, acks) = mpsc::channel();
    let reader = std::thread::spawn(move || {
        for text in output.lines().map_while(Result::ok) {
            if let Ok(acknowledged) = text.trim().parse::<u64>() {
                let _ = send.send(acknowledged);
            }
        }
    });
    Import { child, acks, feeder, reader, begun: 0 }
}

impl Import {
    /// Waits for the first acknowledgement.
    fn begin(&mut self) {
        self.begun = self.acks.recv_timeout(wait::TIMEOUT).unwrap_or_else(|_| {
            self.child.kill().expect("it can be killed");
            let status = self.child.wait().expect("it ends");
            let messages = std::io::read_to_string(self.child.stderr.take().expect("piped"));
            panic!("the import has acknowledged nothing ({status}): {messages:?}");
        });
    }

    /// Kills the process and returns the number of acknowledged lines.
    fn kill(mut self) -> u64 {
        self.child.kill().expect("it can be killed");
        self.child.wait().expect("it ends");
        self.feeder.join().expect("the feeder ends");
        self.reader.join().expect("the reader ends");
        self.acks.try_iter().max().unwrap_or(0).max(self.begun)
    }
}

#[test]
fn nothing_acknowledged_is_lost_by_kill_9() {
    kill_imports();
}

#[test]
#[ignore = "a measurement"]
fn reopening_after_a_kill_takes_less_than_a_second() {
    let slowest = kill_imports();
    assert!(slowest < Duration::from_secs(1), "reopening took {slowest:?}");
}

/// Kills imports, and checks the database after each kill. Returns the longest time that reopening has taken.
fn kill_imports() -> Duration {
    let other = std::env::var_os("BLOCKDB_COMMAND");
    let blockdb = other.as_ref().map_or(Path::new(env!("CARGO_BIN_EXE_blockdb")), Path::new);
    let is_full = std::env::var_os("BLOCKDB_FULL").is_some();
    let kills = variable("BLOCKDB_KILLS", if is_full { 200 } else { 50 });
    let seconds = std::env::var("BLOCKDB_SOAK_SECONDS").ok().and_then(|text| text.parse().ok());
    let seed = variable("BLOCKDB_SEED", 1);
    println!(
        "repeat: BLOCKDB_SEED={seed} BLOCKDB_KILLS={kills} cargo test -p blockdb-cli --test commands kill::"
    );
    let mut dice = SeededRng::new(seed);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let begun = Instant::now();
    let mut acknowledged = 0;
    let mut slowest = Duration::ZERO;
    let mut count = 0;
    while count < kills || seconds.is_some_and(|s| begun.elapsed() < Duration::from_secs(s)) {
        // Each database is used for ten kills.
        let db = folder.path().join(format!("db{}", count / 10));
        let mut from = [0; WRITERS];
        // The process may have been killed before it created the database.
        if db.join("shard/0/restart").exists() {
            from = check(&db, &[0; WRITERS], &mut slowest);
        }
        // Only one process can open the database for writing, so the writers take turns.
        let writer = (count % WRITERS as u64) as usize;
        let mut process = import(blockdb, &db, &format!("c{writer}"), writer, from[writer]);
        // Half of the kills of each writer come after an acknowledgement. The others can hit the start and the recovery,
        // except on Windows and in emulators, which need seconds to start a process.
        if count % 4 < 2 || other.is_some() || cfg!(windows) {
            process.begin();
        }
        // The moment of the kill is random.
        wait::let_time_pass(Duration::from_micros(5_000 + dice.below(120_000)));
        let acked = process.kill();
        acknowledged += acked;
        if other.is_some() {
            // The other command must recover the database itself.
            run_other(blockdb, &db, &["seal", &format!("c{writer}")]);
            run_other(blockdb, &db, &["verify"]);
        }
        if db.join("shard/0/restart").exists() {
            let mut least = from;
            least[writer] += acked;
            check(&db, &least, &mut slowest);
        } else {
            assert_eq!(acked, 0, "records were acknowledged by a database that does not exist");
        }
        count += 1;
    }
    println!(
        "{count} kills, {acknowledged} lines acknowledged, none lost; slowest reopening {slowest:?}"
    );
    assert!(acknowledged > kills, "the processes were killed before they did anything");
    slowest
}

/// Reopens the database for writing and verifies it. Returns the number of records of each writer. There must be at
/// least `least`, without gaps, and only complete batches.
fn check(db: &Path, least: &[u64; WRITERS], slowest: &mut Duration) -> [u64; WRITERS] {
    let begun = Instant::now();
    let opened = Options::new().create(false).open(db).expect("a killed database opens unaided");
    *slowest = (*slowest).max(begun.elapsed());
    let mut found = [0; WRITERS];
    for (writer, found) in found.iter_mut().enumerate() {
        let collection = opened.collection(&format!("c{writer}"));
        let Ok(changes) = collection.changes(None, None) else { continue };
        for record in changes {
            let record = record.expect("a record can be read");
            assert_eq!(record.key, format!("w{writer}-{:08}", *found), "a hole or a stranger");
            *found += 1;
        }
        assert_eq!(collection.count().expect("it can be counted"), *found);
        assert_eq!(*found % BATCH, 0, "a batch is there by half");
        assert!(*found >= least[writer], "acknowledged {}, found {found}", least[writer]);
    }
    let report = opened.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
    opened.close().expect("it closes");
    found
}

/// Starts an import into a new database, and kills it after the first acknowledgement.
fn killed_import(db: &Path) {
    let mut process = import(Path::new(env!("CARGO_BIN_EXE_blockdb")), db, "c0", 0, 0);
    process.begin();
    process.kill();
}

/// Changes the last byte that a killed process has written to its log.
fn damage_last_write(db: &Path) {
    let logs = std::fs::read_dir(db.join("log")).expect("there is a log");
    let logs = logs.map(|entry| entry.expect("it can be listed").path());
    let log = logs.filter(|path| path.extension().is_some_and(|end| end == "log")).max();
    let log = log.expect("there is a log");
    let mut bytes = std::fs::read(&log).expect("it can be read");
    let last = bytes.iter().rposition(|byte| *byte != 0).expect("it holds something");
    bytes[last] ^= 0x80;
    std::fs::write(&log, bytes).expect("it can be written");
}

/// Runs the command and returns its standard output and standard error.
fn run(db: &Path, arguments: &[&str]) -> (String, String) {
    run_other(Path::new(env!("CARGO_BIN_EXE_blockdb")), db, arguments)
}

/// Like [`run`], but with the command `blockdb`.
fn run_other(blockdb: &Path, db: &Path, arguments: &[&str]) -> (String, String) {
    let mut command = Command::new(blockdb);
    let output = command.arg("--db").arg(db).args(arguments).output().expect("the command starts");
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    (text(output.stdout), text(output.stderr))
}

#[test]
fn verify_hashes_what_count_sees_after_a_kill() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let db = folder.path().join("db");
    killed_import(&db);
    let count: u64 = run(&db, &["count", "c0"]).0.trim().parse().expect("a number");
    assert!(count >= BATCH);
    let (report, _) = run(&db, &["--output", "json", "verify"]);
    let report: blockdb::VerifyReport = serde_json::from_str(&report).expect("a report");
    let found = report.collections.iter().find(|each| each.name == "c0").expect("it is there");
    assert_eq!(found.records, count);
}

#[test]
fn reading_and_writing_commands_report_a_damaged_last_write() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let db = folder.path().join("db");
    killed_import(&db);
    damage_last_write(&db);
    let words = "the last write in the log does not match its checksum and was ";
    for (arguments, done) in [
        (vec!["count", "c0"], Some("left out")),
        (vec!["insert", "c0", r#"{"id": "new"}"#], Some("cut off")),
        (vec!["count", "c0"], None),
    ] {
        let (_, notes) = run(&db, &arguments);
        let found = notes.split_once(words).map(|(_, rest)| rest);
        assert_eq!(found.is_some(), done.is_some(), "{arguments:?}: {notes}");
        assert!(found.unwrap_or_default().starts_with(done.unwrap_or_default()), "{notes}");
    }
}

#[test]
fn a_server_logs_a_damaged_last_write() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let db = folder.path().join("db");
    killed_import(&db);
    damage_last_write(&db);
    let mut command = Command::new(env!("CARGO_BIN_EXE_blockdb"));
    command.arg("--db").arg(&db).args(["serve", "--listen", "127.0.0.1:0"]);
    let server = ServerProcess::from_command(command);
    let words = "does not match its checksum and was cut off";
    assert!(server.startup_log.contains(words), "{}", server.startup_log);
}
