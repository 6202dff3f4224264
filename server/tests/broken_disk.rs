//! Tests that the server stops after a storage failure. The test has a program of its own, because `run` installs the
//! global logger and panic hook.

use std::time::Duration;

use blockdb::{Code, Db, Error};
use blockdb_server::Sources;

#[test]
fn a_fatal_storage_failure_ends_the_process_with_status_1() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    let engine = db.clone();
    let sources = Sources { listen: Some("127.0.0.1:0".to_owned()), ..Sources::default() };
    let config = sources.load().unwrap();
    let server = std::thread::spawn(move || blockdb_server::run(db, &sources, config));
    #[allow(clippy::disallowed_methods, reason = "the server runs in real time")]
    std::thread::sleep(Duration::from_millis(300));
    assert!(!server.is_finished(), "the server ended by itself");
    // The status is 1 even for a corrupt file, because status 3 is reserved for commands that check files for
    // corruption.
    let cause = Error::new(Code::Corrupt, "a block is not what was written");
    engine.database().shard.env.poison(&cause);
    let error = server.join().unwrap().unwrap_err();
    assert_eq!(error.code().exit_status(), 1);
    assert!(error.detail().contains("a block is not what was written"), "{error}");
}
