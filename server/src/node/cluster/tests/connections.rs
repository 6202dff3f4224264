//! Tests of the connections between nodes: many requests at once, and restarts.

use blockdb::doc;
use blockdb::internals::raft::peer::{PeerConnection, identity_target, new_peer_client};
use blockdb::internals::raft::{TypeConfig, Vote};
use blockdb::internals::shard::commit::admin_op::AdminOp;
use blockdb_proto::cluster as wire;
use blockdb_test_support::{ports, wait};
use futures_util::FutureExt;
use openraft::RaftNetworkV2;
use openraft::errors::RPCError;
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tokio::time::timeout;

use super::{SingleNodeCluster, connect_peer};

/// Sends a request without entries, from node 9 as the leader of `term`.
async fn send_empty_append(
    peer: &mut PeerConnection,
    term: u64,
) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
    let request = AppendEntriesRequest::<TypeConfig> {
        vote: Vote::new_committed(term, 9),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    RaftNetworkV2::append_entries(peer, request, RPCOption::new(wait::TIMEOUT)).await
}

#[test]
fn many_requests_of_other_nodes_leave_threads_for_the_log() {
    let node = SingleNodeCluster::bootstrap();
    let server = node.serve(node.open(), ports::ANY_PORT_ADDRESS).unwrap();
    let cluster = server.context().cluster.clone().unwrap();
    let shard = &cluster.database.shard;
    // No event can be stored before this operation ends, because the first one creates the audit log.
    let op = wait::until_ok("the node leads", || AdminOp::begin(shard));
    let runtime_guard = node.runtime.enter();
    let connection = new_peer_client(&node.peer_address, None).unwrap();
    let audit_call = |target: Option<wire::Target>, number: i64| {
        let event = doc! { "number": number }.into_bytes();
        let request = wire::NoteRequest { target, event, user: None };
        let mut connection = connection.clone();
        // The RPC `note` stores an event in the audit log.
        async move { connection.note(request).await }.boxed()
    };
    // These are more requests than the runtime has threads.
    let audit_calls: Vec<_> = (0..600)
        .map(|number| {
            let mut audit_call = audit_call(Some(identity_target(cluster.identity())), number);
            // The first poll queues the request for the connection.
            assert!((&mut audit_call).now_or_never().is_none());
            node.runtime.spawn(audit_call)
        })
        .collect();
    drop(runtime_guard);
    // The node reads this request after all others, and refuses it without a thread.
    let error = node.runtime.block_on(audit_call(None, 600)).unwrap_err();
    assert!(error.message().contains("another cluster"), "{error}");
    let other_work = node.runtime.spawn_blocking(|| {});
    wait::until("other work gets a thread", || other_work.is_finished());
    drop(op);
    for audit_call in audit_calls {
        node.runtime
            .block_on(async { timeout(wait::TIMEOUT, audit_call).await })
            .unwrap()
            .unwrap()
            .unwrap();
    }
    node.runtime.block_on(server.stop()).unwrap();
}

#[test]
fn the_first_request_after_the_restart_of_a_node_reaches_it() {
    let node = SingleNodeCluster::bootstrap();
    let mut connection = None;
    for _ in 0..2 {
        let server = node.serve(node.open(), ports::ANY_PORT_ADDRESS).unwrap();
        let cluster = server.context().cluster.clone().unwrap();
        // From now on the node is in a later term than the request.
        node.runtime.block_on(cluster.leader()).unwrap();
        let connect = || connect_peer(cluster.identity(), &node.peer_address);
        let connection = connection.get_or_insert_with(connect);
        let response = node.runtime.block_on(send_empty_append(connection, 0)).unwrap();
        assert!(matches!(response, Err(AppendError::HigherVote(_))), "{response:?}");
        node.runtime.block_on(server.stop()).unwrap();
    }
}

#[test]
fn the_only_voter_stops_if_another_node_leads() {
    let node = SingleNodeCluster::bootstrap();
    let server = node.serve(node.open(), ports::ANY_PORT_ADDRESS).unwrap();
    let cluster = server.context().cluster.clone().unwrap();
    node.runtime.block_on(async {
        cluster.leader().await.unwrap();
        let mut connection = connect_peer(cluster.identity(), &node.peer_address);
        let error = send_empty_append(&mut connection, 1000).await.unwrap_err();
        assert!(error.to_string().contains("an older copy"), "{error}");
        let failure = timeout(wait::TIMEOUT, server.wait_for_failure()).await.unwrap();
        assert!(failure.detail().contains("`blockdb cluster remove 1`"), "{failure}");
    });
    // The database refuses everything now, so the server may report an error.
    let _ = node.runtime.block_on(server.stop());
}
