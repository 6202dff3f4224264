//! Test of a purge on a node of a cluster.

use std::path::{Path, PathBuf};

use blockdb::doc;
use blockdb_test_support::wait;

use super::SingleNodeCluster;

const CANARY: &str = "7qXw-Zk3vBn9-hT5mRc1-yLp8eGd4";

/// The files below `folder` that contain [`CANARY`].
fn files_with_canary(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files_with_canary(&path));
        } else if std::fs::read(&path).is_ok_and(|bytes| {
            // The file may have been deleted since it was listed.
            bytes.windows(CANARY.len()).any(|window| window == CANARY.as_bytes())
        }) {
            found.push(path);
        }
    }
    found
}

#[test]
fn a_node_removes_purged_documents_from_its_log() {
    let node = SingleNodeCluster::bootstrap();
    let (db, server) = node.start_as_leader();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert(("e-1", doc! { "text": CANARY })).unwrap();
    let data = node.folder.path().join("data");
    let before = files_with_canary(&data);
    assert!(before.iter().any(|path| path.starts_with(data.join("raft"))), "{before:?}");
    let tombstone = db.drop_collection("events", true).unwrap();
    // `erased` would mean that the documents have left all files already.
    assert!(!tombstone.erased, "other nodes could need the log");
    wait::until_ok("no file has the document", || {
        let remaining = files_with_canary(&data);
        if remaining.is_empty() { Ok(()) } else { Err(remaining) }
    });
    node.runtime.block_on(server.stop()).unwrap();
}
