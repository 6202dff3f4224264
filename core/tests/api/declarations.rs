//! Declarations of collections by several workers, and their marks for erasure. A mark (`x-subject`) says
//! that a field identifies a person. `declarations.scenario` has the usual cases.

#![allow(clippy::unwrap_used)] // A panic fails the test.

use blockdb::{Code, CollectionOptions, Db, Document, IndexOptions, QueryWarnings, Warning, doc};

fn with_schema(schema: &Document) -> CollectionOptions {
    CollectionOptions::new().if_not_exists(true).schema(schema.to_object())
}

#[test]
fn workers_of_two_versions_start_together_and_the_newer_version_stays() {
    let db = Db::open(":memory:").unwrap();
    let declaration = |fields: &[&str]| {
        let properties: blockdb::Object = fields.iter().map(|field| (*field, true)).collect();
        let options = with_schema(&doc! { "properties": properties });
        fields.iter().fold(options, |it, field| it.index(field, &[field], IndexOptions::default()))
    };
    let start_together = |versions: [&[&str]; 2]| {
        std::thread::scope(|scope| {
            for fields in versions.repeat(4) {
                scope.spawn(|| db.create_collection("users", declaration(fields)).unwrap());
            }
        });
        let info = db.collection("users").describe().unwrap();
        assert!(info.indexes.iter().all(|index| index.state == "ready"));
        (info.schema.unwrap().version, info.indexes.len())
    };
    assert_eq!(start_together([&["name"], &["name"]]), (1, 1));
    assert_eq!(start_together([&["name"], &["name", "city"]]), (2, 2));
}

#[test]
fn a_mark_for_erasure_is_kept_wherever_the_schema_has_it() {
    let schema = |payee_ref: &str, are_names_marked: bool, title: &str| {
        doc! {
            "title": title,
            "properties": {
                "payer": { "$ref": "#/$defs/person" },
                "payees": { "items": { "$ref": payee_ref } },
                "by_name": { "propertyNames": { "x-subject": are_names_marked } },
            },
            "$defs": {
                "person": { "properties": { "id": { "x-subject": true }, "boss": { "$ref": "#/$defs/person" } } },
                "company": { "properties": { "id": {} } },
            },
        }
    };
    let db = Db::open(":memory:").unwrap();
    let declare = |schema| db.create_collection("payments", with_schema(&schema));
    declare(schema("#/$defs/person", true, "first")).unwrap();
    for (changed, mark) in [
        (schema("#/$defs/company", true, "first"), "payees.id"),
        (schema("#/$defs/person", false, "first"), "#/properties/by_name/propertyNames"),
    ] {
        let error = declare(changed).unwrap_err();
        assert_eq!(error.code(), Code::CollectionExists);
        assert!(error.detail().contains(&format!("marks {mark:?}")), "{error}");
    }
    let payments = declare(schema("#/$defs/person", true, "second")).unwrap();
    assert_eq!(payments.describe().unwrap().schema.unwrap().version, 2);
}

#[test]
fn a_query_on_a_property_of_the_record_gets_the_right_name() {
    let db = Db::open(":memory:").unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert(doc! { "n": 1 }).unwrap();
    let warnings = QueryWarnings::default();
    let find = |filter| events.find(filter).unwrap().with_warnings(&warnings);
    find(doc! {}).sort("-timestamp").unwrap().all().unwrap();
    assert!(warnings.take()[0].message.ends_with("did you mean \"$time\"?"));
    find(doc! { "revision": 1 }).count().unwrap();
    assert!(warnings.take()[0].message.ends_with("did you mean \"$revision\"?"));

    events.insert(doc! { "timestamp": 5 }).unwrap();
    find(doc! { "timestamp": 6 }).count().unwrap();
    assert_eq!(warnings.take(), []);
}

#[test]
fn several_fields_in_one_name_get_a_warning_unless_a_record_has_that_name() {
    let db = Db::open(":memory:").unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert(doc! { "user": "u1", "at": 1, "user, full name": "Ada" }).unwrap();
    let warnings = QueryWarnings::default();
    let warnings_of_sort = |name: &str| {
        let find = events.find(doc! {}).unwrap().with_warnings(&warnings);
        find.sort_by(&[name.to_owned()]).unwrap().all().unwrap();
        warnings.take()
    };
    for name in ["user,-at", "-at, user", "later,-$seq"] {
        assert!(warnings_of_sort(name)[0].message.ends_with("pass them as a list"), "{name}");
    }
    assert_eq!(warnings_of_sort("user, full name"), []);
    assert_eq!(warnings_of_sort("price, net"), []);
}

/// A collection with two records that lack the field `ref`.
fn payments_without_ref() -> Db {
    let db = Db::open(":memory:").unwrap();
    let payments = db.create_collection("payments", Default::default()).unwrap();
    payments.insert_many([doc! { "tenant": 1 }, doc! { "tenant": 1 }]).unwrap();
    db
}

fn with_unique_index(fields: &[&str], options: IndexOptions) -> CollectionOptions {
    let options = IndexOptions { unique: true, ..options };
    CollectionOptions::new().if_not_exists(true).index("by_ref", fields, options)
}

#[test]
fn workers_that_start_together_replace_a_failed_index_once() {
    let db = payments_without_ref();
    let start_together = |sparse: bool| {
        let options = with_unique_index(&["ref"], IndexOptions { sparse, ..Default::default() });
        std::thread::scope(|scope| {
            let start = || db.create_collection("payments", options.clone()).err();
            let workers: Vec<_> = (0..6).map(|_| scope.spawn(start)).collect();
            workers.into_iter().filter_map(|it| it.join().unwrap()).collect::<Vec<_>>()
        })
    };
    let errors = start_together(false);
    assert_eq!(errors.len(), 6);
    for error in errors {
        assert_eq!(error.code(), Code::DuplicateKey, "{error}");
        assert!(error.detail().contains("make the index `sparse`"), "{error}");
    }

    let size_before = db.collection("payments").describe().unwrap().size;
    assert!(start_together(true).is_empty());
    let info = db.collection("payments").describe().unwrap();
    assert_eq!((info.indexes.len(), &*info.indexes[0].state), (1, "ready"));
    assert!(info.size - size_before <= 2, "one new index, and perhaps the header of a block");
}

#[test]
fn sparse_is_not_recommended_if_the_records_have_another_field_of_the_index() {
    let options = with_unique_index(&["tenant", "-ref"], IndexOptions::default());
    let error = payments_without_ref().create_collection("payments", options).unwrap_err();
    let advice = "both lack ref or have null there; `sparse` leaves out only records that lack all";
    assert!(error.detail().contains(advice), "{error}");
}

#[test]
fn the_error_of_a_failed_index_says_that_the_declared_schema_stays() {
    let db = payments_without_ref();
    let options = with_unique_index(&["ref"], IndexOptions::default())
        .schema(doc! { "type": "object" }.to_object());
    let error = db.create_collection("payments", options).unwrap_err();
    assert!(error.to_string().contains("schema stays in effect as version 1"), "{error}");
    assert!(db.collection("payments").describe().unwrap().schema.is_some());
}

#[test]
fn a_failed_index_that_is_built_again_in_the_background_gets_a_warning() {
    let db = payments_without_ref();
    let declare = |background: bool| {
        let options = IndexOptions { background, ..Default::default() };
        db.declare_collection("payments", with_unique_index(&["ref"], options))
    };
    declare(false).unwrap_err();
    let warnings = declare(true).unwrap().warnings;
    assert_eq!((&*warnings[0].code, &*warnings[0].field), (Warning::INDEX_FAILED, "by_ref"));
    assert!(warnings[0].message.contains("have the same values"), "{warnings:?}");
}
