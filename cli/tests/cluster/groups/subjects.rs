//! Tests exporting and erasing the records about a person in all groups.

use blockdb::{CollectionOptions, SubjectOptions, doc};
use blockdb_test_support::wait;

use super::MultiGroupCluster;
use crate::shell::parse_json_lines;

#[test]
fn a_person_is_found_in_all_groups_and_a_postponed_erasure_moves_with_its_collection() {
    let fixture = MultiGroupCluster::start(&[]);
    let schema_with_subject = |field: &str| {
        let text = format!(r#"{{"properties": {{"{field}": {{"x-subject": true}}}}}}"#);
        blockdb::Document::from_json(&text).unwrap()
    };
    let options = || CollectionOptions::new().schema(schema_with_subject("first").to_object());
    // Each version of the schema is set in another group.
    let users = fixture.db.create_collection("acme.users", options()).unwrap();
    users.insert(("1", doc! { "first": "ada" })).unwrap();
    fixture.run_ok("cluster move acme.users --to 1");
    users.set_schema(&schema_with_subject("second")).unwrap();
    users.insert(("2", doc! { "second": "ada" })).unwrap();
    users.set_schema(&schema_with_subject("third")).unwrap();
    fixture.run_ok("cluster move acme.users --to 2");
    for name in ["acme.orders", "other"] {
        let collection = fixture.db.create_collection(name, options()).unwrap();
        collection.insert(("1", doc! { "first": "ada" })).unwrap();
    }
    assert_eq!(parse_json_lines(&fixture.run_ok("export --subject ada")).len(), 4);
    let preview = fixture.run("erase --subject ada --on 'acme.*'");
    assert!(preview.status == 2 && preview.stdout.contains("Would erase:     3"), "{preview:?}");

    users.hold("case 7", &["2"], None).unwrap();
    let report =
        fixture.run_ok("--output json erase --subject ada --on 'acme.*' --reason r-1 --yes");
    assert_eq!(parse_json_lines(&report)[0]["outcome"], "partly_retained");
    fixture.run_ok("cluster move acme.users --to 1");
    // This releases the hold even if records then expire at once.
    users.release_confirmed("case 7").unwrap();
    wait::until_ok("the postponed erasure is carried out", || {
        match fixture.db.export_subject("ada", &SubjectOptions::default()) {
            Ok(export) if matches!(&export.records[..], [it] if it.collection == "other") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    fixture.verify();
}
