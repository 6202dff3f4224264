//! Tests the report of an erasure, and the file of erasures, over several groups.

use blockdb::{Options, doc};
use blockdb_test_support::wait;

use super::MultiGroupCluster;
use crate::erasing::{ERASED_MARKER, has_erased_marker, personal_data_options};

#[test]
fn a_report_confirms_the_removal_on_all_nodes_or_names_those_that_have_not() {
    let mut fixture = MultiGroupCluster::start(&[]);
    let names = ["a", "b", "c"];
    for (group, name) in names.iter().enumerate() {
        fixture.db.create_collection(name, personal_data_options()).unwrap();
        fixture.run_ok(&format!("cluster move {name} --to {group}"));
        fixture.db.collection(name).insert(("ada", doc! { "name": ERASED_MARKER })).unwrap();
        fixture.db.collection(name).insert(("bob", doc! { "name": "bob" })).unwrap();
    }
    let backup = fixture.shell.path("backup");
    fixture.db.backup(&backup).unwrap();
    wait::until("all nodes have the documents", || {
        (1..=3).all(|node| has_erased_marker(&fixture.shell, node))
    });

    let killed_node = fixture.leader_of(0) % 3 + 1;
    fixture.cluster.kill(killed_node);
    fixture.await_leaders_other_than(killed_node);
    let report = fixture.db.erase_subject(ERASED_MARKER, "request 17").unwrap();
    assert_eq!(report.records(), 3);
    assert!(report.unconfirmed_nodes.contains(&killed_node), "{report:?}");
    assert!(report.collections.iter().all(|collection| !collection.is_removed), "{report:?}");
    assert!(report.to_string().contains("have not confirmed"), "{report}");

    fixture.cluster.start_node(killed_node);
    wait::until("a repetition confirms the removal", || {
        let report = fixture.db.erase_subject(ERASED_MARKER, "request 17").unwrap();
        report.unconfirmed_nodes.is_empty()
            && report.collections.iter().all(|collection| collection.is_removed)
    });
    assert!((1..=3).all(|node| !has_erased_marker(&fixture.shell, node)));

    let options = Options::new().apply_erasures(Some(&fixture.run_ok("erasures")));
    let restored = options.restore(&backup, fixture.shell.path("restored"), &[]).unwrap();
    assert_eq!(restored.erasures.unwrap().records, 3);
    assert_eq!(fixture.shell.run(&format!("grep -rqa {ERASED_MARKER} restored")).status, 1);
}
