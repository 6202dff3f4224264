//! Tests of the level of a cluster, and of the refusal of nodes before version 0.3. `cargo xtask upgrade` runs the real
//! program of 0.3.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::internals::raft::membership::{bootstrap, members};
use blockdb::internals::raft::peer::{identity_target, new_peer_client};
use blockdb::internals::raft::{MemberAddresses, Membership, TypeConfig, Vote};
use blockdb::internals::shard::environment::feature_level::FeatureLevel;
use blockdb::internals::shard::member::ReplicaIdentity;
use blockdb::{Code, Options};
use blockdb_proto::cluster as wire;
use blockdb_proto::cluster::peer_server::{Peer, PeerServer};
use blockdb_test_support::{ports, wait};
use futures_util::{Stream, TryStreamExt};
use openraft::RaftNetworkV2;
use openraft::network::RPCOption;
use openraft::raft::AppendEntriesRequest;
use tokio::runtime::Runtime;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};

use super::{SingleNodeCluster, connect_peer};
use crate::node::cluster::join_cluster;

/// Node 2 of the cluster that `SingleNodeCluster` bootstraps.
const MOCK_IDENTITY: ReplicaIdentity = ReplicaIdentity { cluster_id: [7; 16], node_id: 2 };

type RpcResult<T> = Result<Response<T>, Status>;
type Responses<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// A node that responds as version 0.2 does, and reports version 0.3 after its upgrade.
#[derive(Clone, Default)]
struct MockNode {
    is_upgraded: Arc<AtomicBool>,
}

impl MockNode {
    /// Serves on a free port until `runtime` ends. Returns the address.
    fn serve(&self, runtime: &Runtime) -> String {
        let listener = runtime.block_on(tokio::net::TcpListener::bind(ports::ANY_PORT_ADDRESS));
        let listener = listener.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tonic::transport::Server::builder().add_service(PeerServer::new(self.clone()));
        runtime.spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
        address
    }
}

/// Implements the calls that the tests need. The listed ones fail.
macro_rules! impl_mock_node {
    ($($call:ident($request:ty) -> $response:ty;)*) => {
        #[tonic::async_trait]
        impl Peer for MockNode {
            type AppendEachStream = Responses<wire::AppendResponse>;
            type LatestEachStream = Responses<wire::LatestResponse>;
            type CopyStream = Responses<wire::CopyPiece>;

            async fn join(&self, _: Request<wire::JoinRequest>) -> RpcResult<wire::JoinResponse> {
                let target = Some(identity_target(ReplicaIdentity { node_id: 3, ..MOCK_IDENTITY }));
                Ok(Response::new(wire::JoinResponse { target, ..Default::default() }))
            }

            async fn recall(&self, _: Request<wire::RecallRequest>) -> RpcResult<wire::RecallResponse> {
                let vote = Some(wire::Vote { term: 1, node: 2, committed: true });
                Ok(Response::new(wire::RecallResponse { vote, leads: true, level: 5, ..Default::default() }))
            }

            async fn compare(&self, _: Request<wire::CompareRequest>) -> RpcResult<wire::CompareResponse> {
                let version = if self.is_upgraded.load(Ordering::Relaxed) { "0.3.0" } else { "0.2.0" };
                let report = Some(wire::NodeReport { version: version.to_owned(), ..Default::default() });
                Ok(Response::new(wire::CompareResponse { report, ..Default::default() }))
            }

            async fn append_each(
                &self,
                requests: Request<Streaming<wire::AppendRequest>>,
            ) -> RpcResult<Self::AppendEachStream> {
                // The mock has no log, so it must not become a voter after its upgrade.
                if self.is_upgraded.load(Ordering::Relaxed) {
                    return Err(Status::unavailable("the mock stores no entries"));
                }
                let respond = |_| wire::AppendResponse { applied: None, ..Default::default() };
                Ok(Response::new(Box::pin(requests.into_inner().map_ok(respond))))
            }

            $(async fn $call(&self, _: Request<$request>) -> RpcResult<$response> {
                Err(Status::unavailable("the mock does not have this call"))
            })*
        }
    };
}

impl_mock_node! {
    append(wire::AppendRequest) -> wire::AppendResponse;
    vote(wire::VoteRequest) -> wire::VoteResponse;
    take_lead(wire::TakeLeadRequest) -> wire::Empty;
    latest(wire::LatestRequest) -> wire::LatestResponse;
    latest_each(Streaming<wire::LatestRequest>) -> Self::LatestEachStream;
    note(wire::NoteRequest) -> wire::Empty;
    end_blocks(wire::EndBlocksRequest) -> wire::EndBlocksResponse;
    sign_logs(wire::SignLogsRequest) -> wire::SignLogsResponse;
    want_lead(wire::WantLeadRequest) -> wire::Empty;
    copy_needed(wire::CopyNeededRequest) -> wire::Empty;
    copy(wire::CopyRequest) -> Self::CopyStream;
}

#[test]
fn the_level_is_recorded_by_itself_and_a_node_of_0_1_cannot_join() {
    let node =
        SingleNodeCluster::bootstrap_with_voters_and_members(vec![BTreeSet::from([1])], &[1]);
    let (db, server) = node.start_as_leader();
    let cluster = server.context().cluster.clone().unwrap();
    wait::until("the level has risen", || db.database().has_current_feature_level());
    node.runtime.block_on(async {
        let mut client = new_peer_client(&node.peer_address, None).unwrap();
        let peer_address = ports::reserve_address();
        let folder = vec![1; 16].into();
        let join = wire::JoinRequest { peer_address, folder, ..Default::default() };
        let error = client.join(join.clone()).await.unwrap_err();
        assert!(error.message().contains("to 0.3 first"), "{error}");
        assert_eq!(members::other_members(cluster.raft_node(), 1).len(), 0);

        // A member returns with a program that states no level.
        let level = FeatureLevel::CURRENT.number();
        client.join(wire::JoinRequest { level, ..join }).await.unwrap();
        let from = Some(identity_target(ReplicaIdentity { node_id: 2, ..cluster.identity() }));
        // With the RPC `recall`, a node asks another one what it knows about its membership.
        let recall = wire::RecallRequest { from: from.clone(), ..Default::default() };
        client.recall(recall.clone()).await.unwrap_err();
        assert!(client.copy(wire::CopyRequest { target: from, level: 0 }).await.is_err());
        client.recall(wire::RecallRequest { level, ..recall }).await.unwrap();
    });
    node.runtime.block_on(server.stop()).unwrap();
}

#[test]
fn a_member_of_0_2_is_refused_and_listed_until_it_is_upgraded() {
    let node = SingleNodeCluster {
        folder: tempfile::tempdir().unwrap(),
        peer_address: ports::reserve_address(),
        runtime: Runtime::new().unwrap(),
    };
    let mock = MockNode::default();
    let addresses = [node.peer_address.clone(), mock.serve(&node.runtime)];
    let addresses = addresses.map(|it| MemberAddresses::new(it, ports::ANY_PORT_ADDRESS).unwrap());
    let nodes: BTreeMap<_, _> = (1..).zip(addresses).collect();
    let members = Membership::new(vec![BTreeSet::from([1])], nodes).unwrap();
    let dir = node.folder.path().join("data");
    bootstrap::bootstrap_node(&dir, &Options::new(), 1, MOCK_IDENTITY.cluster_id, &members)
        .unwrap();
    let (_db, server) = node.start_as_leader();
    let cluster = server.context().cluster.clone().unwrap();
    let is_listed = || cluster.status().problems.concat().contains("node 2 is refused");
    wait::until("the status names the refused node", is_listed);

    // The node cannot become a candidate or a leader.
    node.runtime.block_on(async {
        let mut client = new_peer_client(&node.peer_address, None).unwrap();
        let target = Some(identity_target(cluster.identity()));
        let vote = Some(wire::Vote { term: 9, node: 2, committed: true });
        let candidacy = wire::VoteRequest { target: target.clone(), vote, ..Default::default() };
        let heartbeat = wire::AppendRequest { target, vote, ..Default::default() };
        for error in
            [client.vote(candidacy).await.unwrap_err(), client.append(heartbeat).await.unwrap_err()]
        {
            assert!(error.message().contains("to 0.3 first"), "{error}");
        }
    });

    mock.is_upgraded.store(true, Ordering::Relaxed);
    wait::until("the refusal has ended", || !is_listed());
    node.runtime.block_on(server.stop()).unwrap();
}

#[test]
fn the_first_acknowledgement_of_a_node_of_0_2_does_not_count() {
    let runtime = Runtime::new().unwrap();
    let mut peer = connect_peer(MOCK_IDENTITY, &MockNode::default().serve(&runtime));
    let request = AppendEntriesRequest::<TypeConfig> {
        vote: Vote::new_committed(1, 1),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    let append = RaftNetworkV2::append_entries(&mut peer, request, RPCOption::new(wait::TIMEOUT));
    let error = runtime.block_on(append).unwrap_err();
    assert!(error.to_string().contains("node 2 is refused"), "{error}");
}

#[test]
fn a_node_does_not_join_a_cluster_of_0_2() {
    let runtime = Runtime::new().unwrap();
    let seeds = [MockNode::default().serve(&runtime)];
    let folder = tempfile::tempdir().unwrap();
    let (dir, options) = (folder.path().join("data"), Options::new());
    let (request, credentials) = Default::default();
    let join = join_cluster(&dir, &options, &seeds, &request, None, &credentials);
    let error = runtime.block_on(join).unwrap_err();
    assert_eq!(error.code(), Code::Unsupported, "{error}");
    assert!(error.detail().contains("version 0.2.0") && error.detail().contains("to 0.3 first"));
}
