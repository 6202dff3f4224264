//! Tests of a node, and their common part: a node that is the only one of its cluster and runs within the test
//! process.
//!
//! A single voter is its own majority. So no pause of the machine causes an election, and the default timers can stay.
#![allow(clippy::disallowed_methods, reason = "tests use real sockets and clocks")]

mod connections;
mod copying;
mod erasing;
mod inserts;
mod joining;
mod leading;
mod members;
mod stopping;
mod upgrading;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use blockdb::internals::collection::CollectionId;
use blockdb::internals::host::Host;
use blockdb::internals::raft::membership::founding;
use blockdb::internals::raft::peer::{Peer, Peers, identity_target};
use blockdb::internals::raft::{Member, Membership, NodeId};
use blockdb::internals::shard::member::Identity;
use blockdb::internals::shard::restart_point::RestartPoint;
use blockdb::{Db, Options, Result};
use blockdb_proto::cluster as wire;
use blockdb_test_support::{ports, wait};
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::Config;
use crate::Server;

/// A node that is the only one of its cluster.
struct Alone {
    folder: tempfile::TempDir,
    /// The address for other nodes.
    peer_address: String,
    runtime: Runtime,
}

impl Alone {
    fn found() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let peer_address = ports::reserve_address();
        let member = Member::new(peer_address.clone(), ports::ANY).unwrap();
        let nodes = [(folder.path().join("data"), member)];
        founding::found_together(&Options::new(), &nodes).unwrap();
        let runtime = Runtime::new().unwrap();
        Alone { folder, peer_address, runtime }
    }

    /// Creates node 1 of a cluster with these sets of voters and these members. All members have the address of node
    /// 1.
    fn found_with(voters: Vec<BTreeSet<NodeId>>, members: &[NodeId]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let peer_address = ports::reserve_address();
        let member = Member::new(peer_address.clone(), ports::ANY).unwrap();
        let members: BTreeMap<_, _> = members.iter().map(|node| (*node, member.clone())).collect();
        let members = Membership::new(voters, members).unwrap();
        let data = folder.path().join("data");
        founding::found(&data, &Options::new(), 1, [7; 16], &members).unwrap();
        Alone { folder, peer_address, runtime: Runtime::new().unwrap() }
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
    fn lose_entries(&self) -> wire::CopyNeededRequest {
        let (id, mut restart) = self.restart_point();
        let member = restart.member.as_mut().unwrap();
        member.seen += 1000;
        let request = wire::CopyNeededRequest {
            target: Some(identity_target(member.identity)),
            vote: Some(wire::Vote { term: 1000, node: 9, committed: true }),
            deleted: Some(wire::LogId { term: 999, index: member.seen }),
        };
        restart.store(&*Host::real().vfs, &self.folder.path().join("data"), id, 0).unwrap();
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
    fn lead(&self) -> (Db, Server) {
        let db = self.open();
        let server = self.serve(db.clone(), ports::ANY).unwrap();
        let cluster = server.running().cluster.clone().unwrap();
        self.runtime.block_on(cluster.leader()).unwrap();
        (db, server)
    }
}

/// Creates a connection to the node at `address`.
fn peer(identity: Identity, address: &str) -> Peer {
    let member = Member::new(address, "").unwrap();
    Peers::new(identity, Arc::default()).peer(identity.node, &member)
}
