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

const BATCH_SIZE: u64 = 20;
const WRITER_COUNT: usize = 2;

fn env_u64(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

fn input_line(writer: usize, number: u64) -> String {
    format!("{{\"id\":\"w{writer}-{number:08}\",\"n\":{number},\"text\":\"some text to store\"}}\n")
}

/// An importing process. The thread `feeder` writes its input, and the thread `reader` collects its acknowledgements.
struct ImportProcess {
    child: Child,
    acks: mpsc::Receiver<u64>,
    feeder: std::thread::JoinHandle<()>,
    reader: std::thread::JoinHandle<()>,
    /// The acknowledged lines that [`ImportProcess::await_first_ack`] has seen.
    first_ack_line_count: u64,
}

fn spawn_import(
    binary: &Path,
    db: &Path,
    collection: &str,
    writer: usize,
    first_number: u64,
) -> ImportProcess {
    let mut child = Command::new(binary)
        .args(["--db", &db.to_string_lossy(), "--output", "json", "import", collection, "-"])
        .args(["--key-field", "id", "--batch", &BATCH_SIZE.to_string(), "--acks"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the command starts");
    let mut input = child.stdin.take().expect("piped");
    let feeder = std::thread::spawn(move || {
        // An import stores an incomplete batch if its input pauses, so each write is a whole batch.
        for first in (first_number..first_number + 2_000_000).step_by(BATCH_SIZE as usize) {
            let batch: String =
                (first..first + BATCH_SIZE).map(|number| input_line(writer, number)).collect();
            // The write fails after the process was killed.
            if input.write_all(batch.as_bytes()).is_err() {
                break;
            }
        }
    });
    let output = BufReader::new(child.stdout.take().expect("piped"));
    let (ack_sender, acks) = mpsc::channel();
    let reader = std::thread::spawn(move || {
        for text in output.lines().map_while(Result::ok) {
            if let Ok(acknowledged) = text.trim().parse::<u64>() {
                let _ = ack_sender.send(acknowledged);
            }
        }
    });
    ImportProcess { child, acks, feeder, reader, first_ack_line_count: 0 }
}

impl ImportProcess {
    /// Waits for the first acknowledgement.
    fn await_first_ack(&mut self) {
        self.first_ack_line_count = self.acks.recv_timeout(wait::TIMEOUT).unwrap_or_else(|_| {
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
        self.acks.try_iter().max().unwrap_or(0).max(self.first_ack_line_count)
    }
}

#[test]
fn nothing_acknowledged_is_lost_by_kill_9() {
    kill_imports();
}

#[test]
#[ignore = "a measurement"]
fn reopening_after_a_kill_takes_less_than_a_second() {
    let slowest_reopen = kill_imports();
    assert!(slowest_reopen < Duration::from_secs(1), "reopening took {slowest_reopen:?}");
}

/// Kills imports, and checks the database after each kill. Returns the longest time that reopening has taken.
fn kill_imports() -> Duration {
    let other_binary = std::env::var_os("BLOCKDB_COMMAND");
    let binary = other_binary.as_ref().map_or(Path::new(env!("CARGO_BIN_EXE_blockdb")), Path::new);
    let is_full = std::env::var_os("BLOCKDB_FULL").is_some();
    let kill_count_min = env_u64("BLOCKDB_KILLS", if is_full { 200 } else { 50 });
    let soak_seconds =
        std::env::var("BLOCKDB_SOAK_SECONDS").ok().and_then(|text| text.parse().ok());
    let seed = env_u64("BLOCKDB_SEED", 1);
    println!(
        "repeat: BLOCKDB_SEED={seed} BLOCKDB_KILLS={kill_count_min} cargo test -p blockdb-cli --test commands kill::"
    );
    let mut rng = SeededRng::new(seed);
    let folder = tempfile::tempdir().expect("a temporary folder");
    let start_time = Instant::now();
    let mut total_acked = 0;
    let mut slowest_reopen = Duration::ZERO;
    let mut kill_count = 0;
    while kill_count < kill_count_min
        || soak_seconds.is_some_and(|s| start_time.elapsed() < Duration::from_secs(s))
    {
        // Each database is used for ten kills.
        let db = folder.path().join(format!("db{}", kill_count / 10));
        let mut record_counts = [0; WRITER_COUNT];
        // The process may have been killed before it created the database.
        if db.join("shard/0/restart").exists() {
            record_counts = reopen_and_verify(&db, &[0; WRITER_COUNT], &mut slowest_reopen);
        }
        // Only one process can open the database for writing, so the writers take turns.
        let writer = (kill_count % WRITER_COUNT as u64) as usize;
        let mut process =
            spawn_import(binary, &db, &format!("c{writer}"), writer, record_counts[writer]);
        // Half of the kills of each writer come after an acknowledgement. The others can hit the start and the recovery,
        // except on Windows and in emulators, which need seconds to start a process.
        if kill_count % 4 < 2 || other_binary.is_some() || cfg!(windows) {
            process.await_first_ack();
        }
        // The moment of the kill is random.
        wait::let_time_pass(Duration::from_micros(5_000 + rng.next_below(120_000)));
        let acked = process.kill();
        total_acked += acked;
        if other_binary.is_some() {
            // The other command must recover the database itself.
            run_binary(binary, &db, &["seal", &format!("c{writer}")]);
            run_binary(binary, &db, &["verify"]);
        }
        if db.join("shard/0/restart").exists() {
            let mut min_counts = record_counts;
            min_counts[writer] += acked;
            reopen_and_verify(&db, &min_counts, &mut slowest_reopen);
        } else {
            assert_eq!(acked, 0, "records were acknowledged by a database that does not exist");
        }
        kill_count += 1;
    }
    println!(
        "{kill_count} kills, {total_acked} lines acknowledged, none lost; slowest reopening {slowest_reopen:?}"
    );
    assert!(total_acked > kill_count_min, "the processes were killed before they did anything");
    slowest_reopen
}

/// Reopens the database for writing and verifies it. Returns the number of records of each writer. There must be at
/// least `min_counts`, without gaps, and only complete batches.
fn reopen_and_verify(
    db: &Path,
    min_counts: &[u64; WRITER_COUNT],
    slowest_reopen: &mut Duration,
) -> [u64; WRITER_COUNT] {
    let start_time = Instant::now();
    let database = Options::new().create(false).open(db).expect("a killed database opens unaided");
    *slowest_reopen = (*slowest_reopen).max(start_time.elapsed());
    let mut record_counts = [0; WRITER_COUNT];
    for (writer, record_count) in record_counts.iter_mut().enumerate() {
        let collection = database.collection(&format!("c{writer}"));
        let Ok(changes) = collection.revisions(None, None) else { continue };
        for record in changes {
            let record = record.expect("a record can be read");
            assert_eq!(
                record.key,
                format!("w{writer}-{:08}", *record_count),
                "a hole or a stranger"
            );
            *record_count += 1;
        }
        assert_eq!(collection.count().expect("it can be counted"), *record_count);
        assert_eq!(*record_count % BATCH_SIZE, 0, "a batch is there by half");
        assert!(
            *record_count >= min_counts[writer],
            "acknowledged {}, found {record_count}",
            min_counts[writer]
        );
    }
    let report = database.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
    database.close().expect("it closes");
    record_counts
}

/// Starts an import into a new database, and kills it after the first acknowledgement.
fn import_and_kill(db: &Path) {
    let mut process = spawn_import(Path::new(env!("CARGO_BIN_EXE_blockdb")), db, "c0", 0, 0);
    process.await_first_ack();
    process.kill();
}

/// Changes the last byte that a killed process has written to its log.
fn damage_last_write(db: &Path) {
    let logs = std::fs::read_dir(db.join("log")).expect("there is a log");
    let logs = logs.map(|entry| entry.expect("it can be listed").path());
    let log =
        logs.filter(|path| path.extension().is_some_and(|extension| extension == "log")).max();
    let log = log.expect("there is a log");
    let mut bytes = std::fs::read(&log).expect("it can be read");
    let last_written_offset =
        bytes.iter().rposition(|byte| *byte != 0).expect("it holds something");
    bytes[last_written_offset] ^= 0x80;
    std::fs::write(&log, bytes).expect("it can be written");
}

/// Runs the command and returns its standard output and standard error.
fn run(db: &Path, arguments: &[&str]) -> (String, String) {
    run_binary(Path::new(env!("CARGO_BIN_EXE_blockdb")), db, arguments)
}

/// Like [`run`], but with the program at the given path.
fn run_binary(binary: &Path, db: &Path, arguments: &[&str]) -> (String, String) {
    let mut command = Command::new(binary);
    let output = command.arg("--db").arg(db).args(arguments).output().expect("the command starts");
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    (text(output.stdout), text(output.stderr))
}

#[test]
fn verify_hashes_what_count_sees_after_a_kill() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let db = folder.path().join("db");
    import_and_kill(&db);
    let count: u64 = run(&db, &["count", "c0"]).0.trim().parse().expect("a number");
    assert!(count >= BATCH_SIZE);
    let (report, _) = run(&db, &["--output", "json", "verify"]);
    let report: blockdb::VerifyReport = serde_json::from_str(&report).expect("a report");
    let collection_report =
        report.collections.iter().find(|each| each.name == "c0").expect("it is there");
    assert_eq!(collection_report.records, count);
}

#[test]
fn reading_and_writing_commands_report_a_damaged_last_write() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let db = folder.path().join("db");
    import_and_kill(&db);
    damage_last_write(&db);
    let expected_text = "the last write in the log does not match its checksum and was ";
    for (arguments, expected_action) in [
        (vec!["count", "c0"], Some("left out")),
        (vec!["insert", "c0", r#"{"id": "new"}"#], Some("cut off")),
        (vec!["count", "c0"], None),
    ] {
        let (_, notes) = run(&db, &arguments);
        let reported_action = notes.split_once(expected_text).map(|(_, rest)| rest);
        assert_eq!(reported_action.is_some(), expected_action.is_some(), "{arguments:?}: {notes}");
        assert!(
            reported_action.unwrap_or_default().starts_with(expected_action.unwrap_or_default()),
            "{notes}"
        );
    }
}

#[test]
fn a_server_logs_a_damaged_last_write() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let db = folder.path().join("db");
    import_and_kill(&db);
    damage_last_write(&db);
    let mut command = Command::new(env!("CARGO_BIN_EXE_blockdb"));
    command.arg("--db").arg(&db).args(["serve", "--listen", "127.0.0.1:0"]);
    let server = ServerProcess::from_command(command);
    let expected_text = "does not match its checksum and was cut off";
    assert!(server.startup_log.contains(expected_text), "{}", server.startup_log);
}
