//! Tests of nodes that are starting and have to copy the data of another one, or send theirs. The tests of
//! `core/src/raft` show when a node refuses to copy.

use std::path::Path;

use blockdb::internals::raft::peer::client;
use blockdb::internals::shard::environment::feature_level::FeatureLevel;
use blockdb::internals::shard::restart_point::RestartPoint;
use blockdb::{Code, Error};
use blockdb_proto::cluster as wire;
use blockdb_test_support::{ports, wait};
use tonic::Status;

use super::SingleNodeCluster;

impl SingleNodeCluster {
    /// Starts the node, and runs `meanwhile` while it waits for log entries. Then ends the start with `request`, and
    /// returns the error of the start.
    fn interrupt_start(
        &self,
        request: &wire::CopyNeededRequest,
        meanwhile: impl FnOnce(),
    ) -> Error {
        std::thread::scope(|scope| {
            let start = scope.spawn(|| self.serve(self.open(), ports::ANY).unwrap_err());
            meanwhile();
            wait::until_ok("the node accepts the request to copy", || {
                self.runtime.block_on(async {
                    client(&self.peer_address, None).unwrap().copy_needed(request.clone()).await
                })
            });
            start.join().unwrap()
        })
    }

    /// Copies the data of the node for `target`, and returns the last piece.
    fn last_piece(&self, target: wire::Target) -> Result<Option<wire::CopyPiece>, Status> {
        let copy =
            wire::CopyRequest { target: Some(target), level: FeatureLevel::CURRENT.number() };
        let pieces = wait::until_ok("the node listens", || {
            self.runtime.block_on(async {
                client(&self.peer_address, None).unwrap().copy(copy.clone()).await
            })
        });
        let mut pieces = pieces.into_inner();
        let mut last = None;
        while let Some(piece) = self.runtime.block_on(pieces.message())? {
            last = Some(piece);
        }
        Ok(last)
    }
}

#[test]
fn a_node_that_has_to_copy_the_data_of_another_one_does_not_wait_for_log_entries() {
    let node = SingleNodeCluster::bootstrap();
    let error = node.interrupt_start(&node.lose_entries(), || {});
    assert_eq!(error.code(), Code::Unavailable, "{error}");
    // The folder is free for the copy.
    node.open().close().unwrap();
}

#[test]
fn a_copy_from_a_starting_node_waits_for_the_same_log_entries() {
    let node = SingleNodeCluster::bootstrap();
    let request = node.lose_entries();
    let before = node.restart_point().1.member;
    let target = request.target.clone().unwrap();
    let removed = wire::Target { node: 7, ..target.clone() };
    let mut copies = Vec::new();
    node.interrupt_start(&request, || {
        copies.extend([target, removed].map(|target| node.last_piece(target)));
    });
    let [Ok(Some(last)), Err(error)] = &copies[..] else { panic!("{copies:?}") };
    let (_, sent) = RestartPoint::decode(&last.bytes, 0, Path::new("restart")).unwrap();
    assert_eq!(sent.member, before);
    assert!(error.message().contains("knows no member 7"), "{error}");
    // A new restart point would name fewer entries.
    assert_eq!(node.restart_point().1.member, before);
}
