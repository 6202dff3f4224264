//! Tests scheduled backups of a cluster.

use blockdb::{CollectionOptions, Db, EraseOptions, doc};
use blockdb_test_support::wait;

use crate::shell::Shell;
use crate::shell::cluster::Cluster;

#[test]
fn a_follower_does_not_report_the_folder_of_the_leader_as_its_own() {
    let shell = Shell::new();
    let mut cluster = Cluster::create(&shell.path(""), |_| {});
    let folder = shell.path("backup");
    cluster.env_variables.push(("BLOCKDB_BACKUP_PLACE", folder.display().to_string()));
    cluster.start_all();
    let follower = cluster.leader() % 3 + 1;
    let command = format!("blockdb --db {} backup --now", cluster.url(follower));
    wait::until("the follower makes a backup", || shell.run(&command).status == 0);
    let notes = shell.run(&command).stderr;
    assert!(notes.contains("`backup.place` of the server that got this command"), "{notes}");
    assert!(!notes.contains("the backup is in /"), "{notes}");
}

#[test]
fn one_node_makes_a_scheduled_backup() {
    let shell = Shell::new();
    let mut cluster = Cluster::create(&shell.path(""), |db| {
        let events = db.create_collection("events", CollectionOptions::new()).unwrap();
        events.insert(("e-1", doc! {})).unwrap();
    });
    let backup_dir = shell.path("backup");
    cluster.env_variables.push(("BLOCKDB_BACKUP_PLACE", backup_dir.to_str().unwrap().to_owned()));
    cluster.start_all();
    let backup_count = |cluster: &Cluster| {
        let logs = (1..=3).map(|node| cluster.log(node));
        logs.map(|log| log.matches("a backup was made").count()).sum::<usize>()
    };
    let get = |url: String| shell.run_ok(&format!("curl -s --noproxy '*' {url}"));
    wait::until("a node makes a backup", || backup_count(&cluster) > 0);
    for node in 1..=3 {
        wait::until(&format!("node {node} makes no backup"), || {
            get(cluster.url(node) + "/health/ready").contains(r#""is_running":false"#)
        });
    }
    assert_eq!(backup_count(&cluster), 1);

    // The other nodes would look at the backups again only after minutes. After a start, they look at once.
    cluster.terminate_all();
    cluster.start_all();
    for node in 1..=3 {
        wait::until(&format!("node {node} finds the backup"), || {
            let metrics = get(cluster.url(node) + "/metrics");
            let last_backup_seconds =
                metrics.lines().find_map(|it| it.strip_prefix("blockdb_backup_last_seconds "));
            last_backup_seconds.is_some_and(|seconds| seconds.parse::<f64>().unwrap() > 0.0)
        });
    }
    assert_eq!(backup_count(&cluster), 0);
    assert_eq!(
        shell.run_json("backup --verify backup", 0)[0]["states"].as_array().unwrap().len(),
        1
    );
    shell.run_ok("blockdb --db again restore backup");
    assert_eq!(shell.run_ok("blockdb --db again count events").trim(), "1");
}

#[test]
fn the_backup_of_a_cluster_follows_all_groups_and_has_an_erasure_when_its_call_returns() {
    let shell = Shell::new();
    let mut cluster = Cluster::create(&shell.path(""), |db| {
        for name in ["a", "b"] {
            db.create_collection(name, CollectionOptions::new())
                .unwrap()
                .insert(("old", doc! {}))
                .unwrap();
        }
    });
    cluster
        .env_variables
        .push(("BLOCKDB_BACKUP_PLACE", shell.path("backup").display().to_string()));
    cluster.start_all();
    let url = cluster.url(1);
    wait::until("a group is added", || {
        shell.run(&format!("blockdb --db {url} cluster add-groups 1")).status == 0
    });
    shell.run_ok(&format!("blockdb --db {url} cluster move b --to 1"));
    let db = Db::connect(&url).unwrap();
    let restored_counts = || {
        shell.run("rm -rf again && blockdb --db again restore backup >&2 && blockdb --db again count a && blockdb --db again count b").stdout
    };
    for name in ["a", "b"] {
        db.collection(name).insert(("new", doc! {})).unwrap();
    }
    wait::until("the backup has the new records", || restored_counts() == "2\n2\n");

    let options = EraseOptions { reason: "a request".into(), ..EraseOptions::default() };
    wait::until("the erasure is not pending", || {
        db.collection("b")
            .erase(&["old"], &options)
            .unwrap()
            .backup
            .is_some_and(|it| it.pending.is_none())
    });
    assert_eq!(restored_counts(), "2\n1\n");
}
