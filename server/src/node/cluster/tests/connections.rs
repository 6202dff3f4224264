//! Tests of the connections between nodes: many requests at once, and restarts.

use std::sync::Arc;
use std::time::Duration;

use blockdb::doc;
use blockdb::internals::cluster::peer::Peer;
use blockdb::internals::cluster::{TypeConfig, Vote};
use blockdb::internals::shard::commit::acts::Act;
use openraft::RaftNetworkV2;
use openraft::errors::RPCError;
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::time::timeout;

use super::{Alone, PATIENCE, peer};

/// Sends a request without entries, from node 9 as the leader of `term`.
async fn append(
    peer: &mut Peer,
    term: u64,
) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
    let request = AppendEntriesRequest::<TypeConfig> {
        vote: Vote::new_committed(term, 9),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    RaftNetworkV2::append_entries(peer, request, RPCOption::new(PATIENCE)).await
}

#[test]
fn many_requests_of_other_nodes_leave_threads_for_the_log() {
    let node = Alone::found();
    let server = node.serve(node.open(), "127.0.0.1:0").unwrap();
    let cluster = server.running().cluster.clone().unwrap();
    let shard = &cluster.database.shard;
    // No event can be stored before this operation ends, because the first one creates the audit log.
    let act = loop {
        match Act::begin(shard) {
            Ok(act) => break act,
            Err(_) => std::thread::sleep(Duration::from_millis(10)),
        }
    };
    let peer = Arc::new(peer(cluster.identity(), &node.peer_address));
    let notes: Vec<_> = (0..600)
        .map(|number| {
            let peer = peer.clone();
            let note = async move { peer.note(doc! { "number": number }, None).await };
            node.runtime.spawn(note)
        })
        .collect();
    // More threads than the runtime has would be blocked now.
    std::thread::sleep(Duration::from_secs(1));
    drop(act);
    for note in notes {
        node.runtime.block_on(note).unwrap().unwrap();
    }
    node.runtime.block_on(server.stop()).unwrap();
}

#[test]
fn the_first_request_after_the_restart_of_a_node_reaches_it() {
    let node = Alone::found();
    let mut connection = None;
    for _ in 0..2 {
        let server = node.serve(node.open(), "127.0.0.1:0").unwrap();
        let cluster = server.running().cluster.clone().unwrap();
        // From now on the node is in a later term than the request.
        node.runtime.block_on(cluster.leader()).unwrap();
        let connected = || peer(cluster.identity(), &node.peer_address);
        let connection = connection.get_or_insert_with(connected);
        let response = node.runtime.block_on(append(connection, 0)).unwrap();
        assert!(matches!(response, AppendEntriesResponse::HigherVote(_)), "{response:?}");
        node.runtime.block_on(server.stop()).unwrap();
    }
}

#[test]
fn the_only_voter_stops_if_another_node_leads() {
    let node = Alone::found();
    let server = node.serve(node.open(), "127.0.0.1:0").unwrap();
    let cluster = server.running().cluster.clone().unwrap();
    node.runtime.block_on(async {
        cluster.leader().await.unwrap();
        let mut connection = peer(cluster.identity(), &node.peer_address);
        let refused = append(&mut connection, 1000).await.unwrap_err();
        assert!(refused.to_string().contains("an older copy"), "{refused}");
        let stopped = timeout(PATIENCE, server.broken()).await.unwrap();
        assert!(stopped.detail().contains("`blockdb cluster remove 1`"), "{stopped}");
    });
    // The database refuses everything now, so the server may report an error.
    let _ = node.runtime.block_on(server.stop());
}
