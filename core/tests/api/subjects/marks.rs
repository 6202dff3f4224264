//! Tests which fields a schema marks with `x-subject`, as fields that identify a person.

use blockdb::{Code, CollectionOptions, Document, doc};

use super::{ADA, exported_keys, open_db, subject_marked_options};

#[test]
fn the_marks_of_all_versions_of_a_schema_are_searched() {
    let db = open_db();
    let users = db.create_collection("users", subject_marked_options()).unwrap();
    users.insert(("1", doc! { "mail": ADA })).unwrap();
    users.set_schema(&doc! { "properties": { "email": { "x-subject": true } } }).unwrap();
    users.insert(("2", doc! { "email": ADA })).unwrap();
    users.set_schema(&doc! { "type": "object" }).unwrap();
    users.insert(("3", doc! { "note": ADA })).unwrap();
    let report = db.erase_subject(ADA, "request 1").unwrap();
    assert_eq!((report.records(), report.not_searched.len(), users.count().unwrap()), (2, 0, 1));
}

/// The files are the schemas that pydantic 2.13 and zod 4.6 generate for the same model.
#[test]
fn marks_are_found_in_the_schemas_of_pydantic_and_zod() {
    for schema in [include_str!("pydantic.json"), include_str!("zod.json")] {
        let db = open_db();
        let schema = Document::from_json(schema).unwrap().to_object();
        let orders =
            db.create_collection("orders", CollectionOptions::new().schema(schema)).unwrap();
        let ada = doc! { "kind": "person", "id": "7" }.to_object();
        let bob = doc! { "kind": "person", "id": "8", "deputy": ada.clone() }.to_object();
        for record in [
            ("union", doc! { "buyer": ada }),
            ("optional", doc! { "mail": "7" }),
            ("recursive", doc! { "guests": [bob] }),
            ("map", doc! { "roles": { "payer": "7" } }),
            ("tuple", doc! { "signed": ["7", "today"] }),
            ("other member", doc! { "buyer": { "kind": "company", "id": "7" } }),
            ("other item", doc! { "signed": ["8", "7"] }),
            ("name of a field", doc! { "roles": { "7": "8" } }),
        ] {
            orders.insert(record).unwrap();
        }
        assert_eq!(exported_keys(&db, "7"), ["union", "optional", "recursive", "map", "tuple"]);
    }
}

#[test]
fn a_mark_also_applies_to_arrays_and_to_names_of_fields() {
    let db = open_db();
    let schema = doc! { "properties": {
        "one": { "properties": { "id": { "x-subject": true } } },
        "many": { "items": { "x-subject": true } },
        "a.b": { "x-subject": true },
        "votes": { "propertyNames": { "x-subject": true } }
    } };
    let options = CollectionOptions::new().schema(schema.to_object());
    let notes = db.create_collection("notes", options).unwrap();
    notes.insert(("1", doc! { "one": [{ "id": [6, 7] }] })).unwrap();
    notes.insert(("2", doc! { "many": 7.0 })).unwrap();
    notes.insert(("3", doc! { "a.b": 7 })).unwrap();
    notes.insert(("4", doc! { "votes": { "7": true } })).unwrap();
    notes.insert(("5", doc! { "one": 7, "votes": { "8": 7 } })).unwrap();
    assert_eq!(exported_keys(&db, "7"), ["1", "2", "3", "4"]);
}

#[test]
fn a_mark_that_can_match_nothing_is_refused() {
    let db = open_db();
    for schema in [
        doc! { "x-subject": true },
        doc! { "properties": { "a": { "x-subject": "true" } } },
        doc! { "properties": { "a": { "not": { "x-subject": true } } } },
        doc! { "properties": { "a": { "metadata": { "x-subject": true } } } },
        doc! { "$defs": { "P": { "type": "object" } }, "properties": { "a": { "$ref": "#/$defs/P", "x-subject": true } } },
    ] {
        let options = CollectionOptions::new().schema(schema.to_object());
        let error = db.create_collection("refused", options).map(drop).unwrap_err();
        assert!(
            error.code() == Code::InvalidArgument && error.to_string().contains("x-subject"),
            "{error}"
        );
    }
}

#[test]
fn a_stored_schema_with_a_mark_that_is_not_a_boolean_still_compiles() {
    let source = doc! { "properties": { "a": { "x-subject": "true" } } }.to_object();
    assert!(blockdb::internals::schema::Schema::compile_stored(&source).is_ok());
}
