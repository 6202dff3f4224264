//! Filters, orders, limits and fields reach `find`, and `EXPLAIN` shows them.

use crate::fixture::{ServerFixture, query_rows};

#[test]
fn explain_shows_what_find_does() {
    let fixture = ServerFixture::new();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    // The query, a part of its plan, and a node that the plan must not have.
    let cases = [
        (
            "_key from events where cents > 500",
            r#"filter={"cents":{"$gt":500}}, fields=$key"#,
            "FilterExec",
        ),
        (
            "state from events where _key = 'k1'",
            r#"filter={"$key":{"$eq":"k1"}}, fields=state"#,
            "FilterExec",
        ),
        ("_key from events where rate <= 1", r#"{"rate":{"$lte":1.0}}"#, "FilterExec"),
        (
            "_key from events where state <> 'x'",
            r#"{"state":{"$ne":"x","$exists":true}}"#,
            "FilterExec",
        ),
        ("_key from events where state like 'pa%'", r#"{"state":{"$prefix":"pa"}}"#, "FilterExec"),
        (
            "_key from events where cents in (1,2,3,4)",
            r#"{"cents":{"$in":[1,2,3,4]}}"#,
            "FilterExec",
        ),
        (
            "_key from events where rush or cents is null",
            r#"{"$or":[{"rush":{"$eq":true}},"#,
            "FilterExec",
        ),
        (
            "_key from events where at >= '2026-03-02'",
            r#"{"$timestamp":"2026-03-02T00:00:00"#,
            "FilterExec",
        ),
        (
            "_key from events where at >= date '2026-03-02'",
            r#"{"$timestamp":"2026-03-02T00:00:00"#,
            "FilterExec",
        ),
        (
            "_key from events where _time > now() - interval '1 day'",
            r#"{"$time":{"$gt":"#,
            "FilterExec",
        ),
        ("_key from events limit 2", "limit=2", "LimitExec"),
        (
            "_key from events order by _seq desc limit 2",
            "sort=-$seq, fields=$key, limit=2",
            "SortExec",
        ),
        (
            "cents from events order by cents desc nulls last limit 2",
            "sort=-cents, fields=cents, limit=2",
            "then",
        ),
        (
            "cents from events order by cents desc limit 2",
            r#"{"cents":{"$eq":null}} then {"#,
            "SortExec",
        ),
        ("_key from events order by rate desc, _key limit 2", "sort=-rate,$key", "SortExec"),
        ("_key from events where state::text = 'paid'", r#"{"$eq":"paid"}"#, "FilterExec"),
        ("count(*) from events where state = 'paid'", "count=events", "FilterExec"),
        // BlockDB would match the elements of the array, and does not compute.
        ("_key from events where tags::text = 'a'", "FilterExec", "$eq"),
        ("_key from events where cents % 2 = 0 limit 1", "FilterExec", "limit=1"),
        ("_key from events order by state, cents limit 1", "SortExec", "sort="),
    ];
    let mut failures = Vec::new();
    for (query, expected, unexpected) in cases {
        let plan = query_rows(&mut client, &format!("explain select {query}")).join("\n");
        if !plan.contains(expected) || plan.contains(unexpected) {
            failures.push(format!("{query}\n{plan}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert_eq!(query_rows(&mut client, "select _key from events where tags::text = 'a'"), [""; 0]);
}

#[test]
fn an_index_answers_filters_orders_and_parameters() {
    let fixture = ServerFixture::new();
    let documents: Vec<_> = (0..2000).map(|number| format!(r#"{{"n":{number}}}"#)).collect();
    let numbers = fixture.create_collection_with_documents("numbers", &documents);
    numbers.create_index("by_n", &["n"], Default::default()).unwrap();
    let index_use_count = || numbers.indexes().unwrap()[0].uses;
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);

    assert_eq!(query_rows(&mut client, "select _key from numbers where n = 7"), ["k7"]);
    assert_eq!(index_use_count(), 1);
    let row = client.query_one("select _key from numbers where n = $1", &[&8_i64]).unwrap();
    assert_eq!((row.get::<_, &str>(0), index_use_count()), ("k8", 2));
    // One call looks for null, and the other one reads the end of the index.
    assert_eq!(
        query_rows(&mut client, "select n from numbers order by n desc limit 2"),
        ["1999", "1998"]
    );
    assert_eq!(index_use_count(), 4);
}
