//! Tests that groups continue after the loss of their majority: one while the others go on, or all together with group 0.

use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::{Code, Db, doc};
use blockdb_server::node::cluster::{
    GroupsResponse, NodeAdminRequest, RecoverGroupRequest, recover_group, send_node_request,
};
use blockdb_test_support::threads::SetFlagOnDrop;
use blockdb_test_support::{ports, wait};
use serde_json::{Value, json};

use super::{MultiGroupCluster, set_replace_after_secs};
use crate::shell::cluster::ElectionTimeout;

/// Five nodes. The nodes 1 to 3 have the groups 1 and 2, with the collections `b` and `c`.
pub(super) fn start_five_nodes() -> MultiGroupCluster {
    let mut fixture = MultiGroupCluster::start_with(&["a", "b", "c"], |cluster, _| {
        cluster.election_timeout = ElectionTimeout::Short;
        set_replace_after_secs(cluster, 0);
    });
    fixture.cluster.join_and_await_role("voter");
    fixture.cluster.join_and_await_role("voter");
    fixture.await_group_status(|status| all_groups_complete(status) && status.places.is_empty());
    fixture
}

fn all_groups_complete(status: &GroupsResponse) -> bool {
    status.groups.iter().all(|group| group.is_complete)
}

pub(super) fn run_cluster_recover(fixture: &MultiGroupCluster, arguments: &str) -> Value {
    serde_json::from_str(&fixture.run_ok(&format!("--output json cluster recover {arguments}")))
        .unwrap()
}

fn collection_names(db: &Db) -> Vec<String> {
    db.collections("").unwrap().into_iter().map(|info| info.name).collect()
}

/// Makes a backup, restores it, and returns the restored database.
fn backup_and_restore(fixture: &MultiGroupCluster) -> Db {
    let backup = fixture.shell.path("backup");
    fixture.run_ok(&format!("backup {}", backup.display()));
    fixture.shell.run_ok("blockdb --db restored restore backup");
    Db::open(fixture.shell.path("restored")).unwrap()
}

#[test]
fn a_group_continues_from_its_best_replica_and_lost_nodes_that_return_change_nothing() {
    let mut fixture = start_five_nodes();
    let refusal = fixture.run("cluster recover --group 1 --yes");
    assert!(refusal.stderr.contains("need not be recovered"), "{refusal:?}");
    // Only the nodes 1 and 3 have these records.
    fixture.cluster.kill(2);
    let records = (0..200).map(|number| (format!("k{number}"), doc! {}));
    fixture.db.collection("b").insert_many(records).unwrap();
    fixture.await_group_status(|status| status.groups.iter().all(|group| group.leader > 0));
    fixture.cluster.kill(1);
    fixture.await_group_status(|status| status.groups[1].silent == [1, 2]);
    // A leader counts on a silent replica for some seconds.
    for group in [1, 2] {
        fixture.retry_until_success(&format!("cluster recover --group {group}"));
    }
    let refusal = fixture.run("cluster remove 1");
    assert!(refusal.stderr.contains("cluster recover --group"), "{refusal:?}");

    let report = run_cluster_recover(&fixture, "--group 1");
    assert_eq!((&report["node"], &report["recovered"]), (&json!(3), &json!(false)), "{report}");
    assert_eq!(report["collections"], json!([{ "name": "b", "records": 200 }]));
    let refusal = fixture.run("cluster recover --group 1 --give-up --yes");
    assert!(refusal.stderr.contains("node 3 has a replica"), "{refusal:?}");
    for group in [1, 2] {
        run_cluster_recover(&fixture, &format!("--group {group} --yes"));
    }
    fixture.db.collection("b").insert(("after", doc! {})).unwrap();

    // Together they are a majority of the old groups.
    fixture.cluster.start_nodes(&[1, 2]);
    fixture.await_group_status(|status| all_groups_complete(status) && status.plan.is_empty());
    for node in 1..=5 {
        let db = Db::connect(&fixture.cluster.url(node)).unwrap();
        db.collection("b").insert(doc! {}).unwrap();
        assert_eq!(db.collection("b").count().unwrap(), 201 + node);
    }
    fixture.verify();
}

#[test]
fn a_replica_that_has_missed_moves_keeps_only_the_collections_that_the_directory_gives_it() {
    let mut fixture = start_five_nodes();
    fixture.db.collection("b").insert(("old", doc! {})).unwrap();
    // A new group goes to the nodes 4 and 5, and one other.
    fixture.run_ok("cluster add-groups 1");
    // Node 3 misses that `b` leaves group 1, and that `a` arrives there.
    fixture.cluster.kill(3);
    fixture.await_group_status(|status| status.groups.iter().all(|group| group.leader > 0));
    fixture.run_ok("cluster move b --to 3");
    fixture.run_ok("cluster move a --to 1");
    fixture.db.collection("b").insert(("new", doc! {})).unwrap();
    fixture.await_group_status(|status| status.places.is_empty());
    [1, 2].into_iter().for_each(|node| fixture.cluster.kill(node));
    fixture.cluster.start_node(3);
    fixture.await_output("cluster recover --group 1", |output| output.stdout.contains("of node 3"));

    let report = run_cluster_recover(&fixture, "--group 1 --yes");
    assert_eq!(report["collections"], json!([{ "name": "a", "records": null }]));
    run_cluster_recover(&fixture, "--group 2 --yes");
    assert_eq!(collection_names(&fixture.db), ["b", "c"]);
    assert_eq!(fixture.db.collection("b").count().unwrap(), 2);
    assert_eq!(fixture.db.collection("a").count().unwrap_err().code(), Code::CollectionNotFound);
    fixture.run_ok("create a --group 1");
    for node in [1, 2] {
        fixture.retry_until_success(&format!("cluster remove {node}"));
    }
    fixture.run_ok("cluster move b --to 1");
    fixture.await_group_status(all_groups_complete);
    fixture.verify();
    assert_eq!(collection_names(&backup_and_restore(&fixture)), ["a", "b", "c"]);
}

#[test]
fn a_group_without_a_replica_is_given_up_and_its_transactions_end() {
    let mut fixture = MultiGroupCluster::start_with_short_elections(&["a"]);
    fixture.run_ok("cluster add-groups 3 --replicas 1");
    let status = fixture.await_group_status(all_groups_complete);
    // Group 3 is the home of the transactions, and group 4 is on another node.
    let lost_node = status.groups[3].leader;
    assert_ne!(status.groups[4].leader, lost_node);
    fixture.run_ok("create home --group 3");
    fixture.run_ok("create other --group 4");
    fixture.await_group_status(|status| status.places.is_empty());
    let db = Db::connect(&fixture.cluster.url(lost_node % 3 + 1)).unwrap();
    let is_lost = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let write = || {
            db.transaction(|tx| {
                ["home", "other"]
                    .iter()
                    .try_for_each(|it| tx.collection(it).insert(doc! {}).map(drop))
            })
        };
        for _ in 0..8 {
            scope.spawn(move || while !is_lost.load(Ordering::Relaxed) && write().is_ok() {});
        }
        let stop_guard = SetFlagOnDrop(is_lost);
        wait::until("20 transactions commit", || db.collection("other").count().unwrap() >= 20);
        fixture.cluster.kill(lost_node);
        drop(stop_guard);

        fixture.await_group_status(|status| status.groups[3].leader == 0);
        fixture.await_output("cluster recover --group 3 --yes", |output| {
            output.stderr.contains("--give-up")
        });
        let report = run_cluster_recover(&fixture, "--group 3 --give-up --yes");
        assert!(db.collection("_system.3").origin().unwrap().contains("/_system.3~"));
        assert_eq!(report["collections"], json!([{ "name": "home", "records": null }]));
    });
    let surviving_count = db.collection("other").count().unwrap();
    assert!(surviving_count >= 20, "{surviving_count}");
    fixture.run_ok("create home --group 3");
    assert_eq!(db.collection("home").count().unwrap(), 0);
    let restored_db = backup_and_restore(&fixture);
    assert_eq!(restored_db.collection("other").count().unwrap(), surviving_count);
    assert_eq!(collection_names(&restored_db), ["a", "home", "other"]);
}

#[test]
fn scheduled_backups_leave_out_a_lost_group_and_report_that_they_are_partial() {
    let mut fixture = MultiGroupCluster::start_with_short_elections(&["a", "b"]);
    fixture.run_ok("cluster add-groups 1 --replicas 1");
    fixture.run_ok("create lost --group 3");
    let status = fixture
        .await_group_status(|status| all_groups_complete(status) && status.places.is_empty());
    let lost_node = status.groups[3].leader;
    let backup_path = fixture.shell.path("backup");
    fixture.db.backup(&backup_path).unwrap();
    fixture.db.collection("b").insert(("later", doc! {})).unwrap();

    let node = lost_node % 3 + 1;
    [lost_node, node].into_iter().for_each(|node| fixture.cluster.kill(node));
    fixture
        .cluster
        .env_variables
        .push(("BLOCKDB_BACKUP_PLACE", backup_path.to_str().unwrap().to_owned()));
    fixture.cluster.env_variables.push(("BLOCKDB_BACKUP_WITHOUT_GROUPS", "3".to_owned()));
    fixture.cluster.env_variables.push(("BLOCKDB_HEALTH_INTERVAL_MS", "200".to_owned()));
    fixture.cluster.start_node(node);
    let backup_now_command = format!("blockdb --db {} backup --now", fixture.cluster.url(node));
    let is_partial = |text: &str| text.contains("is partial: it lacks the collections of group 3");
    wait::until("a partial backup is made", || {
        is_partial(&fixture.shell.run(&backup_now_command).stderr)
    });
    let is_alert = |line: &str| line.contains("alert") && is_partial(line);
    wait::until("the node raises an alert", || fixture.cluster.log(node).lines().any(is_alert));

    let refusal = fixture.shell.run("blockdb --db again restore backup");
    assert!(refusal.status != 0 && refusal.stderr.contains("--partial"), "{refusal:?}");
    let partial_restore = fixture.shell.run("blockdb --db again restore backup --partial");
    assert!(
        partial_restore.stderr.contains("lacks group 3 with the collections lost"),
        "{partial_restore:?}"
    );
    let restored_db = Db::open(fixture.shell.path("again")).unwrap();
    assert_eq!(collection_names(&restored_db), ["a", "b"]);
    assert!(restored_db.collection("b").get("later").unwrap().is_some());
}

#[test]
fn another_survivor_continues_if_the_chosen_one_is_lost_during_the_recovery() {
    let mut fixture = start_five_nodes();
    fixture.cluster.join_and_await_role("light");
    fixture.cluster.join_and_await_role("light");
    fixture.run_ok("cluster add-groups 1 --replicas 4");
    fixture.run_ok("create d --group 3");
    fixture.db.collection("d").insert(("k", doc! {})).unwrap();
    let status = fixture
        .await_group_status(|status| all_groups_complete(status) && status.places.is_empty());
    // The nodes without other groups. Group 0 keeps its majority without any three of them.
    assert_eq!(status.groups[3].voters, [4, 5, 6, 7]);
    [6, 7].into_iter().for_each(|node| fixture.cluster.kill(node));
    fixture.retry_until_success("cluster recover --group 3");

    let request =
        RecoverGroupRequest { group: 3, confirmed: true, gives_up: false, erasures: None };
    let recovery_report =
        recover_group(&fixture.cluster.urls(), &request, &fixture.cluster.connect_options).unwrap();
    let chosen_node = recovery_report.node.unwrap();
    fixture.cluster.kill(chosen_node);
    let other_survivor_text = format!("of node {}", 4 + 5 - chosen_node);
    fixture.await_output("cluster recover --group 3", |output| {
        output.stdout.contains(&other_survivor_text)
    });
    assert_ne!(fixture.run("cluster recover --group 3 --give-up --yes").status, 0);
    run_cluster_recover(&fixture, "--group 3 --yes");
    assert!(fixture.db.collection("d").get("k").unwrap().is_some());
}

#[test]
fn after_a_recovery_of_the_cluster_each_group_continues_from_the_best_remaining_replica() {
    let mut fixture = MultiGroupCluster::start_with_short_elections(&["a", "b", "c"]);
    fixture.await_group_status(|status| all_groups_complete(status) && status.places.is_empty());
    // Node 2 misses the records of `b`, that `a` leaves group 0, and that `d` is created.
    fixture.cluster.kill(2);
    fixture.await_leaders_other_than(2);
    let records = (0..200).map(|number| (format!("k{number}"), doc! {}));
    fixture.db.collection("b").insert_many(records).unwrap();
    fixture.run_ok("cluster move a --to 2");
    fixture.run_ok("create d --group 1");
    for name in ["a", "d"] {
        fixture.db.collection(name).insert(("moved", doc! {})).unwrap();
    }
    fixture.shell.write("erasures.txt", fixture.run_ok("erasures"));
    [1, 3].into_iter().for_each(|node| fixture.cluster.kill(node));
    let recover_offline = |fixture: &MultiGroupCluster, node: u64, options: &str| {
        fixture.shell.run(&format!("blockdb --db node-{node}/data cluster recover {options}"))
    };
    let preview = recover_offline(&fixture, 2, "");
    assert!(["erasures", "holds", "transactions"].iter().all(|it| preview.stderr.contains(it)));
    let refusal = recover_offline(&fixture, 3, "--rejoin");
    assert!(refusal.stderr.contains("no recovered node responds"), "{refusal:?}");
    let output = recover_offline(&fixture, 2, "--yes --erasures erasures.txt");
    assert!(output.stderr.contains("erased again in group 0: 0"), "{output:?}");
    assert!(output.status == 0 && output.stdout.contains("--rejoin"), "{output:?}");

    fixture.cluster.start_node(2);
    fixture
        .await_group_status(|status| status.problems.iter().any(|it| it.contains("waits for its")));
    let output = recover_offline(&fixture, 3, "--rejoin");
    assert_eq!(output.status, 0, "{output:?}");
    let seed = send_node_request(&fixture.cluster.url(2), NodeAdminRequest::Status)
        .unwrap()
        .nodes
        .remove(0)
        .peer_address;
    fixture
        .cluster
        .start_node_with(3, &["--join", &seed, "--peer-listen", &ports::reserve_address()]);
    let status = fixture.await_group_status(|status| status.groups[0].voters.len() == 2);
    let best_replica_text = format!("of node {}", status.groups[0].voters[1]);
    fixture.await_output("cluster recover", |output| output.stdout.contains(&best_replica_text));
    let preview = fixture.run_ok("cluster recover");
    for finding in [r#"Collection "d" continues in group 1"#, r#"Group 0 deletes its copy of "a""#]
    {
        assert!(preview.contains(finding), "{preview}");
    }
    fixture.run_ok("cluster recover --yes --erasures erasures.txt");

    assert_eq!(fixture.db.collection("b").count().unwrap(), 200);
    assert_eq!(collection_names(&fixture.db), ["a", "b", "c", "d"]);
    assert!(fixture.db.collection("a").origin().unwrap().contains("/a~"));
    // Group 2 knows the stamps of the forgotten move.
    fixture.run_ok("cluster move a --to 0");
    fixture.await_group_status(all_groups_complete);
    fixture.verify();
    let restored_db = backup_and_restore(&fixture);
    assert_eq!(
        ["a", "b", "d"].map(|name| restored_db.collection(name).count().unwrap()),
        [1, 200, 1]
    );
}
