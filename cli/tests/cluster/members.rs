//! Tests of nodes that join a running cluster, with and without a vote, and leave it.

use blockdb::{CollectionOptions, ConnectOptions, Db, Reads, VerifyOptions, doc};
use blockdb_server::node::cluster::{NodeAdminRequest, send_node_request};
use blockdb_test_support::wait;

use crate::shell::Shell;
use crate::shell::cluster::Cluster;

#[test]
fn a_learner_answers_reads_without_a_vote_and_is_reported_when_it_is_missing() {
    let shell = Shell::new();
    let mut cluster = Cluster::start(&shell.path(""), |db| {
        db.create_collection("events", CollectionOptions::new()).unwrap();
    });
    let events = Db::connect(&cluster.urls()).unwrap().collection("events");
    events.insert(("e-1", doc! {})).unwrap();
    let learner = cluster.join_new_node(&["--learner"]);
    let url = cluster.url(learner);
    events.insert(("e-2", doc! {})).unwrap();
    let options = ConnectOptions::new().reads(Reads::Linearizable);
    let learner_events = options.connect(&url).unwrap().collection("events");
    assert_eq!(learner_events.count().unwrap(), 2);
    // The leader gives votes in the order of the nodes, so the learner would get one before a later node.
    cluster.await_followers_caught_up();
    cluster.join_and_await_role("voter");
    cluster.await_followers_caught_up();
    let nodes = send_node_request(&url, NodeAdminRequest::Status).unwrap().nodes;
    assert_eq!(nodes.iter().find(|node| node.node == 4).unwrap().role, "learner");
    cluster.kill(learner);
    // Any node can be asked, although only the leader notices this.
    let follower_url = cluster.url(cluster.leader() % 3 + 1);
    wait::until("the status reports the learner", || {
        shell
            .run_ok(&format!("blockdb --db {follower_url} cluster status"))
            .contains("cluster remove 4")
    });
}

#[test]
fn a_leader_hands_over_the_lead_before_it_is_removed() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(folder.path(), |db| {
        db.create_collection("events", CollectionOptions::new()).unwrap();
    });
    let events = Db::connect(&cluster.urls()).unwrap().collection("events");
    events.insert(("before", doc! {})).unwrap();
    // The request reaches the leader directly, and then through another node.
    let first_leader = cluster.leader();
    let status =
        send_node_request(&cluster.url(first_leader), NodeAdminRequest::RemoveNode(first_leader))
            .unwrap();
    let remaining_nodes: Vec<u64> = status.nodes.iter().map(|node| node.node).collect();
    assert!(remaining_nodes.len() == 2 && !remaining_nodes.contains(&first_leader), "{status:?}");
    events.insert(("between", doc! {})).unwrap();
    let second_leader = status.leader;
    let last_node = remaining_nodes.into_iter().find(|node| *node != second_leader).unwrap();
    let status =
        send_node_request(&cluster.url(last_node), NodeAdminRequest::RemoveNode(second_leader))
            .unwrap();
    assert_eq!((status.leader, status.nodes.len()), (last_node, 1), "{status:?}");
    let events = Db::connect(&cluster.url(last_node)).unwrap().collection("events");
    events.insert(("after", doc! {})).unwrap();
    assert_eq!(events.count().unwrap(), 3);
}

#[test]
fn a_node_joins_takes_the_lead_and_leaves_and_nothing_is_lost() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(folder.path(), |db| {
        let events = db.create_collection("events", CollectionOptions::new()).unwrap();
        events.insert_many((0..5000).map(|n| (format!("before-{n:05}"), doc! { "n": n }))).unwrap();
    });
    let db = Db::connect(&cluster.urls()).unwrap();
    let events = db.collection("events");
    assert_eq!(events.count().unwrap(), 5000);

    // A new node copies the existing data and becomes a voter.
    let new_node = cluster.join_and_await_role("voter");
    let new_node_url = cluster.url(new_node);
    let first_url = cluster.url(1);
    let status_of =
        |node: u64| send_node_request(&cluster.url(node), NodeAdminRequest::Status).unwrap();

    // Writes continue after a planned change of the leader, without a further election.
    for target_node in [new_node, cluster.leader()] {
        events.insert((format!("to-{target_node}"), doc! {})).unwrap();
        let term_before = status_of(cluster.leader()).term;
        send_node_request(&first_url, NodeAdminRequest::TransferLead(Some(target_node))).unwrap();
        events.insert((format!("on-{target_node}"), doc! {})).unwrap();
        let status_after = status_of(target_node);
        assert_eq!((status_after.leader, status_after.term), (target_node, term_before + 1));
        cluster.await_followers_caught_up();
        assert_eq!(status_of(new_node).leader, target_node);
    }
    assert_eq!(Db::connect(&new_node_url).unwrap().collection("events").count().unwrap(), 5004);

    // A drained node hands over the lead and does not lead again.
    let drained_node = cluster.leader();
    let successor =
        send_node_request(&cluster.url(drained_node), NodeAdminRequest::Drain).unwrap().leader;
    assert!(![0, drained_node].contains(&successor), "node {successor} leads");
    events.insert(("after the drain", doc! {})).unwrap();
    cluster.await_followers_caught_up();
    assert_eq!(status_of(new_node).leader, successor);
    if successor == new_node {
        let other = (1..=3).find(|node| *node != drained_node);
        send_node_request(&new_node_url, NodeAdminRequest::TransferLead(other)).unwrap();
    }

    // `cluster status` on another node lists the drained one when the leader has compared the ledgers again.
    let shell = Shell::new();
    wait::until("the status lists the drained node", || {
        let status = shell.run_ok(&format!("blockdb --db {new_node_url} cluster status"));
        status.contains(&format!("node {drained_node} is drained"))
    });

    // After the new node has left, the remaining three nodes survive the loss of their leader.
    shell.run_ok(&format!("blockdb --db {new_node_url} cluster leave"));
    let status = shell.run_ok(&format!("blockdb --db {new_node_url} cluster status"));
    // The node itself may not know it yet.
    let removal_messages = ["node 4 responds, but it was removed", "node 4 was removed"];
    assert!(removal_messages.iter().any(|sentence| status.contains(sentence)), "{status}");
    wait::until("the node logs its removal", || {
        cluster.log(new_node).contains("node 4 was removed from its cluster")
    });
    // The removed node offers no data, and does not become another cluster.
    let removed_node_status = send_node_request(&new_node_url, NodeAdminRequest::Status).unwrap();
    assert!(removed_node_status.nodes.iter().all(|node| node.node != 4), "{removed_node_status:?}");
    let connect_result = ConnectOptions::new().reads(Reads::Local).connect(&new_node_url);
    let error = connect_result.and_then(|db| db.collection("events").count()).unwrap_err();
    assert!(error.detail().contains("node 4 was removed"), "{error}");
    cluster.kill(new_node);
    let new_node_data = folder.path().join(format!("node-{new_node}/data"));
    for subcommand in ["serve", "cluster recover"] {
        let output = shell.run(&format!("blockdb --db {} {subcommand}", new_node_data.display()));
        assert!(
            output.status != 0 && output.stderr.contains("removed from its cluster"),
            "{output:?}"
        );
    }
    let leader = cluster.leader();
    cluster.kill(leader);
    events.insert(("after the kill", doc! {})).unwrap();
    assert_eq!(events.count().unwrap(), 5006);
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
    cluster.start_node(leader);
    let status = send_node_request(
        &format!("http://{}", cluster.addresses[&leader]),
        NodeAdminRequest::Status,
    )
    .unwrap();
    assert_eq!(status.nodes.len(), 3, "{status:?}");

    // A node that was stopped when it was removed does not start again.
    cluster.kill(leader);
    send_node_request(&cluster.url(cluster.leader()), NodeAdminRequest::RemoveNode(leader))
        .unwrap();
    let output =
        shell.run(&format!("blockdb --db {}/node-{leader}/data serve", folder.path().display()));
    assert!(
        output.status != 0 && output.stderr.contains("was removed from its cluster"),
        "{output:?}"
    );
}
