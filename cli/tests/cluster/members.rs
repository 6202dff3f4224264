//! Tests of nodes that join a running cluster, with and without a vote, and leave it.

use std::time::{Duration, Instant};

use blockdb::{CollectionOptions, ConnectOptions, Db, Reads, VerifyOptions, doc};
use blockdb_server::node::cluster::{Question, ask};

use crate::erasing::await_that;
use crate::shell::Shell;
use crate::shell::cluster::{Cluster, free_ports};
use crate::shell::server::Server;

#[test]
fn a_learner_answers_reads_without_a_vote_and_is_reported_when_it_is_missing() {
    let shell = Shell::new();
    let cluster = Cluster::start(&shell.path(""), |db| {
        db.create_collection("events", CollectionOptions::new()).unwrap();
    });
    let events = Db::connect(&cluster.urls()).unwrap().collection("events");
    events.insert(("e-1", doc! {})).unwrap();
    let [own, peer] = <[String; 2]>::try_from(free_ports(2)).unwrap();
    let seed = ask(&cluster.url(1), Question::Status).unwrap().nodes[0].peer_address.clone();
    std::fs::create_dir(shell.path("learner")).unwrap();
    let arguments = ["--join", &seed, "--learner", "--listen", &own, "--peer-listen", &peer];
    let learner = Server::start_with(&shell.path("learner"), &arguments);
    // Other new nodes get their vote in this time.
    std::thread::sleep(Duration::from_secs(2));
    events.insert(("e-2", doc! {})).unwrap();
    let options = ConnectOptions::new().reads(Reads::Linearizable);
    let copy = options.connect(&learner.url).unwrap().collection("events");
    assert_eq!(copy.count().unwrap(), 2);
    let nodes = ask(&learner.url, Question::Status).unwrap().nodes;
    assert_eq!(nodes.iter().find(|node| node.node == 4).unwrap().role, "learner");
    drop(learner);
    // Any node can be asked, although only the leader notices this.
    let follower = cluster.url(cluster.leader() % 3 + 1);
    let begun = Instant::now();
    while !shell.ok(&format!("blockdb --db {follower} cluster status")).contains("cluster remove 4")
    {
        assert!(begun.elapsed() < Duration::from_secs(30));
        std::thread::sleep(Duration::from_millis(200));
    }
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
    let status = ask(&cluster.url(first), Question::Remove(first)).unwrap();
    let left: Vec<u64> = status.nodes.iter().map(|node| node.node).collect();
    assert!(left.len() == 2 && !left.contains(&first), "{status:?}");
    events.insert(("between", doc! {})).unwrap();
    let second = status.leader;
    let last = left.into_iter().find(|node| *node != second).unwrap();
    let status = ask(&cluster.url(last), Question::Remove(second)).unwrap();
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
    let ports = free_ports(2);
    let new = folder.path().join("new");
    std::fs::create_dir(&new).unwrap();
    let url = format!("http://{}", cluster.addresses[&1]);
    let seed = ask(&url, Question::Status).unwrap().nodes[1].peer_address.clone();
    let arguments = ["--join", &seed, "--listen", &ports[0], "--peer-listen", &ports[1]];
    let joined = Server::start_with(&new, &arguments);
    let begun = Instant::now();
    let role = || {
        let status = ask(&joined.url, Question::Status).unwrap();
        status.nodes.iter().find(|node| node.node == 4).map(|node| node.role.clone())
    };
    while role().as_deref() != Some("voter") {
        assert!(begun.elapsed() < Duration::from_secs(30), "{:?}", role());
        std::thread::sleep(Duration::from_millis(20));
    }

    // A majority does not need the new node, so it can learn of a leader after the first write.
    let known_leader = || ask(&joined.url, Question::Status).unwrap().leader;

    // Writes continue immediately after a planned change of the leader.
    for to in [4, cluster.leader()] {
        events.insert((format!("to-{to}"), doc! {})).unwrap();
        ask(&url, Question::TransferLead(Some(to))).unwrap();
        let handed = Instant::now();
        events.insert((format!("on-{to}"), doc! {})).unwrap();
        println!("written {:?} after node {to} took the lead", handed.elapsed());
        await_that("the new node knows the leader", || known_leader() == to);
    }
    assert_eq!(Db::connect(&joined.url).unwrap().collection("events").count().unwrap(), 5004);

    // A drained node hands over the lead and does not lead again.
    let drained = cluster.leader();
    ask(&cluster.url(drained), Question::Drain).unwrap();
    let handed = Instant::now();
    events.insert(("after the drain", doc! {})).unwrap();
    println!("written {:?} after node {drained} was drained", handed.elapsed());
    await_that("another node leads", || ![0, drained].contains(&known_leader()));
    if known_leader() == 4 {
        let other = (1..=3).find(|node| *node != drained);
        ask(&joined.url, Question::TransferLead(other)).unwrap();
    }

    // `cluster status` on another node lists the drained one when the leader has compared the ledgers again.
    let shell = Shell::new();
    let begun = Instant::now();
    let status = || shell.ok(&format!("blockdb --db {} cluster status", joined.url));
    while !status().contains(&format!("node {drained} is drained")) {
        assert!(begun.elapsed() < Duration::from_secs(30), "{}", status());
        std::thread::sleep(Duration::from_millis(200));
    }

    // After the new node has left, the remaining three nodes survive the loss of their leader.
    shell.ok(&format!("blockdb --db {} cluster leave", joined.url));
    let status = shell.ok(&format!("blockdb --db {} cluster status", joined.url));
    // The node itself may not know it yet.
    let says_it = ["node 4 responds, but it was removed", "node 4 was removed"];
    assert!(says_it.iter().any(|sentence| status.contains(sentence)), "{status}");
    let begun = Instant::now();
    while !joined.log().contains("node 4 was removed from its cluster") {
        assert!(begun.elapsed() < Duration::from_secs(10), "{}", joined.log());
        std::thread::sleep(Duration::from_millis(50));
    }
    // The removed node offers no data, and does not become another cluster.
    let own = ask(&joined.url, Question::Status).unwrap();
    assert!(own.nodes.iter().all(|node| node.node != 4), "{own:?}");
    let reader = ConnectOptions::new().reads(Reads::Local).connect(&joined.url);
    let refused = reader.and_then(|db| db.collection("events").count()).unwrap_err();
    assert!(refused.detail().contains("node 4 was removed"), "{refused}");
    drop(joined);
    for line in ["serve", "cluster recover"] {
        let ran = shell.run(&format!("blockdb --db {}/data {line}", new.display()));
        assert!(ran.status != 0 && ran.stderr.contains("removed from its cluster"), "{ran:?}");
    }
    let leader = cluster.leader();
    cluster.kill(leader);
    events.insert(("after the kill", doc! {})).unwrap();
    assert_eq!(events.count().unwrap(), 5006);
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
    cluster.start_node(leader);
    let status = ask(&format!("http://{}", cluster.addresses[&leader]), Question::Status).unwrap();
    assert_eq!(status.nodes.len(), 3, "{status:?}");

    // A node that was stopped when it was removed does not start again.
    cluster.kill(leader);
    ask(&cluster.url(cluster.leader()), Question::Remove(leader)).unwrap();
    let ran =
        shell.run(&format!("blockdb --db {}/node-{leader}/data serve", folder.path().display()));
    assert!(ran.status != 0 && ran.stderr.contains("was removed from its cluster"), "{ran:?}");
}
