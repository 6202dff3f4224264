//! Tests expiry and purges in a cluster with several groups.

use blockdb_test_support::wait;

use super::MultiGroupCluster;

#[test]
fn a_dropped_collection_of_any_group_can_be_purged_and_all_groups_know_the_time() {
    let fixture = MultiGroupCluster::start(&["a", "b"]);
    fixture.run_ok("insert b '{}'");
    fixture.run_ok("drop b --yes");
    fixture.run_ok("drop b --purge --yes");
    let second_purge = fixture.run("drop b --purge --yes");
    assert!(second_purge.stderr.contains("collection_not_found"), "{second_purge:?}");
    // A new replica needs a moment to ask the others for their clocks.
    let is_clock_confirmed = true;
    wait::until_ok("records can expire", || fixture.db.expire(is_clock_confirmed));
}
