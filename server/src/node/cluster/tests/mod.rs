//! Tests of a node, and their common part: a node that is the only one of its cluster and runs within the test
//! process.
//!
//! A single voter is its own majority. So no pause of the machine causes an election, and the default timers can stay.
#![allow(clippy::disallowed_methods, reason = "tests use real sockets and clocks")]

mod connections;
mod erasure;
mod inserts;
mod join;
mod leadership;
mod members;
mod rolling_upgrade;
mod shutdown;
mod state_transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use blockdb::internals::collection::CollectionId;
use blockdb::internals::host::Host;
use blockdb::internals::raft::membership::bootstrap;
use blockdb::internals::raft::peer::{PeerConnection, PeerNetwork, identity_target};
use blockdb::internals::raft::{MemberAddresses, Membership, NodeId};
use blockdb::internals::shard::member::ReplicaIdentity;
use blockdb::internals::shard::restart_point::RestartPoint;
use blockdb::{Db, Options, Result};
use blockdb_proto::cluster as wire;
use blockdb_test_support::{ports, wait};
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::Config;
use crate::Server;

/// A node that is the only one of its cluster.
struct SingleNodeCluster {
    folder: tempfile::TempDir,
    /// The address for other nodes.
    peer_address: String,
    runtime: Runtime,
}

impl SingleNodeCluster {
    fn bootstrap() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let peer_address = ports::reserve_address();
        let member = MemberAddresses::new(peer_address.clone(), ports::ANY_PORT_ADDRESS).unwrap();
        let nodes = [(folder.path().join("data"), member)];
        bootstrap::bootstrap_cluster(&Options::new(), &nodes).unwrap();
        let runtime = Runtime::new().unwrap();
        SingleNodeCluster { folder, peer_address, runtime }
    }

    /// Creates node 1 of a cluster with these sets of voters and these members. All members have the address of node
    /// 1.
    fn bootstrap_with_voters_and_members(
        voters: Vec<BTreeSet<NodeId>>,
        members: &[NodeId],
    ) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let peer_address = ports::reserve_address();
        let member = MemberAddresses::new(peer_address.clone(), ports::ANY_PORT_ADDRESS).unwrap();
        let members: BTreeMap<_, _> = members.iter().map(|node| (*node, member.clone())).collect();
        let members = Membership::new(voters, members).unwrap();
        let data = folder.path().join("data");
        bootstrap::bootstrap_node(&data, &Options::new(), 1, [7; 16], &members).unwrap();
        SingleNodeCluster { folder, peer_address, runtime: Runtime::new().unwrap() }
    }

    fn open(&self) -> Db {
        Options::new().as_member().open(self.folder.path().join("data")).unwrap()
    }

    fn restart_point(&self) -> (CollectionId, RestartPoint) {
        let dir = self.folder.path().join("data");
        RestartPoint::load(&*Host::real().vfs, &dir, 0).unwrap().unwrap()
    }

    /// Makes the stopped node wait at its next start, because its last run has seen log entries that no node has any
    /// more. Returns the request of a leader that the node copies all data, which ends the start.
    fn simulate_lost_entries(&self) -> wire::CopyNeededRequest {
        let (id, mut restart_point) = self.restart_point();
        let member = restart_point.member_state.as_mut().unwrap();
        member.min_readable_index += 1000;
        let request = wire::CopyNeededRequest {
            target: Some(identity_target(member.identity)),
            vote: Some(wire::Vote { term: 1000, node: 9, committed: true }),
            deleted: Some(wire::LogId { term: 999, index: member.min_readable_index }),
        };
        restart_point.store(&*Host::real().vfs, &self.folder.path().join("data"), id, 0).unwrap();
        request
    }

    /// Starts a server that listens on `address` for clients.
    fn serve(&self, db: Db, address: &str) -> Result<Server> {
        self.serve_with(db, address, Config::default())
    }

    /// [`SingleNodeCluster::serve`] with other settings than the default ones.
    fn serve_with(&self, db: Db, address: &str, mut config: Config) -> Result<Server> {
        config.server.listen = address.to_owned();
        let started = async { timeout(wait::TIMEOUT, Server::start(db, config)).await };
        self.runtime.block_on(started).expect("the server starts in time")
    }

    /// Opens and serves the database, and waits until the node leads its cluster.
    fn start_as_leader(&self) -> (Db, Server) {
        let db = self.open();
        let server = self.serve(db.clone(), ports::ANY_PORT_ADDRESS).unwrap();
        let cluster = server.context().cluster.clone().unwrap();
        self.runtime.block_on(cluster.leader()).unwrap();
        (db, server)
    }
}

/// Creates a connection to the node at `address`.
fn connect_peer(identity: ReplicaIdentity, address: &str) -> PeerConnection {
    let member = MemberAddresses::new(address, "").unwrap();
    PeerNetwork::new(identity, Arc::default()).connection_to(identity.node_id, &member)
}
