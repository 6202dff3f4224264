//! Groups that lose their majority, while the others continue.

use std::sync::Arc;

use blockdb::doc;
use blockdb::internals::shard::placement::move_steps::{MoveSource, MoveTarget, MoveToken};

use crate::founding::founded;
use crate::observations::MOVING;
use crate::tasks::Checked;
use crate::transfers::records_of;
use crate::world::{World, nodes_of, text};

impl World {
    /// Leaves a group without a leader, until the caller elects one.
    fn lose_majority(&self, group: u32) {
        self.log(group).leader = None;
        let replicas = nodes_of(group).iter().filter_map(|node| self.replica(*node, group));
        replicas.for_each(|replica| replica.shard().close_epoch());
    }

    /// Begins a move from group 1 to group 2, which loses its majority while it copies. Then cancels the move.
    fn cancel_without_target(self: &Arc<Self>) -> Checked {
        self.begin_chores()?;
        self.begin_move(MOVING, 2)?;
        let [root, source, target] = [0, 1, 2].map(|group| self.leader(group).expect("a leader"));
        let place =
            root.shard().snapshot().groups().expect("a directory").placements[MOVING].clone();
        let descriptor = MoveSource(source.shard()).describe(place.id).map_err(text)?;
        let order = MoveToken { id: place.id, stamp: place.stamp };
        MoveTarget(target.shard()).prepare(order, &descriptor).map_err(text)?;
        self.lose_majority(2);
        self.begin_moving();
        self.order(|hub| hub.cancel_move(MOVING))?;
        assert_eq!(self.await_place(MOVING, |place| place.moving.is_none()).group, 1);
        assert!(MoveTarget(target.shard()).arriving_view(place.id).is_some());
        Ok(())
    }
}

#[test]
fn a_move_is_cancelled_without_its_target_which_deletes_its_copy_when_it_returns() {
    for seed in 0..4 {
        let run = World::run(founded(), seed, |world| {
            world.cancel_without_target()?;
            world.move_to(MOVING, 0)?;
            world.elect(2)?;
            world.await_cleaning()
        });
        run.map(drop).unwrap();
    }
}

#[test]
fn a_move_that_was_cancelled_without_its_target_can_be_ordered_again_at_once() {
    for seed in 0..4 {
        let run = World::run(founded(), seed, |world| {
            world.cancel_without_target()?;
            let source = world.leader(1).unwrap();
            source.db.collection(MOVING).insert(("later", doc! {})).map_err(text)?;
            let before = records_of(world, MOVING)?;
            world.elect(2)?;
            world.move_to(MOVING, 2)?;
            world.await_cleaning()?;
            assert_eq!(records_of(world, MOVING)?, before);
            Ok(())
        });
        run.map(drop).unwrap();
    }
}
