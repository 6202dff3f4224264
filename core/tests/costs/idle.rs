//! An idle database uses no processor time, because no timer wakes its threads. This saves battery on phones.

#![cfg(target_os = "linux")]
#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // A test looks at threads itself.

use std::time::Duration;

use blockdb::{CollectionOptions, Db, doc};

/// How often the threads of this process that belong to a database have gone to sleep, and how many
/// there are.
fn sleeps() -> (u64, usize) {
    let (mut sleeps, mut threads) = (0, 0);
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
    let _alone = crate::alone();
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    let notes = db.create_collection("notes", CollectionOptions::new().revisions(true)).unwrap();
    for number in 0..100 {
        notes.insert((format!("n-{number}"), doc! { "n": number })).unwrap();
    }
    let mut news = notes.watch(None).unwrap();
    let stopper = news.stopper().unwrap();
    let listener = std::thread::Builder::new().name("blockdb-listener".to_owned());
    let listener = listener.spawn(move || news.next().is_none()).unwrap();
    // Wait until the inserted records are sealed, signed and flushed.
    let mut before = sleeps();
    let quiet = (0..60).any(|_| {
        std::thread::sleep(Duration::from_secs(2));
        let now = sleeps();
        std::mem::replace(&mut before, now) == now
    });
    assert!(quiet, "its threads woke every two seconds for two minutes");
    assert!(before.1 >= 4, "only {} threads were looked at", before.1);
    std::thread::sleep(Duration::from_secs(5));
    assert_eq!(sleeps(), before);
    stopper.stop();
    assert!(listener.join().unwrap());
}
