//! Tests the event time, and the count of values that a query skips because it cannot compare them.
//! The event time of a record is in the field that the setting `time_field` names.
#![allow(clippy::unwrap_used, reason = "a test")]

use blockdb::{
    Aggregate, Code, Collection, CollectionOptions, Db, Document, EraseOptions, ErasedRevisions,
    Period, QueryWarnings, Value, doc,
};

fn parse_document(text: &str) -> Document {
    Document::from_json(text).unwrap()
}

/// A collection whose field `v` has these values. The keys are their positions.
fn collection_with_values(db: &Db, values: &str, settings: &[(&str, &str)]) -> Collection {
    let name = format!("c{}", db.collections("").unwrap().len());
    let options =
        settings.iter().fold(CollectionOptions::new(), |all, (name, value)| all.set(name, *value));
    let records = db.create_collection(&name, options).unwrap();
    let values = parse_document(&format!("{{\"v\":{values}}}")).get("v").unwrap().unwrap();
    for (position, value) in values.as_array().unwrap().iter().enumerate() {
        records.insert((position.to_string(), doc! { "v": value.clone() })).unwrap();
    }
    records
}

/// Returns the keys of the matches, and the number of skipped records.
fn keys_and_skipped_count(records: &Collection, filter: &str, sort: &str) -> (String, u64) {
    let warnings = QueryWarnings::default();
    let find =
        records.find(parse_document(filter)).unwrap().sort(sort).unwrap().with_warnings(&warnings);
    let keys = find.all().unwrap().into_iter().map(|record| record.key).collect();
    (keys, warnings.take().iter().inspect(|it| assert!(it.is_exact)).map(|it| it.count).sum())
}

/// Tries to erase `key`, and returns whether a legal hold refuses the erasure.
fn is_held(records: &Collection, key: &str) -> bool {
    let options = EraseOptions {
        revisions: ErasedRevisions::All,
        reason: "test".into(),
        in_background: false,
    };
    records.erase(&[key], &options).inspect_err(|it| assert_eq!(it.code(), Code::Retained)).is_err()
}

const SINCE_MARCH_14_FILTER: &str = r#"{"v":{"$gte":{"$timestamp":"2026-03-14T00:00:00Z"}}}"#;

#[test]
fn values_that_a_condition_cannot_compare_are_counted_with_and_without_an_index() {
    let db = Db::open(":memory:").unwrap();
    for (values, filter, keys, skipped_count) in [
        (
            r#"["2026-03-15T09:30:00", "2026-03-16T09:30:00Z", "2020-01-01T09:30:00"]"#,
            SINCE_MARCH_14_FILTER,
            "01",
            0,
        ),
        (
            r#"["2026-03-14T09:00:00Z", "2026-03-14T13:00:00Z"]"#,
            r#"{"v":{"$gte":"2026-03-14 12:00:00"}}"#,
            "1",
            0,
        ),
        (
            r#"["2026-03-13T09:00:00Z", "2026-03-14T13:00:00Z"]"#,
            r#"{"v":{"$lte":"2026-03-14"}}"#,
            "01",
            0,
        ),
        (r#"["2026-03-14T09:00:00Z"]"#, r#"{"v":{"$gte":"2026/03/01"}}"#, "", 1),
        (r#"["2026-03-14T09:00:00Z"]"#, r#"{"v":{"$gte":"2026-3-1"}}"#, "", 1),
        (r#"["2026-03-14T09:00:00Z"]"#, r#"{"v":{"$gte":"2026-03"}}"#, "0", 0),
        (r#"["03/14/2026", "12/01/2025"]"#, r#"{"v":{"$gte":"2026-01-01"}}"#, "", 2),
        (r#"[{"$timestamp":"2026-03-14T00:00:00Z"}]"#, r#"{"v":{"$gte":"2026-03-01"}}"#, "0", 0),
        (r#"["12.50", "1,200.00", "30.00", "NA", "", null]"#, r#"{"v":{"$gt":20}}"#, "2", 2),
        (r#"[true, false, "true"]"#, r#"{"v":{"$ne":"true"}}"#, "01", 1),
        (r#"[true, "True", "TRUE", "true", "False"]"#, r#"{"v":true}"#, "0", 3),
        (r#"["False", "FALSE", "True"]"#, r#"{"v":false}"#, "", 2),
        (r#"[true, false]"#, r#"{"v":"True"}"#, "", 1),
        (r#"[404, "404", "500"]"#, r#"{"v":404}"#, "0", 1),
        (r#"["1,5", "2", null]"#, r#"{"$number(v)":{"$gt":1}}"#, "1", 1),
        (r#"[[{"n":"x"}], [{"n":3}]]"#, r#"{"v":{"$elemMatch":{"n":{"$gt":1}}}}"#, "1", 1),
        (r#"["NA", 3]"#, r#"{"v":{"$gt":1},"other":"absent"}"#, "", 0),
        (r#"["a", "b"]"#, r#"{"v":{"$gt":"a"}}"#, "1", 0),
    ] {
        let records = collection_with_values(&db, values, &[]);
        assert_eq!(
            keys_and_skipped_count(&records, filter, "$seq"),
            (keys.into(), skipped_count),
            "{values} {filter}"
        );
        records.create_index("v", &["v"], Default::default()).unwrap();
        let warnings = QueryWarnings::default();
        records.find(parse_document(filter)).unwrap().with_warnings(&warnings).count().unwrap();
        assert_eq!(
            warnings.take().iter().map(|it| it.count).sum::<u64>(),
            skipped_count,
            "{values} {filter}"
        );
    }
}

#[test]
fn networks_and_patterns_match_in_lists_also_with_an_index_and_in_a_hold() {
    let db = Db::open(":memory:").unwrap();
    let values = r#"[["::1", "10.1.2.3"], "8.8.8.8, 10.1.2.3", "[\"10.1.2.3\"]", ["8.8.8.8"]]"#;
    for condition in [r#""$cidr":"10.0.0.0/8""#, r#""$regex":"10[.]""#, r#""$words":"10.0.0.0/8""#]
    {
        let records = collection_with_values(&db, values, &[]);
        let filter = format!(r#"{{"v":{{{condition}}}}}"#);
        assert_eq!(
            keys_and_skipped_count(&records, &filter, "$seq"),
            ("012".into(), 0),
            "{filter}"
        );
        records.create_index("v", &["v"], Default::default()).unwrap();
        assert_eq!(
            keys_and_skipped_count(&records, &filter, "$seq"),
            ("012".into(), 0),
            "{filter}"
        );
        // The arguments of a legal hold are its name, the keys and a filter.
        records.hold("case", &[], Some(&parse_document(&filter))).unwrap();
        let held = ["0", "1", "2", "3"].map(|key| is_held(&records, key));
        assert_eq!(held, [true, true, true, false], "{filter}");
    }
}

#[test]
fn a_boolean_as_text_gets_advice_and_is_held() {
    let db = Db::open(":memory:").unwrap();
    let records = collection_with_values(&db, r#"["True", "False"]"#, &[]);
    let notes = records.find(doc! { "v": true }).unwrap().notes(false).unwrap();
    assert!(notes[0].ends_with("write the operand as \"True\""), "{notes:?}");
    records.hold("case", &[], Some(&doc! { "v": true })).unwrap();
    assert_eq!(["0", "1"].map(|key| is_held(&records, key)), [true, false]);
}

#[test]
fn a_missing_field_is_reported_only_if_another_has_nearly_its_name() {
    let db = Db::open(":memory:").unwrap();
    let events = collection_with_values(&db, "[]", &[]);
    let warnings = QueryWarnings::default();
    let take_messages =
        || Vec::from_iter(warnings.take().into_iter().map(|it| it.message)).join("\n");
    let find_warnings = |filter: &str, sort: &str| {
        events
            .find(parse_document(filter))
            .unwrap()
            .sort(sort)
            .unwrap()
            .with_warnings(&warnings)
            .all()
            .unwrap();
        take_messages()
    };
    let expected_warning = |field: &str, suggestion: &str| {
        format!("no record has a field {field:?}; did you mean {suggestion:?}?")
    };
    assert_eq!(find_warnings(r#"{"eventname":"x"}"#, "$seq"), "");
    events.insert(doc! { "errors": 1 }).unwrap();
    let event = r#"{"eventName":"Put", "amount":5, "data":1, "line1":"a", "error":"x", "note":null,
        "items":[{"price":1, "x":2}]}"#;
    events.insert(parse_document(event)).unwrap();
    for (filter, field, suggestion) in [
        (r#"{"eventname":"Put"}"#, "eventname", "eventName"),
        (r#"{"event_name":{"$words":"put"}}"#, "event_name", "eventName"),
        (r#"{"$or":[{"$number(amuont)":{"$gt":1,"$lt":9}},{"data":7}]}"#, "amuont", "amount"),
        (r#"{"item.prices":1}"#, "item.prices", "items.price"),
    ] {
        assert_eq!(find_warnings(filter, "$seq"), expected_warning(field, suggestion));
        events.find(parse_document(filter)).unwrap().with_warnings(&warnings).count().unwrap();
        assert_eq!(take_messages(), expected_warning(field, suggestion));
    }
    for filter in [
        r#"{"eventName":"Get"}"#,
        r#"{"shipped":true}"#,
        r#"{"date":1, "line2":"a", "items.y":2, "note":"a"}"#,
        r#"{"errors":2}"#,
        r#"{"eventname":null, "amuont":{"$exists":false}, "data":7}"#,
        r#"{"$or":[{"eventname":"Get"},{"eventName":"Get"}]}"#,
    ] {
        assert_eq!(find_warnings(filter, "note"), "", "{filter}");
    }
    assert_eq!(find_warnings("{}", "-Amount"), expected_warning("Amount", "amount"));
    for query in [
        Aggregate::new().by("Amount"),
        Aggregate::new().by("eventName").sum("Amount"),
        Aggregate::new().filter(doc! { "Amount": 5 }.to_object()),
    ] {
        events.aggregate_with_warnings(&query, &warnings).unwrap();
        assert_eq!(take_messages(), expected_warning("Amount", "amount"), "{query:?}");
    }
}

#[test]
fn a_query_with_an_index_gives_a_lower_bound_instead_of_reading_a_large_collection() {
    let db = Db::open(":memory:").unwrap();
    let records = collection_with_values(&db, "[1]", &[]);
    records.insert_many((0..25_000).map(|_| doc! { "v": "NA" })).unwrap();
    let first_warning = || {
        let warnings = QueryWarnings::default();
        records.find(doc! { "v": { "$gt": 0 } }).unwrap().with_warnings(&warnings).count().unwrap();
        warnings.take().remove(0)
    };
    assert_eq!((first_warning().count, first_warning().is_exact), (25_000, true));
    records.create_index("v", &["v"], Default::default()).unwrap();
    assert!(
        !first_warning().is_exact && first_warning().message.contains("or more records"),
        "{:?}",
        first_warning()
    );
    records.insert_many((0..20_001).map(|_| doc! {})).unwrap();
    assert_eq!((first_warning().count, first_warning().is_exact), (0, false));
}

#[test]
fn sorts_and_functions_count_the_values_that_they_cannot_use() {
    let db = Db::open(":memory:").unwrap();
    let records = collection_with_values(&db, r#"["99", "1301", "NA", "7"]"#, &[]);
    assert_eq!(keys_and_skipped_count(&records, "{}", "-v"), ("2103".into(), 0));
    assert_eq!(keys_and_skipped_count(&records, "{}", "-$number(v)"), ("1032".into(), 1));
    let warnings = QueryWarnings::default();
    records.aggregate_with_warnings(&Aggregate::new().sum("$number(v)"), &warnings).unwrap();
    let skipped = warnings.take();
    assert!(skipped[0].count == 1 && skipped[0].message.contains("\"NA\""), "{skipped:?}");
}

#[test]
fn the_event_time_gives_the_same_results_in_every_notation() {
    let db = Db::open(":memory:").unwrap();
    for (values, format) in [
        (r#"["2026-03-14T00:30:00", "2025-12-31 23:00", "2026-03-15", "NA"]"#, None),
        (
            r#"["2026-03-13T23:30:00Z", 1767218400, {"$timestamp":"2026-03-14T23:00:00Z"}, "NA"]"#,
            None,
        ),
        (
            r#"["14.03.2026 00:30", "31.12.2025 23:00", "15.03.2026 00:00", "NA"]"#,
            Some("%d.%m.%Y %H:%M"),
        ),
        (r#"["03/14/2026", "12/31/2025", "03/15/2026", "NA"]"#, Some("%m/%d/%Y")),
    ] {
        let mut settings = vec![("time_field", "v"), ("time_zone", "Europe/Zurich")];
        settings.extend(format.map(|format| ("time_format", format)));
        let records = collection_with_values(&db, values, &settings);
        for index in ["v", "w"] {
            // In Zurich, the limit is inside of the first day.
            let skipped_count = if format == Some("%m/%d/%Y") { 2 } else { 1 };
            assert_eq!(
                keys_and_skipped_count(&records, SINCE_MARCH_14_FILTER, "$seq"),
                ("2".into(), skipped_count),
                "{values}"
            );
            for (filter, keys) in [(r#"{"v":"2026-03-14"}"#, "0"), (r#"{"v":"2026-03"}"#, "02")] {
                assert_eq!(
                    keys_and_skipped_count(&records, filter, "$seq"),
                    (keys.into(), 1),
                    "{values}"
                );
            }
            let day_filter = r#"{"v":{"$gte":"2026-03-14","$lte":"2026-03-14"}}"#;
            assert_eq!(
                keys_and_skipped_count(&records, day_filter, "$seq"),
                ("0".into(), 1),
                "{values}"
            );
            assert_eq!(
                keys_and_skipped_count(&records, "{}", "$time(v)"),
                ("3102".into(), 1),
                "{values}"
            );
            let in_transaction = db.transaction(|tx| {
                tx.collection(records.name()).find(parse_document(day_filter))?.count()
            });
            assert_eq!(in_transaction.unwrap(), 1);
            let groups = records.aggregate(&Aggregate::new().per(Period::Day)).unwrap();
            let days: Vec<Value> =
                groups.iter().map(|it| it.get("time").unwrap().unwrap()).collect();
            assert_eq!(
                days,
                [Value::Null, "2025-12-31".into(), "2026-03-14".into(), "2026-03-15".into()]
            );
            let last = records.aggregate(&Aggregate::new().max("$time(v)")).unwrap();
            assert!(last[0].to_json().contains("2026-03-14T23:00:00"), "{values}: {last:?}");
            records.create_index(index, &[index], Default::default()).unwrap();
        }
    }
}

#[test]
fn a_day_stays_the_same_in_every_zone_and_a_short_year_is_not_misread() {
    let db = Db::open(":memory:").unwrap();
    let settings = [("time_field", "v"), ("time_format", "%d.%m.%Y")];
    let records = collection_with_values(&db, r#"["01.09.2017", "02.09.17"]"#, &settings);
    let zone = Some("America/New_York".to_owned());
    let monthly_aggregate = Aggregate { time_zone: zone, ..Aggregate::new().per(Period::Month) };
    let groups = records.aggregate(&monthly_aggregate).unwrap();
    let months: Vec<Value> = groups.iter().map(|it| it.get("time").unwrap().unwrap()).collect();
    assert_eq!(months, [Value::Null, "2017-09".into()]);
    assert_eq!(
        keys_and_skipped_count(&records, r#"{"v":{"$gte":"2017-09-01 05:00"}}"#, "$seq"),
        ("".into(), 2)
    );
}

#[test]
fn a_long_list_of_days_finds_the_events_of_these_days() {
    let db = Db::open(":memory:").unwrap();
    let values = r#"["2026-03-14T09:00:00Z", "2026-03-15T09:00:00Z"]"#;
    let records = collection_with_values(&db, values, &[("time_field", "v")]);
    let days = Vec::from_iter((1920..2030).map(|year| format!("{year}-03-14")));
    let filter = format!(r#"{{"v":{{"$in":{days:?}}}}}"#);
    assert_eq!(keys_and_skipped_count(&records, &filter, "$seq"), ("0".into(), 0));
}

#[test]
fn an_operand_for_the_event_time_is_a_time_or_is_counted_and_held() {
    let db = Db::open(":memory:").unwrap();
    let values = r#"["2026-03-14T09:00:00Z", "2025-03-15T09:00:00Z"]"#;
    let records = collection_with_values(&db, values, &[("time_field", "v")]);
    for (condition, keys, skipped_count) in [
        (r#""2026""#, "0", 0),
        (r#"{"$lte":"2025"}"#, "1", 0),
        (r#""2026/03/14""#, "", 2),
        (r#"{"$gte":"March 1, 2026"}"#, "", 2),
    ] {
        let filter = format!(r#"{{"v":{condition}}}"#);
        assert_eq!(
            keys_and_skipped_count(&records, &filter, "$seq"),
            (keys.into(), skipped_count),
            "{condition}"
        );
    }
    records.hold("case", &[], Some(&parse_document(r#"{"v":"2026/03/14"}"#))).unwrap();
    assert!(is_held(&records, "0"));

    let settings = [("time_field", "v"), ("time_format", "%s")];
    let records = collection_with_values(&db, "[1773480600, 1773480500]", &settings);
    assert_eq!(
        keys_and_skipped_count(&records, r#"{"v":{"$gte":1773480600000}}"#, "$seq"),
        ("0".into(), 0)
    );
}

#[test]
fn hours_count_the_event_times_that_are_only_days() {
    let db = Db::open(":memory:").unwrap();
    let settings = [("time_field", "v"), ("time_zone", "Europe/Zurich")];
    let records = collection_with_values(
        &db,
        r#"["2026-03-14", "2026-07-01", "2026-07-01 00:10"]"#,
        &settings,
    );
    for (period, skipped_count) in [(Period::Hour, 2), (Period::Day, 0)] {
        let warnings = QueryWarnings::default();
        records.aggregate_with_warnings(&Aggregate::new().per(period), &warnings).unwrap();
        assert_eq!(
            warnings.take().iter().map(|it| it.count).sum::<u64>(),
            skipped_count,
            "{period:?}"
        );
    }
}

#[test]
fn invalid_settings_of_the_event_time_are_refused() {
    let db = Db::open(":memory:").unwrap();
    let without_time_field = collection_with_values(&db, "[]", &[]);
    let with_time_field = collection_with_values(&db, "[]", &[("time_field", "v")]);
    for (records, name, value, expected_message) in [
        (&without_time_field, "time_zone", "UTC", "need the setting time_field"),
        (&with_time_field, "time_zone", "Europe/Bern", "unknown time zone"),
        (&with_time_field, "time_format", "dd.MM.yyyy", "needs year, month and day"),
        (&with_time_field, "time_field", "$time(v)", "stored field"),
    ] {
        let error = records.configure(&[(name.to_owned(), value.into())]).unwrap_err();
        assert!(error.detail().contains(expected_message), "{error}");
    }
}

#[test]
fn a_hold_protects_what_it_cannot_compare_until_a_change_of_the_event_time_is_confirmed() {
    let db = Db::open(":memory:").unwrap();
    let values =
        r#"["2026-03-15T09:30:00", "15.03.2026", "01.01.2020", "2020-01-01T09:30:00", null]"#;
    let records = collection_with_values(&db, values, &[]);
    records.hold("case", &[], Some(&parse_document(SINCE_MARCH_14_FILTER))).unwrap();
    assert_eq!(
        ["0", "1", "2", "3", "4"].map(|key| is_held(&records, key)),
        [true, true, true, false, false]
    );
    let mut changes =
        vec![("time_field".to_owned(), "v".into()), ("time_format".to_owned(), "%d.%m.%Y".into())];
    assert_eq!(records.configure(&changes).unwrap_err().code(), Code::PreconditionFailed);
    changes.push(("confirm".to_owned(), true.into()));
    records.configure(&changes).unwrap();
    assert_eq!(["0", "1", "2"].map(|key| is_held(&records, key)), [true, true, false]);
}

#[test]
fn a_day_finds_and_holds_the_timestamps_within_it() {
    let db = Db::open(":memory:").unwrap();
    let records = collection_with_values(&db, r#"[{"$timestamp":"2026-03-14T09:00:00Z"}]"#, &[]);
    let filters = [r#"{"v":{"$lte":"2026-03-14"}}"#, r#"{"v":"2026-03-14"}"#];
    for filter in filters {
        assert_eq!(keys_and_skipped_count(&records, filter, "$seq"), ("0".into(), 0));
        let held = collection_with_values(&db, r#"[{"$timestamp":"2026-03-14T09:00:00Z"}]"#, &[]);
        held.hold("case", &[], Some(&parse_document(filter))).unwrap();
        assert!(is_held(&held, "0"), "{filter}");
    }
    records.configure(&[("time_field".to_owned(), "v".into())]).unwrap();
    assert_eq!(
        filters.map(|filter| keys_and_skipped_count(&records, filter, "$seq").0),
        ["0", "0"]
    );
}

#[test]
fn functions_reach_into_arrays_and_a_field_inside_another_keeps_its_dots() {
    let db = Db::open(":memory:").unwrap();
    let records = collection_with_values(&db, r#"[[{"n":5},{"n":7},{}], [{"n":5}]]"#, &[]);
    let groups =
        records.aggregate(&Aggregate::new().sum("v.n").max("v.n").distinct("v.n")).unwrap();
    let n = |n: i64| doc! { "v": { "n": n } }.to_object();
    assert_eq!(groups, [doc! { "count": 2, "sum": n(17), "max": n(7), "distinct": n(2) }]);
    let flat = collection_with_values(&db, "[]", &[]);
    flat.insert(doc! { "a": 1, "a.b": 2 }).unwrap();
    let groups = flat.aggregate(&Aggregate::new().by("a").by("a.b")).unwrap();
    assert_eq!(groups, [doc! { "by": { "a": 1, "a.b": 2 }, "count": 1 }]);
}
