//! Tests where replicas and leaders are, while nodes join, leave and fail.

use std::collections::{BTreeMap, BTreeSet};

use blockdb::{Code, ConnectOptions, Db, doc};
use blockdb_server::node::cluster::{GroupsResponse, NodeAdminRequest, send_node_request};
use blockdb_test_support::wait;

use super::{Stage, replace_after};
use crate::reads::connect_impatiently;

/// The groups other than 0 of which `node` has a voting replica.
fn groups_of(status: &GroupsResponse, node: u64) -> Vec<u32> {
    status.groups[1..]
        .iter()
        .filter(|group| group.voters.contains(&node))
        .map(|group| group.group)
        .collect()
}

fn is_complete(status: &GroupsResponse) -> bool {
    status.plan.is_empty() && status.groups.iter().all(|group| group.is_complete)
}

#[test]
fn six_nodes_share_the_replicas_and_one_leaves() {
    let names = ["a", "b", "c"];
    let mut stage = Stage::start_with(&names, |cluster, _| replace_after(cluster, 0));
    let leaders = |status: &GroupsResponse| {
        status.groups.iter().map(|group| group.leader).collect::<BTreeSet<_>>().len()
    };
    stage.await_groups(|status| leaders(status) == 3);
    let mut written = 0;
    let mut write = |db: &Db| {
        written += 1;
        for name in names {
            db.collection(name).insert(doc! {}).unwrap();
            assert_eq!(db.collection(name).count().unwrap(), written);
        }
    };
    write(&stage.db);
    for _ in 4..=6 {
        stage.cluster.join(&["--region", "west"]);
    }
    stage.await_groups(|status| status.regions.len() == 3);
    // A number is skipped if a node has to ask twice.
    let number_of = |node: u64| {
        (node, send_node_request(&stage.cluster.url(node), NodeAdminRequest::Status).unwrap().node)
    };
    let numbers: BTreeMap<u64, u64> = (1..=6).map(number_of).collect();
    assert!(stage.ok("--output table cluster plan").contains("with cluster balance"));
    stage.ok("cluster balance --no-wait");
    (0..20).for_each(|_| write(&stage.db));
    stage.ok("cluster balance");
    let status = stage.await_groups(is_complete);
    assert!(numbers.values().all(|node| groups_of(&status, *node).len() == 1), "{status:?}");
    assert!(stage.ok("--output table cluster plan").contains("nothing is left"));
    for node in 1..=6 {
        write(&Db::connect(&stage.cluster.url(node)).unwrap());
        let other = 3 - groups_of(&status, numbers[&node])[0];
        let folder = stage.shell.path(&format!("node-{node}/data/groups/{other}"));
        wait::until("the node deletes its former replica", || !folder.exists());
    }

    stage.ok("cluster add-groups 1 --lead-in west");
    stage.await_groups(|status| status.groups[3].leader > 3);
    stage.shell.ok(&format!("blockdb --db {} cluster leave", stage.cluster.url(1)));
    stage.cluster.kill(1);
    // A node that is lost is replaced too.
    stage.cluster.kill(4);
    write(&stage.db);
    // This is refused until all its groups have new leaders.
    stage.await_success(&format!("cluster remove {}", numbers[&4]));
    let is_replaced = |status: &GroupsResponse| {
        [1, numbers[&4]].iter().all(|node| groups_of(status, *node).is_empty())
    };
    let status = stage.await_groups(|status| is_complete(status) && is_replaced(status));
    assert!(status.groups[1..].iter().all(|group| group.voters.len() == 3), "{status:?}");
    write(&stage.db);
    stage.verify();
}

#[test]
fn a_group_works_while_group_0_has_no_majority() {
    let mut stage = Stage::start(&["a"]);
    stage.ok("cluster add-groups 1 --replicas 1");
    stage.ok("create b --group 3");
    let keeper = stage.leader_of(3);
    let db = Db::connect(&stage.cluster.url(keeper)).unwrap();
    let impatient = connect_impatiently(ConnectOptions::new(), &stage.cluster.url(keeper));
    db.collection("b").insert(("before", doc! {})).unwrap();
    let others: Vec<u64> = (1..=3).filter(|node| *node != keeper).collect();
    others.iter().for_each(|node| stage.cluster.kill(*node));
    let refusal = impatient.collection("a").insert(("refused", doc! {})).unwrap_err();
    assert!(refusal.retryable() || refusal.code() == Code::Timeout, "{refusal}");
    db.collection("b").insert(("during", doc! {})).unwrap();
    db.transaction(|tx| tx.collection("b").insert(("within", doc! {}))).unwrap();
    assert_eq!(db.collection("b").count().unwrap(), 3);
    stage.cluster.start_nodes(&others);
    assert_eq!(stage.db.collections("").unwrap().len(), 2);
}
