//! An honest database raises no alarm, and a real fault still does: after restarts of a cluster, while another process
//! writes, and for documents that a database withholds.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test with real files")]

mod monitor_backups;
mod removals;
mod withheld;

use std::path::{Path, PathBuf};

use blockdb::{Collection, Db, IndexOptions, Options, VerifyOptions, VerifyReport, doc};
use blockdb_test_support::wait;

use crate::shell::Shell;
use crate::shell::cluster::Cluster;

fn verify(db: &Db) -> VerifyReport {
    db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap()
}

fn open_read_only(dir: &Path) -> Db {
    Options::new().read_only(true).open(dir).unwrap()
}

/// The file `name` of a collection in the database folder `dir`.
fn collection_file(dir: &Path, collection: &Collection, name: &str) -> PathBuf {
    dir.join(format!("collections/col_{}/{name}", collection.describe().unwrap().id))
}

#[test]
fn killed_nodes_report_no_fault_but_a_checkpoint_that_their_log_lacks_is_one() {
    let shell = Shell::new();
    // Each restart needs an election, and any node may win it.
    let mut cluster = Cluster::start_with_short_elections(&shell.path(""), |db| {
        db.create_collection("events", Default::default()).unwrap();
    });
    let folder = |node: u64| shell.path(&format!("node-{node}/data"));
    let db = Db::connect(&cluster.urls()).unwrap();
    let events = db.collection("events");
    events.insert_many((0..100).map(|n| doc! { "n": n })).unwrap();
    events.checkpoint().unwrap();
    let leader = cluster.leader();
    let checkpoint_path = collection_file(&folder(leader), &events, "checkpoint");
    (1..=3).for_each(|node| cluster.kill(node));
    for node in 1..=3 {
        let report = verify(&open_read_only(&folder(node)));
        assert!(report.is_clean(), "node {node}: {report:?}");
    }

    cluster.start_all();
    assert_eq!(Db::connect(&cluster.urls()).unwrap().collection("events").count().unwrap(), 100);
    for node in 1..=3 {
        assert!(!cluster.log(node).contains("integrity_failure"), "{}", cluster.logs());
    }

    // All nodes return to an earlier state, except for this file.
    cluster.terminate_all();
    shell.run_ok("mkdir earlier && cp -r node-1 node-2 node-3 earlier");
    cluster.start_all();
    let events = Db::connect(&cluster.urls()).unwrap().collection("events");
    events.insert(doc! {}).unwrap();
    let later_checkpoint = events.checkpoint().unwrap();
    (1..=3).for_each(|node| cluster.kill(node));
    for node in 1..=3 {
        std::fs::remove_dir_all(shell.path(&format!("node-{node}"))).unwrap();
        shell.run_ok(&format!("mv earlier/node-{node} node-{node}"));
    }
    cluster.start_all();
    let db = Db::connect(&cluster.urls()).unwrap();
    let relative_path = checkpoint_path.strip_prefix(folder(leader)).unwrap();
    wait::until_ok("the verification reports the rollback", || {
        (1..=3).for_each(|node| {
            std::fs::write(folder(node).join(relative_path), &later_checkpoint).unwrap()
        });
        let report = verify(&db);
        let is_reported = report.faults.iter().any(|fault| fault.what.contains("rolled back"));
        is_reported.then_some(()).ok_or(format!("{report:?}"))
    });
}

#[test]
fn a_collection_that_a_writer_has_just_created_is_not_reported_as_corrupt() {
    let shell = Shell::new();
    let db = Db::open(shell.path("data")).unwrap();
    for name in ["first", "second"] {
        let events = db.create_collection(name, Default::default()).unwrap();
        events.insert(doc! { "user": "ada" }).unwrap();
        events.create_index("by_user", &["user"], IndexOptions::default()).unwrap();
        let report = verify(&open_read_only(&shell.path("data")));
        assert!(report.is_clean(), "{report:?}");
    }
}

#[test]
fn an_index_that_a_writer_has_just_dropped_is_not_a_fault() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events && blockdb index create events by_user user");
    shell.run_ok("blockdb insert events '{\"user\":\"ada\"}' && blockdb repair");
    let db = Db::open(shell.path("data")).unwrap();
    db.collection("events").drop_index("by_user").unwrap();
    let reader = open_read_only(&shell.path("data"));
    let report = verify(&reader);
    assert!(report.is_clean(), "{report:?}");
    assert_eq!(
        reader.collection("events").find(doc! { "user": "ada" }).unwrap().count().unwrap(),
        1
    );
}

#[test]
fn a_checkpoint_of_a_key_that_a_writer_has_just_made_is_not_a_fault() {
    let shell = Shell::new();
    let db = Db::open(shell.path("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    for name in ["events", "_system"] {
        db.collection(name).checkpoint().unwrap();
    }
    let reader = open_read_only(&shell.path("data"));
    db.rotate_key_with(&Default::default(), std::time::Duration::ZERO).unwrap();
    events.insert(doc! {}).unwrap();
    events.checkpoint().unwrap();
    let report = verify(&reader);
    assert!(report.is_clean(), "{report:?}");
    assert!(report.not_checked.iter().any(|it| it.contains("key is not recorded")), "{report:?}");
}

#[test]
fn a_writer_that_begins_after_a_read_only_open_causes_no_fault_and_hides_no_damage() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events && blockdb create other && blockdb insert other '{}'");
    shell.run_ok("blockdb insert events --key a '{}' && blockdb insert events --key b '{}'");
    let dir = shell.path("data");
    let reader = open_read_only(&dir);
    shell.run_ok("blockdb insert events '{}' && blockdb erase events a --reason test --yes");
    let report = verify(&reader);
    assert!(report.is_clean(), "{report:?}");
    assert_eq!(report.collections.len(), 3);

    let ledger = collection_file(&dir, &reader.collection("other"), "blockchain_000001.dat");
    let mut bytes = std::fs::read(&ledger).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&ledger, bytes).unwrap();
    let report = verify(&reader);
    assert!(!report.is_clean());
    assert!(report.faults.iter().all(|fault| fault.file == ledger), "{report:?}");
}
