//! A feed over all groups that asks a former leader.

use blockdb::internals::shard::Shard;
use blockdb::internals::shard::placement::move_steps::{MoveSource, MoveTarget, MoveToken};
use blockdb::internals::shard::placement::transfer::TransferLeaf;
use blockdb::proof::LeafKind;
use blockdb::{Event, Record, Result};

use crate::cluster_bootstrap::bootstrapped_image;
use crate::observations::MOVING_COLLECTION;
use crate::world::SimCluster;

/// Takes the steps of a move on the two leaders. Unlike the mover, this sends no calls that could reach other replicas.
fn move_directly(source: &Shard, target: &Shard) -> Result<()> {
    let id = source.snapshot().by_name(MOVING_COLLECTION)?.descriptor.id;
    let token = MoveToken { id, fencing_token: 10 };
    let descriptor = MoveSource(source).descriptor(id)?;
    MoveTarget(target).prepare(token, &descriptor)?;
    let handoff = MoveSource(source).stop_writes(token, &descriptor)?;
    let leaves = MoveSource(source).read_leaves(id, 0)?;
    let ends_block =
        |it: &TransferLeaf| it.decode().is_ok_and(|it| it.kind == LeafKind::BlockHeader);
    let blocks: Vec<&[TransferLeaf]> = leaves.split_inclusive(ends_block).collect();
    MoveTarget(target).append_blocks(token, &blocks)?;
    MoveTarget(target).finish_move_in(token, &handoff)
}

fn records(events: impl Iterator<Item = Result<Event>>) -> Result<Vec<Record>> {
    events.map(|event| event.map(|event| event.into_record().unwrap())).collect()
}

#[test]
fn a_feed_has_a_collection_that_has_arrived_under_a_new_leader() {
    let run = SimCluster::run(bootstrapped_image(), 1, |cluster| {
        // No background tasks run, because they would let the former leader apply the entries of the new one.
        cluster.elect_random_leader(1)?;
        cluster.elect_random_leader(2)?;
        let former_leader = cluster.group_log(2).leader.unwrap();
        let db = cluster.node(former_leader).unwrap().router.cluster_db().unwrap();

        // This feed chooses its end now, and fetches its events later.
        let pending_feed = db.changes("", None).unwrap();
        // Another feed advances all groups to this end. So the former leader needs no log entry for its answer.
        let expected = records(db.changes("", None).unwrap()).unwrap();
        assert!(expected.iter().any(|record| record.collection == MOVING_COLLECTION));

        while cluster.group_log(2).leader == Some(former_leader) {
            cluster.elect_random_leader(2)?;
        }
        let source = cluster.leader(1).unwrap();
        let target = cluster.leader(2).unwrap();
        move_directly(source.shard(), target.shard()).unwrap();
        assert!(
            cluster.replica(former_leader, 2).unwrap().shard().is_leader(),
            "it must still answer"
        );
        assert_eq!(records(pending_feed).unwrap(), expected);
        Ok(())
    });
    run.map(drop).unwrap();
}
