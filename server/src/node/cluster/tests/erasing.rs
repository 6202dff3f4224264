//! Test of a purge on a node of a cluster.

use std::path::{Path, PathBuf};

use blockdb::doc;
use blockdb_test_support::wait;

use super::Alone;

const MARK: &str = "7qXw-Zk3vBn9-hT5mRc1-yLp8eGd4";

/// The files below `folder` that contain [`CANARY`].
fn marked(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(marked(&path));
        } else if std::fs::read(&path).is_ok_and(|bytes| {
            // The file may have been deleted since it was listed.
            bytes.windows(MARK.len()).any(|found| found == MARK.as_bytes())
        }) {
            found.push(path);
        }
    }
    found
}

#[test]
fn a_node_removes_purged_documents_from_its_log() {
    let node = Alone::found();
    let (db, server) = node.lead();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert(("e-1", doc! { "text": MARK })).unwrap();
    let data = node.folder.path().join("data");
    let before = marked(&data);
    assert!(before.iter().any(|path| path.starts_with(data.join("raft"))), "{before:?}");
    let tombstone = db.drop_collection("events", true).unwrap();
    assert!(!tombstone.erased, "other nodes could need the log");
    wait::until_ok("no file has the document", || {
        let left = marked(&data);
        if left.is_empty() { Ok(()) } else { Err(left) }
    });
    node.runtime.block_on(server.stop()).unwrap();
}
