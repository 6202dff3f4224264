//! A leader whose clock is a day ahead.

use blockdb::{Code, Event, Result, doc};

use crate::founding::founded;
use crate::observations::MOVING;
use crate::world::World;

const HOUR_US: i64 = 3_600_000_000;

#[test]
fn neither_a_feed_nor_a_move_carries_a_time_that_is_far_ahead_to_another_group() {
    let run = World::run(founded(), 1, |world| {
        world.begin_chores()?;
        world.begin_moving();
        let node = world.log(1).leader.unwrap();
        let ahead = world.leader(1).unwrap();
        let hub = world.node(node).unwrap().hub;
        let shift = |by_us: i64| {
            world.shift_clock(node, by_us);
            // The leader follows the jump at once, as after a start.
            ahead.shard().env.commit_clock.reset_to_wall();
        };
        shift(24 * HOUR_US);
        ahead.db.collection(MOVING).insert(("tomorrow", doc! {})).unwrap();
        shift(-24 * HOUR_US);
        assert!(hub.clock_ahead_problems()[0].contains("the times of group 1 are ahead"));

        let feed =
            |prefix| hub.cluster_db()?.changes(prefix, None)?.collect::<Result<Vec<Event>>>();
        let refused = feed("").unwrap_err();
        assert_eq!(refused.code(), Code::Unavailable);
        assert!(refused.detail().contains("refuses the time"), "{refused}");
        assert!(!feed("c").unwrap().is_empty());
        let failure = world.move_to(MOVING, 2).unwrap_err();
        assert!(failure.contains("group 2 refuses the time"), "{failure}");
        ahead.db.collection(MOVING).insert(("still here", doc! {})).unwrap();

        for (group, name) in [(0, "a"), (2, "c")] {
            let record = world.leader(group).unwrap().db.collection(name).insert(doc! {}).unwrap();
            assert!(record.timestamp.micros() < founded().wall_us + HOUR_US, "{record:?}");
        }
        Ok(())
    });
    run.map(drop).unwrap();
}
