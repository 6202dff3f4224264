//! The event time, and the count of values that a query leaves out.
#![allow(clippy::unwrap_used, reason = "a test")]

use blockdb::{
    Aggregate, Code, Collection, CollectionOptions, Db, Document, EraseOptions, ErasedRevisions,
    Period, QueryWarnings, Value, doc,
};

fn json(text: &str) -> Document {
    Document::from_json(text).unwrap()
}

/// A collection whose field `v` has these values. The keys are their positions.
fn of_values(db: &Db, values: &str, settings: &[(&str, &str)]) -> Collection {
    let name = format!("c{}", db.collections("").unwrap().len());
    let options =
        settings.iter().fold(CollectionOptions::new(), |all, (name, value)| all.set(name, *value));
    let records = db.create_collection(&name, options).unwrap();
    let values = json(&format!("{{\"v\":{values}}}")).get("v").unwrap().unwrap();
    for (at, value) in values.as_array().unwrap().iter().enumerate() {
        records.insert((at.to_string(), doc! { "v": value.clone() })).unwrap();
    }
    records
}

/// The keys of the matches, and the number of records that were left out.
fn found(records: &Collection, filter: &str, sort: &str) -> (String, u64) {
    let tally = QueryWarnings::default();
    let find = records.find(json(filter)).unwrap().sort(sort).unwrap().tallying(&tally);
    let keys = find.all().unwrap().into_iter().map(|record| record.key).collect();
    (keys, tally.take().iter().inspect(|it| assert!(it.is_exact)).map(|it| it.count).sum())
}

fn is_held(records: &Collection, key: &str) -> bool {
    let options = EraseOptions {
        revisions: ErasedRevisions::All,
        reason: "test".into(),
        in_background: false,
    };
    records.erase(&[key], &options).inspect_err(|it| assert_eq!(it.code(), Code::Retained)).is_err()
}

const SINCE: &str = r#"{"v":{"$gte":{"$timestamp":"2026-03-14T00:00:00Z"}}}"#;

#[test]
fn values_that_a_condition_cannot_compare_are_counted_with_and_without_an_index() {
    let db = Db::open(":memory:").unwrap();
    for (values, filter, keys, left_out) in [
        (
            r#"["2026-03-15T09:30:00", "2026-03-16T09:30:00Z", "2020-01-01T09:30:00"]"#,
            SINCE,
            "1",
            1,
        ),
        (
            r#"["2026-03-14T09:00:00Z", "2026-03-14T13:00:00Z"]"#,
            r#"{"v":{"$gte":"2026-03-14 12:00:00"}}"#,
            "01",
            1,
        ),
        (
            r#"["2026-03-13T09:00:00Z", "2026-03-14T13:00:00Z"]"#,
            r#"{"v":{"$lte":"2026-03-14"}}"#,
            "0",
            1,
        ),
        (r#"["2026-03-14T09:00:00Z"]"#, r#"{"v":{"$gte":"2026/03/01"}}"#, "", 1),
        (r#"["2026-03-14T09:00:00Z"]"#, r#"{"v":{"$gte":"2026-3-1"}}"#, "", 1),
        (r#"["2026-03-14T09:00:00Z"]"#, r#"{"v":{"$gte":"2026-03"}}"#, "0", 0),
        (r#"["03/14/2026", "12/01/2025"]"#, r#"{"v":{"$gte":"2026-01-01"}}"#, "", 2),
        (r#"[{"$timestamp":"2026-03-14T00:00:00Z"}]"#, r#"{"v":{"$gte":"2026-03-01"}}"#, "", 1),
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
        let records = of_values(&db, values, &[]);
        assert_eq!(found(&records, filter, "$seq"), (keys.into(), left_out), "{values} {filter}");
        records.create_index("v", &["v"], Default::default()).unwrap();
        let tally = QueryWarnings::default();
        records.find(json(filter)).unwrap().tallying(&tally).count().unwrap();
        assert_eq!(
            tally.take().iter().map(|it| it.count).sum::<u64>(),
            left_out,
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
        let records = of_values(&db, values, &[]);
        let filter = format!(r#"{{"v":{{{condition}}}}}"#);
        assert_eq!(found(&records, &filter, "$seq"), ("012".into(), 0), "{filter}");
        records.create_index("v", &["v"], Default::default()).unwrap();
        assert_eq!(found(&records, &filter, "$seq"), ("012".into(), 0), "{filter}");
        records.hold("case", &[], Some(&json(&filter))).unwrap();
        let held = ["0", "1", "2", "3"].map(|key| is_held(&records, key));
        assert_eq!(held, [true, true, true, false], "{filter}");
    }
}

#[test]
fn a_boolean_as_text_gets_advice_and_is_held() {
    let db = Db::open(":memory:").unwrap();
    let records = of_values(&db, r#"["True", "False"]"#, &[]);
    let notes = records.find(doc! { "v": true }).unwrap().notes(false).unwrap();
    assert!(notes[0].ends_with("write the operand as \"True\""), "{notes:?}");
    records.hold("case", &[], Some(&doc! { "v": true })).unwrap();
    assert_eq!(["0", "1"].map(|key| is_held(&records, key)), [true, false]);
}

#[test]
fn a_missing_field_is_reported_only_if_another_has_nearly_its_name() {
    let db = Db::open(":memory:").unwrap();
    let events = of_values(&db, "[]", &[]);
    let tally = QueryWarnings::default();
    let messages = || Vec::from_iter(tally.take().into_iter().map(|it| it.message)).join("\n");
    let of_find = |filter: &str, sort: &str| {
        events.find(json(filter)).unwrap().sort(sort).unwrap().tallying(&tally).all().unwrap();
        messages()
    };
    let note = |field: &str, meant: &str| {
        format!("no record has a field {field:?}; did you mean {meant:?}?")
    };
    assert_eq!(of_find(r#"{"eventname":"x"}"#, "$seq"), "");
    events.insert(doc! { "errors": 1 }).unwrap();
    let event = r#"{"eventName":"Put", "amount":5, "data":1, "line1":"a", "error":"x", "note":null,
        "items":[{"price":1, "x":2}]}"#;
    events.insert(json(event)).unwrap();
    for (filter, field, meant) in [
        (r#"{"eventname":"Put"}"#, "eventname", "eventName"),
        (r#"{"event_name":{"$words":"put"}}"#, "event_name", "eventName"),
        (r#"{"$or":[{"$number(amuont)":{"$gt":1,"$lt":9}},{"data":7}]}"#, "amuont", "amount"),
        (r#"{"item.prices":1}"#, "item.prices", "items.price"),
    ] {
        assert_eq!(of_find(filter, "$seq"), note(field, meant));
        events.find(json(filter)).unwrap().tallying(&tally).count().unwrap();
        assert_eq!(messages(), note(field, meant));
    }
    for filter in [
        r#"{"eventName":"Get"}"#,
        r#"{"shipped":true}"#,
        r#"{"date":1, "line2":"a", "items.y":2, "note":"a"}"#,
        r#"{"errors":2}"#,
        r#"{"eventname":null, "amuont":{"$exists":false}, "data":7}"#,
        r#"{"$or":[{"eventname":"Get"},{"eventName":"Get"}]}"#,
    ] {
        assert_eq!(of_find(filter, "note"), "", "{filter}");
    }
    assert_eq!(of_find("{}", "-Amount"), note("Amount", "amount"));
    for groups in [
        Aggregate::new().by("Amount"),
        Aggregate::new().by("eventName").sum("Amount"),
        Aggregate::new().filter(doc! { "Amount": 5 }.to_object()),
    ] {
        events.aggregate_tallying(&groups, &tally).unwrap();
        assert_eq!(messages(), note("Amount", "amount"), "{groups:?}");
    }
}

#[test]
fn a_query_with_an_index_gives_a_lower_bound_instead_of_reading_a_large_collection() {
    let db = Db::open(":memory:").unwrap();
    let records = of_values(&db, "[1]", &[]);
    records.insert_many((0..25_000).map(|_| doc! { "v": "NA" })).unwrap();
    let count = || {
        let tally = QueryWarnings::default();
        records.find(doc! { "v": { "$gt": 0 } }).unwrap().tallying(&tally).count().unwrap();
        tally.take().remove(0)
    };
    assert_eq!((count().count, count().is_exact), (25_000, true));
    records.create_index("v", &["v"], Default::default()).unwrap();
    assert!(!count().is_exact && count().message.contains("or more records"), "{:?}", count());
    records.insert_many((0..20_001).map(|_| doc! {})).unwrap();
    assert_eq!((count().count, count().is_exact), (0, false));
}

#[test]
fn sorts_and_functions_count_the_values_that_they_cannot_use() {
    let db = Db::open(":memory:").unwrap();
    let records = of_values(&db, r#"["99", "1301", "NA", "7"]"#, &[]);
    assert_eq!(found(&records, "{}", "-v"), ("2031".into(), 3));
    assert_eq!(found(&records, "{}", "-$number(v)"), ("1032".into(), 1));
    for groups in [Aggregate::new().sum("$number(v)"), Aggregate::new().max("v")] {
        let tally = QueryWarnings::default();
        records.aggregate_tallying(&groups, &tally).unwrap();
        let left_out = tally.take();
        assert!(left_out[0].count == 1 && left_out[0].message.contains("\"NA\""), "{left_out:?}");
    }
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
        let records = of_values(&db, values, &settings);
        for index in ["v", "w"] {
            // In Zurich, the limit is inside of the first day.
            let left_out = if format == Some("%m/%d/%Y") { 2 } else { 1 };
            assert_eq!(found(&records, SINCE, "$seq"), ("2".into(), left_out), "{values}");
            for (filter, keys) in [(r#"{"v":"2026-03-14"}"#, "0"), (r#"{"v":"2026-03"}"#, "02")] {
                assert_eq!(found(&records, filter, "$seq"), (keys.into(), 1), "{values}");
            }
            let day = r#"{"v":{"$gte":"2026-03-14","$lte":"2026-03-14"}}"#;
            assert_eq!(found(&records, day, "$seq"), ("0".into(), 1), "{values}");
            assert_eq!(found(&records, "{}", "$time(v)"), ("3102".into(), 1), "{values}");
            let in_transaction =
                db.transaction(|tx| tx.collection(records.name()).find(json(day))?.count());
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
    let records = of_values(&db, r#"["01.09.2017", "02.09.17"]"#, &settings);
    let zone = Some("America/New_York".to_owned());
    let months = Aggregate { time_zone: zone, ..Aggregate::new().per(Period::Month) };
    let groups = records.aggregate(&months).unwrap();
    let months: Vec<Value> = groups.iter().map(|it| it.get("time").unwrap().unwrap()).collect();
    assert_eq!(months, [Value::Null, "2017-09".into()]);
    assert_eq!(found(&records, r#"{"v":{"$gte":"2017-09-01 05:00"}}"#, "$seq"), ("".into(), 2));
}

#[test]
fn a_long_list_of_days_finds_the_events_of_these_days() {
    let db = Db::open(":memory:").unwrap();
    let values = r#"["2026-03-14T09:00:00Z", "2026-03-15T09:00:00Z"]"#;
    let records = of_values(&db, values, &[("time_field", "v")]);
    let days = Vec::from_iter((1920..2030).map(|year| format!("{year}-03-14")));
    let filter = format!(r#"{{"v":{{"$in":{days:?}}}}}"#);
    assert_eq!(found(&records, &filter, "$seq"), ("0".into(), 0));
}

#[test]
fn an_operand_for_the_event_time_is_a_time_or_is_counted_and_held() {
    let db = Db::open(":memory:").unwrap();
    let values = r#"["2026-03-14T09:00:00Z", "2025-03-15T09:00:00Z"]"#;
    let records = of_values(&db, values, &[("time_field", "v")]);
    for (condition, keys, count) in [
        (r#""2026""#, "0", 0),
        (r#"{"$lte":"2025"}"#, "1", 0),
        (r#""2026/03/14""#, "", 2),
        (r#"{"$gte":"March 1, 2026"}"#, "", 2),
    ] {
        let filter = format!(r#"{{"v":{condition}}}"#);
        assert_eq!(found(&records, &filter, "$seq"), (keys.into(), count), "{condition}");
    }
    records.hold("case", &[], Some(&json(r#"{"v":"2026/03/14"}"#))).unwrap();
    assert!(is_held(&records, "0"));

    let settings = [("time_field", "v"), ("time_format", "%s")];
    let records = of_values(&db, "[1773480600, 1773480500]", &settings);
    assert_eq!(found(&records, r#"{"v":{"$gte":1773480600000}}"#, "$seq"), ("0".into(), 0));
}

#[test]
fn hours_count_the_event_times_that_are_only_days() {
    let db = Db::open(":memory:").unwrap();
    let settings = [("time_field", "v"), ("time_zone", "Europe/Zurich")];
    let records = of_values(&db, r#"["2026-03-14", "2026-07-01", "2026-07-01 00:10"]"#, &settings);
    for (period, count) in [(Period::Hour, 2), (Period::Day, 0)] {
        let tally = QueryWarnings::default();
        records.aggregate_tallying(&Aggregate::new().per(period), &tally).unwrap();
        assert_eq!(tally.take().iter().map(|it| it.count).sum::<u64>(), count, "{period:?}");
    }
}

#[test]
fn invalid_settings_of_the_event_time_are_refused() {
    let db = Db::open(":memory:").unwrap();
    let plain = of_values(&db, "[]", &[]);
    let timed = of_values(&db, "[]", &[("time_field", "v")]);
    for (records, name, value, fault) in [
        (&plain, "time_zone", "UTC", "need the setting time_field"),
        (&timed, "time_zone", "Europe/Bern", "unknown time zone"),
        (&timed, "time_format", "dd.MM.yyyy", "needs year, month and day"),
        (&timed, "time_field", "$time(v)", "stored field"),
    ] {
        let error = records.configure(&[(name.to_owned(), value.into())]).unwrap_err();
        assert!(error.detail().contains(fault), "{error}");
    }
}

#[test]
fn a_hold_protects_what_it_cannot_compare_until_a_change_of_the_event_time_is_confirmed() {
    let db = Db::open(":memory:").unwrap();
    let values =
        r#"["2026-03-15T09:30:00", "15.03.2026", "01.01.2020", "2020-01-01T09:30:00", null]"#;
    let records = of_values(&db, values, &[]);
    records.hold("case", &[], Some(&json(SINCE))).unwrap();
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
fn a_day_for_timestamps_is_held_and_matches_after_the_advice_is_followed() {
    let db = Db::open(":memory:").unwrap();
    let records = of_values(&db, r#"[{"$timestamp":"2026-03-14T09:00:00Z"}]"#, &[]);
    let filters = [r#"{"v":{"$lte":"2026-03-14"}}"#, r#"{"v":"2026-03-14"}"#];
    for filter in filters {
        let notes = records.find(json(filter)).unwrap().notes(false).unwrap();
        assert!(notes[0].ends_with("time_field=v and a time_zone"), "{notes:?}");
        let held = of_values(&db, r#"[{"$timestamp":"2026-03-14T09:00:00Z"}]"#, &[]);
        held.hold("case", &[], Some(&json(filter))).unwrap();
        assert!(is_held(&held, "0"), "{filter}");
    }
    records.configure(&[("time_field".to_owned(), "v".into())]).unwrap();
    assert_eq!(filters.map(|filter| found(&records, filter, "$seq").0), ["0", "0"]);
}

#[test]
fn functions_reach_into_arrays_and_a_field_inside_another_keeps_its_dots() {
    let db = Db::open(":memory:").unwrap();
    let records = of_values(&db, r#"[[{"n":5},{"n":7},{}], [{"n":5}]]"#, &[]);
    let groups =
        records.aggregate(&Aggregate::new().sum("v.n").max("v.n").distinct("v.n")).unwrap();
    let n = |n: i64| doc! { "v": { "n": n } }.to_object();
    assert_eq!(groups, [doc! { "count": 2, "sum": n(17), "max": n(7), "distinct": n(2) }]);
    let flat = of_values(&db, "[]", &[]);
    flat.insert(doc! { "a": 1, "a.b": 2 }).unwrap();
    let groups = flat.aggregate(&Aggregate::new().by("a").by("a.b")).unwrap();
    assert_eq!(groups, [doc! { "by": { "a": 1, "a.b": 2 }, "count": 1 }]);
}
