//! Tests expiry and purges in a cluster with several groups.

use std::time::{Duration, Instant};

use super::Stage;

#[test]
fn a_dropped_collection_of_any_group_can_be_purged_and_all_groups_know_the_time() {
    let stage = Stage::start(&["a", "b"]);
    stage.ok("insert b '{}'");
    stage.ok("drop b --yes");
    stage.ok("drop b --purge --yes");
    let again = stage.run("drop b --purge --yes");
    assert!(again.stderr.contains("collection_not_found"), "{again:?}");
    let begun = Instant::now();
    // A new replica needs a moment to ask the others for their clocks.
    while let Err(error) = stage.db.expire(true) {
        assert!(begun.elapsed() < Duration::from_secs(30), "{error}");
        std::thread::sleep(Duration::from_millis(100));
    }
}
