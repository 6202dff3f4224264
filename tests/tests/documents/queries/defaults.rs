//! Older records have the first default of a field that the schema has gained. Proofs and the log have what is stored.

use blockdb::{Aggregate, Code, ProveFindOptions, doc};

use super::*;

fn schema_with_fee(default: i64) -> Document {
    doc! { "properties": { "fee": { "type": "integer", "default": default } } }
}

/// Returns a collection with the records `old`, which lacks `fee`, and `paid`, whose `fee` is 7.
fn orders(db: &Db) -> Collection {
    let orders = db.create_collection("orders", CollectionOptions::new().revisions(true)).unwrap();
    orders.insert(("old", doc! { "user": "ada" })).unwrap();
    orders.insert(("paid", doc! { "user": "bo", "fee": 7 })).unwrap();
    orders
}

fn fee_of(orders: &Collection, key: &str) -> Option<Value> {
    orders.get(key).unwrap().unwrap().document.get("fee").unwrap()
}

fn count(orders: &Collection, filter: Document) -> u64 {
    orders.find(filter).unwrap().count().unwrap()
}

#[test]
fn reads_filters_sums_and_indexes_have_the_first_default_also_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let collection = orders(&db);
    collection.create_index("by_fee", &["fee"], IndexOptions::default()).unwrap();
    collection.set_schema(&schema_with_fee(1500)).unwrap();
    collection.set_schema(&schema_with_fee(2000)).unwrap();
    collection.insert(("new", doc! {})).unwrap();
    let check = |db: &Db| {
        let orders = db.collection("orders");
        assert_eq!(fee_of(&orders, "old"), Some(1500.into()));
        assert_eq!(fee_of(&orders, "new"), Some(2000.into()));
        assert_eq!(count(&orders, doc! { "fee": 1500 }), 1);
        assert_eq!(count(&orders, doc! { "fee": { "$exists": false } }), 0);
        let sum = Aggregate { sum: vec!["fee".to_owned()], ..Aggregate::default() };
        assert_eq!(orders.aggregate(&sum).unwrap()[0].get("sum.fee").unwrap(), Some(3507.into()));
    };
    check(&db);
    db.wait_until_idle().unwrap();
    check(&db);
    db.close().unwrap();
    let db = Db::open(folder.path()).unwrap();
    check(&db);
    assert!(db.verify(&Default::default(), &|_, _| {}).unwrap().is_clean());
}

#[test]
fn the_log_and_earlier_states_have_the_stored_document() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let orders = orders(&db);
    let before = orders.get("paid").unwrap().unwrap().seq;
    orders.set_schema(&schema_with_fee(1500)).unwrap();
    let stored = doc! { "user": "ada" };
    assert_eq!(orders.history("old").unwrap()[0].document, stored);
    assert_eq!(orders.get_as_of("old", before).unwrap().unwrap().document, stored);
    assert_eq!(orders.find(doc! { "fee": 1500 }).unwrap().as_of(before).count().unwrap(), 0);
}

#[test]
fn a_default_never_makes_duplicates_in_a_unique_index() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let orders = orders(&db);
    let unique = IndexOptions { unique: true, sparse: true, ..IndexOptions::default() };
    orders.create_index("by_fee", &["fee"], unique.clone()).unwrap();
    assert_eq!(orders.set_schema(&schema_with_fee(7)).unwrap_err().code(), Code::DuplicateKey);
    assert_eq!(fee_of(&orders, "old"), None);

    orders.drop_index("by_fee").unwrap();
    orders.set_schema(&schema_with_fee(7)).unwrap();
    let error = orders.create_index("by_fee", &["fee"], unique).unwrap_err();
    assert_eq!(error.code(), Code::DuplicateKey);
}

#[test]
fn a_hold_protects_a_record_with_and_without_its_default() {
    for filter in [doc! { "fee": 1500 }, doc! { "fee": { "$exists": false } }] {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(folder.path()).unwrap();
        let orders = orders(&db);
        orders.hold("case", &[], Some(&filter)).unwrap();
        orders.set_schema(&schema_with_fee(1500)).unwrap();
        assert_eq!(orders.holds().unwrap()[0].records, Some(1));
    }
}

#[test]
fn a_completeness_proof_is_refused_only_for_a_field_with_such_a_default() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let orders = orders(&db);
    for field in ["fee", "user"] {
        orders.create_index(field, &[field], IndexOptions::default()).unwrap();
        orders.make_provable(field, None).unwrap();
    }
    orders.set_schema(&schema_with_fee(1500)).unwrap();
    let prove = |filter: Document| orders.prove_find(filter, &ProveFindOptions::default());
    assert_eq!(prove(doc! { "fee": 1500 }).unwrap_err().code(), Code::PreconditionFailed);
    prove(doc! { "user": "ada" }).unwrap();
}

#[test]
fn set_schema_requires_a_field_in_new_records_and_a_declaration_in_all() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let orders = orders(&db);
    let schema = doc! { "required": ["fee"] };
    let declare = || {
        let options = CollectionOptions::new().revisions(true).if_not_exists(true);
        db.create_collection("orders", options.schema(schema.to_object()))
    };
    assert_eq!(declare().unwrap_err().code(), Code::SchemaViolation);
    orders.set_schema(&schema).unwrap();
    assert_eq!(orders.insert(("new", doc! {})).unwrap_err().code(), Code::SchemaViolation);
    assert_eq!(fee_of(&orders, "old"), None);
    declare().unwrap();
}

#[test]
fn a_default_neither_deletes_older_records_nor_names_a_person_in_them() {
    let db = Db::open(":memory:").unwrap();
    let orders = orders(&db);
    orders.configure(&[("ended_field".to_owned(), "gone".into())]).unwrap();
    for fields in [
        doc! { "gone": { "default": true } },
        doc! { "owner": { "default": "ada", "x-subject": true } },
    ] {
        let error = orders.set_schema(&doc! { "properties": fields.to_object() }).unwrap_err();
        assert!(error.detail().contains("the stored records that lack this field"), "{error}");
    }
    orders.set_schema(&doc! { "properties": { "gone": { "default": false } } }).unwrap();
    assert_eq!(count(&orders, doc! {}), 2);
}
