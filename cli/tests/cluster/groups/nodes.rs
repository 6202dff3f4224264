//! Tests where replicas and leaders are, while nodes join, leave and fail.

use std::collections::{BTreeMap, BTreeSet};

use blockdb::{Code, ConnectOptions, Db, doc};
use blockdb_server::node::cluster::{GroupsResponse, NodeAdminRequest, send_node_request};
use blockdb_test_support::wait;

use super::{MultiGroupCluster, set_replace_after_secs};
use crate::reads::connect_with_short_timeout;

/// The groups other than 0 of which `node` has a voting replica.
fn groups_of(status: &GroupsResponse, node: u64) -> Vec<u32> {
    status.groups[1..]
        .iter()
        .filter(|group| group.voters.contains(&node))
        .map(|group| group.group)
        .collect()
}

fn is_balanced_and_complete(status: &GroupsResponse) -> bool {
    status.plan.is_empty() && status.groups.iter().all(|group| group.is_complete)
}

#[test]
fn six_nodes_share_the_replicas_and_one_leaves() {
    let names = ["a", "b", "c"];
    let mut fixture =
        MultiGroupCluster::start_with(&names, |cluster, _| set_replace_after_secs(cluster, 0));
    let distinct_leader_count = |status: &GroupsResponse| {
        status.groups.iter().map(|group| group.leader).collect::<BTreeSet<_>>().len()
    };
    fixture.await_group_status(|status| distinct_leader_count(status) == 3);
    let mut written_count = 0;
    let mut write = |db: &Db| {
        written_count += 1;
        for name in names {
            db.collection(name).insert(doc! {}).unwrap();
            assert_eq!(db.collection(name).count().unwrap(), written_count);
        }
    };
    write(&fixture.db);
    for _ in 4..=6 {
        fixture.cluster.join_new_node(&["--region", "west"]);
    }
    fixture.await_group_status(|status| status.regions.len() == 3);
    // A number is skipped if a node has to ask twice.
    let node_id_entry = |node: u64| {
        (
            node,
            send_node_request(&fixture.cluster.url(node), NodeAdminRequest::Status).unwrap().node,
        )
    };
    let node_ids: BTreeMap<u64, u64> = (1..=6).map(node_id_entry).collect();
    assert!(fixture.run_ok("--output table cluster plan").contains("with cluster balance"));
    fixture.run_ok("cluster balance --no-wait");
    (0..20).for_each(|_| write(&fixture.db));
    fixture.run_ok("cluster balance");
    let status = fixture.await_group_status(is_balanced_and_complete);
    assert!(node_ids.values().all(|node| groups_of(&status, *node).len() == 1), "{status:?}");
    assert!(fixture.run_ok("--output table cluster plan").contains("nothing is left"));
    for node in 1..=6 {
        write(&Db::connect(&fixture.cluster.url(node)).unwrap());
        let other_group = 3 - groups_of(&status, node_ids[&node])[0];
        let folder = fixture.shell.path(&format!("node-{node}/data/groups/{other_group}"));
        wait::until("the node deletes its former replica", || !folder.exists());
    }

    fixture.run_ok("cluster add-groups 1 --lead-in west");
    fixture.await_group_status(|status| status.groups[3].leader > 3);
    fixture.shell.run_ok(&format!("blockdb --db {} cluster leave", fixture.cluster.url(1)));
    fixture.cluster.kill(1);
    // A node that is lost is replaced too.
    fixture.cluster.kill(4);
    write(&fixture.db);
    // This is refused until all its groups have new leaders.
    fixture.retry_until_success(&format!("cluster remove {}", node_ids[&4]));
    let is_replaced = |status: &GroupsResponse| {
        [1, node_ids[&4]].iter().all(|node| groups_of(status, *node).is_empty())
    };
    let status = fixture
        .await_group_status(|status| is_balanced_and_complete(status) && is_replaced(status));
    assert!(status.groups[1..].iter().all(|group| group.voters.len() == 3), "{status:?}");
    write(&fixture.db);
    fixture.verify();
}

#[test]
fn a_group_works_while_group_0_has_no_majority() {
    let mut fixture = MultiGroupCluster::start(&["a"]);
    fixture.run_ok("cluster add-groups 1 --replicas 1");
    fixture.run_ok("create b --group 3");
    let replica_node = fixture.leader_of(3);
    let db = Db::connect(&fixture.cluster.url(replica_node)).unwrap();
    let short_timeout_db =
        connect_with_short_timeout(ConnectOptions::new(), &fixture.cluster.url(replica_node));
    db.collection("b").insert(("before", doc! {})).unwrap();
    let others: Vec<u64> = (1..=3).filter(|node| *node != replica_node).collect();
    others.iter().for_each(|node| fixture.cluster.kill(*node));
    let refusal = short_timeout_db.collection("a").insert(("refused", doc! {})).unwrap_err();
    assert!(refusal.code().retryable() || refusal.code() == Code::Timeout, "{refusal}");
    db.collection("b").insert(("during", doc! {})).unwrap();
    db.transaction(|tx| tx.collection("b").insert(("within", doc! {}))).unwrap();
    assert_eq!(db.collection("b").count().unwrap(), 3);
    fixture.cluster.start_nodes(&others);
    assert_eq!(fixture.db.collections("").unwrap().len(), 2);
}
