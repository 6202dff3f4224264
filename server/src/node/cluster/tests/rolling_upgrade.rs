//! Tests of the level of a cluster. `cargo xtask upgrade` runs real earlier programs.

use std::collections::BTreeSet;

use blockdb::internals::raft::membership::members;
use blockdb::internals::raft::peer::{identity_target, new_peer_client};
use blockdb::internals::shard::environment::feature_level::FeatureLevel;
use blockdb::internals::shard::member::ReplicaIdentity;
use blockdb_proto::cluster as wire;
use blockdb_test_support::{ports, wait};

use super::SingleNodeCluster;

#[test]
fn the_level_rises_by_itself_and_an_earlier_program_is_refused_then() {
    let node =
        SingleNodeCluster::bootstrap_with_voters_and_members(vec![BTreeSet::from([1])], &[1]);
    let (db, server) = node.start_as_leader();
    let cluster = server.context().cluster.clone().unwrap();
    wait::until("the level has risen", || {
        db.database().shard.env.feature_levels.all_nodes_support(FeatureLevel::CURRENT)
    });
    node.runtime.block_on(async {
        let mut client = new_peer_client(&node.peer_address, None).unwrap();
        let peer_address = ports::reserve_address();
        let folder = vec![1; 16].into();
        let join = wire::JoinRequest { peer_address, folder, ..Default::default() };
        let error = client.join(join.clone()).await.unwrap_err();
        assert!(error.message().contains("an earlier version"), "{error}");
        assert_eq!(members::other_members(cluster.raft_node(), 1).len(), 0);

        // A member returns with a program that states no level.
        client
            .join(wire::JoinRequest { level: FeatureLevel::CURRENT.number(), ..join })
            .await
            .unwrap();
        // The identity of the sender, in the form of the wire protocol.
        let from = Some(identity_target(ReplicaIdentity { node_id: 2, ..cluster.identity() }));
        // With the RPC `recall`, a node asks another one what it knows about its membership.
        let recall = wire::RecallRequest { from: from.clone(), ..Default::default() };
        let is_listed = || cluster.status().problems.concat().contains("node 2 is refused");
        assert!(client.recall(recall.clone()).await.is_err() && is_listed());
        assert!(client.copy(wire::CopyRequest { target: from, level: 0 }).await.is_err());
        client
            .recall(wire::RecallRequest { level: FeatureLevel::CURRENT.number(), ..recall })
            .await
            .unwrap();
        assert!(!is_listed());
    });
    node.runtime.block_on(server.stop()).unwrap();
}
