//! A feed over all groups that asks a former leader.

use blockdb::internals::shard::Shard;
use blockdb::internals::shard::placement::move_steps::{MoveSource, MoveTarget, MoveToken};
use blockdb::internals::shard::placement::transfer::TransferLeaf;
use blockdb::proof::LeafKind;
use blockdb::{Event, Record, Result};

use crate::founding::founded;
use crate::observations::MOVING;
use crate::world::World;

/// Takes the steps of a move on the two leaders. Unlike the mover, this sends no calls that could reach other replicas.
fn hand_over(source: &Shard, target: &Shard) -> Result<()> {
    let id = source.snapshot().by_name(MOVING)?.descriptor.id;
    let order = MoveToken { id, stamp: 10 };
    let descriptor = MoveSource(source).describe(id)?;
    MoveTarget(target).prepare(order, &descriptor)?;
    let departure = MoveSource(source).stop_writes(order, &descriptor)?;
    let leaves = MoveSource(source).read_leaves(id, 0)?;
    let ends_block =
        |it: &TransferLeaf| it.decode().is_ok_and(|it| it.kind == LeafKind::BlockHeader);
    let blocks: Vec<&[TransferLeaf]> = leaves.split_inclusive(ends_block).collect();
    MoveTarget(target).append_blocks(order, &blocks)?;
    MoveTarget(target).adopt(order, &departure)
}

fn records(events: impl Iterator<Item = Result<Event>>) -> Result<Vec<Record>> {
    events.map(|event| event.map(|event| event.record)).collect()
}

#[test]
fn a_feed_has_a_collection_that_has_arrived_under_a_new_leader() {
    let run = World::run(founded(), 1, |world| {
        // No chores run, because they would let the former leader apply the entries of the new one.
        world.elect(1)?;
        world.elect(2)?;
        let former = world.log(2).leader.unwrap();
        let db = world.node(former).unwrap().hub.cluster_db().unwrap();

        // This feed chooses its end now, and fetches its events later.
        let waiting = db.changes("", None).unwrap();
        // Another feed advances all groups to this end. So the former leader needs no log entry for its answer.
        let expected = records(db.changes("", None).unwrap()).unwrap();
        assert!(expected.iter().any(|record| record.collection == MOVING));

        while world.log(2).leader == Some(former) {
            world.elect(2)?;
        }
        let source = world.leader(1).unwrap();
        let target = world.leader(2).unwrap();
        hand_over(source.shard(), target.shard()).unwrap();
        assert!(world.replica(former, 2).unwrap().shard().is_leader(), "it must still answer");
        assert_eq!(records(waiting).unwrap(), expected);
        Ok(())
    });
    run.map(drop).unwrap();
}
