//! A leader whose clock is a day ahead.

use blockdb::{Code, Event, Result, doc};

use crate::cluster_bootstrap::bootstrapped_image;
use crate::observations::MOVING_COLLECTION;
use crate::world::SimCluster;

const HOUR_US: i64 = 3_600_000_000;

#[test]
fn neither_a_feed_nor_a_move_carries_a_time_that_is_far_ahead_to_another_group() {
    let run = SimCluster::run(bootstrapped_image(), 1, |cluster| {
        cluster.start_background_tasks()?;
        cluster.start_mover_tasks();
        let leader_node = cluster.group_log(1).leader.unwrap();
        let skewed_leader = cluster.leader(1).unwrap();
        let router = cluster.node(leader_node).unwrap().router;
        let shift_leader_clock = |by_us: i64| {
            cluster.shift_clock(leader_node, by_us);
            // The leader follows the jump at once, as after a start.
            skewed_leader.shard().env.commit_clock.reset_to_wall();
        };
        shift_leader_clock(24 * HOUR_US);
        skewed_leader.db.collection(MOVING_COLLECTION).insert(("tomorrow", doc! {})).unwrap();
        shift_leader_clock(-24 * HOUR_US);
        assert!(router.clock_ahead_problems()[0].contains("the times of group 1 are ahead"));

        let feed =
            |prefix| router.cluster_db()?.changes(prefix, None)?.collect::<Result<Vec<Event>>>();
        let error = feed("").unwrap_err();
        assert_eq!(error.code(), Code::Unavailable);
        assert!(error.detail().contains("refuses the time"), "{error}");
        assert!(!feed("c").unwrap().is_empty());
        let failure = cluster.move_collection_to_group(MOVING_COLLECTION, 2).unwrap_err();
        assert!(failure.contains("group 2 refuses the time"), "{failure}");
        skewed_leader.db.collection(MOVING_COLLECTION).insert(("still here", doc! {})).unwrap();

        for (group, name) in [(0, "a"), (2, "c")] {
            let record =
                cluster.leader(group).unwrap().db.collection(name).insert(doc! {}).unwrap();
            assert!(
                record.timestamp.micros() < bootstrapped_image().wall_us + HOUR_US,
                "{record:?}"
            );
        }
        Ok(())
    });
    run.map(drop).unwrap();
}
