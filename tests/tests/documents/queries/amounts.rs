//! Amounts and times in all their types must give the results of exact arithmetic, with and without indexes.

use blockdb::{Aggregate, Period, Timestamp, doc};

use super::*;

/// 2026-03-04T12:00:00Z.
const NOON_UNIX_SECONDS: i64 = 1_772_625_600;

fn json(text: &str) -> Document {
    Document::from_json(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// A collection whose field `v` has these values. The keys are their positions.
fn collection_with_values(
    db: &Db,
    values: impl IntoIterator<Item = impl Into<Value>>,
) -> Collection {
    let name = format!("c{}", db.collections("").expect("a list").len());
    let collection = db.create_collection(&name, Default::default()).expect("a collection");
    for (position, value) in values.into_iter().enumerate() {
        let value: Value = value.into();
        let document = doc! { "v": value, "shop": position as i64 % 2 };
        collection.insert((format!("{position:03}"), document)).expect("inserted");
    }
    collection
}

fn collection_from_json(db: &Db, values: &str) -> Collection {
    let values = json(&format!("{{\"v\":{values}}}")).get("v").expect("whole").expect("there");
    collection_with_values(db, values.as_array().expect("an array"))
}

/// The result of one function of `v` over all records.
fn aggregate_value(collection: &Collection, function: &str) -> Value {
    let query: Aggregate =
        json(&format!("{{\"{function}\":[\"v\"]}}")).deserialize().expect("a description");
    let groups = collection.aggregate(&query).expect("groups");
    groups[0].get(&format!("{function}.v")).expect("whole").expect("a result")
}

fn matching_positions(collection: &Collection, filter: Document) -> Vec<usize> {
    let query = collection.find(filter).expect("a filter");
    let records = query.all().expect("records");
    assert_eq!(query.count().expect("a count"), records.len() as u64);
    let mut positions: Vec<usize> =
        records.iter().map(|record| record.key.parse().expect("a position")).collect();
    positions.sort_unstable();
    positions
}

fn cents_as_text(cents: i64) -> String {
    let sign = if cents < 0 { "-" } else { "" };
    format!("{sign}{}.{:02}", cents.abs() / 100, cents.abs() % 100)
}

fn cents_as_float(cents: i64) -> f64 {
    cents_as_text(cents).parse().expect("a float")
}

/// A moment in one of the types and notations that programs write.
fn time_in_random_notation(rng: &mut SplitMix64, seconds: i64) -> Value {
    let time = |seconds: i64| Timestamp::from_micros(seconds * 1_000_000);
    let offset_hours = rng.below(27) as i64 - 12;
    let local_time = time(seconds + offset_hours * 3600).to_string()[..19].to_owned();
    match rng.below(7) {
        0 => time(seconds).into(),
        1 => seconds.into(),
        2 => (seconds * 1000).into(),
        3 => (seconds * 1_000_000_000).into(),
        4 => format!("{local_time}{offset_hours:+03}:00").into(),
        5 => format!("{} {offset_hours:+03}00", local_time.replace('T', " ")).into(),
        _ => time(seconds).to_string().into(),
    }
}

/// Checks generated conditions against `numbers`, for which the values of the collection stand: first without an index,
/// then with one index after the other.
fn compare_conditions(
    collection: &Collection,
    numbers: &[i64],
    rng: &mut SplitMix64,
    make_operand: impl Fn(&str, i64, &mut SplitMix64) -> Value,
) {
    for index in [&[][..], &["v"], &["shop", "-v"]] {
        if !index.is_empty() {
            let index_name = format!("i{}", index.len());
            collection
                .create_index(&index_name, index, IndexOptions::default())
                .expect("it is built");
        }
        for _ in 0..40 {
            let operator = *rng.pick(&["$gt", "$gte", "$lt", "$lte", "$eq", "$ne"]);
            let bound = *rng.pick(numbers) + rng.below(3) as i64 / 2;
            let shop = (index.len() == 2).then(|| rng.below(2));
            let is_match = |number: i64| match operator {
                "$gt" => number > bound,
                "$gte" => number >= bound,
                "$lt" => number < bound,
                "$lte" => number <= bound,
                "$eq" => number == bound,
                _ => number != bound,
            };
            let mut filter = Object::from_iter([(
                "v",
                single_field_object(operator, make_operand(operator, bound, rng)),
            )]);
            filter.extend(shop.map(|shop| ("shop", Value::Int(shop as i64))));
            let filter = Document::from_value(&filter).expect("a document");
            let expected = (0..numbers.len()).filter(|position| {
                is_match(numbers[*position]) && shop.is_none_or(|shop| position % 2 == shop)
            });
            let expected: Vec<usize> = expected.collect();
            assert_eq!(
                matching_positions(collection, filter.clone()),
                expected,
                "{filter:?}, {index:?}"
            );
        }
    }
    let indexes = collection.stats().expect("statistics").indexes;
    assert!(indexes.iter().all(|index| index.uses > 0), "both indexes are used");
}

#[test]
fn conditions_compare_amounts_of_all_types_as_numbers() {
    let mut rng = SplitMix64(env_number("BLOCKDB_SEED", 1));
    let cents: Vec<i64> = (0..120).map(|_| (rng.below(1200) as i64 - 300) * 25).collect();
    let values = cents.iter().map(|cents| match rng.below(3) {
        0 => Value::from(cents_as_text(*cents)),
        1 if cents % 100 == 0 => Value::Int(cents / 100),
        _ => Value::Float(cents_as_float(*cents)),
    });
    let db = Db::open(":memory:").expect("it opens");
    let bills = collection_with_values(&db, values);
    compare_conditions(&bills, &cents, &mut rng, |operator, cents, rng| {
        if matches!(operator, "$eq" | "$ne") || rng.below(2) == 0 {
            single_field_object("$decimal", cents_as_text(cents))
        } else {
            cents_as_float(cents).into()
        }
    });
    let as_text = |cents: Option<&i64>| cents_as_text(*cents.expect("amounts"));
    for (function, expected) in [("min", cents.iter().min()), ("max", cents.iter().max())] {
        let equal_filter = doc! { "v": { "$decimal": as_text(expected) } };
        let found_filter = doc! { "v": aggregate_value(&bills, function) };
        let equal_positions = matching_positions(&bills, equal_filter);
        let found_positions = matching_positions(&bills, found_filter);
        assert!(
            !found_positions.is_empty()
                && found_positions.iter().all(|position| equal_positions.contains(position)),
            "{function}"
        );
    }
    assert_eq!(aggregate_value(&bills, "sum"), cents_as_text(cents.iter().sum()).into());
}

#[test]
fn conditions_compare_times_of_all_types_as_moments() {
    let mut rng = SplitMix64(env_number("BLOCKDB_SEED", 1));
    let seconds: Vec<i64> =
        (0..120).map(|_| NOON_UNIX_SECONDS + rng.below(300) as i64 * 1800).collect();
    let db = Db::open(":memory:").expect("it opens");
    let events = collection_with_values(
        &db,
        seconds.iter().map(|seconds| time_in_random_notation(&mut rng, *seconds)),
    );
    compare_conditions(&events, &seconds, &mut rng, |operator, seconds, rng| {
        match time_in_random_notation(rng, seconds) {
            text @ Value::String(_) if !matches!(operator, "$eq" | "$ne") => text,
            _ => Timestamp::from_micros(seconds * 1_000_000).into(),
        }
    });
    let days = events.aggregate(&Aggregate::new().per(Period::Day).time("v")).expect("groups");
    let mut expected = BTreeMap::<String, i64>::new();
    for seconds in &seconds {
        let day = Timestamp::from_micros(seconds * 1_000_000).to_string()[..10].to_owned();
        *expected.entry(day).or_default() += 1;
    }
    let expected = expected.into_iter().map(|(day, count)| doc! { "time": day, "count": count });
    assert_eq!(days, expected.collect::<Vec<_>>());
}

#[test]
fn sums_of_floats_are_right_to_the_cent() {
    let mut rng = SplitMix64(env_number("BLOCKDB_SEED", 1));
    let db = Db::open(":memory:").expect("it opens");
    for max_cents in [1000, 1_000_000_000, 1_000_000_000_000] {
        let cents: Vec<i64> = (0..100).map(|_| (rng.next() % max_cents) as i64 - 400).collect();
        let bills = collection_with_values(&db, cents.iter().map(|cents| cents_as_float(*cents)));
        let sum: i64 = cents.iter().sum();
        assert_eq!(aggregate_value(&bills, "sum"), Value::Float(cents_as_float(sum)));
        assert_eq!(aggregate_value(&bills, "avg"), Value::Float(sum as f64 / 10_000.0));
    }
}

#[test]
fn functions_of_amounts_and_times_give_the_same_with_and_without_an_index() {
    let db = Db::open(":memory:").expect("it opens");
    let times =
        r#"["2026-03-04T23:00:00-05:00", "2026-03-05T03:00:00+02:00", "2026-03-05T02:00Z"]"#;
    for (values, function, expected) in [
        ("[100.10, 200.20, -300.30]", "sum", Value::Float(0.0)),
        ("[1.10, 2.20]", "sum", 3.3.into()),
        ("[1.10, 2.20]", "avg", 1.65.into()),
        (r#"["12.50", "100.00", -200]"#, "sum", "-87.50".into()),
        (r#"["0.1", "1E+2", "-.25", 0.5]"#, "sum", "100.35".into()),
        (r#"["99999999999999999999999999999999999999.99", "0.01"]"#, "avg", 5e37.into()),
        (r#"["999999999999999999.99", "0.01"]"#, "sum", "1000000000000000000.00".into()),
        // No float prints as this sum.
        ("[9007199254740992, 0.01]", "sum", "9007199254740992.01".into()),
        // A third is rounded already.
        ("[0.3333333333333333, 1000]", "sum", 1_000.333_333_333_333_4.into()),
        (r#"["12.50", "100.00", "9.99"]"#, "max", "100.00".into()),
        (r#"["12.50", "100.00", "9.99"]"#, "min", "9.99".into()),
        (r#"[12.5, "-1.50", 100]"#, "min", "-1.50".into()),
        (r#"[12.5, "-1.50", 100]"#, "max", 100.into()),
        (times, "min", "2026-03-05T03:00:00+02:00".into()),
        (times, "max", "2026-03-04T23:00:00-05:00".into()),
        (r#"["2026-03-04T10:00:00Z", "2026-03-05"]"#, "max", "2026-03-05".into()),
        (r#"["0099", "00a1", "0100"]"#, "max", "0100".into()),
    ] {
        let collection = collection_from_json(&db, values);
        assert_eq!(aggregate_value(&collection, function), expected, "{function} of {values}");
        collection.create_index("i", &["v"], IndexOptions::default()).expect("it is built");
        assert_eq!(
            aggregate_value(&collection, function),
            expected,
            "{function} of {values}, indexed"
        );
    }
    let bills = collection_from_json(&db, r#"["9.99", "100.00"]"#);
    let largest = Aggregate::new().by("shop").sum("v").sort("-sum.v").limit(1);
    let groups = bills.aggregate(&largest).expect("groups");
    assert_eq!(groups[0].text("sum.v").expect("whole"), Some("100.00"));
}

#[test]
fn values_that_are_only_similar_to_amounts_or_times_do_not_match() {
    let db = Db::open(":memory:").expect("it opens");
    let texts = collection_from_json(
        &db,
        r#"["12e3", "1,5", "7 ", "5.", "0x10", "", "-", "1.2.3", "007"]"#,
    );
    assert_eq!(matching_positions(&texts, doc! { "v": { "$gt": -1 } }), [8]);
    assert_eq!(matching_positions(&texts, doc! { "v": 7 }), [0; 0]);
    let times = collection_from_json(
        &db,
        r#"["2026-03-04", "2026-03-04 10:00:00", "2026-03-04 10:00:00 EST", "2026-02-30T10:00:00Z", 20260304,
            "2026-03-04 10:00:00,5 +01", "2026-03-04 10:00:00.123456789 -0500 EST",
            "2026-03-04T10:00+01:00[Europe/Zurich]", 1772625600.25]"#,
    );
    assert_eq!(
        matching_positions(&times, doc! { "v": { "$gte": Timestamp::MIN } }),
        [0, 1, 5, 6, 7, 8]
    );
    let after = doc! { "v": { "$gt": "2026-03-04T15:00:00.123456788Z" } };
    assert_eq!(matching_positions(&times, after), [6]);
    let error = texts.find(doc! { "v": { "$decimal": "1,5" } }).expect_err("it is refused");
    assert!(error.detail().contains("$decimal takes decimal text"), "{error}");
}

#[test]
fn an_index_without_other_types_decides_a_range_by_itself() {
    let db = Db::open(":memory:").expect("it opens");
    let time =
        |second: i64| Value::from(Timestamp::from_micros((NOON_UNIX_SECONDS + second) * 1_000_000));
    let times: Vec<Value> = (0..50).map(time).collect();
    let numbers: Vec<Value> = (0..50).map(Value::Int).collect();
    for (values, other_type_value) in [(numbers, "48.5"), (times, "2026-03-04T13:00:49+01:00")] {
        let collection = collection_with_values(&db, &values);
        collection.create_index("i", &["v"], IndexOptions::default()).expect("it is built");
        let query = collection.find(doc! { "v": { "$gt": &values[46] } }).expect("a filter");
        let single_type_plan = query.explain().expect("a plan");
        assert_eq!(
            (single_type_plan.entries_read, single_type_plan.plan.get("residual")),
            (3, None)
        );
        assert_eq!(single_type_plan.plan["range_count"], 1);
        collection.insert(doc! { "v": other_type_value }).expect("inserted");
        let mixed_type_plan = query.explain().expect("a plan");
        assert_eq!((mixed_type_plan.entries_read, mixed_type_plan.records_found), (4, 4));
    }
}

#[test]
fn a_condition_that_misses_values_because_of_their_type_gets_advice_that_finds_them() {
    let db = Db::open(":memory:").expect("it opens");
    let noon = r#"{"$timestamp":"2026-03-04T12:00:00.000000Z"}"#;
    for (value, operator, operand, advised_operand) in [
        ("404", "$eq", r#""404""#, "404"),
        (r#""12.50""#, "$eq", "12.5", r#"{"$decimal":"12.5"}"#),
        (r#""true""#, "$eq", "true", r#""true""#),
        ("true", "$eq", r#""true""#, "true"),
        (noon, "$eq", r#""2026-03-04T13:00:00+01:00""#, noon),
        (noon, "$gte", "1772625600", noon),
    ] {
        let collection = collection_from_json(&db, &format!("[{value}]"));
        let find = |operand: &str| {
            let filter = json(&format!("{{\"v\":{{\"{operator}\":{operand}}}}}"));
            collection.find(filter).expect("a filter")
        };
        let explained = find(operand).explain().expect("a plan");
        let note = explained.plan["notes"][0].as_str().unwrap_or_default();
        assert_eq!(explained.records_found, 0);
        assert!(
            note.contains(value) && note.ends_with(advised_operand),
            "{value} {operand}: {note}"
        );
        let advised_plan = find(advised_operand).explain().expect("a plan");
        assert_eq!(
            (advised_plan.records_found, advised_plan.plan.get("notes")),
            (1, None),
            "{note}"
        );
    }
}

#[test]
fn notes_suggest_conversions_and_are_missing_if_the_types_fit() {
    let db = Db::open(":memory:").expect("it opens");
    let notes = |values: &str, filter: &str, sort: &str| {
        let found = collection_from_json(&db, values).find(json(filter)).expect("a filter");
        let found = found.sort(sort).expect("a sort");
        found.notes(found.count().expect("a count") > 0).expect("notes").join("\n")
    };
    let since = r#"{"v":{"$gte":{"$timestamp":"2026-01-01T00:00:00Z"}}}"#;
    let offsets = r#"["2026-03-04T10:00:00Z", "2026-03-05T10:00:00+01:00"]"#;
    for (values, filter, sort, expected_suffix) in [
        (r#"["1772625600"]"#, since, "$seq", "name the field as \"$time(v)\""),
        (r#"[[{"n": "7"}]]"#, r#"{"v":{"$elemMatch":{"n":7}}}"#, "$seq", r#"{"$decimal":"7"}"#),
        ("[12]", r#"{"v":{"$prefix":"1"}}"#, "$seq", "with $gte and $lt instead"),
        (r#"["90210", "10115-1234"]"#, "{}", "v", "sort by \"$text(v)\""),
        (r#"["04.03.2026"]"#, "{}", "v", "time_field=v and a time_format"),
        (r#"["04.03.2026"]"#, "{}", "$time(v)", "time_field=v and a time_format"),
        (r#"["1,5"]"#, r#"{"$number(v)":1.5}"#, "$seq", "decimal text such as \"-12.50\""),
    ] {
        let found = notes(values, filter, sort);
        assert!(found.ends_with(expected_suffix), "{values} {filter}: {found}");
    }
    for (values, filter, sort) in [
        ("[1, 2]", r#"{"v":3}"#, "v"),
        (r#"["a", "12"]"#, r#"{"v":"b"}"#, "v"),
        (r#"["1.50"]"#, r#"{"v":{"$gt":2}}"#, "v"),
        (r#"["2025-03-04T10:00:00Z"]"#, since, "v"),
        (r#"["8001", "3011"]"#, r#"{"v":{"$gte":"3000"}}"#, "v"),
        (r#"["2026-03-04T10:00:00Z", "2026-03-05T10:00:00Z"]"#, "{}", "v"),
        (r#"["2026-03-04 13:00:00"]"#, since, "$seq"),
        (offsets, "{}", "v"),
        (r#"["9", "10"]"#, "{}", "-v"),
    ] {
        assert_eq!(notes(values, filter, sort), "", "{values} {filter}");
    }
}
