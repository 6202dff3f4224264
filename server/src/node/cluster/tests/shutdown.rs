//! Tests of nodes that stop, or cannot start, and of their next start.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use blockdb::internals::host::Host;
use blockdb::internals::raft::membership::bootstrap;
use blockdb::internals::raft::{RaftLog, RaftLogOptions, TypeConfig};
use blockdb::{Code, Options, TransactionOptions, VerifyOptions, doc};
use blockdb_test_support::{ports, wait};
use openraft::storage::RaftLogStorage;

use super::SingleNodeCluster;

/// The beginning of an HTTP/2 connection: the preface and an empty SETTINGS frame (RFC 9113, section 3.4).
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

#[test]
fn a_node_that_stops_closes_the_connections_of_other_nodes() {
    let node = SingleNodeCluster::bootstrap();
    // The second start needs the port and the folder of the first.
    for _ in 0..2 {
        let server = node.serve(node.open(), ports::ANY_PORT_ADDRESS).unwrap();
        let mut connection = TcpStream::connect(&node.peer_address).unwrap();
        connection.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
        connection.write_all(HTTP2_PREFACE).unwrap();
        assert!(connection.read(&mut [0; 64]).unwrap() > 0, "the node does not answer");
        node.runtime.block_on(server.stop()).unwrap();
        if let Err(error) = connection.read_to_end(&mut Vec::new()) {
            assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{error}");
        }
    }
}

#[test]
fn a_node_stops_if_its_server_cannot_listen_for_clients() {
    let node = SingleNodeCluster::bootstrap();
    let occupied_port = TcpListener::bind(ports::ANY_PORT_ADDRESS).unwrap();
    let db = node.open();
    let shard = Arc::downgrade(&db.database().shard);
    let error =
        node.serve(db.clone(), &occupied_port.local_addr().unwrap().to_string()).unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error}");
    db.close().unwrap();
    drop(db);
    // A running Raft node would keep its state machine, and so the shard.
    wait::until("the Raft node has ended", || shard.strong_count() == 0);
    let server = node.serve(node.open(), ports::ANY_PORT_ADDRESS).unwrap();
    node.runtime.block_on(server.stop()).unwrap();
}

#[test]
fn a_node_that_was_stopped_applies_its_log_again_without_the_others() {
    let node = SingleNodeCluster::bootstrap();
    let (db, server) = node.start_as_leader();
    db.create_collection("events", Default::default()).unwrap();
    node.runtime.block_on(server.stop()).unwrap();
    let (database_id, restart_point) = node.restart_point();
    let dir = bootstrap::log_folder(&node.folder.path().join("data"));
    let (log, _) =
        RaftLog::open(&RaftLogOptions::new(Host::real().vfs, dir, database_id.0)).unwrap();
    let mut store = log.store().unwrap();
    let committed = RaftLogStorage::<TypeConfig>::read_committed(&mut store);
    let committed = node.runtime.block_on(committed).unwrap().unwrap();
    let min_readable_index = restart_point.member_state.unwrap().min_readable_index;
    assert!(
        committed.index >= min_readable_index,
        "{committed} is committed, but entry {min_readable_index} was applied"
    );
}

#[test]
fn the_folder_of_a_stopped_node_shows_records_that_are_in_no_block() {
    let node = SingleNodeCluster::bootstrap();
    let (db, server) = node.start_as_leader();
    let events = db.create_collection("events", Default::default()).unwrap();
    (0..5).for_each(|n| drop(events.insert(doc! { "n": n }).unwrap()));
    // A node that has no contact with the others cannot end its blocks.
    node.runtime.block_on(server.context().cluster.as_ref().unwrap().stop());
    db.close().unwrap();
    let dir = node.folder.path().join("data");
    let stopped_db = Options::new().read_only(true).open(&dir).unwrap();
    assert_eq!(stopped_db.collection("events").count().unwrap(), 5);
    let tx = stopped_db.begin(TransactionOptions::read_only());
    assert_eq!(tx.unwrap().collection("events").count().unwrap(), 5);
    let report = stopped_db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
}
