//! An idle database uses no processor time, because no timer wakes its threads. This saves battery on phones.

#![cfg(target_os = "linux")]
#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // A test looks at threads itself.

use std::time::{Duration, Instant};

use blockdb::{CollectionOptions, Db, doc};
use blockdb_test_support::wait;

/// How long no thread may wake. The timers that end pending work are much shorter.
const QUIET_PERIOD: Duration = Duration::from_secs(7);

/// How often the threads of this process that belong to a database have gone to sleep, and how many
/// there are.
fn sleep_and_thread_counts() -> (u64, usize) {
    let mut sleeps = 0;
    let mut threads = 0;
    for task in std::fs::read_dir("/proc/self/task").unwrap() {
        let status = std::fs::read_to_string(task.unwrap().path().join("status")).unwrap();
        let field = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
            line.trim().to_owned()
        };
        if field("Name:").starts_with("blockdb-") {
            sleeps += field("voluntary_ctxt_switches:").parse::<u64>().unwrap();
            threads += 1;
        }
    }
    (sleeps, threads)
}

#[test]
fn no_thread_wakes_while_nothing_is_pending() {
    let _guard = crate::run_exclusively();
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    let notes = db.create_collection("notes", CollectionOptions::new().revisions(true)).unwrap();
    for number in 0..100 {
        notes.insert((format!("n-{number}"), doc! { "n": number })).unwrap();
    }
    let mut watch = notes.watch(None).unwrap();
    let stopper = watch.stopper().unwrap();
    let listener = std::thread::Builder::new().name("blockdb-listener".to_owned());
    let listener = listener.spawn(move || watch.next().is_none()).unwrap();
    // The threads wake until the inserted records are sealed, signed and flushed.
    let mut previous_counts = sleep_and_thread_counts();
    let mut quiet_since = Instant::now();
    wait::until("no thread wakes for seven seconds", || {
        let is_long_enough = quiet_since.elapsed() >= QUIET_PERIOD;
        let current_counts = sleep_and_thread_counts();
        if current_counts != previous_counts {
            previous_counts = current_counts;
            quiet_since = Instant::now();
            return false;
        }
        is_long_enough
    });
    assert!(previous_counts.1 >= 4, "only {} threads were looked at", previous_counts.1);
    stopper.stop();
    assert!(listener.join().unwrap());
}
