//! Tests that groups continue after the loss of their majority: one while the others go on, or all together with group 0.

use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::{Code, Db, doc};
use blockdb_server::node::cluster::{
    GroupsResponse, NodeAdminRequest, RecoverGroupRequest, recover_group, send_node_request,
};
use blockdb_test_support::{ports, wait};
use serde_json::{Value, json};

use super::{Stage, replace_after};
use crate::conformance::Ending;
use crate::shell::cluster::Elections;

/// Five nodes. The nodes 1 to 3 have the groups 1 and 2, with the collections `b` and `c`.
pub(super) fn five_nodes() -> Stage {
    let mut stage = Stage::start_with(&["a", "b", "c"], |cluster, _| {
        cluster.elections = Elections::Short;
        replace_after(cluster, 0);
    });
    stage.cluster.join_as("voter");
    stage.cluster.join_as("voter");
    stage.await_groups(|status| is_complete(status) && status.places.is_empty());
    stage
}

fn is_complete(status: &GroupsResponse) -> bool {
    status.groups.iter().all(|group| group.is_complete)
}

pub(super) fn recover(stage: &Stage, arguments: &str) -> Value {
    serde_json::from_str(&stage.ok(&format!("--output json cluster recover {arguments}"))).unwrap()
}

fn names(db: &Db) -> Vec<String> {
    db.collections("").unwrap().into_iter().map(|info| info.name).collect()
}

/// Makes a backup, restores it, and returns the restored database.
fn restored(stage: &Stage) -> Db {
    let backup = stage.shell.path("backup");
    stage.ok(&format!("backup {}", backup.display()));
    stage.shell.ok("blockdb --db restored restore backup");
    Db::open(stage.shell.path("restored")).unwrap()
}

#[test]
fn a_group_continues_from_its_best_replica_and_lost_nodes_that_return_change_nothing() {
    let mut stage = five_nodes();
    let refused = stage.run("cluster recover --group 1 --yes");
    assert!(refused.stderr.contains("need not be recovered"), "{refused:?}");
    // Only the nodes 1 and 3 have these records.
    stage.cluster.kill(2);
    let records = (0..200).map(|number| (format!("k{number}"), doc! {}));
    stage.db.collection("b").insert_many(records).unwrap();
    stage.await_groups(|status| status.groups.iter().all(|group| group.leader > 0));
    stage.cluster.kill(1);
    stage.await_groups(|status| status.groups[1].silent == [1, 2]);
    // A leader counts on a silent replica for some seconds.
    for group in [1, 2] {
        stage.await_success(&format!("cluster recover --group {group}"));
    }
    let refused = stage.run("cluster remove 1");
    assert!(refused.stderr.contains("cluster recover --group"), "{refused:?}");

    let shown = recover(&stage, "--group 1");
    assert_eq!((&shown["node"], &shown["recovered"]), (&json!(3), &json!(false)), "{shown}");
    assert_eq!(shown["collections"], json!([{ "name": "b", "records": 200 }]));
    let refused = stage.run("cluster recover --group 1 --give-up --yes");
    assert!(refused.stderr.contains("node 3 has a replica"), "{refused:?}");
    for group in [1, 2] {
        recover(&stage, &format!("--group {group} --yes"));
    }
    stage.db.collection("b").insert(("after", doc! {})).unwrap();

    // Together they are a majority of the old groups.
    stage.cluster.start_nodes(&[1, 2]);
    stage.await_groups(|status| is_complete(status) && status.plan.is_empty());
    for node in 1..=5 {
        let db = Db::connect(&stage.cluster.url(node)).unwrap();
        db.collection("b").insert(doc! {}).unwrap();
        assert_eq!(db.collection("b").count().unwrap(), 201 + node);
    }
    stage.verify();
}

#[test]
fn a_replica_that_has_missed_moves_keeps_only_the_collections_that_the_directory_gives_it() {
    let mut stage = five_nodes();
    stage.db.collection("b").insert(("old", doc! {})).unwrap();
    // A new group goes to the nodes 4 and 5, and one other.
    stage.ok("cluster add-groups 1");
    // Node 3 misses that `b` leaves group 1, and that `a` arrives there.
    stage.cluster.kill(3);
    stage.await_groups(|status| status.groups.iter().all(|group| group.leader > 0));
    stage.ok("cluster move b --to 3");
    stage.ok("cluster move a --to 1");
    stage.db.collection("b").insert(("new", doc! {})).unwrap();
    stage.await_groups(|status| status.places.is_empty());
    [1, 2].into_iter().for_each(|node| stage.cluster.kill(node));
    stage.cluster.start_node(3);
    stage.await_result("cluster recover --group 1", |ran| ran.stdout.contains("of node 3"));

    let shown = recover(&stage, "--group 1 --yes");
    assert_eq!(shown["collections"], json!([{ "name": "a", "records": null }]));
    recover(&stage, "--group 2 --yes");
    assert_eq!(names(&stage.db), ["b", "c"]);
    assert_eq!(stage.db.collection("b").count().unwrap(), 2);
    assert_eq!(stage.db.collection("a").count().unwrap_err().code(), Code::CollectionNotFound);
    stage.ok("create a --group 1");
    for node in [1, 2] {
        stage.await_success(&format!("cluster remove {node}"));
    }
    stage.ok("cluster move b --to 1");
    stage.await_groups(is_complete);
    stage.verify();
    assert_eq!(names(&restored(&stage)), ["a", "b", "c"]);
}

#[test]
fn a_group_without_a_replica_is_given_up_and_its_transactions_end() {
    let mut stage = Stage::start_with_short_elections(&["a"]);
    stage.ok("cluster add-groups 3 --replicas 1");
    let status = stage.await_groups(is_complete);
    // Group 3 is the home of the transactions, and group 4 is on another node.
    let lost = status.groups[3].leader;
    assert_ne!(status.groups[4].leader, lost);
    stage.ok("create home --group 3");
    stage.ok("create other --group 4");
    stage.await_groups(|status| status.places.is_empty());
    let db = Db::connect(&stage.cluster.url(lost % 3 + 1)).unwrap();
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
        let ending = Ending(is_lost);
        wait::until("20 transactions commit", || db.collection("other").count().unwrap() >= 20);
        stage.cluster.kill(lost);
        drop(ending);

        stage.await_groups(|status| status.groups[3].leader == 0);
        stage.await_result("cluster recover --group 3 --yes", |ran| {
            ran.stderr.contains("--give-up")
        });
        let shown = recover(&stage, "--group 3 --give-up --yes");
        assert!(db.collection("_system.3").origin().unwrap().contains("/_system.3~"));
        assert_eq!(shown["collections"], json!([{ "name": "home", "records": null }]));
    });
    let kept = db.collection("other").count().unwrap();
    assert!(kept >= 20, "{kept}");
    stage.ok("create home --group 3");
    assert_eq!(db.collection("home").count().unwrap(), 0);
    let restored = restored(&stage);
    assert_eq!(restored.collection("other").count().unwrap(), kept);
    assert_eq!(names(&restored), ["a", "home", "other"]);
}

#[test]
fn scheduled_backups_leave_out_a_lost_group_and_report_that_they_are_partial() {
    let mut stage = Stage::start_with_short_elections(&["a", "b"]);
    stage.ok("cluster add-groups 1 --replicas 1");
    stage.ok("create lost --group 3");
    let status = stage.await_groups(|status| is_complete(status) && status.places.is_empty());
    let lost = status.groups[3].leader;
    let place = stage.shell.path("backup");
    stage.db.backup(&place).unwrap();
    stage.db.collection("b").insert(("later", doc! {})).unwrap();

    let node = lost % 3 + 1;
    [lost, node].into_iter().for_each(|node| stage.cluster.kill(node));
    stage.cluster.variables.push(("BLOCKDB_BACKUP_PLACE", place.to_str().unwrap().to_owned()));
    stage.cluster.variables.push(("BLOCKDB_BACKUP_WITHOUT_GROUPS", "3".to_owned()));
    stage.cluster.variables.push(("BLOCKDB_HEALTH_INTERVAL_MS", "200".to_owned()));
    stage.cluster.start_node(node);
    let now = format!("blockdb --db {} backup --now", stage.cluster.url(node));
    let is_partial = |text: &str| text.contains("is partial: it lacks the collections of group 3");
    wait::until("a partial backup is made", || is_partial(&stage.shell.run(&now).stderr));
    let is_alert = |line: &str| line.contains("alert") && is_partial(line);
    wait::until("the node raises an alert", || stage.cluster.log(node).lines().any(is_alert));

    let refused = stage.shell.run("blockdb --db again restore backup");
    assert!(refused.status != 0 && refused.stderr.contains("--partial"), "{refused:?}");
    let accepted = stage.shell.run("blockdb --db again restore backup --partial");
    assert!(accepted.stderr.contains("lacks group 3 with the collections lost"), "{accepted:?}");
    let again = Db::open(stage.shell.path("again")).unwrap();
    assert_eq!(names(&again), ["a", "b"]);
    assert!(again.collection("b").get("later").unwrap().is_some());
}

#[test]
fn another_survivor_continues_if_the_chosen_one_is_lost_during_the_recovery() {
    let mut stage = five_nodes();
    stage.cluster.join_as("light");
    stage.cluster.join_as("light");
    stage.ok("cluster add-groups 1 --replicas 4");
    stage.ok("create d --group 3");
    stage.db.collection("d").insert(("k", doc! {})).unwrap();
    let status = stage.await_groups(|status| is_complete(status) && status.places.is_empty());
    // The nodes without other groups. Group 0 keeps its majority without any three of them.
    assert_eq!(status.groups[3].voters, [4, 5, 6, 7]);
    [6, 7].into_iter().for_each(|node| stage.cluster.kill(node));
    stage.await_success("cluster recover --group 3");

    let request =
        RecoverGroupRequest { group: 3, confirmed: true, gives_up: false, erasures: None };
    let loss = recover_group(&stage.cluster.urls(), &request, &stage.cluster.options).unwrap();
    let chosen = loss.node.unwrap();
    stage.cluster.kill(chosen);
    let other = format!("of node {}", 4 + 5 - chosen);
    stage.await_result("cluster recover --group 3", |ran| ran.stdout.contains(&other));
    assert_ne!(stage.run("cluster recover --group 3 --give-up --yes").status, 0);
    recover(&stage, "--group 3 --yes");
    assert!(stage.db.collection("d").get("k").unwrap().is_some());
}

#[test]
fn after_a_recovery_of_the_cluster_each_group_continues_from_the_best_remaining_replica() {
    let mut stage = Stage::start_with_short_elections(&["a", "b", "c"]);
    stage.await_groups(|status| is_complete(status) && status.places.is_empty());
    // Node 2 misses the records of `b`, that `a` leaves group 0, and that `d` is created.
    stage.cluster.kill(2);
    stage.await_leaders_other_than(2);
    let records = (0..200).map(|number| (format!("k{number}"), doc! {}));
    stage.db.collection("b").insert_many(records).unwrap();
    stage.ok("cluster move a --to 2");
    stage.ok("create d --group 1");
    for name in ["a", "d"] {
        stage.db.collection(name).insert(("moved", doc! {})).unwrap();
    }
    stage.shell.write("erasures.txt", stage.ok("erasures"));
    [1, 3].into_iter().for_each(|node| stage.cluster.kill(node));
    let offline = |stage: &Stage, node: u64, options: &str| {
        stage.shell.run(&format!("blockdb --db node-{node}/data cluster recover {options}"))
    };
    let shown = offline(&stage, 2, "");
    assert!(["erasures", "holds", "transactions"].iter().all(|it| shown.stderr.contains(it)));
    let refused = offline(&stage, 3, "--rejoin");
    assert!(refused.stderr.contains("no recovered node responds"), "{refused:?}");
    let said = offline(&stage, 2, "--yes --erasures erasures.txt");
    assert!(said.stderr.contains("erased again in group 0: 0"), "{said:?}");
    assert!(said.status == 0 && said.stdout.contains("--rejoin"), "{said:?}");

    stage.cluster.start_node(2);
    stage.await_groups(|status| status.problems.iter().any(|it| it.contains("waits for its")));
    let said = offline(&stage, 3, "--rejoin");
    assert_eq!(said.status, 0, "{said:?}");
    let seed = send_node_request(&stage.cluster.url(2), NodeAdminRequest::Status)
        .unwrap()
        .nodes
        .remove(0)
        .peer_address;
    stage
        .cluster
        .start_node_with(3, &["--join", &seed, "--peer-listen", &ports::reserve_address()]);
    let status = stage.await_groups(|status| status.groups[0].voters.len() == 2);
    let best = format!("of node {}", status.groups[0].voters[1]);
    stage.await_result("cluster recover", |ran| ran.stdout.contains(&best));
    let shown = stage.ok("cluster recover");
    for finding in [r#"Collection "d" continues in group 1"#, r#"Group 0 deletes its copy of "a""#]
    {
        assert!(shown.contains(finding), "{shown}");
    }
    stage.ok("cluster recover --yes --erasures erasures.txt");

    assert_eq!(stage.db.collection("b").count().unwrap(), 200);
    assert_eq!(names(&stage.db), ["a", "b", "c", "d"]);
    assert!(stage.db.collection("a").origin().unwrap().contains("/a~"));
    // Group 2 knows the stamps of the forgotten move.
    stage.ok("cluster move a --to 0");
    stage.await_groups(is_complete);
    stage.verify();
    let restored = restored(&stage);
    assert_eq!(["a", "b", "d"].map(|name| restored.collection(name).count().unwrap()), [1, 200, 1]);
}
