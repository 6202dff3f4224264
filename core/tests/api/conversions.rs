//! The types of Rust as documents, values and queries.

#![allow(clippy::unwrap_used)] // A panic fails the test.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use blockdb::{
    BulkStop, Code, Collection, CollectionOptions, Db, Document, FindQuery, IntoItem, Model,
    Object, Result, Timestamp, Value, doc,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

fn new_collection() -> Result<Collection> {
    Db::open(":memory:")?.create_collection("things", CollectionOptions::new().revisions(true))
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Reading {
    value: f64,
}

impl Model for Reading {}

#[test]
fn the_public_fields_of_a_query_count() -> Result<()> {
    let orders = new_collection()?;
    for (tenant, cents) in [("acme", 1), ("other", 3), ("acme", 2)] {
        orders.insert(doc! { "tenant": tenant, "cents": cents })?;
    }
    let mut query = FindQuery::new(Object::new())?;
    query.filter.insert("tenant", "acme");
    query.sort = vec!["-cents".to_owned()];
    query.fields = vec!["cents".to_owned()];
    let found: Vec<Document> =
        orders.find_by_query(query).all()?.into_iter().map(Into::into).collect();
    assert_eq!(found, [doc! { "cents": 2 }, doc! { "cents": 1 }]);
    Ok(())
}

#[test]
fn models_and_records_are_stored_as_their_documents() -> Result<()> {
    let things = new_collection()?;
    let reading = Reading { value: 1.5 };
    let record = things.insert(&reading)?;
    assert_eq!(record.document.deserialize::<Reading>()?, reading);
    assert_eq!(things.insert(json!({ "value": 1.5 }))?.document, record.document);
    assert_eq!(things.insert(&record)?.document, record.document);
    assert_eq!(things.put("copy", record.into(), None)?.document, reading.to_document()?);
    Ok(())
}

#[test]
fn a_model_that_no_document_can_hold_is_an_error() -> Result<()> {
    let things = new_collection()?;
    let readings = [1.0, f64::NAN, 3.0].map(|value| Reading { value });
    assert_eq!(things.insert(&readings[1]).unwrap_err().code(), Code::InvalidArgument);

    let error = things.insert_many(&readings).unwrap_err();
    assert!(error.detail().starts_with("field value: "), "{error}");
    assert_eq!(error.bulk_stop(), Some(BulkStop { item: Some(1), inserted: 1 }));
    assert_eq!(things.count()?, 1);
    Ok(())
}

#[test]
fn own_items_and_inferred_documents_are_accepted_next_to_models() -> Result<()> {
    #[derive(Serialize)]
    struct KeyOnlyItem(String);

    impl IntoItem for &KeyOnlyItem {
        fn into_item(self) -> (Option<String>, Document) {
            (Some(self.0.clone()), doc! {})
        }
    }

    let things = new_collection()?;
    assert_eq!(things.insert(&KeyOnlyItem("a".to_owned()))?.key, "a");
    things.insert(("b", r#"{"n": 1}"#.parse()?))?;
    assert_eq!(things.put("b", Object::new().try_into()?, None)?.revision, 2);
    assert_eq!(Value::try_from(u64::MAX).unwrap_err().code(), Code::InvalidArgument);
    Ok(())
}

#[test]
fn a_uuid_is_the_same_text_as_a_key_and_as_a_value() -> Result<()> {
    let things = new_collection()?;
    let id = Uuid::from_u128(0xABC);
    let record = things.insert((id, doc! { "id": id }))?;
    assert_eq!(record.key, "00000000-0000-0000-0000-000000000abc");
    assert_eq!(record.document.text("id")?, Some(record.key.as_str()));
    Ok(())
}

#[test]
fn finer_times_are_rounded_down_to_a_microsecond() -> Result<()> {
    let after_epoch = UNIX_EPOCH + Duration::from_nanos(1_900);
    let before_epoch = UNIX_EPOCH - Duration::from_nanos(1_100);
    assert_eq!([after_epoch, before_epoch].map(|time| Timestamp::from(time).micros()), [1, -2]);
    assert_eq!(
        SystemTime::from(Timestamp::from(before_epoch)),
        UNIX_EPOCH - Duration::from_micros(2)
    );
    assert_eq!(doc! { "at": after_epoch }, doc! { "at": Timestamp::from_micros(1) });
    assert!(Timestamp::now() > Timestamp::parse("2020-01-01T00:00:00Z")?);

    #[derive(Deserialize)]
    struct Visit {
        at: Timestamp,
    }
    let read = |text: &str| doc! { "at": text }.deserialize::<Visit>().map(|it| it.at.micros());
    assert_eq!(read("1970-01-01T00:00:00.000001900Z")?, 1);
    assert_eq!(read("1970-01-01T01:00:00.0000019+01:00[Europe/Zurich]")?, 1);
    assert!(read("1970-01-01T00:00:00").is_err(), "a time needs its offset");
    let nanosecond_json = r#"{"at": {"$timestamp": "1970-01-01T00:00:00.000001900Z"}}"#;
    assert!(Document::from_json(nanosecond_json).is_err(), "a stored time is never rounded");
    Ok(())
}

#[test]
fn serde_writes_a_record_as_to_json_does() -> Result<()> {
    let things = new_collection()?;
    let mut watch = things.watch(None)?;
    let time = Timestamp::from_micros(1);
    let record = things.insert(doc! { "at": time, "bytes": Value::Binary(vec![1]), "x": 1e30 })?;

    let mut with_all_metadata = record.clone();
    with_all_metadata.schema = Some(2);
    with_all_metadata.transaction = Some("t".to_owned());
    with_all_metadata.actor = Some("ada".to_owned());
    let mut uncommitted = record.clone();
    uncommitted.seq = 0;
    for record in [&record, &with_all_metadata, &uncommitted] {
        assert_eq!(serde_json::to_string(record).unwrap(), record.to_json());
    }

    let page = things.find(doc! {})?.page(10, None)?;
    assert_eq!(json!(page), json!({ "records": [record], "next_cursor": null }));
    let event = watch.next().unwrap()?;
    assert_eq!(
        json!(event),
        json!({ "cursor": event.cursor, "ends_commit": true, "record": record })
    );
    Ok(())
}
