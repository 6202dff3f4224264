//! Groups that lose their majority, while the others continue.

use std::sync::Arc;

use blockdb::doc;
use blockdb::internals::shard::placement::move_steps::{MoveSource, MoveTarget, MoveToken};

use crate::cluster_bootstrap::bootstrapped_image;
use crate::observations::MOVING_COLLECTION;
use crate::tasks::CheckResult;
use crate::transfers::collection_records;
use crate::world::{SimCluster, error_text, replica_nodes_of_group};

impl SimCluster {
    /// Leaves a group without a leader, until the caller elects one.
    fn lose_majority(&self, group: u32) {
        self.group_log(group).leader = None;
        let replicas =
            replica_nodes_of_group(group).iter().filter_map(|node| self.replica(*node, group));
        replicas.for_each(|replica| replica.shard().end_leader_epoch());
    }

    /// Begins a move from group 1 to group 2, which loses its majority while it copies. Then cancels the move.
    fn cancel_move_after_target_loss(self: &Arc<Self>) -> CheckResult {
        self.start_background_tasks()?;
        self.begin_move(MOVING_COLLECTION, 2)?;
        let [group_zero_leader, source, target] =
            [0, 1, 2].map(|group| self.leader(group).expect("a leader"));
        let placement = group_zero_leader
            .shard()
            .snapshot()
            .multi_group_directory()
            .expect("a directory")
            .placements[MOVING_COLLECTION]
            .clone();
        let descriptor = MoveSource(source.shard()).descriptor(placement.id).map_err(error_text)?;
        let token = MoveToken { id: placement.id, fencing_token: placement.fencing_token };
        MoveTarget(target.shard()).prepare(token, &descriptor).map_err(error_text)?;
        self.lose_majority(2);
        self.start_mover_tasks();
        self.run_admin_command(|router| router.cancel_move(MOVING_COLLECTION))?;
        assert_eq!(
            self.await_placement(MOVING_COLLECTION, |placement| placement.active_move.is_none())
                .group,
            1
        );
        assert!(MoveTarget(target.shard()).view_if_moving_in(placement.id).is_some());
        Ok(())
    }
}

#[test]
fn a_move_is_cancelled_without_its_target_which_deletes_its_copy_when_it_returns() {
    for seed in 0..4 {
        let run = SimCluster::run(bootstrapped_image(), seed, |world| {
            world.cancel_move_after_target_loss()?;
            world.move_collection_to_group(MOVING_COLLECTION, 0)?;
            world.elect_random_leader(2)?;
            world.await_move_cleanup()
        });
        run.map(drop).unwrap();
    }
}

#[test]
fn a_move_that_was_cancelled_without_its_target_can_be_ordered_again_at_once() {
    for seed in 0..4 {
        let run = SimCluster::run(bootstrapped_image(), seed, |world| {
            world.cancel_move_after_target_loss()?;
            let source = world.leader(1).unwrap();
            source
                .db
                .collection(MOVING_COLLECTION)
                .insert(("later", doc! {}))
                .map_err(error_text)?;
            let before = collection_records(world, MOVING_COLLECTION)?;
            world.elect_random_leader(2)?;
            world.move_collection_to_group(MOVING_COLLECTION, 2)?;
            world.await_move_cleanup()?;
            assert_eq!(collection_records(world, MOVING_COLLECTION)?, before);
            Ok(())
        });
        run.map(drop).unwrap();
    }
}
