//! The content of events in both formats.

use blockdb::doc;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value as OtlpValue;
use prost::Message;
use serde_json::json;

use super::*;

#[test]
fn a_line_is_the_record_with_its_kind_and_id() {
    let fixture = Fixture::new();
    let document = doc! { "text": "two\nlines \"quoted\"", "large": i64::MAX };
    let record = fixture.create("events").insert(("k\"\n", document)).unwrap();
    fixture.run(&mut fixture.start(), 1);
    let mut expected: Value = serde_json::from_str(&record.to_json()).unwrap();
    expected["kind"] = json!("record");
    expected["id"] = json!(format!("events/{}", record.cursor()));
    assert_eq!(fixture.lines(), [expected]);
}

#[test]
fn the_types_of_opentelemetry_read_a_request() {
    let mut fixture = Fixture::new();
    fixture.settings.format = Format::Otlp;
    let record = fixture.create("events").insert(("k1", doc! { "n": 1 })).unwrap();
    fixture.run(&mut fixture.start(), 1);
    let request = ExportLogsServiceRequest::decode(&*fixture.inbox.lock().kept_bodies[0]).unwrap();
    let logs = &request.resource_logs[0];
    assert_eq!(logs.resource.as_ref().unwrap().attributes[0].key, "service.name");
    let [log] = &logs.scope_logs[0].log_records[..] else { panic!("{logs:?}") };
    let text = |text: &str| OtlpValue::StringValue(text.to_owned());
    assert_eq!(log.body.clone().unwrap().value, Some(text(r#"{"n":1}"#)));
    assert_eq!(i128::from(log.time_unix_nano), record.timestamp.nanos());
    assert_eq!(log.event_name, "blockdb.record");
    let attributes = log.attributes.iter();
    let attributes = attributes.map(|it| (&*it.key, it.value.clone().unwrap().value.unwrap()));
    assert_eq!(
        attributes.collect::<Vec<_>>(),
        [
            ("log.record.uid", text(&format!("events/{}", record.cursor()))),
            ("blockdb.kind", text("record")),
            ("blockdb.collection", text("events")),
            ("blockdb.seq", OtlpValue::IntValue(record.seq.cast_signed())),
            ("blockdb.key", text("k1")),
            ("blockdb.revision", OtlpValue::IntValue(1)),
        ]
    );
}

#[test]
fn the_notice_of_an_erasure_has_positions_and_only_keys_that_are_not_personal() {
    for has_personal_keys in [false, true] {
        let fixture = Fixture::new();
        let options = CollectionOptions::new().personal_keys(has_personal_keys);
        let users = fixture.db.create_collection("users", options).unwrap();
        insert_keys(&users, &["ada", "bob"]);
        let mut forwarder = fixture.start();
        fixture.run(&mut forwarder, 1);
        let erasure_seq = erase(&users, &["ada"]);
        fixture.run(&mut forwarder, 1);

        let [ada, _, notice] = &fixture.lines()[..] else { panic!("{:?}", fixture.lines()) };
        let mut expected = json!({ "records": 1, "positions": [[ada["seq"], ada["seq"]]] });
        if !has_personal_keys {
            expected["keys"] = json!([{ "key": "ada", "revisions": [1] }]);
        }
        assert_eq!((&notice["erasure"], &notice["seq"]), (&expected, &json!(erasure_seq)));
        assert_eq!(notice.to_string().contains("ada"), !has_personal_keys);
        assert_eq!(fixture.counts().erased, 0);
    }
}

#[test]
fn a_database_that_signs_nothing_sends_a_whole_notice() {
    let mut fixture = Fixture::new();
    let options = fixture.options.clone().durability(blockdb::Durability::None);
    fixture.db = options.open("/unsigned").unwrap();
    let events = fixture.create("events");
    insert_keys(&events, &["a"]);
    erase(&events, &["a"]);
    fixture.run(&mut fixture.start(), 1);
    let expected =
        json!({ "records": 1, "positions": [[1, 1]], "keys": [{ "key": "a", "revisions": [1] }] });
    assert_eq!(fixture.lines()[0]["erasure"], expected);
}

#[test]
fn more_erased_records_than_a_page_has_are_all_counted() {
    let fixture = Fixture::new();
    let events = fixture.create("events");
    let keys: Vec<String> = (0..2500).map(|number| format!("k{number}")).collect();
    events.insert_many(keys.iter().map(|key| (key.as_str(), doc! {}))).unwrap();
    erase(&events, &keys[1..].iter().map(String::as_str).collect::<Vec<_>>());
    fixture.run(&mut fixture.start(), 1);
    assert_eq!(fixture.keys(), ["k0", "erasure"]);
    assert_eq!(fixture.lines()[1]["erasure"].get("keys"), None);
    assert_eq!(fixture.counts().erased, 2499);
}

#[test]
fn a_name_that_matches_nothing_gets_one_warning_and_is_forwarded_when_it_appears() {
    let mut fixture = Fixture::new();
    fixture.settings.selection = Selection::parse(&["acme.*".into(), "event".into()]).unwrap();
    insert_keys(&fixture.create("acme.users"), &["a"]);
    insert_keys(&fixture.create("events"), &["not-selected"]);
    let mut forwarder = fixture.start();
    fixture.run(&mut forwarder, 2);
    insert_keys(&fixture.create("event"), &["b"]);
    fixture.run(&mut forwarder, 1);
    assert_eq!(fixture.keys(), ["a", "b"]);
    assert_eq!(
        fixture.notes.lock()[1..],
        ["event is to be forwarded, but matches no collection yet"]
    );
}

#[test]
fn only_its_own_name_selects_the_audit_log_and_nothing_selects_the_cursors() {
    let parse = |text: &str| Selection::parse(&[text.to_owned()]);
    let all = parse("*").unwrap();
    assert!(all.contains("events") && !all.contains("_audit") && !all.contains("_system"));
    assert!(!all.contains(crate::STATE_COLLECTION));
    assert!(parse("_audit").unwrap().contains("_audit"));
    for text in ["_system", "_*", crate::STATE_COLLECTION, "a b", ""] {
        assert!(parse(text).is_err(), "{text}");
    }
}
