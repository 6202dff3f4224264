//! Tests expiry and purges in a cluster with several groups.

use blockdb_test_support::wait;

use super::Stage;

#[test]
fn a_dropped_collection_of_any_group_can_be_purged_and_all_groups_know_the_time() {
    let stage = Stage::start(&["a", "b"]);
    stage.ok("insert b '{}'");
    stage.ok("drop b --yes");
    stage.ok("drop b --purge --yes");
    let again = stage.run("drop b --purge --yes");
    assert!(again.stderr.contains("collection_not_found"), "{again:?}");
    // A new replica needs a moment to ask the others for their clocks.
    wait::until_ok("records can expire", || stage.db.expire(true));
}
