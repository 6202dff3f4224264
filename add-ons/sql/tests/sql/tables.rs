//! Columns, their values, and the state that a statement sees.

use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::{CollectionOptions, Document, doc};

use crate::fixture::{ServerFixture, assert_query_fails, query_rows};

fn describe_columns(client: &mut postgres::Client, table: &str) -> String {
    let query = format!(
        "select column_name || ' ' || udt_name from information_schema.columns \
         where table_name = '{table}' and ordinal_position > 6 order by ordinal_position"
    );
    query_rows(client, &query).join(", ")
}

#[test]
fn columns_come_from_the_schema_and_the_data() {
    let fixture = ServerFixture::new();
    let schema = r#"{"properties": {"id": {"type": "integer"}, "at": {"format": "timestamp"},
        "price": {"anyOf": [{"type": "number"}, {"type": "null"}]}}}"#;
    let options = CollectionOptions::new().schema(Document::from_json(schema).unwrap().to_object());
    fixture.db.create_collection("empty", options).unwrap();
    fixture.create_collection_with_documents(
        "odd",
        &[
            r#"{"zip": 3000, "big": 9007199254740993, "a.b": 1, "_key": "own", "Up": true, "-n": 2}"#,
            r#"{"zip": "SW1", "big": 0.5, "a.b": 2, "raw": {"$binary": "AAE="}, "none": null, "-n": 1}"#,
        ],
    );
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    assert_eq!(
        describe_columns(&mut client, "empty"),
        "at timestamptz, id int8, price float8, _document text"
    );
    assert_eq!(query_rows(&mut client, "select count(*), max(id) from empty"), ["0|NULL"]);
    assert_eq!(
        describe_columns(&mut client, "odd"),
        "-n int8, Up bool, a.b int8, big text, none text, raw bytea, zip text, _document text"
    );
    assert_eq!(
        query_rows(
            &mut client,
            r#"select _key, _document->>'_key', zip, big, "Up", raw from odd order by 1"#
        ),
        ["k0|own|3000|9007199254740993|t|NULL", r#"k1|NULL|SW1|0.5|NULL|\x0001"#]
    );
    assert_eq!(query_rows(&mut client, r#"select "a.b" from odd where "a.b" > 1"#), ["2"]);
    assert_eq!(query_rows(&mut client, r#"select "-n" from odd order by 1"#), ["1", "2"]);
    let nested = "select tags->>0, tags -> -1, ship::jsonb->>'city', _actor, _revision from events \
                  where tags is not null or ship is not null order by _seq";
    assert_eq!(
        query_rows(&mut client, nested),
        [r#"a|"b"|NULL|writer|1"#, "NULL|NULL|Bern|writer|1"]
    );
    assert_eq!(query_rows(&mut client, "select user from events where _key = 'k3'"), ["zoë"]);
}

#[test]
fn one_value_of_another_type_changes_no_answer_silently() {
    let fixture = ServerFixture::new();
    let timestamp_json = r#"{"$timestamp": "2026-03-01T10:00:00Z"}"#;
    fixture.create_collection_with_documents(
        "e",
        &[
            format!(r#"{{"who": "mallory", "status": 500, "at": {timestamp_json}}}"#),
            format!(r#"{{"who": "mallory", "status": 1000, "at": {timestamp_json}}}"#),
            r#"{"who": 42, "status": "20.5", "at": "2026-03-01T11:00:00+01:00"}"#.to_owned(),
            r#"{"who": ["mallory"]}"#.to_owned(),
        ],
    );
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    for (condition, count) in [
        ("who = 'mallory'", "2"),
        ("who like 'mal%'", "2"),
        ("who in ('mallory', '42')", "3"),
        ("who <> 'mallory'", "2"),
        ("status::numeric >= 500", "2"),
        ("_document->>'status' >= '500'", "1"),
        ("at::timestamptz = '2026-03-01 10:00:00Z'", "3"),
    ] {
        let query = format!("select count(*) from e where {condition}");
        assert_eq!(query_rows(&mut client, &query), [count], "{condition}");
    }
    for query in [
        "select _key from e where status >= '500'",
        "select _key from e where status between '1' and '9'",
        "select _key from e where at = '2026-03-01 10:00:00Z'",
        "select _key from e order by status limit 1",
        "select status, count(*) from e group by 1 order by 1",
        "select max(s) from (select status as s from e) as other",
        "select rank() over (order by status) from e",
    ] {
        assert!(
            assert_query_fails(&mut client, query, "42804").contains("several types"),
            "{query}"
        );
    }
    assert!(client.simple_query("select _key from e where status >= 500").is_err());
}

#[test]
fn a_field_with_any_name_is_pushed_down_and_reaches_only_itself() {
    let fixture = ServerFixture::new();
    let names =
        ["a.b", "No.", "Amount excl. VAT", "$id", "$key", "$number(n)", "a\\.b", "x,y", " z", "-n"];
    let document = |number: i64| {
        let mut object = serde_json::json!({ "a": { "b": 3 - number }, "n": 3 - number });
        names.iter().for_each(|name| object[name] = number.into());
        object.to_string()
    };
    fixture.create_collection_with_documents(
        "odd",
        &[document(2), document(1), r#"{"a": {"b": 2}, "n": 2}"#.to_owned()],
    );
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    for name in names {
        let query = format!(r#"select _key, "{name}" from odd where "{name}" > 1"#);
        assert_eq!(query_rows(&mut client, &query), ["k0|2"], "{name}");
        let plan = query_rows(&mut client, &format!("explain {query}")).concat();
        assert!(!plan.contains("FilterExec"), "{plan}");
        let sorted = format!(r#"select _key from odd order by "{name}" limit 3"#);
        assert_eq!(query_rows(&mut client, &sorted), ["k1", "k0", "k2"], "{name}");
    }
}

#[test]
fn texts_that_look_like_times_or_numbers_are_compared_as_texts() {
    let fixture = ServerFixture::new();
    let texts = [
        "2026-03-01T12:00:00+05:00",
        "2026-03-01T08:00:00Z",
        "2026-03-01T07:00:00Z",
        "9.5",
        "10.0",
        "10",
    ];
    fixture.create_collection_with_documents(
        "texts",
        &texts.map(|text| format!(r#"{{"t": "{text}"}}"#)),
    );
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    for operand in texts {
        for (operator, matching_orderings) in
            [("<", [-1, -1]), (">=", [0, 1]), ("=", [0, 0]), ("<>", [-1, 1])]
        {
            let matches =
                texts.iter().filter(|it| matching_orderings.contains(&((**it).cmp(operand) as i8)));
            let mut expected: Vec<_> = matches.copied().collect();
            expected.sort_unstable();
            let query = format!("select t from texts where t {operator} '{operand}' order by t");
            assert_eq!(query_rows(&mut client, &query), expected, "{query}");
        }
    }
}

#[test]
fn a_value_outside_the_sample_is_never_changed() {
    let fixture = ServerFixture::new();
    let outlier = r#"{"n": [5], "x": 9007199254740993, "i": 1.5, "rare": 7}"#;
    let typical = r#"{"n": 5, "x": 0.5, "i": 1}"#;
    fixture.create_collection_with_documents("mixed", &[typical, outlier, typical]);
    let (_listener, mut client) = fixture.start_listener_and_connect(&["--sample-records", "2"]);
    for (field, query) in [
        ("n", "select sum(n) from mixed"),
        ("n", "select count(*) from mixed where n = 5"),
        ("x", "select x from mixed"),
        ("i", "select i from mixed order by i desc limit 1"),
    ] {
        let message = assert_query_fails(&mut client, query, "42804");
        for part in [&format!("{field:?} of key \"k1\""), "--sample-records", "_document->>"] {
            assert!(message.contains(part), "{message}");
        }
    }
    assert_query_fails(&mut client, "select rare from mixed", "42703");
    let query = "select sum((_document->>'rare')::bigint), max(_document->>'x') from mixed";
    assert_eq!(query_rows(&mut client, query), ["7|9007199254740993"]);

    let (_listener, mut client) = fixture.start_listener_and_connect(&["--sample-records", "3"]);
    assert_eq!(
        query_rows(&mut client, "select n, i, rare from mixed where _key = 'k1'"),
        ["[5]|1.5|7"]
    );
}

#[test]
fn a_connection_notices_new_fields_revisions_and_collections() {
    let fixture = ServerFixture::new();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    assert_query_fails(&mut client, "select * from people", "42P01");
    let people =
        fixture.db.create_collection("people", CollectionOptions::new().revisions(true)).unwrap();
    people.put("ada", doc! { "age": 36 }, None).unwrap();
    assert_eq!(query_rows(&mut client, "select age, _revision from people"), ["36|1"]);
    people.put("ada", doc! { "age": 36.5, "city": "London" }, None).unwrap();
    assert_eq!(
        query_rows(&mut client, "select age, city, _revision from people"),
        ["36.5|London|2"]
    );
    fixture.db.drop_collection("people", false).unwrap();
    fixture.create_collection_with_documents("people", &[r#"{"age": "old"}"#]);
    assert_eq!(describe_columns(&mut client, "people"), "age text, _document text");
}

#[test]
fn a_statement_sees_one_state_of_a_collection() {
    let fixture = ServerFixture::new();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    let (numbers, stop) = (
        fixture.create_collection_with_documents("numbers", &[r#"{"n":1}"#]),
        AtomicBool::new(false),
    );
    let query = "select count(*) from numbers union all select count(n) from numbers where n > 0 \
                 union all select count(*) from (select n from numbers order by n limit 100000)";
    let mut answers = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for _ in (0..20_000).take_while(|_| !stop.load(Ordering::Relaxed)) {
                numbers.insert(doc! { "n": 1 }).unwrap();
            }
        });
        answers.extend((0..15).map(|_| query_rows(&mut client, query)));
        stop.store(true, Ordering::Relaxed);
    });
    assert!(answers.iter().all(|counts| counts.iter().all(|it| *it == counts[0])), "{answers:?}");
    assert_ne!(answers[0], answers[14], "records were written meanwhile");
}

#[test]
fn the_rules_for_catalogues_do_not_change_queries_on_collections() {
    let fixture = ServerFixture::new();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    let query = "with events as (select * from events) \
                 select (select max(o.cents) from events o where o.state = e.state), \
                 (select count(*) from pg_class) from events e where _key = 'k4'";
    assert_eq!(query_rows(&mut client, query), ["300|1"]);
    assert!(client.simple_query("select (select cents from events) from pg_class").is_err());
}

#[test]
fn integers_are_exact_or_refused() {
    let fixture = ServerFixture::new();
    fixture.create_collection_with_documents("large", &[r#"{"n": 9223372036854775807}"#; 2]);
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    assert_eq!(query_rows(&mut client, "select sum(n) from large"), ["18446744073709551614"]);
    let running_sum_query = "select sum(n) over (order by _seq) from large order by _seq";
    assert_eq!(
        query_rows(&mut client, running_sum_query),
        ["9223372036854775807", "18446744073709551614"]
    );
    for value in ["n + 1", "n * 2", "-n - 2", "-(-n - 1)", "9223372036854775807 + 1"] {
        assert_query_fails(&mut client, &format!("select {value} from large"), "22003");
    }
    assert_query_fails(&mut client, "select n / 0 from large", "22012");
    let arithmetic_query = "select sum(cents) * 0.5, sum(distinct cents), 1 + 1 from events";
    assert_eq!(query_rows(&mut client, arithmetic_query), ["1175.0|2350|2"]);
}

#[test]
fn amounts_are_right_to_the_cent() {
    let fixture = ServerFixture::new();
    let amounts = ["100.10", "200.20", "-300.30", "1.10", "2.20"];
    fixture.create_collection_with_documents(
        "paid",
        &amounts.map(|it| format!(r#"{{"float": {it}, "text": "{it}"}}"#)),
    );
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    let sums = "select sum(float), avg(float), sum(text), round(sum(float) / 8, 3) from paid";
    assert_eq!(query_rows(&mut client, sums), ["3.3|0.66|3.30|0.413"]);
    let running_sum_query = "select sum(float) over (order by _seq) from paid order by _seq";
    assert_eq!(query_rows(&mut client, running_sum_query), ["100.1", "300.3", "0", "1.1", "3.3"]);
    assert_query_fails(&mut client, "select sum(state) from events", "22P02");
    assert!(
        assert_query_fails(&mut client, "select 1 from paid where text > 5", "42804")
            .contains("::numeric")
    );
}

#[test]
fn a_text_is_compared_with_a_time_as_a_time() {
    let fixture = ServerFixture::new();
    fixture.create_collection_with_documents(
        "log",
        &[r#"{"at": "2026-03-01T23:30:00-05:00"}"#, r#"{"at": "2026-03-02T00:30:00+01:00"}"#],
    );
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    assert_eq!(
        query_rows(&mut client, "select _key from log where at > timestamptz '2026-03-02'"),
        ["k0"]
    );
}

#[test]
fn days_begin_in_the_time_zone_of_the_connection() {
    let fixture = ServerFixture::new();
    fixture.create_collection_with_documents(
        "far",
        &[r#"{"at": {"$timestamp": "9999-12-31T00:00:00Z"}}"#],
    );
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    assert_eq!(
        query_rows(&mut client, "select at from far where at > now()"),
        ["9999-12-31 00:00:00+00"]
    );
    assert_eq!(query_rows(&mut client, "select count(*) from far where at = '9999-12-31'"), ["1"]);
    let days = "select date_trunc('day', at), count(*) from events group by 1 order by 1 limit 2";
    assert_eq!(
        query_rows(&mut client, days),
        ["2026-03-01 00:00:00+00|2", "2026-03-02 00:00:00+00|1"]
    );
    query_rows(&mut client, "set time zone 'Asia/Kolkata'");
    assert_eq!(
        query_rows(&mut client, days),
        ["2026-03-01 00:00:00+05:30|1", "2026-03-02 00:00:00+05:30|2"]
    );
    for day in
        ["'2026-03-02'", "date '2026-03-02'", "timestamp '2026-03-02'", "timestamptz '2026-03-02'"]
    {
        let query = format!("select count(*) from events where at < {day}");
        assert_eq!(query_rows(&mut client, &query), ["1"], "{day}");
    }
    let local = "select at::date, at::timestamp, extract(hour from at), at at time zone 'Europe/Zurich' \
                 from events where _key = 'k1'";
    assert_eq!(
        query_rows(&mut client, local),
        ["2026-03-02|2026-03-02 05:00:00|5|2026-03-02 00:30:00"]
    );
    let timestamps_query = "select to_timestamp(1.5), timestamp '2026-01-01' at time zone 'UTC', array[to_timestamp(0)]";
    assert_eq!(
        query_rows(&mut client, timestamps_query),
        ["1970-01-01 05:30:01.5+05:30|2026-01-01 05:30:00+05:30|{\"1970-01-01 05:30:00+05:30\"}"]
    );
    let sums = "select date '2026-03-02' + interval '1 hour', at - date '2026-03-01' from events where _key = 'k0'";
    assert_eq!(query_rows(&mut client, sums), ["2026-03-02 01:00:00|15:30:00"]);
    assert_query_fails(&mut client, "set time zone 'Mars/Olympus'", "22023");
}

#[test]
fn decimal_text_is_ordered_only_with_a_cast() {
    let fixture = ServerFixture::new();
    let document = |(a, code)| format!(r#"{{"a": "{a}", "code": "{code}"}}"#);
    fixture.create_collection_with_documents(
        "paid",
        &[("9.50", "9"), ("100.00", "10"), ("20", "007")].map(document),
    );
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    for query in [
        "select max(a) from paid",
        "select a from paid order by 1",
        "select a from paid where a > '10'",
        "select a from paid where a between '1' and '3'",
        "select a from paid where a > any(array['10'])",
        "select a from paid where '10' < all(select a from paid)",
        "select distinct on (code) a from paid order by code, a",
        "select coalesce(a, '0') from paid group by 1 order by 1",
        "select max(case when code <> '9' then a end) from paid",
        "select 1 from (select lag(a) over (order by _seq) as last from paid) l where last > '10'",
        "select 1 where (select a from paid limit 1) > '10'",
        "select 1 from paid p where exists (select 1 from events where state > p.a)",
    ] {
        assert!(assert_query_fails(&mut client, query, "42804").contains("::numeric"), "{query}");
    }
    let extremes = "select max(a::numeric), max(a::text), max(code), sum(a) from paid";
    assert_eq!(query_rows(&mut client, extremes), ["100.00|9.50|9|129.50"]);
    assert_eq!(
        query_rows(&mut client, "select a from paid order by a::text"),
        ["100.00", "20", "9.50"]
    );
    assert_eq!(query_rows(&mut client, "select a from paid where a::text > '3'"), ["9.50"]);
    assert_eq!(query_rows(&mut client, "select code from paid where a = '9.50'"), ["9"]);
}

#[test]
fn json_is_compared_and_concatenated_only_with_a_cast() {
    let fixture = ServerFixture::new();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    let equal = r#"select _key from events where tags = '["a", "b"]'"#;
    assert!(assert_query_fails(&mut client, equal, "42804").contains("::jsonb"));
    assert_eq!(query_rows(&mut client, &equal.replace("tags", "tags::jsonb")), ["k0"]);
    let concat_query = "select tags || '!' from events where rush";
    assert!(assert_query_fails(&mut client, concat_query, "42804").contains("::text"));
    assert_eq!(
        query_rows(&mut client, &concat_query.replace("tags", "tags::text")),
        [r#"["a","b"]!"#]
    );
}

#[test]
fn a_stored_negative_zero_equals_zero() {
    let fixture = ServerFixture::new();
    fixture.create_collection_with_documents(
        "zeros",
        &[r#"{"f": 0.0}"#, r#"{"f": -0.0}"#, r#"{"f": 0.0}"#],
    );
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    for order in ["f, _key", "f, upper(_key)", "f desc, _key limit 3"] {
        let query = format!("select _key, f from zeros order by {order}");
        assert_eq!(query_rows(&mut client, &query), ["k0|0", "k1|-0", "k2|0"], "{order}");
    }
    let distinct_on_query = "select distinct on (f) _key from zeros order by f, _key";
    assert_eq!(query_rows(&mut client, distinct_on_query), ["k0"]);
    let distinct = "select count(distinct f), array_agg(distinct f) from zeros";
    assert_eq!(query_rows(&mut client, distinct), ["1|{0}"]);
}

#[test]
fn the_event_time_has_a_column_and_its_field_stays_text() {
    let fixture = ServerFixture::new();
    let options = CollectionOptions::new().set("time_field", "booked");
    let options = options.set("time_format", "%d.%m.%Y").set("time_zone", "Europe/Zurich");
    let bank = fixture.db.create_collection("bank", options).unwrap();
    let days = ["14.03.2026", "31.12.2025", "2026-03-14T09:00:00.0000005Z", "Total"];
    for (number, booked) in days.into_iter().enumerate() {
        bank.insert((format!("k{number}"), doc! { "booked": booked })).unwrap();
    }
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    assert_eq!(
        describe_columns(&mut client, "bank"),
        "_event_time timestamptz, booked text, _document text"
    );
    for (clauses, keys) in [
        ("order by _event_time", "k1 k0 k2 k3"),
        ("where _event_time = '2026-03-13 23:00'", "k0"),
        ("where _event_time > '2026-03-13 23:00'", "k2"),
        ("where _event_time between '2026-01-01' and '2026-03-14 09:00' order by 1", "k0 k2"),
        ("where _event_time is null", "k3"),
        ("where booked = '14.03.2026'", "k0"),
        ("order by booked", "k0 k2 k1 k3"),
    ] {
        let actual_keys = query_rows(&mut client, &format!("select _key from bank {clauses}"));
        assert_eq!(actual_keys.join(" "), keys, "{clauses}");
    }
    let plan =
        query_rows(&mut client, "explain select _key from bank where _event_time > '2026-01-01'");
    assert!(plan.concat().contains("$gte"), "{plan:?}");
}
