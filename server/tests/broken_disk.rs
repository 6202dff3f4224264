//! Tests that the server stops after a storage failure. The test has a program of its own, because `run` installs the
//! global logger and panic hook.

use std::io::{Read, Write};
use std::net::TcpStream;

use blockdb::{Code, Db, Error};
use blockdb_server::ConfigSources;
use blockdb_test_support::{ports, wait};

#[test]
fn a_fatal_storage_failure_ends_the_process_with_status_1() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    let db_handle = db.clone();
    let address = ports::reserve_address();
    let sources = ConfigSources { listen: Some(address.clone()), ..ConfigSources::default() };
    let config = sources.load().unwrap();
    let server = std::thread::spawn(move || {
        blockdb_server::run(db, blockdb::Options::new(), &sources, config)
    });
    let mut stream = wait::until_ok("the server listens", || TcpStream::connect(&address));
    write!(stream, "GET /health/live HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert!(!server.is_finished(), "the server ended by itself");
    // The status is 1 even for a corrupt file, because status 3 is reserved for commands that check files for
    // corruption.
    let cause = Error::new(Code::Corrupt, "a block is not what was written");
    // Poisoning makes the engine refuse all further writes, as after a fault of the disk.
    db_handle.database().shard.env.poison(&cause);
    let error = server.join().unwrap().unwrap_err();
    assert_eq!(error.code().exit_status(), 1);
    assert!(error.detail().contains("a block is not what was written"), "{error}");
}
