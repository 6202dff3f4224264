//! Tests of nodes that are starting and have to copy the data of another one, or send theirs. The tests of
//! `core/src/raft` show when a node refuses to copy.

use std::path::Path;

use blockdb::internals::raft::peer::new_peer_client;
use blockdb::internals::shard::environment::feature_level::FeatureLevel;
use blockdb::internals::shard::restart_point::RestartPoint;
use blockdb::{Code, Error};
use blockdb_proto::cluster as wire;
use blockdb_test_support::{ports, wait};
use tonic::Status;

use super::SingleNodeCluster;

impl SingleNodeCluster {
    /// Starts the node, and runs `during_start` while it waits for log entries. Then ends the start with `request`, and
    /// returns the error of the start.
    fn interrupt_start(
        &self,
        request: &wire::CopyNeededRequest,
        during_start: impl FnOnce(),
    ) -> Error {
        std::thread::scope(|scope| {
            let start_thread =
                scope.spawn(|| self.serve(self.open(), ports::ANY_PORT_ADDRESS).unwrap_err());
            during_start();
            wait::until_ok("the node accepts the request to copy", || {
                self.runtime.block_on(async {
                    new_peer_client(&self.peer_address, None)
                        .unwrap()
                        .copy_needed(request.clone())
                        .await
                })
            });
            start_thread.join().unwrap()
        })
    }

    /// Copies the data of the node for `target`, and returns the last piece.
    fn copy_last_chunk(&self, target: wire::Target) -> Result<Option<wire::CopyPiece>, Status> {
        let copy_request =
            wire::CopyRequest { target: Some(target), level: FeatureLevel::CURRENT.number() };
        let chunks = wait::until_ok("the node listens", || {
            self.runtime.block_on(async {
                new_peer_client(&self.peer_address, None).unwrap().copy(copy_request.clone()).await
            })
        });
        let mut chunks = chunks.into_inner();
        let mut last = None;
        while let Some(chunk) = self.runtime.block_on(chunks.message())? {
            last = Some(chunk);
        }
        Ok(last)
    }
}

#[test]
fn a_node_that_has_to_copy_the_data_of_another_one_does_not_wait_for_log_entries() {
    let node = SingleNodeCluster::bootstrap();
    let error = node.interrupt_start(&node.simulate_lost_entries(), || {});
    assert_eq!(error.code(), Code::Unavailable, "{error}");
    // The folder is free for the copy.
    node.open().close().unwrap();
}

#[test]
fn a_copy_from_a_starting_node_waits_for_the_same_log_entries() {
    let node = SingleNodeCluster::bootstrap();
    let request = node.simulate_lost_entries();
    let member_before = node.restart_point().1.member_state;
    let target = request.target.clone().unwrap();
    let removed_target = wire::Target { node: 7, ..target.clone() };
    let mut copies = Vec::new();
    node.interrupt_start(&request, || {
        copies.extend([target, removed_target].map(|target| node.copy_last_chunk(target)));
    });
    let [Ok(Some(last)), Err(error)] = &copies[..] else { panic!("{copies:?}") };
    let (_, sent_restart_point) =
        RestartPoint::decode(&last.bytes, 0, Path::new("restart")).unwrap();
    assert_eq!(sent_restart_point.member_state, member_before);
    assert!(error.message().contains("knows no member 7"), "{error}");
    // A new restart point would name fewer entries.
    assert_eq!(node.restart_point().1.member_state, member_before);
}
