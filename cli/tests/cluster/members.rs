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
    let learner = cluster.join(&["--learner"]);
    let url = cluster.url(learner);
    events.insert(("e-2", doc! {})).unwrap();
    let options = ConnectOptions::new().reads(Reads::Linearizable);
    let copy = options.connect(&url).unwrap().collection("events");
    assert_eq!(copy.count().unwrap(), 2);
    // The leader gives votes in the order of the nodes, so the learner would get one before a later node.
    cluster.await_followers();
    cluster.join_as("voter");
    cluster.await_followers();
    let nodes = send_node_request(&url, NodeAdminRequest::Status).unwrap().nodes;
    assert_eq!(nodes.iter().find(|node| node.node == 4).unwrap().role, "learner");
    cluster.kill(learner);
    // Any node can be asked, although only the leader notices this.
    let follower = cluster.url(cluster.leader() % 3 + 1);
    wait::until("the status reports the learner", || {
        shell.ok(&format!("blockdb --db {follower} cluster status")).contains("cluster remove 4")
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
    let first = cluster.leader();
    let status = send_node_request(&cluster.url(first), NodeAdminRequest::Remove(first)).unwrap();
    let left: Vec<u64> = status.nodes.iter().map(|node| node.node).collect();
    assert!(left.len() == 2 && !left.contains(&first), "{status:?}");
    events.insert(("between", doc! {})).unwrap();
    let second = status.leader;
    let last = left.into_iter().find(|node| *node != second).unwrap();
    let status = send_node_request(&cluster.url(last), NodeAdminRequest::Remove(second)).unwrap();
    assert_eq!((status.leader, status.nodes.len()), (last, 1), "{status:?}");
    let events = Db::connect(&cluster.url(last)).unwrap().collection("events");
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
    let joined = cluster.join_as("voter");
    let joined_url = cluster.url(joined);
    let first_url = cluster.url(1);
    let status_of =
        |node: u64| send_node_request(&cluster.url(node), NodeAdminRequest::Status).unwrap();

    // Writes continue after a planned change of the leader, without a further election.
    for to in [joined, cluster.leader()] {
        events.insert((format!("to-{to}"), doc! {})).unwrap();
        let before = status_of(cluster.leader()).term;
        send_node_request(&first_url, NodeAdminRequest::TransferLead(Some(to))).unwrap();
        events.insert((format!("on-{to}"), doc! {})).unwrap();
        let after = status_of(to);
        assert_eq!((after.leader, after.term), (to, before + 1));
        cluster.await_followers();
        assert_eq!(status_of(joined).leader, to);
    }
    assert_eq!(Db::connect(&joined_url).unwrap().collection("events").count().unwrap(), 5004);

    // A drained node hands over the lead and does not lead again.
    let drained = cluster.leader();
    let successor =
        send_node_request(&cluster.url(drained), NodeAdminRequest::Drain).unwrap().leader;
    assert!(![0, drained].contains(&successor), "node {successor} leads");
    events.insert(("after the drain", doc! {})).unwrap();
    cluster.await_followers();
    assert_eq!(status_of(joined).leader, successor);
    if successor == joined {
        let other = (1..=3).find(|node| *node != drained);
        send_node_request(&joined_url, NodeAdminRequest::TransferLead(other)).unwrap();
    }

    // `cluster status` on another node lists the drained one when the leader has compared the ledgers again.
    let shell = Shell::new();
    wait::until("the status lists the drained node", || {
        let status = shell.ok(&format!("blockdb --db {joined_url} cluster status"));
        status.contains(&format!("node {drained} is drained"))
    });

    // After the new node has left, the remaining three nodes survive the loss of their leader.
    shell.ok(&format!("blockdb --db {joined_url} cluster leave"));
    let status = shell.ok(&format!("blockdb --db {joined_url} cluster status"));
    // The node itself may not know it yet.
    let says_it = ["node 4 responds, but it was removed", "node 4 was removed"];
    assert!(says_it.iter().any(|sentence| status.contains(sentence)), "{status}");
    wait::until("the node logs its removal", || {
        cluster.log(joined).contains("node 4 was removed from its cluster")
    });
    // The removed node offers no data, and does not become another cluster.
    let own = send_node_request(&joined_url, NodeAdminRequest::Status).unwrap();
    assert!(own.nodes.iter().all(|node| node.node != 4), "{own:?}");
    let reader = ConnectOptions::new().reads(Reads::Local).connect(&joined_url);
    let refused = reader.and_then(|db| db.collection("events").count()).unwrap_err();
    assert!(refused.detail().contains("node 4 was removed"), "{refused}");
    cluster.kill(joined);
    let joined_data = folder.path().join(format!("node-{joined}/data"));
    for line in ["serve", "cluster recover"] {
        let ran = shell.run(&format!("blockdb --db {} {line}", joined_data.display()));
        assert!(ran.status != 0 && ran.stderr.contains("removed from its cluster"), "{ran:?}");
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
    send_node_request(&cluster.url(cluster.leader()), NodeAdminRequest::Remove(leader)).unwrap();
    let ran =
        shell.run(&format!("blockdb --db {}/node-{leader}/data serve", folder.path().display()));
    assert!(ran.status != 0 && ran.stderr.contains("was removed from its cluster"), "{ran:?}");
}
