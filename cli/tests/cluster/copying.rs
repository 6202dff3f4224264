//! Tests of the data of a node: copies of it, and data that differs from that of the other nodes. `core/src/raft/tests`
//! and the simulation in `tests/tests/cluster` test refused and interrupted copies in detail.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Stdio;

use blockdb::internals::raft::membership::bootstrap;
use blockdb::internals::raft::peer::{identity_target, new_peer_client};
use blockdb::internals::raft::state_transfer::copy_receiver::ReceivingFolder;
use blockdb::internals::raft::{LogId, MemberAddresses, Membership, MissingEntries, Vote};
use blockdb::{
    Collection, CollectionOptions, ConnectOptions, Db, Options, Reads, VerifyOptions, doc,
};
use blockdb_proto::cluster as wire;
use blockdb_server::node::cluster::{NodeAdminRequest, send_node_request};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{clusters, ports, process, wait};

use crate::shell::Shell;
use crate::shell::cluster::{Cluster, ElectionTimeout};

/// Begins to replace the data of a stopped node by a copy, which deletes the data.
pub fn interrupt_data_copy(data_dir: &Path) {
    let leader_vote = Vote::new_committed(u64::MAX, 1);
    let missing =
        MissingEntries { leader_vote, last_purged: LogId::new_term_index(u64::MAX, u64::MAX) };
    let folder = ReceivingFolder::for_stopped_node(data_dir, &Options::new(), Some(&missing))
        .unwrap()
        .unwrap();
    drop(folder.begin_copy().unwrap());
}

#[test]
fn a_node_copies_the_data_again_if_its_folder_is_an_older_copy_or_a_copy_was_interrupted() {
    let shell = Shell::new();
    let (mut cluster, events) = start_with_events(&shell);
    let insert_20_records = |first_key: i64| {
        (first_key..first_key + 20)
            .for_each(|n| drop(events.insert((n.to_string(), doc! {})).unwrap()));
    };
    insert_20_records(0);
    let node = cluster.leader() % 3 + 1;
    let data = format!("node-{node}/data");
    cluster.kill(node);
    shell.run_ok(&format!("cp -r {data} older"));
    cluster.start_node(node);
    insert_20_records(20);
    cluster.kill(node);
    shell.run_ok(&format!("rm -r {data} && mv older {data}"));
    cluster.start_node(node);
    cluster.kill(node);
    interrupt_data_copy(&shell.path(&data));
    cluster.start_node(node);
    // Without the third node, each write needs this one.
    let leader = cluster.leader();
    cluster.kill((1..=3).find(|other| *other != node && *other != leader).unwrap());
    insert_20_records(40);
    let options = ConnectOptions::new().reads(Reads::Linearizable);
    let events_on_node = options.connect(&cluster.url(node)).unwrap().collection("events");
    assert_eq!(events_on_node.count().unwrap(), 60);
}

#[test]
fn the_folders_of_a_stopped_cluster_have_all_records_and_signatures() {
    let shell = Shell::new();
    let (mut cluster, events) = start_with_events(&shell);
    (0..5).for_each(|n| drop(events.insert((n.to_string(), doc! {})).unwrap()));
    cluster.terminate_all();
    check_stopped_folders(&shell);
}

#[test]
fn a_node_that_has_led_before_stores_the_last_signatures_when_it_stops() {
    let shell = Shell::new();
    let (mut cluster, events) = start_with_events(&shell);
    events.insert(("0", doc! {})).unwrap();
    events.checkpoint().unwrap();
    send_node_request(&cluster.url(cluster.leader()), NodeAdminRequest::TransferLead(None))
        .unwrap();
    cluster.await_followers_caught_up();
    (1..5).for_each(|n| drop(events.insert((n.to_string(), doc! {})).unwrap()));
    cluster.terminate_all();
    check_stopped_folders(&shell);
}

/// Starts three nodes with the collection `events`. Each of them follows the leader.
fn start_with_events(shell: &Shell) -> (Cluster, Collection) {
    let cluster = Cluster::start(&shell.path(""), |db| {
        db.create_collection("events", CollectionOptions::new()).unwrap();
    });
    let events = Db::connect(&cluster.urls()).unwrap().collection("events");
    (cluster, events)
}

/// Checks that each of three nodes has the records 0 to 4, and a signed checkpoint with all of them.
fn check_stopped_folders(shell: &Shell) {
    for node in 1..=3 {
        let db = Options::new().read_only(true).open(shell.path(&format!("node-{node}/data")));
        let db = db.unwrap();
        let events = db.collection("events");
        assert_eq!(events.count().unwrap(), 5, "node {node}");
        let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
        assert!(report.is_clean(), "node {node}: {:?}", report.faults);
        let last = events.get("4").unwrap().unwrap();
        let checkpoint = events.checkpoint().unwrap();
        let signed_size: u64 = checkpoint.lines().nth(1).unwrap().parse().unwrap();
        assert!(signed_size > last.seq, "node {node}: {checkpoint}");
    }
}

#[test]
fn a_node_that_copies_data_can_be_stopped() {
    let shell = Shell::new();
    let addresses: [String; 4] = std::array::from_fn(|_| ports::reserve_address());
    let nodes = [0, 1].map(|node| {
        let folder = shell.path(&format!("node-{node}"));
        std::fs::create_dir(&folder).unwrap();
        (
            folder.join("data"),
            MemberAddresses::new(addresses[2 + node].clone(), addresses[node].clone()).unwrap(),
        )
    });
    bootstrap::bootstrap_cluster(&Options::new(), &nodes).unwrap();
    let mut server = ServerProcess::start_with(&shell.path("node-0"), &["--listen", &addresses[0]]);
    let (identity, _) =
        bootstrap::identity_and_peer_client_addresses(&Options::new(), &nodes[0].0).unwrap();
    // The request tells the node that its leader has deleted the log up to `deleted`, so it needs a copy.
    let request = wire::CopyNeededRequest {
        target: Some(identity_target(identity)),
        vote: Some(wire::Vote { term: 1000, node: 2, committed: true }),
        deleted: Some(wire::LogId { term: 1000, index: 1_000_000 }),
    };
    let send_request =
        async { new_peer_client(&addresses[2], None).unwrap().copy_needed(request).await };
    tokio::runtime::Runtime::new().unwrap().block_on(send_request).unwrap();
    // The other node does not run, so this one tries to reach it again and again.
    server.await_log_line("copying the ledgers failed");
    assert!(server.terminate().success());
}

#[test]
fn a_new_node_can_be_stopped_before_it_has_joined() {
    let shell = Shell::new();
    let addresses: [String; 3] = std::array::from_fn(|_| ports::reserve_address());
    let mut command = process::blockdb_command();
    command.args(["--db", "data", "serve", "--join", &addresses[0]]);
    command.args(["--listen", &addresses[1], "--peer-listen", &addresses[2]]);
    command.current_dir(shell.path("")).stderr(Stdio::null());
    let node = ServerProcess::spawn(command);
    // The node marks its folder before it tries to connect. No other node runs.
    wait::until("the node marks its folder", || shell.path("data/copying").exists());
    // In a container, the system would ignore a signal without a handler.
    assert!(node.terminate().success());
}

/// The three databases have the same id and size, but one record differs in one of them.
#[test]
fn a_node_whose_data_differs_from_the_others_stops() {
    clusters::lock_exclusive_cluster_run();
    let shell = Shell::new();
    let addresses: [String; 6] = std::array::from_fn(|_| ports::reserve_address());
    let data_dir_of = |node: usize| shell.path(&format!("node-{node}/data"));
    let copy_first_node_to = |to: usize| shell.run_ok(&format!("cp -r node-1 node-{to}"));
    let write = |node: usize, number: i64| {
        let db = Db::open(data_dir_of(node)).unwrap();
        db.collection("events").insert(("e-1", doc! { "n": number })).unwrap();
        db.close().unwrap();
    };
    std::fs::create_dir_all(data_dir_of(1).parent().unwrap()).unwrap();
    let db = Db::open(data_dir_of(1)).unwrap();
    db.create_collection("events", Default::default()).unwrap();
    db.close().unwrap();
    copy_first_node_to(3);
    write(1, 1);
    copy_first_node_to(2);
    write(3, 2);
    let members = (1..=3_u64).map(|node| {
        let port_index = 2 * (node as usize - 1);
        (
            node,
            MemberAddresses::new(addresses[port_index + 1].clone(), addresses[port_index].clone())
                .unwrap(),
        )
    });
    let voters = vec![BTreeSet::from([1, 2, 3])];
    let members = Membership::new(voters, members.collect::<BTreeMap<_, _>>()).unwrap();
    for node in 1..=3 {
        bootstrap::bootstrap_node(
            &data_dir_of(node),
            &Options::new(),
            node as u64,
            [7; 16],
            &members,
        )
        .unwrap();
    }
    let variables = [ElectionTimeout::Long.env_variable()];
    let start =
        |node| ServerProcess::start_with_env(&shell.path(&format!("node-{node}")), &[], &variables);
    let mut servers: Vec<ServerProcess> = (1..=3).map(start).collect();
    let third = servers.pop().unwrap();
    let log = third.log_after_exit();
    assert!(log.contains("the data of this node differs from that of 2 others"), "{log}");
    let urls: Vec<_> = servers.iter().map(|server| server.url.clone()).collect();
    let events = Db::connect(&urls.join(",")).unwrap().collection("events");
    events.insert(("e-2", doc! {})).unwrap();
    assert_eq!(events.count().unwrap(), 2);
}
