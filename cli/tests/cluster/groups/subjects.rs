//! Tests exporting and erasing the records about a person in all groups.

use blockdb::{CollectionOptions, SubjectOptions, doc};
use blockdb_test_support::wait;

use super::Stage;
use crate::shell::objects;

#[test]
fn a_person_is_found_in_all_groups_and_a_postponed_erasure_moves_with_its_collection() {
    let stage = Stage::start(&[]);
    let marking = |field: &str| {
        let text = format!(r#"{{"properties": {{"{field}": {{"x-subject": true}}}}}}"#);
        blockdb::Document::from_json(&text).unwrap()
    };
    let options = || CollectionOptions::new().schema(marking("first").to_object());
    // Each version of the schema is set in another group.
    let users = stage.db.create_collection("acme.users", options()).unwrap();
    users.insert(("1", doc! { "first": "ada" })).unwrap();
    stage.ok("cluster move acme.users --to 1");
    users.set_schema(&marking("second")).unwrap();
    users.insert(("2", doc! { "second": "ada" })).unwrap();
    users.set_schema(&marking("third")).unwrap();
    stage.ok("cluster move acme.users --to 2");
    for name in ["acme.orders", "other"] {
        let collection = stage.db.create_collection(name, options()).unwrap();
        collection.insert(("1", doc! { "first": "ada" })).unwrap();
    }
    assert_eq!(objects(&stage.ok("export --subject ada")).len(), 4);
    let preview = stage.run("erase --subject ada --on 'acme.*'");
    assert!(preview.status == 2 && preview.stdout.contains("Would erase:     3"), "{preview:?}");

    users.hold("case 7", &["2"], None).unwrap();
    let report = stage.ok("--output json erase --subject ada --on 'acme.*' --reason r-1 --yes");
    assert_eq!(objects(&report)[0]["outcome"], "partly_retained");
    stage.ok("cluster move acme.users --to 1");
    users.release_confirmed("case 7").unwrap();
    wait::until_ok("the postponed erasure is carried out", || {
        match stage.db.export_subject("ada", &SubjectOptions::default()) {
            Ok(left) if matches!(&left.records[..], [it] if it.collection == "other") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    stage.verify();
}
