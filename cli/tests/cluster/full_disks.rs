//! Three nodes on small file systems fill up, serve reads, start again, are freed by a purge, and write again.

use std::io::{ErrorKind, Write};
use std::path::Path;
use std::process::Command;

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{Code, CollectionOptions, Db, EraseOptions, VerifyOptions, doc};
use blockdb_test_support::wait;

use crate::shell::cluster::Cluster;

/// Names the folder of the nodes in the process that has mounts of its own.
const FOLDER_VARIABLE: &str = "FULL_DISKS_FOLDER";

#[test]
#[ignore = "needs private mounts"]
fn three_nodes_with_full_disks_refuse_new_records_and_nothing_else() {
    if let Some(folder) = std::env::var_os(FOLDER_VARIABLE) {
        return fill_and_free_disks(folder.as_ref());
    }
    // This test runs again in a new namespace, whose mounts end with it.
    let folder = tempfile::tempdir().unwrap();
    let test = "full_disks::three_nodes_with_full_disks_refuse_new_records_and_nothing_else";
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "--mount"]).arg(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", test]).env(FOLDER_VARIABLE, folder.path());
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

fn fill_and_free_disks(folder: &Path) {
    let volumes = [1, 2, 3].map(|node| folder.join(format!("node-{node}")));
    for volume in &volumes {
        std::fs::create_dir(volume).unwrap();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=48m", "blockdb"]).arg(volume);
        assert!(mount.status().unwrap().success());
    }
    let mut cluster = Cluster::start(folder, |db| {
        for name in ["bulk", "kept"] {
            db.create_collection(name, CollectionOptions::new()).unwrap();
        }
    });
    let db = Db::connect(&cluster.urls()).unwrap();
    let (bulk, kept) = (db.collection("bulk"), db.collection("kept"));

    // Write until the leader refuses.
    let mut rng = SeededRng::new(1);
    let mut insert = |n: u64| {
        let text: String = (0..8000).map(|_| format!("{:016x}", rng.next_u64())).collect();
        bulk.insert((format!("k{n}"), doc! { "text": text })).map(drop)
    };
    let mut count = 0;
    let refusal = loop {
        match insert(count) {
            Ok(()) => count += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(refusal.code(), Code::StorageFull, "{refusal}");
    assert!(count > 100, "only {count} records fit");
    assert_eq!(bulk.count().unwrap(), count);

    // An erasure rewrites a whole segment.
    let options = EraseOptions { reason: "request 17".to_owned(), ..EraseOptions::default() };
    bulk.erase(&["k0"], &options).unwrap();
    wait::until("no node has the document", || bulk.erase(&["k0"], &options).unwrap().is_removed);

    // Another program takes the rest while the nodes are down.
    [1, 2, 3].into_iter().for_each(|node| cluster.kill(node));
    volumes.iter().for_each(|volume| fill_with_file(&volume.join("other")));
    cluster.start_all();
    assert_eq!(bulk.count().unwrap(), count - 1);
    assert_eq!(kept.insert(doc! { "n": 0 }).unwrap_err().code(), Code::StorageFull);
    kept.hold("case", &[], None).unwrap();

    db.drop_collection("bulk", true).unwrap();
    wait::until_ok("writes resume", || kept.insert(("first", doc! { "n": 1 })));
    cluster.await_followers_caught_up();
    assert_eq!(kept.count().unwrap(), 1);
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
    cluster.terminate_all();
}

fn fill_with_file(path: &Path) {
    let mut file = std::fs::File::create(path).unwrap();
    let error = std::iter::repeat_with(|| file.write_all(&[1; 64 << 10])).find_map(Result::err);
    assert_eq!(error.unwrap().kind(), ErrorKind::StorageFull);
}
