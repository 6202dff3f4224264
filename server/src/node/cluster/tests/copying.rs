//! Tests of nodes that are starting and have to copy the data of another one, or send theirs. The tests of
//! `core/src/cluster` show when a node refuses to copy.

use std::path::Path;
use std::time::Duration;

use blockdb::Code;
use blockdb::internals::cluster::peer::client;
use blockdb::internals::shard::background::restart::RestartPoint;
use blockdb::internals::shard::replica::level::Level;
use blockdb_proto::cluster as wire;
use tokio::time::sleep;
use tonic::Status;

use super::Alone;

#[test]
fn a_node_that_has_to_copy_the_data_of_another_one_does_not_wait_for_log_entries() {
    let node = Alone::found();
    let (request, address) = (node.lose_entries(), node.peer_address.clone());
    node.runtime.spawn(async move {
        let mut connection = client(&address, None).unwrap();
        while connection.copy_needed(request.clone()).await.is_err() {
            sleep(Duration::from_millis(10)).await;
        }
    });
    let error = node.serve(node.open(), "127.0.0.1:0").unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error}");
    // The folder is free for the copy.
    node.open().close().unwrap();
}

#[test]
fn a_copy_from_a_starting_node_waits_for_the_same_log_entries() {
    let node = Alone::found();
    let (request, address) = (node.lose_entries(), node.peer_address.clone());
    let before = node.restart_point().1.member;
    let copied = node.runtime.spawn(async move {
        let mut connection = client(&address, None).unwrap();
        let target = request.target.clone().unwrap();
        let removed = wire::Target { node: 7, ..target.clone() };
        let mut copies = Vec::new();
        for target in [target, removed] {
            let copy = wire::CopyRequest { target: Some(target), level: Level::OWN.number() };
            // The node does not listen yet.
            let mut pieces = loop {
                match connection.copy(copy.clone()).await {
                    Ok(pieces) => break pieces.into_inner(),
                    Err(_) => sleep(Duration::from_millis(10)).await,
                }
            };
            let last_piece = async {
                let mut last = None;
                while let Some(piece) = pieces.message().await? {
                    last = Some(piece);
                }
                Ok::<_, Status>(last)
            };
            copies.push(last_piece.await);
        }
        // This ends the start of the node.
        while connection.copy_needed(request.clone()).await.is_err() {
            sleep(Duration::from_millis(10)).await;
        }
        copies
    });
    node.serve(node.open(), "127.0.0.1:0").unwrap_err();
    let copies = node.runtime.block_on(copied).unwrap();
    let [Ok(Some(last)), Err(refused)] = &copies[..] else { panic!("{copies:?}") };
    let (_, sent) = RestartPoint::decode(&last.bytes, 0, Path::new("restart")).unwrap();
    assert_eq!(sent.member, before);
    assert!(refused.message().contains("knows no member 7"), "{refused}");
    // A new restart point would name fewer entries.
    assert_eq!(node.restart_point().1.member, before);
}
