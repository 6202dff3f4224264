//! Tests the report of an erasure, and the file of erasures, over several groups.

use blockdb::{Options, doc};
use blockdb_test_support::wait;

use super::Stage;
use crate::erasing::{MARK, about_people, has_mark};

#[test]
fn a_report_confirms_the_removal_on_all_nodes_or_names_those_that_have_not() {
    let mut stage = Stage::start(&[]);
    let names = ["a", "b", "c"];
    for (group, name) in names.iter().enumerate() {
        stage.db.create_collection(name, about_people()).unwrap();
        stage.ok(&format!("cluster move {name} --to {group}"));
        stage.db.collection(name).insert(("ada", doc! { "name": MARK })).unwrap();
        stage.db.collection(name).insert(("bob", doc! { "name": "bob" })).unwrap();
    }
    let backup = stage.shell.path("backup");
    stage.db.backup(&backup).unwrap();
    wait::until("all nodes have the documents", || {
        (1..=3).all(|node| has_mark(&stage.shell, node))
    });

    let lost = stage.leader_of(0) % 3 + 1;
    stage.cluster.kill(lost);
    stage.await_leaders_other_than(lost);
    let report = stage.db.erase_subject(MARK, "request 17").unwrap();
    assert_eq!(report.records(), 3);
    assert!(report.unconfirmed_nodes.contains(&lost), "{report:?}");
    assert!(report.collections.iter().all(|each| !each.is_removed), "{report:?}");
    assert!(report.to_string().contains("have not confirmed"), "{report}");

    stage.cluster.start_node(lost);
    wait::until("a repetition confirms the removal", || {
        let report = stage.db.erase_subject(MARK, "request 17").unwrap();
        report.unconfirmed_nodes.is_empty() && report.collections.iter().all(|each| each.is_removed)
    });
    assert!((1..=3).all(|node| !has_mark(&stage.shell, node)));

    let options = Options::new().apply_erasures(Some(&stage.ok("erasures")));
    let restored = options.restore(&backup, stage.shell.path("restored"), &[]).unwrap();
    assert_eq!(restored.erasures.unwrap().records, 3);
    assert_eq!(stage.shell.run(&format!("grep -rqa {MARK} restored")).status, 1);
}
