//! Tests of changes of the members: nodes that join, get a vote, are removed or are lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use blockdb::Options;
use blockdb::api::remote::Credentials;
use blockdb::internals::raft::membership::{bootstrap, leader_transfer, members, quorum_loss};
use blockdb::internals::raft::peer::new_peer_client;
use blockdb::internals::raft::{MemberAddresses, Membership};
use blockdb::internals::shard::environment::feature_level::FeatureLevel;
use blockdb_proto::cluster as wire;
use blockdb_test_support::{ports, wait};
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::SingleNodeCluster;
use crate::Config;
use crate::node::cluster::{ClusterNode, NodeAdminRequest, join_cluster, send_node_request};

/// Returns the whole HTTP response of the server at `address` for `/health/ready`.
fn fetch_readiness(address: SocketAddr) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
    let request = "GET /health/ready HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// The number of sets of voters. It is 2 during a change of the voters.
fn voter_set_count(cluster: &ClusterNode) -> usize {
    let metrics = cluster.raft_node().metrics();
    metrics.borrow_watched().membership_config.get_joint_config().len()
}

#[test]
fn a_node_that_joins_again_replaces_the_learner_of_its_first_attempt() {
    let node = SingleNodeCluster::bootstrap();
    let server = node.serve(node.open(), ports::ANY_PORT_ADDRESS).unwrap();
    let cluster = server.context().cluster.clone().unwrap();
    let join = |address: &str, folder_id_byte: u8| {
        let request = wire::JoinRequest {
            peer_address: address.to_owned(),
            folder: vec![folder_id_byte; 16].into(),
            level: FeatureLevel::CURRENT.number(),
            ..wire::JoinRequest::default()
        };
        node.runtime.block_on(async {
            cluster.leader().await.unwrap();
            new_peer_client(&node.peer_address, None).unwrap().join(request).await
        })
    };
    let members = || cluster.status().nodes.iter().map(|node| node.node).collect::<Vec<_>>();
    let [first, second, third] =
        [ports::reserve_address(), ports::reserve_address(), ports::reserve_address()];
    // The processes of these nodes end after they got their numbers.
    for (address, folder_id_byte, expected) in [
        (&first, 1, vec![1, 2]),
        (&second, 1, vec![1, 3]),
        (&second, 2, vec![1, 4]),
        (&third, 3, vec![1, 4, 5]),
    ] {
        join(address, folder_id_byte).unwrap();
        assert_eq!(members(), expected, "{address} {folder_id_byte}");
    }
    // Only an operator removes a voter.
    let error = join(&node.peer_address, 4).unwrap_err();
    assert_eq!(error.code(), tonic::Code::InvalidArgument, "{error}");
    let problems = cluster.status().problems;
    for learner in [4, 5] {
        let command = format!("`blockdb cluster remove {learner}`");
        assert!(problems.iter().any(|problem| problem.contains(&command)), "{problems:?}");
    }
    node.runtime.block_on(server.stop()).unwrap();
}

#[test]
fn a_new_node_does_not_replace_a_running_one_with_the_same_address() {
    let node = SingleNodeCluster::bootstrap();
    let server = node.serve(node.open(), ports::ANY_PORT_ADDRESS).unwrap();
    let cluster = server.context().cluster.clone().unwrap();
    let request = wire::JoinRequest {
        peer_address: ports::reserve_address(),
        client_address: ports::ANY_PORT_ADDRESS.to_owned(),
        learner: true,
        folder: vec![1; 16].into(),
        level: FeatureLevel::CURRENT.number(),
        unencrypted: false,
    };
    let dir = node.folder.path().join("learner");
    let seeds = [node.peer_address.clone()];
    let options = Options::new();
    let credentials = Credentials::default();
    let joined = async {
        timeout(wait::TIMEOUT, join_cluster(&dir, &options, &seeds, &request, None, &credentials))
            .await
    };
    node.runtime.block_on(joined).expect("the node joins in time").unwrap();
    let db = Options::new().as_member().open(&dir).unwrap();
    let mut config = Config::default();
    config.health.interval_ms = 100;
    // The disk of the test machine may be nearly full.
    config.alerts.disk_free_bytes_min = 1;
    let learner = node.serve_with(db, ports::ANY_PORT_ADDRESS, config).unwrap();
    let error = node.runtime.block_on(async {
        new_peer_client(&node.peer_address, None).unwrap().join(request).await.unwrap_err()
    });
    assert!(error.message().contains("node 2 is running"), "{error}");
    assert_eq!(cluster.status().nodes.len(), 2);

    // A removed learner gets no log entry about this. It learns it from the other node.
    let removal = members::remove(cluster.raft_node(), &cluster.database, 2);
    node.runtime.block_on(removal).unwrap();
    let learner_node = learner.context().cluster.clone().unwrap();
    wait::until("the learner knows that it was removed", || {
        learner_node.leader_contact().retirement_error().is_some()
    });
    let status = learner_node.status();
    assert!(
        status.nodes.len() == 1 && status.problems[0].contains("node 2 was removed"),
        "{status:?}"
    );
    // A load balancer must not send requests to the removed node.
    wait::until_ok("the learner is not ready", || {
        let response = fetch_readiness(learner.address());
        let is_refused =
            response.starts_with("HTTP/1.1 503") && response.contains("node 2 was removed");
        if is_refused { Ok(()) } else { Err(response) }
    });
    node.runtime.block_on(learner.stop()).unwrap();
    node.runtime.block_on(server.stop()).unwrap();
}

#[test]
fn a_leader_completes_the_change_of_voters_that_an_earlier_one_has_begun() {
    // After the first step of a change there are two sets of voters. Here they are equal.
    let node = SingleNodeCluster::bootstrap_with_voters_and_members(
        vec![BTreeSet::from([1]), BTreeSet::from([1])],
        &[1],
    );
    let server = node.serve(node.open(), ports::ANY_PORT_ADDRESS).unwrap();
    let cluster = server.context().cluster.clone().unwrap();
    wait::until("the change is complete", || voter_set_count(&cluster) <= 1);
    node.runtime.block_on(server.stop()).unwrap();
}

#[test]
fn the_number_of_a_first_node_is_not_given_again_after_its_removal() {
    let node =
        SingleNodeCluster::bootstrap_with_voters_and_members(vec![BTreeSet::from([1])], &[1, 2]);
    let server = node.serve(node.open(), ports::ANY_PORT_ADDRESS).unwrap();
    let cluster = server.context().cluster.clone().unwrap();
    let request = wire::JoinRequest {
        peer_address: ports::reserve_address(),
        folder: vec![1; 16].into(),
        level: FeatureLevel::CURRENT.number(),
        ..wire::JoinRequest::default()
    };
    let joined = node.runtime.block_on(async {
        cluster.leader().await.unwrap();
        members::remove(cluster.raft_node(), &cluster.database, 2).await.unwrap();
        new_peer_client(&node.peer_address, None).unwrap().join(request).await.unwrap()
    });
    assert_eq!(joined.into_inner().target.unwrap().node, 3);
    node.runtime.block_on(server.stop()).unwrap();
}

#[test]
fn a_node_continues_alone_if_the_second_one_is_lost_when_it_gets_its_vote() {
    let node =
        SingleNodeCluster::bootstrap_with_voters_and_members(vec![BTreeSet::from([1])], &[1, 2]);
    let server = node.serve(node.open(), ports::ANY_PORT_ADDRESS).unwrap();
    let cluster = server.context().cluster.clone().unwrap();
    node.runtime.block_on(cluster.leader()).unwrap();
    // Node 2 does not run, so the cluster can agree on nothing from now on.
    let change = ChangeMembers::AddVoterIds(BTreeSet::from([2]));
    let raft = cluster.raft_node().clone();
    let membership_change =
        node.runtime.spawn(async move { raft.change_membership(change, true).await });
    wait::until("the change has begun", || members::voters(cluster.raft_node()).contains(&2));
    let removal = members::remove(cluster.raft_node(), &cluster.database, 2);
    let error = node.runtime.block_on(removal).unwrap_err();
    membership_change.abort();
    assert!(
        !matches!(node.runtime.block_on(membership_change), Ok(Ok(_))),
        "the change is complete"
    );
    let problems = cluster.status().problems;
    for advice in [error.detail(), problems[0].as_str()] {
        assert!(advice.contains("`blockdb cluster recover`"), "{advice}");
    }
    assert!(!problems.iter().any(|it| it.contains("cluster remove")), "{problems:?}");
    node.runtime.block_on(server.stop()).unwrap();

    quorum_loss::force_new_cluster(&node.folder.path().join("data"), &Options::new(), None)
        .unwrap();
    let db = node.open();
    let server = node.serve(db.clone(), ports::ANY_PORT_ADDRESS).unwrap();
    let cluster = server.context().cluster.clone().unwrap();
    node.runtime.block_on(cluster.leader()).unwrap();
    db.create_collection("events", Default::default()).unwrap();
    assert_eq!(cluster.status().nodes.len(), 1);
    node.runtime.block_on(server.stop()).unwrap();
}

#[test]
fn a_cluster_with_a_leader_keeps_running_and_reports_the_newer_cluster_of_a_recovered_node() {
    // Node 1 is the only voter, so it leads without node 2.
    let [first_address, second_address] = [ports::reserve_address(), ports::reserve_address()];
    let member = |address: &str| MemberAddresses::new(address, ports::ANY_PORT_ADDRESS).unwrap();
    let nodes = BTreeMap::from([(1, member(&first_address)), (2, member(&second_address))]);
    let membership = Membership::new(vec![BTreeSet::from([1])], nodes).unwrap();
    let [original_node, recovered_node] =
        [(1, first_address), (2, second_address)].map(|(number, peer_address)| {
            let folder = tempfile::tempdir().unwrap();
            let data = folder.path().join("data");
            bootstrap::bootstrap_node(&data, &Options::new(), number, [7; 16], &membership)
                .unwrap();
            SingleNodeCluster { folder, peer_address, runtime: Runtime::new().unwrap() }
        });
    quorum_loss::force_new_cluster(
        &recovered_node.folder.path().join("data"),
        &Options::new(),
        None,
    )
    .unwrap();
    let (db, server) = original_node.start_as_leader();
    let cluster = server.context().cluster.clone().unwrap();
    wait::until("the lead is confirmed", || cluster.leader_contact().is_connected());

    let recovered_server =
        recovered_node.serve(recovered_node.open(), ports::ANY_PORT_ADDRESS).unwrap();
    let expected = "a newer cluster continues this database";
    let problem = wait::until_ok("the newer cluster is reported", || {
        let problems = cluster.status().problems;
        problems.iter().find(|problem| problem.contains(expected)).cloned().ok_or(problems)
    });
    assert!(problem.contains(&format!("node 2 ({})", recovered_node.peer_address)), "{problem}");
    assert!(problem.contains("`blockdb cluster remove 2`"), "{problem}");
    assert!(cluster.leader_contact().retirement_error().is_none());
    db.create_collection("events", Default::default()).unwrap();
    recovered_node.runtime.block_on(recovered_server.stop()).unwrap();
    original_node.runtime.block_on(server.stop()).unwrap();
}

#[test]
fn the_only_voter_cannot_be_removed() {
    let node = SingleNodeCluster::bootstrap();
    let server = node.serve(node.open(), ports::ANY_PORT_ADDRESS).unwrap();
    let url = format!("http://{}", server.address());
    let error = send_node_request(&url, NodeAdminRequest::RemoveNode(1)).unwrap_err();
    assert!(error.detail().contains("the only voter"), "{error}");
    node.runtime.block_on(server.stop()).unwrap();
}

#[test]
fn the_reason_is_given_if_a_node_cannot_take_the_lead() {
    let node =
        SingleNodeCluster::bootstrap_with_voters_and_members(vec![BTreeSet::from([1])], &[1, 2]);
    let server = node.serve(node.open(), ports::ANY_PORT_ADDRESS).unwrap();
    let cluster = server.context().cluster.clone().unwrap();
    for (number, reason) in [(0, "the only voter"), (2, "a learner"), (3, "has no node 3")] {
        let error = node.runtime.block_on(async {
            cluster.leader().await.unwrap();
            leader_transfer::transfer_leadership(
                cluster.raft_node(),
                cluster.applied_positions(),
                number,
            )
            .await
            .unwrap_err()
        });
        assert!(error.detail().contains(reason), "{error}");
    }
    node.runtime.block_on(server.stop()).unwrap();
}
