//! Several processes on one folder (`blockdb_server::shared`). The first test kills the process that serves the others, again
//! and again, while all of them write. Every acknowledged write must exist exactly once, and a feed must deliver each record
//! exactly once.
//!
//! `BLOCKDB_PROCESSES`, `BLOCKDB_RECORDS` and `BLOCKDB_KILLS` set the numbers of that test: 4, 4,000 and 4, or 8, 100,000 and 10
//! with `BLOCKDB_FULL`. Acknowledgements arrive through pipes of the test process, so they survive a kill.

#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // This test uses real processes and clocks.

mod commands;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use blockdb::{
    Code, CollectionOptions, Db, Durability, LogBound, LogPosition, Options, VerifyOptions, doc,
};
use blockdb_test_support::wait;

/// What a process does: a word and two numbers.
const ROLE_VARIABLE: &str = "BLOCKDB_TEST_ROLE";
const FOLDER_VARIABLE: &str = "BLOCKDB_TEST_FOLDER";
/// Begins the lines in which a process reports its progress. The others are those of the test program.
const PROGRESS_PREFIX: char = '@';
/// The number of records that a writer inserts before it needs a [`grant_permits`].
const INITIAL_PERMITS: u64 = 16;

fn env_u64(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

fn open_shared(folder: &Path) -> Db {
    blockdb_server::shared(Options::new()).unwrap().open(folder).unwrap()
}

fn report_progress(number: u64) {
    println!("{PROGRESS_PREFIX}{number}");
    std::io::stdout().flush().unwrap();
}

fn u64_field(record: &blockdb::Record, name: &str) -> u64 {
    record.document.get(name).unwrap().unwrap().as_i64().unwrap() as u64
}

/// The program of the other processes. As a test it does nothing.
#[test]
fn another_process() {
    let (Some(role), Some(folder)) =
        (std::env::var(ROLE_VARIABLE).ok(), std::env::var_os(FOLDER_VARIABLE))
    else {
        return;
    };
    let mut words = role.split(' ');
    let action = words.next().unwrap();
    let mut next_number = || words.next().unwrap().parse::<u64>().unwrap();
    let db = open_shared(folder.as_ref());
    match action {
        "write" => run_writer(&db, next_number(), next_number()),
        "watch" => run_watcher(&db, next_number()),
        _ => panic!("no role {role}"),
    }
}

/// Inserts `count` records. Every sixteenth one is counted in the same transaction.
///
/// While its standard input is open, the writer waits for permits, and does not end. So the test decides what happens
/// before the last write, however slowly it runs.
fn run_writer(db: &Db, writer_number: u64, count: u64) {
    let events = db.collection("events");
    let mut permits = std::io::stdin().lines();
    for n in 0..count {
        if n >= INITIAL_PERMITS {
            permits.next().transpose().unwrap();
        }
        let document = doc! { "writer": writer_number as i64, "n": n as i64 };
        if n % 16 > 0 {
            events.insert(document).unwrap();
        } else {
            let transaction_result = db.transaction(|tx| {
                let counters = tx.collection("counters");
                let counter_record = counters.get_for_update("counted")?;
                let count = counter_record.map_or(0, |record| u64_field(&record, "n"));
                counters.put("counted", doc! { "n": count as i64 + 1 }, None)?;
                tx.collection("events").insert(document.clone())
            });
            transaction_result.unwrap();
        }
        report_progress(n + 1);
    }
    permits.for_each(drop);
}

/// Lets a writer insert `count` more records.
fn grant_permits(writer: &mut Child, count: usize) {
    if let Some(input) = &mut writer.stdin {
        // The write fails if the writer was killed.
        let _ = input.write_all("\n".repeat(count).as_bytes());
    }
}

/// Lets a writer insert all its records, and end.
fn release_writer(writer: &mut Child) {
    drop(writer.stdin.take());
}

/// Reports the sequence number of each record after `after_seq`.
fn run_watcher(db: &Db, after_seq: u64) {
    for event in db.collection("events").watch(Some(LogPosition::Seq(after_seq))).unwrap() {
        report_progress(event.unwrap().into_record().unwrap().seq);
    }
}

/// Starts another process. Its reports arrive with its number, and `None` after its end.
fn spawn_worker(
    folder: &Path,
    role: &str,
    worker_number: u64,
    reports: &Sender<(u64, Option<u64>)>,
) -> Child {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["processes::another_process", "--exact", "--nocapture"])
        .env(ROLE_VARIABLE, role)
        .env(FOLDER_VARIABLE, folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let reports = reports.clone();
    std::thread::spawn(move || {
        for line in lines.map_while(std::io::Result::ok) {
            if let Some((_, report)) = line.split_once(PROGRESS_PREFIX) {
                let _ = reports.send((worker_number, Some(report.parse().unwrap())));
            }
        }
        let _ = reports.send((worker_number, None));
    });
    child
}

/// The process that has the folder open.
fn owner_pid(folder: &Path) -> Option<u32> {
    let text = std::fs::read_to_string(folder.join("LOCK")).ok()?;
    text.strip_prefix("process ")?.split(' ').next()?.parse().ok()
}

/// A process that writes.
struct Writer {
    process: Child,
    /// The number of records that it has to insert.
    target_count: u64,
    acknowledged_count: u64,
    is_killed: bool,
}

/// Kills the owner `kills` times while `processes` processes insert `records` records. Returns the writers, and the sequence
/// numbers of all records, as a feed has delivered them.
fn kill_owners(
    folder: &Path,
    [processes, records, kills]: [u64; 3],
) -> (BTreeMap<u64, Writer>, Vec<u64>) {
    let (sender, reports): (_, Receiver<(u64, Option<u64>)>) = channel();
    let mut writers = BTreeMap::new();
    let spawn_writer = |number: u64, count: u64| {
        let process = spawn_worker(folder, &format!("write {number} {count}"), number, &sender);
        Writer { process, target_count: count, acknowledged_count: 0, is_killed: false }
    };
    for number in 1..=processes {
        writers.insert(number, spawn_writer(number, records / processes));
    }
    // The feed has the number 0.
    let mut watcher = spawn_worker(folder, "watch 0 0", 0, &sender);
    let mut delivered_seqs = Vec::new();
    let mut running_writers = processes;
    let mut total_acknowledged_count = 0;
    let mut kill_count = 0;
    let mut last_killed_pid = None;
    let mut final_count = None;
    let mut is_watcher_killed = false;
    loop {
        let (number, report) = reports.recv_timeout(wait::TIMEOUT).expect("it goes on");
        match (number, report) {
            (0, Some(seq)) => delivered_seqs.push(seq),
            (0, None) => {
                // It was the owner. The next one continues.
                assert!(std::mem::take(&mut is_watcher_killed), "the feed failed");
                watcher.wait().unwrap();
                let last = delivered_seqs.last().copied().unwrap_or(0);
                watcher = spawn_worker(folder, &format!("watch {last} 0"), 0, &sender);
            }
            (_, Some(count)) => {
                let writer = writers.get_mut(&number).unwrap();
                total_acknowledged_count += count - writer.acknowledged_count;
                writer.acknowledged_count = count;
                grant_permits(&mut writer.process, 1);
            }
            (_, None) => {
                let writer = writers.get_mut(&number).unwrap();
                let exit_status = writer.process.wait().unwrap();
                assert_eq!(
                    exit_status.success(),
                    !writer.is_killed,
                    "writer {number}: {exit_status}"
                );
                let remaining_count = writer.target_count - writer.acknowledged_count;
                if writer.is_killed && remaining_count > 0 {
                    let next_writer_number = writers.len() as u64 + 1;
                    writers.insert(
                        next_writer_number,
                        spawn_writer(next_writer_number, remaining_count),
                    );
                } else {
                    running_writers -= 1
                }
            }
        }
        if kill_count < kills
            && total_acknowledged_count > (kill_count + 1) * records / (kills + 1)
            && let Some(owner) = owner_pid(folder).filter(|owner| last_killed_pid != Some(*owner))
        {
            let writer = writers.values_mut().find(|writer| writer.process.id() == owner);
            let process = match writer {
                Some(writer) => {
                    writer.is_killed = true;
                    &mut writer.process
                }
                None => {
                    is_watcher_killed = true;
                    &mut watcher
                }
            };
            assert_eq!(process.id(), owner);
            process.kill().unwrap();
            kill_count += 1;
            last_killed_pid = Some(owner);
        }
        if kill_count == kills {
            writers.values_mut().for_each(|writer| release_writer(&mut writer.process));
        }
        if running_writers == 0 && final_count.is_none() {
            final_count = Some(open_shared(folder).collection("events").count().unwrap());
        }
        if final_count.is_some_and(|count| delivered_seqs.len() as u64 >= count) {
            break;
        }
    }
    watcher.kill().unwrap();
    watcher.wait().unwrap();
    assert_eq!(kill_count, kills);
    (writers, delivered_seqs)
}

#[test]
fn processes_lose_nothing_and_do_nothing_twice_when_their_owner_is_killed() {
    let is_full_run = std::env::var_os("BLOCKDB_FULL").is_some();
    let [processes, records, kills] = if is_full_run { [8, 100_000, 10] } else { [4, 4_000, 4] };
    let run_parameters = [
        env_u64("BLOCKDB_PROCESSES", processes),
        env_u64("BLOCKDB_RECORDS", records),
        env_u64("BLOCKDB_KILLS", kills),
    ];
    let temp_dir = tempfile::tempdir().unwrap();
    let folder = temp_dir.path().join("data");
    let db = open_shared(&folder);
    db.create_collection("events", CollectionOptions::new()).unwrap();
    db.create_collection("counters", CollectionOptions::new().revisions(true)).unwrap();
    db.close().unwrap();
    let start_time = Instant::now();
    let (writers, delivered_seqs) = kill_owners(&folder, run_parameters);

    let db = Db::open(&folder).unwrap();
    let mut numbers_by_writer = BTreeMap::<u64, Vec<u64>>::new();
    let mut seqs = Vec::new();
    let mut expected_counter = 0;
    for record in db.collection("events").revisions(LogBound::Open, None).unwrap() {
        let record = record.unwrap();
        let n = u64_field(&record, "n");
        numbers_by_writer.entry(u64_field(&record, "writer")).or_default().push(n);
        expected_counter += u64::from(n.is_multiple_of(16));
        seqs.push(record.seq);
    }
    for (number, writer) in &writers {
        let stored_numbers = numbers_by_writer.remove(number).unwrap_or_default();
        // The last write of a killed process was not acknowledged, so it may exist or not.
        let max_count = writer.acknowledged_count + u64::from(writer.is_killed);
        assert!(
            (writer.acknowledged_count..=max_count).contains(&(stored_numbers.len() as u64)),
            "writer {number}"
        );
        assert_eq!(
            stored_numbers,
            (0..stored_numbers.len() as u64).collect::<Vec<_>>(),
            "writer {number}"
        );
    }
    assert_eq!(delivered_seqs, seqs, "the feed missed something or delivered it twice");
    let counter = db.collection("counters").get("counted").unwrap().unwrap();
    assert_eq!(
        u64_field(&counter, "n"),
        expected_counter,
        "a transaction was applied partially or twice"
    );
    assert!(db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap().is_clean());
    let [processes, _, kills] = run_parameters;
    println!(
        "{processes} processes, {} records, {kills} kills: {:?}",
        seqs.len(),
        start_time.elapsed()
    );
}

#[test]
fn an_owner_that_closes_the_database_hands_over_at_once() {
    let temp_dir = tempfile::tempdir().unwrap();
    let folder = temp_dir.path().join("data");
    let db = open_shared(&folder);
    let events = db.create_collection("events", CollectionOptions::new()).unwrap();
    db.create_collection("counters", CollectionOptions::new().revisions(true)).unwrap();
    let (sender, reports) = channel();
    let mut writer = spawn_worker(&folder, "write 1 2000", 1, &sender);
    let next_progress = || reports.recv_timeout(wait::TIMEOUT).unwrap().1;
    grant_permits(&mut writer, 500);
    while next_progress() != Some(20) {}
    // A database that is in use is not closed by another handle.
    open_shared(&folder).close().unwrap();
    assert!(events.count().unwrap() >= 20);
    db.close().unwrap();
    // The writer takes the folder over with its next call.
    grant_permits(&mut writer, 500);
    wait::until("the writer is the owner", || owner_pid(&folder) == Some(writer.id()));

    // This process is a local client now, and becomes the owner again when the other one has ended.
    let db = open_shared(&folder);
    assert!(!db.is_embedded());
    let events = db.collection("events");
    let tx = db.begin(Default::default()).unwrap();
    tx.collection("events").insert(doc! { "writer": 2, "n": 0 }).unwrap();
    release_writer(&mut writer);
    while next_progress().is_some() {}
    assert!(writer.wait().unwrap().success());
    assert_eq!(events.count().unwrap(), 2000);
    assert_eq!(owner_pid(&folder), Some(std::process::id()));
    assert_eq!(tx.commit().unwrap_err().code(), Code::Conflict);
    assert_eq!(events.count().unwrap(), 2000);
    db.close().unwrap();
    assert_eq!(events.count().unwrap_err().code(), Code::Closed);
    assert_eq!(std::fs::read(folder.join("LOCK")).unwrap(), b"");
    assert!(!folder.join("SOCKET").exists());
}

/// Another process that has a folder open. Dropping this kills it.
struct OwnerProcess(Child);

impl Drop for OwnerProcess {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// Starts a process that becomes the owner of a new database in `folder`.
fn start_owner(folder: &Path) -> OwnerProcess {
    let db = open_shared(folder);
    db.create_collection("events", CollectionOptions::new().revisions(true)).unwrap();
    db.close().unwrap();
    let process = OwnerProcess(spawn_worker(folder, "watch 0 0", 0, &channel().0));
    wait::until("the process is the owner", || owner_pid(folder) == Some(process.0.id()));
    process
}

#[test]
fn a_process_does_not_create_the_database_again_after_it_was_deleted() {
    let temp_dir = tempfile::tempdir().unwrap();
    let folder = temp_dir.path().join("data");
    let process = start_owner(&folder);
    let db = open_shared(&folder);
    assert_eq!(db.collection("events").count().unwrap(), 0);
    drop(process);
    std::fs::remove_dir_all(&folder).unwrap();
    assert_eq!(db.collection("events").count().unwrap_err().code(), Code::NotFound);
    assert!(!folder.exists());
}

#[test]
fn a_transaction_may_pause_for_as_long_as_with_an_embedded_database() {
    let temp_dir = tempfile::tempdir().unwrap();
    let folder = temp_dir.path().join("data");
    let _process = start_owner(&folder);
    let db = open_shared(&folder);
    let mut runs = 0;
    let result = db.transaction(|tx| {
        runs += 1;
        let events = tx.collection("events");
        events.get_for_update("a")?;
        // A server rolls a transaction back if its client sends nothing for ten seconds.
        wait::let_time_pass(Duration::from_secs(12));
        events.put("a", doc! { "n": 1 }, None)
    });
    result.unwrap();
    assert_eq!(runs, 1);
}

#[test]
fn other_options_than_those_of_the_open_database_are_refused_at_once() {
    let temp_dir = tempfile::tempdir().unwrap();
    let folder = temp_dir.path().join("data");
    let _db = open_shared(&folder);
    // A call that waits would never return.
    let other = Options::new().durability(Durability::None).wait_ms(u64::MAX);
    let refusal = blockdb_server::shared(other).unwrap().open(&folder).unwrap_err();
    assert_eq!(refusal.code(), Code::Locked);
    assert!(refusal.detail().contains("durability"), "{refusal}");
}

#[test]
fn commands_use_a_folder_that_processes_share_and_not_one_that_is_open_alone() {
    let temp_dir = tempfile::tempdir().unwrap();
    let folder = temp_dir.path().join("data");
    let insert = |wait_seconds: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_blockdb"));
        command.arg("--db").arg(&folder).args([
            "--wait",
            wait_seconds,
            "insert",
            "default",
            "{\"a\":1}",
        ]);
        command.output().unwrap()
    };
    let db = open_shared(&folder);
    db.collection("default").insert(doc! {}).unwrap();
    assert!(insert("120").status.success());
    assert_eq!(db.collection("default").count().unwrap(), 2);
    db.close().unwrap();

    let db = Db::open(&folder).unwrap();
    let refusal = insert("0");
    let stderr = String::from_utf8_lossy(&refusal.stderr);
    assert!(!refusal.status.success() && stderr.contains("option `shared`"), "{stderr}");
    // Another handle of the same process lets others in.
    let shared = open_shared(&folder);
    assert!(insert("120").status.success());
    assert_eq!(shared.collection("default").count().unwrap(), 3);
    db.close().unwrap();
}

#[test]
fn a_person_is_erased_by_commands_while_processes_share_the_folder() {
    let temp_dir = tempfile::tempdir().unwrap();
    let run = |line: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_blockdb"));
        command.current_dir(temp_dir.path()).args(["--db", "data"]);
        let output = command.args(line.split(' ')).output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let run_ok = |line: &str| {
        // This process never releases the folder, so the long wait only allows for slow responses.
        let (is_success, message) = run(&format!("--wait 120 {line}"));
        assert!(is_success, "{line}: {message}");
    };
    let db = open_shared(&temp_dir.path().join("data"));
    let users = db.create_collection("users", CollectionOptions::new()).unwrap();
    for name in ["ada", "bo"] {
        users.insert((name, doc! { "name": name })).unwrap();
    }
    let schema = r#"{"properties":{"name":{"x-subject":true}}}"#;
    std::fs::write(temp_dir.path().join("schema.json"), schema).unwrap();
    run_ok("schema set users schema.json");
    run_ok("index create users by_name name");
    run_ok("configure users retain_max_days=90");
    run_ok("hold set users case-7");
    assert!(run("--wait 120 erase users bo --reason first --yes").1.contains("retained"));
    run_ok("hold release users case-7");
    run_ok("erase users bo --all-revisions --reason first --yes");
    run_ok("erase --subject ada --reason second --yes");
    for name in ["ada", "bo"] {
        assert_eq!(users.get(name).unwrap_err().code(), Code::Erased);
    }
    // The path is relative to the folder of the command.
    run_ok("backup copy");
    assert!(temp_dir.path().join("copy/collections").exists());
    run_ok("seal users");
    run_ok("drop users --purge --yes");
    for line in ["--wait 0 encrypt", "--wait 0 key rotate"] {
        assert!(run(line).1.contains("needs the folder alone"), "{line}");
    }
}
