//! Tests that a document is not taken for an object around a list because of the name of one of its fields.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

use serde_json::{Value, json};

use crate::shell::{Shell, parse_json_lines};

fn import_and_export(input: &Value, copies: usize) -> Vec<Value> {
    let shell = Shell::new();
    shell.write("input", format!("{input}\n").repeat(copies));
    shell.run_ok("blockdb import c input");
    parse_json_lines(&shell.run_ok("blockdb export c --documents"))
}

#[test]
fn a_document_with_a_list_that_is_named_as_in_a_known_format_is_stored_whole() {
    for document in [
        json!({ "order": 1, "Items": [{ "size": "S" }, { "size": "N" }] }),
        json!({ "_id": "a", "docs": [{ "_id": "b", "title": "passport" }] }),
        json!({ "product": 1, "features": [{ "name": "Feature flags" }] }),
        json!({ "resourceType": "List", "entry": [{ "item": { "reference": "Patient/1" } }] }),
    ] {
        assert_eq!(import_and_export(&document, 2), [document.clone(), document]);
    }
}

#[test]
fn a_scan_of_dynamodb_without_texts_is_recognised() {
    let scan = json!({ "Items": [{ "id": { "N": "1" } }, { "id": { "N": "2" } }], "Count": 2 });
    assert_eq!(import_and_export(&scan, 1), [json!({ "id": 1 }), json!({ "id": 2 })]);
}

#[test]
fn json_in_a_field_is_unpacked_also_in_later_files() {
    let shell = Shell::new();
    shell.write(
        "a",
        r#"{"log":"{\"status\":500}\n","stream":"stdout"}{"log":"{started\n","stream":"stdout"}"#,
    );
    assert_eq!(shell.run("blockdb import c a --unpack lgo").status, 2);
    shell.run_ok("blockdb import c a --unpack log && blockdb import c a");
    assert_eq!(shell.run_ok("blockdb count c --query log.status=500"), "2\n");
    assert_eq!(shell.run_ok(r#"blockdb count c '{"log":"{started\n"}'"#), "2\n");
}
